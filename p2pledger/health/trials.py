"""Clinical trials that say beforehand what they will measure (F-50 to F-53).

    draft ─▶ registered ─▶ enrolling ─▶ locked ─▶ unblinded ─▶ reported
             every later change of the outcomes is a version of its own, with the phase in which it was made

What is measured stands here as salted commitments: rivals read nothing, and whoever gets the papers checks that they
are those of that day. Nothing is ever replaced, and the study's own value counts all versions, data cuts and analyses,
so that none can be left out. A study's sponsor acts for it; other members only see when.
"""

from itertools import pairwise
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView

Phase = Literal["registered", "enrolling", "locked", "unblinded", "reported"]
PHASES: tuple[Phase, ...] = ("registered", "enrolling", "locked", "unblinded", "reported")
OutcomeRole = Literal["primary", "secondary", "exploratory"]
OUTCOMES_MAX = 256
"""A large trial has sixty."""


class Endpoint(Record, frozen=True):
    """One thing that a study measures."""

    outcome: Handle
    """The same in all versions."""
    role: OutcomeRole
    terms: Bytes32
    """A salted commitment to its name, measure, time and population."""


Endpoints = Annotated[tuple[Endpoint, ...], Meta(min_length=1, max_length=OUTCOMES_MAX)]
"""By `outcome`, ascending."""


class Design(Record, frozen=True):
    """What a study says of itself."""

    protocol: Bytes32
    """A salted commitment, as the next one."""
    plan: Bytes32
    """Of the statistical analysis."""
    endpoints: Endpoints


class StudyRegister(Record, frozen=True, tag=90):
    """A member is the sponsor of a new study."""

    study: Bytes16
    design: Design


class StudyAmend(Record, frozen=True, tag=91):
    """The sponsor changes the design, and says why and who has approved it."""

    study: Bytes16
    design: Design
    reason: Bytes32
    """A salted commitment, as the next one."""
    approval: Bytes32
    """Of the ethics committee."""


class StudyAdvance(Record, frozen=True, tag=92):
    """The study enters its next phase."""

    study: Bytes16
    phase: Phase


class DataCut(Record, frozen=True, tag=93):
    """All data of the study as they are now, row by row."""

    study: Bytes16
    root: Bytes32
    """Over the salted rows."""
    rows: U64
    participants: U64
    withdrawn: U64
    """Who had consented once and is not in it."""


class AnalysisRun(Record, frozen=True, tag=94):
    """A program was run on a data cut."""

    study: Bytes16
    cut: Annotated[int, Meta(ge=1)]
    code: Bytes32
    """Hash of the program's files."""
    environment: Bytes32
    """Hash of what it ran with."""
    output: Bytes32
    """A salted commitment."""


class StudyChanged(Record, frozen=True, tag=90):
    """A study was registered, amended, moved on, or has new data or results."""

    study: Bytes16
    sponsor: Bytes16
    phase: Phase
    what: Literal["registered", "amended", "advanced", "cut", "analysed"]
    number: U64
    """Of the version, cut or analysis."""


class Study(Record, frozen=True):
    """Where a study is, and how much there is of it."""

    sponsor: Bytes16
    phase: Phase
    versions: U64
    cuts: U64 = 0
    analyses: U64 = 0


class StudyVersion(Record, frozen=True):
    """A design as it was said at a time."""

    design: Design
    phase: Phase
    """In which the study was."""
    height: Height
    time_ms: Millis
    reason: Bytes32 | None = None
    approval: Bytes32 | None = None


class RecordedCut(Record, frozen=True):
    """A data cut with its time."""

    cut: DataCut
    phase: Phase
    height: Height
    time_ms: Millis


class RecordedRun(Record, frozen=True):
    """An analysis with its time."""

    run: AnalysisRun
    phase: Phase
    height: Height
    time_ms: Millis


def study_of(identifier: bytes, state: StateView) -> Study | None:
    """None for an unknown one."""
    data = state.get(state_keys.study(identifier))
    return None if data is None else decode_study(data)


def decode_study(data: bytes) -> Study:
    """From its state value; raises InvalidInput, as those below."""
    return decode(Study, data, 128)


def decode_version(data: bytes) -> StudyVersion:
    return decode(StudyVersion, data, limits.STATE_VALUE_BYTES_MAX)


def decode_cut(data: bytes) -> RecordedCut:
    return decode(RecordedCut, data, 256)


def decode_run(data: bytes) -> RecordedRun:
    return decode(RecordedRun, data, 256)


# Contracts


def register(operation: StudyRegister, call: Call, state: StateView) -> Outcome:
    """Register a study. Refused: E_ROLE for all but active members, E_DUP, E_FORMAT (order)."""
    sponsor = directory.require_organisation(call, state)
    if study_of(operation.study, state) is not None:
        raise Refused(Code.E_DUP)
    _demand_order(operation.design)
    study = Study(sponsor.id, "registered", 1)
    version = StudyVersion(operation.design, study.phase, call.height, call.time_ms)
    return _changed(
        operation.study, study, "registered", 1, {state_keys.study_version(operation.study, 1): encode(version)}
    )


def amend(operation: StudyAmend, call: Call, state: StateView) -> Outcome:
    """Add a version; the chain does not judge when, readers do.

    Refused: E_NOT_FOUND, E_ROLE unless by the sponsor, E_FORMAT (order), E_STATE once it is reported, E_DUP where
    nothing differs from the version before.
    """
    study = _own_study(operation.study, call, state)
    _demand_order(operation.design)
    if study.phase == "reported":
        raise Refused(Code.E_STATE)
    before = state.get(state_keys.study_version(operation.study, study.versions))
    assert before is not None, "a study counts its versions"
    if decode_version(before).design == operation.design:
        raise Refused(Code.E_DUP)
    number = study.versions + 1
    version = StudyVersion(
        operation.design, study.phase, call.height, call.time_ms, operation.reason, operation.approval
    )
    writes = {state_keys.study_version(operation.study, number): encode(version)}
    return _changed(operation.study, replace(study, versions=number), "amended", number, writes)


def advance(operation: StudyAdvance, call: Call, state: StateView) -> Outcome:
    """Enter the next phase. Refused: E_NOT_FOUND, E_ROLE, E_STATE for any other phase."""
    study = _own_study(operation.study, call, state)
    reached = PHASES.index(study.phase) + 1
    if PHASES[reached : reached + 1] != (operation.phase,):
        raise Refused(Code.E_STATE)
    return _changed(operation.study, replace(study, phase=operation.phase), "advanced", study.versions, {})


def cut(operation: DataCut, call: Call, state: StateView) -> Outcome:
    """Commit to the data of now.

    Refused: E_NOT_FOUND, E_ROLE, E_FORMAT for rows of nobody, E_WINDOW before anybody was enrolled and once it is
    reported. Data that come after the lock stand there with that phase.
    """
    study = _own_study(operation.study, call, state)
    if study.phase in ("registered", "reported"):
        raise Refused(Code.E_WINDOW)
    if bool(operation.rows) != bool(operation.participants):
        raise Refused(Code.E_FORMAT)
    number = study.cuts + 1
    recorded = encode(RecordedCut(operation, study.phase, call.height, call.time_ms))
    writes = {state_keys.data_cut(operation.study, number): recorded}
    return _changed(operation.study, replace(study, cuts=number), "cut", number, writes)


def analyse(operation: AnalysisRun, call: Call, state: StateView) -> Outcome:
    """Note an analysis. Refused: E_NOT_FOUND (also for an unknown cut), E_ROLE, E_STATE once it is reported."""
    study = _own_study(operation.study, call, state)
    if study.phase == "reported":
        raise Refused(Code.E_STATE)
    if operation.cut > study.cuts:
        raise Refused(Code.E_NOT_FOUND)
    number = study.analyses + 1
    recorded = encode(RecordedRun(operation, study.phase, call.height, call.time_ms))
    writes = {state_keys.analysis(operation.study, number): recorded}
    return _changed(operation.study, replace(study, analyses=number), "analysed", number, writes)


def _own_study(identifier: bytes, call: Call, state: StateView) -> Study:
    study = study_of(identifier, state)
    if study is None:
        raise Refused(Code.E_NOT_FOUND)
    if directory.require_organisation(call, state).id != study.sponsor:
        raise Refused(Code.E_ROLE)
    return study


def _demand_order(design: Design) -> None:
    if any(a.outcome >= b.outcome for a, b in pairwise(design.endpoints)):
        raise Refused(Code.E_FORMAT)


def _changed(
    identifier: Bytes16,
    study: Study,
    what: Literal["registered", "amended", "advanced", "cut", "analysed"],
    number: int,
    writes: dict[bytes, bytes],
) -> Outcome:
    event = StudyChanged(identifier, study.sponsor, study.phase, what, number)
    return Outcome({**writes, state_keys.study(identifier): encode(study)}, [encode(event)])


CONTRACTS: Contracts = {
    StudyRegister: register,
    StudyAmend: amend,
    StudyAdvance: advance,
    DataCut: cut,
    AnalysisRun: analyse,
}
