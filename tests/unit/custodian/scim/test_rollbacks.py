"""No rollback of the database brings back a role, a user or a token, and none takes away a current one."""

import json
import shutil
from pathlib import Path
from unittest.mock import patch

import httpx2
import pytest
from obstore.store import MemoryStore

from p2pledger.custodian.scim.server import scim_app
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.last_usable import TABLE, UNUSABLE_SINCE
from p2pledger.custodian.staff.list_file import FALLBACK_MS
from p2pledger.custodian.staff.pushed import PushedStore, is_valid_token, issue_token
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import StoreError, Unavailable
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.service.database.errors import DatabaseError
from p2pledger.wallet.keyring import Custodian
from tests.unit.custodian.scim.provider import BASE, DEACTIVATE, Provider, id_of

CUSTODIAN = Custodian.of_box_seed(bytes(16), bytes(32))


@pytest.fixture
def bucket(monkeypatch):
    made = BucketStore(MemoryStore(), "city", "bucket")
    monkeypatch.setattr(BucketStore, "at", lambda *_: made)
    return made


def machine(folder, **where):
    folder.mkdir(exist_ok=True)
    location = Location(folder / "office.db", detects_restores=True, **where)
    return Provider(Tables(location, CUSTODIAN), folder / "staff.csv")


def withdraw_after(back_up, provider):
    """Push some users, back up, and withdraw something from each. Return the backup, the old and the new token."""
    moved, left, deleted, stays = (provider.user(name, "physician") for name in ("moved", "left", "deleted", "stays"))
    group, old = provider.group("emergency", stays), issue_token(provider.tables)
    assert provider.may("stays") == ("physician", "emergency")
    backup = back_up()
    provider.patch(moved, {"op": "replace", "path": "roles", "value": [{"value": "claims"}]})
    provider.patch(left, DEACTIVATE)
    provider.send("DELETE", deleted, expect=204)
    provider.patch(group, {"op": "remove", "path": f'members[value eq "{id_of(stays)}"]'})
    provider.user("new", "nurse")
    return backup, old, issue_token(provider.tables)


def assert_withdrawn(provider, old, new):
    roles = [provider.may(name) for name in ("moved", "left", "deleted", "stays", "new")]
    assert roles == [("claims", None), None, None, ("physician", None), ("nurse", None)]
    assert (is_valid_token(provider.tables, old), is_valid_token(provider.tables, new)) == (False, True)


def test_a_file_that_is_copied_back_gets_every_later_change_again(tmp_path):
    file = tmp_path / "office.db"
    backup, *tokens = withdraw_after(file.read_bytes, machine(tmp_path))
    assert len([*(tmp_path / "redo-1").iterdir()]) == 9, "one for each user and group, the tokens, and two for the list"
    file.write_bytes(backup)
    assert_withdrawn(restarted := machine(tmp_path), *tokens)
    PushedStore().clear(restarted.tables)
    file.write_bytes(backup)
    assert not PushedStore().current(machine(tmp_path).tables).entries


@pytest.mark.system
def test_a_running_machine_learns_from_the_bucket_what_a_lost_one_has_confirmed(tmp_path, postgres, bucket):
    server = postgres.new_store()
    lost, other = (machine(tmp_path / name, server=server, bucket=("", "", "")) for name in "ab")
    lost.staff_list.write_text("subject,role,until\nlisted,physician,\n")

    def back_up():
        assert other.may("listed") == other.may("moved") == ("physician", None)
        dump = postgres.dump(server.schema)
        lost.staff_list.write_text("subject,role,until\nlisted,claims,\n")
        assert lost.may("listed") == ("claims", None)
        return dump

    dump, *tokens = withdraw_after(back_up, lost)
    shutil.rmtree(tmp_path / "a")
    postgres.restore(dump)
    assert_withdrawn(other, *tokens)
    assert other.may("listed") == ("claims", None)


def break_export_after(back_up, provider):
    """Back up, change the file's rows, break its export, and return the backup."""
    provider.staff_list.write_text("subject,role,until,emergency\nleft,nurse,,er\nmoved,nurse,,er\nstays,nurse,,er\n")
    assert provider.may("left") == ("nurse", "er")
    provider.tables.redo_log.flush()
    backup = back_up()
    for text in ("subject,role,until,emergency\nmoved,clerk,,\nstays,nurse,,er\nnew,nurse,,er\n", ""):
        provider.staff_list.write_text(text)
        assert_newer_list(provider)
    provider.tables.redo_log.flush()
    return backup


def assert_newer_list(provider):
    roles = [provider.may(name) for name in ("left", "moved", "stays", "new")]
    assert roles == [None, ("clerk", None), ("nurse", "er"), ("nurse", "er")]


@pytest.mark.parametrize("place", ["a", "b"], ids=["on the same machine", "on a new one, from the bucket"])
def test_a_broken_export_is_bridged_with_the_newest_list_and_for_no_longer(tmp_path, bucket, place):
    where = {"bucket": ("", "", "")} if place == "b" else {}
    backup = break_export_after((tmp_path / "a" / "office.db").read_bytes, machine(tmp_path / "a", **where))
    restored = machine(tmp_path / place, **where)
    restored.tables.location.file.write_bytes(backup)
    with pytest.raises(Unavailable):
        restored.reader.usable(restored.staff_list, restored.tables, FALLBACK_MS)
    assert_newer_list(restored)


@pytest.mark.system
@pytest.mark.parametrize("place", ["a", "b"], ids=["on the same machine", "on a new one"])
def test_a_broken_export_is_bridged_with_the_newest_list_after_a_dump_was_loaded(tmp_path, postgres, bucket, place):
    where = {"server": postgres.new_store(), "bucket": ("", "", "")}
    dump = break_export_after(lambda: postgres.dump(where["server"].schema), machine(tmp_path / "a", **where))
    postgres.restore(dump)
    assert_newer_list(machine(tmp_path / place, **where))


def test_a_failure_that_release_0_4_0_has_ended_does_not_come_back_with_a_restore(tmp_path):
    file, provider = tmp_path / "office.db", machine(tmp_path)
    backup = break_export_after(file.read_bytes, provider)
    provider.staff_list.write_text("subject,role,until\nlater,nurse,\n")
    provider.tables.put(TABLE, {UNUSABLE_SINCE: b""})  # That release is the first to read the corrected file.
    assert provider.may("later")
    provider.tables.redo_log.flush()
    provider.staff_list.write_text("")
    file.write_bytes(backup)
    restored = machine(tmp_path)
    assert [*restored.reader.usable(restored.staff_list, restored.tables, 2 * FALLBACK_MS).contracts] == ["later"]


def test_a_restored_database_that_takes_no_writes_locks_nobody_out_and_catches_up(tmp_path):
    file = tmp_path / "office.db"
    file.write_bytes(break_export_after(file.read_bytes, machine(tmp_path)))
    restored = machine(tmp_path)
    with patch.object(restored.tables, "transaction", side_effect=DatabaseError("the disk is full")):
        assert restored.may("stays") == ("nurse", "er")
    restored.reader.try_saving(restored.tables)
    restored.tables.redo_log.flush()
    restored.tables.redo_log.recover_fully()
    assert_newer_list(restored)


async def test_without_the_bucket_a_deactivation_holds_but_is_not_confirmed(tmp_path, bucket, monkeypatch):
    provider = machine(tmp_path, bucket=("", "", ""))
    user, _, token = provider.user("left", "nurse"), provider.user("stays", "nurse"), issue_token(provider.tables)
    transport, headers = httpx2.ASGITransport(scim_app(provider.tables, BASE)), {"authorization": f"Bearer {token}"}

    def fail():
        raise StoreError("the bucket is down")

    async with httpx2.AsyncClient(transport=transport, headers=headers) as client:
        with monkeypatch.context() as outage:
            outage.setattr(bucket, "_as_store_error", fail)
            assert [(await client.delete(BASE + user)).status_code for _ in range(2)] == [503, 503]
            restarted = machine(tmp_path, bucket=("", "", ""))
            assert (restarted.may("left"), restarted.may("stays")) == (None, ("nurse", None))
        assert (await client.delete(BASE + user)).status_code == 404
    assert {*bucket.note_names("redo-1")} == {one.name for one in (tmp_path / "redo-1").iterdir()}


def test_recorded_entries_of_format_1_are_repeated_and_a_damaged_one_is_reported(tmp_path):
    (tmp_path / "redo-1").mkdir()
    for name, data in json.loads(Path(__file__).with_name("redo-format-1.json").read_text()).items():
        (tmp_path / "redo-1" / name).write_bytes(bytes.fromhex(data))
    (tmp_path / "redo-1" / f"{'0' * 32}-1").write_bytes(b"damaged")
    provider = machine(tmp_path)
    assert provider.may("recorded") == ("nurse", None)
    with pytest.raises(StoreError, match=f"{'0' * 32}-1"):
        provider.tables.redo_log.recover_fully()
