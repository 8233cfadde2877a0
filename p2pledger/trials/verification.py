"""From the chain to the published number: every step that a study's folder shows, checked offline (F-53)."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.trials.design import DesignPaper, canonical, check_design, document_hash
from p2pledger.trials.history import HISTORY_BYTES_MAX, StudyHistory, read_history
from p2pledger.trials.report_check import ReportedOutcome, ReportFinding, read_report, switches
from p2pledger.trials.row_proofs import shown_rows
from p2pledger.trials.rows import read_rows_of
from p2pledger.trials.study_folder import Leaves, RunPaper, StudyFolder, code_hash


@dataclass(frozen=True, slots=True)
class StudyOriginals:
    """What a reader has besides the papers, and wants to find behind the report."""

    sources: Sequence[Path] = ()
    """Exports of records, whole or in part."""
    participant: str | None = None
    """Their column that says whose a row is."""
    code: Sequence[Path] = ()
    environment: Path | None = None
    documents: Sequence[Path] = ()
    """Protocols, plans and approvals."""


@dataclass(frozen=True, slots=True)
class StudyVerdict:
    """What the papers prove, and what a reader should know."""

    history: StudyHistory
    findings: tuple[ReportFinding, ...]
    analyses: int
    """Whose results are in the report, unchanged."""
    unseen: tuple[int, ...]
    """Data cuts behind them whose rows the folder does not show."""
    traced: tuple[str, ...]
    """Where each of the originals was found."""

    @property
    def is_as_said(self) -> bool:
        return not any(one.is_switch for one in self.findings)


def verify_study(folder: StudyFolder, report: str, originals: StudyOriginals | None = None) -> StudyVerdict:
    """Check a report with the papers of its study.

    Raises ProofError that names the step which fails: chain, design, outcome, analysis, data, source; InvalidInput for
    files that are missing or malformed.
    """
    history = read_history(folder.text("papers/chain.json", 2 * HISTORY_BYTES_MAX))
    reported = read_report(report)
    designs = [_design(folder, history, number) for number in range(1, history.study.versions + 1)]
    phases = [version.phase for version in history.versions]
    runs = {one.analysis: _run(folder, history, one.analysis) for one in reported}
    for one in reported:
        _check_result(one, runs)
    cuts = sorted({run.cut for run in runs.values()})
    unseen = tuple(number for number in cuts if not _check_cut(folder, history, number))
    found = switches(list(zip(phases, designs, strict=True)), reported)
    found += [
        ReportFinding("after lock", one.outcome.name, f"data cut {number} was made when the study was {phase}")
        for one in reported
        if (phase := history.cuts[(number := runs[one.analysis].cut) - 1].phase) != "enrolling"
    ]
    given = originals or StudyOriginals()
    traced = [
        *(_trace_source(folder, history, cuts, path, given.participant) for path in given.sources),
        *_trace_programs(given, runs),
        *(_trace_document(path, designs) for path in given.documents),
    ]
    return StudyVerdict(history, tuple(found), len(runs), unseen, tuple(traced))


def _trace_source(
    folder: StudyFolder, history: StudyHistory, cuts: Sequence[int], path: Path, column: str | None
) -> str:
    """Every row must be in one of these cuts, which are checked."""
    left = {sha256(row.bytes).digest(): number for number, row in enumerate(read_rows_of(path, column), start=1)}
    if not left:
        raise InvalidInput(f"{path} has no rows")
    found, count = set[int](), len(left)
    for number in cuts:
        for row in folder.rows(number) or shown_rows(folder, number, history.cuts[number - 1].cut):
            if left.pop(sha256(row).digest(), None) is not None:
                found.add(number)
    if left:
        raise ProofError(
            f"source: {len(left)} of {counted(count, 'row')} of {path.name} "
            "cannot be shown to be in the analysed data, the first "
            f"is row {min(left.values())}: they were changed or left out, or their participants have withdrawn"
        )
    rows = f"the only row of {path.name} is" if count == 1 else f"all {count} rows of {path.name} are"
    return f"{rows} in data cut {_listed(found)}"


def _trace_programs(given: StudyOriginals, runs: Mapping[int, RunPaper]) -> Iterator[str]:
    hashes = {
        "code": given.code and code_hash(given.code),
        "environment": given.environment and document_hash(given.environment),
    }
    for part, hashed in hashes.items():
        if hashed:
            found = [number for number, run in runs.items() if getattr(run, part) == hashed]
            if not found:
                raise ProofError(f"analysis: none behind the report was run with this {part}")
            yield f"the {part} is that of analysis {_listed(found)}"


def _trace_document(path: Path, designs: Sequence[DesignPaper]) -> str:
    hashed = document_hash(path)
    for part in ("protocol", "plan", "approval"):
        if found := [number for number, paper in enumerate(designs, start=1) if getattr(paper, part) == hashed]:
            return f"{path.name} is the {part} of design {_listed(found)}"
    raise ProofError(f"design: no version has {path.name} as its protocol, plan or approval")


def _listed(numbers: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(numbers)))


def _design(folder: StudyFolder, history: StudyHistory, number: int) -> DesignPaper:
    paper = folder.design(number)
    try:
        check_design(paper, history.identifier, history.versions[number - 1].design)
    except ProofError as error:
        raise ProofError(f"design {number}: {error}") from error
    for part in ("reason", "approval"):
        shown = getattr(paper, part)
        if shown is not None and paper.commitment(part, shown) != getattr(history.versions[number - 1], part):
            raise ProofError(f"design {number}: its {part} is not what the chain was told")
    return paper


def _run(folder: StudyFolder, history: StudyHistory, number: int) -> RunPaper:
    if number > len(history.runs):
        raise ProofError(f"analysis {number}: the chain has {len(history.runs)} of this study")
    paper, run = folder.run(number), history.runs[number - 1].run
    said = (paper.cut, paper.code, paper.environment, paper.committed)
    if said != (run.cut, run.code.hex(), run.environment.hex(), run.output):
        raise ProofError(f"analysis {number}: its paper is not what the chain was told")
    return paper


def _check_result(one: ReportedOutcome, runs: Mapping[int, RunPaper]) -> None:
    output = runs[one.analysis].output
    name = one.outcome.name
    if not isinstance(output, dict) or name not in output:
        raise ProofError(f"outcome {name!r}: analysis {one.analysis} has no result for it")
    if canonical(output[name]) != canonical(one.result):
        raise ProofError(f"outcome {name!r}: the report has another result than analysis {one.analysis}")


def _check_cut(folder: StudyFolder, history: StudyHistory, number: int) -> bool:
    """Whether its rows are there; raises ProofError where they are others than the chain was told."""
    shown_rows(folder, number, history.cuts[number - 1].cut)
    rows = folder.rows(number)
    if rows is None:
        return False
    paper, cut = folder.cut(number), history.cuts[number - 1].cut
    leaves = Leaves(paper.salt)
    for row in rows:
        leaves.add(row)
    if (leaves.root, leaves.count) != (cut.root, cut.rows):
        raise ProofError(
            f"data cut {number}: "
            f"its {counted(leaves.count, 'row is not the one', 'rows are not those')} that the chain was told of"
        )
    return True


def require_chain(history: StudyHistory, chain: bytes) -> None:
    """Raises InvalidInput where the papers are of another consortium."""
    if history.chain != chain:
        raise InvalidInput(f"the study is on chain {history.chain.hex()}, not on {chain.hex()}")
