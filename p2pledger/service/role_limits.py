"""Limit what each role or application may request. Consents decide only within these limits.

For example, insurers and agencies see only the resource types and periods that their task needs, however much a patient
has allowed. The limits are stated in config.toml, and the vault service stores them for all other services.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from p2pledger.health.consent.purposes import Purpose, covers
from p2pledger.health.fhir.clinical_dates import months_of
from p2pledger.health.vocabulary import Role
from p2pledger.home.config import Config
from p2pledger.primitives.errors import ConfigError, InvalidInput, Rejected
from p2pledger.service.database.store import Store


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
    is_source: bool = False
    """Whether this is a program that may write records that it may not read."""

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


class RoleLimitsSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Limits on what a role or a program may ask for. Consents decide within these limits."""

    types: tuple[str, ...] = ()
    """The FHIR resource types that may be read. Empty: all."""
    months: Annotated[int, Meta(ge=0, le=1_200)] = 0
    """Show only records of this many past months. 0: no limit."""
    purposes: tuple[Purpose, ...] = ()
    """The allowed purposes of use; the first is the default. Empty: any."""
    source: bool | None = None
    """For a program only: whether it is one of the hospital's own systems, which files and corrects records whatever a
    patient has restricted. `doctor` asks for this setting once a program writes.
    """


_TABLE, _ROW = "role limits", b"1"
"""The row is named after its format."""
_DEFAULTS: Mapping[Role, RoleLimitsSection] = {
    "claims": RoleLimitsSection(
        types=("Patient", "Coverage", "Claim", "ExplanationOfBenefit", "Organization"), purposes=("HPAYMT",)
    )
}
"""The default limits, for roles that the settings do not mention."""


class RoleLimitTable(msgspec.Struct, frozen=True, omit_defaults=True):
    """All the role limits of one organisation."""

    services: dict[str, RoleLimitsSection] = {}
    roles: dict[Role, RoleLimitsSection] = {}

    @staticmethod
    def of_home(config: Config) -> "RoleLimitTable":
        """Return the limits in config.toml, including any under [gateway]. Raises ConfigError."""
        try:
            own = msgspec.convert({"services": config.services, "roles": config.roles}, RoleLimitTable)
            return own.over(msgspec.convert(config.gateway, RoleLimitTable))
        except msgspec.ValidationError as error:
            raise ConfigError(f"the role limits in config.toml: {error}") from error

    @staticmethod
    def load(data: bytes) -> "RoleLimitTable":
        """Decode what `dump` has returned. Raises InvalidInput."""
        try:
            return msgspec.json.decode(data, type=RoleLimitTable)
        except msgspec.DecodeError as error:
            raise InvalidInput(f"the role limits cannot be read; upgrade this program: {error}") from error

    def dump(self) -> bytes:
        return msgspec.json.encode(self, order="sorted")

    def over(self, other: "RoleLimitTable") -> "RoleLimitTable":
        """Add the other table's limits for the roles and programs that this one does not mention."""
        return RoleLimitTable(other.services | self.services, other.roles | self.roles)

    def by_setting(self) -> dict[str, RoleLimitsSection]:
        """Return the limits by the names of their sections, with the types in one order."""
        named = {f"services.{name}": one for name, one in self.services.items()}
        named |= {f"roles.{name}": one for name, one in self.roles.items()}
        return {name: msgspec.structs.replace(one, types=tuple(sorted(one.types))) for name, one in named.items()}

    def for_reader(self, subject: str, roles: Collection[Role], now_ms: int) -> RoleLimits:
        """Return a program's limits by its name, or a person's by their role on the staff list."""
        known = {**_DEFAULTS, **self.roles}
        found = self.services.get(subject) or next((known[role] for role in roles if role in known), None)
        if found is None:
            return NO_LIMITS
        is_source = subject in self.services and bool(found.source)
        return RoleLimits(frozenset(found.types), _first_month(found.months, now_ms), found.purposes, is_source)


def stored_role_limits(tables: Store) -> RoleLimitTable:
    """Return the limits with which a vault service last started. Blocks, and raises StoreError."""
    return RoleLimitTable.load(tables.get(_TABLE, _ROW) or b"{}")


def store_role_limits(tables: Store, limits: RoleLimitTable) -> None:
    """Put limits in force for all services. Blocks, and raises StoreError."""
    if (tables.get(_TABLE, _ROW) or b"{}") != limits.dump():
        tables.put(_TABLE, {_ROW: limits.dump()})


def _first_month(months: int, now_ms: int) -> int:
    """Return the first of the last `months` months, the current one included, as YYYYMM. Return 0 for 0."""
    if not months:
        return 0
    now = datetime.fromtimestamp(now_ms / 1000, UTC)
    years, month = divmod(now.year * 12 + now.month - months, 12)
    return years * 100 + month + 1
