"""Sealed records and their manifest: what a custodian keeps, and what it hands to the patient.

A record is encrypted with a key of its own, which is sealed to the custodian and to the patient. The manifest says
what each record is and holds the salts; it is sealed to the same two. The chain sees roots and handles only.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.client.encryption import Algorithm, decrypt, encrypt, new_key, seal_to
from p2pledger.client.plurals import counted
from p2pledger.fhir.identity import is_own
from p2pledger.health.consent.record_versions import explained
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


class ManifestEntry(Record, frozen=True):
    """What one record is, for those who may know."""

    index: U64
    object: Bytes32
    """SHA-256 of the sealed object: its name in the vault."""
    salt: Bytes32
    commitment: Bytes32
    media_type: str
    size: U64
    resource_type: str
    resource_id: str | None
    """By what the record is known again: its FHIR id, or what it has instead (`ingest.Origin.known_by`)."""
    clinical_date: str | None
    month: Month
    resource_class: str
    labels: tuple[str, ...]
    compartment: Bytes16
    encounter: str | None
    """Its id, or what `fhir.origins` says instead; None in batches of release 0.1.0 for what belongs to none."""
    organisations: tuple[str, ...]
    """Ids of the organisations the resource refers to, as the resource writes them."""
    capsule: Bytes32 | None = None
    """SHA-256 of the key capsule: its name in the vault; None where validators hold no share of this key."""
    authors: tuple[str, ...] = ()
    """Who the resource says made it, like `Practitioner/7`."""

    @property
    def fhir_id(self) -> str | None:
        """None where the resource has none."""
        return self.resource_id if self.resource_id is not None and is_own(self.resource_id) else None


class SealedRecord(Record, frozen=True):
    """What a reader needs of one record, beside the shares of its key."""

    ref: RecordRef
    object: bytes
    """The sealed object."""
    capsule: bytes
    key_epoch: U64
    """Of the joint key that the capsule is sealed to; 0: a one-time secret."""
    proof: RecordProof
    salt: Bytes32
    media_type: str


def encounter_name(identifier: str) -> str:
    """What the handle of an encounter is made from, and what FHIR Consents call it."""
    return f"Encounter/{identifier}"


def label_handle(custodian: Custodian, pid: bytes, label: str) -> bytes:
    """The handle of a sensitive label, also of one in small letters (`sensitivity.by_reason`)."""
    handle = custodian.handle(pid, "label", label.upper())
    return handle if label.isupper() else explained(handle)


JUDGE = "SensitiveCodes/"
"""Begins the names of those who judged the labels. They stand among a manifest's authors, because whoever has release
0.1.0 opens this manifest, too."""


_REVISIONS: Mapping[str, Change] = {"Revises": "revised", "Relabels": "relabelled"}
"""Names among the authors, too: `Revises/INDEX/EARLIER`, where the handle is the batch of the earlier version."""
_REVISION = re.compile(rf"(?P<kind>{'|'.join(_REVISIONS)})/(?P<index>\d+)/(?P<earlier>\d+)")
"""An author's own name has one slash, whatever a source calls him."""
_SOURCE = re.compile(r"From/(?P<first>\d+)-(?P<last>\d+)/(?P<source>.+)", re.DOTALL)
"""A name among the authors as well: from where the records of these indices came (`identity.source_of`)."""


def copies_of(entry: ManifestEntry) -> str:
    """What the handle is made from that all copies of an excluded record have as a further compartment.

    It is a handle of the manifest for those records only that a consent excludes when they are taken in.
    """
    return copies_name(f"{entry.resource_type}/{entry.resource_id or ''}")


def copies_name(reference: str) -> str:
    """`copies/Observation/9`."""
    return f"copies/{reference}"


LASTING = "lasting"
"""What the key of the marks of lasting records is made from (`lasting`)."""
_LASTING = re.compile(rf"{LASTING}/(?P<index>\d+)/(?P<first>\d+)")


def lasting_name(index: int, first: int) -> str:
    """What the mark of a record for a time is called that begins with this month; 0: for every time."""
    return f"{LASTING}/{index}/{first}"


def revision_name(index: int, earlier: RecordRef, change: Change) -> str:
    """How a manifest says that its record of this index is a new version."""
    return f"{next(name for name, made in _REVISIONS.items() if made == change)}/{index}/{earlier.index}"


def source_names(sources: Sequence[str]) -> Iterator[str]:
    """How a manifest says from where its records came, in their order; nothing of those of which nobody knows."""
    first = 0
    for source, alike in groupby(sources):
        last = first + sum(1 for _ in alike) - 1
        if source:
            yield f"From/{first}-{last}/{source}"
        first = last + 1


class ErasedEntry(Record, frozen=True):
    """What is left of an erased record: with it the others of the batch still prove, and of it nothing can be told."""

    index: U64
    leaf: Bytes32
    """Hash of its leaf: over hashes of random bytes that nobody has any more."""


HandleKind: TypeAlias = Literal["class", "label", "compartment", "author", "encounter"]


class HandleName(Record, frozen=True):
    """What a handle on the chain stands for."""

    handle: Bytes16
    kind: HandleKind
    name: str
    """For a compartment `class` or `class/label+label`; for an encounter `Encounter/ID`."""


class Manifest(Record, frozen=True):
    """A batch as its custodian and its patient know it."""

    batch_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    author_org: Bytes16
    entries: Annotated[tuple[ManifestEntry, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)]
    handles: tuple[HandleName, ...]
    schema: Schema
    erased: Annotated[tuple[ErasedEntry, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)] = ()
    key_epoch: U64 = 0
    """Of the joint key that the capsules are sealed to; 0 where there are none."""

    def leaves(self) -> list[RecordLeaf]:
        """The leaves of the batch's tree as far as they are known: those of erased records are not."""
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
        """The hashes of all leaves in order; their root stands on the chain."""
        hashes = {leaf.index: merkle.leaf_hash(encode(leaf)) for leaf in self.leaves()}
        hashes |= {entry.index: entry.leaf for entry in self.erased}
        return [hashes[index] for index in sorted(hashes)]

    def root(self) -> bytes:
        """The root of the batch, whatever of it was erased."""
        return merkle.root_of_hashes(self.leaf_hashes())

    def prove(self, index: int) -> RecordProof:
        """That a record is in the batch. Raises Rejected as `entry` does."""
        self.entry(index)
        hashes = self.leaf_hashes()
        (leaf,) = (leaf for leaf in self.leaves() if leaf.index == index)
        return RecordProof(leaf, len(hashes), merkle.inclusion_path(hashes, index))

    def proofs(self) -> Callable[[int], RecordProof]:
        """As `prove`, for many records of one batch."""
        tree = merkle.Tree(self.leaf_hashes())
        leaves = {leaf.index: leaf for leaf in self.leaves()}
        return lambda index: RecordProof(leaves[index], tree.size, tree.path(index))

    def entry(self, index: int) -> ManifestEntry:
        """The record of this index. Raises Rejected with E_ERASED, or E_NOT_FOUND where the batch is shorter."""
        found = next((entry for entry in self.entries if entry.index == index), None)
        if found is not None:
            return found
        if any(entry.index == index for entry in self.erased):
            raise Rejected(Code.E_ERASED, f"record {self.ref(index)}: it was erased")
        size = len(self.entries) + len(self.erased)
        raise Rejected(Code.E_NOT_FOUND, f"record {self.ref(index)}: its batch has {counted(size, 'record')}")

    def without(self, indices: Collection[int]) -> "Manifest":
        """The manifest with these records erased: their salts, keys' places and everything said of them are gone."""
        hashes = self.leaf_hashes()
        gone = [ErasedEntry(entry.index, hashes[entry.index]) for entry in self.entries if entry.index in indices]
        kept = tuple(entry for entry in self.entries if entry.index not in indices)
        named = {("compartment", entry.compartment) for entry in kept}
        said = {("class", entry.resource_class) for entry in kept}
        said |= {("label", label) for entry in kept for label in entry.labels}
        said |= {("author", author) for entry in kept for author in entry.authors}
        said |= {("author", JUDGE + name) for name in self.judges if kept}
        said |= {("author", copies_of(entry)) for entry in kept}
        said |= {
            ("author", lasting_name(index, first))
            for index, marks in self.lasting.items()
            if index not in indices
            for first in marks
        }
        revisions = ((index, ref) for index, ref in self.revisions.items() if index not in indices)
        said |= {("author", revision_name(index, ref, self.change)) for index, ref in revisions}
        said |= {("author", name) for places, _, name in self._sources() if any(one.index in places for one in kept)}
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
        """The tables of sensitive codes, and the program, by which the records were labelled; none of release 0.1.0."""
        return tuple(one.name.removeprefix(JUDGE) for one in self.handles if one.name.startswith(JUDGE))

    @property
    def lasting(self) -> Mapping[int, Mapping[int, bytes]]:
        """By index the marks of records that lasted into an excluded time, each by its first month."""
        found: dict[int, dict[int, bytes]] = {}
        for one in self.handles:
            if (name := _LASTING.fullmatch(one.name)) is not None:
                found.setdefault(int(name["index"]), {})[int(name["first"])] = one.handle
        return found

    @property
    def revisions(self) -> Mapping[int, RecordRef]:
        """By index those records that are new versions, each with the one before it."""
        named = ((one.handle, _REVISION.fullmatch(one.name)) for one in self.handles)
        return {int(name["index"]): RecordRef(batch, int(name["earlier"])) for batch, name in named if name is not None}

    @property
    def change(self) -> Change:
        """What made its new versions."""
        names = (_REVISION.fullmatch(one.name) for one in self.handles)
        return next((_REVISIONS[name["kind"]] for name in names if name is not None), "revised")

    @property
    def sources(self) -> Mapping[int, str]:
        """By index from where records came (`identity.source_of`), if anybody has said so; nothing of release 0.1.0."""
        return {index: source for places, source, _ in self._sources() for index in places}

    def _sources(self) -> Iterator[tuple[range, str, str]]:
        """Indices, their source, and the name that says so."""
        for one in self.handles:
            if one.kind == "author" and (found := _SOURCE.fullmatch(one.name)) is not None:
                yield range(int(found["first"]), int(found["last"]) + 1), found["source"], one.name

    def ref(self, index: int) -> RecordRef:
        return RecordRef(self.batch_id, index)

    def compartments(self, *classes: str) -> tuple[bytes, ...]:
        """The handles of all compartments of these classes, sensitive ones too, ascending."""
        names = self.handles
        return tuple(sorted(n.handle for n in names if n.kind == "compartment" and n.name.split("/")[0] in classes))


class _Sealed(Record, frozen=True):
    """An encrypted object with its key, once for each who may open it."""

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
    """One reader's key cannot be spoiled without the other noticing, and one cipher not be taken for the other."""
    return encode((context, algorithm, keys))


def _open(sealed: bytes, context: bytes, reader: BoxKey, bytes_max: int) -> bytes:
    parts = decode(_Sealed, sealed, bytes_max)
    return _decrypted(parts, context, _key_in(parts, reader))


def _key_in(parts: _Sealed, reader: BoxKey) -> bytes:
    for box in parts.keys:
        try:
            return reader.open(box)
        except InvalidInput:
            continue  # sealed to the other of the two
    raise InvalidInput(f"not sealed to key {reader.public.hex()}")


def _decrypted(parts: _Sealed, context: bytes, key: bytes) -> bytes:
    bound = _bound(context, parts.algorithm, parts.keys)
    return decrypt(key, parts.nonce, parts.ciphertext, bound, parts.algorithm)


def _record_context(ref: RecordRef, pid: bytes, custodian: bytes) -> bytes:
    return encode(("p2pl/record/1", ref, pid, custodian))


def seal_record(
    data: bytes, ref: RecordRef, custodian: Custodian, patient: Patient, key: bytes | None = None
) -> tuple[bytes, bytes]:
    """(name, sealed object) of a record, for its custodian and its patient. Raises InvalidInput for a bad key.

    `key` is a fresh content key that goes into a capsule as well; without it, one is made that nobody else gets.
    """
    context = _record_context(ref, patient.pid, custodian.organisation)
    sealed = _seal(data, context, (custodian.box.public, patient.box), custodian.algorithm, key or new_key())
    return sha256(sealed), sealed


def open_record(sealed: bytes, ref: RecordRef, manifest: Manifest, reader: BoxKey) -> bytes:
    """The bytes of a record; raises InvalidInput for another reader, another record or a changed byte."""
    return _open(sealed, _record_context(ref, manifest.pid, manifest.custodian), reader, _OBJECT_BYTES_MAX)


def open_with_key(sealed: bytes, ref: RecordRef, pid: bytes, custodian: bytes, key: bytes) -> bytes:
    """The bytes of a record, with the content key from its capsule; raises InvalidInput as `open_record` does."""
    return _decrypted(decode(_Sealed, sealed, _OBJECT_BYTES_MAX), _record_context(ref, pid, custodian), key)


_MANIFEST_CONTEXT = b"p2pl/manifest/1"


def seal_manifest(manifest: Manifest, custodian: Custodian, patient: Patient) -> bytes:
    """The manifest for its custodian and its patient."""
    readers = (custodian.box.public, patient.box)
    return _seal(encode(manifest), _MANIFEST_CONTEXT + manifest.batch_id, readers, custodian.algorithm, new_key())


def open_manifest(sealed: bytes, batch_id: bytes, reader: BoxKey) -> Manifest:
    """The manifest of a batch; raises InvalidInput for another reader, another batch or a changed byte."""
    data = _open(sealed, _MANIFEST_CONTEXT + batch_id, reader, _MANIFEST_BYTES_MAX + 4096)
    return decode(Manifest, data, _MANIFEST_BYTES_MAX)


def key_of_manifest(sealed: bytes, batch_id: bytes, reader: BoxKey) -> bytes:
    """The key that opens this sealed manifest and nothing else; raises as `open_manifest` does."""
    key = _key_in(decode(_Sealed, sealed, _MANIFEST_BYTES_MAX + 4096), reader)
    open_manifest_with_key(sealed, batch_id, key)  # records are sealed alike, and their keys must not leave
    return key


def open_manifest_with_key(sealed: bytes, batch_id: bytes, key: bytes) -> Manifest:
    """As `open_manifest`, for whoever was given its key."""
    data = _decrypted(decode(_Sealed, sealed, _MANIFEST_BYTES_MAX + 4096), _MANIFEST_CONTEXT + batch_id, key)
    return decode(Manifest, data, _MANIFEST_BYTES_MAX)


def compartments_of(manifest: Manifest, *classes: str) -> tuple[Compartment, ...]:
    """The compartments of these classes in a batch, sensitive ones too; of all classes where none is named.

    Raises InvalidInput for a class of which the batch has no record.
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
