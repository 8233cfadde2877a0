"""Look up the limits that the settings give a role or a program."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from p2pledger.gateway.config import GatewayConfig, RoleLimitsSection
from p2pledger.health.vocabulary import Role
from p2pledger.http.auth.role_limits import EVERYTHING, RoleLimits

_BY_ROLE: Mapping[Role, RoleLimitsSection] = {
    "claims": RoleLimitsSection(
        types=("Patient", "Coverage", "Claim", "ExplanationOfBenefit", "Organization"), purposes=("HPAYMT",)
    )
}
"""Where the settings do not say otherwise."""


@dataclass(frozen=True, slots=True)
class RoleLimitTable:
    """All the role limits of one organisation."""

    services: Mapping[str, RoleLimitsSection] = field(default_factory=dict)
    roles: Mapping[Role, RoleLimitsSection] = field(default_factory=dict)

    @staticmethod
    def of(config: GatewayConfig) -> "RoleLimitTable":
        return RoleLimitTable(config.services, config.roles)

    def for_reader(self, subject: str, roles: Collection[Role], now_ms: int) -> RoleLimits:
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
