"""The journal in a store that several gateways share, and in a spool."""

from pathlib import Path

import pytest

from p2pledger.chain.transaction import parse
from p2pledger.client.drafts import Draft
from p2pledger.gateway.disclosure.journal.store import Journal, JournalEntry, JournalledReader
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId, Millis, Nonce
from p2pledger.service.database.errors import LockBusy
from tests.unit.gateway.stores import stores_in

pytestmark = pytest.mark.usefixtures("each_database")
ANNA, BEN = SigningKey(b"a" * 32), SigningKey(b"b" * 32)


def entry(who: SigningKey, nonce: int, *, is_shown: bool = True, expires_ms: int = 1) -> JournalEntry:
    operation = IdentitySuspend(Bytes16(bytes(16)))
    draft = Draft.new(ChainId(bytes(32)), AccountKey(who.public), Nonce(nonce), Millis(expires_ms), [operation])
    reader = JournalledReader("https://idp.example", who.public.hex(), is_service=False)
    return JournalEntry(parse(draft.signed(who).transaction().data), is_shown, reader, is_sendable=True)


async def test_all_gateways_see_the_accesses_in_the_order_of_their_nonces(tmp_path: Path) -> None:
    one, other = Journal(stores_in(tmp_path)), Journal(stores_in(tmp_path))
    entries = [entry(ANNA, 7), entry(ANNA, 9, is_shown=False), entry(ANNA, 23)]
    await one.keep(entries[::2])
    await other.keep(entries[1:])
    assert one.waiting() == other.waiting() == entries and (len(one), one.shown) == (3, 2)


async def test_a_sender_removes_only_what_it_has_sent(tmp_path: Path) -> None:
    one, other = Journal(stores_in(tmp_path)), Journal(stores_in(tmp_path))
    await one.keep([entry(ANNA, 23)])
    backlog = await one.backlog()
    await other.keep([entry(ANNA, 7)])
    await backlog.drop(backlog.entries)
    assert one.waiting() == [entry(ANNA, 7)]


async def test_only_one_gateway_sends_at_a_time(tmp_path: Path) -> None:
    async with Journal(stores_in(tmp_path)).turn():
        with pytest.raises(LockBusy):
            async with Journal(stores_in(tmp_path)).turn():
                pass


async def test_nonces_go_on_after_those_that_wait_and_no_others(tmp_path: Path) -> None:
    await Journal(stores_in(tmp_path)).keep([entry(ANNA, 23), entry(ANNA, 7)])
    journal = Journal(stores_in(tmp_path))
    assert [await journal.nonce_after(who.public) for who in (ANNA, BEN)] == [24, 0]
    backlog, replacement = await journal.backlog(), entry(ANNA, 23, expires_ms=2)
    await journal.keep([replacement])
    await backlog.drop(backlog.entries)
    assert await journal.nonce_after(ANNA.public) == 24
    await backlog.drop([replacement])
    assert await journal.nonce_after(ANNA.public) == 0
