"""`p2pledger access`: may I read? The chain answers, and writes the answer down either way."""

import secrets
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.access_log.emergency import emergency
from p2pledger.cli.common.connection import FILE, Connection, cosigner, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.scopes import scope_options
from p2pledger.cli.common.values import CompartmentValue, Hex, Span, ref_of
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.access.break_glass import BrokenGlass
    from p2pledger.wallet.consents import Compartment, Scope

DENIED = 4
VERDICTS = ("justified", "unjustified", "unclear")


@click.group(cls=CommandGroup, commands=[emergency])
def access() -> None:
    """Ask for access to records."""


@access.command("request")
@click.option("--card", "card_file", type=FILE, help="The consent card from the patient.")
@click.option("--pid", type=Hex(16), help="The patient, if there is no card.")
@click.option("--purpose", "purpose_text", required=True, help="Why, like treatment or TREAT.")
@click.option(
    "--compartment",
    "compartments",
    type=CompartmentValue(),
    multiple=True,
    metavar="HANDLE",
    help="A part of the chart; repeat. [default: all on the card]",
)
@click.option("--label", "labels", type=Hex(16), multiple=True, help="A sensitive label that the request includes.")
@click.option("--records", "n_records", type=click.IntRange(1), default=1, help="How many records at most.")
@click.option("--record", "refs", multiple=True, metavar="BATCH/INDEX", help="Which records; repeat.")
@click.option(
    "--for", "span_ms", type=Span(), default="1h", show_default=True, help="How long the records can be read."
)
@click.option("--slip", "slip_file", type=FILE, help="Write a slip that shows record list and reason of this access.")
@click.option("--reason", help="The written reason for breaking the glass. Only a commitment to it is sent.")
@click.option(
    "--name-records", is_flag=True, help="Name each --record on the chain. Consents to single records need it."
)
@scope_options
@click.option("--with", "colleague", metavar="NAME|KEY", help="Who else signs to break the glass; makes a draft.")
@click.option("--to", "target", type=FILE, help="With --with: write the draft here. [default: stdout]")
@with_connection
def request(
    connection: Connection,
    card_file: Path | None,
    pid: bytes | None,
    purpose_text: str,
    compartments: "tuple[Compartment, ...]",
    labels: tuple[bytes, ...],
    n_records: int,
    refs: tuple[str, ...],
    span_ms: int,
    reason: str | None,
    slip_file: Path | None,
    name_records: bool,
    scope: "Scope",
    colleague: str | None,
    target: Path | None,
) -> None:
    """Ask for access as the wallet's owner. Either answer is logged. Status 0: ALLOWED, 4: DENIED.

    Breaking the glass needs a second signature: --with names the organisation or a colleague's key, and the draft
    is signed there with 'tx sign' and then sent with 'tx submit'.
    """
    from p2pledger.audit.disclosures import Slip
    from p2pledger.cli.consents.consent import purpose_of, read_card
    from p2pledger.cli.governance.tx import make_draft
    from p2pledger.health.records.commitments import SALT_BYTES, record_handle
    from p2pledger.node.home.home import write_new
    from p2pledger.wallet.consents import request_access

    card = None if card_file is None else read_card(card_file)
    patient = pid if pid is not None else card.pid if card is not None else None
    if patient is None:
        raise InvalidInput("name the patient: --card FILE or --pid HEX")
    asked = [one.handle for one in compartments] or list(card.handles if card is not None else ())
    if not asked:
        raise InvalidInput("without a card, --compartment is needed")
    reader = connection.persona()
    records = [ref_of(text) for text in refs]
    handles = [record_handle(ref.batch_id, ref.index) for ref in records] if name_records else []
    salt = secrets.token_bytes(SALT_BYTES)
    operation = request_access(
        reader,
        connection.founding().chain,
        pid=patient,
        compartments=asked,
        purpose=purpose_of(purpose_text),
        not_after_ms=connection.time_ms(reader.signing) + span_ms,
        card=card,
        records=records,
        n_records=len(records) or n_records,
        labels=labels,
        months=scope.months,
        named=replace(scope, records=tuple(handles)),
        reason=None if reason is None else reason.encode(),
        scope_salt=salt,
    )
    if slip_file is not None:  # before it is asked: an access on the log that nobody can open would be worse
        write_new(slip_file, Slip(operation.access_id, salt, tuple(records), reason).dump().encode(), 0o600)

    if colleague is not None:
        make_draft(connection, reader.signing, operation, [cosigner(connection, colleague)], target)
        return

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await ledger.submit(operation)

    _show_answer(connection, connection.ask(reader.signing, work))


def _show_answer(connection: Connection, receipt: "Receipt") -> None:
    """Status 4 for a denial."""
    from p2pledger.audit import words
    from p2pledger.wallet.consents import decision_of

    decided = decision_of(receipt.executed)
    connection.session.show(
        {
            "decision": words.decision(decided.decision),
            "basis": words.basis(decided.basis, decided.consent_id),
            "purpose": words.purpose(decided.purpose),
            "access": decided.access_id,
            "line": decided.sequence,
            "height": receipt.executed.receipt.height,
            "transaction": receipt.executed.receipt.transaction,
            "proven": True,
        }
    )
    if not decided.is_allowed:
        raise click.exceptions.Exit(DENIED)


@access.command("review")
@click.argument("access_id", type=Hex(16), metavar="ACCESS")
@click.option("--verdict", required=True, type=click.Choice(VERDICTS))
@click.option("--note", required=True, help="The written findings; only a commitment to them is sent.")
@with_connection
def review(connection: Connection, access_id: bytes, verdict: Any, note: str) -> None:
    """Review an emergency access, as the reader's organisation, the custodian, or an auditor of either.

    Print the salt that opens the commitment to the note: keep both.
    """
    import secrets

    from p2pledger.cli.governance.tx import show_receipt
    from p2pledger.health.access.break_glass import BtgReview
    from p2pledger.health.records.commitments import SALT_BYTES, commit
    from p2pledger.primitives.ids import Bytes16, Bytes32

    salt = secrets.token_bytes(SALT_BYTES)
    operation = BtgReview(Bytes16(access_id), verdict, Bytes32(commit(salt, "text/plain", note.encode())))

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await ledger.submit(operation)

    show_receipt(connection, connection.ask(connection.signer(), work).executed)
    say(f"the note's salt is {salt.hex()}. Keep it with the note")


@access.command("unreviewed")
@click.option("--overdue", is_flag=True, help="Only late ones.")
@with_connection
def unreviewed(connection: Connection, overdue: bool) -> None:
    """List emergency accesses without a review, the first due first. For members; not proven."""
    from p2pledger.audit import words
    from p2pledger.cli.common.clock import now_ms

    async def work(ledger: "LedgerClient") -> "list[BrokenGlass]":
        return await ledger.reviews()

    cards, now = connection.members(), now_ms()
    found = connection.ask(connection.signer(), work)
    rows = [
        {
            "access": used.access_id,
            "pid": used.pid,
            "organisation": words.organisation(used.organisation, cards),
            "due": moment(used.due_ms),
            "overdue": now >= used.due_ms,
        }
        for used in found
        if now >= used.due_ms or not overdue
    ]
    connection.session.show_all(rows, ["access", "pid", "organisation", "due", "overdue"])
