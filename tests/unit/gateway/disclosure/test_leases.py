"""Leases in a gateway with its default settings: one decision for many answers, and what ends that (docs/leases.md)."""

import dataclasses
from collections import Counter
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.gateway.disclosure.leases.closer import GRACE_MS
from p2pledger.gateway.disclosure.leases.lease import Lease
from p2pledger.health.access.leases import is_close, is_opening
from p2pledger.health.identity.credentials import CredentialIssue, CredentialRevoke
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.audit.leases import CheckedLease, check_leases
from p2pledger.records.wire.connection import open_vault
from p2pledger.records.wire.privacy_wire import ExplainedReply, ExplainLines, ExplainShown, LineRef
from p2pledger.wallet.consents import Scope, grant_consent
from tests.unit.gateway.enrolling import link, person
from tests.unit.gateway.frozen_time import FrozenTime
from tests.unit.gateway.place import DEFAULT_LEASES, HOUR_MS, NO_LEASES, Place, ids, observation, place_in
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow
SEARCH = "Observation?patient=ann"
LEASE_MS = 300_000


@pytest.fixture
async def place(tmp_path: Path, frozen_time: FrozenTime) -> AsyncIterator[Place]:
    """A hospital in which no confirmation grows old until the test moves the clock."""
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3) as made:
        admit_ann(made)
        yield made


def admit_ann(place: Place) -> None:
    place.patient("ann", observation("pulse"), observation("viral-load", **HIV), {"resourceType": "Goal", "id": "walk"})


def open_leases(place: Place) -> list[Lease]:
    return place.running.lease_closer.leases.all()


def requests(place: Place) -> Counter[str]:
    """Return the requests so far to the node and the custodian service."""
    return place.node.asked.copy()


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await trio.testing.wait_all_tasks_blocked()


async def until_copied(place: Place) -> None:
    """Wait until the node has pushed its last change to the gateway."""
    await until(lambda: place.running.directory.copy.status.changed >= place.chain.changed)


async def closed(place: Place, name: str = "ann") -> list[CheckedLease]:
    """Let all leases run out, have them closed, and check them as the patient would."""
    place.chain.now_ms += LEASE_MS + GRACE_MS
    await place.running.lease_closer.close_ended()
    await place.running.details.send()
    return check_leases(place.log(name), await place.running.directory.custodian.details(place.people[name].did))


async def test_a_chart_opening_is_one_transaction_and_its_close_proves_every_record(place: Place) -> None:
    place.consent("ann")
    async with trio.open_nursery() as nursery:
        for kind in ("Observation", "Goal", "Condition", "Encounter"):
            nursery.start_soon(place.get, f"{kind}?patient=ann")
    for path in ("Patient/ann", "Observation/pulse", "Patient/ann/$everything", f"{SEARCH}&_elements=id"):
        assert (await place.get(path)).status_code == 200
    await place.running.lease_closer.close_ended()
    (line,) = place.log("ann")
    assert is_opening(line) and not line.labels

    (lease,) = await closed(place)
    names = {name for one in lease.answers for name in one.records}
    assert names == {"Patient/ann", "Observation/pulse", "Goal/walk"}
    assert (lease.proof, len(lease.answers), lease.close.n_records) == ("proven", 8, 3)
    first, *others = lease.answers
    for forged in (
        others,
        [*others, first],
        [replace(first, records=("Goal/other",)), *others],
        [first, first, *others],
    ):
        assert check_leases(place.log("ann"), forged)[0].proof == "mismatch"


async def test_only_the_newer_explanation_names_what_a_lease_has_shown(place: Place) -> None:
    place.consent("ann")
    await place.get(SEARCH)
    await place.running.details.send()
    ann, (line,) = place.people["ann"], place.log("ann")
    async with open_vault(place.setup.custodian_address, ann.signing, place.chain.chain) as vault:
        for request, classes in ((ExplainLines, ()), (ExplainShown, ("observation",))):
            reply = await vault.ask(request(ann.did, (LineRef(ann.did, line.sequence),)), ExplainedReply)
            assert [one.classes for one in reply.lines] == [classes]


async def test_clicks_under_a_lease_ask_only_for_the_nodes_changes_once_a_second(place, frozen_time, monkeypatch):
    place.consent("ann")
    for _ in range(2):
        await place.get("Goal?patient=ann")
    before, answer, waits_ms = requests(place), place.node.rows.answer, []

    async def counted(account, request):
        waits_ms.append(request.wait_ms)
        return await answer(account, request)

    monkeypatch.setattr(place.node.rows, "answer", counted)
    for _ in range(4):
        frozen_time.now_s += 0.75
        for path in (SEARCH, "Observation/pulse", "Condition?patient=ann", "Patient/ann"):
            assert (await place.get(path)).status_code == 200
    assert (requests(place), waits_ms.count(0)) == (before, 2)


@pytest.mark.smoke
@pytest.mark.parametrize("is_suspension", [False, True])
async def test_the_node_pushes_a_revocation_or_suspension_without_any_delay(place: Place, is_suspension: bool) -> None:
    card = place.consent("ann")
    assert ids(await place.get(SEARCH)) == ids(await place.get(SEARCH)) == ["pulse"]
    if is_suspension:
        await place.running.ledger.as_account(place.organisation.account).submit(
            IdentitySuspend(place.log("ann")[0].actor)
        )
    else:
        place.revoke("ann", card)
    await until_copied(place)
    statuses = [(await place.get(path)).status_code for path in ("Observation/pulse", SEARCH)]
    assert statuses == [403 if is_suspension else 404, 403]
    (checked,) = await closed(place)
    assert (checked.proof, len(checked.answers), place.running.journal.contradicted) == ("proven", 2, 0)


async def test_a_lease_ends_with_its_readers_credential(place: Place) -> None:
    place.consent("ann")
    await place.get(SEARCH)
    (lease,), now_ms = open_leases(place), place.chain.now_ms
    reader = place.log("ann")[0].actor
    shorter = CredentialIssue(reader, "physician", bytes(32), now_ms - HOUR_MS, now_ms + 30_000)
    await place.running.ledger.as_account(place.organisation.account).submit(
        CredentialRevoke(reader, "physician"), shorter
    )
    await until_copied(place)
    assert ids(await place.get(SEARCH)) == ["pulse"] and open_leases(place) == [lease]
    place.chain.now_ms += 30_000
    assert (await place.get(SEARCH)).status_code == 403


async def test_an_opening_looks_for_merges_once_and_a_new_link_counts_after_a_second(
    place: Place, frozen_time: FrozenTime
) -> None:
    place.patient("twin", observation("twins"))
    for name in "ann", "twin":
        place.consent(name)
    before = requests(place)
    assert ids(await place.get(SEARCH)) == ids(await place.get(SEARCH)) == ["pulse"]
    assert (requests(place) - before)["office: EnrolForRead"] == 1
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    frozen_time.now_s += 1
    assert ids(await place.get(SEARCH)) == ["pulse", "twins"]


async def test_beside_an_old_node_a_revocation_still_holds_after_a_second(
    tmp_path: Path, frozen_time: FrozenTime
) -> None:
    async with place_in(tmp_path, leases=DEFAULT_LEASES, node_rules=2) as place:
        admit_ann(place)
        card = place.consent("ann")
        for _ in range(3):
            frozen_time.now_s += 1
            assert ids(await place.get(SEARCH)) == ["pulse"]
        place.revoke("ann", card)
        frozen_time.now_s += 1
        assert (await place.get(SEARCH)).status_code == 403
        (lease,) = await closed(place)
        assert (lease.proof, len(lease.answers), place.running.lease_closer.waiting) == ("stated", 3, 0)


async def test_an_answer_that_is_on_its_way_stops_at_a_revocation(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    card, leases = place.consent("ann"), place.running.lease_closer.leases
    cover = leases.cover

    async def cover_and_revoke(*arguments: Any) -> Any:
        outcome = await cover(*arguments)
        place.revoke("ann", card)
        await until_copied(place)
        return outcome

    monkeypatch.setattr(leases, "cover", cover_and_revoke)
    assert (await place.get(SEARCH)).status_code == 403


async def test_sensitive_records_get_a_lease_only_when_they_are_about_to_be_shown(place: Place) -> None:
    place.consent("ann", scope=Scope())
    await place.get("Goal?patient=ann")
    assert [bool(line.labels) for line in place.log("ann")] == [False]
    for _ in range(2):
        assert ids(await place.get(SEARCH)) == ["pulse", "viral-load"]
    assert (await place.get("Observation/viral-load")).status_code == 200
    assert [bool(line.labels) for line in place.log("ann")] == [False, True]
    assert [one.proof for one in await closed(place)] == ["proven"] * 2


async def test_a_new_consent_counts_at_once_and_its_card_within_a_second(place: Place, frozen_time: FrozenTime) -> None:
    place.consent("ann")
    await place.get(SEARCH)
    ann, now_ms = place.people["ann"], place.chain.now_ms
    terms = (ann.organisation, (), ("TREAT",), now_ms - 1000, now_ms + HOUR_MS)
    grant, card = grant_consent(ann, *terms, kind="organisation", scope=Scope())
    place.submit(ann, grant)
    await until_copied(place)
    assert ids(await place.get(SEARCH)) == ["pulse"]
    await place.running.directory.custodian.keep_card(card)
    frozen_time.now_s += 1
    assert ids(await place.get(SEARCH)) == ["pulse", "viral-load"]


async def test_each_reader_and_purpose_has_a_lease_of_its_own_which_ends_with_the_token(place: Place) -> None:
    place.staff("dr-weber,physician,", "dr-roth,physician,")
    place.consent("ann", purposes=("TREAT", "HPAYMT"))
    await place.http.get(f"{place.url}/{SEARCH}", headers=place.token(for_s=60))
    await place.get(SEARCH, "dr-roth")
    await place.get(SEARCH, **{"Purpose-Of-Use": "HPAYMT"})
    await place.get(SEARCH)
    assert len(place.log("ann")) == 3
    place.chain.now_ms += 60_000
    await place.get(SEARCH)
    before = requests(place)["chain: SubmitMany"]
    assert [one.proof for one in await closed(place)] == ["proven"] * 4
    assert requests(place)["chain: SubmitMany"] == before + 1


@pytest.mark.parametrize("limit", [{"max_uses": 2}, {"months": (190001, 299912)}], ids=str)
async def test_a_consent_that_counts_uses_or_months_gets_no_lease(place: Place, limit: dict[str, Any]) -> None:
    ann, now_ms = place.people["ann"], place.chain.now_ms
    terms = (ann.organisation, (), ("TREAT",), now_ms - 1000, now_ms + HOUR_MS)
    grant, _ = grant_consent(ann, *terms, kind="organisation", scope=Scope(labels=()))
    place.submit(ann, replace(grant, actor_commits=(), **limit))
    assert ids(await place.get(SEARCH)) == ids(await place.get(SEARCH)) == ["pulse"]
    assert [is_opening(line) for line in place.log("ann")] == [False, False]


@pytest.mark.parametrize("how", [{"leases": NO_LEASES}, {"parameters": {"lease_ms": "0"}}], ids=["hospital", "chain"])
async def test_hospital_or_consortium_can_keep_a_transaction_for_each_read(tmp_path: Path, how: dict[str, Any]) -> None:
    async with place_in(tmp_path, rules=3, **how) as place:
        admit_ann(place)
        place.consent("ann")
        for path in (SEARCH, SEARCH, "Observation/pulse"):
            await place.get(path)
        assert [(is_opening(line), line.n_records) for line in place.log("ann")] == [(False, 1)] * 3


async def test_no_answer_leaves_under_a_lease_that_is_being_closed(place: Place) -> None:
    place.consent("ann")
    await place.get("Goal?patient=ann")
    chains.seal(chains.open_leases(place.running.store), place.running.store)
    assert [(await place.get(SEARCH)).status_code for _ in range(2)] == [503, 200]
    assert [(one.proof, len(one.answers)) for one in await closed(place)] == [("proven", 1)] * 2


async def test_answers_after_a_revocation_that_the_node_missed_reach_the_privacy_officer(
    place: Place, frozen_time: FrozenTime
) -> None:
    card = place.consent("ann")
    for _ in range(2):
        await place.get(SEARCH)
    place.chain.on_written = lambda height, _: place.node.rows.note(height, {})
    place.revoke("ann", card)
    place.chain.now_ms += 40_000
    assert ids(await place.get(SEARCH)) == ["pulse"]
    await closed(place)
    assert place.running.journal.contradicted == 1 and is_close(place.log("ann")[-1])


async def test_the_access_after_a_timed_out_lease_shows_whether_the_chain_is_back_without_the_vault_service(
    place: Place, monkeypatch
) -> None:
    """The lease is not in the journal, and the reader's earlier access waits for an answer about an enrolment."""
    place.consent("ann")
    await place.get("Observation?patient=nobody")  # The reader signs in while there is a quorum.
    running = place.running
    place.node.is_stuck = running.decisions.is_degraded = True
    await place.get(SEARCH)
    await running.journal.keep([dataclasses.replace(one, is_sendable=False) for one in running.journal.waiting()])
    running.decisions.is_degraded = False
    monkeypatch.setattr(type(running.directory.copy), "is_node_stalled", False)  # Otherwise no lease is requested.
    assert (await place.get(SEARCH)).status_code == 200

    async def fail(*_) -> None:
        raise Unavailable("the vault service is down")

    monkeypatch.setattr(CustodianClient, "waiting_patients", fail)
    for is_stuck in True, False:
        place.node.is_stuck = is_stuck
        with pytest.raises(Unavailable, match="vault service"):
            await send_once(running.directory.custodian, running.ledger, running.journal, decisions=running.decisions)
        assert running.decisions.is_degraded is is_stuck
    assert [one.is_sendable for one in running.journal.waiting()] == [False]


async def test_a_node_without_a_quorum_ends_its_gateways_leases(place: Place, frozen_time: FrozenTime) -> None:
    place.consent("ann")
    await place.get(SEARCH)
    (lease,) = open_leases(place)
    place.node.is_stuck = True
    frozen_time.now_s += 1
    assert not await lease.confirm()
    assert not open_leases(place) and not lease.is_denied
