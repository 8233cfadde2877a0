"""Programs that sign in by themselves, and readers whose task needs a part of a chart only (F-43)."""

from pathlib import Path

import pytest

from p2pledger.gateway.config import validate_config
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.sources.vault_sessions import VaultSessions
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.identity import directory
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, ConfigError
from p2pledger.service.role_limits import RoleLimitTable
from p2pledger.wallet.keyring import PersonKeys
from tests.support.client.readers import Ward
from tests.support.custodian.stage import PARTNER, StagedCustodian
from tests.support.health.world import DAY_MS, PID, TAL
from tests.support.ledger.ledger import id16, key
from tests.unit.gateway.place import AUDIENCE, Place, ids, observation
from tests.unit.gateway.stores import stores_in


def claim(name: str, created: str) -> dict[str, object]:
    return {"resourceType": "Claim", "id": name, "status": "active", "created": created}


@pytest.mark.slow
async def test_a_program_asks_as_itself_and_only_for_what_its_settings_name(place: Place) -> None:
    """A service on the chain: its types, its months and its purpose, whatever token and consent would allow."""
    place.patient("ann", claim("new", "2026-10-01"), claim("old", "2019-10-01"), observation("pulse"))
    place.consent("ann", purposes=("HPAYMT", "TREAT"))
    place.staff("payer,claims,")
    own = place.token("payer", "system/*.rs")
    found = await place.http.get(f"{place.url}/Claim?patient=ann", headers=own)
    assert (ids(found), [(line.purpose, line.n_records) for line in place.log("ann")]) == (["new"], [("HPAYMT", 1)])
    actor = place.log("ann")[0].actor
    assert actor is not None
    identity = directory.identity_of(actor, place.chain.state)
    assert identity is not None and identity.kind == "service"
    refused = [
        ("Claim/old", own, 404),
        ("Observation?patient=ann", own, 403),
        ("Claim?patient=ann", own | {"Purpose-Of-Use": "TREAT"}, 400),
        ("Claim?patient=ann", place.token("payer", "user/*.rs"), 403),
    ]
    for path, headers, status in refused:
        assert (await place.http.get(f"{place.url}/{path}", headers=headers)).status_code == status, path


@pytest.mark.slow
async def test_scopes_for_programs_are_nothing_to_people(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    headers = place.token(scope="system/*.rs")
    assert (await place.http.get(f"{place.url}/Observation?patient=ann", headers=headers)).status_code == 403


@pytest.mark.slow
async def test_an_insurers_clerk_is_given_bills_alone_whatever_the_consent_opens(tmp_path: Path) -> None:
    """F-43: by role, from another hospital's vault; the chain is asked for no more."""
    tmp_path.chmod(0o700)
    hospital = StagedCustodian(Ward(tmp_path), tmp_path)
    chain, billing = hospital.ward.chain, hospital.ward.chart.of_classes("billing")
    clerk = PersonKeys(id16("Tal"), id16("clerk"), key("clerk"), BoxKey(sha256(b"clerk's box")))
    chain.register("clerk", "practitioner", TAL, "Tal")
    assert chain.credential("clerk", TAL, subject=clerk.did, role="claims") == Code.OK
    hospital.ward.consent(billing, compartments=None, purposes=("HPAYMT",))
    reader, until_ms = (
        Reader(clerk.did, clerk.organisation, ("claims",), (), may_break_glass=False),
        chain.now_ms + DAY_MS,
    )
    role_limits = RoleLimitTable().for_reader("clerk", reader.roles, chain.now_ms)
    requester = Requester(clerk, reader, role_limits.purposes[0], until_ms, role_limits=role_limits)
    async with (
        hospital.open(PARTNER) as custodian,
        hospital.ward.reader(hospital.ward.holders(), account=PARTNER) as ledger,
    ):
        ledgers = Ledgers(ledger)
        sessions = VaultSessions(
            chain.chain, ledgers, Decisions(ledgers, Journal(stores_in(tmp_path / "gateway")), ledger.nodes[0])
        )
        found = await sessions.records(requester, custodian, ("ann", PID), chain.now_ms)
        opened = await sessions.open(requester, found[:2])
    assert {one.record.resource_type for one in found} > {"Claim", "ExplanationOfBenefit"}
    assert {one.record.resource_type for one in found} <= role_limits.types
    assert len(opened) == 2 and chain.log()[-1].n_records == len(found) < len(hospital.ward.chart.entries)


def test_settings_name_types_that_the_gateway_has() -> None:
    """A slip of the pen would shut a program out."""
    settings = {
        "base": AUDIENCE,
        "tokens": {"issuer": "https://login.city.example", "audience": AUDIENCE},
        "overlay": {"upstream": "http://127.0.0.1:1/fhir"},
        "ledger": {"nodes": ["127.0.0.1:1=here"], "office": "127.0.0.1:1=here"},
    }
    with pytest.raises(ConfigError, match="types has 'Claims'"):
        validate_config(settings | {"services": {"payer": {"types": ["Claims"]}}}, "test")
