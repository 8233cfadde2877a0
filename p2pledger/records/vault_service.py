"""The server and client sides of `FetchRecords`, which delivers the encrypted records of an allowed access.

The custodian does not trust the reader. It builds the reader's share request from its own manifests, and asks its own
node how a validator would answer. Records are therefore served only to the access's reader, within its scope, and while
it is committed and valid. They stay encrypted, and are useless without the validators' shares.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

import trio

from p2pledger.health.key_release.policy import ReleaseRequest
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, Rejected, StoreError
from p2pledger.primitives.ids import AccountKey, ChainId
from p2pledger.records.manifest import Manifest, SealedRecord
from p2pledger.records.objects.objects import CorruptObject, MemoryStore
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.openings import opening_of, portions
from p2pledger.records.vault import Vault, names_of
from p2pledger.records.wire.connection import VaultAddress, open_vault
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.records.wire.wire import MEMBER_FRAME_BYTES_MAX, FetchRecords, RecordsReply
from p2pledger.service.database.errors import StoreUnavailable

Judge = Callable[[ReleaseRequest, AccountKey], Awaitable[Code]]
"""A function that asks the custodian's own node whether it would release shares to this reader now."""
Gather = Callable[[Sequence[RecordRef]], Awaitable[Sequence[SealedRecord]]]
Alarm = Callable[[RecordRef, CorruptObject], None]
"""A callback for a corrupt object in our own store. It is called from a worker thread, once per request."""

REPLY_BYTES_MAX = MEMBER_FRAME_BYTES_MAX - 16_384
"""The size limit for the records in one reply, which leaves room for their keys. The largest possible record fits."""
_FINAL_PAUSES_S = (0.1, 0.2, 0.4, 0.8, 1.6)
"""The delays between retries while the custodian's node has not seen the access yet."""
_NOT_STORED = ("is not in the vault", "is not in any store")
"""How a vault reports a lost file, without and with replicas. A lagging node or an outage has the same codes."""


class RecordService:
    """Serves one custodian's records to the readers that the chain allows."""

    def __init__(self, vault: Vault, replicas: Replicas, judge: Judge, alarm: Alarm) -> None:
        self._alarm = alarm
        self._vault = vault
        self._replicas = replicas
        self._judge = judge

    async def fetch(self, reader: AccountKey, question: FetchRecords) -> RecordsReply:
        """Return as many of the wanted records as fit in one reply.

        Raises Rejected with the code from `may_release`, such as E_ROLE, E_SCOPE, E_EXPIRED or E_REVOKED, and
        Unavailable if no copy of a record is left.
        """
        return await hand_out(reader, question, self._sealed, self._judge)

    async def _sealed(self, refs: Sequence[RecordRef]) -> tuple[SealedRecord, ...]:
        try:
            return await trio.to_thread.run_sync(self._vault.sealed_records, refs)
        except (Rejected, StoreError) as error:
            if isinstance(error, CorruptObject):
                await trio.to_thread.run_sync(self._tell, refs, error)
            if isinstance(error, Rejected) and error.code not in (Code.E_NOT_FOUND, Code.E_COMMIT_MISMATCH):
                raise
            if not self._replicas.holders or isinstance(error, StoreUnavailable):
                raise
            return await self._from_copies(refs)

    def _tell(self, refs: Sequence[RecordRef], spoiled: CorruptObject) -> None:
        self._alarm(self._vault.ref_of(spoiled.name, refs), spoiled)

    async def _from_copies(self, refs: Sequence[RecordRef]) -> tuple[SealedRecord, ...]:
        """Read each object from whichever store or replica still has it. Raises Rejected or Unavailable."""
        gathered = MemoryStore()
        vault = self._vault.over(gathered)
        manifests: dict[bytes, Manifest] = {}
        for ref in refs:
            if ref.batch_id not in manifests:
                gathered.put(ref.batch_id, await self._replicas.get(ref.batch_id))
                manifests[ref.batch_id] = vault.manifest(ref.batch_id)
            for name in names_of(manifests[ref.batch_id].entry(ref.index)):
                gathered.put(name, await self._replicas.get(name))
        return await trio.to_thread.run_sync(vault.sealed_records, refs)


async def hand_out(reader: AccountKey, question: FetchRecords, sealed: Gather, judge: Judge) -> RecordsReply:
    """Check that a reader may fetch the requested records, and return as many as fit in one reply.

    `sealed` loads the encrypted records, and `judge` asks our own node. Raises like `RecordService.fetch`.
    """
    if not set(question.wanted) <= set(question.scope) or len(set(question.wanted)) < len(question.wanted):
        raise Rejected(Code.E_SCOPE, f"the {len(question.wanted)} records must be distinct and in the access's scope")
    records = await sealed(question.wanted)
    openings = [opening_of(record) for record in records]
    for portion in portions(openings):
        asked = tuple(openings[place] for place in portion)
        code = await judge(ReleaseRequest(question.access_id, question.salt, question.scope, asked), reader)
        if code != Code.OK:
            raise Rejected(code, f"access {question.access_id.hex()} does not allow reading these records now")
    return RecordsReply(_fitting(records))


def _fitting(records: Sequence[SealedRecord]) -> tuple[bytes, ...]:
    found: list[bytes] = []
    room = REPLY_BYTES_MAX
    for record in records:
        data = encode(record)
        room -= len(data)
        if found and room < 0:
            break
        found.append(data)
    return tuple(found)


@dataclass(frozen=True, slots=True)
class VaultSource:
    """A reader's client for a custodian's vault service."""

    address: VaultAddress
    reader: SigningKey
    chain: ChainId
    links: VaultConnectionPool | None = None
    """An optional connection pool. Without it, each fetch opens its own connection."""

    async def fetch(
        self, access_id: bytes, salt: bytes, scope: Sequence[RecordRef], wanted: Sequence[RecordRef]
    ) -> tuple[SealedRecord, ...]:
        """Fetch the `wanted` records of a committed access, in order, without verifying them.

        Raises Rejected with the custodian's reason, Unavailable, or PeerFault if other records are returned.
        """
        found: list[SealedRecord] = []
        async with self._asking() as ask:
            while len(found) < len(wanted):
                rest = tuple(wanted[len(found) :])
                question = FetchRecords(access_id, salt, tuple(scope), rest)
                records = await _once_final(partial(ask, question))
                parsed = [_parsed(data, self.address) for data in records.records]
                if tuple(record.ref for record in parsed) != rest[: len(parsed)]:
                    raise PeerFault(self.address.node, "returned other records than were requested")
                found += parsed
        return tuple(found)

    @asynccontextmanager
    async def _asking(self) -> AsyncIterator[Callable[[FetchRecords], Awaitable[RecordsReply]]]:
        links = self.links
        if links is not None:
            yield lambda question: links.ask(self.address, question, RecordsReply, self.reader)
            return
        async with open_vault(self.address, self.reader, self.chain) as connection:
            yield lambda question: connection.ask(question, RecordsReply)


def is_damage(error: Exception) -> bool:
    """Return whether a read has failed because a record's file is lost or altered."""
    is_altered = isinstance(error, Rejected) and error.code is Code.E_COMMIT_MISMATCH
    return is_altered or any(words in str(error) for words in _NOT_STORED)


async def _once_final(ask: Callable[[], Awaitable[RecordsReply]]) -> RecordsReply:
    """Retry on E_NOT_FOUND, because the custodian's node may be a block behind the one that proved the access."""
    for pause_s in _FINAL_PAUSES_S:
        try:
            return await ask()
        except Rejected as error:
            if error.code is not Code.E_NOT_FOUND or is_damage(error):
                raise
        await trio.sleep(pause_s)
    return await ask()


def _parsed(data: bytes, address: VaultAddress) -> SealedRecord:
    try:
        return decode(SealedRecord, data, MEMBER_FRAME_BYTES_MAX)
    except InvalidInput as error:
        raise PeerFault(address.node, str(error)) from error
