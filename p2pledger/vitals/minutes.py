"""A gateway's minutes on disk: sealed to the house, until they are in their patients' records.

    N.waiting      what has come for minute N so far, written down before it is confirmed
    N.minute       streams with their salts        N.sent    the signed anchor        N.proof    its receipt, proven
    anchor         the newest anchor: the next one names it

After a crash everything that was confirmed is there, and an anchor that was under way is sent again as it was: the
chain takes it once.
"""

import os
import secrets
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hashlib import blake2b
from pathlib import Path

import msgspec

from p2pledger.client.encryption import seal_to
from p2pledger.health.vitals import VitalsAnchor, anchor_hash
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Millis
from p2pledger.storage.files import create_private, make_private_folder, put_private, sync_folder
from p2pledger.storage.home_lock import exclusive_lock
from p2pledger.vitals.collector import Collector, StreamMinute
from p2pledger.vitals.samples import Sample

MINUTE_BYTES_MAX = 512 * 1024 * 1024
_LENGTH = 4
_samples = msgspec.msgpack.Encoder()
_read_samples = msgspec.msgpack.Decoder(list[Sample])


class GatewayMinute(Record, frozen=True):
    """Everything between two anchors of a gateway."""

    anchor: VitalsAnchor
    salt: Bytes32
    leaves: bytes
    """The tree's leaves, 32 bytes each: they stay when streams are taken out."""
    streams: tuple[tuple[U64, StreamMinute], ...]
    """With their places in the tree; those that are not in a patient's record yet."""

    @property
    def number(self) -> int:
        return self.anchor.number

    @property
    def hashes(self) -> list[bytes]:
        return [self.leaves[at : at + 32] for at in range(0, len(self.leaves), 32)]


def new_minute(
    gateway: Bytes16, before: VitalsAnchor | None, streams: Sequence[StreamMinute], now_ms: int
) -> GatewayMinute:
    """What follows an anchor, at least one stream, with a fresh salt.

    The chain takes no anchor from the future. So that one device whose clock is ahead does not hold up all others, the
    anchor says that it ends now; the samples keep their times.
    """
    salt = secrets.token_bytes(32)
    leaves = [leaf_of(stream_salt(salt, place), one) for place, one in enumerate(streams)]
    anchor = VitalsAnchor(
        gateway=gateway,
        number=1 if before is None else before.number + 1,
        previous=Bytes32(bytes(32)) if before is None else anchor_hash(before),
        root=Bytes32(merkle.root_of_hashes(leaves)),
        streams=len(streams),
        samples=sum(len(one.values) for one in streams),
        missing=sum(one.missing for one in streams),
        first_ms=Millis(min(now_ms, *(one.start_ms for one in streams))),
        last_ms=Millis(min(now_ms, max(one.end_ms for one in streams))),
    )
    return GatewayMinute(anchor, Bytes32(salt), b"".join(leaves), tuple(enumerate(streams)))


def stream_salt(salt: bytes, place: int) -> bytes:
    """Of one stream in a minute; it says nothing of the others'."""
    return blake2b(place.to_bytes(8, "big"), key=salt, digest_size=32, person=b"p2pl/vitals/1").digest()


def leaf_of(salt: bytes, stream: StreamMinute) -> bytes:
    """The leaf hash of one stream's minute."""
    return merkle.leaf_hash(salt + encode(stream))


class GatewayFolder:
    """One gateway's files. Any process may read and file closed minutes; one at a time takes samples in."""

    def __init__(self, root: Path, box: BoxKey) -> None:
        """Makes the folder where there is none; raises ConfigError."""
        make_private_folder(root)
        self._root, self._box = root, box
        if not (root / "gateway.id").exists():
            create_private(root / "gateway.id", secrets.token_hex(16).encode() + b"\n")
        self.gateway = Bytes16(bytes.fromhex((root / "gateway.id").read_text().strip()))
        self._newest = self._last_anchor()

    # Samples of now

    @property
    def _waiting(self) -> Path:
        """Named after the minute that it becomes: once that is there, it is stale."""
        return self._root / f"{self._next}.waiting"

    @contextmanager
    def taking(self) -> Iterator[Collector]:
        """The only process that takes samples in, with a collector that has what waited; raises ConfigError."""
        with exclusive_lock(self._root / "lock", "it takes samples in: send them there"):
            self._newest = self._last_anchor()
            self._cut_off()
            last = self._next - 1
            closed = self.minute(last).streams if last in self.minutes() else ()
            collector = Collector(stream for _, stream in closed)
            for samples in self.noted():
                collector.add(samples, samples[-1].time_ms)
            yield collector

    def note(self, samples: Sequence[Sample]) -> None:
        """Write samples down, durably."""
        sealed = seal_to(self._box.public, _samples.encode(samples))
        with self._waiting.open("ab") as file:
            file.write(len(sealed).to_bytes(_LENGTH, "big") + sealed)
            file.flush()
            os.fsync(file.fileno())

    def noted(self) -> Iterator[list[Sample]]:
        """What was written down and is in no minute."""
        for sealed in self._entries():
            yield _read_samples.decode(self._box.open(sealed))

    def _entries(self) -> Iterator[bytes]:
        """The whole ones: one that a crash has cut off was never confirmed."""
        data = self._waiting.read_bytes() if self._waiting.exists() else b""
        at = 0
        while at + _LENGTH <= len(data):
            end = at + _LENGTH + int.from_bytes(data[at : at + _LENGTH], "big")
            if end > len(data):
                return
            yield data[at + _LENGTH : end]
            at = end

    def _cut_off(self) -> None:
        """Take away what is no whole entry, before others stand behind it."""
        if self._waiting.exists():
            os.truncate(self._waiting, sum(_LENGTH + len(entry) for entry in self._entries()))

    # Minutes and anchors

    def keep(self, minute: GatewayMinute) -> None:
        """A new minute, or one that has lost streams."""
        put_private(self._root / f"{minute.number}.minute", seal_to(self._box.public, encode(minute)))
        sync_folder(self._root)

    def close(self, streams: Sequence[StreamMinute], now_ms: int) -> GatewayMinute:
        """Make a minute of all that was noted."""
        minute = new_minute(self.gateway, self._newest, streams, now_ms)
        waiting = self._waiting
        self.keep(minute)
        self._newest = minute.anchor
        put_private(self._root / "anchor", encode(minute.anchor))
        waiting.unlink(missing_ok=True)
        return minute

    def _last_anchor(self) -> VitalsAnchor | None:
        """Of the newest minute; its own file may lag behind after a crash, or be all that is left."""
        file, minutes = self._root / "anchor", self.minutes()
        noted = decode(VitalsAnchor, file.read_bytes(), 256) if file.exists() else None
        if minutes and (noted is None or noted.number < minutes[-1]):
            return self.minute(minutes[-1]).anchor
        return noted

    def minute(self, number: int) -> GatewayMinute:
        """Raises InvalidInput where it is not there, or damaged."""
        try:
            sealed = (self._root / f"{number}.minute").read_bytes()
        except OSError as error:
            raise InvalidInput(f"minute {number} cannot be read: {error.strerror}") from error
        return decode(GatewayMinute, self._box.open(sealed), MINUTE_BYTES_MAX)

    @contextmanager
    def filing(self) -> Iterator[Path]:
        """An empty folder for samples in the clear, for one process; what a crash has left there goes first."""
        scratch = self._root / "filing"
        with exclusive_lock(self._root / "filing.lock", "it files these minutes"):
            shutil.rmtree(scratch, ignore_errors=True)
            make_private_folder(scratch)
            try:
                yield scratch
            finally:
                shutil.rmtree(scratch)

    def drop(self, number: int) -> None:
        """All its streams are in records."""
        (self._root / f"{number}.minute").unlink(missing_ok=True)

    @property
    def _next(self) -> int:
        return 1 if self._newest is None else self._newest.number + 1

    def minutes(self) -> list[int]:
        """Those that are there, ascending."""
        return self._numbers("minute")

    def proven(self) -> list[int]:
        """Minutes whose anchors are on the chain, filed or not; ascending."""
        return self._numbers("proof")

    def unproven(self) -> list[int]:
        """Minutes whose anchors are not known to be on the chain."""
        done = set(self.proven())
        return [number for number in self.minutes() if number not in done]

    def _numbers(self, kind: str) -> list[int]:
        return sorted(int(path.stem) for path in self._root.glob(f"*.{kind}") if path.stem.isdigit())

    def sent(self, number: int) -> bytes | None:
        """The anchor's transaction, as it was signed first."""
        path = self._root / f"{number}.sent"
        return path.read_bytes() if path.exists() else None

    def keep_sent(self, number: int, transaction: bytes) -> None:
        put_private(self._root / f"{number}.sent", transaction)
        sync_folder(self._root)  # another one would be refused should this one arrive

    def proof(self, number: int) -> bytes:
        """The proven receipt of an anchor; raises InvalidInput where there is none yet."""
        try:
            return (self._root / f"{number}.proof").read_bytes()
        except OSError as error:
            raise InvalidInput(f"the anchor of minute {number} is not on the chain yet") from error

    def keep_proof(self, number: int, evidence: bytes) -> None:
        put_private(self._root / f"{number}.proof", evidence)
        sync_folder(self._root)
        (self._root / f"{number}.sent").unlink(missing_ok=True)
