"""Charts and their records, reduced to what decides who may see them."""

from dataclasses import dataclass
from typing import Literal

OURS, THEIRS = "city", "lake"
"""The two hospitals. Readers always work at ours."""
DIRECTORY = ("Location", "Medication", "Organization", "Practitioner", "PractitionerRole")
FURTHER_DIRECTORY = (
    *("ActivityDefinition", "ChargeItemDefinition", "CodeSystem", "ConceptMap", "DeviceDefinition", "DeviceMetric"),
    *("Endpoint", "HealthcareService", "InsurancePlan", "Library", "Measure", "MedicationKnowledge", "NamingSystem"),
    *("ObservationDefinition", "OperationDefinition", "OrganizationAffiliation", "PlanDefinition", "Questionnaire"),
    *("ResearchStudy", "SearchParameter", "Slot", "SpecimenDefinition", "StructureDefinition", "Substance", "ValueSet"),
)
"""The types that only the directory of our own upstream server has."""
NUMBERS, CHART_NUMBERS = "urn:example:record", "urn:example:chart"
TODAY = "2024-06-15"
"""The day of every case. It lies in the past, because the product dates undated records by the real clock."""


@dataclass(frozen=True, slots=True)
class Chart:
    """One identity of a patient at one hospital."""

    id: str
    """The id of its Patient resource."""
    site: str
    person: str
    """The same for a patient's charts at both hospitals. A duplicate has a name of its own."""
    has_wallet: bool = True
    """If not, the hospital enrols the patient, and can record paper forms until she claims the chart."""
    has_emergency_summary: bool = False
    summary_age_s: int = 0
    """How long before the start of the case she wrote it."""
    mistaken_for: str | None = None
    """A patient of ours, born on another day, whose national number and row in our identifier table this chart has."""

    @property
    def marker(self) -> str:
        """The text of the emergency summary."""
        return f"MARKSUMMARYOF{self.id.upper()}KRAM"


@dataclass(frozen=True, slots=True)
class Link:
    """A reference to another record, which need not exist."""

    element: str
    """The FHIR element, or `author`, `encounter` or `file` for whichever element the type has for that.

    With `identifier`, a visit has the target's number beside its own, so it is that visit, filed again.
    """
    target: str
    """`Type/id`."""
    by: Literal["id", "number", "url", "version"] = "id"


@dataclass(frozen=True, slots=True)
class Record:
    """One version of a FHIR resource."""

    type: str
    id: str
    chart: str | None
    """None for the directory of an upstream server, and for a record about several patients."""
    site: str = OURS
    day: str | None = None
    last_day: str | None = None
    label: str | None = None
    """Why the record itself is sensitive, if it is."""
    labelled_by: Literal["security", "code", "contained", "product", "text", "document"] = "security"
    """With `document`, the record is or has a CDA document, which gives it its label, if any."""
    links: tuple[Link, ...] = ()
    category: str | None = None
    code: str | None = None
    """The ordinary code of an Observation."""
    members: tuple[str, ...] = ()
    """The patients of a record that is about several."""
    names_patient_by: Literal["id", "url", "gateway"] = "id"
    version: int = 1
    arrival: int = 0
    """Records with the same number were stored together."""
    is_stay: bool = False
    """Whether an Encounter is an inpatient's."""
    elements: str = "{}"
    """In JSON: the elements that replace the usual ones, to say the same in another way. Null removes one."""
    is_unidentified: bool = False
    """Whether it is about a patient whom it does not identify, so that no consent can allow it."""
    is_private: bool = False
    """Whether it tells of what a patient hides, as a Consent about privacy does, or a bed that names her stay."""

    @property
    def name(self) -> str:
        return f"{self.type}/{self.id}"

    @property
    def is_settled(self) -> bool:
        """Whether an upstream server says that this version is older than the case. It dates no other."""
        return self.arrival == 0 and self.type != "Patient"

    @property
    def number(self) -> str:
        """The value of the record's identifier."""
        return self.id.replace("rec", "num")

    @property
    def marker(self) -> str:
        """Text that occurs in this version of this record, and nowhere else."""
        return f"MARK{self.id.upper()}V{self.version}KRAM"

    def targets(self, *elements: str) -> list[str]:
        """Return the names of the records that these elements refer to, or that any element does."""
        return [link.target for link in self.links if not elements or link.element in elements]

    def __str__(self) -> str:
        label = self.label and f"{self.label} by {self.labelled_by}"
        links = (f"{one.element}={one.target}" + f" by {one.by}" * (one.by != "id") for one in self.links)
        owner = self.chart or "+".join(self.members) or f"directory of {self.site}"
        details = (owner, self.day, self.last_day and f"until {self.last_day}", self.category, label, *links)
        return f"{self.name}{f' v{self.version}' * (self.version > 1)} ({', '.join(filter(None, details))})"


def record_id(number: int) -> str:
    """Return an id that cannot occur in an answer by chance."""
    return f"rec{number:03}x"
