"""`p2pledger wallet`: manage the one secret from which a person's identity at each organisation is derived."""

import json
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.plurals import counted
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.wallet.identities import OpenAs, RegisteredIdentity
    from p2pledger.wallet.keyring import Wallet

_KNOWN = ["organisation", "kind", "id", "account"]
_SUBCOMMANDS = {
    "guardian": "identities.guardian:guardian",
    "recovery": "identities.recovery:recovery",
    "claim": "identities.wallet_claim:claim",
    "desk-recovery": "identities.wallet_claim:desk_recovery",
    "separate": "identities.wallet_claim:separate",
    "follow": "identities.wallet_follow:follow",
    "consents": "identities.wallet_views:consents",
    "log": "identities.wallet_views:log",
    "revoke": "identities.wallet_views:revoke",
    "who": "identities.wallet_views:who",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def wallet() -> None:
    """Create, use, back up and recover a person's wallet.

    A wallet is a file with one secret. It gives its owner a separate id and separate keys at each organisation.
    """


@wallet.command("init")
@click.argument("file", type=FILE, envvar="P2PLEDGER_WALLET")
@click.option(
    "--no-passphrase", is_flag=True, help="Do not encrypt the file. Only its permissions (0600) then protect it."
)
@with_session
def init(session: CommandContext, file: Path, no_passphrase: bool) -> None:
    """Create a wallet in FILE, encrypted with a passphrase.

    \b
    Example:
      p2pledger wallet init alice.wallet
    """
    from p2pledger.wallet.keyring import Wallet

    Wallet.create(file, None if no_passphrase else _new_passphrase())
    session.show({"wallet": file, "sealed": not no_passphrase})
    say(f"write its 24 words on paper now: p2pledger wallet phrase {file}")
    say(f"then: p2pledger identity register --wallet {file} --organisation NAME")
    say(f"or, if a hospital has given you a code: p2pledger wallet claim --wallet {file}")


@wallet.command("phrase")
@click.argument("file", type=FILE, envvar="P2PLEDGER_WALLET")
@with_session
def phrase(session: CommandContext, file: Path) -> None:
    """Show the 24 words from which the wallet in FILE can be restored.

    Write them on paper. Anyone who reads them controls the wallet.
    """
    from p2pledger.cli.common.output import ask_passphrase
    from p2pledger.wallet.keyring import Wallet

    held = Wallet.load(file, ask_passphrase)
    session.show({"phrase": held.phrase})
    if held.pending is not None:
        say(
            "these are the old words, because a rotation is not finished. 'wallet rotate' shows the new words and "
            "finishes it"
        )


@wallet.command("restore")
@click.argument("file", type=FILE)
@click.option(
    "--former",
    "n_former",
    type=click.IntRange(0, 64),
    default=0,
    help="Number of older phrases to enter, from before rotations.",
)
@click.option(
    "--no-passphrase", is_flag=True, help="Do not encrypt the file. Only its permissions (0600) then protect it."
)
@click.option("--offline", is_flag=True, help="Do not look up the owner on the chain.")
@with_connection
def restore(connection: Connection, file: Path, n_former: int, no_passphrase: bool, offline: bool) -> None:
    """Restore a wallet from its 24 words, and look up its owner on the chain.

    The words are read from the terminal or from stdin, newest phrase first. Older phrases are needed to decrypt records
    from before a rotation.

    \b
    Example:
      p2pledger wallet restore alice.wallet
    """
    from p2pledger.wallet.identities import recognised, with_later_members
    from p2pledger.wallet.keyring import Wallet, create_wallet

    names = ["Phrase", *(f"Former phrase {number}" for number in range(1, n_former + 1))]
    words = [click.prompt(name, hide_input=True, err=True) for name in names]
    restored = Wallet.of_phrases(*words)
    passphrase = None if no_passphrase else _new_passphrase()
    found: list[RegisteredIdentity] = []
    if not offline:
        organisations = [card.organisation for card in connection.founders()]

        async def work(open_as: "OpenAs") -> "tuple[Wallet, list[RegisteredIdentity]]":
            return await recognised(open_as, restored, await with_later_members(open_as, restored, organisations))

        restored, found = connection.ask_as_many(work)
    create_wallet(file, restored, passphrase)
    connection.session.show_all(known_rows(connection, found), _KNOWN)
    if offline:
        say(f"restored into {file}. Because of --offline, the owner was not looked up on the chain")
    elif not found:
        say("the chain does not know these keys: they were never registered, or a newer phrase has replaced them")
    elif restored.pending is not None:
        say(f"a rotation is not finished. Next: p2pledger wallet rotate --wallet {file}")
    else:
        say(f"restored into {file}, known at {counted(len(found), 'organisation')}")


@wallet.command("rotate")
@click.option("--yes", is_flag=True, help="Do not ask whether you have written down the new words.")
@with_connection
def rotate(connection: Connection, yes: bool) -> None:
    """Replace the wallet's secret, and its keys at every organisation.

    The owner's ids do not change. If the command is interrupted, run it again to continue. Keep the old words too,
    because they decrypt the records that were encrypted to the old keys.
    """
    from p2pledger.wallet.identities import rotate as rotate_everywhere
    from p2pledger.wallet.identities import with_later_members
    from p2pledger.wallet.phrase import phrase_of

    file = connection.wallet_to_change()
    is_new = file.wallet.pending is None
    file = file.keep(file.wallet.rotating())
    pending = file.wallet.pending
    assert pending is not None
    say(
        "continuing a rotation that was not finished"
        if not is_new
        else "the wallet has a new secret, which is not in use yet"
    )
    say(f"write its words on paper: {phrase_of(pending)}")
    if not yes and not click.confirm("Have you written the new words on paper?", err=True):
        raise InvalidInput("nothing was rotated. Run the command again when you have written down the words")
    organisations = [card.organisation for card in connection.founders()]

    async def work(open_as: "OpenAs") -> list[dict[str, Any]]:
        rows = []
        async for step in rotate_everywhere(
            open_as, file, await with_later_members(open_as, file.wallet, organisations)
        ):
            height = None if step.receipt is None else step.receipt.executed.receipt.height
            rows += [{**row, "height": height} for row in known_rows(connection, [step.known])]
        return rows

    connection.session.show_all(connection.ask_as_many(work), [*_KNOWN, "height"])
    say(
        f"the old keys are invalid from these heights on. {file.path} has the new keys, and can still decrypt old "
        "records"
    )


@wallet.command("show")
@with_connection
def show(connection: Connection) -> None:
    """Show the owner's id and public keys at each organisation in the genesis."""
    held = connection.wallet()
    rows = []
    for card in connection.founders():
        persona = held.at(card.organisation)
        rows.append(
            {"organisation": card.name, "id": persona.did, "account": persona.account, "box": persona.box.public}
        )
    connection.session.show_all(rows, ["organisation", "id", "account", "box"])


@wallet.command("card")
@click.option("--organisation", metavar="NAME", help="The custodian. The same as --at.")
@with_connection
def card(connection: Connection, organisation: str | None) -> None:
    """Print the patient card to give to a custodian, with your id and public keys."""
    from p2pledger.wallet.patient_cards import PATIENT_CARD

    persona = replace(connection, at=organisation or connection.at).persona()
    document = {
        "format": PATIENT_CARD,
        "organisation": persona.organisation.hex(),
        "pid": persona.did.hex(),
        "account": persona.account.hex(),
        "box": persona.box.public.hex(),
    }
    click.echo(json.dumps(document, indent=1))


def known_rows(connection: Connection, found: "list[RegisteredIdentity]") -> list[dict[str, Any]]:
    """Return a row for each organisation where the wallet's owner is registered."""
    from p2pledger.records.audit import words

    cards = connection.members()
    return [
        {
            "organisation": words.organisation(one.persona.organisation, cards),
            "kind": one.kind,
            "id": one.persona.did,
            "account": one.persona.account,
        }
        for one in found
    ]


def _new_passphrase() -> str:
    return str(click.prompt("Passphrase", hide_input=True, confirmation_prompt=True, err=True))


__getattr__ = names_of(__name__)
