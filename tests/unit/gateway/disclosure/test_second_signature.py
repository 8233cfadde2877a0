"""A gateway adds the signature of a colleague whose token comes with the request."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.execution.governance import CastVote
from p2pledger.gateway.api import members
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.federation import exchange
from p2pledger.health.deployed.proposals import ContractPropose, open_numbers
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.custodian_wire import ListCosigned
from p2pledger.service.http import federation_wire as wire
from p2pledger.service.http.portal_wire import CosignedPortalRead, PortalColleague, SignedPortalRead
from p2pledger.wallet.consents import Scope
from tests.support.health.policy_world import TWO_PHYSICIANS, deployment
from tests.support.health.world import BERG, SEE, TAL, WALD
from tests.support.ledger.ledger import id16
from tests.unit.gateway.api.test_portal_access import DOCTOR, shown, with_portal
from tests.unit.gateway.disclosure.test_leases import SEARCH, admit_ann
from tests.unit.gateway.disclosure.test_policies import adopt
from tests.unit.gateway.next_door import next_door
from tests.unit.gateway.place import DEFAULT_LEASES, Place, ids, observation, place_in
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow
SENSITIVE = "Observation/viral-load"


@pytest.fixture
async def place(tmp_path: Path) -> AsyncIterator[Place]:
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3) as made:
        admit_ann(made)
        made.staff("dr-weber,physician,", "colleague,physician,", "nurse,nurse,")
        await adopt(made, "two", deployment(TWO_PHYSICIANS))
        made.consent("ann", scope=Scope())
        yield made


def cosigned(place: Place, who: str = "colleague", age_s: int = 0, **claims) -> dict[str, str]:
    factor = {"amr": ["pwd", "otp"], "auth_time": place.chain.now_ms // 1000 - age_s}
    return {"Cosigner-Authorization": place.token(who, **factor | claims)["Authorization"]}


async def test_two_physicians_see_a_sensitive_record_and_one_does_not_afterwards(place: Place) -> None:
    assert ids(await place.get(SEARCH, **cosigned(place, "nurse"))) == ["pulse"]
    assert sorted(ids(await place.get(SEARCH, **cosigned(place)))) == ["pulse", "viral-load"]
    assert (await place.get(SENSITIVE, **cosigned(place))).status_code == 200
    last = place.log("ann")[-1]
    assert last.sensitive_labels and [(one.name, one.reason) for one in last.policies] == [("two", None)]
    assert ids(await place.get(SEARCH)) == ["pulse"] and (await place.get(SENSITIVE)).status_code == 404

    place.node.is_stuck = True
    assert (await place.get(SENSITIVE, **cosigned(place))).status_code == 200 and place.running.journal.shown == 1
    place.node.is_stuck = False
    await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    assert (place.running.journal.shown, place.running.journal.contradicted) == (0, 0)


async def test_only_a_present_colleague_cosigns_and_only_what_their_token_covers(place: Place) -> None:
    place.patient("ben", observation("bens"))
    for header in (
        cosigned(place, "dr-weber"),
        cosigned(place, "stranger"),
        cosigned(place, age_s=600),
        cosigned(place, amr=["pwd"]),
        cosigned(place, scope="user/Condition.rs"),
        {"Cosigner-Authorization": "Bearer nonsense"},
    ):
        answer = await place.get(SENSITIVE, **header)
        assert answer.status_code == 403 and "Cosigner-Authorization" in answer.text
    for patient, statuses in (("ann", [200, 200]), ("ben", [403, 404])):
        header = cosigned(place, scope="patient/*.rs", patient=patient)
        assert [(await place.get(path, **header)).status_code for path in (SEARCH, SENSITIVE)] == statuses
    export = await place.get("Patient/ann/$export", **cosigned(place), Prefer="respond-async")
    assert export.status_code == 400 and "Cosigner-Authorization" in export.text


async def test_a_cosigned_answer_has_only_what_the_colleagues_scopes_cover(place: Place) -> None:
    for path in ("Patient/ann/$everything", "Patient?_id=ann&_revinclude=Observation:subject"):
        assert "viral-load" in ids(await place.get(path, **cosigned(place)))
        assert set(ids(await place.get(path, **cosigned(place, scope="user/Patient.rs")))) - {"incomplete"} == {"ann"}
    filtered = cosigned(place, scope="user/Observation.rs?code=other")
    assert ids(await place.get(SEARCH, **filtered)) == []
    assert (await place.get(SENSITIVE, **filtered)).status_code == 404


async def test_a_colleague_cosigns_a_read_at_another_member(place: Place, monkeypatch) -> None:
    place.consent("ann", scope=Scope(), to=place.homes[1])
    async with next_door(place) as door:
        door.knows("ann")
        with (door.folder / "staff.csv").open("a") as staff:
            staff.write("colleague,physician,,\nnurse,nurse,,\n")
        assert ids(await door.get(SEARCH, **cosigned(place, "nurse"))) == ["pulse"]
        assert sorted(ids(await door.get(SEARCH, **cosigned(place)))) == ["pulse", "viral-load"]
        assert (await door.get(SENSITIVE, **cosigned(place))).status_code == 200
        assert place.log("ann")[-1].sensitive_labels
        assert ids(await door.get(SEARCH)) == ["pulse"] and (await door.get(SENSITIVE)).status_code == 404

        def only_named(signed: bytes, colleague: SigningKey, chain: bytes) -> bytes:
            return wire.sign_request(wire.Cosigned(colleague.public, signed), SigningKey(bytes(32)), chain)

        with monkeypatch.context() as patch:
            patch.setattr(exchange, "cosign_request", only_named)
            assert (await door.get(SEARCH, **cosigned(place))).status_code == 400

        monkeypatch.setattr(members, "read_cosigned", lambda *given: (wire.read_signed(*given), None))  # As in 0.3.0.
        answer = await door.get(SEARCH, **cosigned(place))
        assert answer.status_code == 400 and "ask the custodian to upgrade" in answer.text


async def test_a_colleague_cosigns_a_read_in_a_vault(tmp_path: Path, monkeypatch) -> None:
    async with vault_place(tmp_path, rules=4, sample=False) as vault:
        chain = vault.hospital.ward.chain
        vault.hospital.staff("dr-weber,physician,,", "colleague,physician,,", "nurse,nurse,,")
        await vault.take(finding("pulse"), finding("viral-load", **HIV))
        assert chain.grant(consent_id=id16("all"), compartments=None, labels=None, actor_commits=()) == Code.OK
        assert chain.submit(TAL, ContractPropose("two", deployment(TWO_PHYSICIANS))) == Code.OK
        for voter in (SEE, WALD, BERG):
            for number in open_numbers(chain.state):  # Berg's custodian service has used its first nonces.
                chain.run(chain.signed(voter, CastVote(number, True), nonce=40))
        assert not open_numbers(chain.state)
        chain.tick()

        async def get(path: str, colleague: str):
            token = vault.issuer.token(colleague, "user/*.rs", amr=["pwd", "otp"], auth_time=chain.now_ms // 1000)
            return await vault.ask("GET", path, **{"Cosigner-Authorization": f"Bearer {token}"})

        assert ids(await get(SEARCH, "nurse")) == ["pulse"]
        assert sorted(ids(await get(SEARCH, "colleague"))) == ["pulse", "viral-load"]
        assert (await get(SENSITIVE, "colleague")).status_code == 200
        assert (await get(f"{SENSITIVE}/_history", "colleague")).status_code == 200
        # The cosigned access is still valid, but serves no request that comes without the colleague.
        assert ids(await vault.ask("GET", SEARCH)) == ["pulse"]
        assert (await vault.ask("GET", SENSITIVE)).status_code == 404

        current = CustodianDispatcher.answer

        async def as_in_third_release(dispatcher, caller, request):
            if isinstance(request, ListCosigned):
                raise Rejected(Code.E_FORMAT, "not a request")
            return await current(dispatcher, caller, request)

        monkeypatch.setattr(CustodianDispatcher, "answer", as_in_third_release)
        for path in (SEARCH, "Observation?patient=nobody"):
            answer = await get(path, "colleague")
            assert answer.status_code == 400 and "ask the custodian to upgrade" in answer.text


async def test_the_staff_console_vouches_for_a_colleague_and_one_patient(tmp_path: Path) -> None:
    async with with_portal(tmp_path, rules=3) as (place, gateway):
        place.behind.put({"subject": {"reference": "Patient/ann"}, **observation("viral-load", **HIV)})
        place.staff("dr-weber,physician,", "colleague,physician,")
        await adopt(place, "two", deployment(TWO_PHYSICIANS))
        place.consent("ann")
        place.consent("ann", scope=Scope())
        key, now_ms = place.organisation.account, place.chain.now_ms

        async def reads(patient: str, age_s: int = 0) -> tuple[int, list[str]]:
            colleague = PortalColleague("colleague", patient, now_ms // 1000 - age_s)
            read = CosignedPortalRead(place.organisation.organisation, SEARCH, now_ms + 60_000, DOCTOR, colleague)
            signed = SignedPortalRead(read, key.public, key.sign(read.to_sign(place.chain.chain)))
            return shown(await gateway.send(signed))

        assert await reads("ann") == (200, ["of-ann", "viral-load"])
        assert await reads("bob") == await reads("ann", age_s=600) == (403, [])
