"""Corrections remove whatever a restriction knows a record by: in overlay mode, and in a vault.

Each kind of restriction has a chart of its own, and meets each kind of writer. The nurse must see no more afterwards,
and the doctor no less. A hidden year also holds for a merged chart, which has no restriction of its own.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import count, product
from random import Random

from tests.privacy.generators.scenes.messages import refiled, renumbered
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Everything, Search, Update
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import Link, Record
from tests.privacy.oracle.steps import Fail, Join, Store, Wait

_KINDS = {"ann": "visit", "bob": "author", "eva": "year", "fay": "record", "gil": "year"}
_IN_DOUBT = "urn:p2pledger:corrected"
"""The system of the tags in docs/reference/fhir-writes.md."""
_WAYS = [*product((PROGRAM, DOCTOR), ("put by etag", "json patch"))]


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    settings = settings_for(random, mode=mode, has_source=True, is_chart_long=seed % 4 == 2)
    stage = Stage(random, settings, [*_KINDS, "twin"])
    charts = {name: _Chart(stage, name, kind) for name, kind in _KINDS.items()}
    waiting = [stage.add("Observation", "gil", day=f"2019-05-0{day}") for day in (1, 2, 3)]
    for name in ("ann", "gil"):  # Whatever a write remembers of a chart is then out of date.
        old = stage.add("Observation", name, day="2021-05-01")
        stage.ask(PROGRAM, _redated(old))
    for name, chart in charts.items():
        for excluded in chart.excluded:
            stage.grant("twin" if name == "gil" else name, reader=NURSE.subject, excludes=excluded)
    merge = Merge(next(stage.numbers), *(("gil", "twin"), ("twin", "gil"))[seed // 2 % 2])
    if mode == "vault":  # This correction arrives before the chain has the merge.
        stage.do(Join(merge, is_unsent=True))
        stage.ask(PROGRAM, _redated(waiting[0]))
        stage.do(Wait(2.2))
    else:
        stage.do(Join(merge))
    stage.do(A_SECOND)
    for name, chart in charts.items():
        stage.ask(NURSE, Search("Observation", name))
        by_gateway = 1 if seed % 4 == 3 else len(chart.updates)
        for writer, update in chart.updates[:by_gateway]:
            stage.ask(writer, update)
        if ingested := [update for _, update in chart.updates[by_gateway:]]:
            _ingest(stage, ingested)
        for writer, update in chart.updates[seed & 2 :: 4]:  # A second update must not drop what the first has kept.
            stage.ask(
                writer, replace(update, how="put by etag", is_conditional=False, in_transaction=mode == "overlay")
            )
        for reader in (NURSE, DOCTOR):
            stage.ask(reader, Everything(name))
    if mode == "overlay":  # Only a lookup can tell that this result belongs to the hidden visit.
        result = charts["ann"].of_a_ward
        moved = replace(result, links=(Link("encounter", stage.all("Encounter", "ann")[1].name),))
        for outage, old in zip(("lookups", "incomplete", "custodian"), waiting, strict=True):
            stage.do(Fail(outage))
            stage.ask(PROGRAM, Update(result, how="put by etag", sent=moved), _redated(old))
        stage.do(Fail(None))
        stage.ask(NURSE, Everything("ann"), Search("Observation", "gil"))
    _file_again(stage, *stage.all("Encounter", "ann")[:2])
    return stage


def _redated(old: Record) -> Update:
    return Update(old, how="put by etag", sent=replace(old, day=f"2023{old.day[4:]}"))


def _ingest(stage: Stage, updates: Sequence[Update]) -> None:
    """Have the corrections reach the vault together, as those of an export do."""
    records, sent = zip(*((replace(x.record, version=2), replace(x.sent, version=2)) for x in updates), strict=True)
    stage.do(Store(records, sent))


def _file_again(stage: Stage, hidden: Record, other: Record) -> None:
    """Send a hidden visit and an ordinary one under a new id, and the hidden one with a new number."""
    for visit, said in ((hidden, {"keeps": (_IN_DOUBT,)}), (other, {"lacks": (_IN_DOUBT,)})):
        stage.ask(PROGRAM, refiled(stage.new("Encounter", "ann"), visit, **said))
    stage.ask(PROGRAM, renumbered(hidden))


class _Chart:
    """A chart's restrictions and updates. This adds its records."""

    def __init__(self, stage: Stage, name: str, kind: str) -> None:
        self._stage, self._name, self._days = stage, name, count(1)
        self.excluded = list[Selection]()
        changes = {"visit": self._visit, "author": self._author, "year": self._year, "record": self._record}[kind]()
        self.updates: list[tuple[Caller, Update]] = [
            (writer, Update(old, how=how, sent=sent, is_conditional=stage.random.random() < 0.3))
            for (writer, how), (old, sent) in zip(_WAYS * 2, [*changes], strict=False)
        ]

    def _day(self, year: int = 2019) -> str:
        return f"{year}-03-{(next(self._days) - 1) % 31 + 1:02}"

    def _add(self, kind: str, *links: Link, **more: object) -> Record:
        return self._stage.add(kind, self._name, None, *links, **{"day": self._day()} | more)

    def _moves(self, element: str, hidden: Record, other: Record) -> Iterator[tuple[Record, Record]]:
        """Drop or replace a reference to what she has excluded. The last record was never hidden."""
        self._add("Observation", Link(element, f"{hidden.type}/rec998x", "number"))  # It is withheld in doubt.
        ends = [(), (Link(element, other.name),)]
        for links in (*self._stage.random.sample(ends, 2), *self._stage.random.sample(ends, 2)):
            old = self._add("Observation", Link(element, hidden.name))
            yield old, replace(old, links=links)
        old = self._add("Observation")
        yield old, replace(old, links=ends[1])

    def _visit(self) -> Iterator[tuple[Record, Record]]:
        diagnosis = self._add("Condition")
        hidden, other = self._add("Encounter", Link("reasonReference", diagnosis.name)), self._add("Encounter")
        self.excluded.append(Selection("visit", hidden.name))
        yield from self._moves("encounter", hidden, other)
        for kind, element in (("DocumentReference", "encounter"), ("Encounter", "partOf")):
            old = self._add(kind, Link(element, hidden.name))
            yield old, replace(old, links=())
        self._add("Observation", Link("encounter", old.name))
        ward = self._add("Encounter", Link("partOf", hidden.name))
        self.of_a_ward = self._add("Observation", Link("encounter", ward.name))
        yield hidden, replace(hidden, links=())
        results = [Link("result", self._treat(Link("encounter", visit.name)).name) for visit in (hidden, other)]
        self._add("DiagnosticReport", *results)

    def _treat(self, visit: Link) -> Record:
        """Add records that belong to a visit only by way of its prescription, operation or results. Return a result."""
        prescription = self._add("MedicationRequest", visit)
        self._add("MedicationAdministration", Link("request", prescription.name))
        self._add("MedicationDispense", Link("authorizingPrescription", prescription.name))
        operation = self._add("Procedure", visit, Link("report", self._add("DiagnosticReport").name))
        result = self._add("Observation", Link("partOf", operation.name))
        self._add("Observation", Link("derivedFrom", result.name))
        member = self._add("Observation", visit)
        self._add("DiagnosticReport", Link("result", self._add("Observation", Link("hasMember", member.name)).name))
        return member

    def _author(self) -> Iterator[tuple[Record, Record]]:
        chart = self._name if self._stage.script.mode == "vault" else None
        hidden, other = (self._add("Practitioner", chart=chart, day=None) for _ in range(2))
        for author in (hidden, other):
            self._add("Observation", Link("author", author.name))
        self.excluded.append(Selection("author", hidden.name))
        yield from self._moves("author", hidden, other)

    def _year(self) -> Iterator[tuple[Record, Record]]:
        self.excluded.append(Selection("year", "2019"))
        for before, after in ((2019, 2023), (2019, 2018), (2019, 2018), (2019, 2023), (2021, 2023)):
            old = self._add("Observation", day=self._day(before))
            yield old, replace(old, day=self._day(after))

    def _record(self) -> Iterator[tuple[Record, Record]]:
        for kind, element in (("DiagnosticReport", "result"), ("Observation", "hasMember")) * 2:
            old = self._add(kind, Link(element, self._add("Observation").name))
            self.excluded.append(Selection("record", old.name))
            yield old, replace(old, links=())
