"""The interface says what it can do, and does that; what it cannot do it says in FHIR."""

import pytest

from tests.unit.gateway.place import Place, ids, observation

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("Observation?_content=x", 400),
        ("Observation?patient=ann&_has:Condition:patient:code=1", 400),
        ("Observation?patient=ann&patient.colour=red", 400),
        ("Observation?patient=ann&_count=many", 400),
        ("Contract?patient=ann", 404),
        ("AuditEvent/x", 405),
        ("Observation/%2e%2e", 404),
        ("Observation/x/_history/%2e%2e", 404),
        ("Observation?patient=ann&_page=made-up", 400),
        ("a/b/c/d/e", 404),
    ],
)
async def test_what_is_not_served_is_said_in_fhir(place: Place, path: str, status: int) -> None:
    """An OperationOutcome with a fixed text."""
    answer = await place.get(path)
    assert (answer.status_code, answer.json()["resourceType"]) == (status, "OperationOutcome")


async def test_json_is_preferred_and_only_fhirs_formats_are_spoken(place: Place) -> None:
    both = "application/fhir+xml;q=1.0, application/fhir+json;q=1.0"
    assert (await place.get("metadata", accept=both)).json()["format"][-1] == "xml"
    assert (await place.get("metadata", accept="text/turtle")).status_code == 406
    assert (await place.get("metadata?_format=ttl")).status_code == 406


async def test_who_is_no_auditor_any_more_reads_no_logs(place: Place) -> None:
    """Within a minute, though no decision of the chain stands in the way; and nothing is sent to find that out."""
    place.patient("ann")
    assert (await place.get("AuditEvent?patient=ann", "audit")).status_code == 200
    place.chain.now_ms += 61_000
    sent = len(place.chain.receipts)
    assert (await place.get("AuditEvent?patient=ann", "audit")).status_code == 200
    assert len(place.chain.receipts) == sent
    place.staff("audit,nurse,")
    place.chain.now_ms += 61_000
    assert (await place.get("AuditEvent?patient=ann", "audit")).status_code == 403


async def test_the_ledgers_own_records_are_for_the_patient_and_for_auditors(place: Place) -> None:
    """Who asked, and which consents there are; a withdrawn one is inactive (F-06)."""
    place.patient("ann", observation("pulse"))
    card = place.consent("ann")
    await place.get("Observation?patient=ann")
    place.revoke("ann", card)
    own = place.token("ann@example", "patient/*.rs", fhirUser="Patient/ann")
    events = await place.http.get(f"{place.url}/AuditEvent?patient=ann", headers=own)
    consents = await place.http.get(f"{place.url}/Consent?patient=ann", headers=own)
    assert [entry["resource"]["outcome"] for entry in events.json()["entry"]] == ["0", "0"]  # Decision and search.
    assert [entry["resource"]["status"] for entry in consents.json()["entry"]] == ["inactive"]
    assert ids(await place.get("AuditEvent?patient=ann", "audit")) == ids(events)
    assert (await place.get("AuditEvent?patient=ann")).status_code == 403
    account = await place.http.get(f"{place.url}/Patient/ann/$accounting", headers=own)
    assert (account.status_code, account.headers["content-type"]) == (200, "text/html; charset=utf-8")
    assert place.home.card.name in account.text
    assert (await place.get("Patient/ann/$accounting")).status_code == 403


async def test_browsers_reach_nodes_where_the_settings_allow_it(place: Place) -> None:
    """By a WebSocket beside the FHIR interface; `test_relay.py` shows what passes there."""
    asked = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13"}
    address = f"{place.url.removesuffix('/r4')}/ledger/{place.home.card.node.hex()}"
    answer = await place.http.get(address, headers={**asked, "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ=="})
    assert answer.status_code == 101
