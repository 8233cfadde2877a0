"""F-17: a house's shelf of emergency capsules: an entry is durable before anything is shown, and is anchored."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path

import pytest

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.emergency.journal import ENTRIES, SEQUENCES, Progress
from p2pledger.custodian.emergency.old_folder import CAPSULES
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.service.database import Tables
from p2pledger.health.access.emergency import ANCHOR_WITHIN_MS
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import InvalidInput, ProofError, Rejected, StoreError
from p2pledger.records.emergency import read_capsule, seal_summary
from p2pledger.wallet.keyring import Custodian, PersonKeys
from tests.support.client.chain import Chain
from tests.support.client.nodes import HonestNode, client_of
from tests.support.health.world import DOCTOR, PATIENT, PID, TAL
from tests.support.ledger.ledger import id16, key

pytestmark = pytest.mark.slow

SUMMARY = b'{"resourceType":"AllergyIntolerance","code":"penicillin"}'
HOUSE = BoxKey(sha256(b"Tal's box"))
READER = PersonKeys(id16("Tal"), id16("doctor"), DOCTOR, BoxKey(sha256(b"doctor's box")))
OWNER = PersonKeys(id16("Berg"), PID, PATIENT, BoxKey(sha256(b"patient's box")))


@pytest.fixture
def chain() -> Chain:
    made = Chain()
    made.tick()
    return made


@pytest.fixture
def shelf(each_database, chain: Chain, tmp_path: Path) -> EmergencyStore:
    tmp_path.chmod(0o700)
    return shelf_in(chain, tmp_path)


def tables_in(folder: Path) -> Tables:
    return Tables(folder / "office.db", Custodian.of_box_seed(id16("Tal"), HOUSE.seed))


def shelf_in(chain: Chain, folder: Path) -> EmergencyStore:
    return EmergencyStore(folder / "emergency", chain.chain, id16("Tal"), HOUSE, tables=tables_in(folder))


def capsule(chain: Chain, made_ms: int = 1, content: bytes = SUMMARY, owner: PersonKeys = OWNER) -> bytes:
    return seal_summary(owner, id16("Tal"), chain.chain, HOUSE.public, content, made_ms)


@asynccontextmanager
async def house(chain: Chain) -> AsyncIterator[LedgerClient]:
    async with client_of(chain, [HonestNode(chain)], TAL) as ledger:
        yield ledger


async def kept(chain: Chain, shelf: EmergencyStore) -> None:
    async with house(chain) as ledger:
        await shelf.keep(ledger, capsule(chain))


async def test_a_summary_opens_without_any_node_and_is_anchored_later(chain: Chain, shelf: EmergencyStore) -> None:
    await kept(chain, shelf)
    shown = shelf.open(PID, READER, "unconscious, no quorum", chain.now_ms)
    assert shown.content == SUMMARY
    assert shelf.openings() == shelf.unanchored() == [shown.entry]
    again = shelf.open(PID, READER, "still no quorum", chain.now_ms)
    assert (again.entry.number, again.entry.previous) == (2, shown.entry.hash)
    async with house(chain) as ledger:
        assert await shelf.anchor(ledger) == 2
        assert await shelf.anchor(ledger) == 0
    assert shelf.unanchored() == []
    assert [line.access_id for line in chain.log()] == [shown.entry.access_id, again.entry.access_id]
    assert {line.purpose for line in chain.log()} == {"BTG"}


async def test_the_entry_is_there_before_anything_is_shown(chain, shelf, tmp_path, monkeypatch) -> None:
    """A capsule that does not open at the last step has been written down all the same; without the entry, nothing."""
    await kept(chain, shelf)
    tables = tables_in(tmp_path)
    data = tables.get(CAPSULES, PID)
    tables.put(CAPSULES, {PID: data[:-1] + bytes([data[-1] ^ 1])})
    with pytest.raises(InvalidInput):
        shelf.open(PID, READER, "reason", chain.now_ms)
    assert len(shelf.openings()) == 1
    tables.put(CAPSULES, {PID: data})

    def full_disk(_):
        raise StoreError("the disk is full")

    monkeypatch.setattr(Tables, "transaction", full_disk)
    with pytest.raises(StoreError, match="disk is full"):
        shelf.open(PID, READER, "reason", chain.now_ms)


async def test_an_overdue_opening_is_reported_and_closes_no_summary(chain: Chain, shelf: EmergencyStore) -> None:
    await kept(chain, shelf)
    shelf.open(PID, READER, "no quorum", chain.now_ms)
    shelf.open(PID, READER, "no quorum", chain.now_ms + ANCHOR_WITHIN_MS)
    assert not shelf.overdue(chain.now_ms + ANCHOR_WITHIN_MS)
    shelf.open(PID, READER, "no quorum", chain.now_ms + ANCHOR_WITHIN_MS + 1)
    assert len(shelf.openings()) == 3
    assert [one.number for one in shelf.overdue(chain.now_ms + ANCHOR_WITHIN_MS + 1)] == [1]


async def test_a_crash_between_chain_and_note_anchors_nothing_twice(
    chain: Chain, shelf: EmergencyStore, tmp_path: Path
) -> None:
    await kept(chain, shelf)
    shelf.open(PID, READER, "no quorum", chain.now_ms)
    async with house(chain) as ledger:
        await shelf.anchor(ledger)
        tables_in(tmp_path).put(SEQUENCES, {b"": encode(Progress(count=1))})
        assert await shelf_in(chain, tmp_path).anchor(ledger) == 1
    assert len(chain.log()) == 1
    assert shelf.unanchored() == []


@pytest.mark.parametrize("too_early", [0, 1, 3])
async def test_a_restored_journal_continues_from_the_chain(chain, shelf, tmp_path, too_early) -> None:
    """The backup has an opening that was anchored later, and lacks two. `too_early` more are made before anchoring."""
    await kept(chain, shelf)
    tables, first = tables_in(tmp_path), shelf.open(PID, READER, "in the backup", chain.now_ms).entry
    async with house(chain) as ledger:
        for _ in range(2):
            shelf.open(PID, READER, "lost", chain.now_ms)
        await shelf.anchor(ledger)
        tables.delete(ENTRIES, [encode((b"", 2)), encode((b"", 3))])
        tables.put(SEQUENCES, {b"": encode(Progress(count=1))})
        for _ in range(too_early):
            shelf.open(PID, READER, "too early", chain.now_ms)
        with pytest.raises(StoreError, match=f"^{too_early} opening.*privacy officer") if too_early else nullcontext():
            await shelf.anchor(ledger)
        aside = list(tmp_path.glob("emergency/conflicting-openings/*"))
        assert [b"too early" in one.read_bytes() for one in aside] == [True] * too_early
        for one in aside:
            one.unlink()
        assert shelf.unanchored() == []
        later = shelf.open(PID, READER, "afterwards", chain.now_ms).entry
        assert await shelf.anchor(ledger) == 1
    assert (later.number, chain.log()[-1].access_id) == (4, later.access_id)
    assert shelf.openings() == [first, later]


async def test_a_removed_or_changed_entry_shows(chain: Chain, shelf: EmergencyStore, tmp_path: Path) -> None:
    await kept(chain, shelf)
    for _ in range(3):
        shelf.open(PID, READER, "no quorum", chain.now_ms)
    tables, second = tables_in(tmp_path), encode((b"", 2))
    entry = tables.get(ENTRIES, second)
    tables.delete(ENTRIES, [second])
    with pytest.raises(InvalidInput, match="is broken at number 2"):
        shelf.openings()
    tables.put(ENTRIES, {second: tables.get(ENTRIES, encode((b"", 3)))})
    with pytest.raises(InvalidInput, match="is broken at number 2"):
        shelf.openings()
    tables.put(ENTRIES, {second: entry})
    assert len(shelf.openings()) == 3


async def test_a_capsule_is_kept_only_if_the_chain_knows_its_patient(chain: Chain, shelf: EmergencyStore) -> None:
    """A false summary could hide an allergy: its signature is checked when it comes, when there is a chain to ask."""
    thief = PersonKeys(id16("Berg"), PID, key("thief"), OWNER.box)
    async with house(chain) as ledger:
        with pytest.raises(ProofError, match="is not the key of patient"):
            await shelf.keep(ledger, capsule(chain, owner=thief))
        newer = capsule(chain, made_ms=5, content=b"newer")
        await shelf.keep(ledger, newer)
        with pytest.raises(InvalidInput, match="newer capsule"):
            await shelf.keep(ledger, capsule(chain, made_ms=4))
        await shelf.keep(ledger, newer)
        other = seal_summary(OWNER, id16("Berg"), chain.chain, HOUSE.public, SUMMARY, 1)
        with pytest.raises(InvalidInput, match="for organisation"):
            await shelf.keep(ledger, other)
    assert shelf.open(PID, READER, "reason", chain.now_ms).content == b"newer"
    assert [one.made_ms for one in shelf.kept()] == [5]


async def test_what_is_needed_for_an_opening(chain: Chain, shelf: EmergencyStore) -> None:
    with pytest.raises(Rejected, match="E_NOT_FOUND"):
        shelf.open(PID, READER, "reason", chain.now_ms)
    await kept(chain, shelf)
    with pytest.raises(InvalidInput, match="written reason"):
        shelf.open(PID, READER, "  ", chain.now_ms)
    stranger = PersonKeys(id16("Berg"), id16("nurse"), DOCTOR, OWNER.box)
    with pytest.raises(InvalidInput, match="not from organisation"):
        shelf.open(PID, stranger, "reason", chain.now_ms)
    assert shelf.openings() == []


def test_only_the_house_reads_a_capsule(chain: Chain) -> None:
    data = capsule(chain)
    assert SUMMARY not in data and read_capsule(data).pid == PID
    with pytest.raises(InvalidInput, match="1 to"):
        capsule(chain, content=b"")
    with pytest.raises(InvalidInput, match="1 to"):
        capsule(chain, content=b"x" * (256 * 1024 + 1))
