"""A custodian's sealed records and their manifests, over any store of objects (`vault/objects.py`).

The manifest of a batch is written last: a batch is there as a whole or not at all. Nothing in it is readable without
the custodian's or the patient's box key. Its calls block; call them in a thread.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from p2pledger.client.plurals import counted
from p2pledger.health.key_release.policy import RecordOpening
from p2pledger.health.records.commitments import RecordProof, RecordRef, check_commitment
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, StoreError
from p2pledger.records.manifest import (
    Manifest,
    ManifestEntry,
    SealedRecord,
    key_of_manifest,
    open_manifest,
    open_record,
)
from p2pledger.vault.objects import DirectoryStore, ObjectStore, Spoiled

Progress = Callable[[int, int], None]
"""Told how many of how many are done."""


def silent(done: int, total: int) -> None:
    """The progress callback of those who do not look."""


_NOTE = re.compile(rb"^([0-9a-f]{32}):([0-9a-f]{32})$", re.MULTILINE)


def _whose(pid: bytes) -> bytes:
    """Says whose a batch is to those who know the patient's pid."""
    return sha256(b"p2pl/chart/1" + pid)[:16]


class Vault:
    """Sealed records in one store, opened with one reader's box key."""

    def __init__(
        self, place: Path | ObjectStore, reader: BoxKey, notes: Path | None = None, withheld: Path | None = None
    ) -> None:
        """In a folder, or in any other store. Raises ConfigError where the folder is not ours alone.

        `notes` is a file of ours that may be lost: whose each batch is, so that `chart` need not open them all.
        `withheld` is one that lists records, as BATCH/INDEX, of which no reader is given anything.
        """
        self.store: ObjectStore = DirectoryStore(place) if isinstance(place, Path) else place
        self._reader = reader
        self._notes = notes
        self._read_notes: tuple[bytes, dict[bytes, bytes]] = b"", {}
        self._withheld = withheld
        self._charts: dict[bytes, list[bytes]] | None = None
        """The batches by whose they are, once somebody asks about many patients."""

    def __repr__(self) -> str:
        return f"Vault({self.store})"

    def over(self, store: ObjectStore) -> "Vault":
        """The same reader's vault in another store."""
        return Vault(store, self._reader, withheld=self._withheld)

    def can_open(self, batch_id: bytes, sealed: bytes) -> bool:
        """Whether these bytes are a manifest of that batch, sealed to this reader, with no byte changed."""
        try:
            open_manifest(sealed, batch_id, self._reader)
        except InvalidInput:
            return False
        return True

    def put_batch(
        self, batch_id: bytes, manifest: bytes, objects: Mapping[bytes, bytes], progress: Progress = silent
    ) -> None:
        """Keep the sealed objects and then the sealed manifest, durable when this returns.

        Raises Rejected(E_DUP) where the batch is there already, StoreError where the store does not take it. What a
        crash leaves of an unfinished batch is unreadable, unreferenced, and taken over by the next attempt.
        """
        if self.has_batch(batch_id):
            raise Rejected(Code.E_DUP, f"batch {batch_id.hex()} is in the vault already")
        self.store.put_all(objects, lambda done: progress(done, len(objects)))
        self.store.put(batch_id, manifest)
        if self._charts is not None:
            self._charts.setdefault(self._note(batch_id, self.manifest(batch_id).pid), []).append(batch_id)

    def drop_batch(self, batch_id: bytes) -> None:
        """Have its manifest no longer, and so nothing of it that could be read."""
        self.store.delete(batch_id)
        for batches in (self._charts or {}).values():
            if batch_id in batches:
                batches.remove(batch_id)

    def listed(self) -> "Vault":
        """The same vault for those who ask about many patients: it looks only once which batches there are.

        After that it knows of those that are kept through it, and of no others. Raises as `manifest` does.
        """
        found = Vault(self.store, self._reader, self._notes, self._withheld)
        noted, charts = self._noted(), dict[bytes, list[bytes]]()
        for one in self.batches():
            whose = noted.get(one) or self._note(one, self.manifest(one).pid)
            charts.setdefault(whose, []).append(one)
        found._charts = charts
        return found

    def has_batch(self, batch_id: bytes) -> bool:
        """Whether the batch is here as a whole."""
        return self.store.has(batch_id)

    def batches(self) -> Iterator[bytes]:
        """The ids of all batches, ascending."""
        return self.store.batches()

    def manifest(self, batch_id: bytes) -> Manifest:
        """What the batch holds. Raises Rejected with E_NOT_FOUND, or E_COMMIT_MISMATCH where the file was changed."""
        sealed = self.sealed_manifest(batch_id)
        try:
            return open_manifest(sealed, batch_id, self._reader)
        except InvalidInput as error:
            raise Rejected(Code.E_COMMIT_MISMATCH, f"manifest of batch {batch_id.hex()}: {error}") from error

    def chart(self, pid: bytes, known: Collection[bytes] = ()) -> Iterator[Manifest]:
        """The batches of one patient but the known ones; raises as `manifest` does."""
        whose = _whose(pid)
        noted = self._noted() if self._charts is None else {}
        for one in self.batches() if self._charts is None else tuple(self._charts.get(whose, ())):
            if one in known or noted.get(one, whose) != whose:
                continue
            manifest = self.manifest(one)
            if self._charts is None and one not in noted:
                self._note(one, manifest.pid)
            if manifest.pid == pid:
                yield manifest

    def withheld(self) -> frozenset[str]:
        """Records that are more sensitive than their leaves say (`relabelling`). Raises StoreError."""
        try:
            return frozenset(() if self._withheld is None else self._withheld.read_text().split())
        except FileNotFoundError:
            return frozenset()
        except OSError as error:
            raise StoreError(f"{self._withheld} cannot be read: {error.strerror}") from error

    def _noted(self) -> dict[bytes, bytes]:
        try:
            lines = b"" if self._notes is None else self._notes.read_bytes()
        except OSError:
            return {}
        if lines != self._read_notes[0]:
            found = {bytes.fromhex(one[1].decode()): bytes.fromhex(one[2].decode()) for one in _NOTE.finditer(lines)}
            self._read_notes = lines, found
        return self._read_notes[1]

    def _note(self, batch_id: bytes, pid: bytes) -> bytes:
        """Whose it is."""
        whose = _whose(pid)
        if self._notes is not None:
            with suppress(OSError), self._notes.open("a") as file:
                file.write(f"{batch_id.hex()}:{whose.hex()}\n")
        return whose

    def sealed_manifest(self, batch_id: bytes) -> bytes:
        """The manifest as it is kept, for the patient to open. Raises Rejected(E_NOT_FOUND)."""
        return self.store.get(batch_id)

    def manifest_key(self, batch_id: bytes) -> bytes:
        """What opens the manifest, and no record. Raises Rejected(E_NOT_FOUND), and InvalidInput for what is none."""
        return key_of_manifest(self.sealed_manifest(batch_id), batch_id, self._reader)

    def open_record(self, ref: RecordRef, root: bytes | None = None) -> bytes:
        """The exact bytes that were committed to; with the batch's `root` from the chain, proven to be.

        Raises Rejected naming the record: E_NOT_FOUND, E_ERASED, or E_COMMIT_MISMATCH where a byte of object, manifest
        or root is not what it was (F-36).
        """
        manifest = self.manifest(ref.batch_id)
        entry = manifest.entry(ref.index)
        if root is not None and manifest.root() != root:
            raise Rejected(
                Code.E_COMMIT_MISMATCH, f"record {ref}: its manifest does not lead to the batch's root {root.hex()}"
            )
        return self.open_entry(manifest, entry)

    def open_entry(self, manifest: Manifest, entry: ManifestEntry) -> bytes:
        """As `open_record`, for whoever has the manifest: it is as long as its batch, and not read for each record."""
        ref = manifest.ref(entry.index)
        sealed = self._kept(entry.object, f"record {ref}")
        try:
            data = open_record(sealed, ref, manifest, self._reader)
        except InvalidInput as error:
            raise Rejected(Code.E_COMMIT_MISMATCH, f"record {ref}: {error}") from error
        check_commitment(ref, entry.commitment, entry.salt, entry.media_type, data)
        return data

    def ref_of(self, name: bytes, refs: Sequence[RecordRef]) -> RecordRef:
        """To which of these records an object or capsule belongs. Raises Rejected(E_NOT_FOUND)."""
        for ref in refs:
            if name in names_of(self.manifest(ref.batch_id).entry(ref.index)):
                return ref
        raise Rejected(Code.E_NOT_FOUND, f"{name.hex()} belongs to none of {counted(len(refs), 'record')}")

    def wanted(self) -> list[bytes]:
        """All that must be there: the manifests, and what those name that are whole."""
        found: dict[bytes, None] = {}
        for batch_id in self.batches():
            found[batch_id] = None
            with suppress(Rejected):  # a changed one is found by whoever reads or audits it
                for entry in self.manifest(batch_id).entries:
                    found |= dict.fromkeys(names_of(entry))
        return list(found)

    def sealed_record(self, ref: RecordRef) -> SealedRecord:
        """As `sealed_records`, of one."""
        (found,) = self.sealed_records([ref])
        return found

    def sealed_records(self, refs: Sequence[RecordRef]) -> tuple[SealedRecord, ...]:
        """What a reader is given of records, in their order, each with its place in the batch's tree.

        Raises Rejected: E_NOT_FOUND, E_ERASED, E_COMMIT_MISMATCH for a changed byte, E_CAPSULE for a record whose key
        no validator has a share of, E_LABEL for one that is withheld.
        """
        for ref in {str(ref) for ref in refs} & self.withheld():
            raise Rejected(Code.E_LABEL, f"record {ref}: its custodian withholds it, for it is sensitive")
        batches = {batch_id: self.manifest(batch_id) for batch_id in {ref.batch_id for ref in refs}}
        proofs = {batch_id: manifest.proofs() for batch_id, manifest in batches.items()}
        return tuple(self._sealed(ref, batches[ref.batch_id], proofs[ref.batch_id]) for ref in refs)

    def _sealed(self, ref: RecordRef, manifest: Manifest, prove: Callable[[int], RecordProof]) -> SealedRecord:
        entry = manifest.entry(ref.index)
        if entry.capsule is None:
            raise Rejected(Code.E_CAPSULE, f"record {ref}: its key is sealed to custodian and patient only")
        return SealedRecord(
            ref=ref,
            object=self._kept(entry.object, f"record {ref}"),
            capsule=self._kept(entry.capsule, f"record {ref}: capsule"),
            key_epoch=manifest.key_epoch,
            proof=prove(ref.index),
            salt=entry.salt,
            media_type=entry.media_type,
        )

    def openings(self, batch_id: bytes) -> tuple[RecordOpening, ...]:
        """What validators are shown of all records of a batch that have capsules; raises as `sealed_records`."""
        manifest = self.manifest(batch_id)
        prove = manifest.proofs()
        return tuple(
            RecordOpening(
                manifest.batch_id,
                prove(entry.index),
                manifest.key_epoch,
                self._kept(entry.capsule, f"record {manifest.ref(entry.index)}: capsule"),
            )
            for entry in manifest.entries
            if entry.capsule is not None
        )

    def prove(self, ref: RecordRef) -> RecordProof:
        """That the record is in its batch; raises Rejected(E_NOT_FOUND, E_ERASED)."""
        return self.manifest(ref.batch_id).prove(ref.index)

    def _kept(self, name: bytes, what: str) -> bytes:
        """An object or capsule; raises Rejected naming the record it belongs to."""
        try:
            return self.store.get(name)
        except Spoiled as error:
            raise Spoiled(error.name, error.found, f"{what}: {error.detail}") from error
        except Rejected as error:
            raise Rejected(error.code, f"{what}: {error.detail}") from error


def names_of(entry: ManifestEntry) -> tuple[bytes, ...]:
    """Under which names what belongs to a record lies, its object first."""
    return (entry.object,) if entry.capsule is None else (entry.object, entry.capsule)
