"""Export a patient's records as one encrypted file, each with a Merkle proof that links it to its root on the chain."""

from p2pledger.health.records.commitments import RecordProof
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage

FORMAT = "p2pledger/sealed-copy/1"
COPY_BYTES_MAX = 128 * 1024 * 1024
"""The largest total size of a copy's records. A phone holds them in memory, both encrypted and decrypted."""


class CopiedBatch(Record, frozen=True):
    """One record batch in a copy. Its manifest and its records are encrypted to the patient."""

    batch_id: Bytes16
    manifest: bytes
    records: tuple[tuple[RecordProof, bytes], ...]


def sealed_copy(vault: Vault, pid: bytes) -> bytes:
    """Return a copy of the latest version of each of a patient's records.

    Raises InvalidInput if there are no records or they are too large. Errors of the vault propagate.
    """
    manifests = list(vault.chart(pid))
    lineage, bytes_left = Lineage(manifests), COPY_BYTES_MAX
    batches = []
    for manifest in manifests:
        entries = [entry for entry in manifest.entries if lineage.is_own_latest(manifest.ref(entry.index))]
        bytes_left -= sum(entry.size for entry in entries)
        if bytes_left < 0:
            raise InvalidInput(f"the records exceed a copy's limit of {COPY_BYTES_MAX} bytes; use 'record handover'")
        if entries:
            prove = manifest.proofs()
            records = tuple((prove(entry.index), vault.store.get(entry.object)) for entry in entries)
            batches.append(CopiedBatch(manifest.batch_id, vault.sealed_manifest(manifest.batch_id), records))
    if not batches:
        raise InvalidInput(f"the vault has no record of patient {pid.hex()}")
    return encode((FORMAT, pid, tuple(batches)))
