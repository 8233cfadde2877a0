"""`p2pledger access`: request access to records, and review emergency accesses."""

import secrets
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, cosigner, with_connection
from p2pledger.cli.common.drafts import make_draft
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import say
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.common.scopes import scope_options
from p2pledger.cli.common.values import CompartmentValue, DurationValue, Hex, ref_of
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.limits import ACCESS_MS_MAX

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.access.break_glass import EmergencyAccess
    from p2pledger.wallet.consents import Compartment, ConsentCard, Scope

DENIED = 4
VERDICTS = ("justified", "unjustified", "unclear")


@click.group(cls=CommandGroup, commands=LazyCommands({"emergency": "access_log.emergency:emergency"}))
def access() -> None:
    """Request access to records, and handle emergency access.

    The chain decides each request and logs its decision. To request records and read them in one step, use 'record
    get'.
    """


@access.command("request")
@click.option("--card", "card_file", type=FILE, help="The consent card that the patient gave you.")
@click.option("--pid", type=Hex(16), help="The patient's id, if you have no consent card.")
@click.option("--purpose", "purpose_text", required=True, help="The purpose of use, such as treatment or TREAT.")
@click.option(
    "--compartment",
    "compartments",
    type=CompartmentValue(),
    multiple=True,
    metavar="HANDLE",
    help="A compartment (part) of the patient's chart. Can be repeated. [default: all on the consent card]",
)
@click.option(
    "--label",
    "labels",
    type=Hex(16),
    multiple=True,
    help="The handle of a sensitivity label that the requested records carry. Can be repeated.",
)
@click.option(
    "--records", "n_records", type=click.IntRange(1), default=1, help="Maximum number of records to read. [default: 1]"
)
@click.option("--record", "refs", multiple=True, metavar="BATCH/INDEX", help="A record to read. Can be repeated.")
@click.option(
    "--for",
    "span_ms",
    type=DurationValue(),
    default="1h",
    show_default=True,
    help="How long the access stays valid, such as 30m or 1h. Protocol version 3 ends it after 30 days.",
)
@click.option(
    "--slip",
    "slip_file",
    type=FILE,
    help="Write an access statement to this file. It discloses the record list and the reason.",
)
@click.option("--reason", help="Your reason for breaking the glass. Only a commitment to the text goes on the chain.")
@click.option(
    "--name-records",
    is_flag=True,
    help="Name each --record on the chain. Required if the consent covers individual records.",
)
@scope_options
@click.option(
    "--with",
    "colleague",
    metavar="NAME|KEY",
    help="The organisation or colleague who cosigns, for an emergency or a policy. Writes a draft.",
)
@click.option("--to", "target", type=FILE, help="With --with: write the draft to this file. [default: stdout]")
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
    """Request access to a patient's records as the wallet's owner.

    The decision is logged either way. Exits with status 0 if access is allowed and 4 if it is denied.

    Breaking the glass (emergency access) needs a second signature. Name your organisation or a colleague's key with
    --with. They sign the draft with 'tx sign', and then anyone can send it with 'tx submit'.

    \b
    Example:
      p2pledger access request --wallet doctor.wallet --at "City Hospital" \\
          --card consent.card --purpose treatment
    """
    from p2pledger.cli.consents.consent_options import purpose_of
    from p2pledger.cli.consents.signing import read_card
    from p2pledger.health.records.commitments import SALT_BYTES, record_handle
    from p2pledger.home.files import write_new
    from p2pledger.records.audit.disclosures import AccessStatement
    from p2pledger.wallet.consents import request_access

    card = None if card_file is None else read_card(card_file)
    patient, asked = _patient_and_compartments(card, pid, compartments)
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
    if span_ms > ACCESS_MS_MAX:
        say("note: from protocol version 3 on, an access ends after 30 days. Request it again then")
    # Write the statement first. Without it, nobody could ever disclose what the logged access covered.
    if slip_file is not None:
        write_new(slip_file, AccessStatement(operation.access_id, salt, tuple(records), reason).dump().encode(), 0o600)

    if colleague is not None:
        make_draft(connection, reader.signing, operation, [cosigner(connection, colleague)], target)
        return
    _show_answer(connection, connection.ask(reader.signing, lambda ledger: ledger.submit(operation)))


def _patient_and_compartments(
    card: "ConsentCard | None", pid: bytes | None, compartments: "tuple[Compartment, ...]"
) -> tuple[bytes, list[bytes]]:
    """Return the patient and the compartment handles to request: from the options if given, else from the card."""
    patient = pid if pid is not None else card.pid if card is not None else None
    if patient is None:
        raise InvalidInput("specify the patient with --card FILE or --pid HEX")
    handles = [one.handle for one in compartments] or list(card.handles if card is not None else ())
    if not handles:
        raise InvalidInput("--compartment is required, because there is no consent card that lists compartments")
    return patient, handles


def _show_answer(connection: Connection, receipt: "Receipt") -> None:
    """Show the access decision, and exit with status 4 if it is a denial."""
    from p2pledger.records.audit import words
    from p2pledger.sdk.record_access import explain_decision
    from p2pledger.wallet.consents import decision_of

    decided = decision_of(receipt.executed)
    connection.session.show(
        {
            "decision": explain_decision(connection, decided),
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
@click.option(
    "--verdict", required=True, type=click.Choice(VERDICTS), help="Whether the emergency access was justified."
)
@click.option("--note", required=True, help="Your written findings. Only a commitment to the text goes on the chain.")
@click.option("--opening", is_flag=True, help="Also review the waiting accesses that belong to the same opening.")
@with_connection
def review(connection: Connection, access_id: bytes, verdict: Any, note: str, opening: bool) -> None:
    """Record your review of the emergency access with id ACCESS.

    The reader's organisation, the custodian, or an auditor of either may review it. The command prints a salt. Keep it
    with the note: you need both to prove later what you wrote.
    """
    import secrets

    from p2pledger.client.emergency_openings import openings_of
    from p2pledger.health.access.break_glass import BtgReview
    from p2pledger.health.records.commitments import SALT_BYTES, commit
    from p2pledger.primitives.ids import Bytes16, Bytes32

    salt = secrets.token_bytes(SALT_BYTES)
    findings = Bytes32(commit(salt, "text/plain", note.encode()))

    async def work(ledger: "LedgerClient") -> "Receipt":
        waiting = ([one.access_id for one in some] for some in openings_of(await ledger.reviews() if opening else ()))
        ids = next((some for some in waiting if access_id in some), [Bytes16(access_id)])
        return await ledger.submit(*(BtgReview(one, verdict, findings) for one in ids))

    show_receipt(connection, connection.ask(connection.signer(), work).executed)
    say(f"the note's salt is {salt.hex()}. Keep it with the note: you need both to prove what you wrote")


@access.command("unreviewed")
@click.option("--overdue", is_flag=True, help="List only the accesses whose review is overdue.")
@with_connection
def unreviewed(connection: Connection, overdue: bool) -> None:
    """List the emergency accesses that still need a review, most urgent first.

    One reader's accesses to one patient within eight hours are one opening, which is named after the first of them.
    Only members can ask for this list. It comes from one node, without a proof.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.emergency_openings import openings_of
    from p2pledger.records.audit import words

    async def work(ledger: "LedgerClient") -> "list[EmergencyAccess]":
        return await ledger.reviews()

    cards, now = connection.members(), now_ms()
    found = connection.ask(connection.signer(), work)
    connection.trace_shown(one.pid for one in found if now >= one.due_ms or not overdue)
    first = {one.access_id: some[0].access_id for some in openings_of(found) for one in some}
    rows = [
        {
            "access": used.access_id,
            "opening": first[used.access_id],
            "pid": used.pid,
            "organisation": words.organisation(used.organisation, cards),
            "due": moment(used.due_ms),
            "overdue": now >= used.due_ms,
        }
        for used in found
        if now >= used.due_ms or not overdue
    ]
    connection.session.show_all(rows, ["access", "pid", "organisation", "due", "overdue", "opening"])
