"""Record which of an organisation's patients are duplicates of each other, and why they are thought to be.

Two records are merged if a clerk or an admission message says so, or if a `Patient.link` on the FHIR server does. An
explicit decision overrides the links, so that a link which nobody has removed yet cannot undo a separation.
"""

from collections.abc import Collection, Iterator, Sequence, Set
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16

TABLE: Final = "duplicates"
UNSENT: Final = "merges to send"
"""The pairs whose state the chain has yet to confirm, by `Duplicate.key`."""
_KEPT_APART = "separations lost in a restore"
"""The pairs that a replayed admission message must not merge again, by `Duplicate.key`."""
TO_RELABEL = "merges to relabel"
"""One pid of each merged pair whose vault records have yet to inherit each other's labels, by `Duplicate.key`."""


class TooManyMerged(InvalidInput):
    """A merge would give one person more identities than the chain allows."""


class Duplicate(Record, frozen=True):
    """Two identities that are, or once were, thought to be one person. It is stored under both."""

    first: Bytes16
    """The lower of the two pids."""
    second: Bytes16
    linked_by: tuple[Bytes16, ...] = ()
    """Those of the two whose Patient resource had a link to the other when it was last seen."""
    decision: bool | None = None
    """True after an explicit merge, False after an explicit separation."""

    @property
    def key(self) -> bytes:
        return self.first + self.second

    @property
    def is_merged(self) -> bool:
        return bool(self.linked_by) if self.decision is None else self.decision

    def other(self, pid: bytes) -> Bytes16:
        """Given one of the two pids, return the other."""
        return self.second if pid == self.first else self.first


@dataclass(frozen=True, slots=True)
class MergeRows:
    """The merges, inside one database transaction."""

    rows: Rows

    def group(self, pid: bytes) -> list[bytes]:
        """Return the other identities that are merged with this one, directly or through others."""
        found = [pid]
        for member in found:
            found += [other for other in self.neighbours(member) if other not in found]
        return found[1:]

    def ever_merged(self, pid: bytes) -> list[bytes]:
        """Return `group`, and the identities that have been separated from it and may still share records with it."""
        found = [pid]
        for member in found:
            found += [one.other(member) for one in self._pairs(member) if one.other(member) not in found]
        return found[1:]

    def with_duplicates(self, pids: Sequence[bytes]) -> list[bytes]:
        """Return those of these patients who have ever been paired with another, reading all their rows at once."""
        return [*self.rows.get_many(TABLE, pids)]

    def unconfirmed_group(self, pid: bytes) -> list[bytes]:
        """Return `group` while the chain has yet to confirm a change to it, and otherwise an empty list."""
        group = self.group(pid)
        return group if any(self.unsent(member) for member in group) or self.unsent(pid) else []

    def latest_group(self, pid: bytes, on_chain: Sequence[bytes]) -> list[bytes]:
        """Return a patient's duplicates on the chain, or `group` while the chain has yet to confirm a change to it.

        A patient who undoes a merge does so only on the chain, so a confirmed pair that the chain lacks never counts.
        """
        if not any(map(self.unsent, (pid, *self.group(pid)))):
            return [*on_chain]
        found, confirmed = [pid], {pid, *on_chain}
        for member in found:
            unsent = {one.other(member) for one in self.unsent(member)}
            standing = [x for x in self.neighbours(member) if x in unsent or (x in confirmed) == (member in confirmed)]
            found += [other for other in standing if other not in found]
        return found[1:]

    def neighbours(self, pid: bytes) -> list[bytes]:
        """Return the identities that are merged with this one directly."""
        return [one.other(pid) for one in self._pairs(pid) if one.is_merged]

    def is_decided(self, pid: bytes, other: bytes) -> bool:
        """Return whether a clerk or a message has merged or separated two identities, so that links do not count."""
        return self._pair(pid, other).decision is not None

    def decide(self, pid: bytes, other: bytes, *, is_merged: bool) -> Duplicate:
        """Merge or separate two identities, whatever their links say. Raises InvalidInput if the group is full."""
        pair = replace(self._pair(pid, other), decision=is_merged)
        self.store(pair)
        if is_merged:
            self.rows.delete(_KEPT_APART, [pair.key])
        # Send it even if nothing changes here, because the patient may have changed the merge on the chain.
        self.rows.put(UNSENT, {pair.key: encode(pair)})
        return pair

    def changed_links(self, pid: bytes, linked: Set[bytes]) -> Iterator[Duplicate]:
        """Yield the pairs that must be stored if a patient's resource now links to exactly these identities."""
        before = {one.other(pid) for one in self._pairs(pid) if pid in one.linked_by}
        for other in sorted(linked ^ before):
            pair = self._pair(pid, other)
            yield replace(pair, linked_by=tuple(sorted({*pair.linked_by} ^ {Bytes16(pid)})))

    def store(self, pair: Duplicate) -> None:
        """Store a pair, and queue it for the chain if it is newly merged or separated. Raises like `decide`."""
        if pair.is_merged != self._pair(pair.first, pair.second).is_merged:
            members = {pair.first, pair.second, *self.group(pair.first), *self.group(pair.second)}
            if pair.is_merged and len(members) > limits.MERGED_PATIENTS_MAX:
                raise TooManyMerged(f"at most {limits.MERGED_PATIENTS_MAX} records can be merged into one patient")
            self.rows.put(UNSENT, {pair.key: encode(pair)})
        self._put(pair)

    def adopt(self, pid: bytes, direct: Collection[bytes]) -> None:
        """Take over a patient's merges from the chain, which is newer than a restored database.

        A change that was still waiting to be sent at the time of the backup is kept.
        """
        for other in {*direct} ^ {*self.neighbours(pid)}:
            pair = self._pair(pid, other)
            if self.rows.get(UNSENT, pair.key) is None:
                self._put(replace(pair, decision=other in direct))
                self.rows.put(TO_RELABEL, {pair.key: pair.first})

    def keep_apart(self, pid: bytes, other: bytes) -> None:
        """Take over a separation from after the backup, so that whatever caused the merge cannot repeat it."""
        pair = self._pair(pid, other)
        if pair.is_merged or pair not in self._pairs(pid):
            self._put(replace(pair, decision=False))
        self.rows.delete(UNSENT, [pair.key])
        self.rows.put(_KEPT_APART, {pair.key: b""})

    def is_kept_apart(self, pid: bytes, other: bytes) -> bool:
        """Return whether two identities were separated in a period that a restore has lost, and not merged since."""
        return self.rows.get(_KEPT_APART, self._pair(pid, other).key) is not None and other not in self.group(pid)

    def _put(self, pair: Duplicate) -> None:
        for pid in (pair.first, pair.second):
            others = [one for one in self._pairs(pid) if one.key != pair.key]
            self.rows.put(TABLE, {pid: encode((*others, pair))})

    def unsent(self, pid: bytes) -> list[Duplicate]:
        """Return a patient's merges and separations that the chain has yet to confirm."""
        return [one for one in self._pairs(pid) if self.rows.get(UNSENT, one.key) is not None]

    def confirm(self, sent: Duplicate) -> None:
        """Note that the chain has this state of a pair. If the pair has changed meanwhile, it is sent again."""
        pair = self._pair(sent.first, sent.second)
        if sent.is_merged:
            self.rows.put(TO_RELABEL, {pair.key: pair.first})
        if pair.is_merged == sent.is_merged:
            self.rows.delete(UNSENT, [pair.key])
        else:
            self.rows.put(UNSENT, {pair.key: encode(pair)})

    def _pair(self, pid: bytes, other: bytes) -> Duplicate:
        new = Duplicate(Bytes16(min(pid, other)), Bytes16(max(pid, other)))
        return next((one for one in self._pairs(pid) if one.key == new.key), new)

    def _pairs(self, pid: bytes) -> tuple[Duplicate, ...]:
        data = self.rows.get(TABLE, pid)
        return () if data is None else decode(tuple[Duplicate, ...], data, ROW_BYTES_MAX)
