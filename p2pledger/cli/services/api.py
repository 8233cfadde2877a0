"""`p2pledger api`: serve deployed contracts over HTTP, and manage the applications' tokens."""

from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.extras import how_to_install
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from p2pledger.sdk.server.tokens import ApiToken, Permission

_LIBRARIES = ("anycorn", "starlette", "httptools")
_FOLDER = click.option(
    "--folder",
    type=click.Path(file_okay=False, path_type=Path),
    envvar="P2PLEDGER_API_FOLDER",
    help="The folder of the tokens and the journal of calls. [default: api in the home; env: P2PLEDGER_API_FOLDER]",
)


@click.group(cls=CommandGroup)
def token() -> None:
    """Create, list and revoke the tokens of applications. A running server follows each change at once."""


@click.group(cls=CommandGroup, commands=[token])
def api() -> None:
    """Serve deployed contracts over HTTP, to applications in any language."""


@api.command("serve")
@_FOLDER
@click.option("--listen", default="127.0.0.1:7416", show_default=True, metavar="HOST:PORT", help="Where to listen.")
@click.option(
    "--ops-listen",
    default="127.0.0.1:7417",
    show_default=True,
    metavar="HOST:PORT",
    help="The loopback address for health checks and metrics.",
)
@click.option("--certificate", type=FILE, help="A PEM file with the TLS certificate and its key.")
@click.option("--proxied", is_flag=True, help="A proxy on another machine provides TLS, so serve plain HTTP to it.")
@click.option(
    "--timeout",
    "timeout_s",
    type=click.IntRange(1, 600),
    default=45,
    show_default=True,
    metavar="SECONDS",
    help="How long a call waits for its receipt.",
)
@click.option(
    "--journal-days",
    type=click.IntRange(30, 36_500),
    default=90,
    show_default=True,
    metavar="DAYS",
    help="How long a call and its idempotency key are remembered after its receipt.",
)
@with_connection
def serve(
    connection: Connection,
    folder: Path | None,
    listen: str,
    ops_listen: str,
    certificate: Path | None,
    proxied: bool,
    timeout_s: int,
    journal_days: int,
) -> None:
    """Serve calls, rows and events as JSON, after verifying their proofs.

    All applications act as the owner of --wallet, which should be a service identity. SIGTERM stops the server.

    \b
    Example:
      p2pledger api serve --wallet service.wallet --at "City Hospital"
    """
    if missing := [name for name in _LIBRARIES if find_spec(name) is None]:
        raise ConfigError(f"the HTTP API needs {', '.join(missing)}: {how_to_install('gateway')}")
    import trio

    from p2pledger.home.config import Address
    from p2pledger.sdk.server.server import ApiSettings, serve_api
    from p2pledger.sdk.server.tokens import TokenFile
    from p2pledger.sdk.target import Target
    from p2pledger.service.runner import prepare_process

    folder = _folder(connection.session, folder)
    settings = ApiSettings(folder, Address.parse(listen), Address.parse(ops_listen), certificate)
    if not (settings.listen.is_loopback or certificate or proxied):
        raise ConfigError(f"on {listen}, tokens would cross the network unencrypted; add --certificate or --proxied")
    if not is_dir(folder):
        raise ConfigError(f"there is no folder {folder}; 'p2pledger api token create' makes it")
    if not TokenFile(folder).all():
        say("warning: no application has a token; run 'p2pledger api token create'")
    target = Target(
        connection.founding(), connection.nodes(), connection.signer(), timeout_s=timeout_s, journal_days=journal_days
    )
    if connection.wallet_file is None:
        say("warning: the API holds the organisation's own key, which also votes; give it a service's --wallet instead")
    prepare_process()
    trio.run(serve_api, target, settings)


@token.command("create")
@click.argument("application")
@click.option("--contract", "contracts", multiple=True, metavar="NAME", help="A contract to allow. Can be repeated.")
@click.option("--all-contracts", is_flag=True, help="Allow every contract, including future ones.")
@click.option("--read", is_flag=True, help="Allow reading rows and events.")
@click.option("--call", is_flag=True, help="Allow calling actions, and looking up the application's own calls.")
@_FOLDER
@with_session
def create(
    session: CommandContext,
    application: str,
    contracts: tuple[str, ...],
    all_contracts: bool,
    read: bool,
    call: bool,
    folder: Path | None,
) -> None:
    """Create a token for APPLICATION, a name of your choice. The token is shown only now.

    To replace a token, create a second one for the same application, and then revoke the first with --id.

    \b
    Example:
      p2pledger api token create bed-board --contract beds --read --call
    """
    from p2pledger.cli.common.clock import machine_ms
    from p2pledger.sdk.server.tokens import ALL_CONTRACTS, TokenFile

    if all_contracts == bool(contracts):
        raise InvalidInput("use either --contract or --all-contracts")
    allowed: dict[Permission, bool] = {"read": read, "call": call}
    if not any(allowed.values()):
        raise InvalidInput("say what the token may do: --read, --call or both")
    permissions = [name for name, is_allowed in allowed.items() if is_allowed]
    tokens = TokenFile(_folder(session, folder))
    made, secret = tokens.create(application, contracts or [ALL_CONTRACTS], permissions, machine_ms())
    session.show({**_row(made), "token": secret})


@token.command("list")
@_FOLDER
@with_session
def list_tokens(session: CommandContext, folder: Path | None) -> None:
    """List the tokens and what they may do."""
    from p2pledger.sdk.server.tokens import TokenFile

    rows = [*map(_row, TokenFile(_folder(session, folder)).all())]
    session.show_all(rows, ["application", "id", "contracts", "may", "created"])


@token.command("revoke")
@click.argument("application")
@click.option("--id", "token_id", metavar="ID", help="Revoke only the token with this id. [default: all]")
@_FOLDER
@with_session
def revoke(session: CommandContext, application: str, token_id: str | None, folder: Path | None) -> None:
    """Revoke the tokens of APPLICATION. Its event streams deliver nothing more.

    \b
    Example:
      p2pledger api token revoke bed-board
    """
    from p2pledger.sdk.server.tokens import TokenFile

    for one in TokenFile(_folder(session, folder)).revoke(application, token_id):
        say(f"token {one.id} of {one.application} is revoked")


def _folder(session: CommandContext, given: Path | None) -> Path:
    if given is None and not is_dir(session.home):
        raise ConfigError(f"there is no member's home at {session.home}: name the API's own folder with --folder DIR")
    return given or session.home / "api"


def _row(one: "ApiToken") -> dict[str, Any]:
    from p2pledger.client.time_display import moment

    limits = {"contracts": one.contracts, "may": one.permissions}
    return {"application": one.application, "id": one.id, **limits, "created": moment(one.created_ms)}
