"""Bulk export: a patient's records as files, read in the background as any other reader would read them.

Each patient is an access of its own that the chain has allowed before a record is written. What could not be read is
said in the export: it is never partial in silence.
"""

import json
from collections import OrderedDict, defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

import structlog
import trio

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.access.query import WHOLE, RecordQuery, RecordReading
from p2pledger.gateway.backends.vault_read import VaultReading
from p2pledger.gateway.bundles import Writer
from p2pledger.gateway.http.errors import BAD_TOKEN, OURS, Ended, Fault, fault_of
from p2pledger.gateway.http.limits import apart
from p2pledger.gateway.routes.export_files import FILE_BYTES, FULL, ExportFile, ExportFolder, ExportManifest
from p2pledger.records.lost_labels import dump
from p2pledger.records.reader import OpenedRecord

PROOFS, OUTCOMES = "proofs", "OperationOutcome"
SWEEP_S = 600.0
_AT_ONCE = 2
_FAILED_MAX = 256
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Order:
    """What somebody wants to have."""

    enquiry: RecordQuery
    types: tuple[str, ...]
    patients: tuple[str, ...]
    request: str
    """The address that it was asked at."""

    @property
    def owner(self) -> str:
        return owner_of(self.enquiry)


def owner_of(enquiry: RecordQuery) -> str:
    """Whose exports somebody may see: a token for less, or for another patient, does not open them."""
    caller = enquiry.caller
    return json.dumps([caller.issuer, caller.subject, caller.patient, sorted(map(str, caller.scopes.granted))])


@dataclass(slots=True)
class _Output:
    """The files of one job, which grow line by line."""

    files: ExportFolder
    owner: str
    job: str
    made: list[ExportFile] = field(default_factory=list)
    _lines: defaultdict[str, list[bytes]] = field(default_factory=lambda: defaultdict(list))
    _bytes: int = 0

    async def add(self, kind: str, data: bytes) -> None:
        """A line. Line ends in JSON are mere space, and numbers stay as they were written."""
        self._lines[kind].append(_line(data))
        self._bytes += len(data)
        if self._bytes >= FILE_BYTES:
            await self.flush()

    async def flush(self) -> None:
        """Write what has come so far. Raises Ended as `ExportFolder.write` does."""
        for kind, lines in self._lines.items():
            number = sum(one.type == kind for one in self.made) + 1
            name = f"{kind}.ndjson" if number == 1 else f"{kind}.{number}.ndjson"
            data = b"\n".join((*lines, b""))
            await trio.to_thread.run_sync(self.files.write, self.owner, self.job, name, data)
            self.made.append(ExportFile(name, kind, len(lines)))
        self._lines.clear()
        self._bytes = 0


class Exports:
    """The jobs of one gateway."""

    def __init__(
        self,
        files: ExportFolder,
        records: RecordReading,
        writer: Writer,
        nursery: trio.Nursery,
        now_s: Callable[[], float],
    ) -> None:
        self.files = files
        self._records, self._writer, self._nursery, self._now_s = records, writer, nursery, now_s
        self._running: dict[str, tuple[str, trio.CancelScope]] = {}
        self._failed: OrderedDict[str, tuple[str, Fault]] = OrderedDict()
        self._turn = trio.Semaphore(_AT_ONCE)

    async def start(self, order: Order) -> str:
        """The name of the job that now runs. Raises Ended where too many are kept."""
        job = await trio.to_thread.run_sync(self.files.begin, order.owner)
        self._running[job] = order.owner, trio.CancelScope()
        self._nursery.start_soon(self._run, job, order)
        return job

    async def finished(self, owner: str, job: str) -> tuple[ExportManifest, int] | None:
        """What it consists of, and when it ends; None while it runs. Raises Ended with why it has failed."""
        if self._running.get(job, ("",))[0] == owner:
            return None
        whose, fault = self._failed.get(job, ("", OURS))
        if whose == owner:
            raise Ended(fault)
        return await trio.to_thread.run_sync(self.files.manifest, owner, job)

    async def read(self, owner: str, job: str, name: str) -> bytes:
        """A file of a finished one. Raises NOT_FOUND."""
        return await trio.to_thread.run_sync(self.files.read, owner, job, name)

    async def delete(self, owner: str, job: str) -> None:
        """Stop it, or forget it. Raises NOT_FOUND."""
        if self._failed.get(job, ("",))[0] == owner:
            del self._failed[job]
            return
        await trio.to_thread.run_sync(self.files.delete, owner, job)
        if job in self._running:
            self._running[job][1].cancel()

    async def clean_always(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """For as long as the gateway runs, which takes requests once this has started."""
        await self._sweep(unfinished=True)
        task_status.started()
        while True:
            await trio.sleep(SWEEP_S)
            await self._sweep(unfinished=False)

    async def _sweep(self, *, unfinished: bool) -> None:
        try:
            await trio.to_thread.run_sync(partial(self.files.sweep, unfinished=unfinished))
        except (OSError, ValueError) as error:  # a folder that is not ours, perhaps
            _log.warning("exports_not_deleted", reason=type(error).__name__)

    async def _run(self, job: str, order: Order) -> None:
        try:
            with apart(), self._running[job][1]:
                async with self._turn:
                    await self._write(job, order)
        except Exception as error:
            fault = fault_of(error)
            if fault is OURS:
                _log.error("export_failed", exc_info=error)
            self._failed[job] = order.owner, fault
            if len(self._failed) > _FAILED_MAX:
                self._failed.popitem(last=False)
            with suppress(Ended):
                await trio.to_thread.run_sync(self.files.delete, order.owner, job)
        finally:
            del self._running[job]

    async def _write(self, job: str, order: Order) -> None:
        """Raises Ended where nothing of anybody could be read."""
        output, failures = _Output(self.files, order.owner, job), list[Fault]()
        started_ms = int(self._now_s() * 1000)
        for patient in order.patients:
            try:
                await self._write_chart(output, order, patient)
            except Exception as error:
                fault = fault_of(error)
                if fault in (OURS, FULL):
                    raise
                failures.append(fault)
                await output.add(OUTCOMES, _about(fault, patient))
        if len(failures) == len(order.patients):
            raise Ended(failures[0])
        await output.flush()
        manifest = ExportManifest(order.request, started_ms, tuple(output.made))
        await trio.to_thread.run_sync(self.files.finish, order.owner, job, manifest)

    async def _write_chart(self, output: _Output, order: Order, patient: str) -> None:
        enquiry = replace(order.enquiry, now_ms=int(self._now_s() * 1000))
        if enquiry.caller.ends_s <= self._now_s():  # it has waited for its turn
            raise Ended(BAD_TOKEN)
        async for part in self._parts(enquiry, order.types, patient):
            for item, opened in part:
                data = self._writer.resource(item)
                await output.add(item.resource_type, data)
                if opened is not None:
                    await output.add(PROOFS, _proof(item, opened, _line(data)))

    async def _parts(
        self, enquiry: RecordQuery, types: Sequence[str], patient: str
    ) -> AsyncIterator[Sequence[tuple[ExtractedResource, OpenedRecord | None]]]:
        """What may be seen of a chart; from vaults with what proves it."""
        if isinstance(self._records, VaultReading):
            async for part in self._records.committed(enquiry, types, patient):
                yield part
            return
        waiting = replace(enquiry, may_wait=False)  # care goes on without the chain, and bulk export waits for it
        shown = await self._records.search(waiting, types, patient, (), WHOLE)
        yield [(item, None) for item in (*shown.remarks, *shown.items)]


def _proof(item: ExtractedResource, opened: OpenedRecord, line: bytes) -> bytes:
    """As `record get --proofs` writes it, with what the commitment is computed from: the line itself, or `data`."""
    assert opened.proof is not None and opened.salt is not None, "records from a vault come with both"
    found = json.loads(dump([(opened.ref, opened.proof)]))
    found["resource"] = f"{item.resource_type}/{item.resource.get('id')}"
    found["mediaType"], found["salt"] = opened.media_type, opened.salt.hex()
    if line != opened.data:
        found["data"] = opened.data.decode()
    return json.dumps(found, ensure_ascii=False).encode()


def _line(data: bytes) -> bytes:
    return b" ".join(data.splitlines())


def _about(fault: Fault, patient: str) -> bytes:
    outcome = json.loads(fault.body)
    outcome["issue"][0]["diagnostics"] = f"Patient/{patient}"
    return json.dumps(outcome).encode()
