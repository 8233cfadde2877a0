"""The task that sends the journal, run one round at a time."""

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from p2pledger.chain.transaction import parse
from p2pledger.client.drafts import Draft
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal import sender
from p2pledger.gateway.disclosure.journal.store import Journal, JournalEntry
from p2pledger.gateway.errors import NO_SERVICE
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.primitives.errors import Code, PeerFault, ProofError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, ChainId, Millis, NodeId, Nonce
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import request_access
from tests.unit.gateway.stores import PID, stores_in

CHAIN = ChainId(bytes(32))
READER = StaffKeys(bytes(32), bytes(16)).of("https://idp.example", "dr-weber")
OTHER = StaffKeys(bytes(32), bytes(16)).of("https://idp.example", "dr-lang")


class SteppedJournal(Journal):
    """Stops the sender at the start of each round, until the test asks for that round."""

    def __init__(self, folder: Path) -> None:
        super().__init__(stores_in(folder))
        self._start, self._started = trio.open_memory_channel[None](0)
        self._finish, self._finished = trio.open_memory_channel[None](0)
        self._is_in_round = False

    async def drain_spool(self) -> None:
        if self._is_in_round:
            await self._finish.send(None)
        await self._started.receive()
        self._is_in_round = True
        await super().drain_spool()

    async def run_round(self) -> None:
        await self._start.send(None)
        await self._finished.receive()


class Custodian:
    """A custodian service whose patients are all enrolled."""

    is_reader_registered = True

    async def waiting_patients(self, pids: Sequence[bytes]) -> set[bytes]:
        return set()

    async def reader(self, account: AccountKey) -> None:
        if not self.is_reader_registered:
            raise Rejected(Code.E_UNKNOWN_ACTOR, "this reader's registration is not complete yet")


class Ledger:
    """Notes the nonces that it is sent, and decides nothing."""

    def __init__(self) -> None:
        self.time = SimpleNamespace(now_ms=lambda: 0)
        self.nonces: list[int] = []

    async def send_all(self, transactions: Sequence[bytes]) -> list[Unavailable]:
        self.nonces += [parse(data).body.nonce for data in transactions]
        return [Unavailable("no quorum") for _ in transactions]

    async def status(self) -> None:
        pass


def access(nonce: int, reader=READER, is_sendable: bool = False, pid: bytes = PID, expires_ms: int = 1) -> JournalEntry:
    """Return an access that was shown, by default while the reader's registration was deferred."""
    request = request_access(reader, CHAIN, pid=pid, compartments=[bytes(16)], purpose="TREAT", not_after_ms=1)
    draft = Draft.new(CHAIN, reader.account, Nonce(nonce), Millis(expires_ms), [request])
    return JournalEntry(parse(draft.signed(reader.signing).transaction().data), is_shown=True, is_sendable=is_sendable)


async def test_a_reader_who_was_registered_in_one_outage_is_checked_again_in_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They may have left and returned meanwhile, and the chain would deny their accesses until it has resumed them."""
    monkeypatch.setattr(sender, "SEND_AGAIN_S", 0)
    journal, custodian, ledger = SteppedJournal(tmp_path), Custodian(), Ledger()
    parts: tuple[Any, ...] = custodian, ledger, journal, Decisions(None, journal, None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sender.send_always, *parts)
        await journal.keep([access(2)])
        await journal.run_round()
        assert ledger.nonces == [2]

        backlog = await journal.backlog()  # The first outage ends, and another gateway empties the journal.
        await backlog.drop(backlog.entries)
        await journal.run_round()

        custodian.is_reader_registered = False
        await journal.keep([access(3)])
        await journal.run_round()
        assert ledger.nonces == [2]

        custodian.is_reader_registered = True
        await journal.run_round()
        assert ledger.nonces == [2, 3]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("written_s", "unlocked_s", "repeated_s", "sent_s"),
    [(0, 0, 10, 10), (20, 0, 10, 20), (0, 20, 10, 20), (0, 110, 120, 120), (0, 0, 120, 100)],
    ids=["waiting", "being written", "another process's turn", "after a missed round", "already sent"],
)
async def test_a_denial_on_which_a_refusal_relies_is_sent_as_soon_as_it_can_be(
    tmp_path, monkeypatch, autojump_clock, written_s, unlocked_s, repeated_s, sent_s
):
    journal, waiting, sent = Journal(stores_in(tmp_path)), [], []
    decisions = Decisions(None, journal, None)
    requester = SimpleNamespace(keys=READER, purpose="TREAT", reason=None, colleague=None)
    denial = SimpleNamespace(should_allow=False, cause="objection", operation=SimpleNamespace(pid=PID, labels=()))

    async def write(_, denials):
        await trio.sleep(written_s)
        waiting.extend(denials)

    async def has_any():
        return bool(waiting)

    async def send(*_):
        sent.append(int(trio.current_time()))
        return bool(waiting.pop())

    async def take_turn():
        async with Journal(stores_in(tmp_path)).turn():
            await trio.sleep(unlocked_s)

    decisions._defer, journal.has_any = write, has_any
    monkeypatch.setattr(sender, "send_once", send)
    monkeypatch.setattr(sender, "SEND_AGAIN_S", 100)
    with trio.move_on_after(300):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sender.send_always, None, None, journal, decisions)
            nursery.start_soon(take_turn)
            nursery.start_soon(decisions.log_denials_later, requester, [denial])
            await trio.sleep(repeated_s)
            assert (await decisions.decide(requester, [denial])).is_repeated
    assert sent == [sent_s]


async def test_a_reader_is_checked_again_although_the_journal_has_never_been_empty(tmp_path: Path) -> None:
    journal, custodian, ledger, memory = Journal(stores_in(tmp_path)), Custodian(), Ledger(), sender.SenderMemory()
    await journal.keep([access(2), access(7, OTHER, is_sendable=True)])
    await sender.send_once(custodian, ledger, journal, memory)
    backlog = await journal.backlog()
    await backlog.drop([one for one in backlog.entries if not one.is_sendable])
    await sender.send_once(custodian, ledger, journal, memory)
    custodian.is_reader_registered = False
    await journal.keep([access(3)])
    await sender.send_once(custodian, ledger, journal, memory)
    assert sorted(ledger.nonces) == [2, 7, 7, 7]


@pytest.mark.parametrize(
    ("question", "error"),
    [
        ("waiting_patients", Unavailable("down")),
        ("waiting_patients", Rejected(Code.E_BUSY, "busy")),
        ("reader", Unavailable("down")),
        ("reader", RequestError(NO_SERVICE)),
    ],
)
async def test_a_custodian_service_that_is_down_holds_up_only_the_readers_that_it_is_asked_about(
    tmp_path: Path, question: str, error: Exception
) -> None:
    async def fail(_):
        raise error

    journal, custodian, ledger = Journal(stores_in(tmp_path)), Custodian(), Ledger()
    setattr(custodian, question, fail)
    await journal.keep([access(2), access(3, is_sendable=True), access(7, OTHER, is_sendable=True)])
    with pytest.raises(type(error)) as raised:
        await sender.send_once(custodian, ledger, journal)
    assert (raised.value, ledger.nonces) == (error, [7])


async def test_the_accesses_from_before_a_deferred_sign_in_do_not_wait_for_the_new_role(tmp_path: Path) -> None:
    journal, custodian, ledger = Journal(stores_in(tmp_path)), Custodian(), Ledger()
    custodian.is_reader_registered = False
    await journal.keep([access(2, is_sendable=True), access(3), access(4, is_sendable=True)])
    await sender.send_once(custodian, ledger, journal)
    assert ledger.nonces == [2]


class NonceLedger(Ledger):
    """Refuses every nonce, which a node does with or without a quorum."""

    async def send_all(self, transactions: Sequence[bytes]) -> list[Rejected]:
        return [Rejected(Code.E_NONCE, "already used") for _ in transactions]


@pytest.mark.parametrize("times_out", [False, True])
@pytest.mark.parametrize("is_empty", [False, True])
async def test_a_round_does_not_end_an_outage_that_a_reader_has_met_since_it_began(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_empty: bool, times_out: bool
) -> None:
    """The next reader would wait out the chain's timeout again."""
    journal, ledger = SteppedJournal(tmp_path), NonceLedger()
    decisions = Decisions(None, journal, None)

    async def meanwhile(*_):
        if times_out:
            decisions._note_timeout()
        return SimpleNamespace(lines=(), newer=())

    monkeypatch.setattr(sender, "SEND_AGAIN_S", 0)
    monkeypatch.setattr(sender, "log_with_gaps", meanwhile)
    ledger.status = meanwhile
    await journal.keep([] if is_empty else [access(2, is_sendable=True)])
    decisions.is_degraded = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sender.send_always, Custodian(), ledger, journal, decisions)
        await journal.run_round()
        nursery.cancel_scope.cancel()
    assert decisions.is_degraded is times_out


@pytest.mark.parametrize("is_node_up", [False, True])
@pytest.mark.parametrize("error", [Unavailable("down"), Rejected(Code.E_BUSY, "busy"), RequestError(NO_SERVICE)])
async def test_readers_ask_the_chain_again_although_the_custodian_service_holds_up_the_whole_journal(
    tmp_path: Path, error: Exception, is_node_up: bool
) -> None:
    async def fail(_):
        raise error

    async def no_status():
        raise Unavailable("no node replies")

    journal, custodian, ledger = Journal(stores_in(tmp_path)), Custodian(), Ledger()
    decisions, custodian.waiting_patients = Decisions(None, journal, None), fail
    if not is_node_up:
        ledger.status = no_status
    await journal.keep([access(2)])
    decisions.is_degraded = True
    with pytest.raises(type(error)) as raised:
        await sender.send_once(custodian, ledger, journal, decisions=decisions)
    assert (raised.value, ledger.nonces, decisions.is_degraded) == (error, [], not is_node_up)


@pytest.mark.parametrize("question", ["waiting_patients", "log"])
@pytest.mark.parametrize(("outage_s", "ended_s"), [(0, 2), (30, 32), (None, 60)])
async def test_a_round_waits_long_for_the_custodian_service_only_while_readers_can_ask_the_chain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, autojump_clock, question: str, outage_s, ended_s
) -> None:
    async def hang(*_):
        await trio.sleep(60)
        raise Unavailable("timed out")

    async def time_out():
        await trio.sleep(outage_s)
        decisions._note_timeout()

    async def backlog():
        return SimpleNamespace(entries=[access(2, is_sendable=question == "log")], has_shrunk=False, drop=drop)

    async def drop(entries):
        assert not entries

    journal, custodian = SimpleNamespace(backlog=backlog), Custodian()
    decisions = Decisions(None, journal, None)
    decisions.is_degraded = outage_s == 0
    if question == "log":
        monkeypatch.setattr(sender, "log_with_gaps", hang)
    else:
        custodian.waiting_patients = hang
    async with trio.open_nursery() as nursery:
        if outage_s:
            nursery.start_soon(time_out)
        with pytest.raises(Unavailable):
            await sender.send_once(custodian, NonceLedger(), journal, decisions=decisions)
    assert (trio.current_time(), decisions.is_degraded) == (ended_s, bool(outage_s))


async def test_only_the_first_round_after_an_outage_gives_up_on_the_custodian_service_early(autojump_clock) -> None:
    """It sends what was journalled during the outage's last round. Later ones must wait for a service that is slow."""

    async def hang(_):
        await trio.sleep(60)
        raise Unavailable("timed out")

    async def backlog():
        return SimpleNamespace(entries=[access(2)], has_shrunk=False)

    journal, custodian, ended_s = SimpleNamespace(backlog=backlog), Custodian(), []
    decisions, custodian.waiting_patients = Decisions(None, journal, None), hang
    decisions.is_degraded = True
    for _ in range(3):
        with pytest.raises(Unavailable):
            await sender.send_once(custodian, Ledger(), journal, decisions=decisions)
        ended_s.append(trio.current_time())
    assert ended_s == [2, 4, 64]


def break_logs(monkeypatch: pytest.MonkeyPatch, error: Exception) -> list[bytes]:
    """Make every request for a log fail, and return the list that collects the patients who are asked about."""
    asked = list[bytes]()

    async def fail(_custodian, _ledger, pid):
        asked.append(pid)
        raise error

    monkeypatch.setattr(sender, "log_with_gaps", fail)
    return asked


@pytest.mark.parametrize(
    "error",
    [Unavailable("down"), PeerFault(NodeId(bytes(32)), "malformed"), ProofError("forged"), RequestError(NO_SERVICE)],
)
async def test_an_error_about_one_patient_does_not_hold_up_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    journal, asked = Journal(stores_in(tmp_path)), break_logs(monkeypatch, error)
    await journal.keep([access(2), access(3, pid=bytes([3]) * 16)])
    with pytest.raises(type(error)) as raised:
        await sender.send_once(Custodian(), NonceLedger(), journal)
    assert (raised.value, asked, len(journal)) == (error, [PID, bytes([3]) * 16], 2)


async def test_errors_about_expired_accesses_do_not_use_up_the_attempts_for_fresh_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    journal, ledger, asked = Journal(stores_in(tmp_path)), NonceLedger(), break_logs(monkeypatch, Unavailable("down"))
    ledger.time.now_ms = lambda: 2
    expired = [access(nonce, pid=bytes([nonce]) * 16) for nonce in range(10, 15)]
    fresh = [access(nonce, pid=bytes([nonce]) * 16, expires_ms=3) for nonce in range(20, 25)]
    await journal.keep([*expired, *fresh])
    with pytest.raises(Unavailable):
        await sender.send_once(Custodian(), ledger, journal)
    assert [pid[0] for pid in asked] == [10, 11, 12, 13, 20, 21, 22, 23]


async def test_a_refusal_after_an_undecided_access_does_not_end_the_outage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node refuses a used nonce without a quorum too."""
    outcomes = [Unavailable("no quorum"), Rejected(Code.E_NONCE, "already used")]

    async def send_all(_):
        return [outcomes.pop(0)]

    async def empty_log(*_):
        return SimpleNamespace(lines=(), newer=())

    monkeypatch.setattr(sender, "_BATCH_SIZE", 1)
    monkeypatch.setattr(sender, "log_with_gaps", empty_log)
    journal, ledger = Journal(stores_in(tmp_path)), Ledger()
    decisions, ledger.send_all = Decisions(None, journal, None), send_all
    decisions.is_degraded = True
    await journal.keep([access(2), access(7, OTHER)])
    is_answered = await sender.send_once(Custodian(), ledger, journal, decisions=decisions)
    assert (outcomes, is_answered, decisions.is_degraded) == ([], False, True)
