"""`p2pledger trial`: a study says what it will measure, and later anybody checks that it did."""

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
from p2pledger.primitives.errors import Code, InvalidInput, Refused

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.trials import Study
    from p2pledger.primitives.codec import Record
    from p2pledger.trials.design import DesignPaper
    from p2pledger.trials.history import StudyHistory
    from p2pledger.trials.study_folder import StudyFolder
    from p2pledger.trials.verification import StudyVerdict

STUDY = click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path), metavar="STUDY")
PHASES = ("enrolling", "locked", "unblinded", "reported")


@click.group(cls=CommandGroup)
def trial() -> None:
    """Register studies, commit to their data, and verify reports. STUDY is the folder with study.json."""


@trial.command("register")
@STUDY
@with_connection
def register(connection: Connection, folder: Path) -> None:
    """Register the study in STUDY, before its first participant."""
    from p2pledger.health.trials import StudyRegister
    from p2pledger.primitives.ids import Bytes16

    study, paper = _begun(connection, _folder(folder))
    _submit(connection, StudyRegister(Bytes16(study), paper.committed(study)))
    connection.session.show({"study": study, "outcomes": len(paper.outcomes)})
    say(f"participants consent to it with: consent grant --actor group:{study.hex()} --purpose CLINTRCH …")


def _begun(connection: Connection, files: "StudyFolder") -> "tuple[bytes, DesignPaper]":
    """Id and design of a new study, kept before the chain has them.

    Where an attempt failed, the same ones, so that the study is not there twice should the first one still arrive;
    others where study.json has changed since. Raises InvalidInput for a study that is registered.
    """
    from p2pledger.trials.design import read_design

    text = files.text("study.json")
    study, paper = secrets.token_bytes(16), read_design(files.root, text, secrets.token_bytes(32))
    if (files.papers / "study.id").exists():
        if _known(connection, files.study) is not None:
            raise InvalidInput(f"{files.root} is registered: 'trial amend' changes its design")
        before = files.design(1)
        if read_design(files.root, text, bytes.fromhex(before.salt)) == before:
            study, paper = files.study, before
    files.begin(study, paper)
    return study, paper


@trial.command("amend")
@STUDY
@click.option("--reason", required=True, help="Why, in a sentence.")
@click.option("--approval", type=FILE, required=True, help="The ethics committee's document.")
@with_connection
def amend(connection: Connection, folder: Path, reason: str, approval: Path) -> None:
    """Add the study.json of now as a new version of the design. The old ones stay."""
    from dataclasses import replace

    from p2pledger.health.trials import StudyAmend
    from p2pledger.primitives.ids import Bytes16
    from p2pledger.trials.design import document_hash, read_design

    files = _folder(folder)
    number = _study(connection, files).versions + 1
    # With the salt of the version before, what is unchanged is the same to everybody.
    salt = bytes.fromhex(files.design(number - 1).salt)
    paper = replace(
        read_design(folder, files.text("study.json"), salt), reason=reason, approval=document_hash(approval)
    )
    because, approved = paper.commitment("reason", reason), paper.commitment("approval", paper.approval)
    files.keep_design(number, paper)
    _submit(connection, StudyAmend(Bytes16(files.study), paper.committed(files.study), because, approved))
    say(f"the design has {number} versions now")


@trial.command("advance")
@STUDY
@click.argument("phase", type=click.Choice(PHASES))
@with_connection
def advance(connection: Connection, folder: Path, phase: Any) -> None:
    """Enter the next PHASE: enrolling, then locked, unblinded, and reported, after which nothing changes."""
    from p2pledger.health.trials import StudyAdvance
    from p2pledger.primitives.ids import Bytes16

    _submit(connection, StudyAdvance(Bytes16(_folder(folder).study), phase))
    say(f"the study is {phase}")


@trial.command("cut")
@STUDY
@click.argument("data", type=FILE, nargs=-1, required=True)
@click.option("--participant", help="The column that says whose a row is.")
@click.option(
    "--consents",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Folder of consent cards, named PARTICIPANT.json: who has withdrawn is left out.",
)
@with_connection
def cut(
    connection: Connection, folder: Path, data: tuple[Path, ...], participant: str | None, consents: Path | None
) -> None:
    """Commit to the study's data of now, row by row. DATA: CSV, Dataset-JSON or ODM XML."""
    from itertools import chain

    from p2pledger.health.trials import DataCut
    from p2pledger.primitives.ids import Bytes16, Bytes32
    from p2pledger.trials.consents import read_cards, withdrawn
    from p2pledger.trials.rows import read_rows_of

    files, account = _folder(folder), connection.organisation().account
    number = _study(connection, files).cuts + 1
    gone, cards = frozenset[str](), None
    if consents is not None:
        cards, now_ms = read_cards(consents, files.study), connection.time_ms(account)
        held = cards
        gone = connection.ask(account, lambda ledger: withdrawn(ledger, held, now_ms))
    rows = chain.from_iterable(read_rows_of(path, participant) for path in data)
    paper = files.commit_rows(number, rows, gone, None if cards is None else frozenset(cards))
    files.keep_cut(number, paper)
    made = DataCut(Bytes16(files.study), Bytes32(paper.root), paper.rows, paper.participants, len(paper.withdrawn))
    _submit(connection, made)
    connection.session.show(
        {"cut": number, "rows": paper.rows, "participants": paper.participants, "withdrawn": list(paper.withdrawn)}
    )


@trial.command("analyse")
@STUDY
@click.option("--cut", "number", type=click.IntRange(min=1), required=True, help="The data that it was run on.")
@click.option("--code", type=click.Path(exists=True, path_type=Path), multiple=True, required=True, help="Its files.")
@click.option("--environment", type=FILE, required=True, help="What it ran with, like a lock file of packages.")
@click.option("--results", "output_file", type=FILE, required=True, help="JSON: for each outcome its result.")
@with_connection
def analyse(
    connection: Connection, folder: Path, number: int, code: tuple[Path, ...], environment: Path, output_file: Path
) -> None:
    """Commit to an analysis: its program, what it ran with, its results."""
    from p2pledger.health.trials import AnalysisRun
    from p2pledger.node.home.home import read_text
    from p2pledger.primitives.ids import Bytes16, Bytes32
    from p2pledger.primitives.json_text import read_json
    from p2pledger.trials.design import document_hash
    from p2pledger.trials.study_folder import RUN_CHARACTERS_MAX, RunPaper, code_hash

    files = _folder(folder)
    run = _study(connection, files).analyses + 1
    output = read_json(read_text(output_file, RUN_CHARACTERS_MAX), "an analysis' output")
    paper = RunPaper(number, code_hash(code), document_hash(environment), output, secrets.token_bytes(32))
    files.keep_run(run, paper)
    program, environment_hash = (Bytes32(bytes.fromhex(one)) for one in (paper.code, paper.environment))
    _submit(connection, AnalysisRun(Bytes16(files.study), number, program, environment_hash, Bytes32(paper.committed)))
    connection.session.show({"analysis": run, "cut": number, "outcomes": len(output)})


@trial.command("prove")
@STUDY
@click.option("--rows-of", "participants", multiple=True, metavar="PARTICIPANT", help="Prove these rows alone; repeat.")
@with_connection
def prove(connection: Connection, folder: Path, participants: tuple[str, ...]) -> None:
    """Write what the chain says of the study, with proofs, into STUDY: then anybody can verify it offline."""
    from p2pledger.storage.files import put_private
    from p2pledger.trials.row_proofs import show_rows

    files = _folder(folder)
    text, history = _evidence(connection, files)
    put_private(files.papers / "chain.json", text.encode())
    if participants:
        shown = [show_rows(files, number, participants) for number in range(1, history.study.cuts + 1)]
        if absent := set(participants).difference(*shown):
            raise InvalidInput(f"no data cut has a row of {min(absent)!r}")
        say("papers/rows-*.json show their data. Keep papers/cut-* at home: those open everybody's")
    _show(connection.session, history)


@trial.command("verify")
@click.argument("report", type=FILE)
@click.option(
    "--chain", "chain", type=Hex(32), metavar="HASH", help="The consortium's chain id. [default: shown, not checked]"
)
@click.option("--source", "sources", type=FILE, multiple=True, help="An export whose rows must be in the data; repeat.")
@click.option("--participant", help="Its column that says whose a row is.")
@click.option("--code", type=click.Path(path_type=Path), multiple=True, help="As given to 'analyse'.")
@click.option("--environment", type=FILE, help="As given to 'analyse'.")
@click.option("--document", "documents", type=FILE, multiple=True, help="A protocol, plan or approval; repeat.")
@with_session
def verify(session: CommandContext, report: Path, chain: bytes | None, **originals: Any) -> None:
    """Check REPORT offline, with the papers in its folder: is it what the study said that it would do?

    Status 5: something is not as it was, or the report measures something else than was registered.
    """
    from p2pledger.trials.report_check import read_report
    from p2pledger.trials.verification import StudyOriginals, require_chain, verify_study

    files = _folder(report.parent)
    text = files.text(report.name)
    read_report(text)
    verdict = verify_study(files, text, StudyOriginals(**originals))
    if chain is not None:
        require_chain(verdict.history, chain)
    _say_verdict(session, verdict)


def _say_verdict(session: CommandContext, verdict: "StudyVerdict") -> None:
    history = verdict.history
    rows = [{"finding": one.kind, "outcome": one.outcome, "detail": one.detail} for one in verdict.findings]
    session.show_all(rows, ["finding", "outcome", "detail"])
    say(f"chain {history.chain.hex()}, study {history.identifier.hex()}, as of {moment(history.proven_ms)}")
    say(
        f"registered {moment(history.versions[0].time_ms)}; "
        f"{counted(verdict.analyses, 'analysis is the one', 'analyses are those')} that the chain knows"
    )
    if others := history.study.analyses - verdict.analyses:
        say(f"{counted(others, 'more analysis was run, and is', 'more analyses were run, and are')} not in the report")
    for line in verdict.traced:
        say(line)
    if verdict.unseen:
        say(
            f"the rows of data cut {', '.join(map(str, verdict.unseen))} are not all here: only those shown are checked"
        )
    if history.study.phase != "reported":
        say(f"the study is {history.study.phase}: its sponsor can still add to it")
    if verdict.is_as_said:
        say("the report says what the study had said that it would")
        return
    say("the report measures something else than the study had said")
    raise click.exceptions.Exit(UNPROVEN)


# With the chain


def _folder(folder: Path) -> "StudyFolder":
    from p2pledger.trials.study_folder import StudyFolder

    return StudyFolder(folder)


def _evidence(connection: Connection, files: "StudyFolder") -> "tuple[str, StudyHistory]":
    from p2pledger.trials.history import ask_history, read_history, write_history

    async def work(ledger: "LedgerClient") -> str:
        return write_history(await ask_history(ledger, files.study))

    text = connection.ask(connection.organisation().account, work)
    return text, read_history(text)


def _study(connection: Connection, files: "StudyFolder") -> "Study":
    """How much there is of it now, as our node says."""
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
