"""Corrections remove whatever a restriction knows a record by: in overlay mode, and in a vault.

Each kind of restriction has a chart of its own, and meets each kind of writer. The nurse must see no more afterwards,
and the doctor no less.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import count, product
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.consents import Selection
from tests.privacy.oracle.queries import Everything, Search, Update
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import Link, Record
from tests.privacy.oracle.steps import Fail

_KINDS = {"ann": "visit", "bob": "author", "eva": "year", "fay": "record"}
_WAYS = [*product((PROGRAM, DOCTOR), ("put by etag", "json patch"))]


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    stage = Stage(random, settings_for(random, mode=mode, has_source=True, is_chart_long=seed % 4 == 2), _KINDS)
    charts = {name: _Chart(stage, name, kind) for name, kind in _KINDS.items()}
    for name, chart in charts.items():
        for excluded in chart.excluded:
            stage.grant(name, reader=NURSE.subject, excludes=excluded)
    stage.do(A_SECOND)
    for name, chart in charts.items():
        stage.ask(NURSE, Search("Observation", name))
        for writer, update in chart.updates:
            stage.ask(writer, update)
        for writer, update in chart.updates[::2]:  # A second update must not drop what the first has kept.
            stage.ask(writer, replace(update, how="put by etag", is_conditional=False))
        for reader in (NURSE, DOCTOR):
            stage.ask(reader, Everything(name))
    if mode == "overlay":  # Only a lookup can tell that this result belongs to the hidden visit.
        result = charts["ann"].of_a_ward
        moved = replace(result, links=(Link("encounter", stage.all("Encounter", "ann")[1].name),))
        for outage in ("lookups", "incomplete", "custodian"):
            stage.do(Fail(outage))
            stage.ask(PROGRAM, Update(result, how="put by etag", sent=moved))
        stage.do(Fail(None))
        stage.ask(NURSE, Everything("ann"))
    return stage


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
