"""`p2pledger wallet claim`, `desk-recovery` and `separate`: a patient's dealings with a hospital's desk."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.common.values import Hex
from p2pledger.primitives.errors import Code, InvalidInput, Refused

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt


@click.command("claim")
@click.argument("code", required=False)
@with_connection
def claim(connection: Connection, code: str | None) -> None:
    """Claim the record that a hospital keeps for you, with the CODE from its desk or letter.

    You can then see everything that has happened to the record since the hospital enrolled you, and only your wallet
    decides about it. Without CODE, the command asks for it, which keeps the code out of your shell's history.

    If the hospital has merged two records of yours, claim each with its own code and the same wallet.

    \b
    Example:
      p2pledger wallet claim --wallet alice.wallet
    """
    from p2pledger.records.audit import words
    from p2pledger.wallet.claim_codes import ClaimCode
    from p2pledger.wallet.claims import claim_record

    file = connection.wallet_to_change()
    parsed = ClaimCode.parse(click.prompt("Claim code", err=True) if code is None else code)
    claimed = connection.ask_as_many(lambda open_as: claim_record(open_as, file, parsed))
    custodian = words.organisation(claimed.custodian, connection.members())
    connection.session.show({"organisation": custodian, "id": claimed.pid})
    say(f"the record is yours. To see what has happened to it: p2pledger wallet log --wallet {file.path}")
    if claimed.is_duplicate:
        say(f"to consent for this merged record, add '--as proxy --pid {claimed.pid.hex()}' to 'consent grant'")


@click.command("desk-recovery")
@click.argument("choice", type=click.Choice(["allow", "forbid"]))
@with_connection
def desk_recovery(connection: Connection, choice: str) -> None:
    """Allow or forbid a hospital's desk to replace your key if you lose it.

    The desk then gives you a code for the portal, which works after a waiting time. Either choice cancels a code that
    the desk has already issued; 'wallet log' shows those.

    \b
    Example:
      p2pledger wallet desk-recovery forbid --wallet alice.wallet \\
          --at "City Hospital"
    """
    from p2pledger.client.patients import require_enrolment
    from p2pledger.health.enrolment.desk_recovery import DeskRecoverySet

    persona = connection.persona()

    async def work(ledger: "LedgerClient") -> "Receipt":
        await require_enrolment(ledger, "recovery at the desk")
        return await ledger.submit(DeskRecoverySet(persona.did, is_allowed=choice == "allow"))

    show_receipt(connection, connection.ask(persona.signing, work).executed)


@click.command("separate")
@click.argument("other", type=Hex(16), metavar="PID")
@with_connection
def separate(connection: Connection, other: bytes) -> None:
    """Undo the merge of your record with the record PID, because that one is not yours.

    'wallet log' shows every merge. Afterwards, neither record's objections hold for the other.

    \b
    Example:
      p2pledger wallet separate $PID --wallet alice.wallet --at "City Hospital"
    """
    from p2pledger.client.patients import require_enrolment
    from p2pledger.health.enrolment.merges import PatientSeparate

    persona = connection.persona()

    async def work(ledger: "LedgerClient") -> "Receipt":
        await require_enrolment(ledger, "separating records")
        return await ledger.submit(PatientSeparate(persona.did, other))

    try:
        show_receipt(connection, connection.ask(persona.signing, work).executed)
    except Refused as error:
        if error.code is not Code.E_NOT_FOUND:
            raise
        raise InvalidInput(
            f"your record was not merged directly with {other.hex()}. If 'wallet log' shows the two as merged, a third "
            "record connects them: separate yours from that one, or ask the hospital"
        ) from error
