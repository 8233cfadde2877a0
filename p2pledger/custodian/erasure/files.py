"""Work out which files are erased with their documents. Erasure cannot be undone, so in doubt a file stays.

A file that stays is reported, so `files_left` follows every link, however doubtful.
"""

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from p2pledger.health.fhir.attachments import WITH_FILES, FileLinks, file_addresses, file_id
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Rejected
from p2pledger.records.attached_files import records_of_files
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault

_ADDRESS = re.compile(rb"(?:Binary\\?/|urn:uuid:)([\w.-]+)")
"""Finds a file's id in any text, such as a narrative. JSON may escape a slash."""
_DOCUMENTS = WITH_FILES | {"Consent"}
"""The types whose attachments are erased with them."""
_NEED_NO_FILES = frozenset({"AuditEvent", "Binary", "Provenance"})
_ANY = "*"
"""Stands for the files of a document that is lost or damaged."""
_Pieces: TypeAlias = dict[str | None, set[RecordRef]]
"""The copies and versions of a file and of each of its parts, by their ids."""


@dataclass(frozen=True, slots=True)
class DocumentFiles:
    """The files of the records that an erasure concerns."""

    pieces: Mapping[str, _Pieces]
    """The records of each file, by its id."""
    in_use: frozenset[str]
    """The files that a remaining record mentions."""

    @staticmethod
    def of(
        vault: Vault, pids: Sequence[bytes], documents: Collection[RecordRef], erased: Collection[RecordRef]
    ) -> "DocumentFiles":
        """Find the files of `documents`. `pids` has their patient, then her merged identities. Raises StoreError."""
        manifests = [*vault.chart(pids[0])]
        if not (pieces := _pieces(vault, manifests, documents)):
            return DocumentFiles({}, frozenset())
        in_use = {*_mentioned(vault, manifests, erased)}
        for merged in ([*vault.chart(one)] for one in pids[1:]):  # A chart's own file of the same id comes first.
            in_use |= {*_mentioned(vault, merged, ())} - records_of_files(merged).keys()
        return DocumentFiles(pieces, frozenset(in_use))

    def unused(self, kept: Collection[RecordRef]) -> list[RecordRef]:
        """Return the records of the files that nothing needs any more, and of which nothing is `kept`."""
        files = () if _ANY in self.in_use else (self._records(one) for one in self.pieces if one not in self.in_use)
        return [ref for some in files if not any(one in kept for one in some) for ref in some]

    def broken(self, erased: Collection[RecordRef], kept: Collection[RecordRef]) -> dict[str, list[RecordRef]]:
        """Return by id the files that are in use or partly `kept`, but would be incomplete without the `erased`."""
        needed = (x for x in self.pieces if x in self.in_use or any(one in kept for one in self._records(x)))
        lost = {x: [one for one in self.pieces[x].values() if all(ref in erased for ref in one)] for x in needed}
        return {file: [ref for one in some for ref in one] for file, some in lost.items() if some}

    def _records(self, file: str) -> list[RecordRef]:
        return [ref for some in self.pieces[file].values() for ref in some]


def files_left(vault: Vault, manifests: Sequence[Manifest], erased: Collection[RecordRef]) -> set[RecordRef]:
    """Return the remaining records of the files that the `erased` records may point to, or are a part of."""
    if not (holding := records_of_files(manifests)):
        return set()
    files = {file for file, held in holding.items() if any(one in erased for one in held)}
    damaged = dict[bytes, Manifest]()
    for manifest, entry, targets in _entries(manifests):
        if entry.resource_type != "Binary" and manifest.ref(entry.index) in erased:
            files |= (found := {*_mentioned_by(vault, manifest, entry, targets)})
            if _ANY in found:
                damaged[manifest.batch_id] = manifest
    if damaged:  # Such a document may have any file that came with it, or that no other record has.
        files |= records_of_files(damaged.values()).keys() | (holding.keys() - {*_mentioned(vault, manifests, erased)})
    return {ref for file in files for ref in holding.get(file, ()) if ref not in erased}


def files_needed(vault: Vault, manifests: Sequence[Manifest], erased: Collection[RecordRef]) -> set[RecordRef]:
    """Return the records of the files that a remaining record may need."""
    holding = records_of_files(manifests)
    in_use = {*_mentioned(vault, manifests, erased)} if holding else set[str]()
    return {ref for file, held in holding.items() if file in in_use or _ANY in in_use for ref in held}


def _pieces(vault: Vault, manifests: Sequence[Manifest], documents: Collection[RecordRef]) -> dict[str, _Pieces]:
    """Return the files that these documents certainly have. One that is lost or damaged has none."""
    holding, found = records_of_files(manifests), defaultdict[str, _Pieces](dict)
    sources = {one.batch_id: one.sources for one in manifests}
    ids = {one.ref(entry.index): entry.resource_id for one in manifests for entry in one.entries}
    for manifest, entry, targets in _entries(manifests) if holding else ():
        is_wanted = entry.resource_type in _DOCUMENTS and manifest.ref(entry.index) in documents
        if not is_wanted or (data := _read(vault, manifest, entry)) is None:
            continue
        urls = tuple(targets.get(one, one) for one in file_addresses(json.loads(data)))
        links = FileLinks(urls, sources[manifest.batch_id].get(entry.index, ""))
        for file, ref in ((one, held) for one in links.ids for held in holding.get(one, ())):
            if not links.means_another(file, sources[ref.batch_id].get(ref.index, "")):
                found[file].setdefault(ids[ref], set()).add(ref)
    return dict(found)


def _mentioned(vault: Vault, manifests: Sequence[Manifest], erased: Collection[RecordRef]) -> Iterator[str]:
    """Yield the ids of the files that the remaining records mention in any way."""
    for manifest, entry, targets in _entries(manifests):
        if entry.resource_type not in _NEED_NO_FILES and manifest.ref(entry.index) not in erased:
            yield from _mentioned_by(vault, manifest, entry, targets)


def _mentioned_by(vault: Vault, manifest: Manifest, entry: ManifestEntry, targets: Mapping[str, str]) -> Iterator[str]:
    if (data := _read(vault, manifest, entry)) is not None:
        yield from _ids_in(data)
    elif entry.resource_type in _DOCUMENTS:
        yield _ANY
    yield from (file_id(one) for one in targets.values() if one.startswith("Binary/"))


def _ids_in(data: bytes) -> Iterator[str]:
    """Yield the ids of the files that a record mentions. Links are parsed, because a stored id can be any text."""
    for found in _ADDRESS.findall(data):
        yield from (found.decode(), found.decode().rstrip("."))  # A full stop may end the sentence instead of the id.
    for value, _ in objects_in(json.loads(data)):
        addresses = (one for one in (value.get("url"), value.get("reference")) if isinstance(one, str))
        yield from (file_id(one) for one in addresses if "Binary/" in one or one.startswith("urn:uuid:"))


def _entries(manifests: Sequence[Manifest]) -> Iterator[tuple[Manifest, ManifestEntry, Mapping[str, str]]]:
    """Yield each FHIR resource, with the targets of its `urn:` addresses."""
    for manifest in manifests:
        links = manifest.links
        yield from ((manifest, x, links.get(x.index, {})) for x in manifest.entries if x.media_type == FHIR_JSON)


def _read(vault: Vault, manifest: Manifest, entry: ManifestEntry) -> bytes | None:
    try:
        return vault.open_entry(manifest, entry)
    except Rejected:  # It is lost or damaged.
        return None
