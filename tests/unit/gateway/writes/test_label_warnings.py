"""A write that is hidden only by a security label that is not understood says so."""

import json
from base64 import b64encode

import pytest

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.writes.label_warnings import LabelWarnings
from p2pledger.health.fhir.sensitivity import coding_of

CAMPUS, SWISS_NORMAL = (
    {"system": "urn:campus", "code": "north"},
    {"system": "http://snomed.info/sct", "code": "17621005"},
)
SAID = "does not understand its security label"


def result(*security, name="Potassium"):
    about = {"subject": {"reference": "Patient/ann"}, "code": {"text": name}, "meta": {"security": security}}
    return {"resourceType": "Observation", "status": "final", **about}


@pytest.mark.slow
async def test_the_warning_is_in_the_header_the_outcome_and_the_entry_of_a_bundle(place):
    place.patient("ann")
    place.consent("ann")
    token = place.issuer.token("dr-weber", "user/*.cruds")
    headers = {"Authorization": f"Bearer {token}", "Prefer": "return=OperationOutcome"}
    reply = await place.http.post(f"{place.url}/Observation", json=result(CAMPUS), headers=headers)
    assert reply.status_code == 201 and SAID in reply.headers["Warning"] and SAID in reply.text
    request = {"method": "POST", "url": "Observation"}
    entries = [{"resource": result(one), "request": request} for one in (SWISS_NORMAL, CAMPUS)]
    for kind in ("transaction", "batch"):
        bundle = {"resourceType": "Bundle", "type": kind, "entry": entries}
        reply = await place.http.post(place.url, json=bundle, headers=headers)
        assert [SAID in str(one["response"].get("outcome")) for one in reply.json()["entry"]] == [False, True]


async def test_only_a_record_without_another_reason_gets_the_warning(tmp_path):
    cda = b64encode(b'<ClinicalDocument><confidentialityCode nullFlavor="NI"/></ClinicalDocument>').decode()
    warned = [
        {"resourceType": "DocumentReference", "securityLabel": [{"text": "internal"}]},
        {"resourceType": "DocumentReference", "content": [{"attachment": {"data": cda}}]},
        result(CAMPUS, coding_of("N")),
        [{"op": "add", "path": "/meta/security/-", "value": CAMPUS}],
    ]
    others = [result(), result(CAMPUS, coding_of("R")), result(CAMPUS, name="HIV"), "security"]
    sent = [json.dumps(one).encode() for one in (*warned, *others)]
    assert await LabelWarnings().hidden_among(sent) == [0, 1, 2, 3]
    policy = LabellingPolicy.of_files({"labels/own.csv": b"tag:urn:campus,north,R"}, tmp_path)
    assert await LabelWarnings(lambda: policy).hidden_among(sent) == [0, 1]
