"""Detect whether a custodian removed a record's sensitive labels without declaring it.

A new version of a record may have fewer sensitive labels, so that narrower consents give access to it. The custodian
must declare the removed labels in the patient's access log. Every reader of a record gets its proven Merkle leaf, so
comparing the leaves of two versions shows what the log should say.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from p2pledger.client.fresh import fresh_checkpoint
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.health import state_keys
from p2pledger.health.records.batches import RecordBatch, RecordedBatch
from p2pledger.health.records.commitments import RecordLeaf, RecordProof, RecordRef, check_record
from p2pledger.health.records.versions import Version, decode_version
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected
from p2pledger.primitives.json_text import read_json

_FORMAT = "p2pledger/record-proofs/1"
_PROOF_BYTES_MAX = 8 * 1024
CHARACTERS_MAX = 256 * 1024 * 1024
"""The most characters in a file of record proofs, enough for a large export."""

Held = tuple[RecordRef, RecordProof]
"""A record with the proof of its position in its batch's Merkle tree."""


@dataclass(frozen=True, slots=True)
class VersionComparison:
    """The comparison of two versions of a record."""

    earlier: RecordRef
    later: RecordRef
    lost: frozenset[bytes]
    """The sensitive labels that the earlier version has and the later version lacks."""
    unsaid: frozenset[bytes]
    """The removed labels that the custodian did not declare in the patient's access log."""


def dump(held: Sequence[Held]) -> str:
    """Serialise records' Merkle proofs as a file, so that the labels of their versions can be compared later.

    Anybody with access to the patient's log can check the file.
    """
    rows = [{"batch": ref.batch_id.hex(), "proof": encode(proof).hex()} for ref, proof in held]
    return json.dumps({"format": _FORMAT, "records": rows}, indent=1) + "\n"


def load(text: str) -> list[Held]:
    """Parse a file written by `dump`, or the `proofs.json` of a patient's export. Raises InvalidInput."""
    parts = read_json(text, "proofs of records")
    try:
        if parts["format"] == _FORMAT:
            found = [(one["batch"], _bytes(one["proof"])) for one in parts["records"]]
            return [_held(batch, decode(RecordProof, proof, _PROOF_BYTES_MAX)) for batch, proof in found]
        return [one for batch in parts["batches"] for one in _exported(batch)]
    except (KeyError, TypeError, ValueError) as error:
        raise InvalidInput("not a proofs file from 'record get --proofs' or 'record export'") from error


def _exported(batch: Mapping[str, Any]) -> Iterator[Held]:
    size = decode(RecordedBatch, _bytes(batch["value"]), limits.STATE_VALUE_BYTES_MAX).terms.n
    for one in batch["records"]:
        leaf = decode(RecordLeaf, _bytes(one["leaf"]), _PROOF_BYTES_MAX)
        yield _held(batch["batch"], RecordProof(leaf, size, tuple(map(_bytes, one["path"]))))


def _held(batch: str, proof: RecordProof) -> Held:
    return RecordRef(_bytes(batch), proof.leaf.index), proof


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text)


async def compare(ledger: LedgerClient, held: Sequence[Held]) -> list[VersionComparison]:
    """Compare the sensitive labels of each pair of successive versions among these records.

    Only the patient and members may query the chain for this. Raises ProofError if a record is not in its batch, and
    Rejected(E_NOT_FOUND) if the chain does not have the batch.
    """
    await fresh_checkpoint(ledger)  # A version or a log line that an old proof lacks would change the verdict.
    chain = _Chain(ledger)
    histories: dict[tuple[bytes, int], dict[int, Held]] = {}
    for ref, proof in held:
        batch = await chain.batch(ref.batch_id)
        if proof.size != batch.n:
            raise ProofError(f"record {ref}: its batch has {counted(batch.n, 'record')}, the proof says {proof.size}")
        check_record(proof, batch.root)
        version = await chain.version(ref)
        if version is not None:
            histories.setdefault((version.first.batch_id, version.first.index), {})[version.number] = ref, proof
    found = []
    for history in histories.values():
        ordered = [one for _, one in sorted(history.items())]
        for (earlier, before), (later, after) in pairwise(ordered):
            lost = frozenset(before.leaf.labels) - frozenset(after.leaf.labels)
            found.append(
                VersionComparison(earlier, later, lost, lost - await chain.said(earlier, later) if lost else lost)
            )
    return found


class _Chain:
    """Chain queries, with a cache."""

    def __init__(self, ledger: LedgerClient) -> None:
        self._ledger = ledger
        self._batches: dict[bytes, RecordBatch] = {}
        self._said: dict[bytes, dict[bytes, set[bytes]]] = {}
        """The labels declared as removed, by patient and batch root."""

    async def batch(self, batch_id: bytes) -> RecordBatch:
        if batch_id not in self._batches:
            height, data = await self._ledger.state(state_keys.batch(batch_id))
            if data is None:
                raise Rejected(Code.E_NOT_FOUND, f"no batch {batch_id.hex()} on the chain at checkpoint {height}")
            self._batches[batch_id] = decode(RecordedBatch, data, limits.STATE_VALUE_BYTES_MAX).terms
        return self._batches[batch_id]

    async def version(self, ref: RecordRef) -> Version | None:
        _, data = await self._ledger.state(state_keys.version(ref.batch_id, ref.index))
        return None if data is None else decode_version(data)

    async def said(self, earlier: RecordRef, later: RecordRef) -> set[bytes]:
        """Return the labels declared as removed in the versions after `earlier`, up to and including `later`."""
        found, at = set[bytes](), later
        while at != earlier:
            batch = await self.batch(at.batch_id)
            found |= (await self._losses(batch.pid)).get(batch.root, set())
            version = await self.version(at)
            if version is None or version.earlier is None:
                raise ProofError(f"record {earlier} is not a version of {later}")
            at = version.earlier
        return found

    async def _losses(self, pid: bytes) -> dict[bytes, set[bytes]]:
        if pid not in self._said:
            said: dict[bytes, set[bytes]] = {}
            for line in (await self._ledger.log(pid)).lines:
                is_change = line.decision == Code.OK and line.basis == "none" and line.actor == line.organisation
                if is_change:  # a real access that is allowed always has a basis
                    said.setdefault(line.scope_commit, set()).update(line.labels)
            self._said[pid] = said
        return self._said[pid]
