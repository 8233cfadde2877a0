"""Verify a report offline, step by step from the chain to each published result, using the study's folder."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from p2pledger.applications.trials.design import DesignVersion, check_design, document_hash
from p2pledger.applications.trials.equivalence import matching_id, means_the_same
from p2pledger.applications.trials.exports.legacy import ODM_GAPS, is_legacy_odm_row
from p2pledger.applications.trials.history import HISTORY_BYTES_MAX, StudyHistory, read_history
from p2pledger.applications.trials.report_check import (
    ReportedOutcome,
    ReportFinding,
    read_report,
    switches,
    unchecked_members,
)
from p2pledger.applications.trials.row_proofs import is_legacy_cut, read_proven_rows
from p2pledger.applications.trials.sources import AnalysedCuts, SourceMatch
from p2pledger.applications.trials.study_folder import AnalysisSummary, RowLeaves, StudyFolder, code_hash
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput, ProofError


@dataclass(frozen=True, slots=True)
class StudyOriginals:
    """Original files that the verifier has, and wants to check against the commitments."""

    sources: Sequence[Path] = ()
    """Exports of the data, complete or partial."""
    participant: str | None = None
    """The column of the sources that identifies the participant."""
    code: Sequence[Path] = ()
    environment: Path | None = None
    documents: Sequence[Path] = ()
    """Protocols, plans and approvals."""


@dataclass(frozen=True, slots=True)
class StudyVerdict:
    """The result of verifying a report: what was proven, and what a reader should know."""

    history: StudyHistory
    findings: tuple[ReportFinding, ...]
    analyses: int
    """The number of analyses whose results are in the report."""
    unseen: tuple[int, ...]
    """The data cuts behind the report whose complete rows are not in the folder."""
    traced: tuple[str, ...]
    """For each original file that the verifier supplied, a sentence that says which commitment it matches."""
    legacy_cuts: tuple[int, ...] = ()
    """The data cuts behind the report that release 0.2.0 made. They commit to less of an export than newer ones."""
    legacy_designs: tuple[int, ...] = ()
    """The versions of the design in the format of release 0.2.0, which commits only to documents and outcomes."""

    @property
    def is_as_said(self) -> bool:
        """Whether the report follows the registered design, with no outcome switching."""
        return not any(one.is_switch for one in self.findings)


def verify_study(folder: StudyFolder, report: str, originals: StudyOriginals | None = None) -> StudyVerdict:
    """Verify the text of a report against the files in its study's folder.

    Raises ProofError, naming the step that failed: chain, design, outcome, analysis, data or source. Raises
    InvalidInput if a file is missing or malformed.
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
    legacy_cuts = tuple(number for number in cuts if is_legacy_cut(folder, number))
    analysed = AnalysedCuts(folder, {number: history.cuts[number - 1].cut for number in cuts}, legacy_cuts)
    matches = [analysed.find(path, given.participant) for path in given.sources]
    found += [*unchecked_members(report), *_legacy_gaps(analysed, matches)]
    traced = [
        *(match.describe() for match in matches),
        *_trace_programs(given, runs),
        *(_trace_document(path, designs) for path in given.documents),
    ]
    legacy_designs = tuple(number for number, paper in enumerate(designs, start=1) if paper.details is None)
    return StudyVerdict(history, tuple(found), len(runs), unseen, tuple(traced), legacy_cuts, legacy_designs)


def _legacy_gaps(cuts: AnalysedCuts, matches: Sequence[SourceMatch]) -> list[ReportFinding]:
    """Say what the cuts of release 0.2.0 fail to commit to, as far as their rows or the sources reveal the format."""
    gaps = {(number, match.gaps) for match in matches if match.gaps for number in match.cuts}
    # The rows are checked in every cut, because the folder's note of a cut's format is not on the chain.
    gaps |= {(number, ODM_GAPS) for number in cuts.cuts if any(map(is_legacy_odm_row, cuts.rows(number)))}
    return [
        ReportFinding("not covered", "", f"data cut {number} was made by release 0.2.0 and does not commit to {what}")
        for number, what in sorted(gaps)
    ]


def _trace_programs(given: StudyOriginals, runs: Mapping[int, AnalysisSummary]) -> Iterator[str]:
    hashes = {
        "code": given.code and code_hash(given.code),
        "environment": given.environment and document_hash(given.environment),
    }
    for part, hashed in hashes.items():
        if hashed:
            found = [number for number, run in runs.items() if getattr(run, part) == hashed]
            if not found:
                raise ProofError(f"analysis: none of the reported analyses was run with this {part}")
            yield f"the {part} is that of analysis {_listed(found)}"


def _trace_document(path: Path, designs: Sequence[DesignVersion]) -> str:
    hashed = document_hash(path)
    for part in ("protocol", "plan", "approval"):
        if found := [number for number, paper in enumerate(designs, start=1) if getattr(paper, part) == hashed]:
            return f"{path.name} is the {part} of design {_listed(found)}"
    raise ProofError(f"design: no version has {path.name} as its protocol, plan or approval")


def _listed(numbers: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(numbers)))


def _design(folder: StudyFolder, history: StudyHistory, number: int) -> DesignVersion:
    paper = folder.design(number)
    try:
        check_design(paper, history.identifier, history.versions[number - 1].design)
    except ProofError as error:
        raise ProofError(f"design {number}: {error}") from error
    for part in ("reason", "approval"):
        shown = getattr(paper, part)
        if shown is not None and paper.commitment(part, shown) != getattr(history.versions[number - 1], part):
            raise ProofError(f"design {number}: its {part} does not match the commitment on the chain")
    return paper


def _run(folder: StudyFolder, history: StudyHistory, number: int) -> AnalysisSummary:
    if number > len(history.runs):
        raise ProofError(
            f"analysis {number}: the chain has {counted(len(history.runs), 'analysis', 'analyses')} of this study, "
            "and none with that number"
        )
    paper, run = folder.run(number), history.runs[number - 1].run
    said = (paper.cut, paper.code, paper.environment, paper.committed)
    if said != (run.cut, run.code.hex(), run.environment.hex(), run.output):
        raise ProofError(f"analysis {number}: its files in papers/ do not match the commitment on the chain")
    return paper


def _check_result(one: ReportedOutcome, runs: Mapping[int, AnalysisSummary]) -> None:
    output = runs[one.analysis].output
    name = matching_id(one.outcome.name, output if isinstance(output, dict) else ())
    if not isinstance(output, dict) or name not in output:
        raise ProofError(f"outcome {name!r}: analysis {one.analysis} has no result for it")
    if not means_the_same(output[name], one.result):
        raise ProofError(f"outcome {name!r}: the reported result differs from that of analysis {one.analysis}")


def _check_cut(folder: StudyFolder, history: StudyHistory, number: int) -> bool:
    """Check a cut's rows against the chain, and return whether the folder has all of them. Raises ProofError."""
    read_proven_rows(folder, number, history.cuts[number - 1].cut)
    rows = folder.rows(number)
    if rows is None:
        return False
    paper, cut = folder.cut(number), history.cuts[number - 1].cut
    leaves = RowLeaves(paper.salt)
    for row in rows:
        leaves.add(row)
    if (leaves.root, leaves.count) != (cut.root, cut.rows):
        raise ProofError(
            f"data cut {number}: "
            f"its {counted(leaves.count, 'row does', 'rows do')} not match the commitment on the chain"
        )
    return True


def require_chain(history: StudyHistory, chain: bytes) -> None:
    """Raise InvalidInput if the study is on a different chain."""
    if history.chain != chain:
        raise InvalidInput(f"the study is on chain {history.chain.hex()}, not on {chain.hex()}")
