"""`p2pledger keys`: show and rotate a home's keys, and back them up on paper."""

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.home.layout import FOUNDING
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import InvalidInput

PURPOSES = {
    "account": "signs transactions and the genesis",
    "consensus": "votes",
    "node": "carries the links",
    "box": "opens what others seal to this member",
}
_NAME = click.argument("name", type=click.Choice([*PURPOSES, FOUNDING]))


@click.group(cls=CommandGroup)
def keys() -> None:
    """Show, back up, restore and rotate a node's keys."""


@keys.command("show")
@with_session
def show(session: CommandContext) -> None:
    """Show this home's public keys.

    \b
    Example:
      p2pledger keys show
    """
    import os

    from p2pledger.home.config import load_config
    from p2pledger.home.home import load_node_keys, load_organisation_keys, load_seed
    from p2pledger.primitives.crypto import SigningKey

    layout = session.layout()
    is_without_node = bool(load_config(layout.config, os.environ).vault.own_node)
    own, node = load_organisation_keys(layout), session.load_home().keys if is_without_node else load_node_keys(layout)
    account = SigningKey(load_seed(layout.account_present)).public
    public = {
        "account": account,
        "consensus": node.consensus.public,
        "node": node.node.public,
        "box": own.box.public,
    }
    rows = [{"key": name, "public": public[name], "use": PURPOSES[name]} for name in public]
    if account != own.account.public:
        rows.append({"key": FOUNDING, "public": own.account.public, "use": "is in the genesis; signs nothing now"})
    session.show_all(rows, ["key", "public", "use"])


@keys.command("phrase")
@_NAME
@with_session
def phrase(session: CommandContext, name: str) -> None:
    """Show the 24 words from which a key can be restored.

    Write them on paper; never photograph or e-mail them. After 'keys rotate', you need the words of both 'account' and
    'founding-account'.

    \b
    Example:
      p2pledger keys phrase consensus
    """
    from p2pledger.home.home import load_seed
    from p2pledger.wallet.phrase import phrase_of

    layout = session.layout()
    path = layout.account_present if name == "account" else layout.key("account" if name == FOUNDING else name)
    session.show({"key": name, "phrase": phrase_of(load_seed(path))})


@keys.command("restore")
@_NAME
@with_connection
def restore(connection: Connection, name: str) -> None:
    """Restore a missing key from its 24 words.

    If you have used 'keys rotate', restore 'account' last, because a node must confirm that it is the current key.
    """
    from p2pledger.home.files import read_text
    from p2pledger.hospital.key_restore import restore_key
    from p2pledger.node.genesis.ceremony import card_from_json
    from p2pledger.wallet.phrase import secret_of

    session = connection.session
    layout = session.layout()
    card = card_from_json(read_text(layout.card), str(layout.card)).card
    public, path = restore_key(
        connection, layout, card, name, secret_of(click.prompt("Phrase", hide_input=True, err=True))
    )
    session.show({"key": name, "public": public, "file": path})
    say("next: p2pledger keys check")


@keys.command("to-token")
@with_session
def to_token(session: CommandContext) -> None:
    """Move the consensus key into the PKCS#11 token named in config.toml, and erase its file.

    Stop the node first.
    """
    import os

    from p2pledger.home.config import load_config
    from p2pledger.home.home import load_seed
    from p2pledger.home.home_lock import exclusive_lock
    from p2pledger.home.hsm import move_key
    from p2pledger.primitives.crypto import SigningKey

    layout = session.layout()
    signer = load_config(layout.config, os.environ).signer
    if not signer.module:
        raise InvalidInput(
            "set signer.module and signer.token in config.toml first: they select the token that receives the key"
        )
    with exclusive_lock(layout.lock):
        move_key(layout, signer, SigningKey(load_seed(layout.key("consensus"))))
    session.show({"token": signer.token, "key": signer.label})


@keys.command("next")
@with_session
def make_next(session: CommandContext) -> None:
    """Create the organisation's next account key, for 'keys rotate' or 'member rekey'."""
    import secrets

    from p2pledger.home.files import create_private
    from p2pledger.home.home import load_organisation_keys, load_seed
    from p2pledger.primitives.crypto import SigningKey

    layout = session.layout()
    box = load_organisation_keys(layout).box.public
    if not exists(layout.account_next):
        create_private(layout.account_next, secrets.token_bytes(32).hex().encode() + b"\n")
    account = SigningKey(load_seed(layout.account_next)).public
    session.show({"account": account, "box": box, "file": layout.account_next})
    say(
        "next: run 'keys rotate'. If the current key was stolen, ask another member to run 'member rekey' with these "
        "two keys instead"
    )


@keys.command("rotate")
@with_connection
def rotate(connection: Connection) -> None:
    """Replace the organisation's account key with the one from 'keys next'.

    If the command is interrupted, run it again; it notices when the chain already has the new key. The original key
    stays in the home, because the genesis refers to it.

    If the key was stolen, the other members replace it with 'member rekey'. For the other keys, see 'node
    new-consensus-key' and 'chain threshold-key refresh'.
    """
    from p2pledger.hospital.key_rotation import rotate_account_key

    coming, height = rotate_account_key(connection)
    connection.session.show(
        {"account": coming.public, "height": height, "file": connection.session.layout().account_now}
    )
    say("the old key is no longer valid. Back up the new one: 'keys phrase account'")


@keys.command("check")
@with_session
def check(session: CommandContext) -> None:
    """Run the checks that 'start' runs: keys, certificate, genesis, settings, disk and stores.

    \b
    Example:
      p2pledger keys check
    """
    from p2pledger.node.home.damage import GLANCE_S, require_sound_stores
    from p2pledger.node.home.stores import check_stores

    home = session.load_home()
    if not home.config.vault.own_node:
        require_sound_stores(home, GLANCE_S)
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
