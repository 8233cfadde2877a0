"""The commands with which a patient takes access away, and those that finish an upgrade to protocol version 4."""

import secrets
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.scopes import scope_options
from p2pledger.cli.common.values import ACTOR_KINDS, CompartmentValue, DurationValue, Instant, LabelValue, RecordName
from p2pledger.cli.consents.consent_options import (
    CAPACITY,
    PID,
    actor_of,
    grantor_of,
    labels_of,
    period_of,
    purpose_of,
    read_condition,
    read_names,
)
from p2pledger.cli.consents.display import end_of
from p2pledger.cli.consents.signing import Signing, preview_and_submit, read_card, signing_options, situation_with
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.health.consent.purposes import objected_to
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.consent.blocks import ReaderBlock
    from p2pledger.health.consent.restrictions import ChartPart, Restrict
    from p2pledger.records.consent_names import Names
    from p2pledger.wallet.consent_effects import Situation
    from p2pledger.wallet.consents import Compartment, Scope

_UPGRADE = "needs protocol version 4. The members can upgrade the chain with 'p2pledger chain upgrade propose'"
_HANDLES_MAX, _LABELS_MAX = 64, 32


@click.command("restrict")
@PID
@click.option(
    "--actor",
    "actors",
    multiple=True,
    metavar="KIND:NAME",
    help=f"Whom to restrict. KIND is one of {', '.join(ACTOR_KINDS)}. Can be repeated. [default: every reader]",
)
@click.option("--purpose", "purposes", multiple=True, help="Only this purpose. Can be repeated. [default: all]")
@click.option("--everything", is_flag=True, help="Cover the whole chart.")
@click.option(
    "--compartment",
    "compartments",
    type=CompartmentValue(),
    multiple=True,
    metavar="HANDLE[=NAME]",
    help="Only this compartment of the chart. Can be repeated.",
)
@scope_options
@click.option(
    "--record",
    "records",
    type=RecordName(),
    multiple=True,
    metavar="BATCH/INDEX",
    help="Only this record. Can be repeated.",
)
@click.option(
    "--label",
    "labels",
    type=LabelValue(),
    metavar="CODE|HEX",
    multiple=True,
    help="Only records with this sensitive label; R stands for all. Can be repeated.",
)
@click.option(
    "--visit",
    "visits",
    multiple=True,
    metavar="Encounter/ID",
    help="Only records from this visit, or from an unknown one. Can be repeated.",
)
@click.option(
    "--names", "names_file", type=FILE, help="The file from 'consent names', for --visit, --months and label codes."
)
@click.option("--default-only", is_flag=True, help="Only turn the default policy off, and leave permissions alone.")
@click.option("--condition", metavar="NAME[,SETTING=N]", help="Deny unless this is met. See 'consent templates'.")
@click.option("--for", "span_ms", type=DurationValue(), help="How long it lasts, such as 1y. [default: no end]")
@click.option("--until", "until_ms", type=Instant(is_end=True), help="The last day, or the exact end.")
@click.option("--from", "from_ms", type=Instant(), help="When it starts. [default: now]")
@CAPACITY
@signing_options
@with_connection
def restrict(
    connection: Connection,
    pid: bytes | None,
    actors: tuple[str, ...],
    purposes: tuple[str, ...],
    names_file: Path | None,
    default_only: bool,
    condition: str | None,
    span_ms: int | None,
    until_ms: int | None,
    from_ms: int | None,
    capacity: Any,
    signing: Signing,
    **records: Any,
) -> None:
    """Take access away, whatever your permissions or the default policy allow.

    Give --everything, or the options that select records; a record must match all kinds of them, but only one of
    --record, --author, --encounter and --visit. Breaking the glass stays possible. All members can see whom a
    restriction names. 'consent revoke' lifts it.

    \b
    Example:
      p2pledger consent restrict --label PSY --names names.json \\
          --wallet alice.wallet --at "City Hospital"
    """
    from p2pledger.health.consent.restrictions import READERS_MAX, NamedReader, Restrict
    from p2pledger.health.fhir.pcf import FOREVER_MS
    from p2pledger.primitives.ids import Millis

    if span_ms is not None and until_ms is not None:
        raise InvalidInput("use either --for or --until")
    owner, codes = connection.persona(), tuple(dict.fromkeys(map(purpose_of, purposes)))
    patient = grantor_of(owner, pid, capacity, connection.at)
    parts = _parts(names=read_names(names_file, patient.did), **records)
    readers = tuple(dict.fromkeys(NamedReader(*actor_of(connection, one)) for one in actors))
    if len(readers) > READERS_MAX:
        raise InvalidInput(f"a restriction names at most {READERS_MAX} readers; make another for the rest")
    if condition is not None and parts:
        raise InvalidInput("--condition needs --everything")
    if "BTG" in codes:
        raise InvalidInput("no restriction prevents breaking the glass; see 'consent grant --never-break-glass'")
    now = connection.time_ms(owner.signing)
    start, end = period_of(connection, now, from_ms, until_ms or FOREVER_MS, span_ms)
    if end <= max(start, now):
        raise InvalidInput(f"a restriction from {moment(start)} to {moment(end)} would never be in force")
    wanted = Restrict(
        *(secrets.token_bytes(16), patient.did, capacity or "patient", Millis(start), Millis(end), readers),
        purposes=objected_to(codes),
        parts=parts,
        against="default" if default_only else "everything",
        condition=read_condition(connection, condition, signing.language),
    )
    operation = wanted if _has_restrictions(connection) else _as_block(connection, wanted, now)
    try:
        height = preview_and_submit(connection, signing, patient.did, [operation]).executed.receipt.height
    except Refused as error:
        if error.code is Code.E_CAPACITY and end == FOREVER_MS:
            say("a proxy's restriction cannot outlast the proxy's powers: add --until, with their last day")
        raise
    shown = {"consent": operation.consent_id, "from": moment(start), "until": end_of(connection, operation)}
    connection.session.show({**shown, "height": height, "proven": True})


def _parts(
    *,
    everything: bool,
    compartments: "tuple[Compartment, ...]",
    scope: "Scope",
    records: tuple[bytes, ...],
    labels: tuple[bytes | str, ...],
    visits: tuple[str, ...],
    names: "Names | None",
) -> "tuple[ChartPart, ...]":
    """Return the records that the options select. No part means the whole chart."""
    from p2pledger.health.consent.denials import WHOLE_CHART
    from p2pledger.health.consent.restrictions import ChartPart

    part = ChartPart(
        compartments=tuple(sorted({one.handle for one in compartments})) or None,
        labels=labels_of(labels, names, "--label", is_denied=True) or None,
        months=scope.months,
        classes=scope.classes or None,
        records=tuple(sorted(set(records))),
        authors=scope.authors,
        encounters=tuple(sorted({*scope.encounters, *_visits(visits, names)})),
    )
    if everything != (part == WHOLE_CHART):
        raise InvalidInput("use either --everything, or options that select records, such as --label or --visit")
    lists = (part.compartments, part.classes, part.records, part.authors, part.encounters)
    if any(len(one or ()) > _HANDLES_MAX for one in lists) or len(part.labels or ()) > _LABELS_MAX:
        raise InvalidInput(
            f"a restriction lists at most {_LABELS_MAX} labels, and {_HANDLES_MAX} of anything else; make several"
        )
    if part.months is not None:
        return _period(part, names)
    return () if everything else (part,)


def _period(part: "ChartPart", names: "Names | None") -> "tuple[ChartPart, ...]":
    """Return the parts that exclude a period. Only a names file can name the records that lasted into it."""
    from p2pledger.records.consent_documents import with_lasting

    if names is None or part.compartments:
        remedy = "add --names FILE from 'consent names'" if names is None else "use --class instead of --compartment"
        say(f"warning: a stay or other record that began before these months can stay visible. To hide it, {remedy}")
    parts, unlisted = ((part,), 0) if names is None else with_lasting(part, names)
    if unlisted:
        say(
            f"warning: {counted(unlisted, 'record')} that began before these months will stay visible, because one "
            "restriction cannot list so many. To hide them, have the custodian run 'record reseal --excluding MONTHS'"
        )
    return parts


def _visits(references: tuple[str, ...], names: "Names | None") -> set[bytes]:
    """Return the handles that a FHIR Consent would exclude for these encounters."""
    from p2pledger.records.consent_documents import meant_too

    if not references:
        return set()
    if names is None:
        raise InvalidInput("--visit needs --names FILE, which the custodian creates with 'consent names'")
    found = {handle for one in references for handle in names.every("encounter", one, "--visit")}
    return found | meant_too("encounter", references, names, is_denied=True)


def _has_restrictions(connection: Connection) -> bool:
    from p2pledger.client.fresh import has_operation
    from p2pledger.health.consent.restrictions import Restrict

    return connection.ask(connection.persona().signing, lambda ledger: has_operation(ledger, Restrict))


def _as_block(connection: Connection, wanted: "Restrict", now_ms: int) -> "ReaderBlock":
    """Return the block that says the same as a restriction. Raises Rejected(E_UNENFORCEABLE) if there is none."""
    from p2pledger.health.consent.blocks import ReaderBlock

    is_limited = wanted.purposes or wanted.parts or wanted.condition or wanted.against == "default"
    if connection.epochs().can(ReaderBlock) and len(wanted.readers) == 1 and not is_limited:
        kind, handle = wanted.readers[0].kind, wanted.readers[0].handle
        if kind != "role" and wanted.valid_from_ms <= now_ms:
            return ReaderBlock(wanted.consent_id, wanted.pid, wanted.capacity, kind, handle, wanted.valid_to_ms)
    raise Rejected(
        Code.E_UNENFORCEABLE,
        f"this restriction {_UPGRADE}. Until then, 'consent block' shuts a reader out altogether, and gateways and "
        "vault services apply the denials of a FHIR Consent ('consent import')",
    )


@click.command("block")
@click.option("--actor", required=True, metavar="KIND:NAME", help="person:ID, organisation:NAME or group:HANDLE.")
@signing_options
@with_connection
def block(connection: Connection, actor: str, signing: Signing) -> None:
    """Deny every request of a person or an organisation, except in an emergency.

    A block is a restriction on the whole chart. All members can see whom it names. 'consent revoke' lifts it.

    \b
    Example:
      p2pledger consent block --actor person:$DOCTOR --wallet alice.wallet \\
          --at "City Hospital"
    """
    from p2pledger.client.patients import require_enrolment
    from p2pledger.health.consent.blocks import ReaderBlock
    from p2pledger.health.fhir.pcf import FOREVER_MS
    from p2pledger.primitives.ids import Millis

    (kind, handle), persona = actor_of(connection, actor), connection.persona()
    if kind == "role":
        raise InvalidInput(
            "a role cannot be blocked; name a person, an organisation or a group, or use 'consent restrict'"
        )
    operation = ReaderBlock(secrets.token_bytes(16), persona.did, "patient", kind, handle, Millis(FOREVER_MS))
    connection.ask(persona.signing, lambda ledger: require_enrolment(ledger, "blocking a reader"))
    preview_and_submit(connection, signing, persona.did, [operation])
    connection.session.show({"consent": operation.consent_id, "blocked": actor})


@click.command("restore-default")
@PID
@CAPACITY
@signing_options
@with_connection
def restore_default(connection: Connection, pid: bytes | None, capacity: Any, signing: Signing) -> None:
    """Let the consortium's default policy apply again.

    Before protocol version 4, a consent for all readers replaced the default policy for good. This undoes that. Your
    restrictions stay in force; 'consent revoke' lifts one that turns the default policy off.
    """
    from p2pledger.health.consent.denials import replaces_default_for_good
    from p2pledger.health.consent.restrictions import DefaultRestore
    from p2pledger.primitives.limits import OPERATIONS_MAX

    held = _upgraded_situation(connection, pid, capacity, signing, "restoring the default policy").held
    ids = [one.terms.consent_id for one in held.consents if replaces_default_for_good(one, held)]
    if not ids:
        raise InvalidInput(
            "no consent from before protocol version 4 has replaced the default policy. If a restriction turns it off, "
            "find that with 'wallet consents' and revoke it"
        )
    for at in range(0, len(ids), OPERATIONS_MAX):
        operations = [DefaultRestore(one, capacity or "patient") for one in ids[at : at + OPERATIONS_MAX]]
        receipt = preview_and_submit(connection, signing, held.pid, operations)
    connection.session.show({"restored": ids, "height": receipt.executed.receipt.height, "proven": True})


@click.command("sign-again")
@click.argument("cards", nargs=-1, type=FILE)
@PID
@CAPACITY
@signing_options
@with_connection
def sign_again(
    connection: Connection, cards: tuple[Path, ...], pid: bytes | None, capacity: Any, signing: Signing
) -> None:
    """Sign restrictions for what older consents deny to named readers.

    A consent from before protocol version 4 hides whom it names, so the chain cannot enforce its exclusions by itself.
    Pass all its CARDS. The consent stays in force, and its cards go on working.
    """
    from p2pledger.wallet.consent_effects import to_sign_again

    signing = replace(signing, cards=[*signing.cards, *map(read_card, cards)])
    situation = _upgraded_situation(connection, pid, capacity, signing, "signing a consent again")
    pending = to_sign_again(situation.held, situation.setting.time_ms)
    if not pending:
        say("there is nothing to sign again")
    rows, missing = [], []
    for consent_id in pending:
        restrictions = _conversion(connection, situation, consent_id, capacity or "patient")
        if restrictions:
            preview_and_submit(connection, signing, situation.held.pid, restrictions)
            rows.append({"consent": consent_id, "restrictions": [one.consent_id for one in restrictions]})
        else:
            missing.append(consent_id.hex())
    connection.session.show_all(rows, ["consent", "restrictions"])
    if missing:
        raise InvalidInput(
            f"the card of an excluded reader is missing for consent {', '.join(missing)}. Pass all its cards, or make "
            "the restriction with 'consent restrict' and replace the consent"
        )


def _conversion(connection: Connection, situation: "Situation", consent_id: bytes, capacity: Any) -> "list[Restrict]":
    """Return the restrictions that an older consent needs, or none if a card is missing."""
    from msgspec import structs

    from p2pledger.client.policies import chosen_templates
    from p2pledger.wallet.consent_entries import ConsentDocument, conversion_of

    async def condition_of(ledger: "LedgerClient") -> Any:
        return (await chosen_templates(ledger, situation.held.pid))[consent_id].condition

    terms = next(one.terms for one in situation.held.consents if one.terms.consent_id == consent_id)
    is_conditional = consent_id in situation.held.conditional
    condition = connection.ask(connection.persona().signing, condition_of) if is_conditional else None
    try:
        found = conversion_of(ConsentDocument(terms, situation.openings, condition=condition))
    except Rejected:
        return []
    return [structs.replace(one, capacity=capacity) for one in found]


def _upgraded_situation(
    connection: Connection, pid: bytes | None, capacity: str | None, signing: Signing, action: str
) -> "Situation":
    owner = connection.persona()
    patient = grantor_of(owner, pid, capacity, connection.at)
    if not _has_restrictions(connection):
        raise InvalidInput(f"{action} {_UPGRADE}")
    return connection.ask(owner.signing, lambda ledger: situation_with(ledger, patient.did, signing.cards))
