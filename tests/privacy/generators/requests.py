"""Generate queries. Most of them aim at one record, so that they meet what is hidden."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from tests.privacy.generators.charts import CODES, ChartBuilder
from tests.privacy.oracle import queries
from tests.privacy.oracle.queries import INCLUDES, Parameters, Query
from tests.privacy.oracle.records import DIRECTORY, OURS, Link, Record
from tests.privacy.oracle.resource_types import AT_TYPES, READ_ONLY_TYPES
from tests.privacy.oracle.state import State

_SORTABLE = ("Observation", "DiagnosticReport", "Encounter", "Procedure", "Immunization")
_BY_ENCOUNTER = ("Observation", "Condition", "Procedure", "DocumentReference", "ServiceRequest", "MedicationRequest")


class QueryMaker:
    """Makes the queries that fit a state and its mode."""

    def __init__(self, random: Random, state: State, builder: ChartBuilder) -> None:
        self._random, self._state, self._builder, self._mode = random, state, builder, state.settings.mode
        self._has_upstream = self._mode in ("overlay", "merged", "mixed")

    def reading(self, record: Record) -> Query:
        """Return a query that would show this record, if it were visible."""
        if record.type == "Binary":
            return self._read(record)
        if record.chart is None and not record.members:
            return self._directory(record)
        makers: dict[Callable[[Record], Query], float] = {
            self._search: 8,
            self._read: 4,
            self._related: 4,
            self._everything: 2.5,
            self._plain: 0.4,
            self._docref: 2 if record.type == "DocumentReference" else 0.1,
            self._history: 1.5 if self._mode != "at" else 0.1,
        }
        if self._mode != "at":
            makers[self._export] = 2.5
        if self._mode not in ("at", "wallet"):
            makers |= {self._summary: 1.2, self._pix: 5 if record.type == "Patient" else 0.3}
        if not self._state.settings.is_enrolled:
            makers.pop(self._pix, None)  # The identifier table does not know a patient before that.
        if self._has_upstream:
            makers[self._across_charts] = 2
        return self._random.choices([*makers], [*makers.values()])[0](record)

    def writing(self, record: Record) -> Query | None:
        """Return a write that changes this record or refers to it."""
        random, chart = self._random, self._state.chart(record.chart)
        if self._mode in ("at", "wallet") or chart is None or chart.site != OURS or record.type in DIRECTORY:
            return None
        prefer = random.choice([None, None, "representation", "minimal"])
        if record.type == "Binary":
            return queries.Create(self._builder.new("DocumentReference", chart, None, Link("file", record.name)))
        if record.type in READ_ONLY_TYPES:
            return None
        in_transaction = random.random() < 0.25
        if random.random() < 0.4:
            return queries.Update(record, prefer, in_transaction and self._has_upstream)
        if record.type == "Observation" and self._has_upstream and random.random() < 0.5:
            return queries.Create(self._builder.new("Observation", chart), record.number, prefer)
        link = Link(
            "focus",
            record.name,
            "id" if record.type in ("Encounter", "AdverseEvent") else random.choice(["id", "id", "number"]),
        )
        return queries.Create(self._builder.new("Observation", chart, None, link), None, prefer, in_transaction)

    def about_ledger(self, chart: str) -> Query:
        random, numbers = self._random, [one.number for one in self._state.consents if one.chart == chart]
        choices: list[Query] = [
            queries.Ledger(what, chart) for what in ("AuditEvent", "AuditEvent", "Consent", "$accounting")
        ]
        choices += [queries.ReadConsent(random.choice(numbers or [0])), queries.Propose(chart)]
        if self._mode != "wallet":
            choices += [queries.Subscribe(random.choice(["AuditEvent", "Consent"]), chart)] * 2
        return random.choice(choices)

    def patient_of(self, record: Record) -> str:
        """Return the id by which our gateway is asked for a record's patient, or one that she is merged with."""
        chart = self._state.chart(record.chart or record.members[0])
        merged = [one.other(chart.id) for one in self._state.merges if one.other(chart.id)]
        chart = self._state.chart(self._random.choice([chart.id, *merged]))
        return chart.id if self._mode == "at" else chart.person

    def _type_of(self, record: Record) -> str:
        return record.type if self._mode != "at" or record.type in AT_TYPES else "Observation"

    def _search(self, record: Record) -> Query:
        random, kind = self._random, self._type_of(record)
        filters = [(), (), (), (("_id", record.id),)] if kind != "Patient" else [()]
        if kind not in ("Patient", "AdverseEvent", "Provenance"):
            filters.append((("identifier", record.number),))
        if kind == "Observation":
            code = record.code or "8867-4"
            filters += [(("code", code),), (("category", CODES[code]),), (("date", "ge2023"),)]
        if kind in _BY_ENCOUNTER:
            filters += [(("encounter", name),) for name in record.targets("encounter")] * 2
        if kind == "Provenance" and record.links:
            filters = [(("target", record.links[0].target),)]
        shape = self._shape() + (("_sort", random.choice(["date", "-date"])),) * (
            kind in _SORTABLE and random.random() < 0.2
        )
        by = "identifier" if self._mode not in ("at", "wallet") and random.random() < 0.1 else "id"
        method = random.choice(["GET"] * 6 + ["POST"])
        search = queries.Search(
            kind, self.patient_of(record), random.choice(filters), shape=shape, names_patient_by=by, method=method
        )
        return replace(search, shape=(("_count", "1"),), all_pages=False) if random.random() < 0.15 else search

    def _shape(self) -> Parameters:
        shapes = [
            ("_count", "1"),
            ("_count", "2"),
            ("_summary", "count"),
            ("_summary", "count"),
            ("_elements", "status"),
            ("_summary", "text"),
        ]
        return (self._random.choice(shapes),) if self._random.random() < 0.4 else ()

    def _related(self, record: Record) -> Query:
        """Return a search that includes this record with another, or another with this one."""
        current, random = self._state.current, self._random
        pairs = [
            (one, link)
            for one in current.values()
            for link in one.links
            if record.name in (one.name, link.target)
            and link.target in current
            and (one.type, link.element) in INCLUDES
            if self._type_of(one) == one.type
        ]
        if not pairs:
            return self._search(record)
        source, link = random.choice(pairs)
        target, shape = current[link.target], (("_count", "1"),) * (random.random() < 0.2)
        if source.type != "Provenance" and (
            random.random() < 0.6 or self._type_of(target) != target.type or target.type in DIRECTORY
        ):
            return queries.Search(
                source.type, self.patient_of(source), include=random.choice([link.element, "*"]), shape=shape
            )
        return queries.Search(target.type, self.patient_of(target), revinclude=(source.type, link.element), shape=shape)

    def _across_charts(self, record: Record) -> Query:
        random = self._random
        if record.type == "Patient":
            return queries.Search("Patient", None, (("family", "Example"),), shape=self._shape())
        alike = [one.id for one in self._state.current.values() if one.type == record.type and one.site == OURS]
        filters = [("_id", ",".join(dict.fromkeys([record.id, *random.sample(alike, min(4, len(alike)))])))] * 2
        filters += [("identifier", record.number)] * (record.type not in ("AdverseEvent", "Provenance"))
        filters += [("encounter", name) for name in record.targets("encounter") if record.type in _BY_ENCOUNTER]
        filters += [("target", name) for name in record.targets("target")]
        include = (
            "*"
            if record.type in ("Observation", "MedicationRequest", "DiagnosticReport") and random.random() < 0.3
            else None
        )
        return queries.Search(record.type, None, (random.choice(filters),), include, shape=self._shape())

    def _directory(self, record: Record) -> Query:
        choices = [self._read(record), self._related(record) if self._is_included(record) else self._read(record)]
        choices += [
            self._everything(one) for one in self._state.current.values() if record.name in one.targets() and one.chart
        ][:1]
        if self._mode != "at":
            choices += [
                queries.Search(record.type, None, self._random.choice([(), (("_id", record.id),)]), shape=self._shape())
            ]
            choices += [queries.Export("system", types=(record.type,))] * (self._random.random() < 0.5)
        return self._random.choice(choices)

    def _is_included(self, record: Record) -> bool:
        links = (
            (one, link) for one in self._state.current.values() for link in one.links if link.target == record.name
        )
        return any((one.type, link.element) in INCLUDES for one, link in links)

    def _read(self, record: Record) -> Query:
        random, read = self._random, queries.Read(record.name)
        if record.type == "Binary":
            return replace(read, wants_content=random.random() < 0.5, is_conditional=random.random() < 0.1)
        variants = [replace(read, is_conditional=True), replace(read, shape=(("_elements", "status"),))]
        versions = [replace(read, version=random.randint(1, record.version))] * (2 if record.version == 1 else 6)
        return random.choice([read] * 5 + variants + versions[: 1 if self._mode == "at" else None])

    def _history(self, record: Record) -> Query:
        return queries.History(record.name, (("_count", "1"),) * (self._random.random() < 0.3))

    def _everything(self, record: Record) -> Query:
        random = self._random
        types = (self._type_of(record), "Observation")[: random.randint(1, 2)] if random.random() < 0.3 else ()
        types = () if "Provenance" in types else tuple(dict.fromkeys(types))
        count = random.choice([(), (), (("_count", "4"),), (("_count", "2"),)])
        return queries.Everything(self.patient_of(record), types, count, all_pages=count != (("_count", "2"),))

    def _docref(self, record: Record) -> Query:
        return queries.Docref(self.patient_of(record), self._random.choice(["GET", "POST"]))

    def _summary(self, record: Record) -> Query:
        return queries.Summary(self.patient_of(record))

    def _pix(self, record: Record) -> Query:
        return queries.Pix(self.patient_of(record))

    def _export(self, record: Record) -> Query:
        random, state = self._random, self._state
        types = (
            tuple(dict.fromkeys([record.type, "Observation"]))
            if random.random() < 0.7 and record.type != "Provenance"
            else ()
        )
        export = queries.Export("patient", (self.patient_of(record),), None, types, random.choice(["GET", "POST"]))
        export = replace(export, downloads=random.random() < 0.6, deletes=random.random() < 0.1)
        listed = replace(
            export, level="listed", patients=tuple(one.id for one in state.charts if one.site == OURS), method="POST"
        )
        choices = [export, export, export, listed]
        if self._has_upstream:
            groups = [one.name for one in state.records if one.type == "Group" and one.members and one.site == OURS]
            choices += [replace(export, level="group", patients=(), group=name) for name in groups] * 3
            choices += [replace(export, level=level, patients=()) for level in ("patients", "system")]
        return random.choice(choices)

    def _plain(self, record: Record) -> Query:
        patient = self.patient_of(record)
        refused = [f"Observation?patient={patient}&{one}" for one in ("_filter=status%20eq%20final", "_content=MARK")]
        refused += [f"Encounter?patient={patient}&_query=all", "Observation/_history", "_history"]
        choices = [
            queries.Plain("GET", path) for path in ("metadata", ".well-known/smart-configuration") * 2 + (*refused,)
        ]
        return self._random.choice(choices + [queries.Plain(method, record.name) for method in ("PATCH", "DELETE")])
