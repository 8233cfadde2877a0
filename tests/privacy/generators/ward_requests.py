"""Generate the requests of a day on a ward: every kind of access to one chart, by one reader and by bystanders."""

from dataclasses import replace
from itertools import cycle, islice

from tests.privacy.generators.script import Script
from tests.privacy.oracle import queries, steps
from tests.privacy.oracle.queries import Query, Search
from tests.privacy.oracle.readers import CARER, Caller, Scope, patient_herself
from tests.privacy.oracle.records import Link, Record

_SHAPES = ((), (), (("_count", "2"),), (("_summary", "count"),), (("_sort", "-date"),))


class WardRequests:
    def __init__(self, script: Script) -> None:
        self._script, self._random, self._gateway = script, script.random, 0
        self._is_overlay, self._sequels = script.mode == "overlay", list[steps.Ask]()

    def open_chart(self, reader: str, chart: str) -> None:
        """Fill every cache, and perhaps leave a page or a file to be fetched after the next change."""
        caller, self._gateway = Caller(reader), self._random.randrange(self._script.state.settings.gateways)
        self._ask(caller, Search("Observation", chart))
        page = Search("Observation", None if self._is_overlay else chart, shape=(("_count", "1"),), all_pages=False)
        export = queries.Export("patient", (chart,), types=("Observation",), downloads=False)
        for first, sequel, share in ((page, queries.NextPage, 0.2), (export, queries.Download, 0.15)):
            if self._random.random() < share:
                self._ask(caller, first)
                self._sequels.append(steps.Ask(caller, sequel(first), gateway=self._gateway))

    def probe(self, reader: str, chart: str, more: int) -> None:
        """Repeat the search, and make further requests. Any may come first, since the first one notices an outage."""
        kinds = {self._read: 2, self._glass: 3, self._write: 4, self._transaction: 2, self._bystander: 2}
        kinds |= {self._other_purpose: 1, self._cosigned: 0.5, self._audit: 0.6, self._export: 0.6, self._whole: 0.6}
        kinds |= {self._list: 4} if self._is_overlay else {self._without_gateway: 14}
        chosen = [self._search, *self._random.choices([*kinds], [*kinds.values()], k=more)]
        for add in self._random.sample(chosen, len(chosen)):
            add(Caller(reader), chart)
        self._script.steps += self._sequels
        self._sequels = []

    def repeat(self, reader: str, chart: str, times: int) -> None:
        """Refresh a screen with several searches again and again."""
        for kind in islice(cycle(["Observation", "Encounter", "Flag"]), times):
            self._ask(Caller(reader), Search(kind, chart))

    def _ask(self, caller: Caller, *asked: Query, via: str = "http") -> None:
        self._script.steps += [steps.Ask(caller, one, via, self._gateway) for one in asked]

    def _result(self, chart: str) -> Record:
        found = self._script.state.current.values()
        return self._random.choice([one for one in found if (one.type, one.chart) == ("Observation", chart)])

    def _other_chart(self, chart: str) -> str:
        return self._random.choice([one.id for one in self._script.state.charts if one.id != chart])

    # Reads

    def _search(self, caller: Caller, chart: str) -> None:
        self._ask(caller, Search("Observation", chart))
        if self._is_overlay and self._script.state.outages and self._random.random() < 0.4:
            self._ask(caller, Search("Observation", None))
        if self._script.state.settings.gateways > 1:
            self._script.steps.append(steps.Ask(caller, Search("Observation", chart), gateway=1 - self._gateway))

    def _read(self, caller: Caller, chart: str) -> None:
        name = self._result(chart).name
        reads = [queries.Read(name), queries.Read(name), queries.History(name), Search("Flag", chart)]
        self._ask(caller, self._random.choice(reads), via=self._random.choice(["http"] * 4 + ["batch"]))

    def _whole(self, caller: Caller, chart: str) -> None:
        self._ask(caller, self._random.choice([queries.Everything(chart), queries.Summary(chart)]))

    def _list(self, caller: Caller, chart: str) -> None:
        random, number = self._random, (("identifier", self._result(chart).number),)
        lists = [Search(kind, None, shape=random.choice(_SHAPES)) for kind in ("Encounter", "Encounter", "Observation")]
        lists += [
            Search("Appointment", random.choice([None, "ann", "bob"])),
            Search("Patient", None, (("family", "Example"),), shape=random.choice(_SHAPES[:4])),
            Search("Observation", None, number, shape=random.choice(_SHAPES)),
            Search("Encounter", None, revinclude=("Observation", "encounter")),
            Search("Encounter", None, join=queries.Join("Observation", "encounter", "Observation", True, number)),
        ]
        self._ask(self._varied(caller, chart), random.choice(lists))

    def _varied(self, caller: Caller, chart: str) -> Caller:
        """Sometimes return a caller whose token or purpose does not reach as far."""
        others = [
            replace(caller, purpose="BTG"),
            replace(caller, patient=self._other_chart(chart)),
            replace(caller, scopes=(Scope("user", actions=self._random.choice(["rs", "crs", "cu"])),)),
            replace(caller, scopes=(Scope("user", "Observation", category="laboratory"),)),
            patient_herself(chart),
        ]
        return self._random.choice(others) if self._random.random() < 0.2 else caller

    def _glass(self, caller: Caller, chart: str) -> None:
        random = self._random
        caller = replace(
            caller, purpose="BTG", has_second_factor=random.random() < 0.93, gives_reason=random.random() < 0.93
        )
        self._ask(caller, random.choice([Search("Observation", chart), *[queries.Summary(chart)] * (chart != "cem")]))

    def _other_purpose(self, caller: Caller, chart: str) -> None:
        self._ask(replace(caller, purpose="ETREAT"), Search("Observation", chart))

    def _cosigned(self, caller: Caller, chart: str) -> None:
        other = "dr-weber" if caller.subject == "dr-klein" else "dr-klein"
        first, second = self._random.sample([caller.subject, other], 2)
        self._ask(Caller(first, colleague=second), Search("Observation", chart))

    def _bystander(self, caller: Caller, chart: str) -> None:
        """Ask for another patient, or as another reader. Either may be new to the gateway, and to the chain."""
        if self._random.random() < 0.5:
            self._ask(caller, Search("Observation", self._other_chart(chart)))
        else:
            self._ask(Caller(self._random.choice(["dr-klein", "dr-falso", "nurse-ito"])), Search("Observation", chart))

    def _audit(self, caller: Caller, chart: str) -> None:
        self._script.change(steps.Wait(1.1))  # The other gateway delivers its access details.
        self._ask(Caller("auditor-berg"), queries.Ledger(self._random.choice(["Consent", "AuditEvent"]), chart))

    def _export(self, caller: Caller, chart: str) -> None:
        self._ask(
            caller, queries.Export("listed", (chart, "twin"), types=("Observation",), method="POST", deletes=True)
        )

    def _without_gateway(self, caller: Caller, chart: str) -> None:
        way = self._random.choice(["console", "carer", "record get"])
        if way != "carer" and self._script.state.changed_staff:  # Somebody who has returned is resumed at a sign-in.
            self._ask(caller, queries.Plain("GET", "Patient/nobody"))
        purpose = self._random.choice(["TREAT", "TREAT", "ETREAT"])
        self._ask(Caller(CARER) if way == "carer" else replace(caller, purpose=purpose), queries.Open(chart, way))

    # Writes

    def _write(self, caller: Caller, chart: str) -> None:
        if not self._is_overlay:
            self._ask(caller, *[queries.Create(self._new(chart))] * (not self._script.state.outages))
            return
        write = self._one_write(chart)
        if self._random.random() < 0.25:
            write = replace(write, prefer="representation")
        if isinstance(write, queries.Update) and write.flaw is None and self._random.random() < 0.3:
            write = replace(write, how="json patch")
        self._ask(self._varied(caller, chart), write)
        if isinstance(write, queries.Update) and write.flaw == "no label":
            self._ask(caller, queries.Read(write.record.name))

    def _transaction(self, caller: Caller, chart: str) -> None:
        charts = self._random.sample([chart, self._other_chart(chart)], 2)
        if self._is_overlay:
            writes = (self._one_write(x) if x == chart else queries.Create(self._new(x)) for x in charts)
            self._ask(self._varied(caller, chart), queries.Transaction(tuple(writes)))

    def _new(self, chart: str, *links: Link) -> Record:
        return self._script.builder.new("Observation", self._script.state.chart(chart), None, *links)

    def _one_write(self, chart: str) -> queries.Create | queries.Update:
        random, old, new = self._random, self._result(chart), self._new(chart)
        referring = replace(new, links=(Link("focus", old.name),))
        writes = {
            queries.Create(new): 3,
            queries.Create(new, sent_id=old.id): 0.5,
            queries.Create(new, unless=old.number): 1.5,
            queries.Create(new, is_by_put=True): 0.5,
            queries.Create(referring): 2,
            queries.Create(referring, refers_by_search=True): 1,
            queries.Create(replace(new, links=(Link("focus", old.name, "number"),))): 0.7,
            queries.Create(replace(new, chart=None, members=(self._other_chart(chart), chart))): 0.4,
            queries.Update(old, how=random.choice(["put", "fhirpath patch"]), is_conditional=random.random() < 0.3): 3,
            queries.Update(old, how="put without version", flaw="no label"): 3 if old.label else 0.3,
            queries.Update(old, flaw=random.choice(["old version", "other patient"])): 1.2,
            queries.Update(old, how="delete", is_conditional=random.random() < 0.3): 1,
        }
        return random.choices([*writes], [*writes.values()])[0]
