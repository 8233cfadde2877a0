"""What all scenes need: patients with small charts, their consents, and each way of saying no."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from itertools import count
from random import Random

from tests.privacy.generators.charts import ChartBuilder
from tests.privacy.generators.script import Script
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Consent, Selection
from tests.privacy.oracle.queries import Query
from tests.privacy.oracle.readers import SERVICE, Caller, Scope
from tests.privacy.oracle.records import OURS, Chart, Link, Record
from tests.privacy.oracle.state import Settings, State

DOCTOR, NURSE, PROGRAM = Caller("dr-weber"), Caller("nurse-ito"), Caller(SERVICE, (Scope("system"),))
A_SECOND = steps.Wait(1.05)


def settings_for(random: Random, **fixed: object) -> Settings:
    """Return those of a new hospital, whose clinical staff may see ordinary records."""
    leases = "none" if fixed.get("mode") == "vault" else random.choice(["none", "asking", "trusting", "trusting"])
    return replace(Settings("overlay", "basic-normal", leases, is_narrow=True, page=40), **fixed)


class Stage:
    """Add all records first, and then the steps."""

    def __init__(
        self, random: Random, settings: Settings, names: Iterable[str], without_wallet: Collection[str] = ()
    ) -> None:
        charts = tuple(Chart(name, OURS, name, name not in without_wallet, name in ("ann", "bob")) for name in names)
        self.start = State(settings, charts, tuple(Record("Patient", one.id, one.id) for one in charts))
        self.script = Script(random, ChartBuilder(random, settings), self.start, DOCTOR, [])
        self.random, self.numbers = random, count(1)

    def new(self, kind: str, chart: str, label: str | None = None, *links: Link) -> Record:
        return self.script.builder.new(kind, self.start.chart(chart), label, *links)

    def add(self, kind: str, patient: str, label: str | None = None, *links: Link, **more: object) -> Record:
        record = replace(self.new(kind, patient, label, *links), **more)
        self.start = self.script.state = replace(self.start, records=(*self.start.records, record))
        return record

    def admit(self, chart: str) -> None:
        """Add a stay with an ordinary result, and a sensitive result."""
        self.add("Observation", chart, None, Link("encounter", self.add("Encounter", chart, is_stay=True).name))
        self.add("Observation", chart, "PSY")

    def all(self, kind: str, chart: str) -> list[Record]:
        return [one for one in self.start.records if (one.type, one.chart) == (kind, chart)]

    def do(self, *changes: steps.Change) -> None:
        for one in changes:
            self.script.change(one)

    def ask(self, caller: Caller, *asked: Query, gateway: int = 0) -> None:
        self.script.steps += [steps.Ask(caller, one, gateway=gateway) for one in asked]

    def grant(self, chart: str, *said: object, **more: object) -> int:
        self.do(steps.Grant(Consent(number := next(self.numbers), chart, *said, **more)))
        return number

    def open_all(self, chart: str, **more: object) -> int:
        """Permit our staff to see sensitive records too."""
        return self.grant(chart, **{"reader": OURS, "labels": None} | more)

    def refusals(self) -> list[Callable[[str], object]]:
        """Return the ways in which an admitted patient can keep something from the doctor, in a random order."""

        def excluding(kind: str, value: Callable[[str], str]) -> Callable[[str], object]:
            return lambda chart: self.open_all(chart, excludes=Selection(kind, value(chart)))

        ways = [
            lambda chart: self.grant(chart, "objection", purposes=("TREAT",)),
            lambda chart: self.grant(chart, "block", self.random.choice([DOCTOR.subject, OURS]), ()),
            lambda chart: self.grant(chart, reader=OURS, forbids_glass=True),
            lambda chart: self.do(*(steps.Revoke(x.number) for x in self.script.state.consents if x.chart == chart)),
            excluding("person", lambda _: DOCTOR.subject),
            excluding("label", lambda _: "PSY"),
            excluding("visit", lambda chart: self.all("Encounter", chart)[0].name),
            excluding("record", lambda chart: self.all("Observation", chart)[0].name),
        ]
        return self.random.sample(ways, len(ways))
