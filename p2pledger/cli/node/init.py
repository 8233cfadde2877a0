"""`p2pledger node init` and related commands: create a validator's home, its keys and its member card."""

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.chain.genesis import GENESIS_BYTES_MAX
from p2pledger.cli.common.connection import ENTRY_NODE, FILE, address_book_for_node
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    pass

KINDS = ("hospital", "insurer", "agency", "manufacturer", "pharmacy", "research")


@click.command("init")
@click.option("--name", required=True, help="Public name of the organisation, at most 80 characters.")
@click.option("--kind", required=True, type=click.Choice(KINDS), help="The kind of organisation.")
@click.option("--organisation", metavar="HEX", help="The organisation's id, 32 hexadecimal digits. [default: random]")
@click.option(
    "--card",
    "card_path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the member card to this file.",
)
@with_session
def init(session: CommandContext, name: str, kind: str, organisation: str | None, card_path: Path | None) -> None:
    """Create a new member's home and keys, and print its public member card.

    The private keys never leave the home. With --organisation-keys, the organisation's account key and box (encryption)
    key are stored in that folder instead, away from the node.

    \b
    Example:
      p2pledger node init --home city --name "City Hospital" --kind hospital \\
          --card city.json
    """
    from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
    from p2pledger.home.config import AUTO_ERASE, OWN_KEYS
    from p2pledger.home.files import write_new
    from p2pledger.node.genesis.ceremony import card_to_json, init_member

    if organisation is not None and not re.fullmatch(r"[0-9a-fA-F]{32}", organisation):
        raise InvalidInput(f"organisation {organisation!r} is not 32 hexadecimal digits")
    _require_new(card_path, session.home)
    identifier = bytes.fromhex(organisation) if organisation else None
    card = init_member(session.home, name, kind, identifier, session.organisation_keys)
    write_new(session.home / AUTO_ERASE, b"")
    write_new(session.home / DEFAULTS, NEW_DEFAULTS)
    write_new(session.home / OWN_KEYS, b"")
    text = card_to_json(card)
    if card_path is not None:
        write_new(card_path, text.encode())
    click.echo(text, nl=False)
    layout = session.layout()
    say(f"the home of {name} is in {session.home}. Back up {layout.keys} now, and keep the backup offline")
    if layout.office != layout.keys:
        say(f"the organisation's own keys are in {layout.office}. Back them up, too")
    say("next, to found a consortium: send the card above to the member that assembles the genesis")
    say("or, to join one that is running: run 'node join' with its genesis, and send the card to any member")


@click.command("init-replacement")
@click.argument("member_card", metavar="CARD", type=FILE)
@click.option(
    "--card",
    "card_path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the member card to this file.",
)
@with_session
def init_replacement(session: CommandContext, member_card: Path, card_path: Path | None) -> None:
    """Create a new home and card for a member that is replacing its machine or node keys.

    CARD is the member's current card. The organisation's own keys do not change; give their folder with
    --organisation-keys.
    """
    from p2pledger.home.files import read_text, write_new
    from p2pledger.node.genesis.ceremony import card_from_json, card_to_json, init_machine
    from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy

    if session.organisation_keys is None:
        raise InvalidInput(
            "use --organisation-keys to specify the folder with the organisation's account.key and box.key"
        )
    _require_new(card_path, session.home)
    present = card_from_json(read_text(member_card), str(member_card)).card
    text = card_to_json(init_machine(session.home, present, session.organisation_keys))
    mark_as_copy(session.layout().office_tables, BackupMark(0, 0))  # Unless the old one is moved here, it is lost.
    if card_path is not None:
        write_new(card_path, text.encode())
    click.echo(text, nl=False)
    say("next: run 'node join' and 'start' in this home, and then 'member replace' with the card above")
    say(
        "if you run a vault service, move it to this home too, with vault/ and office.db, and run 'member publish' "
        "once the change is made. If its database is on a server, copy store.url instead, and run 'store join'"
    )


@click.command("new-consensus-key")
@click.option(
    "--card",
    "card_path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the member card to this file.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--anyway", is_flag=True, help="Erase the key even if the consortium could not adopt a new one now.")
@with_session
def new_consensus_key(session: CommandContext, card_path: Path | None, yes: bool, anyway: bool) -> None:
    """Replace this home's consensus key, and print the new member card.

    Stop the node first. The old key is erased, so the node cannot vote until the new card is on the chain. If the
    member is still a validator, submit the card with 'member replace', which needs no vote. Otherwise, use 'member
    admit'.

    The command first checks that the other validators can adopt the new key without this node's vote.

    For the other keys, see 'keys rotate' and 'chain threshold-key refresh'.
    """
    from p2pledger.home.files import write_new
    from p2pledger.home.home_lock import exclusive_lock
    from p2pledger.node.genesis.ceremony import card_to_json
    from p2pledger.node.keys.key_erasure import renew_consensus_key
    from p2pledger.node.keys.key_renewal import check_renewal

    home = session.load_home()
    _require_new(card_path)
    if not anyway:
        with exclusive_lock(home.layout.lock):
            check_renewal(home)
    if not yes and not click.confirm(
        "This node will not vote until the members have its new card. Continue?", err=True
    ):
        raise InvalidInput("cancelled; nothing was changed")
    text = card_to_json(renew_consensus_key(home))
    if card_path is not None:
        write_new(card_path, text.encode())
    click.echo(text, nl=False)
    say("next: back up the new key, start the node, and run 'member replace' or 'member admit' with the card above")


def _require_new(card_path: Path | None, new_home: Path | None = None) -> None:
    """Raise InvalidInput if the card could not be written, before any key is made or erased."""
    if card_path is None:
        return
    if os.path.lexists(card_path):
        raise InvalidInput(f"{card_path} already exists and is not overwritten; nothing was changed")
    is_made = new_home is not None and new_home.absolute().is_relative_to(card_path.parent.absolute())
    if not is_made and not os.access(card_path.parent, os.W_OK):
        raise InvalidInput(f"{card_path} cannot be written; nothing was changed")


@click.command("join")
@click.argument("file", metavar="GENESIS", type=FILE)
@ENTRY_NODE
@with_session
def join(session: CommandContext, file: Path, node_texts: tuple[str, ...]) -> None:
    """Install the GENESIS of an existing chain, so that this node can join it.

    The node follows the chain without voting until the members admit it. With --node, it learns the members' names,
    keys and published addresses, and needs no entries in p2p.peers for those that have published theirs.
    """
    from p2pledger.chain.genesis import parse_genesis
    from p2pledger.home.address_book import update_address_book
    from p2pledger.home.files import read_bounded
    from p2pledger.node.genesis.ceremony import install_genesis

    signed = parse_genesis(read_bounded(file, GENESIS_BYTES_MAX))
    book = address_book_for_node(session, file, node_texts)
    founding = install_genesis(session.home, signed, joins=True)
    update_address_book(session.layout().address_book, founding, book)
    session.show({"consortium": founding.genesis.name, "chain": founding.chain})
    if any(one.addresses.p2p for one in book.contacts):
        say("next: send this home's card to a member.")
    else:
        say("next: list the members' addresses under [p2p.peers] in config.toml, and send your card to a member.")
    say("Then run 'p2pledger start'. The node can connect once enough members have agreed to 'member admit'")


@click.command("card")
@with_session
def card(session: CommandContext) -> None:
    """Print this home's member card."""
    from p2pledger.home.files import read_text
    from p2pledger.home.home import existing_home
    from p2pledger.home.layout import Layout
    from p2pledger.node.genesis.ceremony import card_from_json, card_to_json

    path = Layout(existing_home(session.home)).card
    click.echo(card_to_json(card_from_json(read_text(path), str(path))), nl=False)
