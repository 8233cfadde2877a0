"""`p2pledger node init-observer`: create the home of a node that follows the chain without voting."""

import json
import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.chain.genesis import GENESIS_BYTES_MAX
from p2pledger.cli.common.connection import ENTRY_NODE, FILE, address_book_for_node
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.chain.member_names import NamedMember


@click.command("init-observer")
@click.argument("genesis", metavar="GENESIS", type=FILE)
@click.option("--name", required=True, help="The name under which members list the observer, at most 80 characters.")
@click.option(
    "--source",
    "sources",
    multiple=True,
    required=True,
    metavar="MEMBER=HOST:PORT",
    help="A member (name or id) that admits the observer, and its address for observers. Can be repeated.",
)
@ENTRY_NODE
@with_session
def create_observer(
    session: CommandContext, genesis: Path, name: str, sources: tuple[str, ...], node_texts: tuple[str, ...]
) -> None:
    """Create the home of an observer, a node that follows the chain in GENESIS without voting.

    The command prints a line that each source member must add to its config.toml. Give several sources: as long as one
    is honest, nobody can hide blocks from the observer. 'start', 'status' and 'doctor' work as they do for members.

    Add --node if a source joined after the genesis or has replaced its machine.
    """
    from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
    from p2pledger.home.address_book import update_address_book
    from p2pledger.home.files import read_bounded, write_new
    from p2pledger.node.genesis.ceremony import init_observer

    signed = parse_genesis(read_bounded(genesis, GENESIS_BYTES_MAX))
    book = address_book_for_node(session, genesis, node_texts)
    lines = [_setting(source, book.contacts) for source in sources]
    card = init_observer(session.home, name, signed).card
    update_address_book(session.layout().address_book, VerifiedGenesis(signed), book)
    write_new(session.layout().config, "\n".join(["[observers.sources]", *lines, ""]).encode())
    session.load_home()
    click.echo(f"{json.dumps(name, ensure_ascii=False)} = {json.dumps(card.node.hex())}")
    say("next: each source member adds the line above under [observers.admitted] in its config.toml, and runs")
    say("'p2pledger node reload'. Then run 'p2pledger start' here")


def _setting(source: str, members: "Sequence[NamedMember]") -> str:
    """Convert MEMBER=HOST:PORT to a line of config.toml. Raise InvalidInput if it is malformed."""
    from p2pledger.chain.member_names import member_named
    from p2pledger.home.config import Address

    member, _, where = source.rpartition("=")
    if not re.fullmatch("[0-9a-fA-F]{64}", member):
        member = member_named(members, member).name
    try:
        address = Address.parse(where)
    except ConfigError as error:
        raise InvalidInput(f"--source {source!r}: {error}") from error
    return f'{json.dumps(member, ensure_ascii=False)} = "{address}"'
