"""Run the notice service, in the vault service's process or in one of its own."""

import os
import re
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

import trio

from p2pledger.client.feed import Notice, open_feed
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.database import custodian_of, server_of
from p2pledger.health.wire.feed_api import Cursor
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.home.hospital_settings import NoticesSection
from p2pledger.portal.notices.addresses import AddressBook, notices_location
from p2pledger.portal.notices.messages import Letterhead
from p2pledger.portal.notices.old_addresses import open_addresses
from p2pledger.portal.notices.preferences import PreferenceHandler
from p2pledger.portal.notices.sender import NoticeSender
from p2pledger.portal.notices.server import notices_app
from p2pledger.portal.notices.smtp import MailServer
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.service import port_config, serve_http
from p2pledger.service.runner import Service

USER, PASSWORD = "P2PLEDGER_SMTP_USER", "P2PLEDGER_SMTP_PASSWORD"
_FOLLOW_EVERY_S = 1.0


def address_book_of(home: Home) -> AddressBook:
    """Open the store of patients' e-mail addresses. Blocks, and raises ConfigError or StoreError."""
    return open_addresses(notices_location(home.layout.root, server_of(home)), custodian_of(home))


@dataclass(frozen=True, slots=True)
class NoticeService:
    """A home's notice service."""

    home: Home
    settings: NoticesSection
    portal: str
    """The URL for the link in the e-mails."""

    def mail_server(self) -> MailServer:
        """Check the settings, and return the mail server. Raises ConfigError."""
        settings = self.settings
        if not Address.parse(settings.listen).is_loopback:
            raise ConfigError(
                f"notices.listen (--listen) {settings.listen} would carry e-mail addresses unencrypted. Listen on "
                "127.0.0.1, behind an HTTPS proxy"
            )
        if not re.fullmatch(r"https?://[!-~]{1,500}", self.portal):
            raise ConfigError(f"portal.base (--pages) {self.portal!r} is not an http or https URL")
        authorities = self.home.layout.root / settings.authorities if settings.authorities else None
        return MailServer(Address.parse(settings.smtp), settings.security, settings.sender, _login(), authorities)

    async def serve(
        self,
        ledger: Callable[[], LedgerClient],
        account: Callable[[], SigningKey],
        started: Callable[[str], object],
        service: Service,
    ) -> None:
        """Answer patients and send notices. `ledger` and `account` follow a rotation of the organisation's key."""
        server, head = self.mail_server(), Letterhead(self.home.card.name, self.portal)
        book = await trio.to_thread.run_sync(address_book_of, self.home)

        def feed(start: Cursor) -> AbstractAsyncContextManager[AsyncIterator[Notice]]:
            now = ledger()
            return open_feed(now.founding, now.nodes, account(), ["access", "recovery"], start, epochs=now.epochs)

        async def follow_key() -> None:
            sender.ledger = handler.ledger = ledger()

        async with service.tasks() as nursery:
            sender = NoticeSender(ledger(), feed, book, server, head, self.settings.bundle_s)
            handler = PreferenceHandler(self.home.card.organisation, ledger(), book, server, head, nursery)
            started(await serve_http(service, notices_app(handler), port_config(self.settings.listen)))
            service.every("notices' key", _FOLLOW_EVERY_S, follow_key)
            nursery.start_soon(sender.run)
            await service.until_stopped()


def _login() -> tuple[str, str] | None:
    user, password = os.environ.get(USER, ""), os.environ.get(PASSWORD, "")
    if bool(user) != bool(password):
        raise ConfigError(f"set both {USER} and {PASSWORD}, or neither")
    return (user, password) if user else None
