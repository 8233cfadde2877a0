"""`p2pledger node reload`: apply changed settings to a running node."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import ConfigError

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.network.settings_api import ReloadReply


@click.command()
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    help="Override the log level in config.toml until the next reload or restart.",
)
@with_connection
def reload(connection: Connection, log_level: str | None) -> None:
    """Make the running node reload its config.toml.

    Sending it SIGHUP does the same. The command lists the changed settings, and those that need a restart.

    \b
    Example:
      p2pledger node reload --log-level debug
    """
    from p2pledger.network.settings_api import Reload, ReloadReply

    async def work(ledger: "LedgerClient") -> "ReloadReply":
        return await ledger.ask_unverified(Reload(0, log_level), ReloadReply)  # type: ignore[arg-type]  # click has checked it

    done = connection.ask(connection.home().keys.node, work)
    if done.failure:
        raise ConfigError(f"the settings were not reloaded, so the previous settings stay in effect: {done.failure}")
    connection.session.show({"changed": done.changed, "need_restart": done.pending})
    if done.pending:
        say(
            "restart the node to apply the settings under need_restart. For vault.* settings, restart the vault service"
        )
