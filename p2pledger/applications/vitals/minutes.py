"""Store a gateway's minutes on disk, encrypted to the organisation's key, until they are in patients' records.

    N.waiting   the samples received so far for minute N, written before they are acknowledged
    N.minute    the closed minute: its streams and their salt
    N.sent      the signed transaction with its anchor, until the receipt arrives
    N.proof     the proven receipt of that transaction
    anchor      the newest anchor, whose hash goes into the next one
    exports     keyed hashes of the exports that were taken
    topics      the MQTT topics that the gateway has subscribed to

After a crash, every acknowledged sample is still there. An anchor that was on its way is sent again unchanged, and the
chain accepts it only once.
"""

import os
import secrets
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from hashlib import blake2b
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec.structs import astuple

from p2pledger.applications.vitals.collector import Collector, StreamMinute, arrivals
from p2pledger.applications.vitals.samples import Sample, samples_of_observation
from p2pledger.client.encryption import seal_to
from p2pledger.health.vitals import VitalsAnchor, anchor_hash
from p2pledger.home.files import create_private, make_private_folder, put_private, sync_folder
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import exists, glob
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, decode, decode_by_length, encode, prepared
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Millis

MINUTE_BYTES_MAX = 512 * 1024 * 1024
T = TypeVar("T")
_LENGTH = 4
_FIELDS_OF_0_2_0 = 12
"""How many fields a `StreamMinute` had in release 0.2.0."""
_samples = msgspec.msgpack.Encoder()
_read_samples = msgspec.msgpack.Decoder(list[Sample])


class GatewayMinute(Record, frozen=True):
    """One batch of a vitals gateway, about a minute of all streams, which one `VitalsAnchor` commits to."""

    anchor: VitalsAnchor
    salt: Bytes32
    leaves: bytes
    """The leaf hashes of the Merkle tree, 32 bytes each. They remain when streams are removed."""
    streams: tuple[tuple[U64, StreamMinute], ...]
    """The streams that are not in a patient's record yet, each with its position in the tree."""

    @property
    def number(self) -> int:
        return self.anchor.number

    @property
    def hashes(self) -> list[bytes]:
        return [self.leaves[at : at + 32] for at in range(0, len(self.leaves), 32)]


def new_minute(
    gateway: Bytes16, before: VitalsAnchor | None, streams: Sequence[StreamMinute], now_ms: int
) -> GatewayMinute:
    """Build the batch of samples that follows the `VitalsAnchor` `before`, from one or more streams and a fresh salt.

    The chain refuses an anchor from the future. So that one device whose clock is ahead does not hold up all others,
    the anchor's times are capped at `now_ms`. The samples keep their own times.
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
    """Derive the salt of one stream in a batch of samples. It reveals nothing about the other streams' salts."""
    return blake2b(place.to_bytes(8, "big"), key=salt, digest_size=32, person=b"p2pl/vitals/1").digest()


def leaf_of(salt: bytes, stream: StreamMinute) -> bytes:
    """Return the Merkle leaf hash of one stream's batch of samples.

    The fields that were added after release 0.2.0 are hashed only if one of them is set, so older commitments stay
    valid.
    """
    fields = astuple(stream)
    return merkle.leaf_hash(salt + encode(fields if any(fields[_FIELDS_OF_0_2_0:]) else fields[:_FIELDS_OF_0_2_0]))


def decode_any_release(kind: type[T], data: bytes, bytes_max: int = MINUTE_BYTES_MAX) -> T:
    """Decode a value that contains `StreamMinute`s, which release 0.2.0 wrote with fewer fields. Raises InvalidInput.

    Unlike `codec.decode`, this does not demand one spelling. That is safe because `leaf_of` hashes the decoded value.
    """
    if len(data) > bytes_max:
        raise InvalidInput(f"{kind.__name__} of {len(data)} bytes is longer than the limit of {bytes_max}")
    try:
        return msgspec.msgpack.decode(data, type=prepared(kind), dec_hook=decode_by_length)
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError) as error:
        raise InvalidInput(f"not a {kind.__name__}: {error}") from error


class GatewayFolder:
    """The files of one vitals gateway, which hold its batches of samples ("minutes") and their receipts.

    Any process may read completed batches and turn them into records, but only one may collect samples.
    """

    def __init__(self, root: Path, box: BoxKey) -> None:
        """Open the folder, creating it if necessary. Raises ConfigError."""
        make_private_folder(root)
        self._root, self._box = root, box
        if not exists(root / "gateway.id"):
            create_private(root / "gateway.id", secrets.token_hex(16).encode() + b"\n")
        self.gateway = Bytes16(bytes.fromhex((root / "gateway.id").read_text().strip()))
        self._newest = self._last_anchor()

    # Samples of the current minute

    @property
    def _waiting(self) -> Path:
        """The file for incoming samples. It is stale once the minute with the same number exists."""
        return self._root / f"{self._next}.waiting"

    @contextmanager
    def taking(self) -> Iterator[Collector]:
        """Lock the folder for collecting, and provide a collector that holds the waiting samples.

        Raises ConfigError if another process holds the lock.
        """
        with exclusive_lock(self._root / "lock", "it is collecting samples: send them to it, or stop it first"):
            self._newest = self._last_anchor()
            self._cut_off()
            last = self._next - 1
            closed = self.minute(last).streams if last in self.minutes() else ()
            collector = Collector(stream for _, stream in closed)
            for samples in self.noted():
                collector.add(samples, samples[-1].time_ms)  # The time of arrival was not stored.
            yield collector

    def note(self, samples: Sequence[Sample]) -> None:
        """Write samples to disk durably."""
        firsts = [group[0] for group in arrivals(samples)]  # An Observation's first sample holds all of it.
        sealed = seal_to(self._box.public, _samples.encode(firsts))
        with self._waiting.open("ab") as file:
            file.write(len(sealed).to_bytes(_LENGTH, "big") + sealed)
            file.flush()
            os.fsync(file.fileno())

    def noted(self) -> Iterator[list[Sample]]:
        """Yield the samples that were written to disk and are not in a completed batch yet."""
        for sealed in self._entries():
            samples: list[Sample] = []
            for first in _read_samples.decode(self._box.open(sealed)):
                samples += samples_of_observation(first.observation) if first.observation else [first]
            yield samples

    def _entries(self) -> Iterator[bytes]:
        """Yield the complete entries. An entry that a crash truncated was never acknowledged."""
        data = self._waiting.read_bytes() if exists(self._waiting) else b""
        at = 0
        while at + _LENGTH <= len(data):
            end = at + _LENGTH + int.from_bytes(data[at : at + _LENGTH], "big")
            if end > len(data):
                return
            yield data[at + _LENGTH : end]
            at = end

    def _cut_off(self) -> None:
        """Remove an incomplete last entry, before new entries are appended after it."""
        if exists(self._waiting):
            os.truncate(self._waiting, sum(_LENGTH + len(entry) for entry in self._entries()))

    # Sources of samples

    def has_export(self, digest: bytes) -> bool:
        """Return whether a monitor's export file with this SHA-256 digest was imported before."""
        return self._export_name(digest) in self._lines("exports")

    def remember_exports(self, digests: Sequence[bytes]) -> None:
        """Record that the export files with these SHA-256 digests were imported."""
        self._add_lines("exports", [*map(self._export_name, digests)])

    def _export_name(self, digest: bytes) -> str:
        """Return a keyed hash, since the content of a short export could be guessed from a plain one."""
        return blake2b(digest, key=self._box.seed, digest_size=16, person=b"p2pl/exports/1").hexdigest()

    def remember_topic(self, topic: str) -> list[str]:
        """Record that the collector subscribes to this MQTT topic, and return the other topics that it has used."""
        self._add_lines("topics", [topic])
        return [one for one in self._lines("topics") if one != topic]

    def _lines(self, name: str) -> list[str]:
        path = self._root / name
        return path.read_bytes().decode().splitlines() if exists(path) else []

    def _add_lines(self, name: str, lines: Sequence[str]) -> None:
        put_private(self._root / name, "\n".join(dict.fromkeys([*self._lines(name), *lines])).encode())
        sync_folder(self._root)

    # Minutes and anchors

    def keep(self, minute: GatewayMinute) -> None:
        """Store a batch of samples that is new, or from which streams were removed."""
        put_private(self._root / f"{minute.number}.minute", seal_to(self._box.public, encode(minute)))
        sync_folder(self._root)

    def close(self, streams: Sequence[StreamMinute], now_ms: int) -> GatewayMinute:
        """Store these streams as the next batch, and delete the waiting samples that they came from."""
        minute = new_minute(self.gateway, self._newest, streams, now_ms)
        waiting = self._waiting
        self.keep(minute)
        self._newest = minute.anchor
        put_private(self._root / "anchor", encode(minute.anchor))
        waiting.unlink(missing_ok=True)
        return minute

    def _last_anchor(self) -> VitalsAnchor | None:
        """Return the newest anchor. Its own file may lag behind after a crash, or be all that filing has left."""
        file, minutes = self._root / "anchor", self.minutes()
        noted = decode(VitalsAnchor, file.read_bytes(), 256) if exists(file) else None
        if minutes and (noted is None or noted.number < minutes[-1]):
            return self.minute(minutes[-1]).anchor
        return noted

    def minute(self, number: int) -> GatewayMinute:
        """Load a completed batch of samples. Raises InvalidInput if it is missing or damaged."""
        try:
            sealed = (self._root / f"{number}.minute").read_bytes()
        except OSError as error:
            raise InvalidInput(f"the batch of samples for minute {number} cannot be read: {error.strerror}") from error
        return decode_any_release(GatewayMinute, self._box.open(sealed))

    @contextmanager
    def filing(self) -> Iterator[Path]:
        """Lock the folder for turning samples into records, and provide an empty scratch folder for unencrypted
        samples.

        The scratch folder is deleted afterwards, and also beforehand in case a crash left it behind.
        """
        scratch = self._root / "filing"
        with exclusive_lock(self._root / "filing.lock", "it is filing these minutes: wait until it has finished"):
            shutil.rmtree(scratch, ignore_errors=True)
            make_private_folder(scratch)
            try:
                yield scratch
            finally:
                shutil.rmtree(scratch)

    def drop(self, number: int) -> None:
        """Delete a batch of samples whose streams are all in patients' records."""
        (self._root / f"{number}.minute").unlink(missing_ok=True)

    @property
    def _next(self) -> int:
        return 1 if self._newest is None else self._newest.number + 1

    def minutes(self) -> list[int]:
        """Return the numbers of the stored batches of samples, in ascending order."""
        return self._numbers("minute")

    def proven(self) -> list[int]:
        """Return the numbers of the batches of samples that are committed on the chain, in ascending order.

        Batches that are already in patients' records are included.
        """
        return self._numbers("proof")

    def unproven(self) -> list[int]:
        """Return the numbers of the stored batches of samples that are not known to be committed on the chain."""
        done = set(self.proven())
        return [number for number in self.minutes() if number not in done]

    def _numbers(self, kind: str) -> list[int]:
        return sorted(int(path.stem) for path in glob(self._root, f"*.{kind}") if path.stem.isdigit())

    def sent(self, number: int) -> bytes | None:
        """Return the pending signed transaction that commits to a batch of samples, or None."""
        path = self._root / f"{number}.sent"
        return path.read_bytes() if exists(path) else None

    def keep_sent(self, number: int, transaction: bytes) -> None:
        """Store the signed transaction that commits to a batch of samples. Call this before sending the transaction."""
        put_private(self._root / f"{number}.sent", transaction)
        sync_folder(self._root)  # If this transaction arrives, the chain would refuse a newly signed one.

    def proof(self, number: int) -> bytes:
        """Return the proven receipt of the commitment to a batch of samples. Raises InvalidInput if there
        is none yet.
        """
        try:
            return (self._root / f"{number}.proof").read_bytes()
        except OSError as error:
            raise InvalidInput(
                f"the anchor of minute {number} is not on the chain yet, so its samples cannot be proven; try later"
            ) from error

    def keep_proof(self, number: int, evidence: bytes) -> None:
        """Store the proven receipt of the commitment to a batch of samples, and delete the pending transaction."""
        put_private(self._root / f"{number}.proof", evidence)
        sync_folder(self._root)
        (self._root / f"{number}.sent").unlink(missing_ok=True)
