"""A folder's stores move to a server and back, whole, and only one place is ever in use."""

import gc
import os
import shutil
import signal
import sqlite3
from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest

from p2pledger.home.store_settings import Server
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError, UnusableStore
from p2pledger.service.database import admin, move
from p2pledger.service.database.files import leave_note
from p2pledger.service.database.folder import StoreFolder
from p2pledger.service.database.marker import MARKER
from p2pledger.service.database.move import join_server, move_to_files, move_to_server
from p2pledger.service.database.sql.database import server_database
from p2pledger.service.database.store import Store
from tests.support.custodian.database_processes import FORK, forked
from tests.unit.service.database.conftest import KEYS

CARDS = {b"%d" % number: b"card" for number in range(5)}


def quiet(*_):
    pass


def folder_at(root, server=None):
    root.mkdir(exist_ok=True)
    return StoreFolder(root, "home", ("office.db", "stand-in-*.db"), server and replace(server, folder=root), "wal")


def without_url(folder):
    return replace(folder, server=None)


def opened(folder, name="office"):
    """Open a store as a service does."""
    return Store(replace(folder.checked().file_of(name), server=folder.server), KEYS)


def fill(folder):
    opened(folder).put("cards", CARDS)
    opened(folder).queue("details").append([b"first", b"second"])
    opened(folder, "stand-in-ab").put("cards", {b"ann": b"replica"})


def cards_in(folder):
    """Return the main store's cards, after checking the rest of what `fill` has stored."""
    store = opened(folder)
    cards = dict(store.all("cards"))
    assert [item.value for item in store.queue("details").peek()] == [b"first", b"second"]
    assert opened(folder, "stand-in-ab").get("cards", b"ann") == b"replica"
    with store.reading() as rows:
        assert rows.backup_mark() is None
    return cards


@pytest.fixture
def folder(tmp_path, postgres):
    """A folder with data in its files, whose settings now name an empty schema."""
    made = folder_at(tmp_path / "home", postgres.new_schema())
    fill(without_url(made))
    return made


def test_settings_that_lead_away_from_the_data_are_refused(tmp_path):
    folder = folder_at(tmp_path, Server("postgresql://db.invalid/name", "own"))
    assert folder.checked() and without_url(folder).checked()
    opened(without_url(folder), "stand-in-ab").put("cards", CARDS)
    with pytest.raises(ConfigError, match=r"stand-in-ab.db.*store move --home .*store join --home"):
        folder.checked()
    (tmp_path / MARKER).write_text('{"format":1,"server":"schema own at postgresql://db/name","id":"ab"}\n')
    with pytest.raises(ConfigError, match=r"are in schema own at .*P2PLEDGER_STORE__URL.*move --back"):
        without_url(folder).checked()
    (tmp_path / MARKER).write_text('{"format":2}')
    with pytest.raises(UnusableStore, match=r"format 2.*Install a newer release"):
        without_url(folder).checked()


@pytest.mark.system
def test_stores_move_there_and_back_and_the_old_place_refuses(folder, tmp_path):
    steps = []
    moved = move_to_server(
        folder, lambda: opened(without_url(folder)).put("cards", {b"old": b"file"}), lambda *step: steps.append(step)
    )
    assert [(one.file.name, one.contents.total) for one in moved] == [("office.db", 8), ("stand-in-ab.db", 1)]
    assert {("copying the store office", 8, 8), ("checking the store office", 8, 8)} <= {*steps}
    assert cards_in(folder) == CARDS | {b"old": b"file"} and move_to_server(folder, pytest.fail, quiet) == []
    with pytest.raises(ConfigError, match="is not set"):
        opened(without_url(folder))
    with pytest.raises(sqlite3.DatabaseError), closing(sqlite3.connect(folder.main.file)) as released:
        released.execute("CREATE TABLE IF NOT EXISTS entries (name)")

    second = folder_at(shutil.copytree(folder.root, tmp_path / "second"), folder.server)
    opened(second).delete("cards", [b"old"])
    assert [one.contents.total for one in move_to_files(folder, quiet)] == [7, 1]
    assert cards_in(without_url(folder)) == CARDS and move_to_files(folder, quiet) == []
    for use in (opened(second).check, lambda: move_to_files(second, quiet)):
        with pytest.raises(UnusableStore, match="moved back into SQLite files"):
            use()

    move_to_server(folder, quiet, quiet)
    with pytest.raises(UnusableStore, match=r"is not the database that .* has used so far"):
        opened(second).check()
    assert join_server(second, pytest.fail, quiet) == []
    assert cards_in(second) == cards_in(folder) == CARDS


def test_a_moved_file_is_overwritten_unless_it_has_another_name(tmp_path):
    for name in ("own.db", "linked.db"):
        (tmp_path / name).write_bytes(b"address")
    (tmp_path / "backup").hardlink_to(tmp_path / "linked.db")
    with (tmp_path / "own.db").open("rb") as old:
        for name in ("own.db", "linked.db"):
            leave_note(tmp_path / name)
        assert (old.read(), (tmp_path / "backup").read_bytes()) == (bytes(7), b"address")


def die_before_step(number):
    """Kill this process before it makes its `number`th change to a server or to the names in a folder."""
    from p2pledger.service.database.sql.postgres import PostgresConnection

    steps, execute = count(1), PostgresConnection._execute

    def step(call):
        def counted(*arguments, **options):
            if next(steps) == number:
                os.kill(os.getpid(), signal.SIGKILL)
            return call(*arguments, **options)

        return counted

    PostgresConnection._execute = lambda *given, **more: (step(execute) if more.get("commits") else execute)(
        *given, **more
    )
    os.replace, os.fsync = step(os.replace), step(os.fsync)


@pytest.mark.system
@pytest.mark.parametrize("is_back", [False, True])
def test_a_move_that_is_killed_at_any_step_loses_nothing_and_can_be_repeated(folder, is_back):
    there, back = lambda: move_to_server(folder, quiet, quiet), lambda: move_to_files(folder, quiet)
    forward, undo, target = (back, there, without_url(folder)) if is_back else (there, back, folder)
    expected, places = dict(CARDS), set()
    if is_back:
        there()
    for number in count(1):
        gc.collect()  # This process must have let go of the folder.
        with forked(lambda step=number: (die_before_step(step), forward())) as child:
            child.join(120)
        if child.exitcode == 0:
            break
        assert child.exitcode == -signal.SIGKILL
        usable = []
        for place in (folder, without_url(folder)):
            try:
                assert cards_in(place) == expected
            except ConfigError, UnusableStore:
                continue
            usable.append(place)
            expected |= {b"after kill %d" % number: b""}
            opened(place).put("cards", expected)
        assert len(usable) <= 1
        places.add((*usable,))
        forward()
        assert cards_in(target) == expected
        undo()
    assert len(places) == 3 and cards_in(target) == expected


@pytest.mark.system
def test_a_move_needs_stopped_services(folder, monkeypatch):
    monkeypatch.setattr(move, "_LINGER_S", 0)
    for place, attempt, refusal in [
        (without_url(folder), lambda: move_to_server(folder, quiet, quiet), "process {} uses the stores"),
        (folder, lambda: move_to_files(folder, quiet), "is in use from 127.0.0.1. Stop its services on all machines"),
    ]:
        is_running = FORK.Event()

        def serve(place=place, is_running=is_running):
            store = opened(place)
            store.check()
            is_running.set()
            signal.pause()

        gc.collect()
        with forked(serve) as service:
            assert is_running.wait(60)
            with pytest.raises(ConfigError, match=refusal.format(service.pid)):
                attempt()
        assert cards_in(place) == CARDS
        with monkeypatch.context() as patch:
            patch.setattr(move, "_LINGER_S", 60)
            attempt()


@pytest.mark.system
def test_a_copy_that_differs_or_lacks_rows_is_not_used(folder, postgres):
    admin.upgrade(folder.main)
    rule = f"spoil ON {folder.server.schema}.items"
    postgres.sql(f"CREATE RULE spoil AS ON INSERT TO {folder.server.schema}.items DO INSTEAD NOTHING")
    with pytest.raises(StoreError, match="differs from it"):
        move_to_server(folder, quiet, quiet)
    postgres.sql(f"DROP RULE {rule}")
    with closing(sqlite3.connect(folder.main.file)) as file, file:
        file.execute("INSERT INTO entries (name, value) VALUES (x'00', x'00')")
    with pytest.raises(StoreError, match="belong to no table"):
        move_to_server(folder, quiet, quiet)
    assert cards_in(without_url(folder)) == CARDS and admin.contents_of(folder.main).is_empty


@pytest.mark.system
def test_a_folder_with_data_of_its_own_overwrites_nothing_and_can_join(folder, tmp_path):
    other, asked = folder_at(tmp_path / "other", folder.server), []
    opened(without_url(other)).put("cards", {b"own": b"card"})
    admin.upgrade(folder.main)
    with pytest.raises(InvalidInput, match=r"is empty.*store move"):
        join_server(other, pytest.fail, quiet)
    move_to_server(folder, quiet, quiet)
    with pytest.raises(InvalidInput, match=r"already has data.*store join"):
        move_to_server(other, pytest.fail, quiet)
    with pytest.raises(ConfigError, match="there is data in"):
        move_to_files(other, quiet)
    ((aside, contents),) = join_server(other, asked.append, quiet)
    assert "office.db will no longer be used (1 row" in asked[0] and cards_in(other) == CARDS
    assert admin.contents_of(replace(other.file_of("office"), file=aside)) == contents


@pytest.mark.system
def test_a_folder_remembers_the_first_database_that_it_uses(postgres, tmp_path):
    folder, asked = folder_at(tmp_path, postgres.new_store()), []
    opened(folder).put("cards", CARDS)
    with pytest.raises(ConfigError, match="is not set"):
        opened(without_url(folder))
    mistaken = folder_at(tmp_path, postgres.new_store())
    with pytest.raises(UnusableStore, match="store join"):
        opened(mistaken).check()
    server_database(mistaken.server).close_idle()
    join_server(mistaken, asked.append, quiet)
    assert "will be missing" in asked[0]
    with opened(mistaken).reading() as rows:
        assert rows.backup_mark() is not None
