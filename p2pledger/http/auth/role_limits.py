"""Configured limits on what each role or application may request. Consents decide only within these limits.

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
    """What one reader may ask for."""

    types: frozenset[str] = frozenset()
    """Empty: all."""
    first_month: int = 0
    """A record counts for the month in which what it says began, as with consents: 202611."""
    purposes: tuple[Purpose, ...] = ()
    """The first one is meant where a request names none. Empty: any."""

    def has_type(self, resource_type: str) -> bool:
        return not self.types or resource_type in self.types

    def has(self, resource_type: str, month: int) -> bool:
        """Whether a record of this type and month belongs to it."""
        return self.has_type(resource_type) and month >= self.first_month

    def shows(self, resource: Mapping[str, Any]) -> bool:
        """The same of a resource; one without a date is as of now. Raises Rejected for a date that is none."""
        try:
            months = months_of(dict(resource)) if self.first_month else None
        except Rejected:  # A record with an unreadable date might be too old.
            return False
        return self.has(str(resource.get("resourceType")), self.first_month if months is None else months[0])

    def serves(self, purpose: Purpose) -> bool:
        return not self.purposes or any(covers(one, purpose) for one in self.purposes)


EVERYTHING = RoleLimits()
