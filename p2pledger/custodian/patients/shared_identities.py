"""Match patients by the identifiers that hospitals share, such as a national number (`vault.identifiers`).

This module alone says which identifiers a patient is found by, for consoles and gateways. They come from the identifier
table and from her Patient resource, which is in the vault or which a gateway has read from its FHIR server. The index
of the vault's Patients lives only in memory and merely proposes candidates: each is read again, so a corrected or
erased identifier never matches.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.patients.details import DetailRows, is_placeholder
from p2pledger.custodian.patients.enrolment_hold import HoldRows
from p2pledger.custodian.patients.enrolment_rows import copied_identifiers
from p2pledger.custodian.patients.index import Identifier, IndexRows, identifiers_in
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.patients.patient_resource import patient_resource
from p2pledger.custodian.patients.retractions import RetractionRows
from p2pledger.custodian.patients.reviews import ReviewRows
from p2pledger.custodian.patients.shared_numbers import Numbers, bare, have_one_in_common, spellings
from p2pledger.custodian.reads.duplicates import own_duplicates
from p2pledger.custodian.service.database import Tables
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.primitives.errors import Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.vault import Vault
from p2pledger.records.wire.discovery_wire import IDENTIFIERS_MAX, TEXT_MAX, IdentityReply, SharedIdentity

_INDEXING_S = 5.0
"""How long a lookup waits for new batches to be indexed."""
_BATCHES_AT_ONCE = 64


class SharedIdentities:
    """One organisation's patients by their shared identifiers. Its methods raise StoreError."""

    def __init__(
        self,
        tables: Tables,
        vault: Vault,
        organisation: bytes,
        systems: Collection[str],
        ledger: Callable[[], LedgerClient] | None = None,
    ) -> None:
        """Without a `ledger`, the database alone says who is merged."""
        self._tables, self._vault, self._organisation, self._ledger = tables, vault, organisation, ledger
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

    async def in_systems(
        self, pid: bytes, systems: Collection[str], on_server: Sequence[Identifier] | None = None
    ) -> SharedIdentity:
        """Like `of`, but for these systems and in their spelling. A gateway can share others with each member.

        `on_server` has the identifiers in her Patient resource, if a gateway has just read that from its FHIR server.
        """
        return (await self.with_merged(pid, systems, on_server, is_alone=False)).identity

    async def with_merged(
        self, pid: bytes, systems: Collection[str], on_server: Sequence[Identifier] | None, *, is_alone: bool
    ) -> IdentityReply:
        """Like `in_systems`, and name the merged identities whose identifiers count. With `is_alone`, none do."""
        spelt = {one.removesuffix("/"): one for one in systems}
        group = (pid, *await self.duplicates(pid))
        found, born = await trio.to_thread.run_sync(self._of_person, group, spelt.keys(), on_server, is_alone)
        identity = SharedIdentity(tuple((spelt[system], value) for system, value in found[:IDENTIFIERS_MAX]), born)
        return IdentityReply(identity, () if is_alone else (*map(Bytes16, group[1:]),))

    async def duplicates(self, pid: bytes) -> list[bytes]:
        """Return the identities that are merged with a patient. Her own separation is recorded only on the chain."""

        def stored() -> list[bytes]:
            with self._tables.reading() as rows:
                return MergeRows(rows).group(pid)

        group = await trio.to_thread.run_sync(stored)
        if group and self._ledger is not None and self._ledger().epochs.can(PatientEnrol):
            with suppress(Unavailable):  # Her own chart then goes by the database too.
                standing = await own_duplicates(self._ledger(), self._tables, pid)
                return [one for one in group if one in standing]
        return group

    async def birth_date(self, pid: bytes) -> str:
        """Return a patient's birth date, or an empty string if it is unknown."""
        return (await trio.to_thread.run_sync(self._describe, pid))[1]

    async def holders(self, identifiers: Collection[Identifier]) -> list[bytes]:
        """Return the patients who have one of these shared identifiers. Raise Unavailable if that is not known yet."""
        is_complete = False
        with trio.move_on_after(_INDEXING_S):
            await self._index_new()
            is_complete = True
        candidates = {pid for one in identifiers for pid in self._in_vault.get(bare(one), set()).copy()}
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

    async def is_one_person(self, pids: Collection[bytes], identity: SharedIdentity) -> bool:
        """Return whether these identities are merged, and agree with this one as far as both are known."""
        first, *others = pids
        is_merged = not others or set(others) <= set(await self.duplicates(first))

        def check() -> bool:
            known, wanted, date = [*map(self._describe, pids)], self.shared(identity.identifiers), identity.birth_date
            is_certain = not wanted or any(have_one_in_common(wanted, numbers.certain) for numbers, _ in known)
            return is_merged and is_certain and all(born.startswith(date) or date.startswith(born) for _, born in known)

        return await trio.to_thread.run_sync(check)

    async def prepare(self) -> None:
        """Index the vault before the first lookup needs it."""
        if self._systems:
            with suppress(StoreError):  # Each lookup tries again, and reports the failure.
                await self._index_new()

    def _of_person(
        self, group: Sequence[bytes], systems: Collection[str], on_server: Sequence[Identifier] | None, is_alone: bool
    ) -> tuple[list[Identifier], str]:
        """Return the identifiers of a patient and of those merged with her. The table serves while the vault fails."""
        pid, known, failure = group[0], list[tuple[Numbers, str]](), None
        for one in group:
            try:
                known.append(
                    self._describe(one) if one != pid or on_server is None else self._on_server(pid, on_server)
                )
            except (StoreError, Rejected, Unavailable) as error:
                known.append(self._compared(one, {}))
                failure = error
        counted = known[:1] if is_alone else known
        found = dict.fromkeys(one for numbers, _ in counted for one in numbers.certain if one[0] in systems)
        # The other hospital compares birth dates, so a second registration on the server need not close its chart.
        listed = _usable(on_server or ())
        own = [one for one in found if one in listed or not self._is_shared(one, group)]
        if failure is not None and not own:
            raise failure
        return own, next((born for _, born in known if born), "")

    def _describe(self, pid: bytes) -> tuple[Numbers, str]:
        return self._compared(pid, patient_resource(self._vault, self._vault.chart(pid)))

    def _compared(self, pid: bytes, resource: Mapping[str, Any]) -> tuple[Numbers, str]:
        """Return an identity's numbers and birth date, given its Patient resource in the vault."""
        with self._tables.reading() as rows:
            entered, retracted = IndexRows(rows).identifiers(pid), RetractionRows(rows).of(pid)
            born = DetailRows(rows).of(pid).born or str(resource.get("birthDate") or "")[:10]
        return Numbers.of(_usable(entered), _usable(_in_use(resource)), _usable(retracted)), born

    def _on_server(self, pid: bytes, listed: Sequence[Identifier]) -> tuple[Numbers, str]:
        """Like `_compared`, but with the table as it will be once it has copied a FHIR server's Patient anew."""
        with self._tables.reading() as rows:
            index, copied = IndexRows(rows), copied_identifiers(rows, pid)
            entered = [one for one in index.identifiers(pid) if one not in copied]
            entered += (one for one in listed if (holder := index.find(one)) is None or holder.pid == pid)
            retracted, born = RetractionRows(rows).of(pid), DetailRows(rows).of(pid).born
        return Numbers.of(_usable(entered), _usable(listed), _usable(retracted)), born

    def _is_shared(self, identifier: Identifier, group: Collection[bytes]) -> bool:
        return any(one not in group for one in self._sharers(identifier))

    def _sharers(self, identifier: Identifier) -> list[bytes]:
        """Return the patients who were all given one identifier, except those whose number has been corrected."""
        with self._tables.reading() as rows:
            sharers = ReviewRows(rows).sharers(identifier)
        return [one for one in sharers if not self._compared(one, {})[0].excludes(identifier)]

    def _holders(self, identifiers: Collection[Identifier], candidates: Collection[bytes]) -> list[bytes]:
        with self._tables.reading() as rows:
            people = {one: IndexRows(rows).find(one) for one in spellings(identifiers)}
        entered = {name: one.pid for name, one in people.items() if one and one.custodian == self._organisation}
        named = dict.fromkeys((*entered.values(), *sorted(candidates)))
        found = [pid for pid in named if self._describe(pid)[0].may_include(identifiers)]
        return [*dict.fromkeys((*found, *(pid for one in entered for pid in self._sharers(one))))]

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
                        self._in_vault[bare(identifier)].add(manifest.pid)
                self._feed.mark_read(batch_id)


def _usable(identifiers: Collection[Identifier]) -> list[Identifier]:
    unique = dict.fromkeys((system.removesuffix("/"), value) for system, value in identifiers)
    return [one for one in unique if len(one[1]) <= TEXT_MAX and not is_placeholder(one[1])]


def _in_use(patient: Mapping[str, Any]) -> list[Identifier]:
    """Return a Patient's identifiers without the old ones, which may have been given to somebody else."""
    named = patient.get("identifier")
    current = [one for one in named if isinstance(one, dict) and one.get("use") != "old"] if named else []
    return identifiers_in([{"identifier": current}])
