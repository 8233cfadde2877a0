"""The parts of notices that need no node. tests/processes/browser/test_notices.py has them all together."""

import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import httpx2
import pytest
import trio
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.health.i18n import LANGUAGES
from p2pledger.home.config import Address
from p2pledger.portal.app import serve_portal
from p2pledger.portal.notices.addresses import AddressBook, Addressee, notices_location
from p2pledger.portal.notices.codes import ConfirmationCodes
from p2pledger.portal.notices.messages import Letterhead
from p2pledger.portal.notices.old_addresses import open_addresses
from p2pledger.portal.notices.preferences import NOTICE_REQUEST_BYTES_MAX
from p2pledger.portal.notices.rate_limit import WindowRateLimiter
from p2pledger.portal.notices.relay import REQUESTS_PER_MINUTE, forwarding_route
from p2pledger.portal.notices.smtp import MailServer, RecipientRefused, is_mail_address
from p2pledger.primitives.errors import ConfigError, StoreError, Unavailable
from p2pledger.service.http.websocket import forwarded_visitor_of
from p2pledger.wallet.keyring import Custodian
from tests.unit.portal.mailbox import LOGIN, UNKNOWN, Mailbox, running_mailbox

HEAD = Letterhead("Spital Zürich", "https://pages.example.org/")
SENDER, READER = "notices@example.org", "pat+ledger@example.org"
NOTICE = HEAD.notice(READER, "fr")
CUSTODIAN, PID = Custodian.of_box_seed(bytes(16), bytes(32)), b"p" * 16


def book_in(home: Path, custodian: Custodian = CUSTODIAN) -> AddressBook:
    return open_addresses(notices_location(home, None), custodian)


def server_of(mailbox: Mailbox, security: str) -> MailServer:
    return MailServer(mailbox.address, security, SENDER, None if security == "none" else LOGIN, mailbox.certificate)


@pytest.mark.parametrize("security", ["starttls", "tls", "none"])
async def test_a_letter_arrives_as_it_was_written(security: str, tmp_path: Path) -> None:
    with running_mailbox(security, tmp_path) as mailbox:
        await server_of(mailbox, security).send(NOTICE)
    letter = mailbox.letters.get_nowait()
    assert (letter["From"], letter["To"], letter["Subject"]) == (SENDER, READER, NOTICE.subject)
    assert letter.get_content().splitlines() == NOTICE.text.splitlines()
    assert letter["Content-Language"] == "fr"


@pytest.mark.parametrize(
    ("offered", "change", "said"),
    [
        ("none", {"security": "starttls"}, "STARTTLS"),
        ("starttls", {"authorities": None}, "certificate verify failed"),
        ("tls", {"authorities": None}, "certificate verify failed"),
        ("starttls", {"login": (LOGIN[0], "guessed")}, "user or password"),
    ],
)
async def test_nothing_goes_to_a_server_that_is_not_as_agreed(
    offered: str, change: dict, said: str, tmp_path: Path
) -> None:
    with running_mailbox(offered, tmp_path) as mailbox, pytest.raises(Unavailable, match=said):
        await replace(server_of(mailbox, offered), **change).send(NOTICE)
    assert mailbox.letters.empty()


async def test_a_refusal_does_not_name_the_reader(tmp_path: Path) -> None:
    with running_mailbox("none", tmp_path) as mailbox, pytest.raises(RecipientRefused, match="550") as error:
        await server_of(mailbox, "none").send(HEAD.notice(UNKNOWN, "en"))
    assert UNKNOWN not in str(error.value) and error.value.__context__ is None


def test_addresses_leave_this_machine_only_encrypted() -> None:
    """Both are refused before any connection."""
    with pytest.raises(ConfigError, match="starttls or tls"):
        MailServer(Address("mail.example.org", 25), "none", SENDER)
    with pytest.raises(ConfigError, match="https"):
        forwarding_route("http://notices.example.org", forwarded_visitor_of)


@pytest.mark.parametrize(
    "text",
    [
        *("", "pat", "pat@example", "pat@example.org\n", "pat@example.org\r\nBcc: x@example.org", "zoë@example.org"),
        *("a@example.org,b@example.org", "Pat <pat@example.org>", "a%b@example.org", "=?utf-8?q?a?=@example.org"),
        "a" * 250 + "@example.org",
    ],
    ids=lambda text: repr(text[:30]),
)
def test_only_one_plain_address_is_an_address(text: str) -> None:
    assert is_mail_address(READER) and not is_mail_address(text)


def test_each_language_has_its_own_letters() -> None:
    codes = {HEAD.code(READER, language, "012345").text for language in LANGUAGES}
    notices = {HEAD.notice(READER, language).text for language in LANGUAGES}
    assert len(codes) == len(notices) == len(LANGUAGES)
    assert all("012345" in text for text in codes) and all(HEAD.portal_url in text for text in notices)


def test_an_address_is_kept_encrypted_and_leaves_nothing_behind(tmp_path: Path) -> None:
    book = book_in(tmp_path)
    codes, file, ciphertexts = ConfirmationCodes(book), book.store.location.file, set()
    for address, line in (("old@example.org", 3), (READER, 9), ("unconfirmed@example.org", None)):
        if line is None:
            codes.keep(PID, codes.new(address, "it", "123456"))
        else:
            book.add(PID, address, "it", line)
        with closing(sqlite3.connect(file)) as database:
            ciphertexts |= {value for (value,) in database.execute("SELECT value FROM entries")}
    assert [*tmp_path.iterdir()] == [file] and file.stat().st_mode & 0o077 == 0
    assert (len(ciphertexts), sum(one in file.read_bytes() for one in ciphertexts)) == (3, 2)
    assert b"example.org" not in file.read_bytes()
    with pytest.raises(StoreError):
        book_in(tmp_path, Custodian.of_box_seed(bytes(16), b"x" * 32)).progress()
    assert book_in(tmp_path).get(PID) == Addressee(READER, "it", 3, 0)
    assert codes.end_notices(PID)
    book.advance(PID, 10, 1.0)
    assert book.progress() == {}
    assert [*tmp_path.iterdir()] == [file] and not any(one[24:40] in file.read_bytes() for one in ciphertexts)


def test_an_allowance_is_of_one_and_comes_back() -> None:
    allowance = WindowRateLimiter(2, 60.0)
    assert [allowance.take("a", now) for now in (0, 1, 2)] == [True, True, False]
    assert allowance.take("b", 3)
    assert [allowance.take("a", now) for now in (59, 60)] == [False, True]


async def test_the_pages_pass_on_short_requests_and_limit_each_visitor(nursery: trio.Nursery) -> None:
    async def echo(request: Request) -> Response:
        return Response(await request.body(), 403)

    behind = Starlette(routes=[Route("/notices", echo, methods=["POST"])])
    (address,) = await nursery.start(serve_portal, behind, "127.0.0.1:0")
    transport = httpx2.ASGITransport(Starlette(routes=[forwarding_route(address, forwarded_visitor_of)]))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:

        async def post(visitor: str, body: bytes) -> httpx2.Response:
            return await client.post("/notices", content=body, headers={"x-forwarded-for": visitor})

        answers = [await post("one", bytes(NOTICE_REQUEST_BYTES_MAX + 1)) for _ in range(REQUESTS_PER_MINUTE + 1)]
        other = await post("another", b"wish")
    assert [answer.status_code for answer in answers] == [413] * REQUESTS_PER_MINUTE + [429]
    assert (other.status_code, other.content, other.headers["cache-control"]) == (403, b"wish", "no-store")
