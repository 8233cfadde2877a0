"""Limit what each role or application may request. Consents decide only within these limits.

For example, insurers and agencies see only the resource types and periods that their task needs, however much a patient
has allowed.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from p2pledger.fhir.clinical_dates import months_of
from p2pledger.health.consent.purposes import Purpose, covers
from p2pledger.primitives.errors import Rejected


@dataclass(frozen=True, slots=True)
class RoleLimits:
    """The resource types, months and purposes to which one reader's requests are limited."""

    types: frozenset[str] = frozenset()
    """The resource types that may be read. Empty: all."""
    first_month: int = 0
    """The earliest month whose records may be read, such as 202611. 0: no limit.

    As with consents, a record belongs to the month in which its clinical date begins.
    """
    purposes: tuple[Purpose, ...] = ()
    """The allowed purposes of use. The first is the default for a request that names none. Empty: any."""

    def allows_type(self, resource_type: str) -> bool:
        return not self.types or resource_type in self.types

    def allows(self, resource_type: str, month: int) -> bool:
        """Return whether a record of this type and month is within the limits."""
        return self.allows_type(resource_type) and month >= self.first_month

    def allows_resource(self, resource: Mapping[str, Any]) -> bool:
        """Return whether a resource is within the limits. An undated one is, and one with a malformed date is not."""
        try:
            months = months_of(dict(resource)) if self.first_month else None
        except Rejected:  # A record with an unreadable date might be too old.
            return False
        return self.allows(str(resource.get("resourceType")), self.first_month if months is None else months[0])

    def allows_purpose(self, purpose: Purpose) -> bool:
        return not self.purposes or any(covers(one, purpose) for one in self.purposes)


NO_LIMITS = RoleLimits()
