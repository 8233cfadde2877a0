"""A chart is found without listing the vault, whoever has written its batches."""

import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from obstore.store import MemoryStore as MemoryBucket
from structlog.testing import capture_logs

from p2pledger.custodian.ingest.seal import prepare_bundle
from p2pledger.primitives.errors import StoreError
from p2pledger.records import batch_index
from p2pledger.records.vault import Vault
from p2pledger.vault.bucket import BucketStore
from p2pledger.vault.objects import DirectoryStore
from p2pledger.wallet.keyring import Patient
from tests.unit.custodian.test_ingest import CUSTODIAN, ORIGIN, PATIENT

ANN, BEA = bytes([1]) * 16, bytes([2]) * 16
RECORDED_LINE = b"000102030405060708090a0b0c0d0e0f 1798557782000000000 1798557783000000000\n"
RECORDED_ENTRY = b"000102030405060708090a0b0c0d0e0f 5f0c1d9a7be24c63\n"
"""Format 1 of the arrival log, in a folder and in a bucket."""


class Storage:
    """A folder or a bucket that several processes open, with a count of how often they list it."""

    def __init__(self, folder: Path, kind: str) -> None:
        self.folder, self.bucket = folder, MemoryBucket() if kind == "bucket" else None
        self.listings = self.made = 0

    def open(self, home: str = "home") -> Vault:
        store = (
            BucketStore(self.bucket, "v", "bucket") if self.bucket is not None else DirectoryStore(self.folder / "v")
        )
        batches = store.batches

        def counted():
            self.listings += 1
            return batches()

        store.batches = counted
        return Vault(store, CUSTODIAN.box, self.folder / f"charts of {home}")

    def batch(self, pid: bytes):
        self.made += 1
        entry = {"resource": {"resourceType": "Patient", "id": f"p{self.made}"}}
        data = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": [entry]}).encode()
        return prepare_bundle(data, ORIGIN, Patient(pid, PATIENT.box))

    def put(self, vault: Vault, pid: bytes) -> bytes:
        made = self.batch(pid)
        vault.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
        return made.operation.batch_id

    def put_unlogged(self, pid: bytes) -> bytes:
        """Write a manifest as earlier releases do."""
        made = self.batch(pid)
        name = f"v/manifests/{made.operation.batch_id.hex()}"
        if self.bucket is not None:
            self.bucket.put(name, made.sealed_manifest)
        else:
            before_ns = (self.folder / name).parent.stat().st_mtime_ns
            (self.folder / name).touch(0o600)
            (self.folder / name).write_bytes(made.sealed_manifest)
            os.utime((self.folder / name).parent, ns=(0, before_ns + 1))  # The file system's clock is coarse.
        return made.operation.batch_id

    def empty(self) -> None:
        if self.bucket is not None:
            self.bucket.delete([one["path"] for one in self.bucket.list().collect()])
        else:
            shutil.rmtree(self.folder / "v")


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    stopped = SimpleNamespace(now_s=0.0, monotonic=lambda: stopped.now_s)
    monkeypatch.setattr(batch_index, "time", stopped)
    return stopped


@pytest.fixture(params=["folder", "bucket"])
def storage(tmp_path: Path, request: pytest.FixtureRequest) -> Storage:
    return Storage(tmp_path, request.param)


def chart(vault: Vault, pid: bytes) -> set[bytes]:
    return {one.batch_id for one in vault.chart(pid)}


def test_two_services_see_each_others_batches_without_listing_again(storage: Storage) -> None:
    services, batches = (storage.open(), storage.open("another home")), {ANN: set(), BEA: set()}
    for number, pid in enumerate((ANN, BEA, BEA, ANN, ANN)):
        batches[pid].add(storage.put(services[number % 2], pid))
        assert [chart(one, pid) for one in services] == [batches[pid]] * 2
    services[0].drop_batch(batches[ANN].pop())
    assert chart(services[1], ANN) == batches[ANN]
    assert storage.listings == 2


def test_a_restore_is_noticed(storage: Storage) -> None:
    """Even one that leaves the log exactly as long as it was."""
    service, restored = storage.open(), storage.batch(ANN)
    lost = storage.put(service, ANN)
    assert chart(service, ANN) == {lost}
    storage.empty()
    storage.open("restore").store.replace(restored.operation.batch_id, restored.sealed_manifest)
    assert chart(service, ANN) == {restored.operation.batch_id}


def test_batches_of_an_earlier_release_are_found(storage: Storage, monkeypatch: pytest.MonkeyPatch) -> None:
    """In a folder at once, even behind a logged batch; in a bucket at the next listing."""
    if storage.bucket is not None:
        monkeypatch.setattr(batch_index, "RELIST_MAX_S", 0)
    service, old = storage.open(), storage.put_unlogged(ANN)
    assert chart(service, ANN) == {old}
    later = {storage.put_unlogged(ANN), storage.put(storage.open(), ANN)}
    assert chart(service, ANN) == {old, *later}


def test_once_a_writer_has_bypassed_the_log_its_batches_are_found_at_once(tmp_path: Path, clock) -> None:
    storage = Storage(tmp_path, "bucket")
    service, batches = storage.open(), {storage.put_unlogged(ANN)}
    with capture_logs() as logged:
        assert chart(service, ANN) == batches
        batches.add(storage.put(storage.open("another home"), ANN))
        clock.now_s += batch_index.RELIST_MIN_S
        assert (chart(service, ANN), logged) == (batches, [])
        clock.now_s += batch_index.RELIST_MIN_S
        for _ in range(2):
            batches.add(storage.put_unlogged(ANN))
            assert chart(service, ANN) == batches
    assert {one["event"] for one in logged} == {"arrival_log_bypassed"}
    clock.now_s += batch_index.DISTRUST_S
    before = storage.listings
    assert (chart(service, ANN), chart(service, ANN), storage.listings) == (batches, batches, before + 1)


def test_a_batch_whose_writer_crashed_after_announcing_it_is_found(tmp_path: Path) -> None:
    storage = Storage(tmp_path, "bucket")
    service, made = storage.open(), storage.batch(ANN)
    name = made.operation.batch_id.hex()
    assert chart(service, ANN) == set()
    storage.bucket.put("v/arrivals/1/1", f"{name} {'0' * 16}\n".encode())
    assert chart(service, ANN) == set()
    storage.bucket.put(f"v/manifests/{name}", made.sealed_manifest)
    assert (chart(service, ANN), storage.listings) == ({made.operation.batch_id}, 1)


def test_a_listing_that_failed_is_repeated(storage: Storage, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail():
        raise StoreError("gone")

    service, old = storage.open(), storage.put_unlogged(ANN)
    with monkeypatch.context() as patch, pytest.raises(StoreError):
        patch.setattr(service.store, "batches", fail)
        chart(service, ANN)
    assert chart(service, ANN) == {old}


@pytest.mark.parametrize(("suffix", "expected"), [(b"", [bytes(range(16))]), (b"damaged", None)])
def test_format_1_is_followed_and_nothing_else(storage: Storage, suffix: bytes, expected: list[bytes] | None) -> None:
    arrived, manifests = storage.open().store.follow(), storage.folder / "v" / "manifests"
    if storage.bucket is not None:
        assert arrived() is None
        storage.bucket.put("v/arrivals/1/1", RECORDED_ENTRY + suffix)
    else:
        os.utime(manifests, (0, 1798557782))
        assert arrived() is None
        manifests.with_name("arrivals.1").write_bytes(RECORDED_LINE + suffix)
        os.utime(manifests, (0, 1798557783))
    assert (arrived(), arrived()) == (expected, [])
