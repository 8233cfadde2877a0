"""The contracts for clinical trials, which must register what they will measure before they have results.

    draft ─▶ registered ─▶ enrolling ─▶ locked ─▶ unblinded ─▶ reported

Each later change to the outcomes is a new version, recorded with the phase in which it was made.

The design is stored as salted commitments. Competitors learn nothing from them, while anybody who is given the study's
documents can check that they are the ones registered at the time. Nothing is ever overwritten, and the study's state
value counts all versions, data cuts and analyses, so none can be left out. Only the sponsor acts for a study; other
members see only when it does. All operations need protocol version 2.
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
"""The most outcomes in one study. A large trial has about sixty."""


class Endpoint(Record, frozen=True):
    """One outcome that a study measures."""

    outcome: Handle
    """The outcome's handle, which stays the same in all versions."""
    role: OutcomeRole
    terms: Bytes32
    """Salted commitment to the outcome's name, measure, time frame and population."""


Endpoints = Annotated[tuple[Endpoint, ...], Meta(min_length=1, max_length=OUTCOMES_MAX)]
"""The outcomes that a study measures, in ascending order of their handles."""


class Design(Record, frozen=True):
    """A study's protocol, analysis plan and outcomes."""

    protocol: Bytes32
    """Salted commitment to the study protocol."""
    plan: Bytes32
    """Salted commitment to the statistical analysis plan."""
    endpoints: Endpoints


class StudyRegister(Record, frozen=True, tag=90):
    """Register a study. The sender, an active organisation, becomes its sponsor.

    Refused with E_ROLE (the sender is not an active organisation), E_DUP (the study id has been used) or E_FORMAT (the
    endpoints are not strictly ascending).
    """

    study: Bytes16
    design: Design


class StudyAmend(Record, frozen=True, tag=91):
    """Add a new version of a study's design, with the reason and the approval.

    Sent by the sponsor. The chain records the phase, and leaves it to readers to assess whether the change came too
    late.

    Refused with E_NOT_FOUND, E_ROLE (the sender is not the sponsor), E_FORMAT (the endpoints are not strictly
    ascending), E_STATE (the study has been reported) or E_DUP (the design is the same as the previous version).
    """

    study: Bytes16
    design: Design
    reason: Bytes32
    """Salted commitment to the reason for the amendment."""
    approval: Bytes32
    """Salted commitment to the ethics committee's approval."""


class StudyAdvance(Record, frozen=True, tag=92):
    """Move a study to its next phase.

    Sent by the sponsor. Refused with E_NOT_FOUND, E_ROLE (the sender is not the sponsor) or E_STATE (`phase` is not the
    next one).
    """

    study: Bytes16
    phase: Phase


class DataCut(Record, frozen=True, tag=93):
    """Commit to all of a study's current data, row by row.

    Sent by the sponsor. A cut made after the database lock is accepted, and recorded with that phase.

    Refused with E_NOT_FOUND, E_ROLE (the sender is not the sponsor), E_WINDOW (enrolment has not started, or the study
    has been reported) or E_FORMAT (rows without participants, or participants without rows).
    """

    study: Bytes16
    root: Bytes32
    """Merkle root of the salted rows."""
    rows: U64
    participants: U64
    withdrawn: U64
    """The number of people who once consented but are not included."""


class AnalysisRun(Record, frozen=True, tag=94):
    """Record that a program was run on a data cut.

    Sent by the sponsor. Refused with E_NOT_FOUND (no such study or cut), E_ROLE (the sender is not the sponsor) or
    E_STATE (the study has been reported).
    """

    study: Bytes16
    cut: Annotated[int, Meta(ge=1)]
    """The number of the data cut, counted from 1."""
    code: Bytes32
    """Hash of the program's files."""
    environment: Bytes32
    """Hash of the environment that the program ran in."""
    output: Bytes32
    """Salted commitment to the output."""


class StudyChanged(Record, frozen=True, tag=90):
    """A study was registered, amended or advanced, or has a new data cut or analysis."""

    study: Bytes16
    sponsor: Bytes16
    phase: Phase
    what: Literal["registered", "amended", "advanced", "cut", "analysed"]
    number: U64
    """The number of the version, cut or analysis."""


class Study(Record, frozen=True):
    """The state value of a study: its phase, and its numbers of versions, data cuts and analyses."""

    sponsor: Bytes16
    phase: Phase
    versions: U64
    cuts: U64 = 0
    analyses: U64 = 0


class StudyVersion(Record, frozen=True):
    """One version of a study's design, and when it was recorded."""

    design: Design
    phase: Phase
    """The study's phase when this version of the design was recorded."""
    height: Height
    time_ms: Millis
    reason: Bytes32 | None = None
    approval: Bytes32 | None = None


class RecordedCut(Record, frozen=True):
    """The commitment to a snapshot of a study's data (a data cut), and when it was recorded."""

    cut: DataCut
    phase: Phase
    height: Height
    time_ms: Millis


class RecordedRun(Record, frozen=True):
    """An analysis of a study's data, and when it was recorded."""

    run: AnalysisRun
    phase: Phase
    height: Height
    time_ms: Millis


def study_of(identifier: bytes, state: StateView) -> Study | None:
    """Return the study with this id, or None."""
    data = state.get(state_keys.study(identifier))
    return None if data is None else decode_study(data)


def decode_study(data: bytes) -> Study:
    """Decode the state value of a study. Raises InvalidInput."""
    return decode(Study, data, 128)


def decode_version(data: bytes) -> StudyVersion:
    """Decode the state value of a study version. Raises InvalidInput."""
    return decode(StudyVersion, data, limits.STATE_VALUE_BYTES_MAX)


def decode_cut(data: bytes) -> RecordedCut:
    """Decode the chain's entry for a data cut (a snapshot of a study's data). Raise InvalidInput if malformed."""
    return decode(RecordedCut, data, 256)


def decode_run(data: bytes) -> RecordedRun:
    """Decode the state value of an analysis. Raises InvalidInput."""
    return decode(RecordedRun, data, 256)


# Contracts


def register(operation: StudyRegister, call: Call, state: StateView) -> Outcome:
    """Execute `StudyRegister`; see that class for the refusal codes."""
    sponsor = directory.require_organisation(call, state)
    if study_of(operation.study, state) is not None:
        raise Refused(Code.E_DUP)
    _require_ascending(operation.design)
    study = Study(sponsor.id, "registered", 1)
    version = StudyVersion(operation.design, study.phase, call.height, call.time_ms)
    return _changed(
        operation.study, study, "registered", 1, {state_keys.study_version(operation.study, 1): encode(version)}
    )


def amend(operation: StudyAmend, call: Call, state: StateView) -> Outcome:
    """Execute `StudyAmend`; see that class for the refusal codes."""
    study = _own_study(operation.study, call, state)
    _require_ascending(operation.design)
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
    """Execute `StudyAdvance`; see that class for the refusal codes."""
    study = _own_study(operation.study, call, state)
    reached = PHASES.index(study.phase) + 1
    if PHASES[reached : reached + 1] != (operation.phase,):
        raise Refused(Code.E_STATE)
    return _changed(operation.study, replace(study, phase=operation.phase), "advanced", study.versions, {})


def cut(operation: DataCut, call: Call, state: StateView) -> Outcome:
    """Execute `DataCut`; see that class for the refusal codes."""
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
    """Execute `AnalysisRun`; see that class for the refusal codes."""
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


def _require_ascending(design: Design) -> None:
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
