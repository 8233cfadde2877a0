"""`p2pledger consent`: a patient decides who may read which records, for what purpose and until when."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import say
from p2pledger.cli.common.receipts import show_receipt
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
from p2pledger.cli.consents.display import end_of, entry_fields, with_condition
from p2pledger.cli.consents.granting import SET_ASIDE, confirmed_grant, submit_grant
from p2pledger.cli.consents.signing import (
    Signing,
    confirm,
    fetch_situation,
    read_card,
    show_preview,
    signing_options,
    situation_with,
    writer_for,
)
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.health.i18n import ENGLISH
from p2pledger.primitives.errors import InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.health.consent.contracts import Consent
    from p2pledger.wallet.consent_entries import ConsentDocument
    from p2pledger.wallet.consents import Compartment, ConsentCard, Scope

REASONS = ("withdrawn", "error", "expired", "superseded", "other")
_COLUMNS = ["consent", "who", "what", "purposes", "from", "until", "state", "uses"]
_SUBCOMMANDS = {
    "import": "consents.consent_documents:import_",
    "names": "consents.consent_documents:names",
    "explain": "consents.effects:explain",
    "deceased": "consents.proxies:deceased",
    "proxy": "consents.proxies:proxy",
    "block": "consents.restrictions:block",
    "restore-default": "consents.restrictions:restore_default",
    "restrict": "consents.restrictions:restrict",
    "sign-again": "consents.restrictions:sign_again",
    "templates": "consents.templates:templates",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def consent() -> None:
    """Grant, restrict, revoke and list consents."""


@consent.command("grant")
@PID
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
@CAPACITY
@click.option(
    "--max-uses", type=click.IntRange(0), default=0, help="Maximum number of accesses. [default: 0, meaning no limit]"
)
@click.option("--condition", metavar="NAME[,SETTING=N]", help="Permit only if this is met. See 'consent templates'.")
@click.option(
    "--only-this-permission",
    "is_condition_local",
    is_flag=True,
    help="Do not let a condition on the whole chart hold against the default policy and other permissions.",
)
@SET_ASIDE
@click.option("--never-break-glass", is_flag=True, help="Forbid emergency access (breaking the glass).")
@click.option("--to", "target", type=FILE, help="Write the consent card to this file. [default: stdout]")
@signing_options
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
    is_condition_local: bool,
    sets_aside: tuple[bytes, ...],
    signing: Signing,
) -> None:
    """Grant a permission as the wallet's owner, or for somebody else with --as.

    Give either --compartment or --everything, and either --for or --until. The command shows what will change, and
    prints a consent card, which the reader needs in order to request access. --except-label, and --condition on the
    whole chart, also write a restriction.

    \b
    Example:
      p2pledger consent grant --wallet alice.wallet --at "City Hospital" \\
          --actor role:physician --purpose treatment --everything --for 30d \\
          --to consent.card
    """
    from p2pledger.wallet.consent_entries import ConsentDocument
    from p2pledger.wallet.consents import grant_consent

    if everything == bool(compartments):
        raise InvalidInput("use either --compartment or --everything")
    if (span_ms is None) == (until_ms is None):
        raise InvalidInput("use either --for or --until")
    if labels and nothing_sensitive:
        raise InvalidInput("use either --label or --nothing-sensitive")
    if is_condition_local and condition is None:
        raise InvalidInput("--only-this-permission needs --condition")
    owner = connection.persona()
    patient = grantor_of(owner, pid, capacity, connection.at)
    kind, reader = actor_of(connection, actor)
    period = period_of(connection, connection.time_ms(owner.signing), from_ms, until_ms, span_ms)
    names = read_names(names_file, patient.did)
    opened = labels_of(labels, names, "--label", is_denied=False) if labels or nothing_sensitive else None
    excluded = labels_of(denied, names, "--except-label", is_denied=True)
    operation, card = grant_consent(
        patient,
        reader,
        compartments,
        [purpose_of(text) for text in purposes],
        *period,
        kind=kind,
        scope=replace(scope, records=tuple(sorted(set(records))), labels=opened, denied_labels=excluded),
        capacity=capacity or "patient",
        max_uses=max_uses,
        btg="never" if never_break_glass else "policy",
    )
    chosen, openings = read_condition(connection, condition, signing.language), [*filter(None, [card.actor])]
    document = ConsentDocument(operation, openings, False, chosen, sets_aside, is_condition_local)
    _grant(connection, signing.with_cards([card]), document, card, target)


def _grant(
    connection: Connection, signing: Signing, document: "ConsentDocument", card: "ConsentCard", target: Path | None
) -> None:
    """Confirm and submit a grant. The card is written first, because the consent is useless without it."""
    from p2pledger.home.files import write_new

    confirmed = confirmed_grant(connection, signing, document, None, is_kept=False)
    if target is not None:
        write_new(target, card.dump().encode(), 0o600)
    receipt = submit_grant(connection, confirmed, [] if target is None else [target])
    if target is None:
        click.echo(card.dump(), nl=False)
    say(f"consent {card.consent_id.hex()} is in force since height {receipt.executed.receipt.height}, proven")
    say(f"it ends {moment(card.valid_to_ms)}. Keep the card, and give the reader a copy")
    for one in confirmed.restrictions:
        say(f"restriction {one.hex()} was signed with it, and lasts as long even if you revoke the permission")


@consent.command("revoke")
@click.argument("consent_id", type=Hex(16), metavar="CONSENT")
@click.option(
    "--reason", type=click.Choice(REASONS), default="withdrawn", show_default=True, help="Why the consent is revoked."
)
@click.option("--pid", type=Hex(16), help="As a proxy: the patient's id, so that the effect can be shown.")
@signing_options
@with_connection
def revoke(connection: Connection, consent_id: bytes, reason: Any, pid: bytes | None, signing: Signing) -> None:
    """End the permission, or lift the restriction, with id CONSENT.

    The command first shows what will change and what stays open. 'consent show' lists the ids.

    'wallet revoke' does the same by the number that 'wallet consents' lists.

    \b
    Example:
      p2pledger consent revoke $CONSENT --wallet alice.wallet \\
          --at "City Hospital"
    """
    from p2pledger.wallet.consents import revoke_consent

    owner, operation = connection.persona(), revoke_consent(consent_id, reason)
    try:
        situation = fetch_situation(connection, owner.signing, pid or owner.did, signing)
    except Unavailable as error:  # Nothing may keep her from trying to revoke.
        say(f"the effect cannot be shown now: {error}")
        situation = None
    if situation is not None:
        if any(one.terms.consent_id == consent_id for held in situation.held.identities for one in held.consents):
            show_preview(connection, signing, situation, [operation])
        else:
            say("this is not one of this patient's consents, so the effect cannot be shown. A proxy can add --pid")
    confirm(signing)
    show_receipt(connection, connection.ask(owner.signing, lambda ledger: ledger.submit(operation)).executed)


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
    from p2pledger.health.consent.restrictions import only_denies
    from p2pledger.records.audit.readers import card_of
    from p2pledger.wallet.consent_effects import break_glass_rule

    asking, patient = connection.about(pid)
    opened = [read_card(path) for path in cards]

    situation = connection.ask(asking, lambda ledger: situation_with(ledger, patient, ()))
    held = situation.held
    conditions = connection.ask(asking, lambda ledger: chosen_templates(ledger, patient))
    writer, rows = writer_for(connection, ENGLISH, opened), []
    for one in held.consents:
        row, restriction = _row(connection, one, card_of(one.terms, opened)), held.restriction(one)
        if restriction is not None:
            says = writer.restriction(restriction)
            row |= {"who": says["who"], "what": says["what"]}
        elif only_denies(one) and connection.session.form == "table":
            row["what"] = "nothing (an objection)"
        row["state"] = with_condition(row["state"], one, conditions, ENGLISH)
        rows.append(row | entry_fields(one, held))
    connection.session.show_all(rows, _COLUMNS)
    if (rule := break_glass_rule(held, situation.setting.time_ms)) != "policy":
        say(ENGLISH.say(f"wallet.effects.glass.{rule}"))
    if situation.is_limited:
        say(ENGLISH.say("wallet.effects.limited"))
    found = [one for one in held.consents if held.restriction(one) is None]
    closed = sum(card_of(one.terms, opened) is None for one in found)
    if closed:
        say(
            f"{closed} of {counted(len(found), 'consent has', 'consents have')} no card here, so readers' names are "
            "missing. Pass the consent cards as arguments to see them"
        )


def _row(connection: Connection, found: "Consent", card: "ConsentCard | None") -> dict[str, Any]:
    from p2pledger.records.audit import words
    from p2pledger.records.audit.readers import readers_in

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
