"""Look up what a patient's chart already holds, so that new records can be labelled in context (see
`seal.IngestContext`).
"""

import json
from collections import UserDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import TypeVar

from p2pledger.health.fhir.inheritance import EarlierRecord, identifiers_of
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.fhir.sensitivity import plain
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault

T = TypeVar("T")


def _of_each_batch(vault: Vault, read: Callable[[Manifest], Iterable[T]]) -> Callable[[bytes], Iterator[T]]:
    """Return a function that applies `read` to each batch of a patient. It caches the last patient's results."""
    found: dict[bytes, dict[bytes, tuple[T, ...]]] = {}

    def of(pid: bytes) -> Iterator[T]:
        if pid not in found:
            found.clear()
        known = found.setdefault(pid, {})
        for manifest in vault.chart(pid, known.keys()):
            known[manifest.batch_id] = tuple(read(manifest))
        return chain.from_iterable(known.values())

    return of


def earlier_records(vault: Vault) -> Callable[[bytes], Iterator[EarlierRecord]]:
    """Return a function that yields a patient's sensitive records by id, for `IngestContext.earlier`."""

    def tell(_: Manifest, entry: ManifestEntry) -> Iterator[EarlierRecord]:
        if entry.resource_id is not None:
            yield entry.resource_type, entry.resource_id, plain(entry.labels)

    return _of_sensitive(vault, tell)


def earlier_identifiers(vault: Vault) -> Callable[[bytes], Iterator[EarlierRecord]]:
    """Return a function that yields a patient's sensitive records by identifier, for `IngestContext.identified`.

    Identifiers are not in the manifest, so this decrypts the records.
    """

    def tell(manifest: Manifest, entry: ManifestEntry) -> Iterator[EarlierRecord]:
        if entry.media_type == FHIR_JSON:
            for name in identifiers_of(json.loads(vault.open_entry(manifest, entry))):
                yield entry.resource_type, name, plain(entry.labels)

    return _of_sensitive(vault, tell)


def _of_sensitive(
    vault: Vault, tell: Callable[[Manifest, ManifestEntry], Iterable[EarlierRecord]]
) -> Callable[[bytes], Iterator[EarlierRecord]]:
    """Return a function that applies `tell` to the latest version of each sensitive record of a patient."""

    def read(manifest: Manifest) -> Iterator[tuple[RecordRef, EarlierRecord | None]]:
        yield from ((superseded, None) for superseded in manifest.superseded)
        for entry in manifest.entries:
            if entry.labels != ("N",):
                yield from ((manifest.ref(entry.index), known) for known in tell(manifest, entry))

    def of(pid: bytes) -> Iterator[EarlierRecord]:
        found = list(batches(pid))
        gone = {(ref.batch_id, ref.index) for ref, known in found if known is None}
        return (known for ref, known in found if known is not None and (ref.batch_id, ref.index) not in gone)

    batches = _of_each_batch(vault, read)
    return of


def earlier_stays(vault: Vault) -> Callable[[bytes], Mapping[str, str]]:
    """Return a function that maps each of a patient's encounters to its parent encounter, for `IngestContext.stays`."""

    def read(manifest: Manifest) -> Iterator[tuple[str, str]]:
        for entry in manifest.entries:
            own, whole = entry.resource_id, entry.encounter
            if entry.resource_type == "Encounter" and own is not None and whole and whole != own:
                yield own, whole

    def read_numbers(manifest: Manifest) -> Iterator[tuple[str, str]]:
        for entry in (one for one in manifest.entries if one.resource_type == "Encounter" and one.fhir_id):
            with suppress(Rejected):  # It is damaged, so records that give its number stay in doubt.
                resource = json.loads(vault.open_entry(manifest, entry))
                yield from ((number, str(entry.fhir_id)) for number in identifiers_of(resource))

    parents, numbers = _of_each_batch(vault, read), _of_each_batch(vault, read_numbers)
    return lambda pid: _Stays(parents(pid), partial(numbers, pid))


class _Stays(UserDict[str, str]):
    """Each visit's parent by its id, and its id by its number. Visits are decrypted only if a number is asked for."""

    def __init__(self, parents: Iterable[tuple[str, str]], numbers: Callable[[], Iterable[tuple[str, str]]]) -> None:
        super().__init__(parents)
        self._numbers = numbers

    def __missing__(self, number: str) -> str:
        if "|" not in number:
            raise KeyError(number)
        ids = {visit for one, visit in self._numbers() if one == number}
        self[number] = ids.pop() if len(ids) == 1 else UNKNOWN
        return self[number]

    def __contains__(self, name: object) -> bool:
        return name in self.data or "|" in str(name)
