"""Two ADT receivers on one database, to either of which an interface engine may send a message again."""

import time

import pytest
import trio

from p2pledger.custodian.adt.receiver import APPLIED, UPDATES_KEPT_MS
from p2pledger.custodian.patients.index import PeopleTable
from tests.support.custodian.adt_feed import MRN, NATIONAL, Feed, message, mrg, pid
from tests.support.custodian.database_probes import raw_bytes, unreachable


@pytest.fixture
def feeds(each_database, tmp_path):
    return Feed(tmp_path), Feed(tmp_path)


def correction(national, control_id):
    return message("A08", pid(f"MRN-4711^^^CITY^MR~{national}^^^2.999.1^NI"), msh10=control_id)


def national_numbers(feed):
    return [value for system, value in PeopleTable(feed.tables).all_identifiers(MRN, "MRN-4711") if system == NATIONAL]


async def test_a_late_copy_of_a_message_does_not_undo_a_later_one(feeds):
    one, other = feeds
    first, second = correction("756-1203", "1"), correction("756-8841", "2")
    assert [await one.code(first), await one.code(second), await other.code(first)] == ["AA"] * 3
    assert national_numbers(one) == ["756-8841"]
    assert not any(part in raw_bytes(one.tables) for part in (b"MRN-4711", b"756-8841", b"Example"))


async def test_only_merges_and_deaths_are_remembered_for_ever(feeds):
    one, _ = feeds
    for sent in (message("A01", pid("1")), message("A40", pid("1"), mrg("2")), message("A08", pid("3", indicator="Y"))):
        assert await one.code(sent) == "AA"
    assert one.tables.count(APPLIED) == 3
    one.tables._now_s = lambda: time.time() + UPDATES_KEPT_MS / 1000
    assert one.tables.count(APPLIED) == 2


async def test_a_replay_reads_an_identifier_system_that_was_added_since(feeds, tmp_path):
    assert await Feed(tmp_path, systems={"CITY": MRN}).code(correction("756-1203", "1")) == "AA"
    assert await feeds[0].code(correction("756-1203", "1")) == "AA"
    assert national_numbers(feeds[0]) == ["756-1203"]


async def test_a_copy_of_a_merge_is_not_accepted_while_the_chain_refuses_the_original(feeds):
    (one, other), merge, codes = feeds, message("A40", pid("1"), mrg("2")), []

    async def send(feed):
        codes.append(await feed.code(merge))

    async def refuses(pids):
        return bool(pids)

    async def refuses_slowly(pids):
        copy_has_arrived = trio.Event()
        lock = other.tables.locks._try
        other.tables.locks._try = lambda *names: copy_has_arrived.set() or lock(*names)
        nursery.start_soon(send, other)
        with trio.fail_after(120):
            await copy_has_arrived.wait()
        return bool(pids)

    one.patients.is_refused_by_chain, other.patients.is_refused_by_chain = refuses_slowly, refuses
    async with trio.open_nursery() as nursery:
        nursery.start_soon(send, one)
    assert [code[:2] for code in codes] == ["AE", "AE"]


async def test_without_the_database_the_sender_is_asked_to_repeat(feeds):
    one, other = feeds
    sent = [message("A01", pid("1")), message("A40", pid("1"), mrg("2"))]
    with unreachable():
        assert [await one.code(each) for each in sent] == ["AR207"] * 2
    assert [await other.code(each) for each in sent] == ["AA"] * 2
    assert await one.are_merged("1", "2")
