"""What was shown during an outage reaches the patient's log, however long it lasts and whatever the chain then says."""

from collections import Counter

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from p2pledger.client.access_marks import shown_in_outage_ms
from p2pledger.client.export import verify_export
from p2pledger.custodian.staff import registration as staff
from p2pledger.gateway.disclosure.access_log import proven_log
from p2pledger.gateway.disclosure.journal.late_reports import LateReports
from p2pledger.gateway.disclosure.journal.sender import SenderMemory, send_once
from p2pledger.gateway.disclosure.journal.store import JournalEntry
from p2pledger.health import state_keys
from p2pledger.health.i18n import ENGLISH
from p2pledger.health.identity import directory
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.records.audit.sentences import Explainer
from p2pledger.wallet.consents import ConsentCard
from tests.unit.gateway.disclosure.test_access_details import events
from tests.unit.gateway.place import HOUR_MS, Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow
SEARCH = "Observation?patient=ann"


async def send_journal(place: Place, rounds: int = 3, memory: SenderMemory | None = None) -> None:
    assert place.setup is not None
    running = place.running
    issuer = place.setup.config.tokens.issuer
    reports = LateReports(running.directory, place.setup.staff_keys(), running.decisions, issuer)
    for _ in range(rounds):
        custodian = running.directory.custodian
        await send_once(custodian, running.ledger, running.journal, memory, running.decisions, reports)


def waiting(place: Place) -> list[JournalEntry]:
    return place.running.journal.waiting()


async def outage(place: Place) -> ConsentCard:
    """Read once normally, once while the gateway finds out about the outage, and once when it knows."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    card = place.consent("ann")
    await place.get(SEARCH)
    place.node.is_stuck = True
    assert [ids(await place.get(SEARCH)) for _ in range(2)] == [["pulse"]] * 2
    return card


async def sentences(place: Place) -> list[str]:
    """Return what the patient reads for each entry after the first."""
    place.chain.tick()
    place.chain.tick()
    log = await proven_log(place.running.directory.custodian, place.running.ledger, place.people["ann"].did)
    explainer = Explainer(ENGLISH, [], place.chain.now_ms)
    return [explainer.visit(line, log.released.of_line(line), None)["what"] for line in log.lines[1:]]


@pytest.mark.usefixtures("without_leases")
async def test_an_access_that_the_chain_denies_afterwards_is_logged_as_shown(place: Place) -> None:
    card, shown_ms = await outage(place), place.chain.now_ms
    place.revoke("ann", card)
    place.node.is_stuck = False
    await send_journal(place)
    assert (len(place.running.journal), place.running.journal.contradicted) == (0, 2)
    assert sorted(shown_in_outage_ms(line.access_id) or 0 for line in place.log("ann")[1:]) == [0, shown_ms, shown_ms]
    said = await sentences(place)
    assert len(said) == 3 and all(one.startswith("Was shown up to 1 record") and "refused" in one for one in said)
    assert "3 times" in (await place.get("Patient/ann/$accounting", "audit")).text
    searches = [one for one in await events(place, as_patient=True) if one["type"]["code"] == "rest"]
    assert ["outcomeDesc" in one for one in searches] == [False, True, True, False], "the last is the auditor's"
    own = place.running.ledger.as_account(place.people["ann"].signing)
    exported = await own.export_log(place.people["ann"].did)
    assert b'"p2pledger/access-log/1"' in exported, "earlier releases must be able to verify it"
    log = verify_export(exported, place.chain.chain)
    assert sum("before the ledger could decide" in log.released.told(line) for line in log.lines) == 3


@pytest.mark.parametrize(("has_left", "is_old_journal"), [(False, False), (True, False), (False, True)])
async def test_no_outage_is_too_long(place: Place, monkeypatch, has_left: bool, is_old_journal: bool) -> None:
    """The transactions expire twice. The reader may have left meanwhile, or release 0.2.0 wrote the journal."""
    await outage(place)
    assert (await place.get("Observation/virus")).status_code == 404
    if is_old_journal:
        await place.running.journal.keep([JournalEntry(one.transaction, one.is_shown) for one in waiting(place)])
    shown_ms, reader = place.chain.now_ms, place.log("ann")[0].actor
    place.staff("audit,auditor,", *([] if has_left else ["dr-weber,physician,"]))
    nonces = [one.transaction.body.nonce for one in waiting(place)]
    journal = place.running.decisions.journal

    async def stall_and_journal(*given):
        place.node.is_stuck = True
        return await journal(*given)

    for _ in range(2):
        place.chain.now_ms += 30 * HOUR_MS
        place.node.is_stuck = False  # The node says that they have expired, and the chain stops again before they land.
        with monkeypatch.context() as patch:
            patch.setattr(place.running.decisions, "journal", stall_and_journal)
            await send_journal(place, rounds=1)
    place.node.is_stuck = False
    assert len(place.log("ann")) == 1
    # New nonces could be too far ahead of the last one that the chain has seen.
    assert [one.transaction.body.nonce for one in waiting(place)] == nonces
    await send_journal(place)
    late = place.log("ann")[1:]
    assert (len(place.running.journal), [line.actor for line in late]) == (0, [reader] * 3)
    assert place.running.journal.contradicted == 2
    assert sorted(shown_in_outage_ms(line.access_id) or 0 for line in late) == [0, shown_ms, shown_ms]
    assert sorted(one[:9] for one in await sentences(place)) == ["Asked, an", "Was shown", "Was shown"]


def late_entries(place: Place) -> list[tuple[bytes, int | None]]:
    return [(line.reader, shown_in_outage_ms(line.access_id)) for line in place.log("ann")[1:]]


async def test_the_gateway_reports_in_its_own_name_for_a_suspended_reader(place: Place) -> None:
    """Nodes refuse a suspended key, and whoever leaves the staff list is suspended."""
    await outage(place)
    assert (await place.get("Observation/virus")).status_code == 404
    shown_ms, place.node.is_stuck = place.chain.now_ms, False
    custodian = place.running.ledger.as_account(place.organisation.account)
    await custodian.submit(directory.IdentitySuspend(place.log("ann")[0].actor))
    place.chain.now_ms += 30 * HOUR_MS
    place.chain.tick()
    with capture_logs() as logged:
        await send_journal(place)
    assert (late_entries(place), waiting(place)) == ([(place.running.ledger.account, shown_ms)] * 2, [])
    assert [one["requests"] for one in logged if one["event"] == "denials_not_logged"] == [1]


async def test_the_accesses_of_a_suspended_organisation_wait_until_it_is_resumed(place: Place) -> None:
    await outage(place)
    assert (await place.get("Observation/virus")).status_code == 404
    first, shown_ms, place.node.is_stuck = place.log("ann")[0], place.chain.now_ms, False
    member = directory.organisation_of(first.organisation, place.chain.state)
    place.chain.now_ms += 30 * HOUR_MS
    for is_active, counts in ((False, (3, 2)), (True, (0, 0))):
        place.chain.state.apply({state_keys.organisation(member.id): encode(replace(member, is_active=is_active))})
        place.chain.tick()
        with capture_logs() as logged:
            await send_journal(place)
        assert any(one["event"] == "journal_not_sent" for one in logged) is not is_active
        assert (len(waiting(place)), place.running.journal.shown) == counts
    assert Counter(late_entries(place)) == {(first.reader, shown_ms): 2, (first.reader, None): 1}


@pytest.mark.usefixtures("each_database")
async def test_an_access_whose_receipt_was_missed_is_not_logged_twice(place: Place) -> None:
    await outage(place)
    place.chain.run(*(one.transaction.data for one in waiting(place)))
    place.chain.now_ms += 30 * HOUR_MS
    place.chain.tick()
    place.node.is_stuck = False
    await send_journal(place)
    assert ([line.decision for line in place.log("ann")], len(place.running.journal)) == ([Code.OK] * 3, 0)


@pytest.mark.usefixtures("each_database", "without_leases")
async def test_a_second_copy_of_an_access_is_neither_logged_nor_reported_again(place: Place) -> None:
    """After a commit of unknown outcome, both the database and the spool have it."""
    place.revoke("ann", await outage(place))
    copies, place.node.is_stuck = waiting(place), False
    await send_journal(place)
    logged = place.log("ann")
    place.chain.now_ms += HOUR_MS
    place.chain.tick()
    await place.running.journal.keep(copies)
    await send_journal(place, rounds=1)
    assert (place.log("ann"), waiting(place), place.running.journal.contradicted) == (logged, [], 2)


@pytest.mark.parametrize("has_left", [False, True])
async def test_a_reader_whom_the_chain_never_knew_is_registered_or_else_reported_by_the_gateway(
    place: Place, monkeypatch: pytest.MonkeyPatch, has_left: bool
) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    place.node.is_stuck = True
    with monkeypatch.context() as patch:
        patch.setattr(staff, "REGISTER_WAIT_S", 0)
        assert ids(await place.get(SEARCH)) == ["pulse"]
    place.staff(*([] if has_left else ["dr-weber,physician,"]))
    place.chain.now_ms += 30 * HOUR_MS
    place.chain.tick()
    place.node.is_stuck = False
    await send_journal(place)
    custodian = place.running.ledger.as_account(place.organisation.account)
    service = staff.Staff(lambda: custodian, lambda: place.organisation, place.tables, place.folder / "staff.csv")
    await service.load_deferred()
    await service.submit_deferred()
    await send_journal(place)
    (line,) = place.log("ann")
    assert shown_in_outage_ms(line.access_id) is not None
    assert (line.reader == place.running.ledger.account) is has_left
