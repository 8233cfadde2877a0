"""`p2pledger portal notices`: e-mail patients who want to know when somebody has asked for their records."""

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.primitives.errors import ConfigError

if TYPE_CHECKING:
    from p2pledger.portal.notices.addresses import AddressBook
    from p2pledger.portal.notices.messages import Letterhead
    from p2pledger.portal.notices.smtp import MailServer, Security

USER, PASSWORD = "P2PLEDGER_SMTP_USER", "P2PLEDGER_SMTP_PASSWORD"


@click.group(cls=CommandGroup)
def notices() -> None:
    """Notify patients by e-mail of accesses to their records."""


@notices.command("serve")
@click.option("--smtp", required=True, metavar="HOST:PORT", help="The organisation's mail server.")
@click.option(
    "--smtp-security",
    "security",
    type=click.Choice(["starttls", "tls", "none"]),
    default="starttls",
    show_default=True,
    help="How to encrypt the connection. Use 'none' only for a mail server on this machine.",
)
@click.option(
    "--smtp-ca", "authorities", type=FILE, help="Trust the CA certificates in this file instead of the system's."
)
@click.option("--sender", required=True, metavar="ADDRESS", help="The sender address of the e-mails.")
@click.option(
    "--pages", "link", required=True, metavar="URL", help="The URL of the patient portal, for the link in the e-mails."
)
@click.option(
    "--bundle-seconds",
    "bundle_s",
    type=click.IntRange(1, 86_400),
    default=900,
    show_default=True,
    help="Send each patient at most one notice in this many seconds.",
)
@click.option(
    "--listen",
    default="127.0.0.1:7429",
    show_default=True,
    help="The address to listen on. Pass it to 'portal serve --notices'.",
)
@with_connection
def serve(
    connection: Connection,
    smtp: str,
    security: "Security",
    authorities: Path | None,
    sender: str,
    link: str,
    bundle_s: int,
    listen: str,
) -> None:
    """Send e-mail notices until you press Ctrl-C.

    Patients turn notices on in the portal, under "This device". The command needs the organisation's keys. It reads the
    mail server's user name and password from P2PLEDGER_SMTP_USER and P2PLEDGER_SMTP_PASSWORD.

    Several of these services can share a store. All answer patients, and one at a time sends the notices.
    """
    from p2pledger.node.config import Address
    from p2pledger.node.monitoring.logs import configure_logs
    from p2pledger.portal.notices.messages import Letterhead
    from p2pledger.portal.notices.smtp import MailServer

    if not Address.parse(listen).is_loopback:
        raise ConfigError(
            f"--listen {listen} would carry e-mail addresses unencrypted. Listen on 127.0.0.1, behind an HTTPS proxy"
        )
    if not re.fullmatch(r"https?://[!-~]{1,500}", link):
        raise ConfigError(f"--pages {link!r} is not an http or https URL")
    server = MailServer(Address.parse(smtp), security, sender, _login(), authorities)
    home = connection.home()
    configure_logs(home.config.node.log_level, home.config.node.log_format)
    _run(connection, server, Letterhead(home.card.name, link), bundle_s, listen)


@notices.command("end")
@click.argument("pid", type=Hex(16))
@with_connection
def end(connection: Connection, pid: bytes) -> None:
    """Delete the e-mail address of a patient who can no longer do it in the portal."""
    from p2pledger.portal.notices.codes import ConfirmationCodes

    connection.session.show({"deleted": ConfirmationCodes(_book(connection)).end_notices(pid)})


def _run(connection: Connection, server: "MailServer", head: "Letterhead", bundle_s: int, listen: str) -> None:
    from functools import partial

    import trio

    from p2pledger.cli.services.signals import cancel_on_sigterm
    from p2pledger.client.feed import open_feed
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.portal.app import serve_portal
    from p2pledger.portal.notices.preferences import PreferenceHandler
    from p2pledger.portal.notices.sender import NoticeSender
    from p2pledger.portal.notices.server import notices_app

    keys, book = connection.organisation(), _book(connection)

    async def work(ledger: LedgerClient) -> None:
        feed = partial(
            open_feed, ledger.founding, ledger.nodes, keys.account, ["access", "recovery"], epochs=ledger.epochs
        )
        sender = NoticeSender(ledger, feed, book, server, head, bundle_s)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cancel_on_sigterm, nursery.cancel_scope)
            desk = PreferenceHandler(keys.organisation, ledger, book, server, head, nursery)
            (address, *_) = await nursery.start(serve_portal, notices_app(desk), listen)
            say(f"notices: {address}")
            await sender.run()

    connection.ask(keys.account, work)


def _book(connection: Connection) -> "AddressBook":
    from p2pledger.custodian.service.database import server_of
    from p2pledger.portal.notices.addresses import notices_location
    from p2pledger.portal.notices.old_addresses import open_addresses

    home = connection.home()
    return open_addresses(notices_location(home.layout.root, server_of(home)), connection.organisation().custodian)


def _login() -> tuple[str, str] | None:
    user, password = os.environ.get(USER, ""), os.environ.get(PASSWORD, "")
    if bool(user) != bool(password):
        raise ConfigError(f"set both {USER} and {PASSWORD}, or neither")
    return (user, password) if user else None
