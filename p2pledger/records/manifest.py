"""The format of encrypted records and of the manifest that describes a record batch.

Each record is encrypted with its own key, which is encrypted to both the custodian and the patient. The manifest
describes each record and holds the salts, and is encrypted to the same two. The chain sees only roots and handles.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.client.encryption import Algorithm, decrypt, encrypt, new_key, seal_to
from p2pledger.client.plurals import counted
from p2pledger.health.consent.record_versions import explained
from p2pledger.health.fhir.identity import is_server_id
from p2pledger.health.records.commitments import RecordLeaf, RecordProof, RecordRef
from p2pledger.health.records.versions import Change
from p2pledger.health.vocabulary import Month, Schema
from p2pledger.primitives import limits, merkle
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import U64, Bytes16, Bytes32
from p2pledger.wallet.consents import Compartment
from p2pledger.wallet.keyring import Custodian, Patient

_OBJECT_BYTES_MAX = limits.FHIR_RESOURCE_BYTES_MAX + 4096
_MANIFEST_BYTES_MAX = 1024 * limits.FHIR_ENTRIES_MAX
"""An entry is about 350 bytes."""
_REDUCED = re.compile(r"#reduced/1/(?P<batch>[0-9a-f]{32})/(?P<index>[0-9]{1,9})/(?P<id>.*)", re.DOTALL)
LABELLED_BUNDLE = "Labelled/Bundle/1"
"""Stored as an author name if a visit of the batch came in a Bundle with a sensitive label. Bundles are not stored."""
DURING_LOSS = "During/Loss/1"
"""Stored as an author name if the batch was ingested while its chart had a restriction and may have lacked a batch."""


class ManifestEntry(Record, frozen=True):
    """A manifest's description of one record, which only the custodian and the patient can read."""

    index: U64
    object: Bytes32
    """The SHA-256 of the encrypted object, which is its name in the vault."""
    salt: Bytes32
    commitment: Bytes32
    media_type: str
    size: U64
    resource_type: str
    resource_id: str | None
    """The id that identifies the record across ingests: its FHIR id, or a substitute if it has none."""
    clinical_date: str | None
    month: Month
    resource_class: str
    labels: tuple[str, ...]
    compartment: Bytes16
    encounter: str | None
    """The FHIR id of the record's encounter. If there is none: a placeholder from `fhir.origins`, or None in batches of
    release 0.1.0.
    """
    organisations: tuple[str, ...]
    """Ids of the organisations the resource refers to, as the resource writes them."""
    capsule: Bytes32 | None = None
    """The SHA-256 of the key capsule, which is its name in the vault. None if validators cannot release the key."""
    authors: tuple[str, ...] = ()
    """The authors that the resource names, such as `Practitioner/7`."""

    @property
    def fhir_id(self) -> str | None:
        """The resource's FHIR id, or None if it has none."""
        return self.resource_id if self.resource_id is not None and is_server_id(self.resource_id) else None

    @property
    def original(self) -> RecordRef | None:
        """If this is the reduced copy of a stay, the version that it was made from."""
        found = _REDUCED.fullmatch(self.resource_id or "") if self.resource_type == "Encounter" else None
        return None if found is None else RecordRef(Bytes16(bytes.fromhex(found["batch"])), int(found["index"]))

    def as_served(self) -> "ManifestEntry":
        """Return the entry as readers may learn it, so a reduced copy has the id of its original."""
        found = _REDUCED.fullmatch(self.resource_id or "") if self.resource_type == "Encounter" else None
        return self if found is None else replace(self, resource_id=found["id"] or None)


def reduced_name(original: RecordRef, resource_id: str | None) -> str:
    """Return the `resource_id` of a stay's reduced copy. It is no FHIR id, so no ingest takes the copy for the stay."""
    return f"#reduced/1/{original}/{resource_id or ''}"


class SealedRecord(Record, frozen=True):
    """An encrypted record, with everything a reader needs to decrypt and verify it except the key shares."""

    ref: RecordRef
    object: bytes
    """The encrypted object."""
    capsule: bytes
    key_epoch: U64
    """The epoch of the threshold key that the capsule is encrypted to, or 0 for a one-time secret."""
    proof: RecordProof
    salt: Bytes32
    media_type: str


def encounter_name(identifier: str) -> str:
    """Return an encounter's FHIR reference, from which its handle is derived."""
    return f"Encounter/{identifier}"


def label_handle(custodian: Custodian, pid: bytes, label: str) -> bytes:
    """Return a sensitive label's handle. Lower case marks an implied label (see `sensitivity.by_reason`)."""
    handle = custodian.handle(pid, "label", label.upper())
    return handle if label.isupper() else explained(handle)


JUDGE = "SensitiveCodes/"
"""The prefix for the names of the code tables and the program that labelled a batch. They are stored as author names,
so that release 0.1.0 can still read the manifest.
"""


_REVISIONS: Mapping[str, Change] = {"Revises": "revised", "Relabels": "relabelled"}
"""Revisions are also stored as author names: `Revises/INDEX/EARLIER`, with the earlier version's batch id as the
handle.
"""
_REVISION = re.compile(rf"(?P<kind>{'|'.join(_REVISIONS)})/(?P<index>\d+)/(?P<earlier>\d+)")
"""Cannot match a real author's name, which always has exactly one slash."""
_SKIPPED = re.compile(r"Skips/(?P<index>\d+)/\d+/(?P<lost>\d+)")
"""So is each lost version that the chain has between a record and its earlier version: `Skips/INDEX/STEP/LOST`."""
_SOURCE = re.compile(r"From/(?P<first>\d+)-(?P<last>\d+)/(?P<source>.+)", re.DOTALL)
"""Sources are also stored as author names, each giving the source server of a range of indices."""
_LINK = re.compile(r"Refers/(?P<index>\d+)/(?P<address>urn:[^/]+)/(?P<target>.+)", re.DOTALL)
"""So are the targets of references that only a record's Bundle could resolve: `Refers/INDEX/URN/TYPE/NAME`."""


def link_name(index: int, address: str, target: str) -> str:
    """Return the string by which a manifest notes what a `urn:` reference in the record at `index` means."""
    return f"Refers/{index}/{address}/{target}"


def copies_of(entry: ManifestEntry) -> str:
    """Return the name of the extra compartment that all copies of an excluded record share.

    The manifest has a handle for it only if a consent already excluded the record when it was ingested.
    """
    return copies_name(f"{entry.resource_type}/{entry.resource_id or ''}")


def copies_name(reference: str) -> str:
    """Return the string from which the handle for all copies of a resource is derived: `copies/Observation/9`."""
    return f"copies/{reference}"


LASTING = "lasting"
"""The string from which a patient's key for marking multi-month records is derived (see `multi_month.py`)."""
_LASTING = re.compile(rf"{LASTING}/(?P<index>\d+)/(?P<first>\d+)")


def lasting_name(index: int, first: int) -> str:
    """Return the string by which a manifest notes that the record at `index` lasted into an excluded period.

    `first` is the first month of the period that a consent excludes, or 0 for every period.
    """
    return f"{LASTING}/{index}/{first}"


def revision_name(index: int, earlier: RecordRef, change: Change) -> str:
    """Return the string by which a manifest notes that the record at `index` is a new version of `earlier`."""
    return f"{next(name for name, made in _REVISIONS.items() if made == change)}/{index}/{earlier.index}"


def source_names(sources: Sequence[str]) -> Iterator[str]:
    """Yield the strings by which a manifest notes the FHIR server that its records came from.

    There is one string for each range of consecutive records from the same server. Unknown servers are skipped.
    """
    first = 0
    for source, alike in groupby(sources):
        last = first + sum(1 for _ in alike) - 1
        if source:
            yield f"From/{first}-{last}/{source}"
        first = last + 1


class ErasedEntry(Record, frozen=True):
    """What a manifest keeps of an erased record: enough to prove the batch's other records, and nothing else."""

    index: U64
    leaf: Bytes32
    """The hash of the erased record's Merkle leaf. The random salts and keys behind that hash have been destroyed."""


HandleKind: TypeAlias = Literal["class", "label", "compartment", "author", "encounter"]


class HandleName(Record, frozen=True):
    """The readable name of an on-chain handle."""

    handle: Bytes16
    kind: HandleKind
    name: str
    """The readable name: `class` or `class/label+label` for a compartment, `Encounter/ID` for an encounter."""


def skip_names(index: int, lost: Sequence[RecordRef]) -> list[HandleName]:
    """Return the names by which a manifest notes the lost versions before the record at `index`, oldest first."""
    return [HandleName(one.batch_id, "author", f"Skips/{index}/{step}/{one.index}") for step, one in enumerate(lost)]


class Manifest(Record, frozen=True):
    """The description of a record batch, readable only by its custodian and its patient."""

    batch_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    author_org: Bytes16
    entries: Annotated[tuple[ManifestEntry, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)]
    handles: tuple[HandleName, ...]
    schema: Schema
    erased: Annotated[tuple[ErasedEntry, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)] = ()
    key_epoch: U64 = 0
    """The epoch of the threshold key that the capsules are encrypted to, or 0 if none is used."""

    def leaves(self) -> list[RecordLeaf]:
        """Return the Merkle leaves of the records that have not been erased."""
        handles: dict[tuple[str, str], bytes] = {(name.kind, name.name): name.handle for name in self.handles}
        lasting = self.lasting
        return [self._leaf(entry, handles, lasting.get(entry.index, {})) for entry in self.entries]

    def _leaf(
        self, entry: ManifestEntry, handles: Mapping[tuple[str, str], bytes], lasting: Mapping[int, bytes]
    ) -> RecordLeaf:
        authors = sorted({handles["author", name] for name in entry.authors})
        marks = {*lasting.values(), handles.get(("author", copies_of(entry)), entry.compartment)}
        return RecordLeaf(
            entry.index,
            entry.commitment,
            entry.capsule,
            entry.object,
            self.author_org,
            entry.month,
            tuple(sorted({entry.compartment, *marks})),
            resource_class=handles["class", entry.resource_class],
            labels=tuple(sorted(handles["label", label] for label in entry.labels if label != "N")),
            authors=tuple(authors) or (self.author_org,),
            encounter=None if entry.encounter is None else handles["encounter", encounter_name(entry.encounter)],
        )

    def leaf_hashes(self) -> list[bytes]:
        """Return the hashes of all leaves in order, including erased ones."""
        hashes = {leaf.index: merkle.leaf_hash(encode(leaf)) for leaf in self.leaves()}
        hashes |= {entry.index: entry.leaf for entry in self.erased}
        return [hashes[index] for index in sorted(hashes)]

    def root(self) -> bytes:
        """Return the batch's Merkle root, which the chain stores. Erasure does not change it."""
        return merkle.root_of_hashes(self.leaf_hashes())

    def prove(self, index: int) -> RecordProof:
        """Return the proof that a record is in the batch. Raises Rejected like `entry`."""
        self.entry(index)
        hashes = self.leaf_hashes()
        (leaf,) = (leaf for leaf in self.leaves() if leaf.index == index)
        return RecordProof(leaf, len(hashes), merkle.inclusion_path(hashes, index))

    def proofs(self) -> Callable[[int], RecordProof]:
        """Return a function like `prove` that builds the tree only once, for proving many records."""
        tree = merkle.Tree(self.leaf_hashes())
        leaves = {leaf.index: leaf for leaf in self.leaves()}
        return lambda index: RecordProof(leaves[index], tree.size, tree.path(index))

    def entry(self, index: int) -> ManifestEntry:
        """Return the description of the record at `index`. Raises Rejected with E_ERASED or E_NOT_FOUND."""
        if 0 <= index < len(self.entries) and self.entries[index].index == index:  # No earlier record was erased.
            return self.entries[index]
        found = next((entry for entry in self.entries if entry.index == index), None)
        if found is not None:
            return found
        if any(entry.index == index for entry in self.erased):
            raise Rejected(Code.E_ERASED, f"record {self.ref(index)}: it was erased")
        size = len(self.entries) + len(self.erased)
        raise Rejected(
            Code.E_NOT_FOUND, f"record {self.ref(index)}: not found, as its batch has {counted(size, 'record')}"
        )

    def without(self, indices: Collection[int]) -> "Manifest":
        """Return a copy with these records erased: their salts, object names and descriptions are all removed."""
        hashes = self.leaf_hashes()
        gone = [ErasedEntry(entry.index, hashes[entry.index]) for entry in self.entries if entry.index in indices]
        kept = tuple(entry for entry in self.entries if entry.index not in indices)
        named = {("compartment", entry.compartment) for entry in kept}
        said = {("class", entry.resource_class) for entry in kept}
        said |= {("label", label) for entry in kept for label in entry.labels}
        said |= {("author", author) for entry in kept for author in entry.authors}
        said |= {("author", JUDGE + name) for name in self.judges if kept}
        said |= {("author", LABELLED_BUNDLE), ("author", DURING_LOSS)} if kept else set()
        said |= {("author", copies_of(entry)) for entry in kept}
        said |= {
            ("author", lasting_name(index, first))
            for index, marks in self.lasting.items()
            if index not in indices
            for first in marks
        }
        revisions = ((index, ref) for index, ref in self.revisions.items() if index not in indices)
        said |= {("author", revision_name(index, ref, self.change)) for index, ref in revisions}
        skips = (skip_names(index, lost) for index, lost in self.skipped.items() if index not in indices)
        said |= {("author", one.name) for names in skips for one in names}
        said |= {("author", name) for places, _, name in self._sources() if any(one.index in places for one in kept)}
        links = ((index, link) for index, own in self.links.items() if index not in indices for link in own.items())
        said |= {("author", link_name(index, *link)) for index, link in links}
        said |= {("encounter", encounter_name(entry.encounter)) for entry in kept if entry.encounter is not None}
        return replace(
            self,
            entries=kept,
            handles=tuple(
                one for one in self.handles if (one.kind, one.handle) in named or (one.kind, one.name) in said
            ),
            erased=tuple(sorted((*self.erased, *gone), key=lambda entry: entry.index)),
        )

    @property
    def judges(self) -> tuple[str, ...]:
        """The code tables and the program that labelled the records. Empty in batches of release 0.1.0."""
        return tuple(one.name.removeprefix(JUDGE) for one in self.handles if one.name.startswith(JUDGE))

    @property
    def lasting(self) -> Mapping[int, Mapping[int, bytes]]:
        """For each record index, the first months of the excluded periods that the record lasted into.

        A period is excluded by a consent. See `multi_month.py`.
        """
        found: dict[int, dict[int, bytes]] = {}
        for one in self.handles:
            if (name := _LASTING.fullmatch(one.name)) is not None:
                found.setdefault(int(name["index"]), {})[int(name["first"])] = one.handle
        return found

    @property
    def is_during_loss(self) -> bool:
        """Whether the batch was ingested while its chart may have lacked another one."""
        return any(one.name == DURING_LOSS for one in self.handles)

    @property
    def revisions(self) -> Mapping[int, RecordRef]:
        """The previous version of each record that is a new version, by index."""
        named = ((one.handle, _REVISION.fullmatch(one.name)) for one in self.handles)
        return {int(name["index"]): RecordRef(batch, int(name["earlier"])) for batch, name in named if name is not None}

    @property
    def skipped(self) -> Mapping[int, Sequence[RecordRef]]:
        """By index, the versions after the one in `revisions` that the vault had lost, oldest first."""
        found: dict[int, list[RecordRef]] = {}
        for one in self.handles:
            if (name := _SKIPPED.fullmatch(one.name)) is not None:
                found.setdefault(int(name["index"]), []).append(RecordRef(one.handle, int(name["lost"])))
        return found

    @property
    def superseded(self) -> list[RecordRef]:
        """All versions that this batch replaces. A repair can bring back those that were lost."""
        earlier = [*self.revisions.values()]
        return [*earlier, *(ref for lost in self.skipped.values() for ref in lost)] if earlier else []

    @property
    def change(self) -> Change:
        """Why this batch's new versions of records were made: the source revised them, or they were relabelled."""
        names = (_REVISION.fullmatch(one.name) for one in self.handles)
        return next((_REVISIONS[name["kind"]] for name in names if name is not None), "revised")

    @property
    def sources(self) -> Mapping[int, str]:
        """Each record's source server, by index, if known. Empty in batches of release 0.1.0."""
        return {index: source for places, source, _ in self._sources() for index in places}

    @property
    def links(self) -> Mapping[int, Mapping[str, str]]:
        """By record index, the `Type/name` that each `urn:` reference means. Empty in batches up to release 0.3.0."""
        found: dict[int, dict[str, str]] = {}
        for one in self.handles:
            if one.kind == "author" and (link := _LINK.fullmatch(one.name)) is not None:
                found.setdefault(int(link["index"]), {})[link["address"]] = link["target"]
        return found

    def _sources(self) -> Iterator[tuple[range, str, str]]:
        """Yield (indices, source, stored name) for each source."""
        for one in self.handles:
            if one.kind == "author" and (found := _SOURCE.fullmatch(one.name)) is not None:
                yield range(int(found["first"]), int(found["last"]) + 1), found["source"], one.name

    def ref(self, index: int) -> RecordRef:
        return RecordRef(self.batch_id, index)

    def compartments(self, *classes: str) -> tuple[bytes, ...]:
        """Return the sorted handles of all compartments of these classes, including sensitive ones."""
        names = self.handles
        return tuple(sorted(n.handle for n in names if n.kind == "compartment" and n.name.split("/")[0] in classes))


class _Sealed(Record, frozen=True):
    """An encrypted object, with its key encrypted once for each recipient."""

    algorithm: Algorithm
    nonce: Annotated[bytes, Meta(min_length=12, max_length=24)]
    ciphertext: bytes
    keys: Annotated[tuple[bytes, ...], Meta(min_length=1, max_length=4)]
    """Sealed boxes: the custodian's first, then the patient's."""


def _seal(data: bytes, context: bytes, readers: Sequence[bytes], algorithm: Algorithm, key: bytes) -> bytes:
    keys = tuple(seal_to(reader, key) for reader in readers)
    nonce, ciphertext = encrypt(key, data, _bound(context, algorithm, keys), algorithm)
    return encode(_Sealed(algorithm, nonce, ciphertext, keys))


def _bound(context: bytes, algorithm: Algorithm, keys: tuple[bytes, ...]) -> bytes:
    """Return the associated data. It covers the cipher and all recipients' keys, so neither can be altered
    unnoticed.
    """
    return encode((context, algorithm, keys))


def _open(sealed: bytes, context: bytes, reader: BoxKey, bytes_max: int) -> bytes:
    parts = decode(_Sealed, sealed, bytes_max)
    return _decrypted(parts, context, _key_in(parts, reader))


def _key_in(parts: _Sealed, reader: BoxKey) -> bytes:
    for box in parts.keys:
        try:
            return reader.open(box)
        except InvalidInput:
            continue  # encrypted to the other recipient
    raise InvalidInput(f"cannot decrypt the data: it is not sealed to key {reader.public.hex()}")


def _decrypted(parts: _Sealed, context: bytes, key: bytes) -> bytes:
    bound = _bound(context, parts.algorithm, parts.keys)
    return decrypt(key, parts.nonce, parts.ciphertext, bound, parts.algorithm)


def _record_context(ref: RecordRef, pid: bytes, custodian: bytes) -> bytes:
    return encode(("p2pl/record/1", ref, pid, custodian))


def seal_record(
    data: bytes, ref: RecordRef, custodian: Custodian, patient: Patient, key: bytes | None = None
) -> tuple[bytes, bytes]:
    """Encrypt a record to its custodian and patient, and return its object name in the vault and the ciphertext.

    Pass a fresh content `key` if that key also goes into a capsule; otherwise a key is generated. Raises InvalidInput
    for an unusable key.
    """
    context = _record_context(ref, patient.pid, custodian.organisation)
    sealed = _seal(data, context, (custodian.box.public, patient.box), custodian.algorithm, key or new_key())
    return sha256(sealed), sealed


def open_record(sealed: bytes, ref: RecordRef, manifest: Manifest, reader: BoxKey) -> bytes:
    """Decrypt a record. Raises InvalidInput if the key or the record is the wrong one, or if it was altered."""
    return _open(sealed, _record_context(ref, manifest.pid, manifest.custodian), reader, _OBJECT_BYTES_MAX)


def key_of_record(sealed: bytes, reader: BoxKey) -> bytes:
    """Return the content key of an encrypted record, which decrypts nothing else. Raises InvalidInput."""
    return _key_in(decode(_Sealed, sealed, _OBJECT_BYTES_MAX), reader)


def open_with_key(sealed: bytes, ref: RecordRef, pid: bytes, custodian: bytes, key: bytes) -> bytes:
    """Decrypt a record with the content key from its capsule. Raises InvalidInput like `open_record`."""
    return _decrypted(decode(_Sealed, sealed, _OBJECT_BYTES_MAX), _record_context(ref, pid, custodian), key)


_MANIFEST_CONTEXT = b"p2pl/manifest/1"


def seal_manifest(manifest: Manifest, custodian: Custodian, patient: Patient) -> bytes:
    """Encrypt a manifest to its custodian and its patient."""
    readers = (custodian.box.public, patient.box)
    return _seal(encode(manifest), _MANIFEST_CONTEXT + manifest.batch_id, readers, custodian.algorithm, new_key())


def open_manifest(sealed: bytes, batch_id: bytes, reader: BoxKey) -> Manifest:
    """Decrypt a manifest. Raises InvalidInput if the key or the batch is the wrong one, or if it was altered."""
    data = _open(sealed, _MANIFEST_CONTEXT + batch_id, reader, _MANIFEST_BYTES_MAX + 4096)
    return decode(Manifest, data, _MANIFEST_BYTES_MAX)


def key_of_manifest(sealed: bytes, batch_id: bytes, reader: BoxKey) -> bytes:
    """Return the content key of an encrypted manifest, which decrypts nothing else. Raises like `open_manifest`."""
    key = _key_in(decode(_Sealed, sealed, _MANIFEST_BYTES_MAX + 4096), reader)
    open_manifest_with_key(sealed, batch_id, key)  # never return a record's key, which has the same format
    return key


def open_manifest_with_key(sealed: bytes, batch_id: bytes, key: bytes) -> Manifest:
    """Decrypt a manifest with the content key that `key_of_manifest` returned. Raises like `open_manifest`."""
    data = _decrypted(decode(_Sealed, sealed, _MANIFEST_BYTES_MAX + 4096), _MANIFEST_CONTEXT + batch_id, key)
    return decode(Manifest, data, _MANIFEST_BYTES_MAX)


def compartments_of(manifest: Manifest, *classes: str) -> tuple[Compartment, ...]:
    """Return a batch's compartments of these classes (all, if none is given), including sensitive ones.

    Raises InvalidInput if the batch has no record of one of the classes.
    """
    found = [
        Compartment(name.handle, name.name)
        for name in manifest.handles
        if name.kind == "compartment" and (not classes or name.name.split("/")[0] in classes)
    ]
    missing = set(classes) - {str(compartment).split("/")[0] for compartment in found}
    if missing:
        raise InvalidInput(f"batch {manifest.batch_id.hex()} has no record of class {', '.join(sorted(missing))}")
    return tuple(sorted(found, key=lambda compartment: compartment.handle))
