"""What concerns a wallet's owner, in plain words and over all organisations at once (F-75).

Who may see what until when; who looked, when, why and on which basis; and one step to take a consent back. The
organisations know their patient under different ids; only the wallet shows them as one person.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.languages import explainer_for, language_option, show_told
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import counted, for_people
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import Code, InvalidInput, Rejected

if TYPE_CHECKING:
    from p2pledger.audit.sentences import Explainer
    from p2pledger.client.guardian_status import Guarding
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.consent.contracts import Consent
    from p2pledger.health.records.erasure import Erasure
    from p2pledger.wallet.consents import ConsentCard
    from p2pledger.wallet.identities import Known, OpenAs

T = TypeVar("T")


@click.command("who")
@with_connection
def who(connection: Connection) -> None:
    """Show where the chain knows the wallet's owner, with which id and roles."""
    from p2pledger.wallet.identities import as_known

    rows = []
    for one, about in _everywhere(connection, as_known):
        rows.append({"organisation": _name(connection, one), "as": one.kind, "id": one.persona.did, **about})
    connection.session.show_all(rows, ["organisation", "as", "id", "key since", "may act as"])


@click.command("consents")
@click.argument("cards", nargs=-1, type=FILE)
@language_option()
@with_connection
def consents(connection: Connection, cards: tuple[Path, ...], language: str | None) -> None:
    """Show who may see what until when, at all custodians. Consent CARDS add the readers' names."""
    from p2pledger.audit import words
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.cli.consents.consent import read_card

    opened = {card.consent_id: card for card in (read_card(path) for path in cards)}
    if explainer := explainer_for(connection, language):
        _tell_permissions(connection, explainer, opened)
        return
    members = connection.members()
    rows = []
    for number, (one, consent) in enumerate(_numbered(connection), start=1):
        card = _checked(opened.get(consent.terms.consent_id), consent)
        says = words.consent(consent, card, members, now_ms())
        rows.append({"number": number, "at": _name(connection, one), **says})
    connection.session.show_all(rows, ["number", "at", "who", "what", "why", "until", "now"])
    if rows:
        say("to take one back: p2pledger wallet revoke NUMBER, with the same options")


def _tell_permissions(connection: Connection, explainer: "Explainer", opened: "Mapping[bytes, ConsentCard]") -> None:
    from p2pledger.audit.sentences import is_partial

    found, rows = _numbered(connection), []
    for number, (one, consent) in enumerate(found, start=1):
        card = _checked(opened.get(consent.terms.consent_id), consent)
        rows.append({"number": number, "at": _name(connection, one), **explainer.permission(consent, card)})
    show_told(connection, explainer.language, rows, ["number", "at", "who", "what", "why", "now"])
    if any(is_partial(consent.terms) for _, consent in found):
        say(explainer.language.say("wallet.details"))
    if rows:
        say(explainer.language.say("wallet.revoke"))


@click.command("log")
@click.argument("cards", nargs=-1, type=FILE)
@language_option()
@with_connection
def log(connection: Connection, cards: tuple[Path, ...], language: str | None) -> None:
    """Show who looked, when, why and on which basis, at all custodians. Proven to be complete up to a checkpoint.

    The chain knows readers' roles; the CARDS of FHIR Consents add their names.

    'released' says whether validators report that they gave the reader the keys, and of how many records.

    The owner's requests for erasure are listed, too, with their outcome. Integrity alerts about the records follow
    without proof; `audit watch --kinds integrity` prints them with proof.
    """
    names = _known_readers(connection, cards)
    if explainer := explainer_for(connection, language):
        told = [*_told_visits(connection, explainer, names), *_told_deletions(connection, explainer)]
        told.sort(key=lambda row: row["time"])
        show_told(connection, explainer.language, told, ["when", "at", "who", "what", "why"])
        return
    rows = sorted([*_decisions(connection, names), *_asked_to_erase(connection)], key=lambda row: row["time"])
    connection.session.show_all(
        rows, ["when", "at", "who", "why", "answer", "because", "records", "released", "proven"]
    )


def _known_readers(connection: Connection, cards: tuple[Path, ...]) -> Mapping[bytes, str]:
    from p2pledger.audit.readers import readers_in

    return readers_in(_opened(connection, cards))


def _decisions(connection: Connection, names: Mapping[bytes, str]) -> Iterator[dict[str, Any]]:
    """The lines of the log at each custodian; what else its owner must know is said."""
    from p2pledger.audit import words
    from p2pledger.client.releases import NOT_YET

    members = connection.members()
    for one, (found, roles, guarding, alerts) in _everywhere(connection, _log_and_warnings, "patient"):
        at = _name(connection, one)
        shown = [(line, found.released.told(line), True) for line in found.lines]
        for line, released, proven in shown + [(line, NOT_YET, False) for line in found.newer]:
            says = {**words.log_line(line, members, {**roles, **names}), "released": released, "proven": proven}
            yield {"time": line.time_ms, "when": moment(line.time_ms), "at": at, **says}
        say(f"{at}: all decisions up to height {found.height}, proven: {len(found.lines)}")
        for recovery, release in found.released.recoveries((*found.lines, *found.newer)):
            say(f"{at}: keys of the old wallet, for recovery {recovery.hex()}: released {release.text}")
        for warning in _warnings(guarding):
            say(f"{at}: {warning}")
        for alert in alerts:
            say(f"{at}: {words.alert(alert, members)}")


def _told_visits(
    connection: Connection, explainer: "Explainer", names: Mapping[bytes, str]
) -> Iterator[dict[str, Any]]:
    """As `_decisions`, in plain sentences."""
    language = explainer.language
    for one, (found, roles, guarding, alerts) in _everywhere(connection, _log_and_warnings, "patient"):
        at = _name(connection, one)
        readers = {**{reader: explainer.roles(listed) for reader, listed in roles.items()}, **names}
        for place, line in enumerate((*found.lines, *found.newer)):
            says = explainer.visit(line, found.released.of_line(line), readers.get(line.actor))
            if place >= len(found.lines):
                says["what"] += f" {language.say('wallet.unproven')}"
            yield {"time": line.time_ms, "when": moment(line.time_ms), "at": at, **says}
        notes = [
            language.say("looked.complete", when=moment(found.proven_ms)),
            *(explainer.earlier_keys(*pair) for pair in found.released.recoveries((*found.lines, *found.newer))),
            *(() if guarding is None else explainer.warnings(guarding)),
            *map(explainer.alert, alerts),
        ]
        for note in notes:
            say(f"{at}: {note}")


async def _log_and_warnings(ledger: "LedgerClient", one: "Known") -> Any:
    """(log, roles of its readers, guardians, integrity alerts)."""
    from p2pledger.audit.readers import roles_of
    from p2pledger.records.integrity import alerts_about

    about = await _guarding(ledger, one), await alerts_about(ledger, one.persona.did)
    log = await ledger.log(one.persona.did)
    return log, await roles_of(ledger, (*log.lines, *log.newer)), *about


def _told_deletions(connection: Connection, explainer: "Explainer") -> Iterator[dict[str, Any]]:
    """As `_asked_to_erase`, in plain sentences. The list of them has no proof."""
    for one, erasures in _everywhere(connection, _erasures, "patient"):
        for erasure in erasures:
            says, time_ms = explainer.deletion(erasure), erasure.requested_ms
            when = {"time": time_ms, "when": moment(time_ms), "at": _name(connection, one)}
            yield {**when, "who": says["who"], "what": f"{says['what']} {says['now']}"}


def _asked_to_erase(connection: Connection) -> Iterator[dict[str, Any]]:
    """The owner's requests for erasure, as lines of the same table."""
    from p2pledger.audit import words
    from p2pledger.cli.common.clock import now_ms

    members = connection.members()
    for one, erasures in _everywhere(connection, _erasures, "patient"):
        for erasure in erasures:
            says, time_ms = words.erasure(erasure, members, now_ms()), erasure.requested_ms
            when = {"time": time_ms, "when": moment(time_ms), "at": _name(connection, one)}
            about = {"who": says["asked by"], "why": "erasure", "answer": says["now"], "records": says["records"]}
            yield {**when, **about, "because": "-", "released": "-", "proven": False}


async def _erasures(ledger: "LedgerClient", one: "Known") -> "list[Erasure]":
    return await ledger.erasures(one.persona.did)


@click.command("revoke")
@click.argument("number", type=click.IntRange(min=1))
@click.option("--yes", is_flag=True, help="Do not ask.")
@language_option("The question in this language.")
@with_connection
def revoke(connection: Connection, number: int, yes: bool, language: str | None) -> None:
    """Revoke the consent that 'wallet consents' shows under NUMBER. From its block on nobody can use it."""
    from p2pledger.audit import words
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.cli.governance.tx import show_receipt
    from p2pledger.wallet.consents import revoke_consent

    found = _numbered(connection)
    if number > len(found):
        raise InvalidInput(f"there is no number {number} among {counted(len(found), 'consent')}; see 'wallet consents'")
    one, consent = found[number - 1]
    says = words.consent(consent, None, connection.members(), now_ms())
    identifier = consent.terms.consent_id
    if consent.revoked is not None:
        raise InvalidInput(f"consent {identifier.hex()} cannot be taken back: it is {says['now']}")
    at, explainer = _name(connection, one), explainer_for(connection, language)
    if explainer is None:
        say(for_people(f"consent {identifier.hex()} at {at}: {says['who']}, {says['what']}, {says['until']}"))
    else:
        say(f"{at}: {'; '.join(explainer.permission(consent, None).values())}")
    question = "Take it back?" if explainer is None else explainer.language.say("wallet.sure")
    if not yes and not click.confirm(question, err=True):
        raise InvalidInput("nothing was taken back")

    async def work(ledger: "LedgerClient") -> Any:
        return await ledger.submit(revoke_consent(identifier))

    show_receipt(connection, connection.ask(one.persona.signing, work).executed)


async def _guarding(ledger: "LedgerClient", one: "Known") -> "Guarding | None":
    try:
        return await ledger.guarding(one.persona.did)
    except Rejected:
        return None


def _warnings(found: "Guarding | None") -> list[str]:
    """What an owner must know at once: it may be a thief's doing, and there is a time to object (F-24, F-25)."""
    from p2pledger.cli.common.clock import now_ms

    if found is None:
        return []
    held, recovery, told = found.guardianship, found.recovery, []
    if recovery is not None and recovery.progress == "pending":
        end = "no veto ends it" if recovery.is_beyond_veto else "not you? p2pledger wallet recovery veto"
        told.append(f"A RECOVERY WAITS: other keys take the place of yours from {moment(recovery.due_ms)} on; {end}")
    if held.proposed is not None and now_ms() < held.proposed.from_ms:
        told.append(f"OTHER GUARDIANS from {moment(held.proposed.from_ms)} on; not by you? have your guardians freeze")
    if held.frozen_at(now_ms()):
        told.append(f"FROZEN by your guardians until {moment(held.frozen_ms)}: no new consents, no other key")
    return told


def _numbered(connection: Connection) -> "list[tuple[Known, Consent]]":
    """The owner's consents at all custodians, the oldest first: a new one never changes an older one's number."""

    async def all_of(ledger: "LedgerClient", one: "Known") -> "list[Consent]":
        return await ledger.consents(one.persona.did)

    found = [(one, consent) for one, held in _everywhere(connection, all_of, "patient") for consent in held]
    return sorted(found, key=lambda pair: (pair[1].granted, pair[1].terms.consent_id))


def _everywhere(
    connection: Connection, work: "Callable[[LedgerClient, Known], Awaitable[T]]", kind: str | None = None
) -> "list[tuple[Known, T]]":
    """What `work` makes of each organisation where the chain knows the owner, as `kind` where one is named.

    Raises Rejected(E_NOT_FOUND) where it is known nowhere.
    """
    from p2pledger.wallet.identities import known

    held, places = connection.wallet(), connection.places()

    async def each(open_as: "OpenAs") -> "list[tuple[Known, T]]":
        found = await known(open_as, held, await places(open_as, held))
        answers = []
        for one in found:
            if kind in (None, one.kind):
                async with open_as(one.persona.signing) as ledger:
                    answers.append((one, await work(ledger, one)))
        return answers

    answers = connection.ask_as_many(each)
    if not answers:
        names = connection.at or "any organisation"
        what = "nobody" if kind is None else f"no {kind}"
        raise Rejected(Code.E_NOT_FOUND, f"the wallet's owner is {what} at {names}; see 'identity register'")
    return answers


def _opened(connection: Connection, paths: tuple[Path, ...]) -> "list[ConsentCard]":
    """The cards in files, each checked against its consent on the chain; raises InvalidInput."""
    from p2pledger.cli.consents.consent import read_card

    cards = [read_card(path) for path in paths]
    consents = {found.terms.consent_id: found for _, found in _numbered(connection)} if cards else {}
    for card in cards:
        if card.consent_id not in consents:
            raise InvalidInput(f"the card names no consent of this patient: {card.consent_id.hex()}")
        _checked(card, consents[card.consent_id])
    return cards


def _checked(card: "ConsentCard | None", consent: "Consent") -> "ConsentCard | None":
    if card is not None:
        card.check(consent.terms)
    return card


def _name(connection: Connection, one: "Known") -> str:
    from p2pledger.audit import words

    return words.organisation(one.persona.organisation, connection.members())
