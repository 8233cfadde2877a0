"""Two notice services on one store. The ledger is a dictionary, and the mail server a list."""

from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import httpx2
import pytest
import trio
from msgspec.structs import replace
from structlog.testing import capture_logs

from p2pledger.portal.notices import preferences, sender
from p2pledger.portal.notices.challenges import CHALLENGE_S, Challenges
from p2pledger.portal.notices.codes import CODE_S, CODES_PER_DAY, GUESSES_MAX, ConfirmationCodes
from p2pledger.portal.notices.preferences import NoticeRequest, PreferenceHandler, SignedNoticeRequest
from p2pledger.portal.notices.sender import NoticeSender
from p2pledger.portal.notices.server import notices_app
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes
from p2pledger.primitives.errors import Code
from tests.support.custodian.database_probes import raw_bytes, unreachable
from tests.unit.portal.test_notices import HEAD, PID, READER, book_in

KEY, CHAIN, OTHER = SigningKey(bytes(32)), bytes(32), b"o" * 16
OFF = {"address": None, "unconfirmed": None, "problem": None}


class Hospital:
    """The ledger and the mail server, and the services that use them."""

    def __init__(self, folder, nursery):
        self.folder, self.nursery, self.lines, self.letters = folder, nursery, {}, []
        self.founding, self.books = SimpleNamespace(chain=CHAIN), [book_in(folder), book_in(folder)]
        self.after_sending = lambda: None
        self.services = [self._service(book) for book in self.books]

    def _service(self, book):
        app = notices_app(PreferenceHandler(bytes(16), self, book, self, HEAD, self.nursery))
        return httpx2.AsyncClient(transport=httpx2.ASGITransport(app), base_url="http://notices")

    async def current(self, _key):
        return None

    async def status(self):
        return SimpleNamespace(executed=0)

    async def send(self, letter):
        self.letters.append(letter)
        self.after_sending()

    async def signed(self, action, text="", pid=PID):
        challenge = bytes.fromhex((await self.services[0].get("/notices")).json()["challenge"])
        request = NoticeRequest(bytes(16), challenge, pid, action, text, "en")
        return encode(SignedNoticeRequest(request, KEY.sign(signed_bytes(Domain.NOTICE_WISH, CHAIN, encode(request)))))

    async def post(self, at, body):
        return await self.services[at % 2].post("/notices", content=body)

    async def ask(self, at, *request):
        return (await self.post(at, await self.signed(*request))).json()

    def code(self):
        return "".join(filter(str.isdigit, self.letters.pop().text))[: preferences.CODE_DIGITS]

    async def start_sender(self, at, task_status):
        with trio.CancelScope() as scope:
            task_status.started(scope)
            await NoticeSender(self, silent_feed, self.books[at], self, HEAD, bundle_s=0).run()


@asynccontextmanager
async def silent_feed(_start):
    yield trio.open_memory_channel(0)[1]


async def until(condition):
    with trio.fail_after(120):
        while not condition():
            await trio.to_thread.run_sync(int)


@pytest.fixture
async def hospital(each_database, tmp_path, nursery, monkeypatch):
    async def log_length(ledger, pid):
        return ledger.lines.get(pid, 0)

    async def key_of(*_):
        return KEY.public

    for module in (sender, preferences):
        monkeypatch.setattr(module, "log_length", log_length)
    monkeypatch.setattr(PreferenceHandler, "_key_of", key_of)
    monkeypatch.setattr(sender, "NEW_ADDRESSES_S", 0.01)
    monkeypatch.setattr(sender, "RETRY_FIRST_S", 0.01)
    return Hospital(tmp_path, nursery)


async def test_each_step_works_at_either_service_and_the_database_sees_nothing(hospital):
    assert await hospital.ask(1, "begin", READER) == {**OFF, "unconfirmed": READER}
    code, raw = hospital.code(), raw_bytes(hospital.books[0].store)
    assert await hospital.ask(0, "confirm", code) == {**OFF, "address": READER}
    raw += raw_bytes(hospital.books[0].store)
    assert b"unconfirmed addresses" in raw and not any(one in raw for one in (b"example.org", PID))
    assert (await hospital.ask(1, "confirm", code))["problem"] == "code"
    assert await hospital.ask(1, "end") == await hospital.ask(0, "show") == OFF


async def test_a_request_that_reaches_both_services_at_once_counts_once(hospital):
    body, answers = await hospital.signed("show"), []

    async def post(at):
        answers.append((await hospital.post(at, body)).json())

    async with trio.open_nursery() as nursery:
        for at in range(4):
            nursery.start_soon(post, at)
    assert sorted(answers, key=len) == [*[{"code": Code.E_NONCE}] * 3, OFF]


async def test_the_limits_on_codes_and_guesses_hold_for_both_services_together(hospital):
    for at in range(CODES_PER_DAY):
        await hospital.ask(at, "begin", READER)
    assert (await hospital.ask(1, "begin", "sam@example.org"))["problem"] == "often"
    assert (await hospital.ask(0, "begin", READER.upper(), OTHER))["problem"] == "often"
    for at in range(GUESSES_MAX):
        await hospital.ask(at, "confirm", "wrong")
    assert await hospital.ask(1, "confirm", hospital.code()) == {**OFF, "problem": "code"}


def test_challenges_and_codes_expire_and_a_challenge_cannot_be_made_up(tmp_path, monkeypatch):
    book = book_in(tmp_path)
    challenges, codes, now_ms = Challenges(book.store), ConfirmationCodes(book), book.store.now_ms()
    challenge, waiting = challenges.issue(), codes.new(READER, "en", "123456")
    assert challenges.is_current(challenge) and not challenges.is_current(b"\xff" + challenge[1:])
    codes.keep(PID, waiting)
    assert not codes.withdraw(PID, replace(waiting, code="654321")) and codes.awaited(PID) == waiting
    monkeypatch.setattr(book.store, "now_ms", lambda: now_ms + (CHALLENGE_S + CODE_S) * 1000)
    assert not challenges.is_current(challenge) and not codes.confirm(PID, "123456", 0)


async def test_without_the_database_patients_are_told_to_try_later(hospital):
    hospital.books[0].add(PID, READER, "en", 0)
    with unreachable():
        for action in ("show", "begin", "confirm", "end"):
            answer = await hospital.post(1, await hospital.signed(action, READER))
            assert answer.status_code == 503 and "try again later" in answer.text
        assert [(await hospital.services[0].get(path)).status_code for path in ("/livez", "/readyz")] == [200, 503]
    assert (await hospital.services[0].get("/readyz")).status_code == 200
    assert await hospital.ask(1, "show") == {**OFF, "address": READER} and not hospital.letters


async def test_one_sender_works_and_the_other_takes_over_without_losing_a_notice(hospital):
    book = hospital.books[1]
    with capture_logs() as logs:
        first = await hospital.nursery.start(partial(hospital.start_sender, 0))
        await until(lambda: logs)
        await hospital.nursery.start(partial(hospital.start_sender, 1))
        hospital.lines[PID] = 1
        book.add(PID, READER, "en", 0)  # Through the service that is not sending.
        await until(lambda: len(logs) == 2)
        hospital.lines[PID] = 2
        first.cancel()
        await until(lambda: len(logs) == 4)
    assert [line["event"] for line in logs] == ["notice_sender_started", "notice_sent"] * 2
    assert (len(hospital.letters), book.progress()) == (2, {PID: 2})


async def test_a_notice_is_not_sent_again_because_the_database_failed_just_after_it(hospital):
    book, outage = hospital.books[0], unreachable()
    book.add(PID, READER, "en", 0)
    hospital.lines[PID], hospital.after_sending = 1, outage.__enter__
    with capture_logs() as logs:
        await hospital.nursery.start(partial(hospital.start_sender, 0))
        await until(lambda: "store_failed" in [line["event"] for line in logs])
        outage.__exit__(None, None, None)
    hospital.lines[OTHER], hospital.after_sending = 1, lambda: None
    book.add(OTHER, "sam@example.org", "en", 0)
    await until(lambda: book.progress() == {PID: 1, OTHER: 1})
    assert [one.recipient for one in hospital.letters] == [READER, "sam@example.org"]
