"""A CDA document matches a Patient only by a shared identifier, and only if nothing contradicts that."""

import json

import pytest

from p2pledger.health.fhir.patient_identity import PatientIdentity

SSN, NUMBER = "2.16.840.1.113883.4.1", '<id root="2.999.7" extension="1"/>'
IDENTIFIERS = [("urn:oid:2.999.7", "1"), ("urn:oid:2.999.7", "old"), (f"urn:oid:{SSN}", "111002330")]
IDENTIFIERS += [("urn:ietf:rfc:3986", "urn:oid:2.999.1"), ("https://berg.example/mrn", "5")]


@pytest.mark.parametrize(
    ("role", "expected"),
    [
        (NUMBER, "same"),
        (f'<id root="{SSN}" extension="111-00-2330"/>', "same"),
        (f'{NUMBER}<patient><birthTime value="200505012330-0500"/></patient>', "same"),
        (f'{NUMBER}<patient><birthTime value="2005"/></patient>', "same"),
        (f'{NUMBER}<patient><birthTime value="19530302"/></patient>', "other"),
        (f'{NUMBER}<id root="{SSN}" extension="111-00-1234"/>', "other"),
        ('<id root="2.999.7" extension="2"/>', "other"),
        ('<id root="2.999.8" extension="1"/><patient><birthTime value="20050501"/></patient>', "unknown"),
        ('<id root="2.999.1"/><id root="2.999.7" nullFlavor="UNK"/>', "unknown"),
    ],
)
def test_a_document_is_compared_with_a_patient(role, expected):
    patient = {"identifier": [{"system": x, "value": y} for x, y in IDENTIFIERS], "birthDate": "2005-05-01"}
    text = f"<ClinicalDocument><recordTarget><patientRole>{role}</patientRole></recordTarget></ClinicalDocument>"
    known, named = PatientIdentity.of_patient(json.dumps(patient).encode()), PatientIdentity.of_cda(text.encode())
    assert ("same" if known.matches(named) else "other" if known.contradiction(named) else "unknown") == expected
