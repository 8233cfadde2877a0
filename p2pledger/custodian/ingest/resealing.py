"""Re-encrypt records as new versions with the same bytes, under new labels or keys. All other metadata is kept."""

import secrets
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from msgspec.structs import replace as replace_entry

from p2pledger.custodian.ingest.reingest import REVISIONS_IN_BATCH
from p2pledger.custodian.ingest.relabelling import Relabelled
from p2pledger.custodian.ingest.seal import (
    Handles,
    IngestContext,
    PreparedBatch,
    Sealed,
    batch_operation,
    compartment_name,
    mark_lasting,
)
from p2pledger.health.records.commitments import SALT_BYTES, RecordRef, commit
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.manifest import (
    JUDGE,
    LASTING,
    HandleName,
    Manifest,
    ManifestEntry,
    copies_of,
    encounter_name,
    link_name,
    reduced_name,
    revision_name,
    seal_manifest,
    source_names,
)
from p2pledger.records.multi_month import last_month, lasting_mark
from p2pledger.records.openings import secret_of
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions
from p2pledger.wallet.keyring import Patient


def with_one_time_secrets(vault: Vault, pid: bytes, but_table: int | None) -> Iterator[Relabelled]:
    """Yield a patient's records that use one-time secrets, whose shares are lost when validators leave.

    Records that were shared under the deposit table `but_table` are skipped.
    """
    for manifest, entry in _one_time(vault, last_versions(vault.chart(pid)), but_table):
        yield Relabelled(manifest, entry, entry.labels)


def earlier_with_one_time_secrets(vault: Vault, pid: bytes, but_table: int | None) -> list[RecordRef]:
    """Return the superseded versions that use one-time secrets and differ in content from their successors.

    These versions are never re-encrypted. `but_table` is as in `with_one_time_secrets`.
    """
    chart = list(vault.chart(pid))
    revised = {(ref.batch_id, ref.index) for one in chart if one.change == "revised" for ref in one.superseded}
    earlier = [(one, entry) for one in chart for entry in one.entries if (one.batch_id, entry.index) in revised]
    return [manifest.ref(entry.index) for manifest, entry in _one_time(vault, earlier, but_table)]


def _one_time(
    vault: Vault, records: Iterable[tuple[Manifest, ManifestEntry]], but_table: int | None
) -> Iterator[tuple[Manifest, ManifestEntry]]:
    tables: dict[bytes, int] = {}
    for manifest, entry in records:
        if entry.capsule is None or manifest.key_epoch != ONE_TIME_EPOCH:
            continue
        if manifest.batch_id not in tables:
            tables[manifest.batch_id] = secret_of(vault.openings(manifest.batch_id)[0])[1]
        if tables[manifest.batch_id] != but_table:
            yield manifest, entry


def with_shares(vault: Vault, pid: bytes) -> Iterator[Relabelled]:
    """Yield all of a patient's records whose keys are released through validators' shares, of either kind."""
    for manifest, entry in last_versions(vault.chart(pid)):
        if entry.capsule is not None:
            yield Relabelled(manifest, entry, entry.labels)


def lasting_into(vault: Vault, pid: bytes, first: int) -> Iterator[Relabelled]:
    """Yield a patient's records that began before the month `first` and lasted into it, but lack the mark for that.

    Without the mark (see `records/multi_month.py`), a consent that excludes a period from that month on does not cover
    them unless it names them.
    """
    marked: dict[bytes, Mapping[int, Mapping[int, bytes]]] = {}
    for manifest, entry in last_versions(vault.chart(pid)):
        if entry.capsule is None or entry.month >= first:
            continue
        if manifest.batch_id not in marked:
            marked[manifest.batch_id] = manifest.lasting
        is_marked = not marked[manifest.batch_id].get(entry.index, {}).keys().isdisjoint((0, first))
        if not is_marked and last_month(entry, partial(vault.open_entry, manifest, entry)) >= first:
            yield Relabelled(manifest, entry, entry.labels)


def prepared_for(origin: IngestContext, people: Iterable[bytes], first: int) -> IngestContext:
    """Return an ingest context that marks these patients' records as if consents excluded a period from `first` on."""
    excluded, months = dict(origin.excluded), dict(origin.excluded_months)
    for pid in people:
        mark = lasting_mark(origin.custodian.handle(pid, "author", LASTING), first)
        excluded[pid] = {*excluded.get(pid, ()), mark}
        months[pid] = {*months.get(pid, ()), (first, first)}
    return replace(origin, excluded=excluded, excluded_months=months)


def reseal_records(
    vault: Vault, found: Sequence[Relabelled], origin: IngestContext, patient: Patient, *, also_less: bool = False
) -> Iterator[PreparedBatch]:
    """Yield batches with new versions of one patient's records, under today's labels.

    No record loses a label unless `also_less` is set.
    """
    alike: dict[tuple[bytes, bool], list[Relabelled]] = defaultdict(list)
    for one in found:
        alike[one.batch.author_org, one.entry.capsule is not None].append(one)
    for (author_org, is_released), some in sorted(alike.items()):
        capsules = origin.capsules if is_released else None
        context = replace(origin, author_org=author_org, capsules=capsules)
        for start in range(0, len(some), REVISIONS_IN_BATCH):
            yield _sealed_anew(vault, some[start : start + REVISIONS_IN_BATCH], context, patient, also_less)


def _sealed_anew(
    vault: Vault, found: Sequence[Relabelled], origin: IngestContext, patient: Patient, also_less: bool
) -> PreparedBatch:
    custodian, handles = origin.custodian, Handles(origin.custodian, patient.pid)
    labelled = [(one, one.labels if also_less else one.joined) for one in found]
    digest = sha256("\n".join(f"{one.ref} {labels}{_about_copy(one)}" for one, labels in labelled).encode())
    batch_id = Bytes16(custodian.derived(b"labels" + patient.pid + digest))
    entries, sources, objects = list[ManifestEntry](), list[str](), dict[bytes, bytes]()
    batches = {
        batch.batch_id: _BatchMetadata.of(batch) for batch in {one.batch.batch_id: one.batch for one in found}.values()
    }
    for index, (one, labels) in enumerate(labelled):
        data, salt = one.reduced or vault.open_entry(one.batch, one.entry), secrets.token_bytes(SALT_BYTES)
        sealed = Sealed.of(data, RecordRef(batch_id, index), origin, patient)
        objects |= sealed.objects
        entry = replace_entry(
            one.entry,
            index=index,
            object=sealed.name,
            salt=salt,
            commitment=commit(salt, one.entry.media_type, data),
            labels=labels,
            compartment=handles.add("compartment", compartment_name(one.entry.resource_class, labels)),
            capsule=sealed.capsule,
        )
        if one.reduced:
            entry = replace_entry(entry, resource_id=reduced_name(one.ref, entry.resource_id), size=len(data))
        before = batches[one.batch.batch_id]
        _name(handles, entry, one, before)
        lasted = entry.month, last_month(entry, partial(bytes, data))
        mark_lasting(handles, index, lasted, origin, before.lasting.get(one.entry.index, ()))
        entries.append(entry)
        sources.append(before.sources.get(one.entry.index, ""))
    for name in (*(JUDGE + judge for judge in origin.judges.names), *source_names(sources)):
        handles.add("author", name)
    manifest = Manifest(
        batch_id=batch_id,
        pid=Bytes16(patient.pid),
        custodian=Bytes16(custodian.organisation),
        author_org=Bytes16(origin.author_org or custodian.organisation),
        entries=tuple(entries),
        handles=tuple(handles.names.values()),
        schema=found[0].batch.schema,
        key_epoch=0 if origin.capsules is None else origin.capsules.key_epoch,
    )
    return PreparedBatch(batch_operation(manifest), manifest, seal_manifest(manifest, custodian, patient), objects)


def _about_copy(one: Relabelled) -> str:
    """Give a reduced copy a batch of its own, because the chain may have an equal one that was erased or lost."""
    return "" if one.reduced is None else secrets.token_hex(16)


@dataclass(frozen=True, slots=True)
class _BatchMetadata:
    """What a batch's manifest records in addition to its entries."""

    names: Mapping[str, HandleName]
    sources: Mapping[int, str]
    lasting: Mapping[int, Mapping[int, bytes]]
    links: Mapping[int, Mapping[str, str]]

    @staticmethod
    def of(batch: Manifest) -> "_BatchMetadata":
        """Extract these facts once, since a manifest can be long."""
        return _BatchMetadata({one.name: one for one in batch.handles}, batch.sources, batch.lasting, batch.links)


def _name(handles: Handles, entry: ManifestEntry, one: Relabelled, before: _BatchMetadata) -> None:
    """Add all handles by which consents could name the previous version."""
    handles.add("class", entry.resource_class)
    for label in entry.labels:
        handles.add("label", label)
    for author in entry.authors:
        handles.add("author", author)
    if entry.encounter is not None:
        handles.add("encounter", encounter_name(entry.encounter))
    if (copies := before.names.get(copies_of(one.entry))) is not None:  # A file may have the handle of its document.
        handles.put(HandleName(copies.handle, copies.kind, copies_of(entry)))
    for address, target in before.links.get(one.entry.index, {}).items():
        if one.reduced is None or f'"{address}"'.encode() in one.reduced:
            handles.add("author", link_name(entry.index, address, target))
    if (earlier := one.earlier_copy if one.reduced else one.ref) is not None:
        revision = revision_name(entry.index, earlier, "revised" if one.reduced else "relabelled")
        handles.put(HandleName(earlier.batch_id, "author", revision))
