"""`p2pledger keys`: what lies in keys/, and its backup on paper."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.chain.genesis import Card
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.primitives.crypto import SigningKey

PURPOSES = {
    "account": "signs transactions and the genesis",
    "consensus": "votes",
    "node": "carries the links",
    "box": "opens what others seal to this member",
}
FOUNDING = "founding-account"
"""The account key of the card. The home needs it also after 'keys rotate', which gives "account" to another one."""
_NAME = click.argument("name", type=click.Choice([*PURPOSES, FOUNDING]))


@click.group(cls=CommandGroup)
def keys() -> None:
    """Show, back up, restore and check the keys of a home."""


@keys.command("show")
@with_session
def show(session: CommandContext) -> None:
    """Show the public halves of this home's keys."""
    from p2pledger.node.home.home import load_node_keys, load_organisation_keys, load_seed
    from p2pledger.primitives.crypto import SigningKey

    layout = session.layout()
    own, node = load_organisation_keys(layout), load_node_keys(layout)
    account = SigningKey(load_seed(layout.account_present)).public
    public = {
        "account": account,
        "consensus": node.consensus.public,
        "node": node.node.public,
        "box": own.box.public,
    }
    rows = [{"key": name, "public": public[name], "use": PURPOSES[name]} for name in public]
    if account != own.account.public:
        rows.append({"key": FOUNDING, "public": own.account.public, "use": "stands in the genesis; signs nothing now"})
    session.show_all(rows, ["key", "public", "use"])


@keys.command("phrase")
@_NAME
@with_session
def phrase(session: CommandContext, name: str) -> None:
    """Show the 24 words that restore the key NAME. Write them on paper; never photograph or mail them.

    After 'keys rotate' the home needs the words of 'account' and of 'founding-account'.
    """
    from p2pledger.node.home.home import load_seed
    from p2pledger.wallet.phrase import phrase_of

    layout = session.layout()
    path = layout.account_present if name == "account" else layout.key("account" if name == FOUNDING else name)
    session.show({"key": name, "phrase": phrase_of(load_seed(path))})


@keys.command("restore")
@_NAME
@with_connection
def restore(connection: Connection, name: str) -> None:
    """Restore the missing key NAME from its 24 words.

    After 'keys rotate', restore 'account' last: a node must confirm that it is the present key.
    """
    from p2pledger.node.genesis.ceremony import card_from_json
    from p2pledger.node.home.home import read_text
    from p2pledger.primitives.crypto import BoxKey, SigningKey
    from p2pledger.storage.files import create_private
    from p2pledger.wallet.phrase import secret_of

    session = connection.session
    layout = session.layout()
    card = card_from_json(read_text(layout.card), str(layout.card)).card
    expected = {
        "account": card.account,
        FOUNDING: card.account,
        "consensus": card.validator,
        "node": card.node,
        "box": card.box,
    }[name]
    seed = secret_of(click.prompt("Phrase", hide_input=True, err=True))
    if len(seed) != 32:
        raise InvalidInput("a key's backup phrase has 24 words")
    public = BoxKey(seed).public if name == "box" else SigningKey(seed).public
    path = layout.key("account" if name == FOUNDING else name)
    if public != expected:
        if name != "account" or not path.exists() or not _is_present(connection, card, SigningKey(seed)):
            raise InvalidInput(f"these words are of key {public.hex()}; the card's {name} key is {expected.hex()}")
        path = layout.account_now
    create_private(path, seed.hex().encode() + b"\n")
    session.show({"key": name, "public": public, "file": path})
    say("next: p2pledger keys check")


def _is_present(connection: Connection, card: "Card", account: "SigningKey") -> bool:
    """Whether the chain has this account key for the member; raises Unavailable where no node says so."""
    from p2pledger.cli.governance.tx import account_of

    say("these are not the words of the card's key; asking the chain for the key that replaced it")

    async def work(ledger: "LedgerClient") -> bool:
        return (await ledger.standing()).role == "organisation" and await account_of(ledger, card) == account.public

    return connection.ask(account, work)


@keys.command("to-token")
@with_session
def to_token(session: CommandContext) -> None:
    """Put a stopped node's consensus key into the PKCS#11 token that the settings name, and erase its file."""
    import os

    from p2pledger.node.config import load_config
    from p2pledger.node.home.home import load_seed
    from p2pledger.node.keys.hsm import move_key
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.storage.home_lock import exclusive_lock

    layout = session.layout()
    signer = load_config(layout.config, os.environ).signer
    if not signer.module:
        raise InvalidInput("set signer.module and signer.token first: they say where the key goes")
    with exclusive_lock(layout.lock):
        move_key(layout, signer, SigningKey(load_seed(layout.key("consensus"))))
    session.show({"token": signer.token, "key": signer.label})


@keys.command("next")
@with_session
def make_next(session: CommandContext) -> None:
    """Make the organisation's next account key, for 'keys rotate' or 'member rekey'."""
    import secrets

    from p2pledger.node.home.home import load_organisation_keys, load_seed
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.storage.files import create_private

    layout = session.layout()
    box = load_organisation_keys(layout).box.public
    if not layout.account_next.exists():
        create_private(layout.account_next, secrets.token_bytes(32).hex().encode() + b"\n")
    account = SigningKey(load_seed(layout.account_next)).public
    session.show({"account": account, "box": box, "file": layout.account_next})
    say("next: 'keys rotate'. If the present key was stolen, another member runs 'member rekey' with these two")


@keys.command("rotate")
@with_connection
def rotate(connection: Connection) -> None:
    """Replace the organisation's account key with that of 'keys next'.

    After an interruption do it again; where the chain has the next key already, the home follows. The card's key stays
    in the home: the genesis names it.
    """
    from p2pledger.health.identity.membership import OrganisationKeyRotate
    from p2pledger.node.home.home import load_seed
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.primitives.ids import AccountKey
    from p2pledger.storage.files import sync_folder

    layout = connection.home().layout
    if not layout.account_next.exists():
        raise InvalidInput("there is no next key. Make one with 'keys next', and back it up")
    coming = SigningKey(load_seed(layout.account_next))
    organisation = connection.organisation()
    operation = OrganisationKeyRotate(AccountKey(coming.public), organisation.custodian.box.public)

    async def stands(ledger: "LedgerClient") -> bool:
        return (await ledger.standing()).role == "organisation"

    async def work(ledger: "LedgerClient") -> int:
        return (await ledger.submit(operation, cosigners=[coming])).executed.receipt.height

    height = None if connection.ask(coming, stands) else connection.ask(organisation.account, work)
    layout.account_next.replace(layout.account_now)
    sync_folder(layout.office)
    connection.session.show({"account": coming.public, "height": height, "file": layout.account_now})
    say("the old key is no longer valid. Back up the new one: 'keys phrase account'")


@keys.command("check")
@with_session
def check(session: CommandContext) -> None:
    """Make every check that `start` makes: keys, certificate, genesis, settings, disk and stores."""
    from p2pledger.node.home.stores import check_stores

    home = session.load_home()
    check_stores(home)
    session.show(
        {
            "home": home.layout.root,
            "member": home.card.name,
            "organisation": home.card.organisation,
            "chain": home.founding.chain,
            "members": len(home.founding.genesis.cards),
            "peers": len(home.peers()),
            "organisation's keys": home.layout.office if home.organisation_keys else "elsewhere; the node does without",
        }
    )
    say("all checks passed")
