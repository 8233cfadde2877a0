"""A folder or a bucket and one database, which several processes open, with counts of what they do to them."""

import json
import os
import shutil
from collections import Counter
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from obstore.store import MemoryStore as MemoryBucket

from p2pledger.custodian.ingest.seal import prepare_bundle
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import StoreError
from p2pledger.records.batch_index import IndexSettings
from p2pledger.records.batch_rows import BY_OWNER, CHECKPOINT, INDEXED, owner_of
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.objects import DirectoryStore
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import Patient
from tests.unit.custodian.ingest.test_ingest import CUSTODIAN, ORIGIN, PATIENT

ANN, BEA = bytes([1]) * 16, bytes([2]) * 16


class Killed(BaseException):
    """Stands for SIGKILL: nothing catches it."""


class Counted:
    """Counts the calls to another object."""

    def __init__(self, inner, counts: Counter, prefix: str) -> None:
        self._inner, self._counts, self._prefix = inner, counts, prefix

    def __getattr__(self, name: str):
        self._counts[f"{self._prefix} {name}"] += 1
        return getattr(self._inner, name)


class Database:
    """The custodian's real tables, which can be switched off, backed up and restored."""

    def __init__(self, path: Path, counts: Counter) -> None:
        self.tables, self._counts = Tables(path, CUSTODIAN), counts
        self.can_read = self.can_write = True

    @contextmanager
    def reading(self):
        if not self.can_read:
            raise StoreError("the database is down")
        with self.tables.reading() as rows:
            yield Counted(rows, self._counts, "rows")

    def transaction(self):
        if not (self.can_read and self.can_write):
            raise StoreError("the database is down")
        self._counts["transactions"] += 1
        return self.tables.transaction()

    def backup(self) -> dict[str, dict[bytes, bytes]]:
        return {table: dict(self.tables.all(table)) for table in (BY_OWNER, INDEXED, CHECKPOINT)}

    def restore(self, backup: dict[str, dict[bytes, bytes]]) -> None:
        now = self.backup()
        with self.tables.transaction() as rows:
            for table, newer in now.items():
                rows.delete(table, newer)
                rows.put(table, backup.get(table, {}))


@cache
def batch(pid: bytes, number: int):
    entry = {"resource": {"resourceType": "Patient", "id": f"p{number}", "name": [{"family": f"Family{number}"}]}}
    data = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": [entry]}).encode()
    return prepare_bundle(data, ORIGIN, Patient(pid, PATIENT.box))


class Storage:
    def __init__(self, folder: Path, kind: str) -> None:
        self.folder, self.bucket = folder, MemoryBucket() if kind == "bucket" else None
        self.counts, self.made, self.charts = Counter(), 0, folder / "charts"
        self.database = Database(folder / "office.db", self.counts)
        self.store()

    def store(self):
        bucket = None if self.bucket is None else Counted(self.bucket, self.counts, "bucket")
        store = DirectoryStore(self.folder / "v") if bucket is None else BucketStore(bucket, "v", "bucket")
        counted = Counted(type(store), self.counts, "store")
        store.batches, store.get = lambda: counted.batches(store), lambda name: counted.get(store, name)
        return store

    def open(self, **settings) -> Vault:
        """Open the vault as a service or a command does."""
        return Vault(self.store(), CUSTODIAN.box, self.charts, index=IndexSettings(self.database, **settings))

    def batch(self, pid: bytes):
        self.made += 1
        return batch(pid, self.made)

    def put(self, vault: Vault, pid: bytes) -> bytes:
        made = self.batch(pid)
        vault.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
        return made.operation.batch_id

    def put_logged(self, pid: bytes) -> bytes:
        """Write a manifest as a repair, a restore or a program without the database does."""
        made = self.batch(pid)
        self.store().replace(made.operation.batch_id, made.sealed_manifest)
        return made.operation.batch_id

    def put_unlogged(self, pid: bytes) -> bytes:
        """Write a manifest as release 0.3.0 or another tool does."""
        made = self.batch(pid)
        self.write(f"manifests/{made.operation.batch_id.hex()}", made.sealed_manifest)
        return made.operation.batch_id

    def note(self, batch_id: bytes, pid: bytes) -> None:
        """Add a line to `charts`, as a lookup of an earlier release does."""
        with self.charts.open("a") as file:
            file.write(f"{batch_id.hex()}:{owner_of(pid).hex()}\n")

    def write(self, name: str, data: bytes) -> None:
        if self.bucket is not None:
            self.bucket.put(f"v/{name}", data)
            return
        path = self.folder / "v" / name
        before_ns = path.parent.stat().st_mtime_ns
        path.touch(0o600)
        path.write_bytes(data)
        os.utime(path.parent, ns=(0, before_ns + 1))  # The file system's clock is coarse.

    def backup(self) -> dict[str, bytes]:
        if self.bucket is not None:
            paths = [one["path"] for one in self.bucket.list().collect()]
            return {path.removeprefix("v/"): bytes(self.bucket.get(path).bytes()) for path in paths}
        root = self.folder / "v"
        return {str(one.relative_to(root)): one.read_bytes() for one in (*root.glob("arr*"), *root.glob("manifests/*"))}

    def restore(self, backup: dict[str, bytes]) -> None:
        """Put back a copy of the store's manifests and log."""
        if self.bucket is not None:
            self.bucket.delete([one["path"] for one in self.bucket.list().collect()])
        else:
            before_ns = (self.folder / "v" / "manifests").stat().st_mtime_ns
            shutil.rmtree(self.folder / "v")
            self.store()
            os.utime(self.folder / "v" / "manifests", ns=(0, before_ns + 1))
        for name, data in backup.items():
            self.write(name, data)


def chart(vault: Vault, pid: bytes) -> set[bytes]:
    return {one.batch_id for one in vault.chart(pid)}
