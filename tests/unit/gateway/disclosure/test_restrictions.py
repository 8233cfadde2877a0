"""A restriction holds at the gateway from the moment it is signed, and the log names the one that stood in the way."""

import pytest
from msgspec.structs import replace

from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import grant_consent
from tests.support.health.policy_world import deployment, requiring
from tests.unit.gateway.disclosure.test_policies import adopt
from tests.unit.gateway.enrolling import link, person
from tests.unit.gateway.place import HOUR_MS, ids, observation, place_in

pytestmark = pytest.mark.slow
SEARCH = "Observation?patient=ann"


def restrict(place, number, **fields):
    ann = place.people["ann"]
    made = Restrict(bytes([number]) * 16, ann.did, "patient", 0, place.chain.now_ms + HOUR_MS, **fields)
    place.submit(ann, made)
    return made.consent_id


async def last_denial(place):
    await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    line = place.log("ann")[-1]
    assert line.decision == Code.E_OBJECTION
    return line.consent_id


async def test_the_log_names_the_restriction_that_hid_a_record_and_a_condition_ends_an_earlier_lease(tmp_path):
    async with place_in(tmp_path, rules=4) as place:
        place.patient(
            "ann", *(observation(year, effectiveDateTime=f"{year}-03-01") for year in ("2020", "2021", "2022"))
        )
        place.staff("dr-weber,physician,", "nina,nurse,")
        place.consent("ann")
        await adopt(place, "only", deployment(requiring('"physician" in access.roles', "admits"), "template"))
        assert [len(ids(await place.get(SEARCH, who))) for who in ("dr-weber", "nina")] == [3, 3]
        restrict(place, 9, condition=Condition("only", ()))
        assert [(await place.get(SEARCH, who)).status_code for who in ("dr-weber", "nina")] == [200, 403]

        restrict(place, 1, parts=(ChartPart(months=(202001, 202012)),))
        second = restrict(place, 2, parts=(ChartPart(months=(202101, 202112)),))
        assert ids(await place.get(SEARCH)) == ["2022"]
        assert (await place.get("Observation/2021")).status_code == 404 and await last_denial(place) == second


async def test_a_doctor_who_is_excluded_under_a_merged_identity_is_known_by_its_card(tmp_path):
    async with place_in(tmp_path, rules=3, parameters={"default_policy": "basic-normal"}) as place:
        place.patient("ann", observation("pulse"))
        twin, now_ms = place.patient("twin"), place.chain.now_ms
        place.staff("dr-weber,physician,", "nina,nurse,")
        place.behind.put(person("ann", link=[link("replaces", "twin")]))
        assert ids(await place.get(SEARCH)) == ["pulse"]
        terms, card = grant_consent(twin, place.log("ann")[-1].actor, (), ["TREAT"], now_ms, now_ms + HOUR_MS)
        but_him = (PolicyException(actor_commits=terms.actor_commits),)
        place.submit(twin, replace(terms, actor_commits=(), exceptions=but_him))
        await place.running.directory.custodian.keep_card(card)
        assert [(await place.get(SEARCH, who)).status_code for who in ("dr-weber", "nina")] == [403, 200]
