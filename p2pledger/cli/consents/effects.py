"""`p2pledger consent explain`: what one reader can see, and why."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.languages import language_option
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.display import (
    effect_row,
    show_effect_rows,
)
from p2pledger.cli.consents.signing import read_card, situation_with, writer_for
from p2pledger.health.i18n import Language
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.consent.contracts import ActorOpening
    from p2pledger.health.consent.patient_consents import PatientConsents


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
    show_effect_rows(
        connection, writer, [effect_row(connection, writer, one) for one in effects], ["who", "why", "what", "because"]
    )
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
    from p2pledger.custodian.consents.cards import Cards
    from p2pledger.custodian.consents.reader_notes import ReaderNotes
    from p2pledger.custodian.service.database import open_tables

    own, pids = connection.organisation(), [one.pid for one in held.identities]
    tables = open_tables(connection.home(), own.custodian)

    async def work(ledger: "LedgerClient") -> "list[ActorOpening]":
        notes = [note.actor for pid in pids for note in await ReaderNotes(tables, lambda: ledger).of(pid)]
        return [*await Cards(tables, lambda: ledger).names(pids), *notes]

    return connection.ask(own.account, work)


__getattr__ = names_of(__name__)
