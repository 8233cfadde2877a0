"""Let a clerk compare two records that may be one person, tell them apart, and undo what was joined by mistake."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal

import trio

from p2pledger.client.patients import patient_consents
from p2pledger.custodian.patients.desk import PatientDesk
from p2pledger.custodian.patients.details import Demographics
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.identity_splits import split
from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.merge_doubts import listed_merges
from p2pledger.custodian.patients.reviews import Reason, Review, undecided_reviews
from p2pledger.health.consent.denials import denials_of
from p2pledger.primitives.errors import InvalidInput


class FormNeeded(InvalidInput):
    """Telling two records apart would free one of them from a restriction, and no clerk has vouched for that."""


@dataclass(frozen=True, slots=True)
class ComparedRecord:
    """One side of a review."""

    pid: bytes
    identifiers: Sequence[Identifier]
    person: Demographics


@dataclass(frozen=True, slots=True)
class OpenReview:
    """Two records for a clerk to compare."""

    records: tuple[ComparedRecord, ComparedRecord]
    reason: Reason | Literal["enrolled twice", "doubtful merge", "number used again"]
    identifier: Identifier | None
    shares_restrictions: bool


@dataclass(frozen=True, slots=True)
class ReviewDesk:
    """Every call may raise InvalidInput, Unavailable or StoreError. `PatientDesk.merge` decides a review too."""

    desk: PatientDesk

    async def open_reviews(self) -> list[OpenReview]:
        """Return the reviews that wait for a decision, with those that hold back records first."""
        reviews = await trio.to_thread.run_sync(lambda: [*undecided_reviews(self.desk.tables)])
        merges = await trio.to_thread.run_sync(lambda: [*listed_merges(self.desk.tables)])
        found = await self.desk.registry.read(lambda patients: [_described(patients, one) for one in reviews])
        found += await self.desk.registry.read(lambda patients: [_doubtful_merge(patients, *pair) for pair in merges])
        return sorted(filter(None, found), key=lambda one: (not one.shares_restrictions, one.records[0].person.name))

    async def would_close_a_chart(self, pid: bytes, other: bytes) -> bool:
        """Return whether merging two records on the list would close one of the charts."""
        await self.desk.registry.read(lambda patients: _require_open(patients, pid, other))
        return not await self._is_merged(pid, other) and await self.desk.would_close_a_chart(pid, other)

    async def _is_merged(self, pid: bytes, other: bytes) -> bool:
        return await self.desk.registry.read(lambda patients: patients.merge_doubts.has(pid, other))

    async def confirm(self, pid: bytes, other: bytes) -> None:
        """Merge two records that are on the list."""
        await self.desk.registry.read(lambda patients: _require_open(patients, pid, other))
        await self.desk.merge(pid, other)

    async def tell_apart(self, pid: bytes, other: bytes, clerk: str | None, document: bytes | None) -> None:
        """Record that two records are two people, and undo their merge if they are merged in doubt.

        Raises FormNeeded unless a clerk and a document are given where a restriction ends.
        """

        def sources(patients: EnrolmentRows) -> list[bytes]:
            _require_open(patients, pid, other)
            if patients.merge_doubts.has(pid, other):
                return [pid, *patients.merges.group(pid), *patients.reviews.binding(pid)]
            inherited = (
                source for heir, source in ((pid, other), (other, pid)) if source in patients.reviews.sources(heir)
            )
            return [one for source in inherited for one in (source, *patients.reviews.binding(source))]

        for source in await self.desk.registry.read(sources):
            if not (clerk and document) and denials_of(await patient_consents(self.desk.ledger, source)):
                raise FormNeeded(
                    "a restriction on one of these records holds for the other too, and would end there. That needs "
                    "a clerk's name and the form that shows whose it is"
                )
        if await self._is_merged(pid, other):
            await self.desk.separate(pid, other)
        await self.desk.registry.change(lambda rows: rows.reviews.tell_apart(pid, other, clerk or "the desk", document))

    async def split(self, identifiers: Sequence[Identifier]) -> tuple[ComparedRecord, ComparedRecord]:
        """Give some identifiers a new identity. Return what is left of the old one, and the new one."""
        pids = await self.desk.registry.change(partial(split, moved=identifiers))
        await self.desk.send(*pids)
        return await self.desk.registry.read(
            lambda patients: (_compared(patients, pids[0]), _compared(patients, pids[1]))
        )


def _require_open(patients: EnrolmentRows, pid: bytes, other: bytes) -> None:
    review = patients.reviews.find(pid, other)
    is_open = review is not None and review.decided_by is None and _described(patients, review) is not None
    if not is_open and not patients.merge_doubts.has(pid, other):
        raise InvalidInput("these two are not on the review list; somebody may have decided about them already")


def _described(patients: EnrolmentRows, review: Review) -> OpenReview | None:
    """Return None if the two have meanwhile been merged through others."""
    pids = review.other, review.pid
    if review.other in patients.merges.group(review.pid):
        return None
    is_binding = any(source in patients.reviews.sources(heir) for heir, source in (pids, pids[::-1]))
    # The identifier table gives a shared identifier only to the record that had it first.
    shared = [review.identifier] if review.identifier and review.reason == "shared identifier" else []
    records = _compared(patients, review.other), _compared(patients, review.pid, shared)
    is_twin = review.reason == "linked" and patients.twins.has(*pids)
    return OpenReview(records, "enrolled twice" if is_twin else review.reason, review.identifier, is_binding)


def _doubtful_merge(patients: EnrolmentRows, pid: bytes, other: bytes) -> OpenReview | None:
    """Return None if the two are no longer merged."""
    doubts, records = patients.merge_doubts, (_compared(patients, pid), _compared(patients, other))
    if not doubts.has(pid, other):
        return None
    return OpenReview(
        records, "number used again" if doubts.is_used_again(pid, other) else "doubtful merge", None, True
    )


def _compared(patients: EnrolmentRows, pid: bytes, shared: Sequence[Identifier] = ()) -> ComparedRecord:
    return ComparedRecord(pid, [*dict.fromkeys([*patients.all_numbers(pid), *shared])], patients.details.of(pid))
