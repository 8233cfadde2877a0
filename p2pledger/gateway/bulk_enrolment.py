"""Enrol the patients of the upstream server, in batches of pages, and continue after an interruption.

In a search, the position is the link to the next page. Servers let such links expire; a run then starts from the first
page again, which is harmless because enrolment is idempotent.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import trio

from p2pledger.gateway.imported import is_first_import, read_old_file, remove_imported
from p2pledger.gateway.people.enrolment import UpstreamPatients, entry_of, has_ignored_links, is_fhir_id
from p2pledger.gateway.people.patient_lists import AllPatients, PatientList, PatientPage
from p2pledger.gateway.upstream.charts import fetch_by_id
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import ConfigError, P2PLedgerError, Unavailable
from p2pledger.records.vault import Progress
from p2pledger.records.wire.enrolment_wire import ENTRIES_MAX, EnrolledPatient, PatientEntry, detailed_entry
from p2pledger.service.database.errors import LockBusy
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import RequestError

_TABLE, _ROW = "positions", b"bulk enrolment"
_BATCH = 2_000
"""Pages are joined until they have this many records, because a commit of the custodian's database is expensive."""
_BATCH_BYTES = 16 * 1024 * 1024
_BATCHES_AT_ONCE = 3
"""How many batches wait for the chain at the same time, so that the block time does not limit the run's speed."""
_IGNORED_LINK = "a link is not followed, because it is not a reference to a Patient of this server"
_WAIT_S = 8.0
_CONFIRM_TRIES = 30
_CONFIRM_EVERY_S = 2.0


class Position(msgspec.Struct, kw_only=True):
    """How far a run has got. It is kept in the gateway's store after each batch."""

    format: str = "p2pledger/enrolment-position/1"
    upstream: str
    """The name of the list."""
    next_url: str | None = None
    """The position in the list."""
    seen: int = 0
    """The number of results so far."""
    new: int = 0
    failed: int = 0
    """The number of results that could not be enrolled, and of batches that the server says are incomplete."""
    noted: int = 0
    """The number of patients who are enrolled, but have a problem that somebody should look into."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A record that could not be enrolled, or that needs attention."""

    record: str
    """The record's type and id, or its position among the results if it has no usable id."""
    is_enrolled: bool
    problem: str


@dataclass(slots=True)
class _BatchResult:
    page: PatientPage
    done: trio.Event = field(default_factory=trio.Event)
    patients: dict[str, EnrolledPatient] = field(default_factory=dict)
    failure: Exception | None = None


@dataclass(frozen=True, slots=True)
class BulkEnrolment:
    """One run of `gateway enrol`. It holds only a few batches in memory, however many patients there are."""

    patients: UpstreamPatients
    store: Store
    progress: Progress
    report: Callable[[Finding], None]

    async def run(self, listed: PatientList | None = None, *, may_resume: bool = True) -> Position:
        """Enrol everybody from the stored position on, and return the totals once the chain has confirmed them.

        The list is by default that of all patients. Raises Unavailable if the upstream server, the custodian service,
        the chain or the database fails; the position is kept. Raises ConfigError if another run is under way.
        """
        try:
            async with self.store.locks.hold("bulk enrolment", wait_s=0):
                if not may_resume:
                    await self._forget_position()
                return await self._run(listed or AllPatients(self.patients.upstream))
        except LockBusy as error:
            raise ConfigError(
                "another 'gateway enrol' is running for this gateway, or has stopped within the last ten seconds"
            ) from error
        except RequestError as failure:
            reason = failure.reason or failure.fault.text
            raise Unavailable(f"cannot list the upstream server's patients: {reason}") from failure

    async def _run(self, listed: PatientList) -> Position:
        position, page = await self._resumed(listed)
        await self._enrol_from(listed, page, position)
        await self._forget_position()
        return position

    async def _forget_position(self) -> None:
        await trio.to_thread.run_sync(self.store.delete, _TABLE, [_ROW])

    async def _resumed(self, listed: PatientList) -> tuple[Position, PatientPage]:
        data = await trio.to_thread.run_sync(self.store.get, _TABLE, _ROW)
        position = None if data is None else msgspec.json.decode(data, type=Position)
        if position is not None and position.upstream == listed.name and position.next_url is not None:
            with suppress(RequestError):  # The link has expired.
                return position, await listed.start(position.next_url)
        return Position(upstream=listed.name), await listed.start(None)

    async def _enrol_from(self, listed: PatientList, first: PatientPage, position: Position) -> None:
        """Enrol several batches concurrently, but move the position strictly in their order."""
        started, results = trio.open_memory_channel[_BatchResult](_BATCHES_AT_ONCE - 2)
        failures, total = list[Exception](), await listed.total()

        async def start(batch: PatientPage) -> None:
            result = _BatchResult(batch)
            nursery.start_soon(self._enrol_batch, result)
            await started.send(result)

        async def fetch() -> None:
            batch = first
            with started:
                try:
                    while (page := await listed.next_page()) is not None:
                        fits = len(batch.items) + len(page.items) <= _BATCH and batch.size + page.size <= _BATCH_BYTES
                        if fits and not page.is_restart:
                            batch = batch.joined(page)
                        else:
                            await start(batch)
                            batch = page
                except RequestError as failure:
                    failures.append(failure)
                await start(batch)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(fetch)
            async for result in results:
                await result.done.wait()
                try:
                    await self._advance(position, result)
                except (RequestError, P2PLedgerError) as error:
                    failures.insert(0, error)
                    break
                self.progress(position.seen, max(total or 0, position.seen + (result.page.position is not None)))
            nursery.cancel_scope.cancel()
        if failures:
            raise failures[0]
        if isinstance(listed, AllPatients) and total is not None and position.seen < total:
            position.failed += 1
            self.report(Finding("Patient", False, f"the server counts {total} patients but listed {position.seen}"))

    async def _enrol_batch(self, result: _BatchResult) -> None:
        try:
            entries = self._entries(result.page.items)
            linked = await self._linked(entries)
            # A link is followed once both patients are enrolled, so those with links go last.
            ordered = sorted([*linked, *entries], key=_names_others)
            for start in range(0, len(ordered), ENTRIES_MAX):
                part = ordered[start : start + ENTRIES_MAX]
                result.patients.update(zip((one.id for one in part), await self._confirmed(part), strict=True))
        except (RequestError, P2PLedgerError) as error:
            result.failure = error
        result.done.set()

    def _entries(self, items: Sequence[ExtractedResource]) -> list[PatientEntry]:
        base = self.patients.upstream.base
        return [*{one.resource["id"]: entry_of(one, base) for one in items if _is_enrollable(one)}.values()]

    async def _linked(self, entries: Sequence[PatientEntry]) -> list[PatientEntry]:
        """Fetch the patients in other batches whom these entries link to."""
        wanted = {other for one in entries for other in (*one.replaces, *one.replaced_by)} - {one.id for one in entries}
        named = {other for one in entries for other in detailed_entry(one).linked}
        known = wanted | {one.id for one in entries}
        found = list[PatientEntry](one for one in await self.patients.with_identifiers(named) if one.id not in known)
        items = await fetch_by_id(self.patients.upstream, [("Patient", one) for one in wanted])
        found += [one for one in self._entries([*items.values()]) if one.id in wanted]
        return found

    async def _confirmed(self, entries: Sequence[PatientEntry]) -> Sequence[EnrolledPatient]:
        """Enrol patients, and wait until the chain has them. Raises Unavailable."""
        custodian = self.patients.custodian
        enrolled = await custodian.enrol_patients(self.patients.system, entries, _WAIT_S)
        if enrolled is None:
            raise ConfigError("the vault service runs a release that cannot enrol patients; upgrade it first")
        waiting = {one.pid for one in enrolled if one.pid is not None and one.is_waiting}
        for _ in range(_CONFIRM_TRIES):
            if not waiting:
                return enrolled
            await trio.sleep(_CONFIRM_EVERY_S)
            waiting = await custodian.waiting_patients([*waiting])
        raise Unavailable(f"the chain has not confirmed {len(waiting)} enrolments; run 'p2pledger doctor'")

    async def _advance(self, position: Position, result: _BatchResult) -> None:
        """Report a finished batch's findings, and store the position after it."""
        if result.failure is not None:
            raise result.failure
        if result.page.is_restart:  # Every record comes again, and is counted and reported then.
            position.seen = position.failed = position.noted = 0
        findings = [Finding(record, False, problem) for record, problem in result.page.problems]
        for number, item in enumerate(result.page.items, start=position.seen + 1):
            if not _is_enrollable(item):
                findings.append(Finding(f"result {number}", False, "this is not a Patient with a valid id"))
            elif (patient := result.patients[item.resource["id"]]).problem:
                findings.append(Finding(f"Patient/{item.resource['id']}", patient.pid is not None, patient.problem))
            elif has_ignored_links(item, self.patients.upstream.base):
                findings.append(Finding(f"Patient/{item.resource['id']}", True, _IGNORED_LINK))
        for finding in findings:
            self.report(finding)
        position.next_url, position.seen = result.page.position, position.seen + len(result.page.items)
        position.new += sum(one.is_new for one in result.patients.values())
        position.failed += sum(not one.is_enrolled for one in findings)
        position.noted += sum(one.is_enrolled for one in findings)
        await trio.to_thread.run_sync(self.store.put, _TABLE, {_ROW: msgspec.json.encode(position)})


def import_enrolment_position(folder: Path, store: Store) -> None:
    """Move an interrupted run's `enrolment.json` into the store, unless that has a position of its own."""
    path = folder / "enrolment.json"
    if (old := read_old_file(path, Position)) is not None:
        with store.transaction() as rows:
            if is_first_import(rows, f"enrolment {old.next_url}") and rows.get(_TABLE, _ROW) is None:
                rows.put(_TABLE, {_ROW: msgspec.json.encode(old)})
    remove_imported(path, folder / "enrolment.lock")


def _is_enrollable(item: ExtractedResource) -> bool:
    return item.resource_type == "Patient" and is_fhir_id(item.resource.get("id"))


def _names_others(entry: PatientEntry) -> bool:
    return bool(entry.replaces or entry.replaced_by or detailed_entry(entry).linked or detailed_entry(entry).old)
