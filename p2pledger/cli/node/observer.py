"""`p2pledger node init-observer`: the home of a node that follows the chain without a vote."""

import json
import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.chain.genesis import GENESIS_BYTES_MAX
from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.chain.member_names import NamedMember


@click.command("init-observer")
@click.argument("genesis", metavar="GENESIS", type=FILE)
@click.option("--name", required=True, help="What its members are to call it, at most 80 characters.")
@click.option(
    "--source",
    "sources",
    multiple=True,
    required=True,
    metavar="MEMBER=HOST:PORT",
    help="A member that lets it in, by name or id, and where it serves observers; repeat.",
)
@with_session
def create_observer(session: CommandContext, genesis: Path, name: str, sources: tuple[str, ...]) -> None:
    """Make a home for an observer of the chain that GENESIS founds, and print the line that lets it in.

    Name several members, of whom one at least is honest: then nobody can hide the chain from it.
    """
    from p2pledger.chain.genesis import parse_genesis
    from p2pledger.node.genesis.ceremony import init_observer
    from p2pledger.node.home.home import read_bounded, write_new

    signed = parse_genesis(read_bounded(genesis, GENESIS_BYTES_MAX))
    lines = [_setting(source, signed.genesis.cards) for source in sources]
    card = init_observer(session.home, name, signed).card
    write_new(session.layout().config, "\n".join(["[observers.sources]", *lines, ""]).encode())
    session.load_home()
    click.echo(f"{json.dumps(name, ensure_ascii=False)} = {json.dumps(card.node.hex())}")
    say("next: these members write the line above under [observers.admitted] in their config.toml and run 'p2pledger")
    say("reload'. Then run 'p2pledger start' here")


def _setting(source: str, members: "Sequence[NamedMember]") -> str:
    """MEMBER=HOST:PORT as a line of the settings; raises InvalidInput, before anything is made."""
    from p2pledger.chain.member_names import member_named
    from p2pledger.node.config import Address

    member, _, where = source.rpartition("=")
    if not re.fullmatch("[0-9a-fA-F]{64}", member):
        member = member_named(members, member).name
    try:
        address = Address.parse(where)
    except ConfigError as error:
        raise InvalidInput(f"--source {source!r}: {error}") from error
    return f'{json.dumps(member, ensure_ascii=False)} = "{address}"'
