"""Find the patients of the organisation's own vault by name and date of birth.

The index is built from the vault's Patient resources and lives only in memory. It merely proposes candidates: what is
shown is read from the vault again, so an erased or corrected name never appears.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import trio

from p2pledger.custodian.patients.name_search import search_words, unspaced_name
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions

_REFRESH_S = 5.0
"""How long a search waits for new batches to be indexed."""
_BATCHES_AT_ONCE = 64
_SHOWN = ("resourceType", "name", "birthDate", "gender")


def begins(wanted: frozenset[str], words: frozenset[str]) -> bool:
    """Return whether each wanted word starts a name or the date of birth."""
    return all(any(word.startswith(start) for word in words) for start in wanted)


def identifies(wanted: frozenset[str], words: frozenset[str]) -> bool:
    """Match like `begins`, but require a whole name, or a part of one with the whole date of birth.

    In an emergency nearly every chart could be opened, so two letters or a year would list strangers.
    """
    return begins(wanted, words) and bool(wanted & words) and not all(one[0].isdigit() for one in wanted)


@dataclass(frozen=True, slots=True)
class NameCandidates:
    """The patients who may match a search."""

    pids: list[bytes]
    is_complete: bool
    """False if part of the vault is not indexed yet, or cannot be read."""


class PatientNames:
    """An in-memory index of the patients' names in one vault. Its methods raise StoreError."""

    def __init__(self, vault: Vault) -> None:
        self._vault = vault
        self._feed = vault.index.feed()
        self._words: dict[bytes, frozenset[str]] = {}
        self._refreshing = trio.Lock()

    async def refresh(self) -> bool:
        """Index the batches that are new. Return whether all of them could be read."""
        async with self._refreshing:
            new, is_complete = await trio.to_thread.run_sync(self._feed.unread), True
            for start in range(0, len(new), _BATCHES_AT_ONCE):
                is_complete &= await trio.to_thread.run_sync(self._index, new[start : start + _BATCHES_AT_ONCE])
            return is_complete

    async def candidates(
        self, wanted: frozenset[str], matches: Callable[[frozenset[str], frozenset[str]], bool] = begins
    ) -> NameCandidates:
        """Return the patients whose names and date of birth match the wanted words."""
        is_complete = False
        with trio.move_on_after(_REFRESH_S):
            is_complete = await self.refresh()
        known = self._words.copy()
        pids = await trio.to_thread.run_sync(lambda: [pid for pid, words in known.items() if matches(wanted, words)])
        return NameCandidates(pids, is_complete)

    async def describe(self, pid: bytes, wanted: frozenset[str] = frozenset()) -> dict[str, Any] | None:
        """Return a patient's name, date of birth and gender as a FHIR Patient, if they match the wanted words."""

        def read() -> dict[str, Any] | None:
            withheld = self._vault.withheld()
            for manifest, entry in last_versions(self._vault.chart(pid)):
                if _is_searchable(entry) and str(manifest.ref(entry.index)) not in withheld:
                    patient = self._open(manifest, entry)
                    if begins(wanted, _words_of(patient)):
                        return patient
            return None

        return await trio.to_thread.run_sync(read)

    async def has_resource(self, pid: bytes) -> bool:
        """Return whether the vault has a patient's Patient resource, whatever its labels."""
        entries = (entry for manifest in self._vault.chart(pid) for entry in manifest.entries)
        return await trio.to_thread.run_sync(lambda: any(one.resource_type == "Patient" for one in entries))

    async def has_records(self, pid: bytes) -> bool:
        """Return whether the vault has any record of a patient."""
        return await trio.to_thread.run_sync(lambda: next(self._vault.chart(pid), None) is not None)

    def _index(self, batches: list[bytes]) -> bool:
        """Index these batches, and return whether none of them is damaged."""
        is_complete = True
        for batch_id in batches:
            try:
                manifest = self._vault.manifest(batch_id)
                for entry in filter(_is_searchable, manifest.entries):
                    earlier = self._words.get(manifest.pid, frozenset())
                    self._words[manifest.pid] = earlier | _words_of(self._open(manifest, entry))
            except Rejected:  # It stays unread, and is tried again. One that was only announced hides nobody.
                is_complete &= not self._vault.has_batch(batch_id)
            else:
                self._feed.mark_read(batch_id)
        return is_complete

    def _open(self, manifest: Manifest, entry: ManifestEntry) -> dict[str, Any]:
        resource = json.loads(self._vault.open_entry(manifest, entry))
        return {key: resource[key] for key in _SHOWN if key in resource}


def _is_searchable(entry: ManifestEntry) -> bool:
    """Return whether this is a Patient resource without a sensitive label, such as that of a protected identity."""
    return entry.resource_type == "Patient" and set(entry.labels) <= {"N"}


def _words_of(patient: Mapping[str, Any]) -> frozenset[str]:
    return search_words(" ".join(_texts([patient.get("name"), patient.get("birthDate")])))


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, list):
        for one in value:
            yield from _texts(one)
    elif isinstance(value, dict):
        yield from _texts([value.get(part) for part in ("text", "family", "given")])
        yield unspaced_name("".join(_texts(value.get("family"))), "".join(_texts(value.get("given"))))
