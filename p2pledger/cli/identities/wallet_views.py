"""Wallet commands that show a person's consents and access log in plain words, across all organisations.

Each organisation knows a patient under a different id. Only the wallet can link these ids to one person.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.languages import explainer_for, language_option, show_translated
from p2pledger.cli.common.log_gaps import LOST, gap_sentence, gap_time_ms, require_whole
from p2pledger.cli.common.output import say
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.consents.display import entry_fields, say_advice, say_overview, show_effects, with_condition
from p2pledger.cli.consents.signing import Signing, read_card, show_preview, signing_options, situation_with, writer_for
from p2pledger.client.plurals import counted, for_people
from p2pledger.client.time_display import moment
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.primitives.errors import Code, InvalidInput, Rejected

if TYPE_CHECKING:
    from p2pledger.client.guardian_status import GuardianStatus
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.log_gaps import PartialLog
    from p2pledger.client.patients import PatientHistory
    from p2pledger.client.policies import ChosenTemplate
    from p2pledger.health.consent.contracts import Consent
    from p2pledger.health.records.erasure import Erasure
    from p2pledger.records.audit.sentences import Explainer
    from p2pledger.wallet.consent_effects import Situation
    from p2pledger.wallet.consents import ConsentCard
    from p2pledger.wallet.identities import OpenAs, RegisteredIdentity

T = TypeVar("T")
_PAPER = "terms.bases.paper"


@click.command("who")
@with_connection
def who(connection: Connection) -> None:
    """Show where the wallet's owner is registered, and with which id and roles."""
    from p2pledger.wallet.identities import as_known

    rows = []
    for one, about in _at_each_organisation(connection, as_known):
        rows.append({"organisation": _name(connection, one), "as": one.kind, "id": one.persona.did, **about})
    connection.session.show_all(rows, ["organisation", "as", "id", "key since", "may act as"])


@click.command("consents")
@click.argument("cards", nargs=-1, type=FILE)
@click.option("--effects", is_flag=True, help="Print who can see what as data, in place of the list.")
@language_option()
@with_connection
def consents(connection: Connection, cards: tuple[Path, ...], effects: bool, language: str | None) -> None:
    """Show who can see what now and why, and list your permissions and restrictions at all custodians.

    Pass the consent CARDS to see the readers' names. The list goes to stdout, and the sentences to stderr.

    \b
    Example:
      p2pledger wallet consents --wallet alice.wallet
    """
    opened, spoken = [read_card(path) for path in cards], Language(language or "en")
    situations = _situations(connection, opened)
    entries = _numbered(situations)
    numbers = {bytes(entry.consent.terms.consent_id): str(number) for number, entry in enumerate(entries, start=1)}
    writer = replace(writer_for(connection, spoken, opened), labels=numbers)
    places = [(_name(connection, one), situation) for one, situation in situations]
    if effects:
        show_effects(connection, writer, places)
    else:
        _show_entries(connection, entries, opened, language)
        for at, situation in places:
            say_overview(writer, at, situation)
    for at, situation in places:
        say_advice(writer, at, situation)


@dataclass(frozen=True, slots=True)
class _Entry:
    """One of the owner's consents, with the identity and the other consents that it belongs to."""

    identity: "RegisteredIdentity"
    consent: "Consent"
    situation: "Situation"


def _show_entries(
    connection: Connection, entries: list[_Entry], cards: "list[ConsentCard]", language: str | None
) -> None:
    from p2pledger.records.audit.sentences import is_partial

    explainer, conditions, rows = explainer_for(connection, language), _conditions(connection), []
    spoken = ENGLISH if explainer is None else explainer.language
    for number, entry in enumerate(entries, start=1):
        says = _described(connection, entry, cards, explainer)
        says["now"] = with_condition(says["now"], entry.consent, conditions, spoken)
        fields = {"consent": entry.consent.terms.consent_id, **entry_fields(entry.consent, entry.situation.held)}
        rows.append({"number": number, "at": _name(connection, entry.identity), **says, **fields})
    if explainer is None:
        connection.session.show_all(rows, ["number", "at", "who", "what", "why", "until", "now"])
        if rows:
            say("to revoke one, run 'p2pledger wallet revoke NUMBER' with the same options")
        return
    show_translated(connection, spoken, rows, ["number", "at", "who", "what", "why", "now"])
    if any(is_partial(entry.consent.terms) for entry in entries):
        say(spoken.say("wallet.details"))
    if rows:
        say(spoken.say("wallet.revoke"))


def _described(
    connection: Connection, entry: _Entry, cards: "Sequence[ConsentCard]", explainer: "Explainer | None"
) -> dict[str, str]:
    """Describe a consent in phrases for `who`, `what`, `why` and `now`, and without an explainer also `until`."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.consent.blocks import is_block
    from p2pledger.records.audit import words
    from p2pledger.records.audit.readers import card_of

    consent, held = entry.consent, entry.situation.held
    card = card_of(consent.terms, cards)
    if explainer is None:
        says, paper = words.consent(consent, card, connection.members(), now_ms()), f"({ENGLISH.say(_PAPER)})"
        if connection.session.form == "table":
            says["now"] = words.consent_status(consent, now_ms())
    else:
        says, paper = explainer.permission(consent, card), explainer.language.say("history.recorded")
    if held.is_paper(consent):
        says["now"] += f" {paper}"
    writer = writer_for(connection, explainer.language if explainer else ENGLISH, cards)
    if (restriction := held.restriction(consent)) is not None:
        says |= writer.restriction(restriction)
    elif is_block(consent) and connection.session.form == "table":  # Programs may read the phrases in JSON.
        says |= writer.block(consent)
    return says


@click.command("log")
@click.argument("cards", nargs=-1, type=FILE)
@language_option()
@with_connection
def log(connection: Connection, cards: tuple[Path, ...], language: str | None) -> None:
    """Show who asked for your records at all custodians, when, why and on what basis.

    The log is proven to be complete up to the last checkpoint. The chain knows only the readers' roles; pass the CARDS
    of imported FHIR Consents to see their names. The column 'released' shows whether the validators report that they
    gave the reader the keys, and for how many records. It says 'not needed' if a gateway handed out the records;
    'audit details' then shows which.

    If entries are lost at every node, a row marks each gap, and the exit status is 75.

    If a hospital enrolled you, the log starts at the enrolment. It includes the paper forms that the hospital recorded
    for you, every claim code and merge, and the logs of merged records, which are marked with the start of their id.

    Your erasure requests and their outcomes are listed too. Integrity alerts about your records follow, without proof.
    To get them with proof, run 'audit watch --kinds integrity'.

    'audit log' shows the log at one custodian, also to an organisation.

    \b
    Example:
      p2pledger wallet log --wallet alice.wallet --language en
    """
    names, logs = _known_readers(connection, cards), list["PartialLog"]()
    if explainer := explainer_for(connection, language):
        told = [*_translated_accesses(connection, explainer, names, logs), *_translated_erasures(connection, explainer)]
        told += _history(connection, explainer.language)
        told.sort(key=lambda row: row["time"])
        show_translated(connection, explainer.language, told, ["when", "at", "who", "what", "why"])
        require_whole(logs)
        return
    rows = [*_history_rows(connection), *_decisions(connection, names, logs), *_erasure_rows(connection)]
    rows.sort(key=lambda row: row["time"])
    connection.session.show_all(
        rows, ["when", "at", "who", "why", "answer", "because", "records", "released", "proven"]
    )
    require_whole(logs)


def _history(connection: Connection, language: Language) -> Iterator[dict[str, Any]]:
    """Yield the proven enrolment history at each custodian, as rows of the translated log table."""
    from p2pledger.client.patients import patient_history
    from p2pledger.records.audit import words
    from p2pledger.records.audit.enrolment_history import describe_history

    async def fetch(ledger: "LedgerClient", one: "RegisteredIdentity") -> "PatientHistory":
        return await patient_history(ledger, one.persona.did)

    for one, history in _at_each_organisation(connection, fetch, "patient"):
        custodian = words.organisation(one.persona.organisation, connection.members())
        for entry in describe_history(history, custodian, language):
            when = {"time": entry.time_ms, "when": moment(entry.time_ms), "at": _name(connection, one)}
            yield {**when, "who": entry.who, "what": entry.what, "kind": entry.kind}


def _history_rows(connection: Connection) -> Iterator[dict[str, Any]]:
    """Yield the enrolment history as rows of the log table."""
    for row in _history(connection, ENGLISH):
        about = {"why": "enrolment", "answer": row.pop("kind").upper(), "because": row.pop("what")}
        yield {**row, **about, "records": "-", "released": "-", "proven": True}


def _known_readers(connection: Connection, cards: tuple[Path, ...]) -> Mapping[bytes, str]:
    from p2pledger.records.audit.readers import readers_in

    return readers_in(_read_checked_cards(connection, cards))


def _decisions(
    connection: Connection, names: Mapping[bytes, str], logs: "list[PartialLog]"
) -> Iterator[dict[str, Any]]:
    """Yield the log lines at each custodian, add its log to `logs`, and print any warnings and alerts for the owner."""
    from p2pledger.client.releases import NOT_YET
    from p2pledger.records.audit import words

    members = connection.members()
    for one, (found, roles, guarding, alerts) in _at_each_organisation(connection, _log_and_warnings, "patient"):
        at = _name(connection, one)
        logs.append(found)
        shown = [(line, found.released.told(line), found.is_proven(line)) for line in found.lines]
        for line, released, proven in shown + [(line, NOT_YET, False) for line in found.newer]:
            says = {**words.log_line(line, members, {**roles, **names}), "released": released, "proven": proven}
            if line.decision == Code.E_OBJECTION and connection.session.form == "table":
                says["because"] = words.cause(line.decision, line.basis, line.consent_id)
            yield {"time": line.time_ms, "when": moment(line.time_ms), "at": at, **says}
        for gap in found.gaps:
            unknown, time_ms = dict.fromkeys(("who", "why", "records", "released"), "-"), gap_time_ms(gap)
            says = {
                **unknown,
                "answer": LOST,
                "because": gap_sentence(gap, ENGLISH),
                "proven": False,
                "lost": gap.count,
            }
            yield {"time": time_ms, "when": moment(time_ms), "at": at, **says}
        if found.is_whole:
            say(f"{at}: all decisions up to height {found.height}, proven: {len(found.lines)}")
        for recovery, release in found.recoveries():
            say(f"{at}: keys of the old wallet, for recovery {recovery.hex()}: released {release.text}")
        for warning in _warnings(guarding):
            say(f"{at}: {warning}")
        for alert in alerts:
            say(f"{at}: {words.alert(alert, members)}")


def _translated_accesses(
    connection: Connection, explainer: "Explainer", names: Mapping[bytes, str], logs: "list[PartialLog]"
) -> Iterator[dict[str, Any]]:
    """Like `_decisions`, but in plain sentences of the chosen language."""
    language = explainer.language
    for one, (found, roles, guarding, alerts) in _at_each_organisation(connection, _log_and_warnings, "patient"):
        at = _name(connection, one)
        logs.append(found)
        readers = {**{reader: explainer.roles(listed) for reader, listed in roles.items()}, **names}
        for place, line in enumerate((*found.lines, *found.newer)):
            says = explainer.visit(line, found.released.of_line(line), readers.get(line.actor))
            if place >= len(found.lines):
                says["what"] += f" {language.say('wallet.unproven')}"
            elif not found.is_proven(line):
                says["what"] += f" {language.say('looked.gap.unproven')}"
            yield {"time": line.time_ms, "when": moment(line.time_ms), "at": at, **says}
        for gap in found.gaps:
            says = {"who": language.say("looked.gap.title"), "what": gap_sentence(gap, language), "why": "-"}
            yield {"time": gap_time_ms(gap), "when": moment(gap_time_ms(gap)), "at": at, **says}
        notes = [
            language.say("looked.complete" if found.is_whole else "looked.incomplete", when=moment(found.proven_ms)),
            *([language.say("looked.gap.reports")] if found.lost_reports else []),
            *(explainer.earlier_keys(*pair) for pair in found.recoveries()),
            *(() if guarding is None else explainer.warnings(guarding)),
            *map(explainer.alert, alerts),
        ]
        for note in notes:
            say(f"{at}: {note}")


async def _log_and_warnings(ledger: "LedgerClient", one: "RegisteredIdentity") -> Any:
    """Fetch the log, the roles of its readers, the guardian status and the integrity alerts."""
    from p2pledger.client.partial_log import available_log
    from p2pledger.records.audit.readers import roles_of
    from p2pledger.records.integrity import alerts_about

    about = await _guarding(ledger, one), await alerts_about(ledger, one.persona.did)
    log = await available_log(ledger, one.persona.did)
    return log, await roles_of(ledger, (*log.lines, *log.newer)), *about


def _translated_erasures(connection: Connection, explainer: "Explainer") -> Iterator[dict[str, Any]]:
    """Like `_erasure_rows`, but in plain sentences of the chosen language. This list has no proof."""
    for one, erasures in _at_each_organisation(connection, _erasures, "patient"):
        for erasure in erasures:
            says, time_ms = explainer.deletion(erasure), erasure.requested_ms
            when = {"time": time_ms, "when": moment(time_ms), "at": _name(connection, one)}
            yield {**when, "who": says["who"], "what": f"{says['what']} {says['now']}"}


def _erasure_rows(connection: Connection) -> Iterator[dict[str, Any]]:
    """Yield the owner's erasure requests as rows of the log table."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.records.audit import words

    members = connection.members()
    for one, erasures in _at_each_organisation(connection, _erasures, "patient"):
        for erasure in erasures:
            says, time_ms = words.erasure(erasure, members, now_ms()), erasure.requested_ms
            when = {"time": time_ms, "when": moment(time_ms), "at": _name(connection, one)}
            about = {"who": says["asked by"], "why": "erasure", "answer": says["now"], "records": says["records"]}
            yield {**when, **about, "because": "-", "released": "-", "proven": False}


async def _erasures(ledger: "LedgerClient", one: "RegisteredIdentity") -> "list[Erasure]":
    return await ledger.erasures(one.persona.did)


@click.command("revoke")
@click.argument("number", type=click.IntRange(min=1))
@signing_options
@with_connection
def revoke(connection: Connection, number: int, signing: Signing) -> None:
    """End the permission, or lift the restriction, that 'wallet consents' lists under NUMBER.

    The command first shows what will change and what stays open.

    'consent revoke' does the same by id.

    \b
    Example:
      p2pledger wallet revoke 2 --wallet alice.wallet
    """
    from p2pledger.wallet.consents import revoke_consent

    found = _numbered(_situations(connection, signing.cards))
    if number > len(found):
        raise InvalidInput(f"there is no number {number} among {counted(len(found), 'consent')}; see 'wallet consents'")
    entry = found[number - 1]
    identifier, revoked = entry.consent.terms.consent_id, entry.consent.revoked
    if revoked is not None:
        raise InvalidInput(f"consent {identifier.hex()} was already revoked at height {revoked}")
    at, explainer = _name(connection, entry.identity), explainer_for(connection, signing.chosen_language)
    says, operation = _described(connection, entry, signing.cards, explainer), revoke_consent(identifier)
    if explainer is None:
        say(for_people(f"consent {identifier.hex()} at {at}: {says['who']}, {says['what']}, until {says['until']}"))
    else:
        say(f"{at}: {'; '.join(says.values())}")
    show_preview(connection, signing, entry.situation, [operation])
    question = "Revoke this consent?" if explainer is None else explainer.language.say("wallet.sure")
    if not signing.is_confirmed and not click.confirm(question, err=True):
        raise InvalidInput("cancelled; nothing was revoked")
    receipt = connection.ask(entry.identity.persona.signing, lambda ledger: ledger.submit(operation))
    show_receipt(connection, receipt.executed)


async def _guarding(ledger: "LedgerClient", one: "RegisteredIdentity") -> "GuardianStatus | None":
    try:
        return await ledger.guardian_status(one.persona.did)
    except Rejected:
        return None


def _warnings(found: "GuardianStatus | None") -> list[str]:
    """Return warnings about recoveries, guardian changes and freezes, which the owner may need to contest in time."""
    from p2pledger.cli.common.clock import now_ms

    if found is None:
        return []
    held, recovery, told = found.guardianship, found.recovery, []
    if recovery is not None and recovery.progress == "pending":
        end = (
            "it cannot be vetoed"
            if recovery.is_beyond_veto
            else "if this was not you, run: p2pledger wallet recovery veto"
        )
        told.append(f"RECOVERY PENDING: other keys will replace yours from {moment(recovery.due_ms)} on; {end}")
    if held.proposed is not None and now_ms() < held.proposed.from_ms:
        told.append(
            f"NEW GUARDIANS take over from {moment(held.proposed.from_ms)} on. If you did not appoint them, ask your "
            "current guardians to freeze your key"
        )
    if held.frozen_at(now_ms()):
        told.append(
            f"FROZEN by your guardians until {moment(held.frozen_ms)}: you cannot grant consents or change your key"
        )
    return told


def _conditions(connection: Connection) -> "dict[bytes, ChosenTemplate]":
    """Return the conditions of the owner's consents, by consent id."""
    from p2pledger.client.policies import chosen_templates

    found = _at_each_organisation(connection, lambda ledger, one: chosen_templates(ledger, one.persona.did), "patient")
    return {consent_id: chosen for _, conditions in found for consent_id, chosen in conditions.items()}


def _situations(connection: Connection, cards: "Sequence[ConsentCard]") -> "list[tuple[RegisteredIdentity, Situation]]":
    """Return the owner's consents at each custodian. Raises Rejected if a card does not match its consent."""
    return _at_each_organisation(
        connection, lambda ledger, one: situation_with(ledger, one.persona.did, cards), "patient"
    )


def _numbered(situations: "Sequence[tuple[RegisteredIdentity, Situation]]") -> list[_Entry]:
    """Return all consents, oldest first, so that a new one never renumbers the others.

    A permission comes before the restrictions that were signed with it.
    """
    from p2pledger.health.consent.restrictions import only_denies

    found = [_Entry(one, consent, situation) for one, situation in situations for consent in situation.held.consents]
    return sorted(found, key=lambda one: (one.consent.granted, only_denies(one.consent), one.consent.terms.consent_id))


def _at_each_organisation(
    connection: Connection, work: "Callable[[LedgerClient, RegisteredIdentity], Awaitable[T]]", kind: str | None = None
) -> "list[tuple[RegisteredIdentity, T]]":
    """Run `work` at each organisation where the owner is registered (as `kind`, if given), and return the results.

    For a patient, `work` also runs for each merged identity. Raise Rejected(E_NOT_FOUND) if there is no such
    organisation.
    """
    from p2pledger.wallet.identities import duplicates_of, known

    held, places = connection.wallet(), connection.places()

    async def each(open_as: "OpenAs") -> "list[tuple[RegisteredIdentity, T]]":
        found = await known(open_as, held, await places(open_as, held))
        answers = []
        for one in found:
            if kind in (None, one.kind):
                async with open_as(one.persona.signing) as ledger:
                    merged = await duplicates_of(ledger, one) if kind == "patient" else []
                    answers += [(identity, await work(ledger, identity)) for identity in (one, *merged)]
        return answers

    answers = connection.ask_as_many(each)
    if not answers:
        names = connection.at or "any organisation"
        what = "not registered" if kind is None else f"not a {kind}"
        raise Rejected(Code.E_NOT_FOUND, f"the wallet's owner is {what} at {names}; see 'identity register'")
    return answers


def _read_checked_cards(connection: Connection, paths: tuple[Path, ...]) -> "list[ConsentCard]":
    """Read consent cards, and check each against its consent on the chain. Raise InvalidInput on a mismatch."""
    cards = [read_card(path) for path in paths]
    known = {one.consent.terms.consent_id for one in _numbered(_situations(connection, cards))} if cards else set()
    for card in cards:
        if card.consent_id not in known:
            raise InvalidInput(f"the card is for consent {card.consent_id.hex()}, which is not one of this patient's")
    return cards


def _name(connection: Connection, one: "RegisteredIdentity") -> str:
    from p2pledger.records.audit import words

    name = words.organisation(one.persona.organisation, connection.members())
    return f"{name} ({one.persona.did[:4].hex()})" if one.is_duplicate else name
