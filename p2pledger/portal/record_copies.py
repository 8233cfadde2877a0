"""Export a patient's records as one encrypted file, each with a Merkle proof that links it to its root on the chain."""

from p2pledger.health.records.commitments import RecordProof
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage

FORMAT = "p2pledger/sealed-copy/1"
COPY_BYTES_MAX = 128 * 1024 * 1024
"""Of the records in one: a phone holds them in memory, sealed and open."""


class CopiedBatch(Record, frozen=True):
    """The manifest and the objects are sealed to the patient."""

    batch_id: Bytes16
    manifest: bytes
    records: tuple[tuple[RecordProof, bytes], ...]


def sealed_copy(vault: Vault, pid: bytes) -> bytes:
    """Of the last version of each record. Raises InvalidInput for none or too many, and what the vault raises."""
    manifests = list(vault.chart(pid))
    lineage, room = Lineage(manifests), COPY_BYTES_MAX
    batches = []
    for manifest in manifests:
        entries = [entry for entry in manifest.entries if lineage.later(manifest.ref(entry.index)) is None]
        room -= sum(entry.size for entry in entries)
        if room < 0:
            raise InvalidInput(f"the records exceed a copy's limit of {COPY_BYTES_MAX} bytes; use 'record handover'")
        if entries:
            prove = manifest.proofs()
            records = tuple((prove(entry.index), vault.store.get(entry.object)) for entry in entries)
            batches.append(CopiedBatch(manifest.batch_id, vault.sealed_manifest(manifest.batch_id), records))
    if not batches:
        raise InvalidInput(f"the vault has no record of patient {pid.hex()}")
    return encode((FORMAT, pid, tuple(batches)))
