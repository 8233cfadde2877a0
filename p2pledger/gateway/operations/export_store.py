"""Keep export jobs in the gateway's store, and their files in an object store: bounded in size, and for a day.

Each file's key is derived from the job's name. That name is only in the URL that the client was given, so neither the
stores nor the organisation's secrets can open an export.

A job can run several times, and each run has its own files. A file is entered in the database before it is stored, and
deleted before its entry is, so a crash leaves no file that nobody knows of.
"""

import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from secrets import token_hex

import msgspec
from msgspec.structs import replace
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.gateway.config import GatewayConfig
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.imported import is_first_import, remove_imported
from p2pledger.gateway.operations.export_files import LIFETIME_S, MANIFEST_FILE, NO_SPACE, REQUEST_FILE, ExportLimits
from p2pledger.home.paths import exists, glob
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, Rejected, StoreError
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.objects import OBJECT_BYTES_MAX, DirectoryStore, ObjectStore
from p2pledger.service.database.queues import Batch, Item, NewItem
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import Fault, RequestError

_JOBS, _FAILED, _FILES, _TOTALS = "exports", "failed exports", "export files", "export totals"
_OBJECTS, _DISCARDED = "export objects", "discarded exports"
"""Two queues: the names of each run's objects, and the runs whose objects are to be deleted."""
_SIZE = b"bytes"
_UPLOAD_MS = 600_000
"""The objects of an unfinished run are deleted a second time after this, because one may still have been on its way."""
_FOLDER = "exports"
_OLD_JOB = re.compile(r"(\d+)-([0-9a-f]{32})-([0-9a-f]{32})")
"""The folder of a job in releases up to 0.3.0: its expiry, and the hashes of its owner and of its name."""
_TOO_MANY = Fault(429, "throttled", "Too many exports are kept here. Delete one, or wait a day.", retry_s=3600)
_LOST = Fault(410, "not-found", "The files of this export have been lost, as after a restore. Start a new export.")
_NOT_SET_UP = Fault(
    501, "not-supported", "Bulk export is not set up here. Ask the gateway's administrator to set exports.store."
)


class RunEnded(Exception):
    """Raised if a job has been finished, deleted or taken over, so that a run has nothing left to do."""


class JobState(msgspec.Struct, frozen=True):
    """What the store knows of a job that has not failed."""

    owner: str
    """The hash of the owner."""
    expires_s: int
    request: bytes
    """The kick-off request, encrypted like a file."""
    run: str = ""
    """The id of the run to which the files belong. Empty before the first run."""
    size: int = 0
    charts_written: int = 0
    is_finished: bool = False


class _Failure(msgspec.Struct, frozen=True):
    owner: str
    fault: Fault


class _Discarded(msgspec.Struct, frozen=True):
    run: str
    quiet_ms: int
    """From when on no object of the run can arrive any more."""


@dataclass(frozen=True, slots=True)
class ExportRun:
    """One attempt to write a job's files."""

    job: str = field(repr=False)
    id: str


@dataclass(frozen=True)
class ExportStore:
    """The exports of all gateways that share a store. All calls block, and raise StoreError."""

    store: Store
    folder: Path
    """The gateway's folder, which has the files unless there is a `shared` place."""
    limits: ExportLimits = field(default_factory=ExportLimits)
    shared: ObjectStore | None = None
    may_begin: bool = True
    """False if other gateways could be asked for the files, but could not reach them."""

    @staticmethod
    def configured(store: Store, folder: Path, config: GatewayConfig) -> "ExportStore":
        """Return the exports as a gateway's settings describe them. Raises ConfigError."""
        settings, limits = config.exports, ExportLimits(size=config.limits.exports_mib * 2**20)
        shared: ObjectStore | None = None
        if settings.store.startswith("s3://"):
            shared = BucketStore.at(settings.store, settings.s3_endpoint, settings.s3_region)
        elif settings.store and (folder / settings.store).resolve() != (folder / _FOLDER).resolve():
            try:
                shared = DirectoryStore(folder / settings.store / "files")
            except StoreError as error:
                raise ConfigError(f"exports.store = {settings.store!r}: {error}") from error
        return ExportStore(store, folder, limits, shared, may_begin=bool(settings.store) or not config.store.url)

    # For a job's owner

    def begin(self, owner: str, request: bytes) -> str:
        """Create a job and return its name. Raises RequestError if there are too many."""
        if not self.may_begin:
            raise RequestError(_NOT_SET_UP, "with store.url, exports need exports.store")
        job, owner_hash = token_hex(32), _hash("owner", owner)
        state = JobState(owner_hash, self.store.now_ms() // 1000 + LIFETIME_S, _sealed(job, REQUEST_FILE, request))
        with self.store.transaction() as rows:
            owners = [one.owner for one in self._discard_expired(rows)]
            if len(owners) >= self.limits.exports or owners.count(owner_hash) >= self.limits.per_caller:
                raise RequestError(_TOO_MANY)
            _put(rows, _row_of(job), state)
        return job

    def state(self, owner: str, job: str) -> JobState:
        """Return a job's state, or raise its failure. Raises NOT_FOUND if it is missing, expired or somebody else's."""
        with self.store.reading() as rows:
            found = self._owned(rows, owner, job)
        if isinstance(found, _Failure):
            raise RequestError(found.fault)
        return found

    def read(self, job: str, name: str) -> bytes:
        """Return a file that a finished job has. Raises RequestError if it is lost."""
        stored = self.store.get(_FILES, _file_row(_row_of(job), name))
        for objects in self._places() if stored is not None else ():
            with suppress(Rejected, CryptoError), _as_store_error():
                return bytes(SecretBox(_key(job, name)).decrypt(objects.get(stored or b"")))
        raise RequestError(_LOST)

    def delete(self, owner: str, job: str) -> None:
        """Delete a job, and leave its files to `sweep`. Raises NOT_FOUND as `state` does."""
        with self.store.transaction() as rows:
            if isinstance(found := self._owned(rows, owner, job), JobState):
                self._discard(rows, _row_of(job), found)
            rows.delete(_FAILED, [_row_of(job)])

    def _owned(self, rows: Rows, owner: str, job: str) -> JobState | _Failure:
        found: JobState | _Failure | None = self._unexpired(rows, job)
        if found is None and (data := rows.get(_FAILED, _row_of(job))) is not None:
            found = msgspec.json.decode(data, type=prepared(_Failure))
        if found is None or found.owner != _hash("owner", owner):
            raise RequestError(NOT_FOUND)
        return found

    def _unexpired(self, rows: Rows, job: str) -> JobState | None:
        data = rows.get(_JOBS, _row_of(job))
        state = None if data is None else _decoded(data)
        return state if state is not None and state.expires_s * 1000 > self.store.now_ms() else None

    # For the process that runs a job. These raise RunEnded.

    def begin_run(self, job: str) -> tuple[ExportRun, bytes]:
        """Discard what earlier runs have written, and return a new run with the job's request."""
        run = ExportRun(job, token_hex(16))
        with self.store.transaction() as rows:
            state = self._unexpired(rows, job)
            if state is None or state.is_finished:
                raise RunEnded
            self._discard(rows, _row_of(job), state)
            _put(rows, _row_of(job), JobState(state.owner, state.expires_s, state.request, run.id))
        return run, bytes(SecretBox(_key(job, REQUEST_FILE)).decrypt(state.request))

    def write(self, run: ExportRun, name: str, data: bytes) -> None:
        """Store a file durably. The manifest finishes the job. Raises RequestError if there is no room."""
        sealed, row = _sealed(run.job, name, data), _row_of(run.job)
        if len(sealed) > OBJECT_BYTES_MAX or not self._has_disk_space(len(sealed)):
            raise RequestError(NO_SPACE)
        with self.store.transaction() as rows:
            state = self._current(rows, run)
            if rows.counter(_TOTALS, _SIZE) + len(sealed) > self.limits.size:
                raise RequestError(NO_SPACE)
            _enter_files(rows, row, state, {name: (sha256(sealed), len(sealed))})
        with _as_store_error():
            (self.shared or self._own).put(sha256(sealed), sealed)
        if name == MANIFEST_FILE:
            with self.store.transaction() as rows:
                _put(rows, row, replace(self._current(rows, run), is_finished=True))

    def note_progress(self, run: ExportRun, charts_written: int) -> None:
        """Let all gateways report a run's progress."""
        with self.store.transaction() as rows:
            if (state := self._current(rows, run)).charts_written != charts_written:
                _put(rows, _row_of(run.job), replace(state, charts_written=charts_written))

    def fail(self, run: ExportRun, fault: Fault) -> None:
        """Discard a job, and keep only the reason, which counts towards no limit."""
        with self.store.transaction() as rows:
            state, row = self._current(rows, run), _row_of(run.job)
            self._discard(rows, row, state)
            rows.put(_FAILED, {row: msgspec.json.encode(_Failure(state.owner, fault))}, state.expires_s * 1000)

    def _current(self, rows: Rows, run: ExportRun) -> JobState:
        state = self._unexpired(rows, run.job)
        if state is None or state.run != run.id or state.is_finished:
            raise RunEnded
        return state

    def _has_disk_space(self, size: int) -> bool:
        """Return whether a file leaves room for the access journal. Another place is not the journal's disk."""
        with _as_store_error():
            return self.shared is not None or shutil.disk_usage(self.folder).free - size >= self.limits.free_bytes_min

    # Deleting

    def sweep(self) -> None:
        """Delete the files of expired, deleted and interrupted jobs. Any number of gateways may do this at once."""
        with self.store.transaction() as rows:
            self._discard_expired(rows)
            for table in (_FILES, _FAILED):
                rows.purge(table)
        for item in self._items(_DISCARDED):
            discarded = msgspec.json.decode(item.value, type=prepared(_Discarded))
            is_quiet, names = self.store.now_ms() >= discarded.quiet_ms, [*self._items(_OBJECTS, discarded.run)]
            with _as_store_error():
                for objects in self._places():
                    for name in names:
                        objects.delete(name.value)
            if is_quiet:
                self.store.queue(_OBJECTS).delete(names)
                self.store.queue(_DISCARDED).delete([item])

    def sweep_own_folder(self) -> None:
        """Move this gateway's files to the shared place, if there is one, and delete those of no job.

        Such files remain after an import, after a move of the store, and after a restore of the database.
        """
        with _as_store_error():
            names = [*self._own.names()] if exists(self._own_root) else []
            known = {item.value for item in self._items(_OBJECTS)} if names else set()
            for name in names:
                if self.shared is not None and name in known:
                    with suppress(Rejected):  # It is damaged, or has just been deleted.
                        self.shared.put(name, self._own.get(name))
                if self.shared is not None or name not in known:
                    self._own.delete(name)

    def _discard_expired(self, rows: Rows) -> list[JobState]:
        """Discard the expired jobs, and return the others."""
        states, now_s = {row: _decoded(data) for row, data in rows.all(_JOBS)}, self.store.now_ms() / 1000
        for row in [row for row, state in states.items() if state.expires_s <= now_s]:
            self._discard(rows, row, states.pop(row))
        return [*states.values()]

    def _discard(self, rows: Rows, row: bytes, state: JobState) -> None:
        rows.delete(_JOBS, [row])
        if state.size:
            rows.increment(_TOTALS, _SIZE, -state.size)
            quiet_ms = 0 if state.is_finished else self.store.now_ms() + _UPLOAD_MS
            rows.queue(_DISCARDED).append([msgspec.json.encode(_Discarded(state.run, quiet_ms))])

    def _items(self, queue: str, run: str | None = None) -> Iterator[Item]:
        after = 0
        while page := self.store.queue(queue).peek(None if run is None else run.encode(), after):
            yield from page
            after = page[-1].id

    def _places(self) -> list[ObjectStore]:
        """Return where files can be: the gateway's own folder may have some that are yet to be moved."""
        with _as_store_error():
            own: list[ObjectStore] = [self._own] if exists(self._own_root) else []
        return own if self.shared is None else [*own, self.shared]

    @property
    def _own_root(self) -> Path:
        return self.folder / _FOLDER / "files"

    @property
    def _own(self) -> DirectoryStore:
        """The gateway's own files. Opened for each use, so that exports go on after somebody has deleted the folder."""
        return DirectoryStore(self._own_root)

    # The files of earlier releases

    def import_old_jobs(self) -> None:
        """Move each job's folder into the stores. Its files stay encrypted as they are, since we lack their keys."""
        with _as_store_error():
            for folder in sorted(glob(self.folder / _FOLDER, "*-*-*")):
                if found := _OLD_JOB.fullmatch(folder.name):
                    self._import_job(folder, found[3].encode(), JobState(found[2], int(found[1]), b"", found[3]))
                    remove_imported(folder)

    def _import_job(self, folder: Path, row: bytes, state: JobState) -> None:
        """Import a job. Of an unfinished one only the request is kept, from which it runs again."""
        is_finished, request = exists(folder / MANIFEST_FILE), folder / REQUEST_FILE
        paths = [path for path in folder.iterdir() if is_finished and path != request]
        files = {path.name: (sha256(path.read_bytes()), path.stat().st_size) for path in paths}
        state = replace(state, request=request.read_bytes() if exists(request) else b"", is_finished=is_finished)
        with self.store.transaction() as rows:
            if (is_finished or state.request) and is_first_import(rows, f"export {row.decode()}"):
                _enter_files(rows, row, state, files)
            data = rows.get(_JOBS, row)
        if data is not None and _decoded(data).run == state.run:  # It may have been deleted since an earlier attempt.
            for path in paths:
                self._own.put(files[path.name][0], path.read_bytes())


def import_exports(folder: Path, store: Store) -> None:
    """Import the jobs in a gateway's `exports/`. `sweep_own_folder` later moves their files to the shared place."""
    ExportStore(store, folder).import_old_jobs()


def _enter_files(rows: Rows, row: bytes, state: JobState, files: Mapping[str, tuple[bytes, int]]) -> None:
    """Add files to a job, given the name and size of each one's object."""
    size = sum(size for _, size in files.values())
    rows.put(_FILES, {_file_row(row, name): stored for name, (stored, _) in files.items()}, state.expires_s * 1000)
    rows.queue(_OBJECTS).append_batches([Batch([NewItem(stored, state.run.encode()) for stored, _ in files.values()])])
    rows.increment(_TOTALS, _SIZE, size)
    _put(rows, row, replace(state, size=state.size + size))


@contextmanager
def _as_store_error() -> Iterator[None]:
    try:
        yield
    except (OSError, ConfigError) as error:
        raise StoreError(f"the files of exports cannot be used: {error}") from error


def _put(rows: Rows, row: bytes, state: JobState) -> None:
    rows.put(_JOBS, {row: msgspec.json.encode(state)})


def _decoded(data: bytes) -> JobState:
    state: JobState = msgspec.json.decode(data, type=prepared(JobState))
    return state


def _row_of(job: str) -> bytes:
    return _hash("job", job).encode()


def _file_row(row: bytes, name: str) -> bytes:
    return b"%b/%b" % (row, name.encode())


def _hash(what: str, value: str) -> str:
    return blake2b(value.encode(), digest_size=16, person=f"p2pl/{what}".encode()).hexdigest()


def _sealed(job: str, name: str, data: bytes) -> bytes:
    return bytes(SecretBox(_key(job, name)).encrypt(data))


def _key(job: str, name: str) -> bytes:
    return blake2b(name.encode(), key=bytes.fromhex(job), digest_size=32, person=b"p2pl/export/1").digest()
