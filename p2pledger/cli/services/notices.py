"""`p2pledger portal notices`: e-mail patients who want to know when somebody has asked for their records."""

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.options import require
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.services.running import OPS_LISTEN, overridden, run_alone


@click.group(cls=CommandGroup)
def notices() -> None:
    """Notify patients by e-mail of accesses to their records."""


@notices.command("serve")
@click.option("--smtp", metavar="HOST:PORT", help="The organisation's mail server.")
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
@click.option("--sender", metavar="ADDRESS", help="The sender address of the e-mails.")
@click.option("--pages", "link", metavar="URL", help="The URL of the patient portal, for the link in the e-mails.")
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
@OPS_LISTEN
@with_connection
def serve(connection: Connection, link: str | None, ops_listen: str, **flags: object) -> None:
    """Send e-mail notices until you press Ctrl-C. With [notices] in config.toml, the vault service does this.

    Patients turn notices on in the portal, under "This device". The command needs the organisation's keys. It reads the
    mail server's user name and password from P2PLEDGER_SMTP_USER and P2PLEDGER_SMTP_PASSWORD.

    Several of these services can share a store. All answer patients, and one at a time sends the notices.
    """
    from p2pledger.hospital.derived import portal_url
    from p2pledger.portal.notices.service import NoticeService
    from p2pledger.service.register import Listing
    from p2pledger.service.runner import Service

    home = connection.home()
    server = NoticeService(home, overridden(home.config.notices, flags), link or portal_url(home.config))
    require(server.settings.smtp, "--smtp", "notices.smtp")
    require(server.settings.sender, "--sender", "notices.sender")
    require(server.portal, "--pages", "portal.base")
    server.mail_server()
    nodes, account = connection.nodes(), connection.organisation().account

    async def send(service: Service) -> None:
        async with connection.locator().opened(nodes, account) as ledger:
            await server.serve(lambda: ledger, lambda: account, lambda url: say(f"notices: {url}"), service)

    run_alone(home, Listing("notices", server.settings.listen, ops_listen=ops_listen), send)


@notices.command("end")
@click.argument("pid", type=Hex(16))
@with_connection
def end(connection: Connection, pid: bytes) -> None:
    """Delete the e-mail address of a patient who can no longer do it in the portal."""
    from p2pledger.portal.notices.codes import ConfirmationCodes
    from p2pledger.portal.notices.service import address_book_of

    connection.session.show({"deleted": ConfirmationCodes(address_book_of(connection.home())).end_notices(pid)})
