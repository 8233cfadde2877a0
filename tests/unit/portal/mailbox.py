"""A real mail server on this machine, which keeps what it gets."""

import asyncio
import re
import ssl
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from email import message_from_bytes, policy
from email.message import EmailMessage
from pathlib import Path
from queue import Queue
from threading import Event, Thread
from typing import Any

from aiosmtpd.smtp import SMTP, AuthResult

from p2pledger.home.config import Address
from tests.unit.service.http.test_http_server import own_certificate

LOGIN = ("pages", "open sesame")
UNKNOWN = "nobody@example.org"
PATIENCE_S = 90


class Mailbox:
    """With TLS it demands `LOGIN`. It refuses `UNKNOWN` and quotes it, as servers do."""

    def __init__(self, loop: asyncio.AbstractEventLoop, security: str, folder: Path) -> None:
        self.letters: Queue[EmailMessage] = Queue()
        self.accepting = Event()
        """While this is clear, the server keeps each message but withholds its reply."""
        self.accepting.set()
        self.address = Address("127.0.0.1", 0)
        self.certificate = folder / "mail.pem"
        self.certificate.write_bytes(own_certificate())
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(self.certificate)
        self._loop, self._security = loop, security

    def start(self) -> None:
        """Again at the same port."""
        tls = self._tls if self._security == "tls" else None
        self._server = self._done(self._loop.create_server(self._session, *self.address, ssl=tls))
        self.address = Address(*self._server.sockets[0].getsockname())

    def stop(self) -> None:
        async def closed() -> None:
            self._server.close()

        self._done(closed())

    def next(self) -> EmailMessage:
        return self.letters.get(timeout=PATIENCE_S)

    def code(self) -> str:
        (code,) = re.findall(r"\b\d{6}\b", self.next().get_content())
        return code

    def _done(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(PATIENCE_S)

    def _session(self) -> SMTP:
        is_upgraded = self._security == "starttls"
        return SMTP(
            self,
            hostname="mail.example.org",
            tls_context=self._tls if is_upgraded else None,
            require_starttls=is_upgraded,
            auth_require_tls=self._security != "tls",
            authenticator=self._judge,
            loop=self._loop,
        )

    def _judge(self, _server: Any, _session: Any, _envelope: Any, _mechanism: str, given: Any) -> AuthResult:
        return AuthResult(success=(given.login.decode(), given.password.decode()) == LOGIN, handled=False)

    async def handle_RCPT(self, _server: Any, session: Any, envelope: Any, reader: str, _options: Any) -> str:
        if self._security != "none" and not session.authenticated:
            return "530 log in first"
        if reader == UNKNOWN:
            return f"550 <{reader}> is not known"
        envelope.rcpt_tos.append(reader)
        return "250 OK"

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        letter = message_from_bytes(envelope.content, policy=policy.default)
        if envelope.rcpt_tos != [letter["To"]]:
            return "554 the envelope names others than the letter"
        self.letters.put(letter)
        await asyncio.to_thread(self.accepting.wait)
        return "250 OK"


@contextmanager
def running_mailbox(security: str, folder: Path) -> Iterator[Mailbox]:
    loop = asyncio.new_event_loop()
    thread = Thread(target=loop.run_forever, daemon=True)
    thread.start()
    mailbox = Mailbox(loop, security, folder)
    mailbox.start()
    try:
        yield mailbox
    finally:
        mailbox.accepting.set()
        mailbox.stop()
        asyncio.run_coroutine_threadsafe(_sessions_end(), loop).result(PATIENCE_S)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _sessions_end() -> None:
    sessions = asyncio.all_tasks() - {asyncio.current_task()}
    for session in sessions:
        session.cancel()
    await asyncio.gather(*sessions, return_exceptions=True)
