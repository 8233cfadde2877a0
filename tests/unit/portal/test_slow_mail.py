"""A slow mail server gets each notice once, and does not keep patients from confirming their address."""

import smtplib
from collections.abc import Iterator
from pathlib import Path
from time import time
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from structlog.testing import capture_logs
from trio.testing import MockClock

from p2pledger.health import state_keys
from p2pledger.health.enrolment.desk_recovery import DeskRecovery, RecoveryCode
from p2pledger.portal.notices import preferences, sender, smtp
from p2pledger.portal.notices.addresses import AddressBook
from p2pledger.portal.notices.codes import ConfirmationCodes
from p2pledger.portal.notices.preferences import NoticeRequest, PreferenceHandler
from p2pledger.portal.notices.relay import REPLY_TIMEOUT_S
from p2pledger.portal.notices.sender import NoticeSender
from p2pledger.portal.notices.smtp import DeliveryUnconfirmed, OutgoingMail
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Unavailable
from tests.unit.portal.mailbox import Mailbox, running_mailbox
from tests.unit.portal.test_notices import HEAD, NOTICE, PID, READER, book_in, server_of


@pytest.fixture
def mailbox(tmp_path: Path) -> Iterator[Mailbox]:
    with running_mailbox("starttls", tmp_path) as running:
        yield running


@pytest.fixture
def book(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AddressBook:
    """A book that is used without threads, because the virtual clock would jump while one runs."""

    async def run_here(work: Any, *arguments: object) -> Any:
        await trio.lowlevel.checkpoint()
        return work(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_here)
    return book_in(tmp_path)


@pytest.fixture
def ledger(monkeypatch: pytest.MonkeyPatch) -> Any:
    """A ledger on which the patient's access log has one line."""

    async def log_length(*_: object) -> int:
        return 1

    async def current(_key: bytes) -> None:
        return None

    monkeypatch.setattr(sender, "log_length", log_length)
    monkeypatch.setattr(preferences, "log_length", log_length)
    return SimpleNamespace(current=current)


class SlowServer:
    """Takes each message at once, and replies after a delay on trio's clock."""

    def __init__(self, delay_s: float, error: Exception | None = None) -> None:
        self.letters: list[OutgoingMail] = []
        self._delay_s, self._error = delay_s, error

    async def send(self, letter: OutgoingMail) -> None:
        self.letters.append(letter)
        await trio.sleep(self._delay_s)
        if self._error is not None:
            raise self._error


async def test_each_reply_is_awaited_as_long_as_rfc_5321_asks(
    mailbox: Mailbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits, get_reply = [], smtplib.SMTP.getreply

    def recording(client: smtplib.SMTP) -> tuple[int, bytes]:
        waits.append(client.sock.gettimeout())
        return get_reply(client)

    monkeypatch.setattr(smtplib.SMTP, "getreply", recording)
    await server_of(mailbox, "starttls").send(NOTICE)
    *commands, acceptance, _quit = waits
    assert min(commands) >= 5 * 60 and acceptance >= 10 * 60


async def test_a_timeout_after_the_message_is_told_apart(mailbox: Mailbox, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(smtp, "ACCEPT_TIMEOUT_S", 0.01)
    mailbox.accepting.clear()
    with pytest.raises(DeliveryUnconfirmed):
        await server_of(mailbox, "starttls").send(NOTICE)


async def test_waiting_for_the_server_does_not_hold_up_a_shutdown(mailbox: Mailbox) -> None:
    mailbox.accepting.clear()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server_of(mailbox, "starttls").send, NOTICE)
        letter = await trio.to_thread.run_sync(mailbox.next)
        nursery.cancel_scope.cancel()
    assert letter["To"] == READER and nursery.cancel_scope.cancelled_caught


@pytest.mark.parametrize(
    ("error", "events"),
    [(None, ["notice_sent"]), (DeliveryUnconfirmed("no reply"), ["notice_delayed", "notice_unconfirmed"])],
    ids=["accepted late", "never confirmed"],
)
async def test_a_notice_is_sent_once_or_twice_if_unconfirmed(
    ledger: Any, book: AddressBook, autojump_clock: MockClock, error: Exception | None, events: list[str]
) -> None:
    book.add(PID, READER, "en", 0)
    server = SlowServer(smtp.ACCEPT_TIMEOUT_S, error)
    notices = NoticeSender(ledger, None, book, server, HEAD, bundle_s=0)
    notices.schedule_check(PID, 1)
    with capture_logs() as logs, trio.move_on_after(86_400):
        await notices._deliver()
    assert (len(server.letters), book.progress()) == (len(events), {PID: 1})
    assert [line["event"] for line in logs] == events


@pytest.mark.parametrize("error", [None, Unavailable("it replied with code 451")], ids=["accepted", "failed"])
async def test_a_code_is_valid_unless_the_slow_server_fails_in_the_end(
    ledger: Any, book: AddressBook, autojump_clock: MockClock, error: Exception | None
) -> None:
    server = SlowServer(smtp.REPLY_TIMEOUT_S, error)
    async with trio.open_nursery() as nursery:
        handler = PreferenceHandler(bytes(16), ledger, book, server, HEAD, nursery)
        with trio.fail_after(REPLY_TIMEOUT_S):
            assert await handler._begin(NoticeRequest(bytes(16), bytes(16), PID, "begin", READER, "en")) is None
    code = "".join(filter(str.isdigit, server.letters[0].text))[: preferences.CODE_DIGITS]
    problem = await handler._confirm(NoticeRequest(bytes(16), bytes(16), PID, "confirm", code, "en"))
    assert (problem, [*book.progress()]) == ((None, [PID]) if error is None else ("code", []))


async def test_each_recovery_code_is_warned_of_once_while_a_notice_waits(
    ledger: Any, book: AddressBook, autojump_clock: MockClock
) -> None:
    state, server = {}, SlowServer(1)

    async def current(key: bytes) -> bytes | None:
        return state.get(key)

    ledger.current = current
    book.add(PID, READER, "en", 0)
    book.advance(PID, 0, time())
    notices = NoticeSender(ledger, None, book, server, HEAD, bundle_s=86_400)
    for due_ms, letters in ((5, 1), (5, 1), (6, 2)):
        code = RecoveryCode(PID, bytes(16), bytes(32), bytes(32), due_ms, 9)
        state[state_keys.desk_recovery(PID)] = encode(DeskRecovery(code))
        notices.warn(PID)
        with trio.move_on_after(60):
            await notices._deliver()
        assert server.letters == [HEAD.warning(READER, "en")] * letters
    ConfirmationCodes(book).end_notices(PID)
    assert not book.warned_of(PID)
