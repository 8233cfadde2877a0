"""FHIR Consents of the kinds that IHE's Privacy Consent on FHIR (PCF) has, written for these tests.

`python -m tests.support.consents FOLDER` reads the Consents in a folder, such as the examples of PCF or of FHIR R4, and
prints for each what it says on the chain, or by which element it is refused.
"""

import json
import sys
from pathlib import Path
from typing import Any

_HL7 = "http://terminology.hl7.org/CodeSystem/"
ANN, DOCTOR, WARD = "Patient/ann", "Practitioner/doctor", "Group/ward"


def purposes(*codes: str) -> dict[str, Any]:
    """A provision's purposes of use."""
    return {"purpose": [{"system": _HL7 + "v3-ActReason", "code": code} for code in codes]}


def labels(*codes: str) -> dict[str, Any]:
    """A provision's security labels."""
    systems = {code: "v3-Confidentiality" if code in ("N", "R", "V") else "v3-ActCode" for code in codes}
    return {"securityLabel": [{"system": _HL7 + system, "code": code} for code, system in systems.items()]}


def actors(*references: str) -> dict[str, Any]:
    """A provision's recipients."""
    role = {"coding": [{"system": _HL7 + "v3-ParticipationType", "code": "IRCP"}]}
    return {"actor": [{"role": role, "reference": {"reference": one}} for one in references]}


def data(meaning: str, *references: str) -> dict[str, Any]:
    """The records that a provision is about."""
    return {"data": [{"meaning": meaning, "reference": {"reference": one}} for one in references]}


def permit(*exceptions: dict[str, Any], **parts: Any) -> dict[str, Any]:
    """A provision that permits treatment and what goes with it, or what `parts` say."""
    nested = {"provision": list(exceptions)} if exceptions else {}
    return {"type": "permit", **purposes("TREAT", "HPAYMT", "HOPERAT"), **parts, **nested}


def also(**parts: Any) -> dict[str, Any]:
    """A provision within another, which permits."""
    return {"type": "permit", **parts}


def deny(*exceptions: dict[str, Any], **parts: Any) -> dict[str, Any]:
    """A provision that denies, everything if `parts` say nothing."""
    return {"type": "deny", **parts, **({"provision": list(exceptions)} if exceptions else {})}


def consent(provision: dict[str, Any], **changes: Any) -> dict[str, Any]:
    """A complete consent of Ann's."""
    return {
        "resourceType": "Consent",
        "id": "of-ann",
        "status": "active",
        "scope": {"coding": [{"system": _HL7 + "consentscope", "code": "patient-privacy"}]},
        "category": [{"coding": [{"system": "http://loinc.org", "code": "59284-0"}]}],
        "patient": {"reference": ANN},
        "dateTime": "2022-06-13",
        "performer": [{"reference": ANN}],
        "organization": [{"reference": "Organization/clinic"}],
        **({} if "sourceReference" in changes else {"sourceAttachment": {"title": "The form that Ann has signed"}}),
        "policy": [{"uri": "https://clinic.example/policy"}],
        "provision": provision,
        **changes,
    }


_ONLY_GLASS = {"uri": "https://profiles.ihe.net/ITI/PCF/Policy-break-glass-only"}
_WEIGHT = ("Observation/weight", "Observation/weight-2")
KINDS: dict[str, dict[str, Any]] = {
    "treatment": consent(permit()),
    "on-paper": consent(permit(), sourceReference={"reference": "DocumentReference/scan"}),
    "for-a-child": consent(permit(), performer=[{"reference": "Patient/mother"}]),
    "research": consent(permit(**purposes("HRESCH"))),
    "nothing": consent(deny(**purposes("TREAT", "HPAYMT", "HOPERAT"))),
    "ended": consent(permit(period={"start": "2022-06-13", "end": "2022-12-31"})),
    "some-records": consent(permit(**data("instance", "Encounter/visit", *_WEIGHT, "Observation/alcohol"))),
    "not-a-record": consent(permit(deny(**data("instance", "Observation/alcohol")))),
    "by-the-doctor": consent(permit(**data("authoredby", DOCTOR))),
    "not-by-the-doctor": consent(permit(deny(**data("authoredby", DOCTOR)))),
    "not-of-2022": consent(permit(deny(dataPeriod={"start": "2022-01-01", "end": "2022-12-31"}))),
    "only-broken-glass": consent(deny(also(**purposes("BTG"), **actors(WARD))), policy=[_ONLY_GLASS]),
    "nothing-sensitive": consent(permit(deny(**labels("R")), **labels("N"))),
    "sensitive-too": consent(permit(**labels("N", "R"))),
    "psychiatry-for-the-doctor": consent(permit(also(**labels("PSY"), **actors(DOCTOR)), **labels("N"))),
    "two-topics-for-the-doctor": consent(permit(also(**labels("PSY", "SDV"), **actors(DOCTOR)), **labels("N"))),
    "sensitive-by-broken-glass": consent(
        permit(also(**purposes("BTG"), **labels("R"), **actors(WARD)), **labels("N")),
    ),
    "own-purpose": consent(permit(purpose=[{"system": "https://clinic.example/purposes", "code": "MARKETING"}])),
}


def document(kind: str) -> bytes:
    """One of the kinds as a file."""
    return json.dumps(KINDS[kind], indent=1).encode()


def _shown(path: Path) -> str:
    from p2pledger.health.fhir.pcf import read_consent
    from p2pledger.primitives.errors import InvalidInput

    try:
        read = read_consent(path.read_bytes())
    except InvalidInput as error:
        return f"refused: {error}"
    return f"{read.base} {'+'.join(read.whole.purposes)}, {len(read.exceptions)} exceptions, broken glass {read.btg}"


if __name__ == "__main__":
    for path in sorted(Path(sys.argv[1]).rglob("Consent-*.json")):
        print(f"{path.name}: {_shown(path)}")
