"""Generate charts from small groups of records that refer to each other."""

from dataclasses import replace
from random import Random

from tests.privacy.oracle.records import Chart, Link, Record, record_id
from tests.privacy.oracle.resource_types import DATE_ELEMENTS, PATIENT_ELEMENTS
from tests.privacy.oracle.state import Settings

LABELS = ("PSY", "PSY", "ETH", "HIV", "R")
CODES = {"8867-4": "vital-signs", "2823-3": "laboratory", "718-7": "laboratory"}
"""A heart rate, potassium and haemoglobin, with their categories."""
_YEARS, _MONTHS = (2021, 2022, 2022, 2023, 2024), (2, 3, 4, 9, 10, 11)
"""No record lies in the month in which a limit of whole years begins."""


class ChartBuilder:
    """Adds records to the charts of one case."""

    def __init__(self, random: Random, settings: Settings) -> None:
        self._random, self._settings, self._count, self._days = random, settings, 0, set[str]()
        self.records: list[Record] = []

    def fill(self, chart: Chart, groups: int) -> None:
        """Add a Patient, and this many groups of records."""
        label = "R" if self._random.random() < 0.08 else None
        self.records.append(Record("Patient", chart.id, chart.id, chart.site, label=label))
        shapes = [self.result] * 3 + [self.visit, self.report, self.prescription, self.simple, self.any_type] * 2
        shapes += [self.order, self.reason, self.authored, self.place, self.dangling]
        if not self._settings.in_vault(chart.site):
            shapes += [self.file, self.file, self.provenance]
        self.result(chart)
        for shape in self._random.choices(shapes, k=groups):
            shape(chart)

    def add_shared(self, charts: list[Chart]) -> None:
        """Add a Group of these patients, and perhaps a joint appointment, or a result that contains another's."""
        members, site = tuple(one.id for one in charts), charts[0].site
        for kind in ("Group", *self._random.choice([(), (), ("Appointment",), ("Observation",)])):
            self.records.append(Record(kind, self._new_id(), None, site, label=self._label(0.3), members=members))

    def new(self, kind: str, chart: Chart, label: str | None = None, *links: Link) -> Record:
        """Return a record with a new id and a day of its own, so that the order of results is certain."""
        record = Record(kind, self._new_id(), chart.id, chart.site, label=label, links=links)
        if kind in DATE_ELEMENTS:
            record = replace(record, day=self._day())
        if kind == "Encounter":
            record = replace(record, is_stay=self._settings.is_narrow and self._count % 4 > 0)
        if kind == "Observation":
            code = self._random.choice([*CODES])
            record = replace(record, code=code, category=CODES[code])
        return record

    def dependent(self, chart: Chart) -> list[Record]:
        """Return a labelled directory record, or a file with one sensitive pointer, and then what refers to it."""
        random = self._random
        if random.random() < 0.4:
            kind, element, source = random.choice(
                [("Medication", "medicationReference", "MedicationRequest"), ("Location", "location", "Procedure")]
            )
            record = replace(self.new(kind, chart, self._label(1)), chart=None)
            return [record, self.new(source, chart, None, Link(element, record.name))]
        file, kinds = self.new("Binary", chart), [random.choice(["DiagnosticReport", "Media"]), "DocumentReference"]
        labels = random.sample([self._label(1), None], 2)
        return [file, *(self.new(x, chart, y, Link("file", file.name)) for x, y in zip(kinds, labels, strict=True))]

    # The groups

    def result(self, chart: Chart) -> None:
        way, label = self._random.choice([("code", "HIV"), ("contained", "HIV"), ("text", "HIV"), *[("", None)] * 9])
        if label:
            self._add(replace(self.new("Observation", chart, label), labelled_by=way))
        else:
            self._add(self.new("Observation", chart, self._label()))

    def simple(self, chart: Chart) -> None:
        kind = self._random.choice(
            ["AllergyIntolerance", "AllergyIntolerance", "Immunization", "Condition", "Claim", "Flag"]
        )
        self._add(self.new(kind, chart, self._label()))

    def any_type(self, chart: Chart) -> None:
        kinds = [one for one in PATIENT_ELEMENTS if one != "Provenance" or not self._settings.in_vault(chart.site)]
        kinds.remove("Consent")  # Only summaries show an advance directive, and `fault_cases.py` has those.
        self._add(self.new(self._random.choice(kinds), chart, self._label(0.5)))

    def visit(self, chart: Chart) -> None:
        random, how = self._random, self._random.choice(["normal", "normal", "label", "diagnosis"])
        booking = (
            [self._link("appointment", self._add(self.new("Appointment", chart)))] if random.random() < 0.2 else []
        )
        stay = self.new("Encounter", chart, self._label(1) if how == "label" else None, *booking)
        stay = self._add(
            replace(stay, last_day=f"{int(stay.day[:4]) + 1}-01-10")
            if stay.day < "2023" and random.random() < 0.3
            else stay
        )
        ward = (
            self._add(self.new("Encounter", chart, None, Link("partOf", stay.name))) if random.random() < 0.25 else stay
        )
        if how == "diagnosis":
            self._add(replace(self.new("Condition", chart, "PSY", Link("encounter", stay.name)), labelled_by="code"))
        kinds = [
            "Observation",
            "Observation",
            "DocumentReference",
            "DocumentReference",
            "MedicationRequest",
            "Procedure",
        ]
        for kind in random.sample([*kinds, "Claim", "ServiceRequest", "Immunization"], random.randint(1, 3)):
            self._add(self.new(kind, chart, None, Link("encounter", random.choice([stay, ward]).name)))

    def report(self, chart: Chart) -> None:
        label, on_part = self._label(0.7), self._random.random() < 0.4
        kind, element = self._random.choice(
            [("DiagnosticReport", "result")] * 3 + [("Observation", "hasMember"), ("Observation", "derivedFrom")]
        )
        parts = [self._add(self.new("Observation", chart, label if on_part else None))]
        if self._random.random() < 0.3:
            parts.append(self._add(self.new("Observation", chart)))
        if kind == "DiagnosticReport" and self._random.random() < 0.25:  # The label has to pass two references.
            parts = [self._add(self.new("Observation", chart, None, *(self._link("hasMember", one) for one in parts)))]
        self._add(self.new(kind, chart, None if on_part else label, *(self._link(element, one) for one in parts)))

    def order(self, chart: Chart) -> None:
        kind, element, source = self._random.choice(
            [
                ("ServiceRequest", "basedOn", "Observation"),
                ("Specimen", "specimen", "Observation"),
                ("ImagingStudy", "imagingStudy", "DiagnosticReport"),
            ]
        )
        label, on_order = self._label(0.8), self._random.random() < 0.6
        order = self._add(self.new(kind, chart, label if on_order else None))
        self._add(self.new(source, chart, None if on_order else label, self._link(element, order)))

    def reason(self, chart: Chart) -> None:
        condition = self.new("Condition", chart, self._label(0.7))
        condition = self._add(replace(condition, labelled_by="code") if condition.label == "PSY" else condition)
        kind, element = self._random.choice([("Procedure", "reasonReference"), ("Claim", "extension")])
        self._add(self.new(kind, chart, None, self._link(element, condition)))

    def prescription(self, chart: Chart) -> None:
        if self._random.random() < 0.1:
            self._add(replace(self.new("MedicationRequest", chart, "HIV"), labelled_by="product"))
            return
        label, on_medicine = self._label(0.7), self._random.random() < 0.6
        medicine = self._directory("Medication", chart, label if on_medicine else None)
        link = Link("medicationReference", medicine.name)
        self._add(self.new("MedicationRequest", chart, None if on_medicine else label, link))

    def authored(self, chart: Chart) -> None:
        author = self._directory("Practitioner", chart, self._label(0.15))
        if self._random.random() < 0.3:
            author = self._directory("PractitionerRole", chart, None, Link("practitioner", author.name))
        for kind in self._random.choices(
            ["Observation", "Condition", "DocumentReference"], k=self._random.randint(1, 2)
        ):
            self._add(self.new(kind, chart, self._label(0.2), Link("author", author.name)))

    def place(self, chart: Chart) -> None:
        kind, element = self._random.choice([("Location", "location"), ("Organization", "asserter")])
        place = self._directory(kind, chart, self._label(0.5))
        self._add(
            self.new(
                "Procedure", chart, self._label(), Link("extension" if kind == "Organization" else element, place.name)
            )
        )

    def file(self, chart: Chart) -> None:
        random = self._random
        file = self.new("Binary", chart, self._label(0.15))
        kinds = random.choice(
            [["DocumentReference"] * n for n in (1, 1, 2)]
            + [[x, "DocumentReference"] for x in ("DiagnosticReport", "Media")]
            + [["DiagnosticReport"]]
        )
        link = Link("file", file.name, random.choice(["id", "id", "url"]))
        pointers = [self.new(kind, chart, self._label(), link) for kind in kinds]
        if random.random() < 0.3:
            file = replace(file, links=(Link("securityContext", pointers[0].name),))
        self.records += [file, *pointers]

    def provenance(self, chart: Chart) -> None:
        targets = [self._add(self.new("Observation", chart, self._label())) for _ in range(self._random.randint(1, 2))]
        self._add(self.new("Provenance", chart, None, *(Link("target", one.name) for one in targets)))

    def dangling(self, chart: Chart) -> None:
        link = Link("basedOn", f"ServiceRequest/{self._new_id()}", self._random.choice(["id", "number"]))
        self._add(self.new("Observation", chart, self._label(0.2), link))

    def _directory(self, kind: str, chart: Chart, label: str | None, *links: Link) -> Record:
        """In a vault, these records are part of the chart."""
        record = self.new(kind, chart, label, *links)
        return self._add(record if self._settings.in_vault(chart.site) else replace(record, chart=None))

    def _add(self, record: Record) -> Record:
        if record.chart and not self._settings.in_vault(record.site) and self._random.random() < 0.1:
            record = replace(record, names_patient_by="url")
        self.records.append(record)
        return record

    def _link(self, element: str, target: Record) -> Link:
        return Link(element, target.name, self._random.choice(["id"] * 6 + ["number", "number", "url", "version"]))

    def _label(self, chance: float = 0.35) -> str | None:
        return self._random.choice(LABELS) if self._random.random() < chance else None

    def _new_id(self) -> str:
        self._count += 1
        return record_id(self._count)

    def _day(self) -> str:
        year = self._random.choice(_YEARS)
        day = f"{year}-{self._random.choice(_MONTHS[: 3 if year == 2024 else 6]):02}-{self._random.randint(1, 28):02}"
        if day in self._days:
            return self._day()
        self._days.add(day)
        return day
