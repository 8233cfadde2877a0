"""`p2pledger wallet guardian`: people who together can give a patient a new key, or freeze a stolen one."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, cards_in, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import DurationValue, Hex, Instant
from p2pledger.cli.identities.guardianship import (
    describe_guardianship,
    guarded_places,
    place_row,
    read_file,
    submit_anonymously,
    write_file,
)
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import Code, InvalidInput, Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import Receipt
    from p2pledger.wallet.guardians import GuardianAppointment, GuardianApproval, GuardianCard
    from p2pledger.wallet.identities import OpenAs, RegisteredIdentity

FOLDER = click.Path(file_okay=False, path_type=Path)
_TO = click.option("--to", "target", type=FILE, required=True, help="Write the result to this file.")
_STATUS = ["organisation", "pid", "needed", "delay", "change", "recovery", "vetoes", "frozen"]


@click.group(cls=CommandGroup)
def guardian() -> None:
    """Choose recovery guardians, or act as one.

    Recovery guardians are people who together can replace your lost wallet or freeze a stolen key. You run 'invite' for
    each of them, each runs 'accept', and you finish with 'set'.
    """


@guardian.command("invite")
@_TO
@with_connection
def invite(connection: Connection, target: Path) -> None:
    """As a patient, write an invitation for one guardian.

    Each guardian needs a separate invitation. It covers every organisation where you are registered as a patient, or
    only the one in --at.
    """
    from p2pledger.wallet import guardians

    found = _patient_identities(connection)
    invitation = guardians.invite([one.persona for one in found], connection.founding().chain)
    write_file(target, invitation.dump())
    connection.session.show({"invitation": target, "places": len(found)})
    say("give it to one guardian, who runs: p2pledger wallet guardian accept INVITATION --wallet FILE --to FILE")


@guardian.command("accept")
@click.argument("invitation", type=FILE)
@_TO
@with_connection
def accept(connection: Connection, invitation: Path, target: Path) -> None:
    """As a guardian, accept INVITATION.

    You can use any wallet; it does not have to be registered.
    """
    from p2pledger.wallet import guardians

    read = read_file(guardians.Invitation, invitation, connection)
    acceptance = guardians.accept(read, connection.wallet())
    write_file(target, acceptance.dump())
    connection.session.show({"acceptance": target, "places": len(acceptance.places)})
    say("give it back to the patient, and keep your wallet's 24 words on paper")


@guardian.command("set")
@click.argument("acceptances", type=FILE, nargs=-1, required=True)
@click.option(
    "--needed", "threshold", type=click.IntRange(2, 16), required=True, help="How many guardians must approve."
)
@click.option(
    "--delay",
    "delay_ms",
    type=DurationValue(),
    default="3d",
    show_default=True,
    help="How long you have to veto a recovery.",
)
@click.option("--cards", "folder", type=FOLDER, required=True, help="Write the guardian cards to this new folder.")
@click.option(
    "--without-boxes",
    is_flag=True,
    help="Do not back up your decryption keys. A recovered wallet then cannot decrypt old records.",
)
@with_connection
def set_(
    connection: Connection,
    acceptances: tuple[Path, ...],
    threshold: int,
    delay_ms: int,
    folder: Path,
    without_boxes: bool,
) -> None:
    """As a patient, appoint the guardians who sent you ACCEPTANCES.

    This applies at all your organisations at once. Your first guardians take effect immediately; later changes take
    effect after the delay. Run this again after 'wallet rotate', or a recovered wallet will decrypt only the records
    from before the rotation.
    """
    from p2pledger.wallet import guardians
    from p2pledger.wallet.recoveries import Terms, name_everywhere

    read = [read_file(guardians.Acceptance, path, connection) for path in acceptances]
    found, held = _patient_identities(connection), connection.wallet()
    terms = Terms(threshold, delay_ms, has_escrow=not without_boxes)

    async def prepare(open_as: "OpenAs") -> "list[GuardianAppointment]":
        return await name_everywhere(open_as, held, found, read, terms)

    named = connection.ask_as_many(prepare)
    cards, spare = guardians.cards_of(named, connection.founding().chain)
    _write_cards(folder, [path.stem for path in acceptances], cards, spare)

    async def send(open_as: "OpenAs") -> list[dict[str, Any]]:
        rows = []
        for one in named:
            async with open_as(one.persona.signing) as ledger:
                receipt = await ledger.submit(one.operation)
            rows.append({**place_row(connection, one.persona.organisation, one.persona.did), **_since(receipt)})
        return rows

    connection.session.show_all(connection.ask_as_many(send), ["organisation", "pid", "height", "from"])
    say(f"give each guardian their card from {folder}, and {folder / 'copy.card'} to your custodians")


@guardian.command("store-card")
@click.argument("card", type=FILE)
@with_connection
def store_card(connection: Connection, card: Path) -> None:
    """As a custodian, store the spare copy of a patient's guardian card (copy.card).

    The patient needs it for a wallet recovery if all the guardians lose their cards. 'spare-card' hands it out.
    """
    from p2pledger.wallet import guardians

    organisation = connection.home().card.organisation
    kept = cards_in(connection).keep(read_file(guardians.GuardianCard, card, connection), organisation)
    connection.session.show_all([{"card": card.absolute(), "pid": pid} for pid in kept], ["card", "pid"])


@guardian.command("spare-card")
@click.argument("pid", type=Hex(16))
@click.option("--to", "target", type=FILE, help="Write the card to this file.")
@click.option("--delete", is_flag=True, help="Delete the stored copy.")
@with_connection
def spare_card(connection: Connection, pid: bytes, target: Path | None, delete: bool) -> None:
    """As a custodian, hand out or delete the spare copy of the guardian card of patient PID.

    \b
    Example:
      p2pledger wallet guardian spare-card $PID --to copy.card
    """
    from p2pledger.home.files import write_new

    if target is None and not delete:
        raise InvalidInput("say what to do with the card: --to FILE, --delete, or both")
    cards = cards_in(connection)
    if (data := cards.of(pid)) is None:
        raise Rejected(Code.E_NOT_FOUND, f"no guardian card of patient {pid.hex()} is stored here")
    if target is not None:
        write_new(target, data, 0o600)
    if delete:
        cards.delete(pid)
    connection.session.show({"pid": pid, "card": target, "deleted": delete})


@guardian.command("approve")
@click.argument("request", type=FILE)
@click.argument("card", type=FILE)
@click.option(
    "--yes", is_flag=True, help="Do not ask for confirmation, because you have already spoken with the person."
)
@_TO
@with_connection
def approve(connection: Connection, request: Path, card: Path, yes: bool, target: Path) -> None:
    """As a guardian, approve the new keys in REQUEST, using your guardian CARD.

    Speak with the person first, to make sure that the request is really theirs.
    """
    from p2pledger.wallet import guardians

    asked = read_file(guardians.RecoveryRequest, request, connection)
    own = read_file(guardians.GuardianCard, card, connection)
    approval = guardians.approve_request(asked, own, connection.wallet())
    say(
        f"the request is for new keys at {counted(len(asked.places), 'organisation')}. The person must read this word "
        f"to you: {asked.word}"
    )
    if not yes and not click.confirm("Have you spoken with the person, and did they read this word?", err=True):
        raise InvalidInput(
            "nothing was approved. Call the person on a number that you already know, ask them to read the word to "
            "you, and then run this command again"
        )
    write_file(target, approval.dump())
    connection.session.show({"approval": target, "word": asked.word, "places": len(approval.places)})
    say("give it to the person, who runs: p2pledger wallet recovery start REQUEST APPROVAL...")


@guardian.command("freeze")
@click.argument("card", type=FILE)
@click.option(
    "--until", "until_ms", type=Instant(is_end=True), help="When the freeze ends. The first guardian sets this."
)
@click.option(
    "--with",
    "others",
    type=FILE,
    multiple=True,
    metavar="APPROVAL",
    help="Another guardian's approval. Can be repeated.",
)
@click.option("--end", is_flag=True, help="Lift a freeze early. --until must give that freeze's end.")
@click.option("--to", "target", type=FILE, help="Write your approval to this file, for the next guardian.")
@with_connection
def freeze(
    connection: Connection, card: Path, until_ms: int | None, others: tuple[Path, ...], end: bool, target: Path | None
) -> None:
    """As a guardian, freeze a patient's stolen key.

    A frozen key cannot grant consents or replace itself. From protocol version 4 on, it cannot lift a block or a
    restriction either. Existing consents stay in force, and the patient can still veto a recovery.

    The first guardian sets --until and writes an approval with --to. The next guardian passes that file with --with.
    Once enough guardians have signed, the command submits the freeze.
    """
    from p2pledger.wallet import guardians

    own = read_file(guardians.GuardianCard, card, connection)
    before = [read_file(guardians.GuardianApproval, path, connection) for path in others]
    if before and until_ms is None:
        until_ms, end = before[0].until_ms, before[0].kind == "unfreeze"
    if until_ms is None:
        raise InvalidInput(
            "give the end of the freeze, as in --until 2026-12-24T00:00:00Z, or pass another guardian's approval "
            "with --with"
        )
    approval = guardians.approve_freeze(own, connection.wallet(), until_ms, is_end=end)
    files = [*before, approval]
    signers = {place.guardian for file in files for place in file.places if place.pid == own.places[0].pid}
    if target is not None:
        write_file(target, approval.dump())
    if len(signers) < own.threshold:
        if target is None:
            raise InvalidInput(
                f"{len(signers)} of {own.threshold} guardians have signed. Use --to FILE to write your approval for "
                "the next guardian"
            )
        connection.session.show({"approval": target, "signed": len(signers), "needed": own.threshold})
        say("give it to the next guardian, who runs: p2pledger wallet guardian freeze CARD --with APPROVAL")
        return
    connection.session.show_all(_send_freeze(connection, own, files), ["organisation", "pid", "height", "until"])


@guardian.command("status")
@click.argument("card", type=FILE, required=False)
@with_connection
def status(connection: Connection, card: Path | None) -> None:
    """Show the guardians, wallet recoveries and key freezes of the wallet's owner.

    As a guardian, pass your guardian CARD to see the patient's instead.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.wallet import guardians

    now = now_ms()
    if card is None:
        rows = [
            {**place_row(connection, organisation, pid), **describe_guardianship(found, now)}
            for organisation, pid, found in guarded_places(connection)
        ]
    else:
        own, held = read_file(guardians.GuardianCard, card, connection), connection.wallet()

        async def work(open_as: "OpenAs") -> list[dict[str, Any]]:
            rows = []
            for place in own.places:
                async with open_as(guardians.guardian_key(place, held)) as ledger:
                    found = await ledger.guardian_status(place.pid, place.salt)
                rows.append(
                    {**place_row(connection, place.organisation, place.pid), **describe_guardianship(found, now)}
                )
            return rows

        rows = connection.ask_as_many(work)
    connection.session.show_all(rows, _STATUS)
    if not rows:
        say("you have no guardians yet. Next: p2pledger wallet guardian invite --to FILE, for each guardian")


# Shared with `p2pledger wallet recovery` and `p2pledger erase`


def _send_freeze(connection: Connection, card: "GuardianCard", files: "list[GuardianApproval]") -> list[dict[str, Any]]:
    from p2pledger.wallet import guardians

    receipts = submit_anonymously(connection, *(guardians.freezing(place.pid, files) for place in card.places))
    return [
        {
            **place_row(connection, place.organisation, place.pid),
            "height": receipt.executed.receipt.height,
            "until": moment(files[0].until_ms) if files[0].kind == "freeze" else "ended",
        }
        for place, receipt in zip(card.places, receipts, strict=True)
    ]


def _patient_identities(connection: Connection) -> "list[RegisteredIdentity]":
    """Return the identities under which the wallet's owner is a patient. Raise Rejected(E_NOT_FOUND) if none."""
    from p2pledger.wallet.identities import known

    held, places = connection.wallet(), connection.places()

    async def work(open_as: "OpenAs") -> "list[RegisteredIdentity]":
        return await known(open_as, held, await places(open_as, held))

    found = [one for one in connection.ask_as_many(work) if one.kind == "patient"]
    if not found:
        where = connection.at or "any organisation"
        raise Rejected(
            Code.E_NOT_FOUND, f"the wallet's owner is not a patient at {where}. Register with 'identity register' first"
        )
    return found


def _since(receipt: "Receipt") -> dict[str, Any]:
    from p2pledger.health.identity.guardians import GuardiansChanged
    from p2pledger.wallet.consents import events_of

    changed = next(event for event in events_of(receipt.executed) if isinstance(event, GuardiansChanged))
    return {"height": receipt.executed.receipt.height, "from": moment(changed.from_ms)}


def _write_cards(folder: Path, names: list[str], cards: "list[GuardianCard]", spare: "GuardianCard") -> None:
    """Write each guardian's card, named after their acceptance. Raise InvalidInput if the folder already exists."""
    from p2pledger.home.files import sync_folder

    if len(set(names)) < len(names) or "copy" in names:
        raise InvalidInput(
            "the acceptances need different file names, and none may be called 'copy', because the cards are named "
            "after them"
        )
    try:
        folder.mkdir(mode=0o700, parents=True)
    except FileExistsError as error:
        raise InvalidInput(f"{folder} already exists; choose another folder for --cards") from error
    sync_folder(folder.parent)
    for name, card in zip(names, cards, strict=True):
        write_file(folder / f"{name}.card", card.dump())
    write_file(folder / "copy.card", spare.dump())
