"""Work out what a patient's consents permit and forbid to one staff member's request (docs/consents.md, "The rule")."""

from collections.abc import Iterator
from typing import NamedTuple

from p2pledger.sim.checker.access_records import Request
from p2pledger.sim.checker.consents.codes import Tag
from p2pledger.sim.checker.consents.entries import Clause, Entry
from p2pledger.sim.checker.consents.registry import Person, Registry
from p2pledger.sim.checker.consents.scopes import Handles, Scope, commitment, could_meet, serves


class Denial(NamedTuple):
    """A consent that stands in a request's way."""

    entry: Entry
    is_against_default: bool = False
    """Whether it only turns the default policy off."""


class Reading:
    """A staff member's request at one block time."""

    def __init__(self, registry: Registry, request: Request, reader: Person, time_ms: int) -> None:
        self._registry, self._request, self._reader, self._time_ms = registry, request, reader, time_ms
        roles = reader.roles(time_ms)
        true = {("person", reader.did), ("organisation", reader.organisation)}
        true |= {("role", role.encode().ljust(16, b"\0")) for role in roles}
        true |= {("group", handle) for held in roles.values() for handle, _ in held.groups}
        opening = request.opening
        self.shown = commitment(*opening[1:], opening[0]) if opening and opening[1:] in true else None
        """The salted name in the request, if it is true of the reader."""
        self._names = {self.shown, *(commitment(*name) for name in true)}

    def permissions(self) -> list[Entry]:
        """Return the permissions on which the request relies and that cover all of it, leaving conditions aside."""
        request, registry = self._request, self._registry
        is_custodian = registry.people[request.pid].organisation == self._reader.organisation
        chart = (one for one in registry.charts[request.pid] if request.basis in (None, one.id))
        return [one for one in chart if (is_custodian or not one.is_paper) and self._is_permitted_by(one)]

    def _is_permitted_by(self, entry: Entry) -> bool:
        registry, request, time_ms = self._registry, self._request, self._time_ms
        if not entry.is_in_force(time_ms) or 0 < entry.uses_max <= entry.uses or not self._is_within(entry.base):
            return False
        if request.labels and registry.is_narrowed(entry, time_ms):
            return False
        if not entry.permits:
            return any(map(self._is_within, entry.exceptions))
        return not any(
            self._is_for_card(one) and could_meet(request, [one.scope, _unlabelled(entry)]) for one in entry.exceptions
        )

    def _is_for_card(self, clause: Clause) -> bool:
        return (not clause.readers or self.shown in clause.readers) and serves(clause.purposes, self._request.purpose)

    def _is_within(self, clause: Clause) -> bool:
        return self._is_for_card(clause) and clause.scope.contains(self._request)

    def denials(self) -> Iterator[Denial]:
        """Yield what denies any part of the request, under any of the patient's identities."""
        for entry in self._registry.all_entries(self._request.pid):
            can_deny = entry.tag != Tag.PermissionGrant and entry.is_in_force(self._time_ms)
            if can_deny and self._is_denied_by(entry):
                yield Denial(entry, entry.is_against_default)
            if (entry.replaces_default or (can_deny and self._ends_default(entry))) and self._minds(entry):
                yield Denial(entry, is_against_default=True)

    def _is_denied_by(self, entry: Entry) -> bool:
        base, is_merged = entry.base, entry.pid != self._request.pid
        is_strict = entry.is_paper or is_merged
        if entry.is_block:
            return self._is_named(base.readers)
        if entry.permits:
            return any(
                self._is_for(one)
                and self._is_for(base._replace(readers=()) if is_strict else base)
                and self._meets(entry, one.scope, _unlabelled(entry))
                for one in entry.exceptions
            )
        if not self._is_for(base):
            return False
        if entry.only_denies:
            whole = base.scope._replace(labels=None if is_strict else base.scope.labels or None)
            return any(self._meets(entry, part) for part in entry.parts or [whole])
        is_excepted = entry.condition is None and self._is_permitted_by(entry)
        return is_strict and not is_excepted and self._meets(entry, _unlabelled(entry))

    def _ends_default(self, entry: Entry) -> bool:
        """Return whether a consent in one of the earlier forms turns the default policy off for this request."""
        if entry.only_denies or not self._is_for(entry.base):
            return False
        if entry.base.scope.is_whole:
            return not entry.permits or entry.condition is not None
        return not entry.permits or not entry.base.readers

    def _minds(self, entry: Entry) -> bool:
        """Return whether no consent for all readers, of the same identity, permits the request."""
        chart = (one for one in self._registry.charts[entry.pid] if entry.is_paper or not one.is_paper)
        return not any(not one.base.readers and one.condition is None and self._is_permitted_by(one) for one in chart)

    def _is_named(self, readers: Handles) -> bool:
        return not readers or not self._names.isdisjoint(readers)

    def _is_for(self, clause: Clause) -> bool:
        return self._is_named(clause.readers) and serves(clause.purposes, self._request.purpose)

    def _meets(self, entry: Entry, *scopes: Scope) -> bool:
        """Return whether the request could touch these scopes. Another identity's handles could mean any record."""
        request = self._request
        if entry.pid == request.pid:
            return could_meet(request, scopes)
        widened = [Scope(months=one.months, labels=None if one.labels is None else request.labels) for one in scopes]
        return could_meet(request, widened)


def _unlabelled(entry: Entry) -> Scope:
    return entry.base.scope._replace(labels=None)
