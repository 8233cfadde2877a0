"""List the pairs of records that may be one person, until a clerk merges them or finds that they are two.

The two stay apart meanwhile. Where a patient's records may have moved from one to the other, her restrictions follow
them: gateways and the custodian service apply them as if the two were merged.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from msgspec.structs import replace

from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Bytes16

TABLE = "identity reviews"
INHERITED: Final = "inherited restrictions"
"""For each pid, the identities whose restrictions hold for it while their review is open."""
SHARED = "shared identifiers"
"""For each identifier that several records list, its holder and the others."""
Reason: TypeAlias = Literal[
    "shared identifier", "same name and birth", "earlier number", "link removed", "linked", "import", "split"
]
_SHARERS_MAX = 64


class Review(Record, frozen=True):
    """Two records that may be one person."""

    pid: Bytes16
    other: Bytes16
    """The record that was there first."""
    reason: Reason
    identifier: Identifier | None = None
    decided_by: str | None = None
    """Who found that they are two people. None while the review is open."""
    document: bytes | None = None
    """The SHA-256 of the form on which that rests, if a restriction ended with it."""


@dataclass(frozen=True, slots=True)
class ReviewRows:
    """The reviews, inside one database transaction."""

    rows: Rows

    def find(self, pid: bytes, other: bytes) -> Review | None:
        """Return the review of two records, open or decided."""
        data = self.rows.get(TABLE, _key(pid, other))
        return None if data is None else decode(Review, data, ROW_BYTES_MAX)

    def is_news(self, review: Review, *, inherits: bool) -> bool:
        """Return whether `add` would change anything. Records that are merged, or were told apart, need no review."""
        if review.pid == review.other or review.other in MergeRows(self.rows).group(review.pid):
            return False
        found = self.find(review.pid, review.other)
        if found is None:
            return True
        is_wider = inherits and review.other not in self.sources(review.pid)
        return is_wider and (found.decided_by is None or review.reason not in (found.reason, "earlier number"))

    def add(self, review: Review, *, inherits: bool = False) -> None:
        """Open a review. With `inherits`, the restrictions of the other record hold for this one meanwhile."""
        if self.is_news(review, inherits=inherits):
            self.reopen(review, inherits=inherits)

    def reopen(self, review: Review, *, inherits: bool) -> None:
        """Like `add`, whatever was decided before."""
        self.rows.put(TABLE, {_key(review.pid, review.other): encode(review)})
        if inherits:
            self._put(INHERITED, review.pid, [*dict.fromkeys([*self.sources(review.pid), review.other])])
        if review.reason == "shared identifier" and review.identifier is not None:
            known = self.sharers(review.identifier)[:_SHARERS_MAX]
            self._put(SHARED, encode(review.identifier), [*dict.fromkeys([*known, review.other, review.pid])])

    def close(self, pid: bytes, other: bytes) -> None:
        """End the review of two records that have been merged."""
        self.rows.delete(TABLE, [_key(pid, other)])
        self._end_inheritance(pid, other)

    def tell_apart(self, pid: bytes, other: bytes, decided_by: str, document: bytes | None = None) -> None:
        """Note that two records are two people, so that the same evidence does not bring them back to the list."""
        found = self.find(pid, other) or Review(Bytes16(pid), Bytes16(other), "linked")
        self.rows.put(TABLE, {_key(pid, other): encode(replace(found, decided_by=decided_by, document=document))})
        self._end_inheritance(pid, other)

    def sources(self, pid: bytes) -> tuple[bytes, ...]:
        """Return the identities whose restrictions this one inherits directly."""
        return self._get(INHERITED, pid)

    def binding(self, pid: bytes) -> list[bytes]:
        """Return the other identities whose restrictions hold for this one, or nothing if the chain knows them all.

        Raises Unavailable if there are more than a node can be asked about at once.
        """
        found = self.all_binding(pid)
        if len(found) >= limits.MERGED_PATIENTS_MAX:
            raise Unavailable("too many records may be this patient's; decide about them in 'p2pledger patient review'")
        return found

    def all_binding(self, pid: bytes) -> list[bytes]:
        """Return what `binding` does, however many identities there are."""
        merges, found, is_inherited = MergeRows(self.rows), [pid], False
        for member in found:
            sources = self.sources(member)
            is_inherited |= bool(sources)
            found += [one for one in dict.fromkeys((*merges.neighbours(member), *sources)) if one not in found]
        return found[1:] if is_inherited else merges.unconfirmed_group(pid)

    def sharers(self, identifier: Identifier) -> tuple[bytes, ...]:
        """Return the records that have listed an identifier, if more than one has."""
        return self._get(SHARED, encode(identifier))

    def is_shared(self, identifier: Identifier, holder: bytes) -> bool:
        """Return whether a record that is not merged with its holder has listed this identifier too."""
        sharers = self.sharers(identifier)
        return holder in sharers and not {*sharers} <= {holder, *MergeRows(self.rows).group(holder)}

    def _end_inheritance(self, pid: bytes, other: bytes) -> None:
        for heir, source in ((pid, other), (other, pid)):
            if source in (sources := self.sources(heir)):
                self._put(INHERITED, heir, [one for one in sources if one != source])

    def _get(self, table: str, name: bytes) -> tuple[bytes, ...]:
        data = self.rows.get(table, name)
        return () if data is None else decode(tuple[bytes, ...], data, ROW_BYTES_MAX)

    def _put(self, table: str, name: bytes, pids: Sequence[bytes]) -> None:
        if pids:
            self.rows.put(table, {name: encode(tuple(pids))})
        else:
            self.rows.delete(table, [name])


def undecided_reviews(tables: Tables) -> Iterator[Review]:
    """Yield the reviews that nobody has decided. Blocks, and raises StoreError."""
    found = (decode(Review, data, ROW_BYTES_MAX) for _, data in tables.all(TABLE))
    return (one for one in found if one.decided_by is None)


def _key(pid: bytes, other: bytes) -> bytes:
    return min(pid, other) + max(pid, other)
