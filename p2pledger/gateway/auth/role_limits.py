"""Configured limits on what each role or application may request. Consents decide only within these limits.

For example, insurers and agencies see only the resource types and periods that their task needs, however much a patient
has allowed.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from p2pledger.fhir.clinical_dates import months_of
from p2pledger.gateway.config import GatewayConfig, RoleLimitsSection
from p2pledger.health.consent.purposes import Purpose, covers
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import Rejected

_BY_ROLE: Mapping[Role, RoleLimitsSection] = {
    "claims": RoleLimitsSection(
        types=("Patient", "Coverage", "Claim", "ExplanationOfBenefit", "Organization"), purposes=("HPAYMT",)
    )
}
"""Where the settings do not say otherwise."""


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


@dataclass(frozen=True, slots=True)
class RoleLimitTable:
    """All the role limits of one organisation."""

    services: Mapping[str, RoleLimitsSection] = field(default_factory=dict)
    roles: Mapping[Role, RoleLimitsSection] = field(default_factory=dict)

    @staticmethod
    def of(config: GatewayConfig) -> "RoleLimitTable":
        return RoleLimitTable(config.services, config.roles)

    def remit(self, subject: str, roles: Collection[Role], now_ms: int) -> RoleLimits:
        """Of a program by its name; of a person by the one role that the staff list gives."""
        known = {**_BY_ROLE, **self.roles}
        found = self.services.get(subject) or next((known[role] for role in roles if role in known), None)
        if found is None:
            return EVERYTHING
        return RoleLimits(frozenset(found.types), _month_before(found.months, now_ms), found.purposes)


def _month_before(months: int, now_ms: int) -> int:
    """The first of so many months up to now; 0 for 0."""
    if not months:
        return 0
    now = datetime.fromtimestamp(now_ms / 1000, UTC)
    years, month = divmod(now.year * 12 + now.month - months, 12)
    return years * 100 + month + 1
