"""`p2pledger consent`: a patient decides who may read which records, for what purpose and until when."""

import secrets
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.languages import language_option
from p2pledger.cli.common.output import say
from p2pledger.cli.common.scopes import scope_options
from p2pledger.cli.common.values import (
    ACTOR_KINDS,
    CompartmentValue,
    DurationValue,
    Hex,
    Instant,
    LabelValue,
    RecordName,
)
from p2pledger.cli.consents.consent_documents import end_of, import_, names
from p2pledger.cli.consents.earlier_consents import grant_and_supersede
from p2pledger.cli.consents.proxies import deceased, proxy
from p2pledger.cli.consents.templates import read_condition, templates, with_condition
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.i18n import ENGLISH
from p2pledger.primitives.errors import InvalidInput, Refused, Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.consent.contracts import Consent, ConsentGrant
    from p2pledger.health.policies.conditions import Condition
    from p2pledger.wallet.consents import Compartment, ConsentCard, RepresentedPatient, Scope
    from p2pledger.wallet.keyring import Persona

REASONS = ("withdrawn", "error", "expired", "superseded", "other")
CAPACITIES = ("proxy", "guardian")
_COLUMNS = ["consent", "who", "what", "purposes", "from", "until", "state", "uses"]


@click.group(cls=CommandGroup)
def consent() -> None:
    """Grant, revoke and list consents."""


consent.add_command(import_)
consent.add_command(names)
consent.add_command(proxy)
consent.add_command(deceased)
consent.add_command(templates)


@consent.command("grant")
@click.option("--pid", type=Hex(16), help="The patient's id; needed only with --as. [default: the wallet's owner]")
@click.option(
    "--actor", required=True, metavar="KIND:NAME", help=f"Who may read. KIND is one of {', '.join(ACTOR_KINDS)}."
)
@click.option(
    "--purpose",
    "purposes",
    multiple=True,
    required=True,
    help="A permitted purpose of use, such as treatment or TREAT. Can be repeated.",
)
@click.option(
    "--compartment",
    "compartments",
    type=CompartmentValue(),
    multiple=True,
    metavar="HANDLE[=NAME]",
    help="A compartment (part) of the chart that the consent covers. Can be repeated.",
)
@click.option("--everything", is_flag=True, help="Cover the whole chart.")
@click.option("--for", "span_ms", type=DurationValue(), help="How long the consent lasts, such as 24h or 1y.")
@click.option(
    "--until",
    "until_ms",
    type=Instant(is_end=True),
    help="The last day, such as 2027-01-31, or the exact end, such as 2026-11-22T08:00:00Z.",
)
@click.option("--from", "from_ms", type=Instant(), help="When the consent starts. [default: now]")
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
    help="Of the sensitive records, cover only those with these labels. Can be repeated.",
)
@click.option("--nothing-sensitive", is_flag=True, help="Exclude all records with sensitivity labels.")
@click.option(
    "--except-label",
    "denied",
    type=LabelValue(),
    metavar="CODE|HEX",
    multiple=True,
    help="Exclude records with this label. Can be repeated.",
)
@click.option(
    "--names",
    "names_file",
    type=FILE,
    help="The file from 'consent names'. Required for labels given as codes, such as PSY.",
)
@click.option(
    "--as",
    "capacity",
    type=click.Choice(CAPACITIES),
    help="Consent on behalf of the patient in --pid, in this capacity.",
)
@click.option(
    "--max-uses", type=click.IntRange(0), default=0, help="Maximum number of accesses. [default: 0, meaning no limit]"
)
@click.option("--condition", metavar="NAME[,SETTING=N]", help="Permit only if this is met. See 'consent templates'.")
@language_option("Explain the condition in this language.")
@click.option("--never-break-glass", is_flag=True, help="Forbid emergency access (breaking the glass).")
@click.option("--to", "target", type=FILE, help="Write the consent card to this file. [default: stdout]")
@with_connection
def grant(
    connection: Connection,
    pid: bytes | None,
    actor: str,
    purposes: tuple[str, ...],
    compartments: "tuple[Compartment, ...]",
    everything: bool,
    span_ms: int | None,
    until_ms: int | None,
    from_ms: int | None,
    max_uses: int,
    never_break_glass: bool,
    target: Path | None,
    scope: "Scope",
    records: tuple[bytes, ...],
    labels: tuple[bytes | str, ...],
    nothing_sensitive: bool,
    denied: tuple[bytes | str, ...],
    names_file: Path | None,
    capacity: Any,
    condition: str | None,
    language: str | None,
) -> None:
    """Grant a consent as the wallet's owner, or for somebody else with --as.

    Give either --compartment or --everything, and either --for or --until. The command prints a consent card, which the
    reader needs in order to request access.

    \b
    Example:
      p2pledger consent grant --wallet alice.wallet --at "City Hospital" \\
          --actor role:physician --purpose treatment --everything --for 30d \\
          --to consent.card
    """
    from p2pledger.wallet.consents import grant_consent

    if everything == bool(compartments):
        raise InvalidInput("use either --compartment or --everything")
    if (span_ms is None) == (until_ms is None):
        raise InvalidInput("use either --for or --until")
    if labels and nothing_sensitive:
        raise InvalidInput("use either --label or --nothing-sensitive")
    owner = connection.persona()
    patient = _grantor(owner, pid, capacity, connection.at)
    kind, reader = actor_of(connection, actor)
    start, end = _period(connection, connection.time_ms(owner.signing), from_ms, until_ms, span_ms)
    operation, card = grant_consent(
        patient,
        reader,
        compartments,
        _purposes(purposes),
        start,
        end,
        kind=kind,
        scope=replace(
            scope,
            records=tuple(sorted(set(records))),
            labels=_labels(labels, names_file, is_denied=False) if labels or nothing_sensitive else None,
            denied_labels=_labels(denied, names_file, is_denied=True),
        ),
        capacity=capacity or "patient",
        max_uses=max_uses,
        btg="never" if never_break_glass else "policy",
    )
    height = _submit_grant(connection, owner, operation, card, target, read_condition(connection, condition, language))
    say(f"consent {card.consent_id.hex()} is in force since height {height}, proven")
    say(f"it ends {moment(end)}. Keep the card, and give the reader a copy")


def _period(
    connection: Connection, now: int, from_ms: int | None, until_ms: int | None, span_ms: int | None
) -> tuple[int, int]:
    """Return when a consent starts and ends."""
    # Backdate the start, because our clock may be ahead of the chain's by up to the tolerated drift. The consent cannot
    # take effect before its block anyway.
    start = now - connection.founding().parameters.drift_ms if from_ms is None else from_ms
    end = until_ms if span_ms is None else span_ms + (now if from_ms is None else from_ms)
    assert end is not None, "one of the two was given"
    return start, end


def _labels(given: tuple[bytes | str, ...], names_file: Path | None, *, is_denied: bool) -> tuple[bytes, ...]:
    """Return the handles of the labels. A code expands as it does in a FHIR Consent; a handle means only itself."""
    from p2pledger.fhir.sensitivity import LABELS, excluded, within
    from p2pledger.node.home.home import read_text
    from p2pledger.records.consent_names import NAMES_CHARACTERS_MAX, Names

    option, reach = ("--except-label", excluded) if is_denied else ("--label", within)
    handles = {one for one in given if isinstance(one, bytes)}
    codes = {label for one in given if isinstance(one, str) for label in reach(LABELS[one])}
    if not codes:
        if len(handles) == 1 and not is_denied:
            say(
                "warning: a record is covered only if the consent lists all its labels, and most sensitive records "
                "have several. Give labels as codes, with --names"
            )
        return tuple(sorted(handles))
    if names_file is None:
        raise InvalidInput(f"{option} with a code needs --names FILE, which the custodian creates with 'consent names'")
    known = Names.load(read_text(names_file, NAMES_CHARACTERS_MAX))
    if not is_denied and "R" not in codes and "label/r" not in known.handles:
        say(
            "warning: this names file was made under protocol version 1, where only the label R covers sensitive "
            "records"
        )
    return tuple(sorted({*handles, *known.labels(sorted(codes), option, is_denied=is_denied)}))


def _submit_grant(
    connection: Connection,
    owner: "Persona",
    operation: "ConsentGrant",
    card: "ConsentCard",
    target: Path | None,
    condition: "Condition | None",
) -> int:
    """Submit the grant and return its height. The card is written first, because the consent is useless without it."""
    from p2pledger.node.home.home import write_new

    if target is not None:
        write_new(target, card.dump().encode(), 0o600)

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await grant_and_supersede(ledger, connection, operation, None, is_kept=False, condition=condition)

    try:
        receipt = connection.ask(owner.signing, work)
    except (Refused, Rejected):
        if target is not None:
            target.unlink()  # The grant was refused, so the card will never be valid.
        raise
    if target is None:
        click.echo(card.dump(), nl=False)
    return receipt.executed.receipt.height


@consent.command("block")
@click.option("--actor", required=True, metavar="KIND:NAME", help="person:ID, organisation:NAME or group:HANDLE.")
@with_connection
def block(connection: Connection, actor: str) -> None:
    """Deny every request of a person or an organisation, except in an emergency.

    A block overrides all consents and the default policy. All members can see whom it names. 'consent revoke' lifts it.

    \b
    Example:
      p2pledger consent block --actor person:$DOCTOR --wallet alice.wallet \\
          --at "City Hospital"
    """
    from p2pledger.client.patients import require_enrolment
    from p2pledger.fhir.pcf import FOREVER_MS
    from p2pledger.health.consent.blocks import ReaderBlock
    from p2pledger.primitives.ids import Millis

    (kind, handle), persona = actor_of(connection, actor), connection.persona()
    if kind == "role":
        raise InvalidInput("a role cannot be blocked; name a person, an organisation or a group")
    operation = ReaderBlock(secrets.token_bytes(16), persona.did, "patient", kind, handle, Millis(FOREVER_MS))

    async def work(ledger: "LedgerClient") -> None:
        await require_enrolment(ledger, "blocking a reader")
        await ledger.submit(operation)

    connection.ask(persona.signing, work)
    connection.session.show({"consent": operation.consent_id, "blocked": actor})


@consent.command("revoke")
@click.argument("consent_id", type=Hex(16), metavar="CONSENT")
@click.option(
    "--reason", type=click.Choice(REASONS), default="withdrawn", show_default=True, help="Why the consent is revoked."
)
@with_connection
def revoke(connection: Connection, consent_id: bytes, reason: Any) -> None:
    """Revoke the consent with id CONSENT.

    Nobody can use the consent once the revocation is committed. 'consent show' lists the ids.

    \b
    Example:
      p2pledger consent revoke $CONSENT --wallet alice.wallet \\
          --at "City Hospital"
    """
    from p2pledger.cli.governance.tx import show_receipt
    from p2pledger.wallet.consents import revoke_consent

    async def work(ledger: "LedgerClient") -> "Receipt":
        return await ledger.submit(revoke_consent(consent_id, reason))

    show_receipt(connection, connection.ask(connection.persona().signing, work).executed)


@consent.command("show")
@click.argument("cards", nargs=-1, type=FILE)
@click.option("--pid", type=Hex(16), help="The patient's id; required for organisations. [default: the wallet's owner]")
@with_connection
def show(connection: Connection, cards: tuple[Path, ...], pid: bytes | None) -> None:
    """List a patient's consents: who may read what, and until when.

    The chain does not store readers' names. To see them, pass the consent CARDS.

    \b
    Example:
      p2pledger consent show consent.card --wallet alice.wallet \\
          --at "City Hospital"
    """
    from p2pledger.client.policies import chosen_templates

    asking, patient = connection.about(pid)
    opened = {card.consent_id: card for card in (read_card(path) for path in cards)}

    async def work(ledger: "LedgerClient") -> "list[Consent]":
        return await ledger.consents(patient)

    found = connection.ask(asking, work)
    rows = [_row(connection, one, opened.get(one.terms.consent_id)) for one in found]
    conditions = connection.ask(asking, lambda ledger: chosen_templates(ledger, patient))
    for row, one in zip(rows, found, strict=True):
        row["state"] = with_condition(row["state"], one, conditions, ENGLISH)
    connection.session.show_all(rows, _COLUMNS)
    closed = sum(one.terms.consent_id not in opened for one in found)
    if closed:
        say(
            f"{closed} of {counted(len(found), 'consent has', 'consents have')} no card here, so readers' names are "
            "missing. Pass the consent cards as arguments to see them"
        )


def read_card(path: Path) -> "ConsentCard":
    """Read a consent card from a file. Raise InvalidInput if it is malformed."""
    from p2pledger.node.home.home import read_text
    from p2pledger.wallet.consents import CARD_CHARACTERS_MAX, ConsentCard

    return ConsentCard.load(read_text(path, CARD_CHARACTERS_MAX))


def _grantor(
    owner: "Persona", pid: bytes | None, capacity: str | None, at: str | None
) -> "Persona | RepresentedPatient":
    """Return the patient who consents: the wallet's owner, or with --as the patient in --pid."""
    from p2pledger.wallet.consents import RepresentedPatient

    if capacity is None:
        if pid not in (None, owner.did):
            raise InvalidInput(
                f"--pid does not match the wallet's owner, who is {owner.did.hex()} at {at}. To consent for somebody "
                "else, add --as"
            )
        return owner
    if pid is None:
        raise InvalidInput(f"--as {capacity} needs the patient: --pid HEX")
    return RepresentedPatient(pid, owner.organisation)


def _row(connection: Connection, found: "Consent", card: "ConsentCard | None") -> dict[str, Any]:
    from p2pledger.audit import words
    from p2pledger.audit.readers import readers_in

    terms = found.terms
    if card is not None:
        card.check(terms)
        cards = connection.members()
        who = words.actor(card.actor if terms.actor_commits else None, cards, readers_in([card]))
        what = ", ".join(map(str, card.compartments)) or "everything"
    else:
        who = ", ".join(f"commitment {one.hex()}" for one in terms.actor_commits) or "any reader"
        what = "everything" if terms.compartments is None else ", ".join(one.hex() for one in terms.compartments)
    return {
        "consent": terms.consent_id,
        "who": who,
        "what": words.extent(terms, card, what),
        "purposes": [words.purpose(purpose) for purpose in terms.purposes],
        "from": moment(terms.valid_from_ms),
        "until": end_of(connection, terms),
        "state": _state(found),
        "uses": f"{found.uses} of {terms.max_uses}" if terms.max_uses else "unlimited",
    }


def _state(found: "Consent") -> str:
    from p2pledger.cli.common.clock import now_ms

    now = now_ms()
    if found.revoked is not None:
        return f"revoked at height {found.revoked} ({found.revoke_reason})"
    if now >= found.terms.valid_to_ms:
        return "expired"
    return "in force" if found.is_in_force(now) else "not yet in force"


def _purposes(texts: tuple[str, ...]) -> Any:
    return tuple(purpose_of(text) for text in texts)


def purpose_of(text: str) -> Any:
    """Parse a purpose, given as a PurposeOfUse code in any case or in words such as "treatment"."""
    from typing import get_args

    from p2pledger.audit.words import PURPOSES
    from p2pledger.health.consent.purposes import Purpose

    in_words: dict[str, str] = {words: code for code, words in PURPOSES.items()}
    code = in_words.get(text.strip().lower(), text.strip().upper())
    if code not in get_args(Purpose):
        raise InvalidInput(
            f"purpose {text!r} is neither a PurposeOfUse code, such as TREAT, nor one of {', '.join(in_words)}"
        )
    return code


def actor_of(connection: Connection, text: str) -> tuple[Any, bytes]:
    """Parse `person:HEX`, `organisation:NAME`, `role:physician` or `group:HEX` into a kind and a handle."""
    from p2pledger.cli.identities.identity import ROLES
    from p2pledger.health.consent.contracts import role_handle

    kind, _, name = text.partition(":")
    match kind:
        case "organisation":
            return kind, connection.member(name).organisation
        case "role" if name in ROLES:
            return kind, role_handle(name)  # type: ignore[arg-type]
        case "role":
            raise InvalidInput(f"role {name!r} must be one of {', '.join(ROLES)}")
        case "person" | "group":
            return kind, Hex(16).convert(name, None, None)
        case _:
            raise InvalidInput(
                f"actor {text!r} does not have the form KIND:NAME, where KIND is one of {', '.join(ACTOR_KINDS)}"
            )
