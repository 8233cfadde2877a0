"""Recognise twins: two identities that one patient got because she was named differently or registered again.

Twins are never merged without a clerk. They go on the review list, the restrictions of each hold for both meanwhile,
and `doctor` fails.
"""

from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING

from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients.details import Demographics, is_placeholder
from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.reviews import Review
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.number_rows import NumberRows

if TYPE_CHECKING:
    from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows

TWINS = "twins"
"""The pairs on the review list that are twins. It is a table of its own, because 0.4.0 refuses an unknown reason."""
_SOURCES_MAX = limits.MERGED_PATIENTS_MAX // 2
"""How many twins pass their restrictions to the first record. A chart that inherits from too many cannot be opened."""


class TwinRows:
    """The twins, inside one database transaction."""

    def __init__(self, patients: "EnrolmentRows") -> None:
        self._patients, self._rows = patients, patients.rows

    @cached_property
    def naming(self) -> Naming:
        return Naming.load(self._rows)

    @cached_property
    def typed_systems(self) -> list[str]:
        """The systems that have numbers which were typed without one."""
        return [one for one in self.naming.typed_systems if self._patients.index.has_system(one)]

    def has(self, pid: bytes, other: bytes) -> bool:
        """Return whether two identities were ever taken for twins."""
        return self._rows.get(TWINS, min(pid, other) + max(pid, other)) is not None

    def count_undecided(self) -> int:
        """Return how many pairs wait for a clerk."""
        pairs = ((key[:16], key[16:]) for key, _ in self._rows.all(TWINS))
        return sum(self._patients.reviews.find(*pair) is not None and not self._is_decided(*pair) for pair in pairs)

    def add(self, pid: bytes, other: bytes, identifier: Identifier | None) -> None:
        """Put twins on the review list, unless a clerk has decided about them."""
        if not self.is_news(pid, other):
            return
        reviews = self._patients.reviews
        self._rows.put(TWINS, {min(pid, other) + max(pid, other): b""})
        has_room = len(reviews.sources(other)) < _SOURCES_MAX
        reviews.reopen(Review(Bytes16(other), Bytes16(pid), "linked", identifier), inherits=has_room)
        reviews.reopen(Review(Bytes16(pid), Bytes16(other), "linked", identifier), inherits=True)

    def is_news(self, pid: bytes, other: bytes) -> bool:
        """Return whether `add` would change anything."""
        return pid != other and not self.has(pid, other) and not self._is_decided(pid, other)

    def sharing(self, pid: bytes, number: Identifier) -> list[bytes]:
        """Return the undecided twins whose Patient lists a patient's number. Its system has no trailing slash."""
        reviews = self._patients.reviews
        twins = (one for one in reviews.sources(pid) if self.has(pid, one) and self._patients.is_from_fhir_server(one))
        named = ((one, reviews.find(pid, one)) for one in twins)
        shared = ((one, review.identifier) for one, review in named if review and review.identifier)
        return [one for one, (system, value) in shared if (system.removesuffix("/"), value) == number]

    def _is_decided(self, pid: bytes, other: bytes) -> bool:
        review = self._patients.reviews.find(pid, other)
        return other in self._patients.merges.group(pid) or (review is not None and review.decided_by is not None)

    def check_review(self, review: Review) -> None:
        """Take two similar records for twins if they come from two FHIR servers, or from a server and an admission."""
        pids = review.pid, review.other
        if review.reason in ("shared identifier", "same name and birth") and self._may_be_one(*pids):
            on_servers = [not self.naming.server_systems.isdisjoint(self._numbers(one)) for one in pids]
            system = None if review.identifier is None else review.identifier[0].removesuffix("/")
            if all(on_servers) or (any(on_servers) and system in self._patients.details.record_systems()):
                self.add(*pids, review.identifier)

    def check_numbers(self, pid: bytes, identifiers: Iterable[Identifier]) -> None:
        """Look for the identities that have one of a patient's numbers without its system, or only in a resource."""
        for identifier in identifiers:
            for holder in filter(None, (self._patients.own((system, identifier[1])) for system in self.typed_systems)):
                self.check_bare(holder)
            for other in self._patients.listed_holders(identifier):
                if other != pid and not is_placeholder(identifier[1]) and self._may_be_one(pid, other):
                    self.add(pid, other, identifier)

    def check_bare(self, pid: bytes) -> None:
        """If an identity is only a typed number, pair it with those who have that value in the likeliest system."""
        if (typed := self.typed_number(pid)) is None:
            return
        found = [(name, one) for name, one in self._patients.holders_of_value(typed[1]) if one != pid]
        best = min((self._rank(system) for (system, _), _ in found), default=None)
        for name, other in found:
            if self._rank(name[0]) == best and self._may_be_one(pid, other, besides=typed[0]):
                self.add(pid, other, name)

    def typed_number(self, pid: bytes) -> Identifier | None:
        """Return an identity's only identifier, if no admission and no FHIR server has confirmed its system."""
        patients = self._patients
        if patients.details.of(pid) != Demographics() or patients.is_from_fhir_server(pid):
            return None
        held = patients.index.identifiers(pid)
        if len(held) != 1 or patients.own(held[0]) is None:
            return None
        system = held[0][0].removesuffix("/")
        is_typed = system in self.naming.typed_systems or patients.was_enrolled_here(pid)
        return held[0] if is_typed and system not in patients.details.record_systems() else None

    def _rank(self, system: str) -> tuple[bool, bool]:
        return system not in self._patients.details.record_systems(), system in self.naming.server_systems

    def _may_be_one(self, pid: bytes, other: bytes, besides: str | None = None) -> bool:
        """Return False if names and births differ, or if a FHIR server or the record numbers tell the two apart."""
        details, ours, theirs = self._patients.details, self._numbers(pid), self._numbers(other)
        telling = (details.record_systems() | self.naming.server_systems) & ours.keys() & theirs.keys()
        if any(ours[system] != theirs[system] for system in telling - {besides}):
            return False
        first, second = details.of(pid), details.of(other)
        if first.name and second.name:
            return not first.is_somebody_else(second)
        born = first.born or next((one.born for one in NumberRows(self._rows).of(pid)), "")
        return self._patients.may_be_born(other, born)

    def _numbers(self, pid: bytes) -> dict[str, str]:
        return {system.removesuffix("/"): value for system, value in reversed(self._patients.all_numbers(pid))}
