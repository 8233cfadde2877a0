"""Generate a day at a hospital from a seed: the staff's shifts, what they read, and how patients change their consent.

The expected result of each read is derived here too, from the patient's latest decision alone.
"""

import json
import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, TypeAlias

from p2pledger.demo.population import Zipf

STAFF = (("physician", 30), ("nurse", 60), ("pharmacist", 5), ("therapist", 5))
"""The share of each role, in per cent."""
SHIFTS = ((6, 14, 55), (14, 22, 30), (22, 30, 15))
"""Each shift's start hour, end hour, and share of the staff in per cent."""
READS = (("Observation", 35), ("MedicationRequest", 20), ("Condition", 15), ("AllergyIntolerance", 10), ("record", 15))
"""The share of each kind of read, in per cent. The remaining reads are of whole charts."""
CHANGES, EXPORTS = 0.02, 0.01
"""Consent changes and exports per read."""
_HIV = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}
_LOINC, _SNOMED, _RXNORM = "http://loinc.org", "http://snomed.info/sct", "http://www.nlm.nih.gov/research/umls/rxnorm"

Readers: TypeAlias = Literal["staff", "physicians", "nobody"]


@dataclass(frozen=True, slots=True)
class ConsentChoice:
    """A patient's consent decision."""

    readers: Readers
    sensitive: bool = False
    """Whether the permitted readers may also see sensitive records."""

    def lets(self, role: str) -> bool:
        return self.readers == "staff" or (self.readers == "physicians" and role == "physician")


WILLS = (
    ConsentChoice("staff"),
    ConsentChoice("staff", sensitive=True),
    ConsentChoice("physicians"),
    ConsentChoice("physicians", sensitive=True),
    ConsentChoice("nobody"),
)


@dataclass(frozen=True, slots=True)
class Chart:
    """A patient's records."""

    patient: str
    records: tuple[dict[str, Any], ...]

    @property
    def bundle(self) -> bytes:
        entries = [{"fullUrl": f"urn:uuid:{one['id']}", "resource": one} for one in self.records]
        return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()

    def visible(self, will: ConsentChoice, role: str, kind: str | None = None) -> set[str] | None:
        """Return the ids of the records that a role may see, of one type or of all, or None if access is denied."""
        if not will.lets(role):
            return None
        return {
            one["id"]
            for one in self.records
            if kind in (None, one["resourceType"]) and (will.sensitive or not is_sensitive(one))
        }


def is_sensitive(record: Mapping[str, Any]) -> bool:
    """Tell whether a record has a security label, or is the Claim for a labelled record."""
    return "meta" in record or record["resourceType"] == "Claim"


@dataclass(frozen=True, slots=True)
class Read:
    """A staff member reads one type of record, one record, or a whole chart."""

    who: str
    role: str
    patient: str
    what: str
    record: tuple[str, str] | None = None


@dataclass(frozen=True, slots=True)
class Export:
    """A staff member exports a chart."""

    who: str
    role: str
    patient: str


@dataclass(frozen=True, slots=True)
class ConsentChange:
    """A patient changes their mind."""

    patient: str
    will: ConsentChoice


Event: TypeAlias = Read | Export | ConsentChange


@dataclass
class Day:
    """The people, charts and events of one day."""

    seed: int
    people: int
    patients: int
    reads: int
    charts: dict[str, Chart] = field(init=False)
    staff: dict[str, str] = field(init=False)
    """The role of each staff member, by name."""
    first: dict[str, ConsentChoice] = field(init=False)
    """Each patient's consent at the start of the day."""

    def __post_init__(self) -> None:
        rng = random.Random(self.seed)
        self.staff = {f"staff-{number}": _drawn(rng, STAFF) for number in range(self.people)}
        self.charts = {f"p{number}": _chart(rng, f"p{number}") for number in range(self.patients)}
        self.first = {name: rng.choice(WILLS[:4] if rng.random() < 0.9 else WILLS[4:]) for name in self.charts}

    def events(self) -> Iterator[tuple[float, Event]]:
        """Yield each event with its hour, in order."""
        rng = random.Random(self.seed + 1)
        names, whom = list(self.charts), Zipf(len(self.charts), 0.5)
        shifts = [(start, end) for start, end, share in SHIFTS for _ in range(share)]
        worked = {who: rng.choice(shifts) for who in self.staff}
        moments = []
        people = list(self.staff)
        for number in range(self.reads):
            who = people[number % len(people)]
            start, end = worked[who]
            moments.append((rng.triangular(start, end, start + 2.5), who))
        for hour, who in sorted(moments):
            patient, role, draw = names[whom.draw(rng)], self.staff[who], rng.random()
            if draw < CHANGES:
                yield hour, ConsentChange(patient, rng.choice(WILLS))
            elif draw < CHANGES + EXPORTS:
                yield hour, Export(who, role, patient)
            yield hour, self._read(rng, who, role, patient)

    def _read(self, rng: random.Random, who: str, role: str, patient: str) -> Read:
        what = _drawn(rng, READS)
        if what != "record":
            return Read(who, role, patient, what)
        one = rng.choice(self.charts[patient].records)
        return Read(who, role, patient, what, (one["resourceType"], one["id"]))


def _drawn(rng: random.Random, shares: Sequence[tuple[str, int]]) -> str:
    """Draw a name according to its share in per cent. The remaining share draws `chart`."""
    left = rng.randrange(100)
    for name, share in shares:
        left -= share
        if left < 0:
            return name
    return "chart"


def _chart(rng: random.Random, patient: str) -> Chart:
    """Generate a chart of about a dozen records, some of which may be sensitive."""
    subject, found = {"reference": f"Patient/{patient}"}, [{"resourceType": "Patient", "id": patient}]

    def add(kind: str, **more: Any) -> str:
        name = f"{patient}-{len(found)}"
        found.append({"resourceType": kind, "id": name, **more})
        return name

    def coded(system: str, code: str) -> dict[str, Any]:
        return {"coding": [{"system": system, "code": code}]}

    for _ in range(rng.randint(2, 8)):
        value = {"value": rng.randint(50, 120), "unit": "/min"}
        add("Observation", status="final", code=coded(_LOINC, "8867-4"), subject=subject, valueQuantity=value)
    add("Condition", code=coded(_SNOMED, "38341003"), subject=subject)
    add("AllergyIntolerance", code=coded(_SNOMED, "91935009"), patient=subject)
    add(
        "MedicationRequest",
        status="active",
        intent="order",
        medicationCodeableConcept=coded(_RXNORM, "314076"),
        subject=subject,
    )
    if rng.random() < 0.3:
        illness = add("Condition", meta={"security": [_HIV]}, subject=subject)
        diagnosis = [{"sequence": 1, "diagnosisReference": {"reference": f"Condition/{illness}"}}]
        add("Claim", status="active", patient=subject, diagnosis=diagnosis)
    return Chart(patient, tuple(found))
