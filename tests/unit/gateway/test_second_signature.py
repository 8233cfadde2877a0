"""A gateway adds the signature of a colleague whose token comes with the request."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.wallet.consents import Scope
from tests.unit.gateway.place import DEFAULT_LEASES, Place, ids, observation, place_in
from tests.unit.gateway.test_leases import SEARCH, admit_ann
from tests.unit.gateway.test_policies import adopt
from tests.unit.health.policy_world import TWO_PHYSICIANS, deployment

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
