"""Let a privacy officer decide erasure requests in the organisation's name."""

from collections.abc import Callable, Collection
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import partial

import trio
from msgspec import Struct

from p2pledger.custodian.erasure.decision import ErasureDecider, awaits_repair_now, hidden_now, merged_now
from p2pledger.custodian.erasure.letters import ErasureLetters, erasure_of
from p2pledger.custodian.erasure.versions import ErasurePlans
from p2pledger.custodian.ingest.commit import register_holders
from p2pledger.custodian.reads.duplicates import ever_merged
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.health.records.erasure import Erasure
from p2pledger.health.vocabulary import ErasureBasis
from p2pledger.portal.staff.officer.charts import record_titles
from p2pledger.portal.staff.organisation import Employer
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.vault import Vault

_DECIDERS = "erasure deciders"
"""The chain names only the organisation, so this table names the officer."""


class Deletion(Struct, frozen=True, rename="camel"):
    """The details that a privacy officer needs in order to decide an erasure request."""

    patient: str
    patient_name: str | None
    birth_date: str | None
    is_ours: bool
    """False if the organisation only holds replicas of the records."""
    records: list[str] | None
    """The titles of the records to erase, or None until the patient's letter has arrived."""
    remaining_copies: int
    decided_by: str | None
    is_interrupted: bool
    """Whether the request is decided, but some other versions of its records are not covered yet."""


@dataclass(frozen=True, slots=True)
class Deletions:
    """Decides erasure requests. Its methods raise InvalidInput, Refused, Unavailable and StoreError."""

    employer: Employer
    vault: Vault
    plans: ErasurePlans
    replica_holders: Callable[[], Collection[bytes]]

    async def describe(self, erase_id: bytes) -> Deletion:
        """Return the details of an erasure request that concerns our organisation."""
        erasure, letters, tables = (
            await erasure_of(self.employer.ledger(), erase_id),
            self._letters(),
            self.employer.tables,
        )
        own, decider = letters.custodian.organisation, self._decider()
        if own not in (erasure.custodian, *erasure.holders):
            raise Rejected(Code.E_ROLE, "this request does not concern your organisation")

        def described() -> Deletion:
            manifests, letter = list(self.vault.chart(erasure.request.pid)), letters.of(erasure)
            label = self.employer.directory.label(erasure.request.pid, self.vault)
            officer = tables.get(_DECIDERS, erase_id)
            return Deletion(
                patient=label.number,
                patient_name=label.name,
                birth_date=label.born,
                is_ours=erasure.custodian == own,
                records=None if letter is None else record_titles(manifests, letter.refs),
                remaining_copies=0 if letter is None else len(decider.remaining_copies(letter)),
                decided_by=officer.decode() if officer and erasure.decided else None,
                is_interrupted=erasure.decided is not None and bool(self.plans.of(erase_id)),
            )

        return await trio.to_thread.run_sync(described)

    async def keep_letter(self, erase_id: bytes, sealed: bytes) -> None:
        """Store a letter that the patient has brought as a file."""
        await trio.to_thread.run_sync(self._letters().keep, await self._undecided(erase_id), sealed)

    async def refuse(self, erase_id: bytes, basis: ErasureBasis, officer: str) -> int:
        """Refuse a request and keep all its records. Return the height of the decision."""
        async with self._deciding():
            await self._undecided(erase_id)
            return await self._decide(erase_id, officer, partial(self._decider().refuse, erase_id, basis))

    async def accept(self, erase_id: bytes, kept: Collection[int], basis: ErasureBasis | None, officer: str) -> int:
        """Erase the records, except those at the positions `kept` in `Deletion.records`.

        Return the decision's height.
        """
        async with self._deciding():
            erasure = await self._undecided(erase_id)
            letter = await trio.to_thread.run_sync(self._letters().of, erasure)
            if letter is None:
                raise InvalidInput("the patient's letter is missing, and only the letter lists the records")
            if not set(kept) < set(range(len(letter.refs))):
                raise InvalidInput("keep only some of the listed records, or refuse the whole request")
            if bool(kept) != (basis is not None):
                raise InvalidInput("to keep records, choose both the records and the legal basis")
            await register_holders(self.employer.ledger(), erasure.custodian, list(self.replica_holders()))
            refs = [letter.refs[place] for place in kept]
            return await self._decide(erase_id, officer, partial(self._decider().accept, letter, refs, basis))

    async def resume(self, erase_id: bytes) -> None:
        """Finish a decision that was interrupted."""
        async with self._deciding():
            if (await erasure_of(self.employer.ledger(), erase_id)).decided is None:
                raise Rejected(Code.E_STATE, "this request has not been decided yet")
            await trio.to_thread.run_sync(self._decider().resume, erase_id)
            await trio.to_thread.run_sync(self._letters().forget, erase_id)

    def _deciding(self) -> AbstractAsyncContextManager[None]:
        """Let all staff servers take turns. Two requests can concern the same records, so there is only one lock."""
        return self.employer.tables.locks.hold("erasure decisions")

    async def _decide(self, erase_id: bytes, officer: str, send: Callable[[], object]) -> int:
        await trio.to_thread.run_sync(send)
        await trio.to_thread.run_sync(self.employer.tables.put, _DECIDERS, {erase_id: officer.encode()})
        await trio.to_thread.run_sync(self._letters().forget, erase_id)
        decided = (await erasure_of(self.employer.ledger(), erase_id)).decided
        return 0 if decided is None else decided.height

    async def _undecided(self, erase_id: bytes) -> Erasure:
        erasure = await erasure_of(self.employer.ledger(), erase_id)
        if erasure.custodian != self.employer.wallet().organisation:
            raise Rejected(Code.E_ROLE, "another organisation keeps these records, and decides this request")
        if erasure.decided is not None:
            raise Rejected(Code.E_STATE, "this request has already been decided")
        return erasure

    def _letters(self) -> ErasureLetters:
        return ErasureLetters(self.employer.tables, self.employer.wallet().custodian)

    def _decider(self) -> ErasureDecider:
        """Return a decider for use in a worker thread."""
        ledger, lost = self.employer.ledger(), LostRecords.without_service(self.employer.tables, self.vault)
        return ErasureDecider(
            self.vault,
            self.plans,
            lambda operations: trio.from_thread.run(partial(ledger.submit, *operations)),
            lambda pid: trio.from_thread.run(ledger.erasures, pid),
            lambda pid: trio.from_thread.run(hidden_now, ledger, pid),
            lambda pid: trio.from_thread.run(merged_now, ledger, pid),
            lambda pid: trio.from_thread.run(awaits_repair_now, ledger, lost, pid),
            partial(ever_merged, self.employer.tables),
            self.employer.wallet().custodian,
        )
