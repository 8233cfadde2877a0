"""Look up the limits that the settings give a role or a program."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from p2pledger.gateway.config import GatewayConfig, RoleLimitsSection
from p2pledger.health.vocabulary import Role
from p2pledger.http.auth.role_limits import NO_LIMITS, RoleLimits

_DEFAULTS: Mapping[Role, RoleLimitsSection] = {
    "claims": RoleLimitsSection(
        types=("Patient", "Coverage", "Claim", "ExplanationOfBenefit", "Organization"), purposes=("HPAYMT",)
    )
}
"""The default limits, for roles that the settings do not mention."""


@dataclass(frozen=True, slots=True)
class RoleLimitTable:
    """All the role limits of one organisation."""

    services: Mapping[str, RoleLimitsSection] = field(default_factory=dict)
    roles: Mapping[Role, RoleLimitsSection] = field(default_factory=dict)

    @staticmethod
    def of(config: GatewayConfig) -> "RoleLimitTable":
        return RoleLimitTable(config.services, config.roles)

    def for_reader(self, subject: str, roles: Collection[Role], now_ms: int) -> RoleLimits:
        """Return a program's limits by its name, or a person's by their role on the staff list."""
        known = {**_DEFAULTS, **self.roles}
        found = self.services.get(subject) or next((known[role] for role in roles if role in known), None)
        if found is None:
            return NO_LIMITS
        return RoleLimits(frozenset(found.types), _first_month(found.months, now_ms), found.purposes)


def _first_month(months: int, now_ms: int) -> int:
    """Return the first of the last `months` months, the current one included, as YYYYMM. Return 0 for 0."""
    if not months:
        return 0
    now = datetime.fromtimestamp(now_ms / 1000, UTC)
    years, month = divmod(now.year * 12 + now.month - months, 12)
    return years * 100 + month + 1
