"""Find the files of the records in a vault, so that what a patient decides about a document holds for its content.

A file is a Binary, which is a record of its own, and a large one has further records for its parts. Only the content of
a document says which Binary it has, so documents are decrypted. That works for batches of every release.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import TypeAlias

from p2pledger.health.fhir.attachments import WITH_FILES, FileLinks, file_addresses, whole_file_id
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault

AttachedFiles: TypeAlias = Mapping[RecordRef, FileLinks]
"""For each record that has files, its links to them. A file need not have arrived yet."""


def attached_files(vault: Vault, manifests: Sequence[Manifest]) -> AttachedFiles:
    """Return the files that any version of a record in a chart points to. Raises StoreError."""
    found = dict[RecordRef, FileLinks]()
    for manifest in manifests:
        links, sources = manifest.links, manifest.sources
        for entry in manifest.entries:
            may_have_files = entry.resource_type in WITH_FILES and entry.media_type == FHIR_JSON
            if may_have_files and (urls := _files_of(vault, manifest, entry, links.get(entry.index, {}))):
                found[manifest.ref(entry.index)] = FileLinks(urls, sources.get(entry.index, ""))
    return found


def _files_of(vault: Vault, manifest: Manifest, entry: ManifestEntry, links: Mapping[str, str]) -> tuple[str, ...]:
    try:
        resource = json.loads(vault.open_entry(manifest, entry))
    except Rejected:  # The record is lost or damaged, so its file may be any that came with it.
        return tuple(f"Binary/{one.resource_id}" for one in manifest.entries if one.resource_type == "Binary")
    return tuple(links.get(one, one) for one in file_addresses(resource))


def records_of_files(manifests: Iterable[Manifest]) -> Mapping[str, Sequence[RecordRef]]:
    """Return, by the id of a file, the records that hold it: all its copies, versions and parts."""
    found = defaultdict[str, list[RecordRef]](list)
    for manifest in manifests:
        for entry in manifest.entries:
            if entry.resource_type == "Binary" and entry.resource_id is not None:
                whole = entry.resource_id if entry.media_type == FHIR_JSON else whole_file_id(entry.resource_id)
                found[whole].append(manifest.ref(entry.index))
    return dict(found)
