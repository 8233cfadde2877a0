"""`p2pledger wallet recovery`: replace a lost wallet, with the approval of the guardians and after a delay."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import current_account, write_draft
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import DurationValue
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
    from p2pledger.client.guardian_status import GuardianStatus
    from p2pledger.health.identity.guardian_state import RecoveryStart
    from p2pledger.wallet.guardians import RecoveryRequest
    from p2pledger.wallet.identities import OpenAs

_FIRST = 1
"""The nonce of the transaction that starts a recovery, which is always the new key's first."""


@click.group(cls=CommandGroup)
def recovery() -> None:
    """Replace a lost wallet with the help of your guardians, or veto a recovery.

    Create a new wallet and run 'request'. When enough guardians have approved it, run 'start'. After the delay, run
    'finalize' and then 'open'.
    """


@recovery.command("request")
@click.argument("card", type=FILE)
@click.option(
    "--for",
    "span_ms",
    type=DurationValue(),
    default="30d",
    show_default=True,
    help="How long the guardians' approvals stay valid.",
)
@click.option("--to", "target", type=FILE, required=True, help="Write the request for the guardians to this file.")
@with_connection
def request(connection: Connection, card: Path, span_ms: int, target: Path) -> None:
    """Write a request that asks your guardians to approve the new --wallet.

    CARD is any guardian's card, or the custodian's copy.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.wallet import guardians

    read = read_file(guardians.GuardianCard, card, connection)
    file = connection.wallet_to_change()
    asked, wallet = guardians.ask(read, file.wallet, now_ms() + span_ms)
    write_file(target, asked.dump())
    file.keep(wallet)
    connection.session.show({"request": target, "word": asked.word, "needed": f"{read.threshold} of {read.guardians}"})
    say(f"give it to at least {read.threshold} guardians. When they call you, read them this word: {asked.word}")


@recovery.command("start")
@click.argument("request_file", metavar="REQUEST", type=FILE)
@click.argument("approvals", metavar="APPROVAL...", type=FILE, nargs=-1, required=True)
@click.option(
    "--beyond-veto",
    is_flag=True,
    help="After two vetoes, start a recovery that cannot be vetoed. Needs one extra guardian and the custodian.",
)
@click.option("--to", "target", type=FILE, help="With --beyond-veto: write the draft to this file. [default: stdout]")
@with_connection
def start(
    connection: Connection, request_file: Path, approvals: tuple[Path, ...], beyond_veto: bool, target: Path | None
) -> None:
    """Start the recovery with the new --wallet and the guardians' approvals.

    This begins the delay, during which the old wallet can veto the recovery.
    """
    from p2pledger.wallet import guardians
    from p2pledger.wallet.recoveries import start_at

    asked = read_file(guardians.RecoveryRequest, request_file, connection)
    files = [read_file(guardians.GuardianApproval, path, connection) for path in approvals]
    places = [place for place in asked.places if connection.at is None or place.organisation == _at(connection)]
    operations = [guardians.start_recovery(place, asked, files, is_beyond_veto=beyond_veto) for place in places]
    if beyond_veto:
        _draft_beyond_veto(connection, asked, operations, target)
        return
    held = connection.wallet()

    async def work(open_as: "OpenAs") -> list[dict[str, Any]]:
        rows = []
        for place, operation in zip(places, operations, strict=True):
            due = await start_at(open_as, held, place, operation)
            rows.append({**place_row(connection, place.organisation, place.pid), "final from": moment(due)})
        return rows

    connection.session.show_all(connection.ask_as_many(work), ["organisation", "pid", "final from"])
    say(
        "until then, the lost wallet can veto the recovery. Afterwards, run 'p2pledger wallet recovery finalize' and "
        "then 'p2pledger wallet recovery open'"
    )


@recovery.command("veto")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_connection
def veto(connection: Connection, yes: bool) -> None:
    """Use your current --wallet to stop a recovery that you did not request."""
    from p2pledger.health.identity.guardian_state import RecoveryVeto

    found = [one for one in guarded_places(connection) if one[2].guardianship.pending is not None]
    if not found:
        raise InvalidInput("there is no recovery to veto")
    if not yes and not click.confirm(f"Veto the recovery at {counted(len(found), 'organisation')}?", err=True):
        raise InvalidInput("cancelled; nothing was vetoed")
    held = connection.wallet()

    async def work(open_as: "OpenAs") -> list[dict[str, Any]]:
        rows = []
        for organisation, pid, guarding in found:
            assert guarding.guardianship.pending is not None
            async with open_as(held.at(organisation).signing) as ledger:
                receipt = await ledger.submit(RecoveryVeto(pid, guarding.guardianship.pending))
            row = place_row(connection, organisation, pid)
            rows.append({**row, "height": receipt.executed.receipt.height})
        return rows

    connection.session.show_all(connection.ask_as_many(work), ["organisation", "pid", "height"])
    say(
        "if you do not trust your guardians, appoint others with 'p2pledger wallet guardian set'. After two vetoes, "
        "they can start a recovery that you cannot veto"
    )


@recovery.command("finalize")
@with_connection
def finalize(connection: Connection) -> None:
    """Complete a recovery after its delay, replacing the lost keys with the new --wallet's keys."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.identity.guardian_state import RecoveryFinalize

    found = [one for one in guarded_places(connection) if one[2].guardianship.pending is not None]
    if not found:
        raise InvalidInput(
            "there is no recovery pending for this wallet. Check 'wallet recovery status', or begin with 'wallet "
            "recovery request'"
        )
    early = [one for one in found if one[2].recovery is not None and now_ms() < one[2].recovery.due_ms]
    if early:
        raise Rejected(Code.E_TIMELOCK, _too_early(early))
    operations = [RecoveryFinalize(pid, _pending(guarding)) for _, pid, guarding in found]
    receipts = submit_anonymously(connection, *operations)
    rows = [
        {**place_row(connection, organisation, pid), "height": receipt.executed.receipt.height}
        for (organisation, pid, _), receipt in zip(found, receipts, strict=True)
    ]
    connection.session.show_all(rows, ["organisation", "pid", "height"])
    say(
        "the old key is now invalid. Next: run 'p2pledger wallet recovery open CARD', and then check 'wallet "
        "consents' and 'wallet log'"
    )


@recovery.command("status")
@with_connection
def status(connection: Connection) -> None:
    """Show the recoveries of the wallet's owner, using either the old or the new wallet."""
    from p2pledger.cli.common.clock import now_ms

    rows = [
        {**place_row(connection, organisation, pid), **describe_guardianship(found, now_ms())}
        for organisation, pid, found in guarded_places(connection)
    ]
    connection.session.show_all(rows, ["organisation", "pid", "recovery", "vetoes", "frozen"])
    if not rows:
        say("the wallet's owner has no guardians, and there is no recovery pending for this wallet")


@recovery.command("open")
@click.argument("card", type=FILE)
@with_connection
def open_(connection: Connection, card: Path) -> None:
    """Recover the old decryption keys into --wallet, so that it can read old records.

    Run this after 'wallet recovery finalize' and before any 'wallet rotate', because the validators encrypt their
    shares to the key that the guardians approved. CARD is any guardian's card, or the custodian's copy.
    """
    from p2pledger.wallet import guardians
    from p2pledger.wallet.recoveries import open_place

    read = read_file(guardians.GuardianCard, card, connection)
    file = connection.wallet_to_change()
    rows = []
    for place in read.places:
        if connection.at is not None and place.organisation != _at(connection):
            continue
        held = file.wallet

        async def work(open_as: "OpenAs", place: Any = place, held: Any = held) -> Any:
            async with open_as(held.at(place.organisation).signing) as ledger:
                return await open_place(ledger, place, held)

        opened = connection.ask_as_many(work)
        file = file.keep(held.with_recovered(place.organisation, opened.boxes))
        row = place_row(connection, place.organisation, place.pid)
        rows.append({**row, "box keys": len(opened.boxes), "wrong shares of": list(opened.wrong)})
    connection.session.show_all(rows, ["organisation", "pid", "box keys", "wrong shares of"])
    say(
        f"{file.path} can decrypt old records again. Next: run 'p2pledger wallet guardian set' to get guardian cards "
        "for the new keys"
    )


def _draft_beyond_veto(
    connection: Connection, asked: "RecoveryRequest", operations: "list[RecoveryStart]", target: Path | None
) -> None:
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.drafts import Draft
    from p2pledger.primitives.ids import Millis, Nonce
    from p2pledger.wallet.recoveries import require_own_key

    if len(operations) != 1:
        raise InvalidInput("--beyond-veto works for one custodian at a time: choose one with --at NAME")
    (operation,) = operations
    custodian = connection.card(connection.at or _organisation_of(asked, operation.pid).hex())
    persona = connection.wallet().at(custodian.organisation)
    require_own_key(persona.account, operation.key)
    expires = Millis(now_ms() + 12 * 3_600_000)
    cosigners = [current_account(replace(connection, at=custodian.organisation.hex()), custodian)]
    draft = Draft.new(connection.founding().chain, persona.account, Nonce(_FIRST), expires, [operation], cosigners)
    write_draft(draft.signed(persona.signing), target)
    say(
        f"next: {custodian.name} checks the person's identity and runs 'tx sign' and then 'tx submit', before "
        f"{moment(expires)}"
    )


def _organisation_of(asked: "RecoveryRequest", pid: bytes) -> bytes:
    return next(place.organisation for place in asked.places if place.pid == pid)


def _at(connection: Connection) -> bytes:
    assert connection.at is not None
    return connection.member(connection.at).organisation


def _pending(found: "GuardianStatus") -> bytes:
    assert found.guardianship.pending is not None
    return found.guardianship.pending


def _too_early(early: "list[tuple[bytes, bytes, GuardianStatus]]") -> str:
    due = max(found.recovery.due_ms for _, _, found in early if found.recovery is not None)
    return (
        f"the delay is not over: try again from {moment(due)} on. The current key can veto until the recovery is "
        "finalised"
    )
