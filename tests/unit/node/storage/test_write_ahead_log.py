"""Power cuts, torn writes and damage in the ledger store's write-ahead log (T28 to T31)."""

import lzma
import os
import tarfile
from contextlib import closing
from itertools import product
from pathlib import Path

import pytest

from p2pledger.node.storage.block_reader import reading_blocks
from p2pledger.node.storage.environment import Environment
from p2pledger.node.storage.ledger import copy_ledger
from p2pledger.node.storage.log_file import LOG_BYTES, PAGE, SECTOR, LogFile, read_entries
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import ConfigError, StoreError, UnusableStore
from tests.support.node.chains import body, fill, prepare, vote
from tests.unit.node.storage.test_kill import check_store, writer
from tests.unit.node.storage.test_ledger_on_disk import files_of_at_most, flip, opened

GENERATION, FIRST, LAST = b"12345678", b"first", b"last" * 600
VOTE = vote(prepare(4, b"x" * 32))


@pytest.fixture
def images(tmp_path):
    """A used log's content before and after its last append, which fills the second page."""
    path = tmp_path / "wal"
    with closing(LogFile(path)) as log:
        log.restart(b"previous")
        log.append(GENERATION * 2_000)
        log.restart(GENERATION)
        log.append(FIRST)
        before = path.read_bytes()
        log.append(LAST)
    return before, path.read_bytes()


def entries(content):
    return list(read_entries(bytes(content), GENERATION, Path("wal")))


def running(path):
    store = opened(path)
    store.start_log()
    fill(store, 3)
    store.apply([VOTE])
    return store


@pytest.mark.slow
def test_a_power_cut_may_keep_any_sectors_of_the_last_write(images):
    before, after = images
    for kept in product((False, True), repeat=PAGE // SECTOR):
        sectors = [images[is_new][PAGE + n * SECTOR : PAGE + (n + 1) * SECTOR] for n, is_new in enumerate(kept)]
        found = entries(before[:PAGE] + b"".join(sectors) + after[2 * PAGE :])
        assert found == ([FIRST, LAST] if all(kept[:5]) else [FIRST])


@pytest.mark.slow
def test_a_write_may_end_within_a_sector(images):
    before, after = images
    for end in range(PAGE, 2 * PAGE, 13):
        assert entries(after[:end] + before[end:]) == ([FIRST, LAST] if end >= PAGE + 5 * SECTOR else [FIRST])


@pytest.mark.slow
def test_damage_is_never_taken_for_a_torn_write(images):
    _, after = images
    for at in [*range(SECTOR), *range(PAGE, PAGE + 5 * SECTOR, 7)]:
        content = bytearray(after)
        content[at] ^= 1 << at % 8
        with pytest.raises(UnusableStore, match=f"sector {at // SECTOR} "):
            entries(content)
    for page in bytes(PAGE), after[-PAGE:]:
        with pytest.raises(UnusableStore, match="sector 8 "):
            entries(after[:PAGE] + page + after[2 * PAGE :])


def test_an_entry_that_the_disk_lost_is_noticed_by_the_next(images, tmp_path):
    LogFile(tmp_path / "empty").close()
    with pytest.raises(UnusableStore, match="a later one is there"):
        entries((tmp_path / "empty").read_bytes()[:PAGE] + images[1][PAGE:])


def test_a_vote_costs_one_page_and_one_sync_and_survives_a_power_cut(tmp_path, monkeypatch):
    store, log, synced = running(tmp_path), tmp_path / "wal", []
    data, before = (tmp_path / "data.mdb").read_bytes(), log.read_bytes()
    monkeypatch.setattr(os, "fdatasync", lambda _: synced.append(log.read_bytes()))
    store.apply([second := vote(prepare(5, b"y" * 32))])
    store.abandon()
    (durable,) = synced
    assert sum(before[at : at + PAGE] != durable[at : at + PAGE] for at in range(0, LOG_BYTES, PAGE)) == 1
    assert (tmp_path / "data.mdb").read_bytes() == data
    log.write_bytes(durable)
    with closing(opened(tmp_path)) as again:
        assert again.journal() == [VOTE.record, second.record]
        with pytest.raises(StoreError, match="contradicts"):
            again.apply([vote(prepare(5, b"z" * 32))])


@pytest.mark.parametrize(
    "harm",
    [Path.unlink, lambda log: os.truncate(log, 3 * PAGE), lambda log: flip(log, encode(VOTE.record.message))],
    ids=["missing", "shortened", "flipped"],
)
def test_a_store_whose_log_lost_a_vote_is_refused(tmp_path, harm):
    running(tmp_path).abandon()
    harm(tmp_path / "wal")
    with pytest.raises(UnusableStore, match=r"wal is .*damaged"):
        opened(tmp_path)


def test_earlier_releases_are_kept_out_until_a_clean_stop(tmp_path):
    running(tmp_path).abandon()
    with pytest.raises(ConfigError, match="has format 8"):
        Environment(tmp_path, {"format": (b"5", b"6")}, [], {})
    with closing(opened(tmp_path)) as store:
        store.start_log()
        assert not store.has_promised
    Environment(tmp_path, {"format": b"5"}, [], {}).close()
    assert not (tmp_path / "wal").exists()
    with closing(opened(tmp_path)) as store:
        assert (store.tip(), store.journal()) == (3, [VOTE.record])


def test_a_full_log_starts_again_and_its_blocks_can_be_read(tmp_path):
    store = opened(tmp_path)
    store.start_log()
    headers = fill(store, LOG_BYTES // PAGE + 10)
    assert not store.is_quick([body(bytes(200_000))])
    store.abandon()
    with reading_blocks(tmp_path) as reader:
        assert list(reader.headers(0, 2**62)) == headers


def test_a_failed_append_is_final(tmp_path):
    store = running(tmp_path)
    with files_of_at_most(PAGE), pytest.raises(StoreError, match="failed"):
        store.apply([vote(prepare(5, b"x" * 32))])
    for write in vote(prepare(5, b"y" * 32)), body(bytes(200_000)):
        with pytest.raises(StoreError, match="accepts no more writes"):
            store.apply([write])
    store.close()
    assert opened(tmp_path).journal() == [VOTE.record]


@pytest.mark.slow
def test_another_process_may_copy_a_running_store_but_not_write(tmp_path):
    with writer(tmp_path, "logged") as process:
        for number in range(5):
            step, height = [process.stdout.readline() for _ in range(20)][-1].split()
            copy_ledger(tmp_path / "ledger", tmp_path / str(number), lambda _: None)
            with closing(opened(tmp_path / str(number))) as copy:
                check_store(copy, step, int(height))
        with closing(opened(tmp_path / "ledger")) as second:
            for write in second.start_log, second.promise, lambda: second.apply([body(b"second")]):
                with pytest.raises(StoreError, match="another process writes"):
                    write()


def test_a_recorded_store_of_format_8_opens(tmp_path):
    with lzma.open(Path(__file__).with_name("ledger-8.tar.xz")) as file, tarfile.open(fileobj=file) as archive:
        for name in "data.mdb", "wal":
            (tmp_path / name).write_bytes(archive.extractfile(name).read())
    with closing(opened(tmp_path)) as store:
        assert (store.tip(), store.journal()) == (3, [VOTE.record])


@pytest.mark.slow
def test_a_reader_does_not_take_a_log_that_starts_later_for_a_promise(tmp_path):
    with closing(opened(tmp_path / "ledger")) as reader, writer(tmp_path, "logged") as process:
        assert all(process.stdout.readline() for _ in range(3))
        assert not reader.has_promised
