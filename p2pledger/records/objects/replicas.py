"""Replicate a custodian's store to other organisations, and read, audit and repair the copies.

A record counts as stored once the configured number of copies, including our own, is durable. Holders that were down
are repaired later. A read tries one copy after another, and if all fail, the error names each one. Every copy is
verified when it is read: a content object by its hash, and a manifest by decrypting it.
"""

import math
import secrets
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from functools import partial

import trio

from p2pledger.moved import names_of
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import (
    Code,
    InvalidInput,
    PeerFault,
    Rejected,
    StoreError,
    Unavailable,
)
from p2pledger.primitives.ids import ChainId, NodeId
from p2pledger.records.objects.objects import ObjectStore, checked, is_content
from p2pledger.records.objects.possession import answer
from p2pledger.records.wire.connection import VaultAddress, VaultConnection, open_vault
from p2pledger.records.wire.custodian_wire import TOO_FEW_COPIES
from p2pledger.records.wire.wire import (
    NAMES_MAX,
    DeleteObject,
    Done,
    EraseCopies,
    GetObject,
    ListNames,
    NamesReply,
    ObjectReply,
    ProofsReply,
    Prove,
    PutObject,
)

_TRY_AGAIN = "the records are not on the chain, so try again when the replicas can be reached"
_PATIENCE_S, _BYTES_PER_S_MIN = 2.0, 1_000_000
"""How long a write that can be replicated later waits for each reply. A gateway's whole request has ten seconds."""
_SKIP_S = 30.0
"""For how long such writes skip a holder that was too slow, so that they do not queue up behind it."""
_FAULTS = (Unavailable, PeerFault, Rejected, StoreError)
Check = Callable[[bytes, bytes], bool]
"""A function that tells whether some bytes are a genuine manifest for a batch id, by trying to decrypt them."""


@dataclass(frozen=True, slots=True)
class ReplicationResult:
    """The result of `Replicas.keep`."""

    copies: int
    """The number of complete, durable copies, including our own."""
    failures: tuple[str, ...]
    """One message for each replica holder that did not receive all objects."""


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of auditing one replica holder."""

    holder: str
    asked: int
    held: int
    missing: tuple[bytes, ...] = ()
    """The objects that the replica holder could not prove it has, because they are lost, withheld or altered."""
    failure: str = ""
    """Why the holder could not be audited at all, if so."""

    @property
    def is_good(self) -> bool:
        return not self.missing and not self.failure


@dataclass(slots=True)
class RepairResult:
    """The result of `Replicas.repair`."""

    restored: int = 0
    """The number of objects restored to our own store."""
    sent: dict[str, int] = field(default_factory=dict)
    """The number of objects sent to each holder, by name."""
    lost: list[bytes] = field(default_factory=list)
    """The wanted objects of which no copy could be obtained."""
    failures: list[str] = field(default_factory=list)


class Replicas:
    """A custodian's own store, together with the holders of its replicas."""

    def __init__(
        self,
        own: ObjectStore,
        holders: Sequence[VaultAddress],
        key: SigningKey,
        chain: ChainId,
        copies: int,
        is_manifest: Check,
    ) -> None:
        """Authenticate to holders with our node key, `key`. Raises InvalidInput if they are too few for `copies`."""
        if not 1 <= copies <= 1 + len(holders):
            raise InvalidInput(
                f"cannot keep {copies} copies of a record with our own store and {len(holders)} replicas: "
                f"the number of copies must be between 1 and {1 + len(holders)}"
            )
        self.own = own
        self.holders = tuple(holders)
        self._key, self._chain, self._copies, self._is_manifest = key, chain, copies, is_manifest
        self.defer: Callable[[Sequence[bytes], Sequence[NodeId]], None] | None = None
        """If set, a blocking function that durably notes batches to send later, and the holders that have them."""
        self._skip_until_s = dict[NodeId, float]()

    async def keep_new(self, names: Sequence[bytes]) -> None:
        """Copy the objects and manifests of batches that are about to be committed.

        With `defer`, our own copy is enough while holders fail. Otherwise this raises like `keep`.
        """
        if self.defer is None:
            await self.keep(names)
            return
        confirmed = list[NodeId]()

        async def at(holder: VaultAddress) -> None:
            if await self._send_promptly(holder, names):
                confirmed.append(holder.node)

        await self._for_each_holder(at)
        if len(confirmed) < len(self.holders):
            for name in names:  # Ours may be the only copy, and its damage may be why the sending failed.
                await self._own_bytes(name)
            await trio.to_thread.run_sync(self.defer, [name for name in names if not is_content(name)], confirmed)

    async def keep(self, names: Sequence[bytes], advice: str = _TRY_AGAIN) -> ReplicationResult:
        """Copy these objects from our own store to every holder that is reachable.

        Raises Unavailable, naming the holders that failed, if fewer than the required number of copies are durable.
        """
        failures: list[str] = []

        async def at(holder: VaultAddress) -> None:
            try:
                async with self._open(holder) as connection:
                    for name in names:
                        await self._send(connection, name)
            except _FAULTS as error:
                failures.append(_reason(holder, error))

        await self._for_each_holder(at)
        copies = 1 + len(self.holders) - len(failures)
        if copies < self._copies:
            reasons = "; ".join(sorted(failures))
            raise Unavailable(f"only {copies} of {self._copies} {TOO_FEW_COPIES}; {advice}: {reasons}")
        return ReplicationResult(copies, tuple(sorted(failures)))

    async def get(self, name: bytes) -> bytes:
        """Read an object from our own store, or else from any holder. Raises Unavailable, listing each failure."""
        try:
            return await self._own_bytes(name)
        except (Rejected, StoreError) as error:
            failures = [f"our own store: {error}"]
        for holder in self.holders:
            try:
                async with self._open(holder) as connection:
                    return self._verified(name, (await connection.ask(GetObject(name), ObjectReply)).data)
            except _FAULTS as error:
                failures.append(_reason(holder, error))
        raise Unavailable(f"{Code.E_UNAVAILABLE.name}: {name.hex()} is not in any store: {'; '.join(failures)}")

    async def restore(self, name: bytes) -> bytes:
        """Read an object like `get`, and write it back to our own store."""
        data = await self.get(name)
        keep = self.own.put if is_content(name) else self.own.replace
        await trio.to_thread.run_sync(keep, name, data)
        return data

    async def delete(self, names: Sequence[bytes]) -> None:
        """Delete these objects from our own store and at all replica holders.

        Raises Unavailable, naming the holders that did not confirm.
        """
        for name in names:
            await trio.to_thread.run_sync(self.own.delete, name)
        failures: list[str] = []

        async def at(holder: VaultAddress) -> None:
            try:
                await self.delete_at(holder, names)
            except _FAULTS as error:
                failures.append(_reason(holder, error))

        await self._for_each_holder(at)
        if failures:
            raise Unavailable(
                f"not all holders confirmed the deletion, so copies may still be there: {'; '.join(sorted(failures))}"
            )

    async def send_order(self, order: EraseCopies) -> list[str]:
        """Send an erasure order to every holder, and return why some have not carried it out."""
        failures: list[str] = []

        async def at(holder: VaultAddress) -> None:
            try:
                async with self._open(holder) as connection:
                    await connection.ask(order, Done)
            except _FAULTS as error:
                failures.append(_reason(holder, error))

        await self._for_each_holder(at)
        return sorted(failures)

    async def audit(self, names: Sequence[bytes], sample: int, unlisted: Sequence[bytes] = ()) -> list[Finding]:
        """Check that our own store and every holder have `sample` objects, chosen at random from `names`.

        `unlisted` are objects that our own store should have but does not list; they are always checked. The expected
        answers are computed from our own copy, or from any other copy if ours is lost.
        """
        certain = unlisted[:NAMES_MAX]
        count = min(sample, len(names), NAMES_MAX - len(certain))
        chosen = sorted([*certain, *secrets.SystemRandom().sample(list(names), count)])
        spoiled = []
        contents: dict[bytes, bytes | None] = {}
        for name in chosen:
            try:
                contents[name] = await self._own_bytes(name)
            except Rejected, StoreError:
                spoiled.append(name)
                contents[name] = await self._from_others(name)
        findings = [Finding("our own store", len(chosen), len(chosen) - len(spoiled), tuple(spoiled))]
        findings += [await self._challenge(holder, contents) for holder in self.holders if chosen]
        return findings

    async def repair(self, wanted: Iterable[bytes]) -> RepairResult:
        """Restore every `wanted` object to our own store and to every holder that is reachable."""
        names, mended = list(dict.fromkeys(wanted)), RepairResult()
        there = []
        for name in names:
            try:
                await self._own_bytes(name)
            except Rejected, StoreError:
                try:
                    await self.restore(name)
                    mended.restored += 1
                except Unavailable:
                    mended.lost.append(name)
                    continue
            there.append(name)
        for holder in self.holders:
            try:
                mended.sent[holder.name] = await self.complete(holder, there)
            except _FAULTS as error:
                mended.failures.append(_reason(holder, error))
        return mended

    async def known(self) -> list[bytes]:
        """List every object that any holder keeps for us, to recover from the loss of our own store.

        The list includes objects that were deleted while a holder was offline. Raises Unavailable if no holder answers.
        """
        found: dict[bytes, None] = {}
        failures = []
        for holder in self.holders:
            try:
                async with self._open(holder) as connection:
                    found |= dict.fromkeys(await _all_names(connection))
            except _FAULTS as error:
                failures.append(_reason(holder, error))
        if self.holders and len(failures) == len(self.holders):
            raise Unavailable(f"no replica could list its copies: {'; '.join(failures)}")
        return sorted(found, key=lambda name: (not is_content(name), name))

    # One holder

    async def complete(self, holder: VaultAddress, names: Sequence[bytes]) -> int:
        """Send a holder the objects that it lacks or has corrupted, and return how many there were."""
        sent = 0
        async with self._open(holder) as connection:
            for start in range(0, len(names), NAMES_MAX):
                some = names[start : start + NAMES_MAX]
                nonce = secrets.token_bytes(32)
                proofs = (await connection.ask(Prove(nonce, tuple(some)), ProofsReply)).proofs
                _check_count(holder, proofs, some)
                for name, proof in zip(some, proofs, strict=True):
                    if proof != answer(nonce, holder.node, name, await self._own_bytes(name)):
                        await self._send(connection, name)
                        sent += 1
        return sent

    async def delete_at(self, holder: VaultAddress, names: Sequence[bytes]) -> None:
        """Delete these objects at one holder."""
        async with self._open(holder) as connection:
            for name in names:
                await connection.ask(DeleteObject(name), Done)

    async def _send_promptly(self, holder: VaultAddress, names: Sequence[bytes]) -> bool:
        """Send objects to a holder unless it stalls, and return whether it has confirmed them all."""
        if trio.current_time() < self._skip_until_s.get(holder.node, -math.inf):
            return False
        with trio.move_on_after(_PATIENCE_S) as waited, suppress(*_FAULTS):
            async with self._open(holder) as connection:
                for name in names:
                    data = await self._own_bytes(name)
                    waited.deadline = trio.current_time() + _PATIENCE_S + len(data) / _BYTES_PER_S_MIN
                    await connection.ask(PutObject(name, data), Done)
            return True
        if waited.cancelled_caught:
            self._skip_until_s[holder.node] = trio.current_time() + _SKIP_S
        return False

    async def _challenge(self, holder: VaultAddress, contents: "dict[bytes, bytes | None]") -> Finding:
        nonce, names = secrets.token_bytes(32), tuple(contents)
        try:
            async with self._open(holder) as connection:
                proofs = (await connection.ask(Prove(nonce, names), ProofsReply)).proofs
            _check_count(holder, proofs, names)
        except _FAULTS as error:
            return Finding(holder.name, len(names), 0, failure=_reason(holder, error))
        missing = tuple(
            name
            for (name, data), proof in zip(contents.items(), proofs, strict=True)
            if data is None or proof != answer(nonce, holder.node, name, data)
        )
        return Finding(holder.name, len(names), len(names) - len(missing), missing)

    async def _send(self, connection: VaultConnection, name: bytes) -> None:
        await connection.ask(PutObject(name, await self._own_bytes(name)), Done)

    async def _own_bytes(self, name: bytes) -> bytes:
        return self._verified(name, await trio.to_thread.run_sync(self.own.get, name))

    async def _from_others(self, name: bytes) -> bytes | None:
        try:
            return await self.get(name)
        except Unavailable:
            return None

    def _verified(self, name: bytes, data: bytes) -> bytes:
        """Return the data after verifying that it belongs to this name. Raises Rejected(E_COMMIT_MISMATCH)."""
        if not is_content(name) and not self._is_manifest(name, data):
            raise Rejected(Code.E_COMMIT_MISMATCH, f"manifest of batch {name.hex()} was changed")
        return checked(name, data)

    def _open(self, holder: VaultAddress) -> AbstractAsyncContextManager[VaultConnection]:
        return open_vault(holder, self._key, self._chain)

    async def _for_each_holder(self, work: Callable[[VaultAddress], Awaitable[None]]) -> None:
        async with trio.open_nursery() as nursery:
            for holder in self.holders:
                nursery.start_soon(partial(work, holder))


async def _all_names(connection: VaultConnection) -> list[bytes]:
    found: list[bytes] = []
    while True:
        page = (await connection.ask(ListNames(found[-1] if found else b""), NamesReply)).names
        found += page
        if len(page) < NAMES_MAX:
            return found


def _check_count(holder: VaultAddress, proofs: Sequence[bytes | None], names: Sequence[bytes]) -> None:
    if len(proofs) != len(names):
        raise PeerFault(
            holder.node,
            f"gave {len(proofs)} proofs for {len(names)} names; it must give one proof of possession per object",
        )


def _reason(holder: VaultAddress, error: Exception) -> str:
    return str(error) if str(holder) in str(error) else f"{holder}: {error}"


__getattr__ = names_of(__name__)
