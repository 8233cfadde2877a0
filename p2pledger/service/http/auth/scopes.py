"""Parse and apply SMART scopes, versions 1 and 2, which restrict what a token may request before the chain is asked.

Version 1 has `user/Observation.read` and `patient/*.*`. Version 2 has `user/Observation.rs`, optionally with a filter
such as `?category=…`, which then restricts the records shown.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeAlias
from urllib.parse import parse_qsl

from p2pledger.health.fhir.code_tables import codings
from p2pledger.service.role_limits import NO_LIMITS, RoleLimits

ScopeContext: TypeAlias = Literal["patient", "user", "system"]
"""Whom a scope is for: the patient whom the token names, a user, or a program."""
Permission: TypeAlias = Literal["c", "r", "u", "d", "s"]
"""The SMART permissions: create, read by id, update, delete and search."""
_SCOPE = re.compile(
    r"(?P<who>patient|user|system)(?:[/.-]|%2[fF])(?P<type>\*|all|[A-Z][A-Za-z]+)"
    r"\.(?P<permissions>read|write|\*|all|c?r?u?d?s?)(?:\?(?P<filter>.+))?"
)
"""Entra ID allows no slash in a scope, so it is written as `%2f`, `.` or `-` there, and `*` as `all`."""
_VERSION_1 = {"read": "rs", "write": "cud", "*": "cruds", "all": "cruds"}


@dataclass(frozen=True, slots=True)
class SmartScope:
    """One SMART scope, such as `user/Observation.rs?category=laboratory`."""

    who: str
    type: str
    permissions: str
    conditions: tuple[tuple[str, str], ...] = ()
    """The scope's filters, as (parameter, value). A record must match all of them."""

    @property
    def reads(self) -> bool:
        """Whether the scope lets its bearer see records, by a read or by a search."""
        return "r" in self.permissions or "s" in self.permissions

    def covers(self, resource_type: str, permission: Permission) -> bool:
        return self.type in ("*", resource_type) and permission in self.permissions

    def matches(self, resource: Mapping[str, Any]) -> bool:
        """Return whether a resource matches the scope's filters. A filter that we cannot evaluate matches nothing."""
        return all(_matches_filter(name, value, resource) for name, value in self.conditions)


@dataclass(frozen=True, slots=True)
class Scopes:
    """All scopes of a token, together with the limits of its bearer's role."""

    granted: tuple[SmartScope, ...]
    role_limits: RoleLimits = NO_LIMITS
    asked: tuple[str, Permission] | None = None
    """The type that a request reads or searches, and which of the two. Its results need a scope for exactly that."""
    is_listing: bool = False
    """Whether the request lists records, so that the filters of search scopes apply to every type in its answer."""

    @staticmethod
    def parse(text: str) -> "Scopes":
        """Parse the `scope` claim. Anything that is not a SMART scope, such as `openid`, grants nothing."""
        return Scopes(tuple(_scopes(text.split())))

    def of(self, contexts: Collection[ScopeContext]) -> "Scopes":
        """Return only the scopes for these contexts."""
        return replace(self, granted=tuple(one for one in self.granted if one.who in contexts))

    def within(self, role_limits: RoleLimits) -> "Scopes":
        """Return the same scopes, restricted to these role limits."""
        return replace(self, role_limits=role_limits)

    @property
    def has_conditions(self) -> bool:
        """Whether any scope has a filter, so that a record's content decides whether it is covered."""
        return any(one.conditions for one in self.granted)

    @property
    def depend_on_content(self) -> bool:
        """Whether a record's type is not enough to tell if it may be shown."""
        return self.has_conditions or bool(self.role_limits.first_month)

    @property
    def are_unlimited(self) -> bool:
        """Whether every record may be shown."""
        has_all = any(one.type == "*" and not one.conditions and one.reads for one in self.granted)
        if has_all and self.asked is not None:
            has_all = any(one.covers(*self.asked) and not one.conditions for one in self.granted)
        if has_all and self.is_listing and self.has_conditions:
            has_all = any(one.covers("*", "s") and not one.conditions for one in self.granted)
        return has_all and not self.role_limits.types and not self.role_limits.first_month

    def show_type(self, resource_type: str) -> bool:
        """Return whether records of this type may be read or searched."""
        return self.cover(resource_type, "r") or self.cover(resource_type, "s")

    def cover(self, resource_type: str, permission: Permission) -> bool:
        """Return whether a scope and the role's limits allow this permission on the type, ignoring filters."""
        return self.role_limits.allows_type(resource_type) and any(
            one.covers(resource_type, permission) for one in self.granted
        )

    def show(self, resource: Mapping[str, Any]) -> bool:
        """Return whether the scopes and the role's limits let this resource be read or searched."""
        kind = str(resource.get("resourceType"))
        permissions = self._needed_for(kind)
        for one in self.granted:
            if any(one.covers(kind, permission) for permission in permissions) and (
                not one.conditions or one.matches(resource)
            ):
                return self.role_limits.allows_resource(resource)
        return False

    def _needed_for(self, resource_type: str) -> tuple[Permission, ...]:
        """Return the permissions of which one must cover a record of this type in the answer."""
        if self.asked is not None and self.asked[0] == resource_type:
            return (self.asked[1],)
        return ("s",) if self.is_listing and self.cover(resource_type, "s") else ("r", "s")

    def permit(self, permission: Permission, resource: Mapping[str, Any]) -> bool:
        """Return whether a scope gives this permission on the resource, and the role's limits allow its type."""
        kind = str(resource.get("resourceType"))
        own = (one for one in self.granted if one.covers(kind, permission))
        return self.role_limits.allows_type(kind) and any(one.matches(resource) for one in own)


def _scopes(texts: Iterable[str]) -> Iterable[SmartScope]:
    for text in texts:
        match = _SCOPE.fullmatch(text)
        if match is not None:
            permissions = _VERSION_1.get(match["permissions"], match["permissions"])
            conditions = tuple(parse_qsl(match["filter"] or "", keep_blank_values=True))
            yield SmartScope(match["who"], "*" if match["type"] == "all" else match["type"], permissions, conditions)


def _matches_filter(name: str, value: str, resource: Mapping[str, Any]) -> bool:
    if name not in ("category", "code"):
        return False
    system, separator, code = value.rpartition("|")
    return any(found == code and (not separator or (own or "") == system) for own, found in codings(resource.get(name)))
