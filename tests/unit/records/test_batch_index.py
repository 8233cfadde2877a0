"""A chart is found without listing the vault, and is complete whoever has written its batches."""

import random
import threading
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from p2pledger.portal.staff.patient_names import PatientNames, search_words
from p2pledger.primitives.errors import Code, Rejected, StoreError, Unavailable
from p2pledger.records import batch_index
from p2pledger.records.batch_rows import BY_OWNER, CHECKPOINT, INDEXED, BatchRows, Checkpoint
from p2pledger.records.objects import arrivals
from p2pledger.records.vault import Vault
from tests.unit.custodian.ingest.test_ingest import CUSTODIAN
from tests.unit.records.indexing import ANN, BEA, Killed, Storage, chart

LISTINGS, MANIFESTS = "store batches", "store get"
RECORDED_BATCH = bytes(range(16))
RECORDED_ROWS = {
    BY_OWNER: {bytes.fromhex("3a8dc13f0b927631f57d70ec72e1dd94"): RECORDED_BATCH},
    INDEXED: {b"\0\0": RECORDED_BATCH},
    CHECKPOINT: {
        b"": bytes.fromhex("0193c40966696c652037332035cf000001a2c265cff09192c4100202020202020202020202020202020207")
    },
}
"""Format 1 of the index."""


@pytest.fixture(params=["folder", "bucket"])
def storage(tmp_path: Path, request: pytest.FixtureRequest) -> Storage:
    return Storage(tmp_path, request.param)


@pytest.fixture
def service(storage: Storage) -> Vault:
    """A service that has indexed a vault with one batch of Bea's."""
    vault = storage.open()
    storage.put(vault, BEA)
    vault.index.compare()
    storage.counts.clear()
    return vault


def kill(*arguments) -> None:
    raise Killed


def fail(*arguments) -> None:
    raise StoreError("gone")


@pytest.mark.slow
def test_a_lookup_does_the_same_in_a_vault_of_any_size(storage: Storage, service: Vault) -> None:
    """Even the first lookup of a process: two rows, the patient's manifest, and two entries of a bucket's log."""
    chance = random.Random(1)
    for others in (10, 2_000):
        batches = {chance.randbytes(16): chance.randbytes(16) for _ in range(others)}
        service.index.add(batches)
        for batch_id in batches:
            storage.write(f"manifests/{batch_id.hex()}", b"never read")
        service.index.compare()
        storage.counts.clear()
        assert len(chart(storage.open(), BEA)) == 1
        assert storage.counts == {"rows get": 2, MANIFESTS: 1} | ({} if storage.bucket is None else {"bucket get": 3})


@pytest.mark.slow
def test_services_on_several_machines_see_each_others_batches_at_once(each_database, storage, service) -> None:
    services, batches = (service, storage.open()), set()
    for number in range(5):
        batches.add(storage.put(services[number % 2], ANN))
        assert [chart(one, ANN) for one in services] == [batches] * 2
    service.drop_batch(batches.pop())
    assert (chart(services[1], ANN), storage.counts[LISTINGS]) == (batches, 0)


def test_a_batch_is_found_even_if_the_bucket_has_lost_its_log_entries(tmp_path: Path) -> None:
    """Without conditional writes, one writer can overwrite the entries of another."""
    storage = Storage(tmp_path, "bucket")
    service, writer = storage.open(), storage.open()
    storage.put(service, BEA)
    service.index.compare()
    writer.store.arrivals.announce = lambda batch_id: None
    assert {storage.put(writer, ANN)} == chart(service, ANN)


def test_a_writer_that_is_killed_between_the_row_and_the_manifest_leaves_no_trace(storage: Storage, service) -> None:
    writer, made = storage.open(), storage.batch(ANN)
    writer.store.put = kill
    with pytest.raises(Killed):
        writer.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
    assert chart(service, ANN) == set()
    storage.open().put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
    assert (chart(service, ANN), storage.counts[LISTINGS]) == ({made.operation.batch_id}, 0)


def test_a_manifest_without_a_row_is_found_without_a_listing(storage: Storage, service: Vault) -> None:
    batches = {storage.put_logged(ANN), storage.put(Vault(storage.store(), CUSTODIAN.box), ANN)}
    assert (chart(service, ANN), storage.counts[LISTINGS]) == (batches, 0)


def test_a_manifest_whose_writer_was_killed_after_announcing_it_is_found(storage: Storage, service: Vault) -> None:
    made = storage.batch(ANN)
    storage.store().arrivals.announce(made.operation.batch_id)
    service.index.follow()
    assert chart(service, ANN) == set()
    storage.write(f"manifests/{made.operation.batch_id.hex()}", made.sealed_manifest)
    assert chart(storage.open(), ANN) == {made.operation.batch_id}


def test_a_manifest_that_never_comes_is_given_up(storage: Storage, service: Vault, monkeypatch) -> None:
    storage.store().arrivals.announce(RECORDED_BATCH)
    service.index.follow()
    monkeypatch.setattr(batch_index, "ANNOUNCED_MS_MAX", 0)
    service.index.follow()
    storage.counts.clear()
    assert (chart(service, ANN), storage.counts[MANIFESTS]) == (set(), 0)


def test_a_lookup_waits_for_a_write_in_progress_instead_of_listing(tmp_path: Path, monkeypatch) -> None:
    storage = Storage(tmp_path, "folder")
    service, writer = storage.open(), storage.store()
    storage.put(service, BEA)
    service.index.compare()
    writing = writer.arrivals.noting(storage.batch(ANN).operation.batch_id)
    writing.__enter__()
    storage.made -= 1
    batch_id = storage.put_unlogged(ANN)
    monkeypatch.setattr(arrivals.time, "sleep", lambda pause_s: pause_s and writing.__exit__(None, None, None))
    assert (chart(service, ANN), storage.counts[LISTINGS]) == ({batch_id}, 1)


def test_a_database_that_is_restored_alone_catches_up(storage: Storage, service: Vault) -> None:
    """Also with a batch that only a listing had found."""
    backup, batches = storage.database.backup(), {storage.put(service, ANN), storage.put_unlogged(ANN)}
    service.index.compare()
    service.index.follow()
    for older in (backup, {}):
        storage.database.restore(older)
        assert chart(service, ANN) == batches


def test_a_checkpoint_is_not_saved_into_a_database_that_was_restored_meanwhile(storage: Storage, service) -> None:
    backup, first = storage.database.backup(), storage.put(service, ANN)
    service.index.follow()
    second, get = storage.put_logged(ANN), service.store.get
    service.store.get = lambda name: (storage.database.restore(backup), get(name))[1]
    service.index.follow()
    assert chart(storage.open(), ANN) == {first, second}


def test_a_vault_that_is_restored_alone_shows_what_it_has(storage: Storage, service: Vault) -> None:
    """Even if its log grows as long as it was. What a repair brings back is shown again."""
    backup, lost = storage.backup(), storage.put(service, ANN)
    sealed = service.sealed_manifest(lost)
    service.index.follow()
    storage.restore(backup)
    newer = storage.put_logged(ANN)
    assert chart(service, ANN) == {newer}
    storage.store().replace(lost, sealed)
    assert chart(service, ANN) == {lost, newer}


def test_a_database_that_moves_to_a_copy_of_the_vault_is_compared_with_it(storage: Storage) -> None:
    """As in a handover. The old log had no entry of any batch."""
    first = storage.put_unlogged(ANN)
    assert chart(storage.open(), ANN) == {first}
    second = storage.put_unlogged(ANN)
    storage.restore({name: data for name, data in storage.backup().items() if name.startswith("manifests")})
    assert chart(storage.open(), ANN) == {first, second}


def test_without_its_database_a_vault_neither_answers_nor_stores(storage: Storage, service: Vault) -> None:
    storage.database.can_read = False
    for work in (lambda: chart(service, BEA), lambda: chart(service, ANN), lambda: storage.put(service, ANN)):
        with pytest.raises(StoreError):
            work()
    storage.database.can_read = True
    assert (len(chart(service, BEA)), chart(service, ANN)) == (1, set())


def test_a_database_that_cannot_be_written_answers_while_it_is_complete(storage: Storage, service: Vault) -> None:
    batches = {storage.put(service, ANN) for _ in range(batch_index.LAG_MAX)}
    storage.database.can_write = False
    assert chart(service, ANN) == batches
    storage.put_logged(ANN)
    with pytest.raises(StoreError):
        chart(service, ANN)


def test_a_damaged_manifest_fails_every_chart_that_it_could_belong_to(storage: Storage, service: Vault) -> None:
    made, indexed = storage.batch(ANN), storage.put(service, ANN)
    storage.store().replace(indexed, b"damaged")
    assert len(chart(service, BEA)) == 1
    storage.store().delete(indexed)
    storage.write(f"manifests/{made.operation.batch_id.hex()}", b"damaged")
    for work in (service.index.compare, service.index.follow, lambda: chart(storage.open(), BEA)):
        with pytest.raises(Rejected, match="vault repair") as refused:
            work()
        assert refused.value.code is Code.E_COMMIT_MISMATCH
    storage.store().replace(made.operation.batch_id, made.sealed_manifest)
    assert chart(service, ANN) == {made.operation.batch_id}


def test_a_listing_that_failed_is_repeated(storage: Storage, monkeypatch: pytest.MonkeyPatch) -> None:
    service, old = storage.open(), storage.put_unlogged(ANN)
    with monkeypatch.context() as patch, pytest.raises(StoreError):
        patch.setattr(service.store, "batches", fail)
        chart(service, ANN)
    assert chart(service, ANN) == {old}


def test_building_the_index_reports_progress_and_resumes_after_a_kill(storage: Storage, monkeypatch) -> None:
    monkeypatch.setattr(batch_index, "MANIFESTS_AT_ONCE", 10)
    batches, reports = {storage.put_unlogged(ANN) for _ in range(25)}, []
    with pytest.raises(Killed):
        storage.open().index.compare(kill)
    assert chart(storage.open(progress=lambda *report: reports.append(report)), BEA) == set()
    assert (reports, storage.counts[MANIFESTS]) == ([(10, 15)], 25)
    assert (chart(storage.open(), ANN), storage.counts[LISTINGS]) == (batches, 2)


def test_a_service_answers_no_chart_until_the_index_is_built(storage: Storage, monkeypatch) -> None:
    """Neither in the thread that builds it, nor in one that waits."""
    monkeypatch.setattr(batch_index, "MANIFESTS_AT_ONCE", 1)
    monkeypatch.setattr(batch_index, "_POLL_S", 0.001)
    service, batches, refusals = storage.open(patience_s=0), {storage.put_unlogged(ANN) for _ in range(3)}, []

    def refused() -> None:
        with pytest.raises(Unavailable) as refusal:
            chart(service, ANN)
        refusals.append(str(refusal.value))

    def in_another_thread(done: int, total: int) -> None:
        (thread := threading.Thread(target=refused)).start()
        thread.join()

    refused()
    service.index.compare(in_another_thread)
    assert refusals == [f"the vault is being indexed (1 of {total} batches); try again later" for total in (3, 2)]
    assert chart(service, ANN) == batches


def test_a_database_that_is_replaced_during_the_build_is_not_taken_for_complete(storage: Storage, monkeypatch) -> None:
    monkeypatch.setattr(batch_index, "MANIFESTS_AT_ONCE", 1)
    batches = {storage.put_unlogged(ANN) for _ in range(2)}
    with pytest.raises(Unavailable, match="replaced"):
        chart(storage.open(progress=lambda *_: storage.database.restore({})), ANN)
    assert chart(storage.open(), ANN) == batches


def test_the_file_charts_saves_reading_manifests_and_is_not_written(storage: Storage) -> None:
    noted, unnoted = storage.put_unlogged(ANN), storage.put_unlogged(ANN)
    storage.note(noted, ANN)
    storage.charts.write_text(text := f"{storage.charts.read_text()}damaged\n{unnoted.hex()}:00")
    assert (storage.open().index.compare(), storage.counts[MANIFESTS]) == (2, 1)
    assert (chart(storage.open(), ANN), storage.charts.read_text()) == ({noted, unnoted}, text)


def test_rereading_corrects_a_wrong_line_of_the_file_charts(storage: Storage) -> None:
    service, batch_id = storage.open(), storage.put_unlogged(ANN)
    storage.note(batch_id, BEA)
    assert chart(service, BEA) == set()
    service.index.reread()
    assert chart(service, ANN) == {batch_id}


def test_what_an_earlier_release_writes_beside_us_is_found_at_once(storage: Storage, service: Vault) -> None:
    storage.note(*chart(service, BEA), BEA)  # It looks up a chart before it writes.
    batches = set()
    for _ in range(2):
        batches.add(storage.put_unlogged(ANN))
        assert chart(service, ANN) == batches
    batches.add(storage.put_unlogged(ANN))
    service.index.retire_charts_file()
    storage.counts.clear()
    assert (chart(service, ANN), storage.counts[LISTINGS], storage.charts.exists()) == (batches, 0, False)


def test_the_first_batch_of_an_earlier_release_is_found_at_once(storage: Storage) -> None:
    service = storage.open()
    assert [chart(service, ANN), chart(service, ANN), storage.counts["transactions"]] == [set(), set(), 1]
    assert {storage.put_unlogged(ANN)} == chart(service, ANN)


def test_a_manifest_that_another_tool_copies_into_a_folder_is_found_at_once(tmp_path: Path) -> None:
    storage = Storage(tmp_path, "folder")
    service = storage.open()
    assert {storage.put(service, ANN)} == (first := chart(service, ANN))
    assert {*first, storage.put_unlogged(ANN), storage.put(storage.open(), ANN)} == chart(service, ANN)


def test_a_lookup_lists_a_bucket_that_no_service_has_listed_for_long(tmp_path: Path, monkeypatch) -> None:
    storage = Storage(tmp_path, "bucket")
    service = storage.open()
    assert {storage.put(service, ANN)} == (first := chart(service, ANN))
    copied, later_ms = storage.put_unlogged(ANN), batch_index._now_ms() + batch_index.LISTING_AGE_MS_MAX + 1
    monkeypatch.setattr(batch_index, "_now_ms", lambda: later_ms)
    with capture_logs() as logged:
        assert chart(service, ANN) == chart(service, ANN) == {*first, copied}
    assert ([one["event"] for one in logged], storage.counts[LISTINGS]) == (["arrival_log_bypassed"], 2)


def test_a_program_without_the_database_lists_the_vault_once(storage: Storage) -> None:
    library, batches = Vault(storage.store(), CUSTODIAN.box, storage.charts), set()
    for _ in range(3):
        batches.add(storage.put(storage.open(), ANN))
        assert chart(library, ANN) == batches
    assert (storage.counts[LISTINGS], storage.charts.exists()) == (1, False)


async def test_a_search_by_name_follows_the_log_and_the_listings_of_others(storage: Storage, service: Vault) -> None:
    async def found(number: int):
        candidates = await names.candidates(search_words(f"Family{number}"))
        return candidates.pids, candidates.is_complete

    names = PatientNames(service)
    assert await found(1) == ([BEA], True)
    storage.put(storage.open(), ANN)
    storage.store().arrivals.announce(RECORDED_BATCH)
    assert (await found(2), storage.counts[LISTINGS]) == (([ANN], True), 1)
    made = storage.batch(ANN)
    storage.store().put_all(made.objects, lambda done: None)
    storage.write(f"manifests/{made.operation.batch_id.hex()}", made.sealed_manifest)
    service.index.add({made.operation.batch_id: ANN})  # As if the log had lost its entries.
    service.index.compare()
    assert await found(3) == ([ANN], True)
    storage.store().replace(RECORDED_BATCH, b"damaged")
    assert await found(3) == ([ANN], False)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_after_any_history_a_chart_is_what_the_store_holds(storage: Storage, seed: int) -> None:
    chance, services, owners = random.Random(seed), (storage.open(), storage.open()), {}
    databases, stores = [{}], [{}]
    for _ in range(50):
        service, pid = chance.choice(services), chance.choice((ANN, BEA))
        match chance.randrange(9):
            case 0 | 1:
                owners[storage.put(service, pid)] = pid
            case 2:
                owners[storage.put_logged(pid)] = pid
            case 3 if owners:
                service.drop_batch(chance.choice(list(owners)))
            case 4:
                chance.choice((service.index.follow, service.index.retire_charts_file))()
            case 5:
                databases.append(storage.database.backup())
                stores.append(storage.backup())
            case 6:
                storage.database.restore(chance.choice(databases))
            case 7:
                storage.restore(chance.choice(stores))
            case 8:
                storage.charts.touch()
                owners[storage.put_unlogged(pid)] = pid
        if chance.random() < 0.5:
            assert chart(service, pid) == {one for one in storage.store().batches() if owners[one] == pid}


def test_format_1_is_read_and_written_and_a_newer_one_is_refused(tmp_path: Path) -> None:
    storage, checkpoint = Storage(tmp_path, "folder"), Checkpoint(b"file 73 5", 1_798_557_782_000, ((BEA, 7),))
    storage.open().index.add({RECORDED_BATCH: ANN})
    with storage.database.transaction() as rows:
        BatchRows(rows).set_checkpoint(checkpoint)
        assert BatchRows(rows).checkpoint() == checkpoint
    assert storage.database.backup() == RECORDED_ROWS
    storage.database.tables.put(CHECKPOINT, {b"": b"\2"})
    for work in (lambda: chart(storage.open(), ANN), lambda: storage.put(storage.open(), ANN)):
        with pytest.raises(StoreError, match="has format 2"):
            work()
