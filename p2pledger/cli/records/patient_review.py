"""`p2pledger patient review` and its neighbours: find records that may be one person, and identities that are two."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, home_vault
from p2pledger.cli.common.output import say
from p2pledger.cli.records.desk import DeskOptions, clerk_options, numbers, with_desk
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.custodian.patients.review_desk import ComparedRecord

_SIDE = ("pid", "numbers", "name", "born")


@click.command("review")
@with_desk
def review(options: DeskOptions) -> None:
    """List the pairs of records that may be one person, and the merged ones that may be two.

    They stay as they are until you decide. If they are one person, run 'patient merge'. Otherwise run 'patient
    distinct', which also undoes a doubtful merge.
    """
    from p2pledger.custodian.patients.review_desk import ReviewDesk
    from p2pledger.custodian.patients.survey import survey
    from p2pledger.service.database.errors import LockBusy

    vault = home_vault(options.connection, options.connection.home())
    try:
        options.run(lambda desk: survey(desk.tables, desk.custodian, vault, _report_progress))
    except LockBusy:
        say("warning: the vault service is still checking the patients of an earlier release, so this list may grow")
    found = options.run(lambda desk: ReviewDesk(desk).open_reviews())
    rows = [
        {
            "pair": number,
            "reason": one.reason + "".join(f" {text}" for text in numbers([one.identifier] if one.identifier else [])),
            "shares restrictions": one.shares_restrictions,
            **_side(record),
        }
        for number, one in enumerate(found, 1)
        for record in one.records
    ]
    options.connection.session.show_all(
        rows, ["pair", "name", "born", "numbers", "pid", "reason", "shares restrictions"]
    )
    say(f"{counted(len(found), 'pair waits', 'pairs wait')} for a decision")


def _report_progress(done: int) -> None:
    say(f"checking the patients of an earlier release: {done:,} rows so far")


@click.command("distinct")
@click.argument("who", metavar="PATIENT")
@click.argument("other", metavar="OTHER")
@click.option("--document", type=FILE, help="The scan of the form that shows whose the restrictions are.")
@clerk_options
@with_desk
def distinct(
    options: DeskOptions, who: str, other: str, document: Path | None, clerk: str | None, clerk_wallet: Path | None
) -> None:
    """Record that two records on the review list are two people.

    If a restriction on one has held for the other too, this ends that, and so needs a clerk and a form.

    \b
    Example:
      p2pledger patient distinct Patient/123 Patient/456 --gateway gw
    """
    from p2pledger.custodian.patients.review_desk import FormNeeded, ReviewDesk

    pid, second = options.patient(who).pid, options.patient(other).pid
    form = None if document is None else options.form(document, clerk, clerk_wallet)
    name, scan = (None, None) if form is None else (clerk or form.clerk.did.hex(), form.document)
    try:
        options.run(lambda desk: ReviewDesk(desk).tell_apart(pid, second, name, scan))
    except FormNeeded as error:
        raise InvalidInput(f"{error}: add --clerk and --document") from error
    say("the records are noted as two people")


@click.command("joined")
@with_desk
def joined(options: DeskOptions) -> None:
    """List the identities that have two numbers in one system, and so may hold two people.

    Release 0.3.0 joined patients who shared any identifier. Part them with 'patient split'. This reads every patient.
    """
    from p2pledger.custodian.patients.identity_splits import joined_identities
    from p2pledger.custodian.service.database import open_tables

    custodian = options.connection.organisation().custodian
    tables = open_tables(options.connection.home(), custodian)
    rows = [{"pid": pid, "numbers": numbers(held)} for pid, held in joined_identities(tables, custodian)]
    options.connection.session.show_all(rows, ["pid", "numbers"])
    say(f"{counted(len(rows), 'identity has', 'identities have')} two numbers in one system")


@click.command("split")
@click.argument("identifiers", metavar="IDENTIFIER...", nargs=-1, required=True)
@with_desk
def split(options: DeskOptions, identifiers: tuple[str, ...]) -> None:
    """Give one of two people who share an identity a new one. Name all of that person's identifiers.

    The old identity keeps its whole log, its consents and its vault records, so move the person who has signed nothing.
    Its restrictions hold for both until 'patient distinct' is run.

    \b
    Example:
      p2pledger patient split 'https://city.example/mrn|1002' Patient/456 --gateway gw
    """
    from p2pledger.custodian.patients.review_desk import ReviewDesk

    named = [options.identifier(text) for text in identifiers]
    old, new = options.run(lambda desk: ReviewDesk(desk).split(named))
    rows = [{"identity": "old", **_side(old)}, {"identity": "new", **_side(new)}]
    options.connection.session.show_all(rows, ["identity", "pid", "numbers"])
    say(f"check whose forms the old identity has, with 'p2pledger patient show {old.pid.hex()}'")
    if options.run(lambda desk: desk.registry.read(lambda patients: patients.deaths.is_noted(old.pid))):
        say(f"it is noted as dead; if that was the other person, run 'p2pledger patient alive {old.pid.hex()}'")
    say(f"then run 'p2pledger patient distinct {old.pid.hex()} {new.pid.hex()}'")


@click.command("alive")
@click.argument("who", metavar="PATIENT")
@with_desk
def alive(options: DeskOptions, who: str) -> None:
    """Withdraw a death that was reported by mistake."""
    pid = options.patient(who).pid
    if options.run(lambda desk: desk.withdraw_death(pid)):
        say("the chain has this death, so a second member must sign the correction: see 'p2pledger patient deaths'")
    else:
        say("the death is withdrawn")


def _side(record: "ComparedRecord") -> dict[str, object]:
    values = record.pid, numbers(record.identifiers), record.person.name, record.person.born
    return dict(zip(_SIDE, values, strict=True))
