"""A machine's copy of a shared store equals the store, or refuses to be read."""

import random
from dataclasses import replace

import pytest

from p2pledger.service.database import change_log, local_copy
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.local_copy import CopyRules
from p2pledger.service.database.outages import CopiedStore
from tests.unit.service.database.conftest import KEYS

pytestmark = pytest.mark.system
RULES = CopyRules(left_out=frozenset({"log"}), recomputed=frozenset({"index"}))
TABLES = ("cards", "people", "index")


@pytest.fixture
def store(on_server, clock):
    made = CopiedStore(on_server, KEYS, RULES)
    made._now_s = made.copy._source._now_s = clock
    return made


def in_outage(store, work):
    store.note_server(is_down=True)
    try:
        return store.read_despite_outage(work)
    finally:
        store.note_server(is_down=False)


def contents(store):
    return {table: dict(store.all(table)) for table in TABLES}


def test_after_any_changes_gaps_and_restores_an_update_makes_the_copy_equal(store, clock, monkeypatch):
    monkeypatch.setattr(change_log, "KEYS_MAX", 4)
    chance, backup = random.Random(7), None
    for _ in range(200):
        table, names = chance.choice(TABLES), [bytes([one]) for one in chance.sample(range(8), chance.randint(1, 5))]
        match chance.choice(
            ["put", "put", "expiring", "delete", "wait", "back up", "restore", "own", "update", "update"]
        ):
            case "put":
                store.put(table, {name: chance.randbytes(4) for name in names})
            case "expiring":
                store.put(table, dict.fromkeys(names, b"brief"), store.now_ms() + 5_000)
            case "delete":
                store.delete(table, names)
            case "wait":
                clock.now_s += chance.choice([6, change_log.KEPT_MS / 1000])
            case "back up":
                backup = {one: dict(store.all(one)) for one in (*TABLES, change_log.TABLE)}
            case "restore" if backup:
                with store.copy._source.transaction() as rows:  # This store logs nothing.
                    for one, kept in backup.items():
                        rows.delete(one, [name for name, _ in rows.all(one)])
                        rows.put(one, kept)
                store.put("cards", {b"after the restore": chance.randbytes(4)})
            case "own" if not store.copy.why_unusable():
                in_outage(store, lambda names=names: store.put("index", dict.fromkeys(names, b"worked out here")))
            case "update":
                store.copy.update()
                assert in_outage(store, lambda: contents(store)) == contents(store)


def test_an_update_copies_only_what_has_changed(store):
    store.put("people", {bytes([number]): b"" for number in range(100)})
    copied = []
    store.copy.update(copied.append)
    store.put("cards", {b"new": b"card"})
    store.copy.update(copied.append)
    assert copied == [100] and in_outage(store, lambda: store.get("cards", b"new")) == b"card"


def test_what_the_copy_lacks_or_cannot_keep_is_an_error(store):
    store.put("log", {b"line": b"1"})
    with pytest.raises(StoreUnreachable, match="no copy of it yet"):
        in_outage(store, lambda: store.get("cards", b"any"))
    store.copy.update()
    with pytest.raises(StoreUnreachable, match="no copy of the table 'log'"):
        in_outage(store, lambda: store.get("log", b"line"))
    with pytest.raises(StoreUnreachable, match="nothing can be changed"):
        in_outage(store, lambda: store.put("cards", {b"lost": b""}))


def test_a_copy_bridges_three_days_while_it_is_looked_after(store, clock):
    store.copy.update()
    clock.now_s += local_copy.TRUSTED_MS / 1000
    assert "too old" in store.copy.why_unusable()
    store.copy.extend()
    assert not store.copy.why_unusable()
    clock.now_s += local_copy.AGE_MS_MAX / 1000
    store.copy.extend()
    assert "too old" in store.copy.why_unusable()


def test_a_store_that_was_a_file_meanwhile_is_copied_again(store):
    store.put("cards", {b"ann": b"old"})
    store.copy.update()
    with store.copy._source.transaction() as rows:
        rows.put("cards", {b"ann": b"changed without a log"})
        change_log.discard(rows)
    store.copy.update()
    assert in_outage(store, lambda: store.get("cards", b"ann")) == b"changed without a log"


def test_an_embedded_store_logs_nothing(on_server):
    store = CopiedStore(replace(on_server, server=None), KEYS, RULES)
    store.put("cards", {b"ann": b"card"})
    assert store.count(change_log.TABLE) == 0
