"""`p2pledger trial`: commit to a clinical trial's design, data and analyses, and verify its report."""

import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.exit_statuses import UNPROVEN
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.values import Hex
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import Code, InvalidInput, Refused

if TYPE_CHECKING:
    from p2pledger.applications.trials.design import DesignVersion
    from p2pledger.applications.trials.history import StudyHistory
    from p2pledger.applications.trials.study_folder import StudyFolder
    from p2pledger.applications.trials.verification import StudyVerdict
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.trials import Study
    from p2pledger.primitives.codec import Record

STUDY = click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path), metavar="STUDY")
PHASES = ("enrolling", "locked", "unblinded", "reported")


@click.group(cls=CommandGroup, epilog="\b\nExample:\n  p2pledger trial register my-study")
def trial() -> None:
    """Register studies, commit to their data, and verify reports. STUDY is the folder with study.json."""


@trial.command("register")
@STUDY
@with_connection
def register(connection: Connection, folder: Path) -> None:
    """Register the design in STUDY/study.json. Do this before enrolling the first participant."""
    from p2pledger.health.trials import StudyRegister
    from p2pledger.primitives.ids import Bytes16

    study, paper = _begun(connection, _folder(folder))
    _submit(connection, StudyRegister(Bytes16(study), paper.committed(study)))
    connection.session.show({"study": study, "outcomes": len(paper.outcomes)})
    say(f"participants consent to this study with: consent grant --actor group:{study.hex()} --purpose CLINTRCH …")


def _begun(connection: Connection, files: "StudyFolder") -> "tuple[bytes, DesignVersion]":
    """Return the id and design of a new study, after saving both in its folder.

    After a failed attempt, reuse the same id and design unless study.json has changed. That way the study is not
    registered twice if the first transaction still arrives. Raises InvalidInput if the study is already registered.
    """
    from p2pledger.applications.trials.design import read_design

    text = files.text("study.json")
    study, paper = secrets.token_bytes(16), read_design(files.root, text, secrets.token_bytes(32))
    if exists(files.papers / "study.id"):
        if _known(connection, files.study) is not None:
            raise InvalidInput(f"{files.root} is already registered; use 'trial amend' to change its design")
        before = files.design(1)
        if read_design(files.root, text, bytes.fromhex(before.salt)) == before:
            study, paper = files.study, before
    files.begin(study, paper)
    return study, paper


@trial.command("amend")
@STUDY
@click.option("--reason", required=True, help="The reason for the amendment, in a sentence.")
@click.option("--approval", type=FILE, required=True, help="The ethics committee's approval.")
@with_connection
def amend(connection: Connection, folder: Path, reason: str, approval: Path) -> None:
    """Commit the current study.json as a new version of the design. Earlier versions stay on record."""
    from dataclasses import replace

    from p2pledger.applications.trials.design import document_hash, read_design
    from p2pledger.health.trials import StudyAmend
    from p2pledger.primitives.ids import Bytes16

    files = _folder(folder)
    number = _study(connection, files).versions + 1
    # Reuse the salt, so that anybody can see on the chain which parts of the design are unchanged.
    before = files.design(number - 1)
    paper = read_design(folder, files.text("study.json"), bytes.fromhex(before.salt))
    paper = replace(paper, reason=reason, approval=document_hash(approval))
    if before.details is None and not paper.details and paper.title == before.title:
        paper = replace(paper, details=None)  # A change of format alone would look like a change of the protocol.
    because, approved = paper.commitment("reason", reason), paper.commitment("approval", paper.approval)
    files.keep_design(number, paper)
    _submit(connection, StudyAmend(Bytes16(files.study), paper.committed(files.study), because, approved))
    say(f"the design now has {number} versions")


@trial.command("advance")
@STUDY
@click.argument("phase", type=click.Choice(PHASES))
@with_connection
def advance(connection: Connection, folder: Path, phase: Any) -> None:
    """Move the study to its next PHASE: enrolling, locked, unblinded, then reported, which is final."""
    from p2pledger.health.trials import StudyAdvance
    from p2pledger.primitives.ids import Bytes16

    _submit(connection, StudyAdvance(Bytes16(_folder(folder).study), phase))
    say(f"the study is now {phase}")


@trial.command("cut")
@STUDY
@click.argument("data", type=FILE, nargs=-1, required=True)
@click.option("--participant", help="The column that identifies the participant. [default: record_id, USUBJID, ...]")
@click.option(
    "--consents",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="A folder of consent cards named PARTICIPANT.json. Participants who have withdrawn are left out.",
)
@with_connection
def cut(
    connection: Connection, folder: Path, data: tuple[Path, ...], participant: str | None, consents: Path | None
) -> None:
    """Commit to the study's current data, row by row.

    DATA are exports in CSV, REDCap's JSON or XML, CDISC Dataset-JSON, or CDISC ODM 1.3 or 2.0. The cut is refused if a
    file is incomplete, has no rows, or has a summary row such as "Total".
    """
    from itertools import chain

    from p2pledger.applications.trials.consents import read_cards, withdrawn
    from p2pledger.applications.trials.rows import is_read_as_windows_1252, read_rows_of
    from p2pledger.health.trials import DataCut
    from p2pledger.primitives.ids import Bytes16, Bytes32

    files, account = _folder(folder), connection.organisation().account
    number = _study(connection, files).cuts + 1
    gone, cards = frozenset[str](), None
    if consents is not None:
        cards, now_ms = read_cards(consents, files.study), connection.time_ms(account)
        held, sponsor = cards, connection.organisation().organisation
        gone = connection.ask(account, lambda ledger: withdrawn(ledger, held, now_ms, sponsor))
    rows = chain.from_iterable(read_rows_of(path, participant) for path in data)
    paper = files.commit_rows(number, rows, gone, None if cards is None else frozenset(cards))
    for path in filter(is_read_as_windows_1252, data):
        say(f"note: {path.name} is not UTF-8, and was read as Windows-1252 (Latin-1)")
    if consents is None:
        say("warning: consent was not checked, so participants who have withdrawn stay in this cut; see --consents")
    files.keep_cut(number, paper)
    made = DataCut(Bytes16(files.study), Bytes32(paper.root), paper.rows, paper.participants, len(paper.withdrawn))
    _submit(connection, made)
    connection.session.show(
        {"cut": number, "rows": paper.rows, "participants": paper.participants, "withdrawn": list(paper.withdrawn)}
    )


@trial.command("analyse")
@STUDY
@click.option("--cut", "number", type=click.IntRange(min=1), required=True, help="The data cut that was analysed.")
@click.option(
    "--code",
    type=click.Path(exists=True, path_type=Path),
    multiple=True,
    required=True,
    help="A file or folder of the analysis code; repeatable.",
)
@click.option(
    "--environment", type=FILE, required=True, help="A description of the software environment, such as a lock file."
)
@click.option(
    "--results", "output_file", type=FILE, required=True, help="A JSON object that maps outcome ids to results."
)
@with_connection
def analyse(
    connection: Connection, folder: Path, number: int, code: tuple[Path, ...], environment: Path, output_file: Path
) -> None:
    """Commit to an analysis: its code, its software environment and its results."""
    from p2pledger.applications.trials.design import document_hash, read_object
    from p2pledger.applications.trials.study_folder import RUN_CHARACTERS_MAX, AnalysisSummary, code_hash
    from p2pledger.health.trials import AnalysisRun
    from p2pledger.home.files import read_text
    from p2pledger.primitives.ids import Bytes16, Bytes32

    files = _folder(folder)
    run = _study(connection, files).analyses + 1
    output = read_object(read_text(output_file, RUN_CHARACTERS_MAX), "a results file", RUN_CHARACTERS_MAX)
    if not output:
        raise InvalidInput(f"{output_file} has no results; it must map outcome ids to their results")
    paper = AnalysisSummary(number, code_hash(code), document_hash(environment), output, secrets.token_bytes(32))
    files.keep_run(run, paper)
    program, environment_hash = (Bytes32(bytes.fromhex(one)) for one in (paper.code, paper.environment))
    _submit(connection, AnalysisRun(Bytes16(files.study), number, program, environment_hash, Bytes32(paper.committed)))
    connection.session.show({"analysis": run, "cut": number, "outcomes": len(output)})


@trial.command("prove")
@STUDY
@click.option(
    "--rows-of",
    "participants",
    multiple=True,
    metavar="PARTICIPANT",
    help="Also write proofs of this participant's rows; repeatable.",
)
@with_connection
def prove(connection: Connection, folder: Path, participants: tuple[str, ...]) -> None:
    """Save the study's history with proofs in STUDY, so that anybody can verify its report offline."""
    from p2pledger.applications.trials.row_proofs import write_row_proofs
    from p2pledger.home.files import put_private

    files = _folder(folder)
    text, history = _evidence(connection, files)
    put_private(files.papers / "chain.json", text.encode())
    if participants:
        shown = [write_row_proofs(files, number, participants) for number in range(1, history.study.cuts + 1)]
        if absent := set(participants).difference(*shown):
            raise InvalidInput(f"no data cut has any rows for participant {min(absent)!r}")
        say("papers/rows-*.json contain these participants' data. Do not share papers/cut-*, which contain everybody's")
    _show(connection.session, history)


@trial.command("verify")
@click.argument("report", type=FILE)
@click.option(
    "--chain", "chain", type=Hex(32), metavar="HASH", help="The consortium's chain id. [default: shown, not checked]"
)
@click.option(
    "--source",
    "sources",
    type=FILE,
    multiple=True,
    help="An export whose rows must be in the analysed data; repeatable.",
)
@click.option("--participant", help="The column of --source that identifies the participant.")
@click.option(
    "--code", type=click.Path(path_type=Path), multiple=True, help="The analysis code, as passed to 'trial analyse'."
)
@click.option("--environment", type=FILE, help="The environment file, as passed to 'trial analyse'.")
@click.option(
    "--document",
    "documents",
    type=FILE,
    multiple=True,
    help="A protocol, analysis plan or approval to check; repeatable.",
)
@with_session
def verify(session: CommandContext, report: Path, chain: bytes | None, **originals: Any) -> None:
    """Verify REPORT offline against the study's design, data and analyses, using the papers/ folder next to it.

    Exits with status 5 if something was changed after it was committed, or if the report departs from the design.
    """
    from p2pledger.applications.trials.report_check import read_report
    from p2pledger.applications.trials.verification import StudyOriginals, require_chain, verify_study

    files = _folder(report.parent)
    text = files.text(report.name)
    read_report(text)
    verdict = verify_study(files, text, StudyOriginals(**originals))
    if chain is not None:
        require_chain(verdict.history, chain)
    else:
        say("warning: the sponsor could have made this chain itself. Get the consortium's chain id, and add --chain")
    _say_verdict(session, verdict)


def _say_verdict(session: CommandContext, verdict: "StudyVerdict") -> None:
    history = verdict.history
    rows = [{"finding": one.kind, "outcome": one.outcome, "detail": one.detail} for one in verdict.findings]
    session.show_all(rows, ["finding", "outcome", "detail"])
    say(f"chain {history.chain.hex()}, study {history.identifier.hex()}, as of {moment(history.proven_ms)}")
    say(
        f"registered {moment(history.versions[0].time_ms)}; "
        f"{counted(verdict.analyses, 'reported analysis matches', 'reported analyses match')} the chain"
    )
    if others := history.study.analyses - verdict.analyses:
        say(f"{counted(others, 'other analysis was', 'other analyses were')} run but not reported")
    for line in verdict.traced:
        say(line)
    if verdict.unseen:
        say(f"this folder lacks the full data of cut {_listed(verdict.unseen)}; only rows with proofs were checked")
    _say_legacy_limits(verdict)
    if history.study.phase != "reported":
        say(f"the study is {history.study.phase}, so its sponsor can still add to it")
    if verdict.is_as_said:
        say("the report matches the registered design")
        return
    say("the report departs from the registered design")
    raise click.exceptions.Exit(UNPROVEN)


def _say_legacy_limits(verdict: "StudyVerdict") -> None:
    """Say what the commitments made by release 0.2.0 do not cover."""
    from p2pledger.applications.trials.exports.legacy import DATASET_GAPS, ODM_GAPS

    if verdict.legacy_cuts:
        say(
            f"data cut {_listed(verdict.legacy_cuts)} was made by release 0.2.0. It covers CSV rows in full, "
            f"but it does not cover {ODM_GAPS}; nor {DATASET_GAPS}"
        )
    if verdict.legacy_designs:
        say(
            f"design {_listed(verdict.legacy_designs)} has the format of release 0.2.0. It covers the protocol, the "
            "plan and the outcomes, but not the title or any additional members of study.json"
        )


def _listed(numbers: tuple[int, ...]) -> str:
    return ", ".join(map(str, numbers))


def _folder(folder: Path) -> "StudyFolder":
    from p2pledger.applications.trials.study_folder import StudyFolder

    return StudyFolder(folder)


def _evidence(connection: Connection, files: "StudyFolder") -> "tuple[str, StudyHistory]":
    from p2pledger.applications.trials.history import fetch_study_history, read_history, write_history

    async def work(ledger: "LedgerClient") -> str:
        return write_history(await fetch_study_history(ledger, files.study))

    text = connection.ask(connection.organisation().account, work)
    return text, read_history(text)


def _study(connection: Connection, files: "StudyFolder") -> "Study":
    """Return the study's current state from our node, without a proof."""
    from p2pledger.health.trials import decode_study

    found = _known(connection, files.study)
    if found is None:
        raise Refused(Code.E_NOT_FOUND)
    return decode_study(found)


def _known(connection: Connection, study: bytes) -> bytes | None:
    from p2pledger.health import state_keys

    return connection.ask(connection.organisation().account, lambda ledger: ledger.current(state_keys.study(study)))


def _submit(connection: Connection, operation: "Record") -> None:
    connection.ask(connection.organisation().account, lambda ledger: ledger.submit(operation))


def _show(session: CommandContext, history: "StudyHistory") -> None:
    study = history.study
    session.show(
        {
            "study": history.identifier,
            "phase": study.phase,
            "versions": study.versions,
            "cuts": study.cuts,
            "analyses": study.analyses,
            "proven": moment(history.proven_ms),
        }
    )
