"""Show a patient what a change to her consents will do, ask her if there is a terminal, and submit the change."""

import functools
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection
from p2pledger.cli.common.languages import language_option
from p2pledger.cli.common.output import say
from p2pledger.health.i18n import Language
from p2pledger.primitives.errors import Code, ConfigError, InvalidInput, Rejected, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.drafts import Draft
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.health.consent.restrictions import NamedReader, Restrict
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.records.audit.effect_sentences import EffectWriter, Remedies
    from p2pledger.wallet.consent_changes import ConsentChange
    from p2pledger.wallet.consent_effects import Preview, Situation
    from p2pledger.wallet.consents import ConsentCard


@dataclass(frozen=True, slots=True)
class Signing:
    """How a change is shown and confirmed."""

    chosen_language: str | None
    cards: "Sequence[ConsentCard]" = ()
    """The consent cards that give the readers their names."""
    is_confirmed: bool = False

    @property
    def language(self) -> Language:
        """The language of the explanations, which is English unless one was chosen."""
        return Language(self.chosen_language or "en")

    def with_cards(self, cards: "Sequence[ConsentCard]") -> "Signing":
        """Return the same options with more cards."""
        return replace(self, cards=(*self.cards, *cards))


def signing_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of every command that changes consents, and pass them as one `Signing` named `signing`."""

    @click.option(
        "--card",
        "card_files",
        type=FILE,
        multiple=True,
        help="The card of an earlier consent, so that the preview can name its reader. Can be repeated.",
    )
    @click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
    @language_option("Explain the change in this language.")
    @functools.wraps(command)
    def wrapped(*args: Any, card_files: tuple[Path, ...], yes: bool, language: str | None, **options: Any) -> Any:
        signing = Signing(language, [read_card(path) for path in card_files], yes)
        return command(*args, signing=signing, **options)

    return wrapped


def read_card(path: Path) -> "ConsentCard":
    """Read a consent card from a file. Raise InvalidInput if it is malformed."""
    from p2pledger.home.files import read_text
    from p2pledger.wallet.consents import CARD_CHARACTERS_MAX, ConsentCard

    return ConsentCard.load(read_text(path, CARD_CHARACTERS_MAX))


async def situation_with(
    ledger: "LedgerClient", pid: bytes, cards: "Sequence[ConsentCard]", people: Sequence[bytes] = ()
) -> "Situation":
    """Fetch a patient's consents, and check the cards that belong to them. Raises Rejected."""
    from p2pledger.wallet.consent_client import situation_of

    found = await situation_of(ledger, pid, [card.actor for card in cards if card.actor is not None], people)
    terms = {one.terms.consent_id: one.terms for held in found.held.identities for one in held.consents}
    for card in cards:
        if card.consent_id in terms:
            card.check(terms[card.consent_id])
    return replace(found, organisations=[card.organisation for card in ledger.founding.genesis.cards])


def writer_for(connection: Connection, language: Language, cards: "Sequence[ConsentCard]" = ()) -> "EffectWriter":
    """Return what describes effects in this language, with the names on these cards."""
    from p2pledger.records.audit.effect_sentences import EffectWriter
    from p2pledger.records.audit.readers import readers_in

    return EffectWriter(language, connection.members(), readers_in(cards))


def fetch_situation(
    connection: Connection, key: "SigningKey", pid: bytes, signing: Signing, operations: "Sequence[ConsentChange]" = ()
) -> "Situation | None":
    """Fetch what a preview of these operations needs. If the node withholds it, say so and return None."""
    people = [one.handle for one in _named_in_public(operations) if one.kind == "person"]
    try:
        return connection.ask(key, lambda ledger: situation_with(ledger, pid, signing.cards, people))
    except Rejected as error:
        if error.code is Code.E_COMMIT_MISMATCH:
            raise
        say(
            "this node does not let you see the earlier consents, so the effect of this change cannot be shown. Ask "
            "the patient or the custodian about them"
        )
        return None


def show_preview(
    connection: Connection,
    signing: Signing,
    situation: "Situation",
    operations: "Sequence[ConsentChange]",
    implied: "Sequence[Restrict]" = (),
) -> None:
    """Say what these operations will change, and what stays open.

    `implied` has what they exclude before protocol version 4, where that is not an operation of its own.
    """
    from p2pledger.health.consent.restrictions import Restrict
    from p2pledger.wallet.consent_effects import preview
    from p2pledger.wallet.other_purposes import open_for_other_purposes

    _require_room_for_conditions(situation, operations)
    writer, found = writer_for(connection, signing.language, signing.cards), preview(situation, operations)
    writer = replace(writer, remedies=_remedies(connection, situation, operations))
    restrictions = [*(one for one in operations if isinstance(one, Restrict)), *implied]
    for line in (
        *writer.preview(found, situation.setting.time_ms),
        *writer.other_purposes(open_for_other_purposes(situation, operations, restrictions)),
        *_notes(writer, situation, found, operations),
    ):
        say(line)


def _remedies(connection: Connection, situation: "Situation", operations: "Sequence[ConsentChange]") -> "Remedies":
    from p2pledger.health.consent.blocks import ReaderBlock
    from p2pledger.records.audit.effect_sentences import Remedies
    from p2pledger.wallet.consent_changes import applied

    held, options = situation.held, tuple[str, ...]()
    if connection.at is not None and connection.persona().did != held.pid:
        signed = (one.terms.capacity for one in reversed(applied(held, operations).consents))
        options = (f"--as {next((one for one in signed if one != 'patient'), 'proxy')}", f"--pid {held.pid.hex()}")
    return Remedies(held.enforces_restrictions, connection.epochs().can(ReaderBlock), options)


def confirm(signing: Signing) -> None:
    """Ask for confirmation, unless there is no terminal. Raises InvalidInput if the answer is no."""
    if signing.is_confirmed or not has_terminal():
        return
    if not click.confirm(signing.language.say("wallet.effects.sure"), err=True):
        raise InvalidInput("cancelled; nothing was signed")


def has_terminal() -> bool:
    """Return whether somebody can see a question and answer it."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def preview_and_submit(
    connection: Connection, signing: Signing, pid: bytes, operations: "Sequence[ConsentChange]"
) -> "Receipt":
    """Show the effect of operations on a patient's consents, ask, and submit them as the wallet's owner."""
    key = connection.persona().signing
    situation = fetch_situation(connection, key, pid, signing, operations)
    if situation is not None:
        show_preview(connection, signing, situation, operations)
    confirm(signing)
    return connection.ask(key, lambda ledger: ledger.submit(*operations))


def confirm_draft(connection: Connection, signing: Signing, draft: "Draft") -> None:
    """Show the effect of a draft's changes to consents, and ask. Other drafts need no confirmation."""
    from p2pledger.health.consent.contracts import ConsentGrant
    from p2pledger.health.consent.restrictions import PermissionGrant, Restrict
    from p2pledger.wallet.consent_changes import ConsentChange

    if connection.wallet_file is None:
        return
    changes = [one for one in draft.operations if isinstance(one, ConsentChange)]
    if not changes:
        return
    person, granted = connection.persona(), (one.terms if isinstance(one, PermissionGrant) else one for one in changes)
    pid = next((one.pid for one in granted if isinstance(one, ConsentGrant | Restrict)), person.did)
    try:
        situation = fetch_situation(connection, person.signing, pid, signing, changes)
    except (InvalidInput, ConfigError, Unavailable) as error:
        say(f"warning: this draft changes consents, and the effect cannot be shown without a node: {error}")
    else:
        if situation is not None:
            show_preview(connection, signing, situation, changes)
            is_excluding = any(isinstance(one, ConsentGrant) and one.exceptions for one in changes)
            if is_excluding and not situation.held.enforces_restrictions:
                say(signing.language.say("wallet.effects.unenforced"))
    confirm(signing)


def _require_room_for_conditions(situation: "Situation", operations: "Sequence[ConsentChange]") -> None:
    """Refuse, with advice, what the chain would refuse with a bare E_QUOTA."""
    from p2pledger.health.consent.restrictions import Restrict
    from p2pledger.health.consent.rule import CONDITIONS_MAX
    from p2pledger.wallet.consent_audiences import lasting

    held, now_ms = situation.held, situation.setting.time_ms
    others = [
        one for one in held.consents if lasting(one, now_ms) and (terms := held.restriction(one)) and terms.condition
    ]
    if len(others) >= CONDITIONS_MAX and any(isinstance(one, Restrict) and one.condition for one in operations):
        raise Rejected(
            Code.E_QUOTA,
            f"at most {CONDITIONS_MAX} restrictions can have a condition. Revoke one of "
            f"{', '.join(one.terms.consent_id.hex() for one in others)}, or grant with --only-this-permission",
        )


def _notes(
    writer: "EffectWriter", situation: "Situation", found: "Preview", operations: "Sequence[ConsentChange]"
) -> Iterator[str]:
    """Yield what the patient must know besides who sees what."""
    from p2pledger.health.consent.contracts import ConsentRevoke
    from p2pledger.health.consent.restrictions import Restrict

    held, language = situation.held, writer.language
    for one in found.blocked_by if held.enforces_restrictions else ():
        option = f"--set-aside {one.hex()}"
        yield language.say("wallet.effects.blockedBy", consent=writer.consents([one]), option=option)
    revoked = {one.consent_id for one in operations if isinstance(one, ConsentRevoke)}
    for terms in (held.restriction(one) for one in held.consents if one.revoked is None):
        if terms is not None and terms.made_with in revoked and terms.consent_id not in revoked:
            yield language.say("wallet.effects.kept", command=f"p2pledger consent revoke {terms.consent_id.hex()}")
            yield f"  {'; '.join(writer.restriction(terms).values())}"
    if _named_in_public(operations):
        yield language.say("wallet.effects.public")
    if (held.merged or situation.withheld) and any(isinstance(one, Restrict) and one.parts for one in operations):
        yield language.say("wallet.effects.widened")
    if situation.withheld:
        yield language.say("wallet.effects.withheld")
    if situation.is_limited:
        yield language.say("wallet.effects.limited")


def _named_in_public(operations: "Sequence[ConsentChange]") -> "list[NamedReader]":
    from p2pledger.health.consent.blocks import ReaderBlock
    from p2pledger.health.consent.restrictions import NamedReader, Restrict

    blocked = [NamedReader(one.kind, one.handle) for one in operations if isinstance(one, ReaderBlock)]
    return [*blocked, *(reader for one in operations if isinstance(one, Restrict) for reader in one.readers)]
