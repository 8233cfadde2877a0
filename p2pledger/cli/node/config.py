"""`p2pledger config`: check a member's settings."""

import os
import time
from pathlib import Path

import click

from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import ConfigError


@click.group(cls=CommandGroup)
def config() -> None:
    """Check a member's settings. To check a gateway's settings, use 'p2pledger gateway check'."""


@config.command()
@click.option(
    "--outgoing",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Instead, check the proxy and the client certificate in this file for 'portal serve --outgoing'.",
)
@with_session
def check(session: CommandContext, outgoing: Path | None) -> None:
    """Check config.toml and the P2PLEDGER_* variables, and list the settings that differ from their defaults.

    The node may be running, and nothing is changed. The command exits with status 78 if a setting is invalid. To check
    the keys and stores as well, run 'p2pledger keys check'; to try the vault's bucket, run 'p2pledger doctor'.

    \b
    Example:
      p2pledger config check --home /var/lib/p2pledger
    """
    if outgoing is None:
        _check_home(session)
    else:
        _check_outgoing(outgoing)
    say("the settings are valid")


def _check_outgoing(path: Path) -> None:
    from p2pledger.cli.services.gateway import require_gateway_libraries

    require_gateway_libraries()
    from p2pledger.http.outgoing import read_outgoing

    outgoing = read_outgoing(path)
    if problem := outgoing.problem(time.time()):
        raise ConfigError(problem)
    for warning in outgoing.warnings(os.environ, time.time()):
        say(f"warning: {warning}")


def _check_home(session: CommandContext) -> None:
    from msgspec import to_builtins

    from p2pledger.custodian.adt.settings import load_guards
    from p2pledger.custodian.daemon import failover_replicas_of, gateways_of
    from p2pledger.node.config import Config
    from p2pledger.node.home.home import Home

    home = Home.load(session.home, os.environ)
    defaults = to_builtins(Config())
    if home.config.adt != Config().adt:
        load_guards(home.config.adt, home.layout.root)
    failover_replicas_of(home)
    gateways_of("vault.gateways", home.config.vault.gateways)
    gateways_of("vault.partners", home.config.vault.partners)
    rows = [
        {"setting": f"{section}.{key}", "value": value}
        for section, values in to_builtins(home.config).items()
        for key, value in values.items()
        if value != defaults[section][key]
    ]
    session.show_all(rows, ["setting", "value"])
