"""Match patients by the identifiers that hospitals share, such as a national number (`vault.identifiers`).

They come from the identifier table, and from the vault's Patient resources, which `record ingest` stores without adding
to that table. The index of those lives only in memory and merely proposes candidates: each is read again, so a
corrected or erased identifier never matches.
"""

import json
from collections import defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

import trio

from p2pledger.custodian.patients.details import DetailRows, is_placeholder
from p2pledger.custodian.patients.enrolment_hold import HoldRows
from p2pledger.custodian.patients.index import Identifier, IndexRows, identifiers_in
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.patients.patient_resource import patient_resource
from p2pledger.custodian.patients.reviews import ReviewRows
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import Rejected, StoreError, Unavailable
from p2pledger.records.vault import Vault
from p2pledger.records.wire.discovery_wire import IDENTIFIERS_MAX, TEXT_MAX, SharedIdentity

_INDEXING_S = 5.0
"""How long a lookup waits for new batches to be indexed."""
_BATCHES_AT_ONCE = 64


class SharedIdentities:
    """One organisation's patients by their shared identifiers. Its methods raise StoreError."""

    def __init__(self, tables: Tables, vault: Vault, organisation: bytes, systems: Collection[str]) -> None:
        self._tables, self._vault, self._organisation = tables, vault, organisation
        self._systems = {one.removesuffix("/") for one in systems}
        self._feed = vault.index.feed()
        self._in_vault = defaultdict[Identifier, set[bytes]](set)
        self._indexing = trio.Lock()

    def shared(self, identifiers: Collection[Identifier]) -> list[Identifier]:
        """Return those identifiers that are in a shared system and can tell people apart, in one spelling."""
        return [one for one in _usable(identifiers) if one[0] in self._systems]

    def typed(self, number: str, birth_date: str) -> SharedIdentity:
        """Return the identity of somebody who has this number in any shared system."""
        identifiers = self.shared([(system, number) for system in sorted(self._systems)])
        return SharedIdentity(tuple(identifiers[:IDENTIFIERS_MAX]), birth_date)

    async def of(self, pid: bytes) -> SharedIdentity:
        """Return a patient's shared identifiers and birth date, without any that somebody else has too."""
        identity = await self.in_systems(pid, self._systems) if self._systems else SharedIdentity()
        return identity if identity.identifiers else SharedIdentity()

    async def in_systems(self, pid: bytes, systems: Collection[str]) -> SharedIdentity:
        """Like `of`, but for these systems and in their spelling. A gateway can share others with each member."""
        spelt = {one.removesuffix("/"): one for one in systems}

        def read() -> SharedIdentity:
            identifiers, born = self._describe(pid)
            with self._tables.reading() as rows:
                own = [one for one in identifiers if one[0] in spelt and not ReviewRows(rows).is_shared(one, pid)]
            return SharedIdentity(tuple((spelt[system], value) for system, value in own[:IDENTIFIERS_MAX]), born)

        return await trio.to_thread.run_sync(read)

    async def birth_date(self, pid: bytes) -> str:
        """Return a patient's birth date, or an empty string if it is unknown."""
        return (await trio.to_thread.run_sync(self._describe, pid))[1]

    async def holders(self, identifiers: Collection[Identifier]) -> list[bytes]:
        """Return the patients who have one of these shared identifiers. Raise Unavailable if that is not known yet."""
        is_complete = False
        with trio.move_on_after(_INDEXING_S):
            await self._index_new()
            is_complete = True
        candidates = {pid for one in identifiers for pid in self._in_vault.get(one, set()).copy()}
        found = await trio.to_thread.run_sync(self._holders, identifiers, candidates)
        if not found and not is_complete:
            raise Unavailable("the vault's patients are still being indexed; try again later")
        return found

    async def require_complete(self) -> None:
        """Raise Unavailable while a restore has lost patients' identifiers, so that `holders` may miss somebody."""

        def lacks_names() -> bool:
            with self._tables.reading() as rows:
                return HoldRows(rows).lacks_names()

        if await trio.to_thread.run_sync(lacks_names):
            raise Unavailable("after a restore, the identifier table lacks patients; try again later")

    async def is_one_person(self, pids: Collection[bytes], birth_date: str) -> bool:
        """Return whether these identities are merged, and may have been born on this date as far as both are known."""

        def check() -> bool:
            first, *others = pids
            with self._tables.reading() as rows:
                is_merged = set(others) <= set(MergeRows(rows).group(first))
            dates = (self._describe(pid)[1] for pid in pids)
            return is_merged and all(one.startswith(birth_date) or birth_date.startswith(one) for one in dates)

        return await trio.to_thread.run_sync(check)

    async def prepare(self) -> None:
        """Index the vault before the first lookup needs it."""
        if self._systems:
            with suppress(StoreError):  # Each lookup tries again, and reports the failure.
                await self._index_new()

    def _describe(self, pid: bytes) -> tuple[list[Identifier], str]:
        resource = patient_resource(self._vault, self._vault.chart(pid))
        with self._tables.reading() as rows:
            entered, born = IndexRows(rows).identifiers(pid), DetailRows(rows).of(pid).born
        return _usable([*entered, *_in_use(resource)]), born or str(resource.get("birthDate") or "")[:10]

    def _holders(self, identifiers: Collection[Identifier], candidates: Collection[bytes]) -> list[bytes]:
        found = []
        with self._tables.reading() as rows:
            for identifier in identifiers:
                person = IndexRows(rows).find(identifier)
                if person is not None and person.custodian == self._organisation:
                    found += [person.pid, *ReviewRows(rows).sharers(identifier)]
        found += [pid for pid in sorted(candidates) if not set(identifiers).isdisjoint(self._describe(pid)[0])]
        return [*dict.fromkeys(found)]

    async def _index_new(self) -> None:
        async with self._indexing:
            new = await trio.to_thread.run_sync(self._feed.unread)
            for start in range(0, len(new), _BATCHES_AT_ONCE):
                await trio.to_thread.run_sync(self._index, new[start : start + _BATCHES_AT_ONCE])

    def _index(self, batches: list[bytes]) -> None:
        for batch_id in batches:
            with suppress(Rejected):  # The batch is damaged or not stored yet, so it is tried again.
                manifest = self._vault.manifest(batch_id)
                for entry in (one for one in manifest.entries if one.resource_type == "Patient"):
                    for identifier in self.shared(_in_use(json.loads(self._vault.open_entry(manifest, entry)))):
                        self._in_vault[identifier].add(manifest.pid)
                self._feed.mark_read(batch_id)


def _usable(identifiers: Collection[Identifier]) -> list[Identifier]:
    bare = dict.fromkeys((system.removesuffix("/"), value) for system, value in identifiers)
    return [one for one in bare if len(one[1]) <= TEXT_MAX and not is_placeholder(one[1])]


def _in_use(patient: Mapping[str, Any]) -> list[Identifier]:
    """Return a Patient's identifiers without the old ones, which may have been given to somebody else."""
    named = patient.get("identifier")
    current = [one for one in named if isinstance(one, dict) and one.get("use") != "old"] if named else []
    return identifiers_in([{"identifier": current}])
