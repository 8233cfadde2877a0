"""`p2pledger patient`: a hospital's desk records paper forms, issues claim codes and merges duplicates."""

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, home_vault
from p2pledger.cli.common.drafts import make_draft
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import say
from p2pledger.cli.common.read_trace import trace_read
from p2pledger.cli.common.values import ACTOR_KINDS, DurationValue, Hex, Instant
from p2pledger.cli.records.desk import DeskOptions, clerk_options, numbers, with_desk
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.health.i18n import LANGUAGES, Language
from p2pledger.home.paths import exists, is_dir
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.custodian.patients.desk import PatientDesk
    from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
    from p2pledger.health.consent.contracts import Consent
    from p2pledger.health.consent.proxies import DeceasedMark
    from p2pledger.health.vocabulary import Capacity

_PATIENT = click.argument("who", metavar="PATIENT")
_DOCUMENT = click.option(
    "--document", required=True, type=FILE, help="The scan of the signed form. Only its SHA-256 goes to the chain."
)
_UNTIL = click.option("--until", "until_ms", type=Instant(is_end=True), help="The last day. [default: no end]")
_CAPACITIES: dict[str, "Capacity"] = {"patient": "patient", "parent": "proxy", "proxy": "proxy", "guardian": "guardian"}
"""A parent has a choice of their own, because a parent's limit would not narrow a form recorded as a guardian's."""
_DRAFT_MS = 23 * 3_600_000
_SUBCOMMANDS = {
    "dismiss": "records.missing_patients:dismiss",
    "enrol": "records.missing_patients:enrol",
    "missing": "records.missing_patients:missing",
    "alive": "records.patient_review:alive",
    "distinct": "records.patient_review:distinct",
    "joined": "records.patient_review:joined",
    "review": "records.patient_review:review",
    "split": "records.patient_review:split",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def patient() -> None:
    """Record paper forms, issue claim codes and merge duplicates for patients without a wallet.

    Run these commands with the organisation's home. PATIENT is Patient/ID on the FHIR server (with --gateway), an
    identifier as SYSTEM|VALUE, a number that only one patient has, or a pid.
    """


@patient.command("show")
@_PATIENT
@with_desk
def show(options: DeskOptions, who: str) -> None:
    """Show a patient's pid and name, whether the record is claimed, its merges and its paper forms.

    \b
    Example:
      p2pledger patient show Patient/123 --gateway gw
    """
    import trio

    from p2pledger.client.patients import patient_status
    from p2pledger.custodian.patients.directory import PatientDirectory

    pid, vault = options.patient(who).pid, home_vault(options.connection, options.connection.home())
    trace_read(options.connection.home(), [pid])

    async def work(desk: "PatientDesk") -> dict[str, object]:
        status = await patient_status(desk.ledger, pid)
        forms = [one for one in await desk.ledger.consents(pid) if one.terms.consent_id in status.paper]
        merged = [one.pid for one in status.merged]
        decision = await desk.registry.decision_about(pid)
        label = await trio.to_thread.run_sync(PatientDirectory(desk.tables, desk.custodian).label, pid, vault)
        return {
            "pid": pid,
            "name": label.name or "",
            "born": label.born or "",
            "state": await desk.state_of(pid),
            "claim code issued": status.code_key is not None,
            "merged with": merged,
            "merges not on the chain": await desk.unconfirmed_merges(pid),
            "paper forms": [_described(one, desk.ledger.time.now_ms()) for one in forms],
            **({} if decision is None else {"after a restore": decision}),
        }

    options.connection.session.show(options.run(work))


def _described(form: "Consent", now_ms: int) -> str:
    kind = "objection" if form.terms.base == "deny" else "consent"
    state = "withdrawn" if form.revoked is not None else "expired" if now_ms >= form.terms.valid_to_ms else "in force"
    return f"{kind} {form.terms.consent_id.hex()} ({state})"


@patient.command("consent")
@_PATIENT
@click.option(
    "--actor",
    metavar="KIND:NAME",
    help=f"Who may read. KIND is one of {', '.join(ACTOR_KINDS)}. [default: this organisation]",
)
@click.option("--purpose", "purposes", multiple=True, required=True, help="Such as treatment. Can be repeated.")
@click.option("--sensitive", is_flag=True, help="The form also covers records with sensitivity labels.")
@click.option(
    "--signed-by",
    type=click.Choice(tuple(_CAPACITIES)),
    default="patient",
    show_default=True,
    help="Who signed the form. An attorney is a proxy. A guardian is a legal guardian other than a parent.",
)
@_UNTIL
@_DOCUMENT
@clerk_options
@click.option("--to", "target", type=FILE, help="Also write the consent card, for a reader at another organisation.")
@with_desk
def consent(
    options: DeskOptions,
    who: str,
    actor: str | None,
    purposes: tuple[str, ...],
    sensitive: bool,
    signed_by: str,
    until_ms: int | None,
    target: Path | None,
    **form_options: Any,
) -> None:
    """Record a consent that a patient or their proxy has signed on paper.

    The patient's log shows that the hospital recorded it, and which clerk did. It opens records to other organisations
    only if the consortium has voted for that.

    \b
    Example:
      p2pledger patient consent Patient/123 --purpose treatment \\
          --document form.pdf --clerk m.rossi --gateway gw
    """
    from p2pledger.cli.consents.consent_options import actor_of, purpose_of
    from p2pledger.client.patients import patient_status
    from p2pledger.health.fhir.pcf import FOREVER_MS
    from p2pledger.home.files import write_new
    from p2pledger.wallet.consents import RepresentedPatient, Scope, grant_consent

    own, named = options.connection.home().card.organisation, [purpose_of(text) for text in purposes]
    kind, reader = actor_of(options.connection, actor or f"organisation:{options.connection.home().card.name}")
    _require_new(target)
    pid, form = options.patient(who).pid, options.form(**form_options)
    scope, end_ms = Scope() if sensitive else Scope(labels=()), FOREVER_MS if until_ms is None else until_ms

    async def work(desk: "PatientDesk") -> None:
        grantor, start_ms = RepresentedPatient(pid, own), await desk.start_ms()
        terms, card = grant_consent(
            grantor,
            reader,
            (),
            named,
            start_ms,
            end_ms,
            kind=kind,
            scope=scope,
            capacity=_CAPACITIES[signed_by],
            evidence=form.document,
        )
        await desk.record(terms, form, card)
        if target is not None:
            write_new(target, card.dump().encode(), 0o600)
        options.connection.session.show({"consent": terms.consent_id, "document": form.document})
        for warning in await desk.warnings_about(terms):
            say(f"warning: {warning}")
        if not await desk.paper_opens_to_others() and reader != own:
            say("note: in this consortium, paper consents open records only to this organisation's own staff")
        for other in (await patient_status(desk.ledger, pid)).merged:
            say(f"note: it does not cover the merged record {other.pid.hex()}; record the form for that pid as well")

    options.run(work)


@patient.command("object")
@_PATIENT
@click.option("--purpose", "purposes", multiple=True, help="Object to this purpose only. Can be repeated.")
@_UNTIL
@_DOCUMENT
@clerk_options
@with_desk
def object_(
    options: DeskOptions, who: str, purposes: tuple[str, ...], until_ms: int | None, **form_options: Any
) -> None:
    """Record a patient's objection on paper.

    It overrides the default policy and earlier consents, also for merged records. Breaking the glass stays possible.

    \b
    Example:
      p2pledger patient object Patient/123 --purpose research \\
          --document form.pdf --clerk m.rossi --gateway gw
    """
    from p2pledger.cli.consents.consent_options import purpose_of
    from p2pledger.health.fhir.pcf import FOREVER_MS
    from p2pledger.wallet.enrolment import objection

    named = [*dict.fromkeys(purpose_of(text) for text in purposes)]
    pid, form = options.patient(who).pid, options.form(**form_options)

    async def work(desk: "PatientDesk") -> bytes:
        end_ms = FOREVER_MS if until_ms is None else until_ms
        terms = objection(pid, form.document, await desk.start_ms(), end_ms, named)
        await desk.record(terms, form)
        return terms.consent_id

    options.connection.session.show({"objection": options.run(work), "document": form.document})


@patient.command("withdraw")
@_PATIENT
@click.argument("form_id", metavar="ID", type=Hex(16))
@click.option("--mistake", is_flag=True, help="The form was recorded in error; the patient has not withdrawn it.")
@_DOCUMENT
@clerk_options
@with_desk
def withdraw(options: DeskOptions, who: str, form_id: bytes, mistake: bool, **form_options: Any) -> None:
    """End the paper consent or objection with this ID, which 'patient show' lists."""
    pid, form = options.patient(who).pid, options.form(**form_options)
    options.run(lambda desk: desk.withdraw(pid, form_id, "error" if mistake else "withdrawn", form))
    say(f"{form_id.hex()} has ended")


def _require_new(target: Path | None) -> None:
    if target is not None and (exists(target) or not is_dir(target.parent)):
        raise InvalidInput(f"cannot create {target}: it already exists, or its folder does not")


@patient.command("claim-code")
@_PATIENT
@click.option(
    "--for", "span_ms", type=DurationValue(), default="30d", show_default=True, help="How long it works; at most 90d."
)
@click.option("--letter", type=FILE, help="Write a printable letter (HTML) to this file instead of showing the code.")
@click.option("--language", type=click.Choice(LANGUAGES), default="en", show_default=True, help="Of the letter.")
@click.option("--portal", metavar="URL", help="The address of your patient portal, for the letter.")
@clerk_options
@with_desk
def claim_code(
    options: DeskOptions,
    who: str,
    span_ms: int,
    letter: Path | None,
    language: str,
    portal: str | None,
    clerk: str | None,
    clerk_wallet: Path | None,
) -> None:
    """Issue a code with which a patient claims their record. Earlier codes stop working.

    Whoever has the code can claim the record, so check the patient's identity or post the letter. With Patient/ID, the
    letter has the patient's name and address.

    \b
    Example:
      p2pledger patient claim-code Patient/123 --letter letter.html --gateway gw
    """
    from p2pledger.custodian.patients.claim_letter import ClaimLetter, addressee_of
    from p2pledger.home.files import write_new

    _require_new(letter)
    named, persona = options.patient(who), options.clerk(clerk, clerk_wallet)
    codes, expires_ms = options.run(lambda desk: desk.issue_codes(named.pid, span_ms, persona))
    if letter is None:
        rows = [{"pid": pid, "code": str(code), "expires": moment(expires_ms)} for pid, code in codes.items()]
        options.connection.session.show_all(rows, ["pid", "code", "expires"])
        return
    organisation, texts = options.connection.home().card.name, [str(code) for code in codes.values()]
    page = ClaimLetter(organisation, addressee_of(named.resource), texts, expires_ms, portal)
    write_new(letter, page.html(Language(language)).encode(), 0o600)
    say(f"{letter} has {counted(len(codes), 'code', 'codes')}, valid until {moment(expires_ms)}; print and delete it")


@patient.command("merge")
@_PATIENT
@click.argument("other", metavar="DUPLICATE")
@with_desk
def merge(options: DeskOptions, who: str, other: str) -> None:
    """Record that two records belong to the same person.

    Both keep their logs and consents. An objection under either holds for both, and a search for one finds both.

    \b
    Example:
      p2pledger patient merge Patient/123 Patient/456 --gateway gw
    """
    from p2pledger.custodian.patients.desk import UPGRADE

    pids = options.patient(who).pid, options.patient(other).pid

    async def work(desk: "PatientDesk") -> None:
        if await desk.would_close_a_chart(*pids):
            say(
                "warning: the patient has restricted a part of one record, so this merge closes the other chart, with "
                "its allergies and its stay. Tell those who treat her. She can reopen it with a code from "
                "'patient claim-code', or ask you for 'patient separate'"
            )
            if sys.stdin.isatty():
                click.confirm("Merge them?", abort=True, err=True)
        await desk.merge(*pids)
        say("the records are merged")
        if not desk.registry.sender.has_enrolment:
            say(f"only the gateway knows this so far: shared objections and a joint log need {UPGRADE}")

    options.run(work)


@patient.command("separate")
@_PATIENT
@click.argument("other", metavar="OTHER")
@with_desk
def separate(options: DeskOptions, who: str, other: str) -> None:
    """Undo a merge, whether the desk, an admission message or a Patient.link made it.

    This also reopens a chart that the merge has closed. Tell the patient first what that reveals.
    """
    pids = options.patient(who).pid, options.patient(other).pid

    async def work(desk: "PatientDesk") -> None:
        if await desk.would_close_a_chart(*pids):
            say(
                "warning: this reopens the chart that the merge has closed. If both are hers, tell her first: a "
                "visit or record that she has hidden stays hidden, with what belongs to it in either chart, but staff "
                "will see whatever else the other says about it. Her other restrictions, blocks and objections will "
                "hold only in the chart for which she made them, and not for records that were moved out of it"
            )
            if sys.stdin.isatty():
                click.confirm("Separate them?", abort=True, err=True)
        await desk.separate(*pids)
        if pids[1] in await desk.registry.group(pids[0]):
            say("this merge is undone, but the records are still merged through others; see 'patient show'")
        else:
            say("the records are separate")

    options.run(work)


@patient.command("deaths")
@click.option("--with", "other", metavar="NAME", help="Write a draft for this organisation to cosign.")
@click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")
@with_desk
def deaths(options: DeskOptions, other: str | None, target: Path | None) -> None:
    """List the deaths that admission messages have reported, and that the chain does not have yet.

    The chain accepts a death only from two organisations. With --with, write a draft of up to 64 for the second one.

    \b
    Example:
      p2pledger patient deaths --with "Public Health Agency" --to deaths.draft
    """
    from p2pledger.primitives.limits import OPERATIONS_MAX

    connection, marks = options.connection, options.run(lambda desk: desk.unconfirmed_deaths())
    if other is None:
        rows = options.run(lambda desk: desk.registry.read(lambda known: [_death(known, one) for one in marks]))
        connection.session.show_all(rows, ["pid", "deceased", "died", "name", "born", "numbers"])
    elif not marks:
        say("no death waits for a signature")
    else:
        make_draft(
            connection, connection.signer(), [*marks[:OPERATIONS_MAX]], [connection.member(other)], target, _DRAFT_MS
        )
        if len(marks) > OPERATIONS_MAX:
            say(f"{len(marks) - OPERATIONS_MAX} more wait; run this again once the draft has been submitted")


def _death(patients: "EnrolmentRows", mark: "DeceasedMark") -> dict[str, object]:
    person, report = patients.details.of(mark.pid), patients.deaths.report(mark.pid)
    return {
        "pid": mark.pid,
        "deceased": mark.is_deceased,
        "died": "" if report is None else report.day,
        "name": person.name,
        "born": person.born,
        "numbers": numbers(patients.index.identifiers(mark.pid)),
    }
