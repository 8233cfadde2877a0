"""Where the resources of FHIR R4 say who made them, in which encounter and when, written down a second time.

From HL7's definitions (R4 4.0.1, CC0-1.0: the elements that refer to practitioners and encounters, and the search
parameters for dates), with nothing of the package. `python -m tests.support.r4 FOLDER` compares the dates here and in
`fhir/clinical_dates.py` with HL7's own lists of elements and search parameters; status 1 if anything differs.
"""

import csv
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

TABLE = """
Account                     -                        -                     servicePeriod
AdverseEvent                recorder                 encounter             date
AllergyIntolerance          recorder                 encounter             recordedDate
Appointment                 participant[].actor      -                     start
AppointmentResponse         -                        -                     start
AuditEvent                  agent[].who              -                     recorded
Basic                       author                   -                     created
BodyStructure               -                        -                     -
CarePlan                    author                   encounter             period
CareTeam                    -                        encounter             period
ChargeItem                  enterer                  context               occurrencePeriod
Claim                       enterer                  item[].encounter[]    created
ClaimResponse               requestor                -                     created
ClinicalImpression          assessor                 encounter             date
Communication               sender                   encounter             sent
CommunicationRequest        requester                encounter             authoredOn
Composition                 author[]                 encounter             date
Condition                   recorder                 encounter             onsetDateTime
Consent                     performer[]              -                     dateTime
Coverage                    -                        -                     period
CoverageEligibilityRequest  enterer                  -                     created
CoverageEligibilityResponse requestor                -                     created
DetectedIssue               author                   -                     identifiedDateTime
DeviceRequest               requester                encounter             authoredOn
DeviceUseStatement          source                   -                     timingDateTime
DiagnosticReport            resultsInterpreter[]     encounter             effectivePeriod
DocumentManifest            author[]                 -                     created
DocumentReference           authenticator            context.encounter[]   date
Encounter                   participant[].individual -                     period
EnrollmentRequest           provider                 -                     created
EpisodeOfCare               careManager              -                     period
ExplanationOfBenefit        provider                 item[].encounter[]    created
FamilyMemberHistory         -                        -                     date
Flag                        author                   encounter             period
Goal                        expressedBy              -                     startDate
ImagingStudy                interpreter[]            encounter             started
Immunization                performer[].actor        encounter             occurrenceDateTime
ImmunizationEvaluation      -                        -                     date
ImmunizationRecommendation  -                        -                     date
Invoice                     participant[].actor      -                     date
List                        source                   encounter             date
MeasureReport               reporter                 -                     date
Media                       operator                 encounter             createdDateTime
MedicationAdministration    performer[].actor        context               effectivePeriod
MedicationDispense          performer[].actor        context               whenHandedOver
MedicationRequest           requester                encounter             authoredOn
MedicationStatement         informationSource        context               effectiveDateTime
MolecularSequence           performer                -                     -
NutritionOrder              orderer                  encounter             dateTime
Observation                 performer[]              encounter             effectiveInstant
Procedure                   performer[].actor        encounter             performedPeriod
Provenance                  agent[].who              -                     recorded
QuestionnaireResponse       author                   encounter             authored
RequestGroup                author                   encounter             authoredOn
ResearchSubject             -                        -                     period
RiskAssessment              performer                encounter             occurrenceDateTime
Schedule                    -                        -                     planningHorizon
ServiceRequest              requester                encounter             occurrenceDateTime
Specimen                    collection.collector     -                     collection.collectedDateTime
SupplyDelivery              supplier                 -                     occurrenceDateTime
SupplyRequest               requester                -                     authoredOn
Task                        requester                encounter             authoredOn
VisionPrescription          prescriber               encounter             dateWritten
"""
"""Every type of the patient compartment but people and groups: author, encounter and the date that HL7 searches by."""
TYPES = {kind: elements for kind, *elements in (line.split() for line in TABLE.strip().splitlines())}


def resource(kind: str, name: str, author: str, encounter: str, date: str) -> dict[str, Any]:
    """A resource of the type that says these three wherever the type has a place for it."""
    made: dict[str, Any] = {"resourceType": kind, "id": name}
    by, within, when = TYPES[kind]
    _put(made, by, {"reference": author})
    _put(made, within, {"reference": encounter})
    is_period = "eriod" in when or when == "planningHorizon"
    _put(made, when, {"start": date, "end": date} if is_period else date)
    return made


def _put(made: dict[str, Any], path: str, value: Any) -> None:
    if path == "-":
        return
    *above, last = path.split(".")
    for name in above:
        inner: dict[str, Any] = {}
        present = made.get(name.removesuffix("[]"), [inner] if name.endswith("[]") else inner)
        made[name.removesuffix("[]")] = present
        made = present[0] if isinstance(present, list) else present
    made[last.removesuffix("[]")] = [value] if last.endswith("[]") else value


def differences(folder: Path) -> Iterator[str]:
    """What either table has and HL7 has not, and dated types of the patient compartment without a date here."""
    from p2pledger.health.fhir.clinical_dates import DATED

    with (folder / "elements.tsv").open(encoding="utf-8") as file:
        typed = {row["element"]: set(row["types"].split()) for row in csv.DictReader(file, delimiter="\t")}
    dated = {name.replace("[x]", "") for name, types in typed.items() if types & {"date", "dateTime", "instant"}}
    dated |= {name.replace("[x]", "") for name, types in typed.items() if types & {"Period", "Timing"}}
    with (folder / "search-parameters.tsv").open(encoding="utf-8") as file:
        rows = [row for row in csv.DictReader(file, delimiter="\t") if row["type"] == "date"]
    searched = {found for row in rows for found in re.findall(r"[A-Z]\w+\.[\w.]+", [*row.values()][3])}
    compartment = json.loads((folder / "patient-compartment.json").read_text("utf-8"))["resource"]
    people = {"Group", "Patient", "Person", "RelatedPerson"}
    for kind in sorted({name for name, parameters in compartment.items() if parameters} - people ^ TYPES.keys()):
        yield f"{kind}: only one side has it in the patient compartment"
    for kind, (_, _, when) in TYPES.items():
        element = re.sub(r"(?<=[a-z])(DateTime|Instant|Date|Period)$", "", f"{kind}.{when}")
        if when != "-" and not {element, f"{kind}.{when}"} & (searched | dated):
            yield f"{kind}.{when}: HL7 has no such date"
        if when == "-" and any(name.startswith(f"{kind}.") for name in dated):
            yield f"{kind}: HL7 has a date"
    for kind, elements in DATED.items():
        for element in elements.split():
            if f"{kind}.{element}" not in dated:
                yield f"{kind}.{element}: fhir/clinical_dates.py has it, HL7 has it not"
    for kind in sorted({name.split(".")[0] for name in searched if name in dated} & TYPES.keys() - DATED.keys()):
        yield f"{kind}: HL7 searches it by date, and fhir/clinical_dates.py has none"


if __name__ == "__main__":
    found = list(differences(Path(sys.argv[1])))
    print("\n".join(found) or "all alike")
    sys.exit(bool(found))
