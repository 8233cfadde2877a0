"""A store can be copied between files and servers without its keys."""

from dataclasses import replace

import pytest

from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.database import admin
from p2pledger.service.database.queues import Batch
from p2pledger.service.database.restores import BackupMark
from p2pledger.service.database.store import Store
from tests.unit.service.database.conftest import KEYS

CARDS = {b"%d" % number: b"card" for number in range(7)}


@pytest.fixture
def original(tmp_path, clock):
    store = Store(Location(tmp_path / "original.db", detects_restores=True), KEYS, clock)
    with store.transaction() as rows:
        rows.put("cards", CARDS)
        rows.put("Sessions", {b"ann": b"session"}, store.now_ms() + 1_000)
        rows.queue("details").open([b"lease"])
        rows.queue("details").append(CARDS, b"ann")
        rows.add_backup_mark(BackupMark(5, 6))
    store.queue("details").claim(3_600)
    return store


def test_a_copy_there_and_back_holds_the_same(original, location, tmp_path, clock, monkeypatch, request):
    monkeypatch.setattr(admin, "_PAGE_ROWS", 3)
    server = location.server and request.getfixturevalue("postgres").new_store()
    there, back = (
        replace(location, server=server, detects_restores=True),
        replace(original.location, file=tmp_path / "back.db"),
    )
    Store(replace(location, server=server, file=tmp_path / f"{there.name}2.db"), KEYS).put("cards", {b"other": b""})
    contents, done = admin.contents_of(original.location), []
    assert (contents.rows, contents.items, contents.open_groups) == (8, 7, 1)
    assert (
        admin.copy_store(original.location, there, lambda _, *step: done.append(step))
        == admin.copy_store(there, back)
        == contents
    )
    assert done[-1] == (16, 16)
    for place in (there, back):
        assert admin.contents_of(place) == contents
        (tmp_path / f"{place.name}-revision").write_bytes((tmp_path / "original-revision").read_bytes())
        copy = Store(place, KEYS, clock)
        assert (dict(copy.all("cards")), copy.get("Sessions", b"ann")) == (CARDS, b"session")
        assert [item.value for item in copy.queue("details").claim(1)] == [*CARDS]
        assert copy.queue("details").append_batches([Batch([], [b"lease"])]) == [True]
        with copy.reading() as rows:
            assert rows.backup_mark() == BackupMark(5, 6)
    clock.now_s += 1
    assert copy.get("Sessions", b"ann") is None
    copy.put("cards", {b"0": b"other"})
    assert admin.contents_of(back).digest != contents.digest


def test_a_copy_overwrites_nothing_and_is_whole_or_absent(original, store):
    def interrupt(*progress):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        admin.copy_store(original.location, store.location, interrupt)
    assert admin.contents_of(store.location).is_empty
    store.queue("other").append([b"item"])
    with pytest.raises(InvalidInput, match="not empty"):
        admin.copy_store(original.location, store.location)
