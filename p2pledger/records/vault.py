"""A custodian's encrypted records and manifests, on top of any object store.

A batch's manifest is written last, so a batch is either complete or absent. Nothing can be read without the custodian's
or the patient's box key. All calls block, so run them in a thread.
"""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from operator import itemgetter
from pathlib import Path
from threading import Lock

from cachetools import LRUCache

from p2pledger.client.plurals import counted
from p2pledger.health.key_release.policy import RecordOpening
from p2pledger.health.records.commitments import RecordProof, RecordRef, check_commitment
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.batch_index import BatchIndex, IndexSettings
from p2pledger.records.charts_file import ChartsFile
from p2pledger.records.id_rows import IdRows
from p2pledger.records.manifest import (
    Manifest,
    ManifestEntry,
    SealedRecord,
    key_of_manifest,
    key_of_record,
    open_manifest,
    open_record,
)
from p2pledger.records.number_rows import IN_VAULT, ListedNumbers, NumberRows
from p2pledger.records.objects.objects import CorruptObject, DirectoryStore, ObjectStore
from p2pledger.records.version_history import last_versions
from p2pledger.records.withheld import Withheld, WithheldFile

Progress = Callable[[int, int], None]
"""A progress callback that receives the number of items done and the total number."""
_Prove = Callable[[int], RecordProof]
_CACHED_LEAVES_MAX = 50_000


def silent(done: int, total: int) -> None:
    """Ignore progress. This is the default callback."""


class Vault:
    """The encrypted records in one store, with the box key that decrypts them."""

    def __init__(
        self,
        place: Path | ObjectStore,
        reader: BoxKey,
        notes: Path | None = None,
        withheld: Path | Withheld | None = None,
        *,
        index: IndexSettings | None = None,
    ) -> None:
        """Open a vault in a directory or another store. Raises ConfigError if the directory is not private.

        `index` names the tables in which `chart` finds a patient's batches; `custodian.daemon.own_vault` uses the
        home's. `notes` is where earlier releases keep their file `charts`, which is only read. With `notes` alone, the
        index is built in memory, and with neither, each lookup lists the store. `withheld` is the list of the
        records that must not be given to any reader, or its file.
        """
        self.store: ObjectStore = DirectoryStore(place) if isinstance(place, Path) else place
        self._reader = reader
        self._notes, self._settings = notes, index or (None if notes is None else IndexSettings())
        self.withheld_list = WithheldFile(withheld) if isinstance(withheld, Path) else withheld
        self.index = BatchIndex(self.store, self._pid_of, ChartsFile(notes), self._settings)
        self._trees, self._trees_lock = (
            LRUCache[bytes, tuple[bytes, _Prove, int]](_CACHED_LEAVES_MAX, itemgetter(2)),
            Lock(),
        )

    def __repr__(self) -> str:
        return f"Vault({self.store})"

    def over(self, store: ObjectStore) -> "Vault":
        """Return a vault with the same key on another store."""
        return Vault(store, self._reader, withheld=self.withheld_list)

    def can_open(self, batch_id: bytes, sealed: bytes) -> bool:
        """Return whether these bytes are an intact manifest of that batch which our key can decrypt."""
        try:
            open_manifest(sealed, batch_id, self._reader)
        except InvalidInput:
            return False
        return True

    def put_batch(
        self, batch_id: bytes, manifest: bytes, objects: Mapping[bytes, bytes], progress: Progress = silent
    ) -> None:
        """Durably store a batch's encrypted objects and then its manifest.

        Raises Rejected(E_DUP) if the batch exists, or StoreError. Objects left by a crash are unreferenced and are
        reused by the next attempt.
        """
        if self.has_batch(batch_id):
            raise Rejected(Code.E_DUP, f"batch {batch_id.hex()} is in the vault already")
        self.store.put_all(objects, lambda done: progress(done, len(objects)))
        opened = None
        with suppress(InvalidInput):  # It is not encrypted to us, so it is in none of our charts.
            opened = open_manifest(manifest, batch_id, self._reader)
            self.index.add({batch_id: opened.pid})
        self.store.put(batch_id, manifest)
        if opened is not None:
            self.index_numbers(opened)

    def index_numbers(self, changed: Manifest) -> None:
        """Update a patient's listed numbers, if this batch has a Patient resource or had one. Raises StoreError."""
        if self._settings is None or self._settings.tables is None or not any(map(_is_patient, changed.entries)):
            return
        with suppress(Rejected):  # `vault audit` reports a damaged batch.
            chart = self._manifests(changed.pid, self.index.entered_for(changed.pid))
            current = (one for one in last_versions(chart) if _is_patient(one[1]))
            listed = [ListedNumbers.in_vault(json.loads(self.open_entry(*one))) for one in current]
            with self.index.tables.transaction() as rows:
                NumberRows(rows).replace(changed.pid, IN_VAULT, listed)

    def erase_entries(self, manifest: Manifest, indices: Collection[int], sealed_rest: bytes) -> None:
        """Replace a manifest with one that lacks these entries. Raises StoreError.

        The index of ids comes first, because only the old manifest says which of its rows lead to the patient.
        """
        erased = [one for one in manifest.entries if one.index in indices]
        with self.index.tables.transaction() as rows:
            IdRows(rows).disown(erased)
            if any(map(_is_patient, erased)):
                NumberRows(rows).replace(manifest.pid, IN_VAULT, ())
        self.store.replace(manifest.batch_id, sealed_rest)
        self.index_numbers(manifest)

    def drop_batch(self, batch_id: bytes) -> None:
        """Delete a batch's manifest, which makes the batch absent from the vault."""
        dropped = None
        with suppress(Rejected):
            dropped = self.manifest(batch_id)
        self.store.delete(batch_id)
        if dropped is not None:
            self.index_numbers(dropped)

    def listed(self) -> "Vault":
        """Return a vault on the same store that looks up many patients quickly, even without `notes`."""
        return Vault(self.store, self._reader, self._notes, self.withheld_list, index=self._settings or IndexSettings())

    def has_batch(self, batch_id: bytes) -> bool:
        """Return whether the batch is completely stored."""
        return self.store.has(batch_id)

    def batches(self) -> Iterator[bytes]:
        """Yield the ids of all batches in ascending order."""
        return self.store.batches()

    def manifest(self, batch_id: bytes) -> Manifest:
        """Decrypt a batch's manifest. Raises Rejected with E_NOT_FOUND, or E_COMMIT_MISMATCH if it was altered."""
        return self.open_sealed(batch_id, self.sealed_manifest(batch_id))

    def open_sealed(self, batch_id: bytes, sealed: bytes) -> Manifest:
        """Decrypt a manifest from anywhere, such as a backup. Raises Rejected(E_COMMIT_MISMATCH)."""
        try:
            return open_manifest(sealed, batch_id, self._reader)
        except InvalidInput as error:
            raise Rejected(Code.E_COMMIT_MISMATCH, f"manifest of batch {batch_id.hex()}: {error}") from error

    def chart(self, pid: bytes, known: Collection[bytes] = ()) -> Iterator[Manifest]:
        """Yield the manifests of one patient, except those in `known`.

        Raises like `manifest`, StoreError if the index is out of reach, or Unavailable while a service builds it.
        """
        yield from self._manifests(pid, [one for one in self.index.batches_of(pid) if one not in known])

    def chart_version(self, pid: bytes) -> list[bytes]:
        """Return hashes that change whenever a patient's manifests do, without decrypting any. Raises like `chart`."""
        hashes = []
        for batch_id in self.index.batches_of(pid):
            try:
                hashes.append(sha256(self.sealed_manifest(batch_id)))
            except Rejected as error:
                if error.code is not Code.E_NOT_FOUND:
                    raise
        return hashes

    def _manifests(self, pid: bytes, batches: Sequence[bytes]) -> Iterator[Manifest]:
        for batch_id in batches:
            try:
                manifest = self.manifest(batch_id)
            except Rejected as error:
                if error.code is Code.E_NOT_FOUND:  # It is not stored yet, was dropped, or was lost in a restore.
                    continue
                raise
            if manifest.pid == pid:
                yield manifest

    def _pid_of(self, batch_id: bytes) -> bytes:
        return self.manifest(batch_id).pid

    def withheld(self) -> frozenset[str]:
        """Return the records that are withheld because they are more sensitive than their labels say. Raises
        StoreError.
        """
        return frozenset() if self.withheld_list is None else self.withheld_list.read()

    def sealed_manifest(self, batch_id: bytes) -> bytes:
        """Return a manifest as stored, still encrypted. Raises Rejected(E_NOT_FOUND)."""
        return self.store.get(batch_id)

    def manifest_key(self, batch_id: bytes) -> bytes:
        """Return the key that decrypts a manifest but no record. Raises Rejected(E_NOT_FOUND) or InvalidInput."""
        return key_of_manifest(self.sealed_manifest(batch_id), batch_id, self._reader)

    def record_key(self, record: SealedRecord) -> bytes:
        """Return the key that decrypts one record. Raises InvalidInput."""
        return key_of_record(record.object, self._reader)

    def open_record(self, ref: RecordRef, root: bytes | None = None) -> bytes:
        """Decrypt a record and check its commitment. Pass the batch's `root` from the chain to verify that too.

        Raises Rejected with E_NOT_FOUND, E_ERASED, or E_COMMIT_MISMATCH if the object, manifest or root does not match.
        """
        manifest = self.manifest(ref.batch_id)
        entry = manifest.entry(ref.index)
        if root is not None and manifest.root() != root:
            raise Rejected(
                Code.E_COMMIT_MISMATCH, f"record {ref}: its manifest does not lead to the batch's root {root.hex()}"
            )
        return self.open_entry(manifest, entry)

    def open_entry(self, manifest: Manifest, entry: ManifestEntry) -> bytes:
        """Decrypt a record like `open_record`, using a manifest that is already loaded."""
        ref = manifest.ref(entry.index)
        sealed = self._kept(entry.object, f"record {ref}")
        try:
            data = open_record(sealed, ref, manifest, self._reader)
        except InvalidInput as error:
            raise Rejected(Code.E_COMMIT_MISMATCH, f"record {ref}: {error}") from error
        check_commitment(ref, entry.commitment, entry.salt, entry.media_type, data)
        return data

    def ref_of(self, name: bytes, refs: Sequence[RecordRef]) -> RecordRef:
        """Return the record among `refs` whose object or capsule has this name. Raises Rejected(E_NOT_FOUND)."""
        for ref in refs:
            if name in names_of(self.manifest(ref.batch_id).entry(ref.index)):
                return ref
        raise Rejected(
            Code.E_NOT_FOUND, f"object {name.hex()} belongs to none of the {counted(len(refs), 'record')} given"
        )

    def wanted(self) -> list[bytes]:
        """Return the names of all objects that should exist: each manifest, and what each intact manifest lists."""
        found: dict[bytes, None] = {}
        for batch_id in self.batches():
            found[batch_id] = None
            with suppress(Rejected):  # reading or auditing reports an altered manifest
                for entry in self.manifest(batch_id).entries:
                    found |= dict.fromkeys(names_of(entry))
        return list(found)

    def sealed_record(self, ref: RecordRef) -> SealedRecord:
        """Return one encrypted record, like `sealed_records`."""
        (found,) = self.sealed_records([ref])
        return found

    def sealed_records(self, refs: Sequence[RecordRef]) -> tuple[SealedRecord, ...]:
        """Return encrypted records for a reader, in order, each with its capsule and Merkle proof.

        Raises Rejected with E_NOT_FOUND, E_ERASED, E_COMMIT_MISMATCH (altered), E_CAPSULE (validators cannot release
        its key) or E_LABEL (withheld).
        """
        for ref in {str(ref) for ref in refs} & self.withheld():
            raise Rejected(Code.E_LABEL, f"record {ref}: its custodian withholds it because it is sensitive")
        batches = {batch_id: self._with_proofs(batch_id) for batch_id in {ref.batch_id for ref in refs}}
        return tuple(self._sealed(ref, *batches[ref.batch_id]) for ref in refs)

    def _with_proofs(self, batch_id: bytes) -> tuple[Manifest, _Prove]:
        """Read a manifest. Its Merkle tree is built again only if it has changed."""
        manifest = self.manifest(batch_id)
        digest = sha256(encode(manifest))
        with self._trees_lock:
            known = self._trees.get(batch_id)
        if known is None or known[0] != digest:
            known = digest, manifest.proofs(), len(manifest.entries) + len(manifest.erased)
            with self._trees_lock:
                self._trees[batch_id] = known
        return manifest, known[1]

    def _sealed(self, ref: RecordRef, manifest: Manifest, prove: _Prove) -> SealedRecord:
        entry = manifest.entry(ref.index)
        if entry.capsule is None:
            raise Rejected(Code.E_CAPSULE, f"record {ref}: only its custodian and its patient can decrypt it")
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
        """Return the proof and capsule of every record in a batch that has a capsule. Raises like `sealed_records`."""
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
        """Return the proof that a record is in its batch. Raises Rejected with E_NOT_FOUND or E_ERASED."""
        return self.manifest(ref.batch_id).prove(ref.index)

    def _kept(self, name: bytes, what: str) -> bytes:
        """Read an object or capsule, adding the record's name to any Rejected."""
        try:
            return self.store.get(name)
        except CorruptObject as error:
            raise CorruptObject(error.name, error.found, f"{what}: {error.detail}") from error
        except Rejected as error:
            raise Rejected(error.code, f"{what}: {error.detail}") from error


def _is_patient(entry: ManifestEntry) -> bool:
    return entry.resource_type == "Patient"


def names_of(entry: ManifestEntry) -> tuple[bytes, ...]:
    """Return the object names under which a record is stored: its ciphertext's, then its capsule's if it has one."""
    return (entry.object,) if entry.capsule is None else (entry.object, entry.capsule)
