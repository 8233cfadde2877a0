"""A gateway follows policies and conditions: under leases, without a quorum, and when it cannot ask."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.execution.governance import CastVote
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.errors import BUSY
from p2pledger.health.access.leases import is_opening
from p2pledger.health.deployed.changes import Change, Retire
from p2pledger.health.deployed.proposals import ContractPropose, open_numbers
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.limits import BLOCK_STEPS_MAX
from p2pledger.records.judge.state_copy import StateCopy
from p2pledger.records.wire.custodian_wire import ChartReply, DescribeChart
from p2pledger.wallet.consents import Scope, grant_consent
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.health.policy_world import ALWAYS, NEVER, ONCE, TWO_PHYSICIANS, WINDOW, deployment, requiring
from tests.unit.gateway.disclosure.test_leases import SEARCH, admit_ann, open_leases
from tests.unit.gateway.frozen_time import FrozenTime
from tests.unit.gateway.place import DEFAULT_LEASES, HOUR_MS, Place, ids, observation, place_in

pytestmark = pytest.mark.slow


@pytest.fixture
async def place(tmp_path: Path) -> AsyncIterator[Place]:
    async with place_in(tmp_path, rules=3) as made:
        admit_ann(made)
        yield made


async def adopt(place: Place, name: str, change: Change) -> None:
    wallets = (OrganisationWallet.load(one.card.organisation, one.layout.office) for one in place.homes)
    first, *others = (place.running.ledger.as_account(one.account) for one in wallets)
    await first.submit(ContractPropose(name, change))
    for voter in others:
        for number in open_numbers(place.chain.state):
            await voter.submit(CastVote(number, True))
    assert not open_numbers(place.chain.state)


async def consent_if(place: Place, source: str, *settings: int, months: tuple[int, int] | None = None) -> None:
    await adopt(place, "chosen", deployment(source, "template"))
    ann, now_ms = place.people["ann"], place.chain.now_ms
    period = (now_ms - 1000, now_ms + 48 * HOUR_MS)
    terms, card = grant_consent(
        ann, ann.organisation, (), ["TREAT"], *period, kind="organisation", scope=Scope(labels=(), months=months)
    )
    place.submit(ann, ConsentGrantIf(terms, Condition("chosen", settings)))
    await place.running.directory.custodian.keep_card(card)


async def statuses(place: Place) -> list[int]:
    return [(await place.get(path)).status_code for path in (SEARCH, "Observation/pulse")]


async def test_a_policy_judges_a_chart_with_many_consents_at_any_vault_service(place: Place, monkeypatch) -> None:
    await adopt(place, "always", deployment(ALWAYS))
    for _ in range(3):
        place.consent("ann")
    assert ids(await place.get(SEARCH)) == ["pulse"]
    current = CustodianClient.ask_node

    async def as_in_third_release(client, question):
        if len(encode(question)) > 1024:
            raise Rejected(Code.E_FORMAT, "too long")
        return await current(client, question)

    monkeypatch.setattr(CustodianClient, "ask_node", as_in_third_release)
    assert ids(await place.get(SEARCH)) == ["pulse"]


async def test_a_condition_holds_while_the_quorum_is_lost(place: Place) -> None:
    await consent_if(place, WINDOW, 1)
    assert ids(await place.get(SEARCH)) == ["pulse"]
    place.node.is_stuck = True
    assert await statuses(place) == [200, 200] and place.running.journal.shown == 2
    assert len(place.log("ann")) == 1
    place.chain.now_ms += HOUR_MS
    assert await statuses(place) == [403, 404] and place.running.journal.shown == 2
    place.node.is_stuck = False
    await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    assert [one.reason for one in place.log("ann")[-1].policies] == ["the time is up"]


async def test_a_policy_can_close_charts_during_an_outage_but_not_in_an_emergency(place: Place) -> None:
    (place.folder / "staff.csv").write_text("subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,er\n")
    await adopt(place, "strict", deployment(ALWAYS, outage="deny"))
    place.consent("ann")
    assert await statuses(place) == [200, 200]
    place.node.is_stuck = True
    assert await statuses(place) == [503, 503]
    token = place.token(amr=["pwd", "otp"], auth_time=place.chain.now_ms // 1000)
    assert "pulse" in ids(await place.get(SEARCH, **token, **{"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "coma"}))


async def silent(*_: object) -> None:
    raise Unavailable("no node")


@pytest.mark.parametrize("outage", ["journal", "deny", None])
async def test_a_policy_that_neither_copy_nor_node_can_evaluate_does_not_agree(
    place: Place, monkeypatch: pytest.MonkeyPatch, outage: Any
) -> None:
    if outage is None:
        await consent_if(place, ALWAYS)
    else:
        await adopt(place, "rule", deployment(ALWAYS, outage=outage))
        place.consent("ann")
    monkeypatch.setattr(CustodianClient, "check_policies", silent)
    monkeypatch.setattr(StateCopy, "age_ms", None)
    assert await statuses(place) == [503, 503] and place.running.journal.shown == 0


async def test_a_refusal_outlasts_the_quorum_and_the_nodes_but_the_glass_can_be_broken(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    (place.folder / "staff.csv").write_text("subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,er\n")
    await adopt(place, "rule", deployment(NEVER))
    place.consent("ann")
    assert await statuses(place) == [403, 404]
    place.node.is_stuck = True
    assert await statuses(place) == [403, 404]
    monkeypatch.setattr(CustodianClient, "check_policies", silent)
    monkeypatch.setattr(StateCopy, "age_ms", None)
    assert await statuses(place) == [503, 503] and place.running.journal.shown == 0
    token = place.token(amr=["pwd", "otp"], auth_time=place.chain.now_ms // 1000)
    assert "pulse" in ids(await place.get(SEARCH, **token, **{"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "coma"}))


async def test_a_reader_who_first_signs_in_during_an_outage_does_not_escape_a_policy(place: Place) -> None:
    place.staff("dr-weber,physician,", "novice,nurse,")
    await adopt(place, "rule", deployment(requiring('"physician" in access.roles')))
    place.consent("ann")
    assert await statuses(place) == [200, 200]
    place.node.is_stuck = True
    assert (await place.get(SEARCH, "novice")).status_code == 403 and place.running.journal.shown == 0
    assert ids(await place.get(SEARCH)) == ["pulse"]


async def test_a_consent_without_a_condition_needs_no_node_to_judge_it(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    await consent_if(place, NEVER, months=(200101, 200112))
    place.consent("ann")
    monkeypatch.setattr(CustodianClient, "check_policies", silent)
    assert (await place.get("Observation/pulse")).status_code == 200


@pytest.mark.parametrize("is_retired", [False, True])
async def test_the_time_or_a_retirement_stops_a_lease_within_a_second(
    tmp_path: Path, frozen_time: FrozenTime, is_retired: bool
) -> None:
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3) as place:
        admit_ann(place)
        await consent_if(place, requiring(f"access.time_ms < {place.chain.now_ms + 100_000}"))
        assert await statuses(place) == [200, 200]
        (lease,), asked = open_leases(place), place.node.asked["chain: CheckPolicies"]
        assert await statuses(place) == [200, 200] and place.node.asked["chain: CheckPolicies"] == asked
        if is_retired:
            await adopt(place, "chosen", Retire())
        else:
            place.chain.now_ms += 100_000
        frozen_time.now_s += 1
        assert (await place.get(SEARCH)).status_code == 403 and lease.is_denied


async def test_a_lease_is_admitted_once_and_denied_charts_are_not_counted_in_a_total(place: Place) -> None:
    await adopt(place, "once", deployment(ONCE))
    place.patient("ben", observation("bens"))
    place.consent("ann")
    place.consent("ben")
    assert (await place.get("Patient?_id=ann,ben&_count=0")).json()["total"] == 1
    assert sorted([(await place.get(f"Observation?patient={one}")).status_code for one in ("ann", "ben")]) == [200, 403]


async def test_a_policy_on_sensitive_records_leaves_the_rest_of_the_chart_open(place: Place) -> None:
    await adopt(place, "two", deployment(TWO_PHYSICIANS))
    place.consent("ann", scope=Scope())
    found = await place.get(SEARCH)
    assert (ids(found), found.json()["total"]) == (["pulse"], 1)
    assert (await place.get("Observation/viral-load")).status_code == 404


async def test_a_limit_on_records_is_not_avoided_by_a_lease_or_an_outage(place: Place) -> None:
    await adopt(place, "small", deployment(requiring("access.records < 2")))
    place.consent("ann", scope=Scope())
    assert await statuses(place) == [403, 200] and not any(map(is_opening, place.log("ann")))
    place.node.is_stuck = True
    assert await statuses(place) == [403, 200]


async def test_a_narrow_consent_whose_condition_fails_gives_a_refusal_and_not_an_empty_list(place: Place) -> None:
    await consent_if(place, requiring(f"access.time_ms < {place.chain.now_ms + HOUR_MS}"), months=(200101, 200112))
    assert (await place.get(SEARCH)).status_code == 200
    place.chain.now_ms += HOUR_MS
    assert (await place.get(SEARCH)).status_code == 403


async def test_an_older_gateway_gets_no_consents_and_a_current_one_tries_the_next(place: Place) -> None:
    custodian, old_request = place.running.directory.custodian, DescribeChart(place.people["ann"].did)
    await custodian.links.ask(custodian.address, old_request, ChartReply)
    await consent_if(place, NEVER)
    with pytest.raises(Rejected, match="upgrade") as refused:
        await custodian.links.ask(custodian.address, old_request, ChartReply)
    assert refused.value.code is Code.E_POLICY and await statuses(place) == [403, 404]
    place.consent("ann")
    assert await statuses(place) == [200, 200]


async def test_an_access_that_a_full_block_turns_away_is_not_reported_as_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with place_in(tmp_path, rules=4) as place:
        admit_ann(place)
        await adopt(place, "rule", deployment(ALWAYS))
        place.consent("ann")
        with monkeypatch.context() as patch:
            patch.setattr(four, "steps_of_requests", lambda requests, _: len([*requests]) * (BLOCK_STEPS_MAX + 1))
            assert (await place.get(SEARCH)).status_code == BUSY.status
        assert ids(await place.get(SEARCH)) == ["pulse"]
