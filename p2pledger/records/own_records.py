"""Serve patients their own records from a vault. The records stay encrypted, and no validator is involved."""

from collections.abc import Awaitable, Callable, Iterator

import trio

from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Identity, KeyOwner, decode_identity
from p2pledger.health.identity.guardian_state import Guardianship
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage
from p2pledger.records.wire.patient_wire import OWN_REPLY_BYTES_MAX, FetchOwn, FetchOwnPart, OwnReply, PieceMark

Current = Callable[[bytes], Awaitable[bytes | None]]
"""A function that returns the latest value of a state key from the custodian's own node."""
_FIRST = PieceMark(Bytes16(bytes(16)), 0, 0)


class OwnRecords:
    """The handler for patients' requests for their own records at one custodian."""

    def __init__(self, vault: Vault, current: Current, now_ms: Callable[[], int]) -> None:
        self._vault = vault
        self._current = current
        self._now_ms = now_ms

    async def answer(self, caller: AccountKey, question: FetchOwn) -> OwnReply:
        """Return the next part of the caller's chart.

        Raises Rejected with E_ROLE, E_SUSPENDED, E_DECEASED or E_FROZEN, and the vault's errors.
        """
        pid = (await patient_with_key(caller, self._current, self._now_ms())).did
        wanted = frozenset(question.records) if isinstance(question, FetchOwnPart) else None
        return await trio.to_thread.run_sync(
            own_parts, self._vault, pid, question.start or _FIRST, OWN_REPLY_BYTES_MAX, wanted
        )


async def patient_with_key(caller: AccountKey, current: Current, now_ms: int) -> Identity:
    """Return the patient who may read with this key now. Raises Rejected, as `OwnRecords.answer` describes."""
    owner = await current(state_keys.key_owner(caller))
    found = owner and await current(state_keys.identity(decode(KeyOwner, owner, STATE_VALUE_BYTES_MAX).id))
    identity = decode_identity(found)
    if identity is None or identity.kind != "patient" or identity.key != caller:
        raise Rejected(Code.E_ROLE, "this is not the current key of a patient")
    if identity.is_suspended:
        raise Rejected(Code.E_SUSPENDED, "this patient is suspended")
    if await current(state_keys.deceased(identity.did)) is not None:
        raise Rejected(Code.E_DECEASED, "this patient has died")
    held = await current(state_keys.guardianship(identity.did))
    if held and decode(Guardianship, held, STATE_VALUE_BYTES_MAX).frozen_at(now_ms):
        raise Rejected(Code.E_FROZEN, "guardians have frozen this key")
    return identity


def own_parts(
    vault: Vault,
    pid: bytes,
    start: PieceMark,
    room: int = OWN_REPLY_BYTES_MAX,
    wanted: frozenset[RecordRef] | None = None,
) -> OwnReply:
    """Return up to `room` bytes of a patient's encrypted chart, starting at `start`. This call blocks on I/O.

    `wanted` is None for the whole chart, and otherwise like `FetchOwnPart.records`.
    """
    parts = []
    for mark, data in _pieces(vault, pid, start, wanted):
        parts.append((mark, data[:room]))
        if len(data) > room:
            return OwnReply(tuple(parts), PieceMark(mark.batch_id, mark.piece, mark.offset + room))
        room -= len(data)
    return OwnReply(tuple(parts), None)


def _pieces(
    vault: Vault, pid: bytes, start: PieceMark, wanted: frozenset[RecordRef] | None
) -> Iterator[tuple[PieceMark, bytes]]:
    def rest_of(batch_id: Bytes16, piece: int, data: bytes) -> tuple[PieceMark, bytes]:
        offset = start.offset if (batch_id, piece) == (start.batch_id, start.piece) else 0
        return PieceMark(batch_id, piece, offset), data[offset:]

    manifests = sorted(vault.chart(pid), key=lambda one: one.batch_id)
    lineage = Lineage(manifests)
    for manifest in manifests:
        batch_id = manifest.batch_id
        entries = [entry for entry in manifest.entries if lineage.is_own_latest(manifest.ref(entry.index))]
        if wanted:
            entries = [entry for entry in entries if manifest.ref(entry.index) in wanted]
        if batch_id < start.batch_id or not entries:
            continue
        first = start.piece if batch_id == start.batch_id else 0
        if first == 0 and not wanted:
            yield rest_of(batch_id, 0, vault.sealed_manifest(batch_id))
        if wanted == frozenset():
            yield rest_of(batch_id, 1, encode(tuple(entry.index for entry in entries)))
            continue
        prove = manifest.proofs()
        for entry in entries:
            if entry.index + 1 >= first:
                yield rest_of(batch_id, entry.index + 1, encode((prove(entry.index), vault.store.get(entry.object))))
