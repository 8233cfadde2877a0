"""`p2pledger config`: check a member's settings."""

import os
import time
from pathlib import Path

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.extras import require_gateway_libraries
from p2pledger.home.paths import exists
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

    The node may be running, and nothing is changed. The command exits with status 78 if a setting is invalid, or if
    the folders of gateway and portal disagree with config.toml.

    To check the keys and stores as well, run 'p2pledger keys check'; to try the services, run 'p2pledger doctor'.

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
    require_gateway_libraries()
    from p2pledger.service.http.outgoing import read_outgoing

    outgoing = read_outgoing(path)
    if problem := outgoing.problem(time.time()):
        raise ConfigError(problem)
    for warning in outgoing.warnings(os.environ, time.time()):
        say(f"warning: {warning}")


def _check_home(session: CommandContext) -> None:
    from p2pledger.home.config import Config
    from p2pledger.hospital.derived import gateway_folder
    from p2pledger.hospital.services import check_sections

    home, defaults = session.load_home(), Config().flat()
    check_sections(Connection(session, None, (), None, None))
    if home.config.is_hospital or exists(gateway_folder(home)):
        from p2pledger.hospital.folders import differing_rules, disagreements

        if found := [f"{reason}; {remedy}" for reason, remedy in (*disagreements(home), *differing_rules(home))]:
            raise ConfigError(". ".join(found))
    rows = [{"setting": name, "value": one} for name, one in home.config.flat().items() if one != defaults.get(name)]
    session.show_all(rows, ["setting", "value"])
