"""Rows, counters and transactions mean the same in both databases."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

import pytest

from p2pledger.primitives.errors import StoreError
from p2pledger.service.database import admin
from p2pledger.service.database import rows as rows_module
from p2pledger.service.database.sql.statements import Statement
from p2pledger.service.database.store import Store
from tests.support.custodian.database_processes import forked, has_succeeded
from tests.unit.service.database.conftest import KEYS


def test_rows_are_found_by_table_and_name(store):
    store.put("cards", {b"ann": b"first", b"ben": b"", b"": b'\0\xff{},\\"NULL'})
    store.put("cards", {b"ann": b"second"})
    store.put("people", {b"ann": b"other"})
    assert store.get("cards", b"ann") == b"second" and store.get("staff", b"ann") is None
    assert [*store.get_many("cards", [b"ben", b"eve", b"ann"]).items()] == [(b"ben", b""), (b"ann", b"second")]
    store.delete("cards", [b"ann", b"eve"])
    assert dict(store.all("cards")) == {b"ben": b"", b"": b'\0\xff{},\\"NULL'}
    assert [store.count(table) for table in ("cards", "people", "staff")] == [2, 1, 0]


def test_stores_with_the_same_keys_and_tables_stay_apart(store, location):
    other = Store(replace(location, file=location.file.with_stem(f"{location.name}-2")), KEYS)
    store.put("cards", {b"ann": b"ours"})
    store.queue("details").append([b"ours"])
    other.put("cards", {b"ann": b"theirs"})
    assert (dict(store.all("cards")), dict(other.all("cards"))) == ({b"ann": b"ours"}, {b"ann": b"theirs"})
    assert other.queue("details").count() == 0


@pytest.mark.parametrize("buffer_bytes", [0, 1_000, 1_000_000])
def test_a_transaction_reads_its_own_changes_and_keeps_all_or_none(store, monkeypatch, buffer_bytes):
    monkeypatch.setattr(rows_module, "_BUFFER_BYTES", buffer_bytes)
    chance, stored = random.Random(0), {}
    for fails in (False, True, False):
        expected = dict(stored)
        with suppress(KeyboardInterrupt), store.transaction() as rows:
            for step in range(60):
                name, value = bytes([chance.randrange(8)]), chance.randbytes(chance.randrange(3))
                assert (rows.get("cards", name), rows.get("people", name)) == (expected.get(name), None)
                if chance.random() < 0.3:
                    rows.delete("cards", iter([name]))
                    expected.pop(name, None)
                elif chance.random() < 0.6:
                    rows.put("cards", {name: value})
                    expected[name] = value
                if step % 7 == 0:
                    assert rows.get_many("cards", (bytes([number]) for number in range(8))) == expected
                if step % 11 == 0:
                    assert (rows.count("cards"), dict(rows.all("cards"))) == (len(expected), expected)
            if fails:
                raise KeyboardInterrupt
            stored = expected
        assert dict(store.all("cards")) == stored


def test_a_transaction_that_hides_a_failed_statement_commits_nothing(store):
    with pytest.raises(StoreError, match="nothing is committed"), store.transaction() as rows:
        rows.queue("details").append([b"detail"])
        with suppress(StoreError):
            rows._connection.run(Statement("SELECT * FROM missing", is_change=False))
    assert store.queue("details").count() == 0


def test_a_slow_reader_does_not_block_writers(store, monkeypatch):
    """A waiting writer would in turn block every patient look-up. Each row is still read exactly once."""
    monkeypatch.setattr(rows_module, "_PAGE_BYTES", 100)
    events, read = {bytes([number]): b"event" for number in range(9)}, []
    store.put("events", events)
    with store.reading() as rows:
        assert len([*rows.page("events", b"")[0]]) == 2
    for name, value in store.all("events"):
        store.put("people", {name: b"pid"})
        read.append((name, value))
    assert sorted(read) == sorted(events.items())


def test_an_expired_row_is_missing_and_is_deleted_later(store, clock):
    store.put("sessions", {b"ann": b"short", b"ben": b"renewed"}, store.now_ms() + 1_000)
    store.put("sessions", {b"ben": b"renewed"})
    store.put("challenges", {b"eve": b"short"}, store.now_ms() + 1_000)
    clock.now_s += 0.5
    assert (store.get("sessions", b"ann"), store.count("sessions")) == (b"short", 2)
    clock.now_s += 0.5
    assert (store.get("sessions", b"ann"), store.count("sessions")) == (None, 1)
    assert dict(store.all("sessions")) == store.get_many("sessions", [b"ann", b"ben"]) == {b"ben": b"renewed"}
    with store.reading() as rows:
        assert rows.has_any("sessions") and not rows.has_any("challenges")
    assert admin.contents_of(store.location).rows == 3
    with store.transaction() as rows:
        rows.put("sessions", {b"late": b""}, store.now_ms())
        assert rows.get("sessions", b"late") is None
        rows.purge("challenges")
    assert admin.contents_of(store.location).rows == 1


def test_a_counter_starts_again_when_it_has_expired(store, clock):
    def attempt():
        with store.transaction() as rows:
            return rows.increment("attempts", b"ann", expires_ms=1_060_000)

    assert [attempt(), attempt()] == [1, 2]
    clock.now_s += 60
    with store.reading() as rows:
        assert rows.counter("attempts", b"ann") == 0


@pytest.mark.slow
def test_no_update_is_lost_between_threads_and_processes(store):
    def add(_):
        with store.transaction() as rows:
            return rows.increment("counters", b"openings")

    def add_concurrently():
        with ThreadPoolExecutor(3) as threads:
            assert len({*threads.map(add, range(20))}) == 20

    add(None)  # The child must not use the connection that this leaves open.
    with forked(add_concurrently) as child:
        add_concurrently()
        assert has_succeeded(child)
    assert add(None) == 42


def test_the_database_sees_no_name_and_no_value_and_cannot_swap_them(store):
    store.put("cards", {b"ann-berg": b"diagnosis", b"ben-holm": b"other"})
    store.queue("details").open([b"ann-berg"])
    store.queue("details").append([b"diagnosis"], b"ann-berg")
    with store.begin() as connection:
        stored = [
            connection.run(Statement(f"SELECT * FROM {table}", False)) for table in ("entries", "items", "open_groups")
        ]
        assert all(stored) and "ann-berg" not in repr(stored) and "diagnosis" not in repr(stored)
        kind = store.location.kind("cards")
        first, second = connection.page(connection.sql.page_of_rows, 2, 1_000, kind=kind, after=b"", now_ms=0)
        connection.run_each(
            connection.sql.put_rows, [{"kind": kind, "name": first[0], "expires_ms": None, "value": second[1]}]
        )
    with pytest.raises(StoreError, match="was changed"):
        store.get_many("cards", [b"ann-berg", b"ben-holm"])


def test_rows_cannot_be_written_without_the_write_lock(store):
    with pytest.raises(AssertionError, match="transaction"), store.reading() as rows:
        rows.put("cards", {b"ann": b"card"})
