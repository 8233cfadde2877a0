"""`p2pledger node init` and related commands: create a validator's home, its keys and its member card."""

import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.chain.genesis import GENESIS_BYTES_MAX
from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    pass

KINDS = ("hospital", "insurer", "agency", "manufacturer", "pharmacy", "research")


@click.command("init")
@click.option("--name", required=True, help="Public name of the organisation, at most 80 characters.")
@click.option("--kind", required=True, type=click.Choice(KINDS))
@click.option("--organisation", metavar="HEX", help="Its id, 32 hexadecimal digits. [default: random]")
@click.option("--card", "card_path", type=click.Path(dir_okay=False, path_type=Path), help="Also write the card here.")
@with_session
def init(session: CommandContext, name: str, kind: str, organisation: str | None, card_path: Path | None) -> None:
    """Make a member's keys, which stay in this home, and print its public card.

    With --organisation-keys, the organisation's own two keys are kept outside the node's home.
    """
    from p2pledger.node.genesis.ceremony import card_to_json, init_member
    from p2pledger.node.home.home import write_new

    if organisation is not None and not re.fullmatch(r"[0-9a-fA-F]{32}", organisation):
        raise InvalidInput(f"organisation {organisation!r} is not 32 hexadecimal digits")
    identifier = bytes.fromhex(organisation) if organisation else None
    card = init_member(session.home, name, kind, identifier, session.organisation_keys)
    text = card_to_json(card)
    if card_path is not None:
        write_new(card_path, text.encode())
    click.echo(text, nl=False)
    layout = session.layout()
    say(f"home of {name} is in {session.home}. Back up {layout.keys} now, offline")
    if layout.office != layout.keys:
        say(f"the organisation's own keys are in {layout.office}. Back them up, too")
    say("next: send the card above to the member that assembles the genesis")


@click.command("init-replacement")
@click.argument("member_card", metavar="CARD", type=FILE)
@click.option("--card", "card_path", type=click.Path(dir_okay=False, path_type=Path), help="Also write the card here.")
@with_session
def init_replacement(session: CommandContext, member_card: Path, card_path: Path | None) -> None:
    """Make a new home and card for a member whose machine or node keys are to be replaced. CARD is its present card.

    The organisation's own keys stay what they are: say where they lie with --organisation-keys.
    """
    from p2pledger.node.genesis.ceremony import card_from_json, card_to_json, init_machine
    from p2pledger.node.home.home import read_text, write_new

    if session.organisation_keys is None:
        raise InvalidInput("say with --organisation-keys where the organisation's account.key and box.key lie")
    present = card_from_json(read_text(member_card), str(member_card)).card
    text = card_to_json(init_machine(session.home, present, session.organisation_keys))
    if card_path is not None:
        write_new(card_path, text.encode())
    click.echo(text, nl=False)
    say("next: 'node join' and 'start' in this home; 'member replace' with the card above")


@click.command("new-consensus-key")
@click.option("--card", "card_path", type=click.Path(dir_okay=False, path_type=Path), help="Also write the card here.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_session
def new_consensus_key(session: CommandContext, card_path: Path | None, yes: bool) -> None:
    """Make a new consensus key in this home, whose node is stopped, and print the card that shows it.

    The old key is erased, so that the node votes again only once the members have the card: by 'member replace' if it
    has a seat, and nobody votes on that; else by 'member admit'.
    """
    from p2pledger.node.genesis.ceremony import card_to_json
    from p2pledger.node.home.home import write_new
    from p2pledger.node.keys.key_erasure import renew_consensus_key

    home = session.load_home()
    if not yes and not click.confirm("This node will not vote until the members have its new card. Go on?", err=True):
        raise InvalidInput("nothing was changed")
    text = card_to_json(renew_consensus_key(home))
    if card_path is not None:
        write_new(card_path, text.encode())
    click.echo(text, nl=False)
    say("next: back up the new key, start the node, and 'member replace' or 'member admit' with the card above")


@click.command("join")
@click.argument("file", metavar="GENESIS", type=FILE)
@with_session
def join(session: CommandContext, file: Path) -> None:
    """Let this home follow a chain that was founded without it, as GENESIS has it, until the members admit it."""
    from p2pledger.chain.genesis import parse_genesis
    from p2pledger.node.genesis.ceremony import install_genesis
    from p2pledger.node.home.home import read_bounded

    founding = install_genesis(session.home, parse_genesis(read_bounded(file, GENESIS_BYTES_MAX)), joins=True)
    session.show({"consortium": founding.genesis.name, "chain": founding.chain})
    say("next: name the members' addresses under [p2p.peers] in config.toml, give a member this home's card, and")
    say("'p2pledger start'. The node is let in once enough members have agreed to 'member admit'")


@click.command("card")
@with_session
def card(session: CommandContext) -> None:
    """Print this home's card again."""
    from p2pledger.node.genesis.ceremony import card_from_json, card_to_json
    from p2pledger.node.home.home import Layout, existing_home, read_text

    path = Layout(existing_home(session.home)).card
    click.echo(card_to_json(card_from_json(read_text(path), str(path))), nl=False)
