"""Read a consent out of any of the operations that add one."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from p2pledger.sim.checker.consents.codes import Tag
from p2pledger.sim.checker.consents.scopes import PUBLIC_SALT, Handles, Scope, commitment


class Clause(NamedTuple):
    """A consent's base rule, or one of its exceptions. Empty lists of readers and purposes set no limit."""

    readers: Handles
    purposes: tuple[str, ...]
    scope: Scope


@dataclass(slots=True)
class Entry:
    """One of a patient's consents."""

    tag: Tag
    id: bytes
    pid: bytes
    capacity: str
    from_ms: int
    to_ms: int
    base: Clause
    permits: bool = False
    """Whether the base rule permits. The exceptions do the opposite."""
    exceptions: tuple[Clause, ...] = ()
    uses_max: int = 0
    break_glass: str = "policy"
    break_glass_readers: Handles = ()
    condition: tuple[str, tuple[int, ...]] | None = None
    sets_aside: Handles = ()
    named: tuple[tuple[str, bytes], ...] = ()
    """The readers whom a restriction or block names in public."""
    parts: tuple[Scope, ...] = ()
    is_against_default: bool = False
    is_block: bool = False
    # What the model adds later:
    signer: bytes | None = None
    """The proxy who signed it, where the chain records that."""
    possible_signers: frozenset[tuple[bytes, bytes]] = frozenset()
    """The pid and did of each replaced appointment under which it may have been signed."""
    outsiders: frozenset[tuple[bytes, bytes]] = frozenset()
    """The same for appointments that are known to be later, and so cannot have let anybody sign it on the chain."""
    is_narrowed: bool = False
    """Whether it opens no sensitive records even if no signer is limited any more."""
    replaces_default: bool = False
    uses: int = 0
    is_revoked: bool = False

    @property
    def only_denies(self) -> bool:
        return not self.permits and not self.exceptions

    @property
    def is_paper(self) -> bool:
        return self.tag == Tag.PaperConsent

    def is_in_force(self, time_ms: int) -> bool:
        return not self.is_revoked and self.from_ms <= time_ms < self.to_ms


def read_entry(operation: Sequence[Any]) -> Entry:
    """Return the consent that an operation asks for."""
    tag = Tag(operation[0])
    if tag == Tag.Restrict:
        _, name, pid, capacity, from_ms, to_ms, readers, purposes, parts, against, condition, _ = operation
        base = Clause(tuple(commitment(*reader) for reader in readers), purposes, Scope())
        entry = Entry(tag, name, pid, capacity, from_ms, to_ms, base, condition=condition, named=readers)
        entry.parts, entry.is_against_default = tuple(Scope(*part) for part in parts), against == "default"
        return entry
    if tag == Tag.ReaderBlock:
        _, name, pid, capacity, kind, handle, to_ms = operation
        base = Clause((commitment(kind, handle),), (), Scope())
        return Entry(tag, name, pid, capacity, 0, to_ms, base, named=((kind, handle),), is_block=True)
    entry = _read_terms(tag, operation if tag == Tag.ConsentGrant else operation[1])
    if tag == Tag.PermissionGrant:
        entry.sets_aside = operation[2]
    if tag in (Tag.PermissionGrant, Tag.ConsentGrantIf):
        entry.condition = operation[-1]
    return entry


def _read_terms(tag: Tag, terms: Sequence[Any]) -> Entry:
    _, name, pid, capacity, base, readers, purposes, compartments, months, from_ms, to_ms, uses_max, *rest = terms
    exceptions, break_glass, document, _, labels, classes, records, authors, encounters, glass_readers = rest
    clause = Clause(readers, purposes, Scope(compartments, labels, months, classes, records, authors, encounters))
    clauses = tuple(Clause(one[0], one[1], Scope(*one[2:])) for one in exceptions)
    entry = Entry(tag, name, pid, capacity, from_ms, to_ms, clause, base == "permit", clauses, uses_max)
    entry.break_glass, entry.break_glass_readers = break_glass, glass_readers
    entry.is_block = base == "deny" and document == PUBLIC_SALT
    return entry
