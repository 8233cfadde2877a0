"""Salted commitments to records, and the Merkle tree whose root a `RecordBatch` puts on the chain.

The salt prevents anybody from recovering a small, guessable resource from its commitment. Anybody who has the salt and
the bytes can prove that exactly those bytes were committed to.
"""

from collections.abc import Sequence
from hashlib import sha256
from typing import Annotated

from msgspec import Meta

from p2pledger.health.vocabulary import Handle, Month
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected
from p2pledger.primitives.ids import U64, Bytes16, Bytes32


def record_handle(batch_id: Bytes16, index: int) -> Handle:
    """Return the handle by which consents and requests name a single record. It needs no secret to compute."""
    return tagged_hash(Domain.RECORD_HANDLE, encode((batch_id, index)))[:16]


SALT_BYTES = 32
AUTHORS_MAX = 16
"""The most authors that one record can have."""
FHIR_JSON = "application/fhir+json"
MEDIA_TYPES = (
    FHIR_JSON,
    "application/dicom",
    "application/json",
    "application/octet-stream",
    "application/pdf",
    "image/jpeg",
    "image/png",
    "text/csv",
    "text/plain",
    "text/xml",
)
"""The media types that a record may have.

No type is a prefix of another, so two different pairs of type and content never give the same hash input.
"""


class RecordRef(Record, frozen=True):
    """Identifies a record by its batch and its index in the batch."""

    batch_id: Bytes16
    index: U64

    def __str__(self) -> str:
        return f"{self.batch_id.hex()}/{self.index}"


class RecordLeaf(Record, frozen=True):
    """A record's leaf in the Merkle tree of its batch."""

    index: U64
    commitment: Bytes32
    capsule: Bytes32 | None
    """Hash of the key capsule. None if the key is encrypted only to the custodian and the patient."""
    ciphertext: Bytes32
    """SHA-256 of the encrypted object in the vault."""
    author_org: Bytes16
    month: Month
    compartments: Annotated[tuple[Bytes16, ...], Meta(min_length=1, max_length=16)]
    """The handles of the record's compartments, in ascending order."""
    resource_class: Bytes16 | None = None
    """The handle of the record's class. If None, no request that is limited to classes covers the record."""
    labels: Annotated[tuple[Bytes16, ...], Meta(max_length=16)] = ()
    """The handles of the record's sensitive labels, in ascending order."""
    authors: Annotated[tuple[Bytes16, ...], Meta(max_length=AUTHORS_MAX)] = ()
    """The handles of the record's authors, in ascending order, or of its source organisation if it names no author."""
    encounter: Bytes16 | None = None
    """The handle of the encounter in which the record was created."""


class RecordProof(Record, frozen=True):
    """A leaf with the proof that it is in the tree of a batch."""

    leaf: RecordLeaf
    size: U64
    path: tuple[Bytes32, ...]


def commit(salt: bytes, media_type: str, data: bytes) -> bytes:
    """Return SHA-256("p2pl/c1" ‖ salt ‖ media type ‖ exact bytes). Raises InvalidInput for an unlisted media type."""
    assert len(salt) == SALT_BYTES, f"a salt of {len(salt)} bytes"
    if media_type not in MEDIA_TYPES:
        raise InvalidInput(f"media type {media_type!r} is not supported; use one of {', '.join(MEDIA_TYPES)}")
    return sha256(Domain.RECORD_COMMITMENT.value + salt + media_type.encode() + data).digest()


def check_commitment(ref: RecordRef, commitment: bytes, salt: bytes, media_type: str, data: bytes) -> None:
    """Check that these bytes match the record's commitment. Raises Rejected(E_COMMIT_MISMATCH)."""
    if commit(salt, media_type, data) != commitment:
        raise Rejected(
            Code.E_COMMIT_MISMATCH, f"record {ref}: {len(data)} bytes do not match commitment {commitment.hex()}"
        )


def scope_commit(salt: bytes, records: Sequence[RecordRef]) -> bytes:
    """Return the salted commitment to a list of records, independent of their order (docs/records.md, R1)."""
    assert len(salt) == SALT_BYTES, f"a salt of {len(salt)} bytes"
    return sha256(salt + encode(tuple(sorted((ref.batch_id, ref.index) for ref in records)))).digest()


def record_root(leaves: Sequence[RecordLeaf]) -> bytes:
    """Return the Merkle root (RFC 9162) of the leaves, in the given order."""
    return merkle.root([encode(leaf) for leaf in leaves])


def prove_record(leaves: Sequence[RecordLeaf], index: int) -> RecordProof:
    """Return the inclusion proof for one record."""
    hashes = [merkle.leaf_hash(encode(leaf)) for leaf in leaves]
    return RecordProof(leaves[index], len(leaves), merkle.inclusion_path(hashes, index))


def check_record(proof: RecordProof, root: bytes) -> RecordLeaf:
    """Verify that the leaf is in the batch with this root, and return it. Raises ProofError."""
    leaf = proof.leaf
    found = merkle.root_from_path(merkle.leaf_hash(encode(leaf)), leaf.index, proof.size, proof.path)
    if found != root:
        raise ProofError(f"record {leaf.index} is not in the batch with root {root.hex()}")
    return leaf
