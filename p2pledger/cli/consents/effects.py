"""`p2pledger consent explain`, and the parts of other commands that show who can see what."""

import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.languages import language_option, show_translated
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.signing import read_card, situation_with, writer_for
from p2pledger.i18n import ENGLISH, Language
from p2pledger.primitives.errors import Code, Rejected

if TYPE_CHECKING:
    from p2pledger.audit.effect_sentences import EffectWriter
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.consent.contracts import ActorOpening, Consent
    from p2pledger.health.consent.patient_consents import PatientConsents
    from p2pledger.wallet.consent_effects import Effect, Situation


_OPEN_DEFAULTS = ("basic-normal", "all-normal")


@click.command("explain")
@click.argument("cards", nargs=-1, type=FILE)
@click.option("--pid", type=Hex(16), help="The patient's id; required for organisations. [default: the wallet's owner]")
@click.option("--reader", type=Hex(16), required=True, help="The id of a staff member, as in the access log.")
@language_option()
@with_connection
def explain(
    connection: Connection, cards: tuple[Path, ...], pid: bytes | None, reader: bytes, language: str | None
) -> None:
    """Show what one reader can see of a patient's records, for each purpose, and why.

    The chain does not say whom a permission is for. In the custodian's home, the command uses the consent cards that
    the custodian has; pass any others as CARDS. The consortium's policies can deny more.

    \b
    Example:
      p2pledger consent explain --pid $PID --reader $DOCTOR
    """
    from p2pledger.wallet.consent_effects import Audience, Effect, Visibility, effect_for, overview

    (asking, patient), opened = connection.about(pid), [read_card(path) for path in cards]
    situation = connection.ask(asking, lambda ledger: situation_with(ledger, patient, opened, [reader]))
    if connection.wallet_file is None:
        situation = replace(situation, openings=[*situation.openings, *_stored_names(connection, situation.held)])
    person = next((one for one in situation.staff if one.did == reader), None)
    if person is None:
        raise Rejected(Code.E_UNKNOWN_ACTOR, f"no staff member has the id {reader.hex()}")
    writer = writer_for(connection, Language(language or "en"), opened)
    nothing = Effect(Audience.of(person), (), Visibility(), Visibility())
    effects, found = effect_for(situation, person) if person.roles else (nothing,), overview(situation)
    _show(connection, writer, [_row(connection, writer, one) for one in effects], ["who", "why", "what", "because"])
    if situation.is_limited:
        say(writer.language.say("wallet.effects.limited"))
    if not person.roles:
        say("this reader is suspended or has no valid credential, and so can see nothing")
        return
    held = situation.held
    restrictions = {one.terms.consent_id: own.restriction(one) for own in held.identities for one in own.consents}
    for one in dict.fromkeys(one for effect in effects for one in effect.limited_by):
        if (terms := restrictions[one]) is not None:
            say(f"{writer.consents([one])}: {'; '.join(writer.restriction(terms).values())}")
    say(writer.language.say(f"wallet.effects.glass.{found.break_glass}"))
    if found.missing_cards:
        say(
            f"no card was given for {writer.consents(found.missing_cards)}. If the reader is named there, they can see "
            "more than this"
        )
    if situation.withheld:
        say(writer.language.say("wallet.effects.withheld"))


def _stored_names(connection: Connection, held: "PatientConsents") -> "list[ActorOpening]":
    """Return the readers' names that this organisation's custodian service has, from cards and from the portal."""
    from p2pledger.custodian.service.consent_cards import Cards
    from p2pledger.custodian.service.database import open_tables
    from p2pledger.custodian.service.reader_notes import ReaderNotes

    own, pids = connection.organisation(), [one.pid for one in held.identities]
    tables = open_tables(connection.home(), own.custodian)

    async def work(ledger: "LedgerClient") -> "list[ActorOpening]":
        notes = [note.actor for pid in pids for note in await ReaderNotes(tables, lambda: ledger).of(pid)]
        return [*await Cards(tables, lambda: ledger).names(pids), *notes]

    return connection.ask(own.account, work)


def show_effects(connection: Connection, writer: "EffectWriter", places: "Sequence[tuple[str, Situation]]") -> None:
    """Print who can see what at each custodian, as data."""
    from p2pledger.wallet.consent_effects import overview

    rows = [
        {"at": at, **_row(connection, writer, one)} for at, situation in places for one in overview(situation).effects
    ]
    _show(connection, writer, rows, ["at", "who", "why", "what", "because"])


def say_overview(writer: "EffectWriter", at: str, situation: "Situation") -> None:
    """Say who can see what at one custodian, in sentences."""
    from p2pledger.wallet.consent_effects import overview

    say(f"\n{writer.language.say('wallet.effects.title', house=at)}")
    for line in writer.overview(overview(situation)):
        say(line)


def say_advice(writer: "EffectWriter", at: str, situation: "Situation") -> None:
    """Tell the patient what only protocol version 4 enforces, or what the upgrade has left for her to decide."""
    from p2pledger.health.consent.denials import replaces_default_for_good
    from p2pledger.wallet.consent_effects import to_sign_again

    held, language, place = situation.held, writer.language, f"--at {shlex.quote(at)}"
    now_ms = situation.setting.time_ms
    if situation.withheld:
        say(language.say("wallet.effects.withheld"))
    if not held.enforces_restrictions and to_sign_again(replace(held, enforces_restrictions=True), now_ms):
        say(language.say("wallet.effects.unenforced"))  # The overview holds only if the custodian has these cards.
    for one in to_sign_again(held, now_ms):
        command = f"p2pledger consent sign-again CARDS {place}"
        say(language.say("wallet.effects.signAgain", consent=writer.consents([one]), command=command))
    replacing = [one.terms.consent_id for one in held.consents if replaces_default_for_good(one, held)]
    if replacing and held.enforces_restrictions and situation.setting.default_policy in _OPEN_DEFAULTS:
        command = f"p2pledger consent restore-default {place}"
        say(language.say("wallet.effects.defaultReplaced", consent=writer.consents(replacing), command=command))


def entry_fields(consent: "Consent", held: "PatientConsents") -> dict[str, Any]:
    """Return what the JSON output says about a consent's part in the rule."""
    from p2pledger.health.consent.restrictions import PermissionDetail, only_denies

    restriction, detail = held.restriction(consent), held.details.get(consent.terms.consent_id)
    return {
        "kind": "restriction" if only_denies(consent) else "permission",
        "made with": None if restriction is None else restriction.made_with,
        "sets aside": detail.sets_aside if isinstance(detail, PermissionDetail) else (),
    }


def _row(connection: Connection, writer: "EffectWriter", effect: "Effect") -> dict[str, Any]:
    """Describe an effect in phrases, and for programs also in codes and ids. JSON is always in English."""
    if connection.session.form == "table":
        return writer.row(effect)
    row: dict[str, Any] = {**replace(writer, language=ENGLISH).row(effect), "purposes": effect.purposes}
    for kind, seen in (("normal", effect.normal), ("sensitive", effect.sensitive)):
        row[kind] = {
            "extent": seen.extent,
            "through": [one or "default" for one in seen.through],
            "limited by": seen.limited_by,
            "conditions": seen.conditions,
            "otherwise": seen.otherwise,
        }
    return row


def _show(connection: Connection, writer: "EffectWriter", rows: list[dict[str, Any]], columns: list[str]) -> None:
    if connection.session.form == "table" and writer.language != ENGLISH:
        show_translated(connection, writer.language, rows, columns)
    else:
        connection.session.show_all(rows, columns)
