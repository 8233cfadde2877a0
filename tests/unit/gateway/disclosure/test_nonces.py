"""A reader's nonces, after much reading at another gateway of the hospital (F-72), in an outage or for a long list."""

from contextlib import suppress
from dataclasses import replace

import pytest
import trio

from p2pledger.chain.transaction import parse, sign
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.nonces import LANES
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.enrolment_sender import EnrolmentSender
from p2pledger.gateway.disclosure import submissions
from p2pledger.gateway.disclosure.access_log import log_with_gaps
from p2pledger.gateway.disclosure.journal.late_reports import LateReports
from p2pledger.gateway.disclosure.journal.sender import SenderMemory, send_once
from p2pledger.gateway.disclosure.journal.signed_access import operation_of
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.folder import STAFF
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.primitives.errors import Code, Refused, Rejected, Unavailable
from p2pledger.primitives.limits import NONCE_WINDOW
from p2pledger.wallet.consents import revoke_consent
from tests.unit.gateway.disclosure.test_late_reports import send_journal
from tests.unit.gateway.disclosure.test_vault_break_glass import BTG
from tests.unit.gateway.enrolling import person
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.ward import WARD, admit, found, rounds, warnings

pytestmark = pytest.mark.slow


async def works_elsewhere(place: Place, windows: int = 2) -> None:
    ledger = place.running.ledger
    she = StaffKeys.load(place.folder / STAFF, place.home.card.organisation).of(place.issuer.url, "dr-weber")
    highest = place.node.nonces(she.account).highest
    for nonce in range(highest + NONCE_WINDOW, highest + (windows + 1) * NONCE_WINDOW, NONCE_WINDOW):
        elsewhere = sign(place.chain.chain, she.signing, nonce, ledger.expiry(), [revoke_consent(bytes(16))])
        place.chain.run(elsewhere)
    place.chain.tick()


@pytest.mark.parametrize("is_degraded", [False, True])
@pytest.mark.usefixtures("without_leases")
async def test_numbers_that_another_gateway_has_left_behind_are_skipped(place: Place, is_degraded: bool) -> None:
    """The first request is answered and logged, also where it goes through the journal."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    running, ledger = place.running, place.running.ledger
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    await works_elsewhere(place)
    running.decisions.is_degraded = is_degraded
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]
    await send_once(running.directory.custodian, ledger, running.journal)
    assert (len(place.log("ann")), len(running.journal)) == (2, 0)


async def test_a_denial_with_such_a_number_is_signed_again(place: Place) -> None:
    """It is numbered without asking a node, because the answer about a hidden record must not wait."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    place.consent("ann")
    running = place.running
    assert (await place.get("Observation/pulse")).status_code == 200
    await works_elsewhere(place)
    assert (await place.get("Observation/virus")).status_code == 404
    for logged in ([Code.OK], [Code.OK, Code.E_LABEL]):
        await send_once(running.directory.custodian, running.ledger, running.journal, decisions=running.decisions)
        assert [line.decision for line in place.log("ann")] == logged
    assert len(running.journal) == 0


async def test_a_logged_denial_is_not_signed_again_while_the_log_cannot_be_read(place: Place, monkeypatch) -> None:
    """Each copy would fail as a duplicate and count against the reader's quota, until she could open no chart."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    place.consent("ann")
    assert (await place.get("Observation/virus")).status_code == 404
    place.node.submitted.clear()

    async def fail(*_) -> None:
        raise Unavailable("the vault service is down")

    with monkeypatch.context() as patch:
        patch.setattr(CustodianClient, "remaining_lines", fail)
        for _ in range(4):
            with suppress(Unavailable):
                await send_journal(place, rounds=1)
    await send_journal(place, rounds=2)
    assert ([line.decision for line in place.log("ann")], len(place.running.journal)) == ([Code.E_LABEL], 0)
    assert len({*place.node.submitted}) == 1


@pytest.mark.parametrize("record", ["pulse", "virus"])
@pytest.mark.usefixtures("without_leases")
async def test_an_access_that_has_failed_is_signed_again_only_after_ten_minutes(
    place: Place, monkeypatch, record
) -> None:
    """To the gateway it looks like a used nonce, but each failure counts against the reader's quota."""
    await read_in_outage(place, 0)
    await place.get(f"Observation/{record}")
    place.node.is_stuck = False
    place.node.submitted.clear()

    def fail(*_) -> None:
        raise Refused(Code.E_NOT_FOUND)

    with monkeypatch.context() as patch:
        patch.setattr(access_contracts, "require_decidable", fail)
        for _ in range(4):
            await send_journal(place, rounds=2)
            place.chain.now_ms += 60_000
    assert (len({*place.node.submitted}), len(place.log("ann")), len(place.running.journal)) == (1, 1, 1)
    place.chain.now_ms += 600_000
    await send_journal(place)
    assert (len(place.log("ann")), len(place.running.journal)) == (2, 0)


@pytest.mark.usefixtures("without_leases")
async def test_a_log_that_cannot_be_read_holds_up_no_other_patient(place: Place, monkeypatch) -> None:
    place.patient("bea", observation("weight"))
    place.consent("bea")
    await read_in_outage(place, 2)
    assert (await place.get("Observation/weight")).status_code == 200
    place.node.is_stuck, remaining_lines = False, CustodianClient.remaining_lines

    async def fail_for_ann(custodian, pid, *more):
        if pid == place.people["ann"].did:
            raise Unavailable("her oldest lines are in an archive that cannot be reached")
        return await remaining_lines(custodian, pid, *more)

    monkeypatch.setattr(CustodianClient, "remaining_lines", fail_for_ann)
    with pytest.raises(Unavailable, match="archive"):
        await send_journal(place, rounds=1)
    waiting = [operation_of(one.transaction).pid for one in place.running.journal.waiting()]
    assert (waiting, len(place.log("bea"))) == ([place.people["ann"].did] * 2, 1)
    assert (await place.get("Observation/weight")).status_code == 200
    assert (len(place.log("bea")), len(place.running.journal)) == (2, 2), "the chain decides again"


@pytest.mark.usefixtures("without_leases")
async def test_any_number_of_unreadable_logs_take_turns_behind_the_others(place: Place, monkeypatch) -> None:
    await read_in_outage(place, 0)
    names = [f"p{number}" for number in range(10)]
    for name in names:
        place.patient(name, observation(f"pulse-{name}"))
        place.consent(name)
    place.running.ledger.lane.pin(3)
    for name in names:
        assert (await place.get(f"Observation/pulse-{name}")).status_code == 200
    place.node.is_stuck, remaining_lines, memory = False, CustodianClient.remaining_lines, SenderMemory()
    unreadable, tried = [place.people[name].did for name in names[:9]], []

    async def fail_for_some(custodian, pid, *more):
        if pid in unreadable:
            tried.append(pid)
            raise Unavailable("her oldest lines are in an archive that cannot be reached")
        return await remaining_lines(custodian, pid, *more)

    async def waiting_after(rounds: int) -> list[bytes]:
        for _ in range(rounds):
            tried.clear()
            with pytest.raises(Unavailable, match="archive"):
                await send_journal(place, rounds=1, memory=memory)
            assert len(tried) == 4
        return [operation_of(one.transaction).pid for one in place.running.journal.waiting()]

    monkeypatch.setattr(CustodianClient, "remaining_lines", fail_for_some)
    assert await waiting_after(3) == unreadable
    del unreadable[-1]
    assert await waiting_after(3) == unreadable
    unreadable.clear()
    await send_journal(place, rounds=1, memory=memory)
    assert ({len(place.log(name)) for name in names}, len(place.running.journal)) == ({1}, 0)


@pytest.mark.usefixtures("without_leases")
async def test_a_round_between_a_timeout_and_its_journal_entry_does_not_end_the_outage(
    place: Place, monkeypatch
) -> None:
    await read_in_outage(place, 0)
    place.running.decisions.is_degraded, keep = False, Journal.keep

    async def keep_after_a_round(journal, entries) -> None:
        await send_journal(place, rounds=1)
        await keep(journal, entries)

    monkeypatch.setattr(Journal, "keep", keep_after_a_round)
    assert (await place.get("Observation/pulse")).status_code == 200
    assert (place.running.decisions.is_degraded, len(place.running.journal)) == (True, 1)


@pytest.mark.usefixtures("without_leases")
async def test_a_request_that_timed_out_shows_whether_the_chain_is_back_without_the_vault_service(
    place: Place, monkeypatch
) -> None:
    """The reader's other accesses wait, because the service cannot say whether her patient is enrolled."""
    await read_in_outage(place, 1)
    running = place.running
    backlog = await running.journal.backlog()
    await running.journal.keep([replace(one, is_sendable=False) for one in backlog.entries])
    running.decisions.is_degraded = False
    assert (await place.get("Observation/pulse")).status_code == 200

    async def fail(*_) -> None:
        raise Unavailable("the vault service is down")

    monkeypatch.setattr(CustodianClient, "waiting_patients", fail)
    for is_stuck in True, False:
        place.node.is_stuck = is_stuck
        with pytest.raises(Unavailable, match="vault service"):
            await send_journal(place, rounds=1)
        assert running.decisions.is_degraded is is_stuck
    assert (len(place.log("ann")), [one.is_sendable for one in running.journal.waiting()]) == (2, [False])


async def read_in_outage(place: Place, count: int) -> None:
    """Leave this many accesses of one reader in the journal, after one that is logged. The outage goes on."""
    place.patient("ann", observation("pulse"), observation("virus", **HIV))
    place.consent("ann")
    await place.get("Observation/pulse")
    place.node.is_stuck = place.running.decisions.is_degraded = True
    for _ in range(count):
        assert (await place.get("Observation/pulse")).status_code == 200


@pytest.mark.usefixtures("without_leases")
async def test_a_backlog_that_is_longer_than_the_window_is_logged_as_it_was_signed(place: Place) -> None:
    await read_in_outage(place, count := 2 * NONCE_WINDOW // LANES + 5)
    place.chain.now_ms += 60_000
    await send_journal(place, rounds=1)
    assert len(place.running.journal) == count
    place.node.is_stuck, signed = False, {one.transaction.data for one in place.running.journal.waiting()}
    place.node.submitted.clear()
    await send_journal(place, rounds=1)
    assert (len(place.log("ann")), len(place.running.journal)) == (1 + count, 0)
    assert sorted(place.node.submitted) == sorted(signed)


@pytest.mark.usefixtures("without_leases")
async def test_a_backlog_behind_a_gap_in_the_nonces_is_signed_again_before_the_gap(place: Place) -> None:
    """Otherwise it would wait for ever, and the reader's new requests would be numbered behind it and be refused."""
    await read_in_outage(place, (gap := NONCE_WINDOW // LANES + 2) + 5)
    assert (await place.get("Observation/virus")).status_code == 404
    backlog = await place.running.journal.backlog()
    await backlog.drop(backlog.entries[:gap])
    place.node.is_stuck = False
    place.chain.now_ms += 60_000
    place.chain.tick()
    await send_journal(place, rounds=2)
    assert sorted(line.decision for line in place.log("ann")) == [*[Code.OK] * 6, Code.E_LABEL]
    place.running.decisions.is_degraded = False
    assert (await place.get("Observation/pulse")).status_code == 200
    assert (len(place.log("ann")), len(place.running.journal)) == (8, 0)


@pytest.mark.parametrize("is_pinned", [False, True])
@pytest.mark.usefixtures("without_leases")
async def test_accesses_that_wait_for_an_enrolment_hold_up_no_others(place: Place, monkeypatch, is_pinned) -> None:
    (place.folder / "staff.csv").write_text("subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,er\n")
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    place.running.ledger.lane.pin(3 if is_pinned else None)
    assert (await place.get("Observation/pulse")).status_code == 200
    place.behind.put(person("new"))
    senders = []

    async def refuse_enrolment(sender, pids) -> None:
        senders.append(sender)
        if pids:
            raise Unavailable("the chain is overloaded")

    with monkeypatch.context() as patch:
        patch.setattr(EnrolmentSender, "enrol", refuse_enrolment)
        for _ in range(2):
            for _ in range(count := NONCE_WINDOW // LANES + 2):
                assert await in_emergency(place, "Patient/new") == 200
            await send_journal(place, rounds=1)
            before = len(place.log("ann")), len(place.running.journal)
            assert (await place.get("Observation/pulse")).status_code == 200
            assert await in_emergency(place, "Observation/pulse") == 200
            assert (len(place.log("ann")), len(place.running.journal)) == (before[0] + 2, before[1])
    (pid,) = {operation_of(one.transaction).pid for one in place.running.journal.waiting()}
    assert len(place.running.journal) == 2 * count
    await senders[0].send_all()
    place.chain.now_ms += 60_000
    place.chain.tick()
    await send_journal(place)
    log = await log_with_gaps(place.running.directory.custodian, place.running.ledger, pid)
    assert (len(log.lines) + len(log.newer), len(place.running.journal)) == (2 * count, 0)


@pytest.mark.usefixtures("without_leases")
async def test_overtaken_accesses_are_logged_in_one_round_while_their_reader_goes_on(place: Place, monkeypatch) -> None:
    await read_in_outage(place, count := 2 * NONCE_WINDOW // LANES)
    place.node.is_stuck = place.running.decisions.is_degraded = False
    await works_elsewhere(place, windows=4)
    place.chain.now_ms += 60_000
    place.chain.tick()
    report, reported = LateReports.report, []

    async def read_meanwhile(reports, entry, **more):
        reported.append(entry)
        if len(reported) % 8 == 0:
            assert (await place.get("Observation/pulse")).status_code == 200
        return await report(reports, entry, **more)

    monkeypatch.setattr(LateReports, "report", read_meanwhile)
    await send_journal(place, rounds=1)
    assert len(place.log("ann")) == 1 + count + count // 8
    await send_journal(place, rounds=1)  # The gateway learns the decisions from the log, and not from the receipts.
    assert (len(reported), len(place.running.journal)) == (count, 0)
    assert len(place.log("ann")) == 1 + count + count // 8


async def in_emergency(place: Place, path: str) -> int:
    headers = place.token(amr=["pwd", "otp"], auth_time=place.chain.now_ms // 1000) | BTG
    return (await place.http.get(f"{place.url}/{path}", headers=headers)).status_code


def slow_down_blocks(place: Place, monkeypatch) -> None:
    """Make a block take time, as on real nodes, so that the window does not move between two quick submissions."""
    send_all = LedgerClient.send_all

    async def send_slowly(ledger, data, **more):
        limit = place.node.nonces(ledger.account).highest + NONCE_WINDOW
        admitted = [one for one in data if parse(one).body.nonce <= limit]
        await trio.sleep(0.2 if admitted else 0)
        outcomes = dict(zip(admitted, await send_all(ledger, admitted, **more), strict=True))
        return [outcomes.get(one, Rejected(Code.E_NONCE, "outside the window")) for one in data]

    monkeypatch.setattr(LedgerClient, "send_all", send_slowly)


async def long_ward(place: Place, count: int) -> list[str]:
    await place.get("Location")  # The reader's first request registers her on the chain.
    place.running.ledger.lane.pin(3)
    names = [f"p{number:03}" for number in range(count)]
    for name in names:
        admit(place, name)
    return names


async def require_whole_list(place: Place, names: list[str]) -> None:
    answer = await place.get(f"{WARD}&_count={len(names)}")
    assert (found(answer), warnings(answer)) == ([f"stay-{name}" for name in names], [])


@pytest.mark.usefixtures("without_leases")
async def test_a_list_of_more_patients_than_the_window_has_nonces_for_is_complete(place: Place, monkeypatch) -> None:
    """Also when the reader comes back from another gateway, and when she asks for it twice at once."""
    names = await long_ward(place, NONCE_WINDOW // LANES + 40)
    slow_down_blocks(place, monkeypatch)
    before = rounds(place)
    await require_whole_list(place, names)
    assert ({len(place.log(name)) for name in names}, rounds(place) - before) == ({1}, 3)
    await works_elsewhere(place, windows=4)
    await require_whole_list(place, names)
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(require_whole_list, place, names)
    assert len(place.running.journal) == 0


@pytest.mark.usefixtures("without_leases")
async def test_a_long_list_waits_only_once_for_a_chain_that_does_not_decide(place: Place) -> None:
    names = await long_ward(place, NONCE_WINDOW // LANES)
    place.node.is_stuck, before = True, rounds(place)
    await require_whole_list(place, names)
    assert (rounds(place) - before, len(place.running.journal)) == (1, len(names))
    place.node.is_stuck = False
    await send_journal(place, rounds=1)
    assert ({len(place.log(name)) for name in names}, len(place.running.journal)) == ({1}, 0)


@pytest.mark.usefixtures("without_leases")
async def test_a_cosigner_that_hangs_does_not_hold_up_the_readers_list(place: Place, monkeypatch) -> None:
    """The emergency access is still logged, once, when the cosigner answers after all."""
    (place.folder / "staff.csv").write_text("subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,er\n")
    place.patient("ann", observation("pulse"))
    names = await long_ward(place, NONCE_WINDOW // LANES + 2)
    cosign, is_asked, may_answer = CustodianClient.cosign_emergency, trio.Event(), trio.Event()

    async def hang(*given):
        is_asked.set()
        await may_answer.wait()
        return await cosign(*given)

    async def break_glass() -> None:
        assert await in_emergency(place, "Observation/pulse") == 200

    monkeypatch.setattr(CustodianClient, "cosign_emergency", hang)
    monkeypatch.setattr(submissions, "_SIGNING_S", 0.05)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(break_glass)
        await is_asked.wait()
        await require_whole_list(place, names)
        may_answer.set()
    assert {len(place.log(name)) for name in ("ann", *names)} == {1}
