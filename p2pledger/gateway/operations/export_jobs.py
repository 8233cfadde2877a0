"""Run bulk exports in the background, and check their files against consents again when they are downloaded.

The chain allows each patient's records before they are written. A job does not depend on the token that started it: the
staff list and the consents are checked as it goes, and every download needs a valid token.

A job runs in the process that holds its lock. Any gateway that is polled for an unfinished job tries to get that lock,
and so takes over from one that has died. None can do so unasked, because only the job's URL has the key to its request.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeVar

import msgspec
import structlog
import trio

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry, Trail
from p2pledger.gateway.errors import INTERNAL_ERROR, NO_STORE, NOT_ENROLLED, NOT_FOUND, fault_of
from p2pledger.gateway.export_terms import OUTCOMES, PROOFS, ExportCriteria
from p2pledger.gateway.operation_outcomes import issues_of, outcome
from p2pledger.gateway.operations.export_files import (
    MANIFEST_FILE,
    NO_SPACE,
    ExportFile,
    ExportManifest,
    ExportOutput,
    read_lines,
)
from p2pledger.gateway.operations.export_store import ExportRun, ExportStore, JobState, RunEnded
from p2pledger.gateway.sources.export_source import NO_PATIENT, Cohort, ExportLine, ExportSource, ExportTask
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.sources.overlay_export import OverlayExport
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.gateway.sources.vault_export import VaultExport
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.errors import LockBusy, StoreUnavailable
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import separate_account

T = TypeVar("T")
SWEEP_S = 600.0
_JOBS_AT_ONCE = 2
_CHARTS_AT_ONCE = 4
_PROGRESS_S = 2.0
"""How often a running job stores its progress, and so notices that it was cancelled at another gateway."""
_RETRY_S = 1.0
_OUTAGES_MAX = 8
"""A job gives up once this many charts in a row have failed with a server error."""
_ACCESS_S = 15 * 60
_NOBODY = Fault(404, "not-found", "There is no such group, or none of these patients has allowed you to see anything.")
_NOT_STORED = Fault(500, "exception", "The files of this export could not be stored. Start a new export later.")
_WITHDRAWN = Fault(410, "suppressed", "You may no longer see any record in this file. Start a new export.")
_IGNORED = issues_of(["Unsupported parameters or types were ignored, as you asked."], "not-supported")
_CLOSED_DUPLICATE = issues_of(["An exported patient is merged with another Patient, whose records you may not see."])
"""This warning names neither Patient, and does not depend on whether the duplicate has any records."""
_DOWNLOAD, _EXPORTED = LogEntry("operation"), Grant(Basis.EXPORTED)
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ExportOrder:
    """A client's kick-off request for an export."""

    query: RecordQuery
    types: tuple[str, ...]
    patients: tuple[str, ...]
    """The patients whom the request names. If there are none, all patients, or all in the group, are meant."""
    request: str
    """The URL of the request."""
    criteria: ExportCriteria = field(default_factory=ExportCriteria)

    @property
    def owner(self) -> str:
        return owner_of(self.query)

    @property
    def is_for_cohort(self) -> bool:
        """Whether the gateway selects the patients itself. The reader must then not learn who was left out."""
        return self.criteria.group is not None or not self.patients


@dataclass(frozen=True, slots=True)
class Download:
    """The part of one export file that the reader may still see."""

    released: Released
    is_whole: bool


@dataclass(frozen=True, slots=True)
class ExportStatus:
    """How far a job is."""

    charts_written: int
    expires_s: int
    manifest: ExportManifest | None
    """None until the job is finished."""


class _SavedOrder(msgspec.Struct, frozen=True):
    """The part of a kick-off request that is stored, so that the job can run again after a restart."""

    purpose: str | None
    types: tuple[str, ...]
    patients: tuple[str, ...]
    request: str
    criteria: ExportCriteria
    sent: str = ""
    """The request as patients' logs show it."""


def owner_of(query: RecordQuery) -> str:
    """Return the key that ties exports to a caller. A token with other scopes or another patient gets another key."""
    caller = query.caller
    scopes = sorted(  # The hash of this text is in the names of stored exports, so it must never change.
        f"SmartScope(who={one.who!r}, type={one.type!r}, deeds={one.permissions!r}, conditions={one.conditions!r})"
        for one in caller.scopes.granted
    )
    return json.dumps([*caller.owner, caller.patient, scopes])


def _for_purpose(query: RecordQuery, purpose: str | None) -> RecordQuery:
    """Return a copy of a later request, with the purpose for which the export was started."""
    return replace(query, caller=replace(query.caller, purpose=None), purpose=purpose)


@dataclass(slots=True)
class _Job:
    """One running export."""

    order: ExportOrder
    source: ExportSource
    output: ExportOutput
    now_s: Callable[[], float]
    charts_written: int = 0
    _failures: dict[str, Fault] = field(default_factory=dict)
    _outages: int = 0
    _patients: dict[str, None] = field(default_factory=dict)
    """The patients whose charts are written or waiting, in the order of the request."""
    _has_closed_duplicate: bool = False
    _has_chart_records: bool = False
    _transaction_ms: int = 0

    async def run(self) -> None:
        """Write the export. Raises RequestError if no chart could be read, or if an outage has left it empty."""
        order, self._transaction_ms = self.order, int(self.now_s() * 1000)
        # A few named patients are quickly requested again, but a cohort takes long, so it waits for an outage to end.
        retried = (429, 502, 503) if order.is_for_cohort else (429,)
        query = partial(self._query, order.query.trail.fork())
        task = ExportTask(query, order.types, order.criteria, self._write, retried, self._note_search_time)
        cohort = await self.source.cohort(task) if order.is_for_cohort else Cohort(order.patients)
        patients = [one for one in cohort.patients if not order.patients or one in order.patients]
        self._patients, waiting = dict.fromkeys(patients), iter(patients)
        await self.source.write_directory(task)
        async with trio.open_nursery() as nursery:
            for _ in range(_CHARTS_AT_ONCE):
                nursery.start_soon(self._write_charts, task, cohort, waiting)
        failures = [(one, self._failures[one]) for one in self._patients if one in self._failures]
        # One patient's refusal or empty chart must not hide that another's chart is worth asking for again.
        worst = max((fault for _, fault in failures), key=_is_temporary, default=_NOBODY)
        if not self.charts_written or (_is_temporary(worst) and not self._has_chart_records):
            raise RequestError(worst)
        await self.output.add(NO_PATIENT, [ExportLine(OUTCOMES, _outcome(*one)) for one in failures])
        await self.output.add(NO_PATIENT, _warning_lines(_IGNORED if order.criteria.has_ignored else []))
        await self.output.add(NO_PATIENT, _warning_lines(_CLOSED_DUPLICATE if self._has_closed_duplicate else []))
        purpose, groups = order.query.named_purpose, cohort.sensitive_groups
        await self.output.finish(ExportManifest(order.request, self._transaction_ms, (), purpose, groups))

    async def _write(self, patient: str, released: Released) -> None:
        # Warnings are served whatever she restricts later, so they name her only if the reader has.
        is_named = not self.order.is_for_cohort and patient in self.order.patients
        about = {"diagnostics": f"Patient/{patient}"} if is_named else {}
        await self.output.add(NO_PATIENT, _warning_lines([one | about for one in issues_of(released.warnings)]))
        await self.output.add(
            patient, [line for one in (*released.matches, *released.included) for line in _lines(one)]
        )
        self._has_chart_records |= patient != NO_PATIENT and bool(released.matches)

    def _note_search_time(self, time_ms: int) -> None:
        """Move `transactionTime` back if the upstream server's clock is behind ours, so that `_since` loses nothing."""
        self._transaction_ms = min(self._transaction_ms, time_ms)

    def _query(self, trail: Trail) -> RecordQuery:
        """Return the reader's request as of now. Unlike a clinical read, an export always needs a quorum."""
        query, now_s = self.order.query, self.now_s()
        caller = replace(query.caller, ends_s=now_s + _ACCESS_S)
        return replace(query, caller=caller, now_ms=int(now_s * 1000), may_wait=False, trail=trail)

    async def _write_charts(self, task: ExportTask, cohort: Cohort, waiting: Iterator[str]) -> None:
        for patient in waiting:
            # Members without a consent are skipped before the chain is asked. Their denials would soon use up the
            # reader's quota, and an error that named them would reveal that they are members.
            if self.order.is_for_cohort and not await self.source.includes(task, cohort, patient):
                continue
            for duplicate in await self._write_chart(task, patient):
                # Check a duplicate that is in the cohort too, or the warning would reveal whether it is a member.
                if not await self.source.includes(task, cohort, duplicate):
                    self._has_closed_duplicate = True
                elif duplicate not in self._patients:
                    self._patients[duplicate] = None
                    await self._write_chart(task, duplicate)

    async def _write_chart(self, task: ExportTask, patient: str) -> Sequence[str]:
        """Write a chart and return the ids that it is merged with, or note why it has failed."""
        query = partial(self._query, self.order.query.trail.fork())  # Several charts are written at once.
        try:
            merged = await self.source.write_chart(replace(task, query=query), patient)
        except Exception as error:
            self._failures[patient] = fault = fault_of(error)
            self._outages += fault.status >= 500
            if fault in (INTERNAL_ERROR, NO_SPACE, NO_STORE, NOT_ENROLLED) or self._outages >= _OUTAGES_MAX:
                raise
            return ()
        self.charts_written, self._outages = self.charts_written + 1, 0
        return merged


class Exports:
    """Starts, runs and serves export jobs. All public methods raise RequestError or StoreError."""

    def __init__(
        self,
        files: ExportStore,
        records: OverlayReader | VaultReader,
        nursery: trio.Nursery,
        now_s: Callable[[], float],
    ) -> None:
        self.files = files
        self._source: ExportSource = (
            VaultExport(records) if isinstance(records, VaultReader) else OverlayExport(records)
        )
        self._directory = records.directory if isinstance(records, VaultReader) else records.authoriser.directory
        self._nursery, self._now_s = nursery, now_s
        self._launched: dict[str, trio.CancelScope] = {}
        """The jobs that this process runs, or that wait here for their turn."""
        self._slots, self._sweeping = trio.Semaphore(_JOBS_AT_ONCE), trio.Lock()

    async def start(self, order: ExportOrder) -> str:
        """Start a job and return its name."""
        query = order.query
        saved = _SavedOrder(
            query.named_purpose, order.types, order.patients, order.request, order.criteria, query.trail.request
        )
        name = await trio.to_thread.run_sync(self.files.begin, order.owner, msgspec.json.encode(saved))
        self._launch(query, name)
        return name

    async def status(self, query: RecordQuery, job: str) -> ExportStatus:
        """Return how far a job is, or raise the reason why it has failed. Run it here if nobody else does."""
        state = await trio.to_thread.run_sync(self.files.state, owner_of(query), job)
        if not state.is_finished:
            self._launch(query, job)
        return ExportStatus(state.charts_written, state.expires_s, await self._manifest(job, state))

    async def download(self, query: RecordQuery, job: str, name: str) -> Download:
        """Return the lines of a file that the reader may see now."""
        if not query.caller.is_patient:  # The chain decided the export, but is not asked about a download.
            await self._directory.member(query.caller)
        manifest = await self._manifest(job, await trio.to_thread.run_sync(self.files.state, owner_of(query), job))
        file = None if manifest is None else next((one for one in manifest.files if one.name == name), None)
        if manifest is None or file is None:
            raise RequestError(NOT_FOUND)
        if not file.has_index:  # An earlier release wrote this file, and did not record whose lines these are.
            data = await _in_thread(self.files.read, job, name)
            return Download(await gate.release_document(query, _DOWNLOAD, _EXPORTED, data), is_whole=True)
        charts = await _in_thread(read_lines, partial(self.files.read, job), file)
        allowed, limit = defaultdict[str, list[ExportLine]](list), trio.Semaphore(_CHARTS_AT_ONCE)
        # As in the export itself, this rules out leases. One would spare the download from a policy that is newer.
        query, groups = replace(_for_purpose(query, manifest.purpose), may_wait=False), manifest.sensitive_groups

        async def check(patient: str, lines: Sequence[ExportLine]) -> None:
            async with limit:
                with separate_account():
                    verdicts = await self._source.still_allowed(query, patient, lines, groups)
            allowed[patient] += (line for line, is_allowed in zip(lines, verdicts, strict=True) if is_allowed)

        async with trio.open_nursery() as nursery:
            for patient, lines in charts.items():
                nursery.start_soon(check, patient, lines)
        return await _release_lines(query, file, [line.data for patient in charts for line in allowed[patient]])

    async def delete(self, owner: str, job: str) -> None:
        """Stop a job, wherever it runs, and have its files deleted."""
        await trio.to_thread.run_sync(self.files.delete, owner, job)
        if job in self._launched:
            self._launched[job].cancel()
        self._nursery.start_soon(self._sweep, self.files.sweep)

    async def clean_always(self) -> None:
        """Delete expired exports until cancelled."""
        while True:
            await self._sweep(self.files.sweep)
            await self._sweep(self.files.sweep_own_folder)
            await trio.sleep(SWEEP_S)

    async def _sweep(self, sweep: Callable[[], None]) -> None:
        try:
            async with self._sweeping:
                await _in_thread(sweep)
        except StoreError as error:
            _log.warning("exports_not_deleted", reason=str(error))

    async def _manifest(self, job: str, state: JobState) -> ExportManifest | None:
        if not state.is_finished:
            return None
        data = await _in_thread(self.files.read, job, MANIFEST_FILE)
        manifest: ExportManifest = msgspec.json.decode(data, type=prepared(ExportManifest))
        return manifest

    # Running

    def _launch(self, query: RecordQuery, name: str) -> None:
        if name not in self._launched:
            self._launched[name] = trio.CancelScope()
            self._nursery.start_soon(self._run, query, name)

    async def _run(self, query: RecordQuery, name: str) -> None:
        """Run a job from its beginning, unless another process does. The next poll repeats an interrupted run."""
        try:
            with separate_account(), self._launched[name]:
                async with self._slots, self.files.store.locks.hold("exports", name.encode(), wait_s=0):
                    run, request = await trio.to_thread.run_sync(self.files.begin_run, name)
                    await self._run_to_end(run, _order_of(query, request))
        except* LockBusy, RunEnded:
            pass
        except* StoreError as errors:
            _log.warning("job_interrupted", job="exports", reason=str(errors.exceptions[0]))
        except* Exception as errors:
            _log.error("export_failed", exc_info=errors)
        finally:
            del self._launched[name]

    async def _run_to_end(self, run: ExportRun, order: ExportOrder) -> None:
        """Write an export, or else store why it has failed."""
        job = _Job(order, self._source, ExportOutput(partial(self._write, run)), self._now_s)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._report_progress, run, job)
                await job.run()
                nursery.cancel_scope.cancel()
        except ExceptionGroup as errors:
            if errors.subgroup(RunEnded) is not None:
                return
            fault = fault_of(errors)
            if fault in (INTERNAL_ERROR, NO_STORE):
                _log.error("export_failed", exc_info=errors)
            await trio.to_thread.run_sync(self.files.fail, run, _NOT_STORED if fault is NO_STORE else fault)
            self._nursery.start_soon(self._sweep, self.files.sweep)

    async def _write(self, run: ExportRun, name: str, data: bytes) -> None:
        """Store a file, and wait out a failover of the database. A longer outage ends the job's lock, and this run."""
        while True:
            with suppress(StoreUnavailable):
                return await _in_thread(self.files.write, run, name, data)
            await trio.sleep(_RETRY_S)

    async def _report_progress(self, run: ExportRun, job: _Job) -> None:
        while True:
            await trio.sleep(_PROGRESS_S)
            with suppress(StoreError):
                await _in_thread(self.files.note_progress, run, job.charts_written)


async def _in_thread(call: Callable[..., T], *arguments: object) -> T:
    """Make a blocking call that a cancellation need not wait for, because a bucket can be silent for minutes."""
    return await trio.to_thread.run_sync(call, *arguments, abandon_on_cancel=True)


def _order_of(query: RecordQuery, request: bytes) -> ExportOrder:
    """Return a stored request as if the caller of `query`, who is its owner, had just sent it."""
    saved = msgspec.json.decode(request, type=prepared(_SavedOrder))
    query = replace(_for_purpose(query, saved.purpose), trail=Trail(query.trail.origin, saved.sent or saved.request))
    return ExportOrder(query, saved.types, saved.patients, saved.request, saved.criteria)


def _is_temporary(fault: Fault) -> bool:
    return fault.status == 429 or fault.status >= 500


def _outcome(patient: str, fault: Fault) -> bytes:
    outcome = json.loads(fault.body)
    outcome["issue"][0]["diagnostics"] = f"Patient/{patient}"
    return json.dumps(outcome).encode()


async def _release_lines(query: RecordQuery, file: ExportFile, lines: Sequence[bytes]) -> Download:
    """Release the lines of a file that the consents still allow. Raise RequestError if there are none."""
    if lines and file.type in (PROOFS, OUTCOMES):
        released = await gate.release_document(query, _DOWNLOAD, _EXPORTED, b"\n".join((*lines, b"")))
        return Download(released, len(lines) == file.count)
    items = [ExtractedResource(0, line, json.loads(line)) for line in lines]
    keys = [f"{file.type}/{number}" for number in range(len(items))]  # Two custodians can use the same id.
    page = gate.select_granted(query, _EXPORTED.for_records(items, keys=keys))
    if not page.records:
        raise RequestError(_WITHDRAWN)
    return Download(await gate.release(query, _DOWNLOAD, page), page.total == file.count)


def _lines(record: GrantedRecord) -> list[ExportLine]:
    """Return a record's line, followed by its proof if it has one."""
    item = record.item
    if not record.proof:
        return [ExportLine(item.resource_type, item.data, record.referrer)]
    version = item.resource["meta"]["versionId"]
    return [ExportLine(item.resource_type, item.data, version), ExportLine(PROOFS, record.proof, version)]


def _warning_lines(issues: Sequence[Mapping[str, object]]) -> list[ExportLine]:
    return [ExportLine(OUTCOMES, outcome(issues).data)] if issues else []
