"""`p2pledger provisioning`: let the identity provider push its users and groups."""

from functools import partial
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.services.running import OPS_LISTEN, overridden, run_alone
from p2pledger.extras import require_scim_libraries

if TYPE_CHECKING:
    from p2pledger.custodian.service.database import Tables


@click.group(cls=CommandGroup)
def provisioning() -> None:
    """Receive users and groups from an identity provider such as Entra ID or Okta, over SCIM 2.0."""


@provisioning.command("token")
@click.option("--keep-previous", is_flag=True, help="Keep the previous token valid until the next one is issued.")
@with_connection
def token(connection: Connection, keep_previous: bool) -> None:
    """Issue the bearer token for the identity provider. Earlier tokens stop working at once.

    The token is shown only now. Whoever has it can give anybody any role.

    \b
    Example:
      p2pledger provisioning token
    """
    from p2pledger.custodian.staff.pushed import issue_token

    connection.session.show({"token": issue_token(_tables(connection), kept=int(keep_previous))})


@provisioning.command("serve")
@click.option("--listen", default="127.0.0.1:7418", show_default=True, metavar="HOST:PORT", help="Where to listen.")
@click.option(
    "--base",
    metavar="URL",
    help="The URL at which the provider reaches this server. [default: http://HOST:PORT/scim/v2]",
)
@click.option("--certificate", type=FILE, help="A PEM file with the TLS certificate and its key.")
@click.option("--proxied", is_flag=True, help="A proxy on another machine provides TLS, so serve plain HTTP to it.")
@OPS_LISTEN
@with_connection
def serve(connection: Connection, ops_listen: str, **flags: object) -> None:
    """Serve SCIM Users and Groups, and store them for this home's vault service and staff consoles.

    A change is acknowledged once it is on disk. With [scim] in config.toml, the vault service does this.

    \b
    Example:
      p2pledger provisioning serve --base https://scim.city.example/scim/v2
    """
    require_scim_libraries()
    from msgspec.structs import replace

    from p2pledger.custodian.scim.server import require_token, scim_port, serve_scim
    from p2pledger.service.register import Listing

    home = connection.home()
    settings = overridden(home.config.scim, flags)
    scheme = "https" if settings.certificate else "http"
    settings = replace(settings, base=settings.base or f"{scheme}://{settings.listen}/scim/v2")
    scim_port(settings, home.layout.root)
    require_token(_tables(connection))
    listing = Listing("scim", settings.listen, bool(settings.certificate), settings.base, ops_listen)
    run_alone(home, listing, partial(serve_scim, home, settings))


@provisioning.command("reset")
@click.confirmation_option(
    prompt="Pushed users lose access, and deactivated people in the staff list regain it. Go on?"
)
@with_connection
def reset(connection: Connection) -> None:
    """Forget all pushed users and groups, and the token. Use it when you change providers or stop using SCIM.

    Afterwards only the staff list counts, also for people whom the provider had deactivated.

    \b
    Example:
      p2pledger provisioning reset --yes
    """
    from p2pledger.custodian.staff.pushed import PushedStore

    PushedStore().clear(_tables(connection))
    say("all pushed users and groups, and the token, are forgotten")


def _tables(connection: Connection) -> "Tables":
    from p2pledger.custodian.service.database import open_tables

    return open_tables(connection.home(), connection.organisation().custodian)
