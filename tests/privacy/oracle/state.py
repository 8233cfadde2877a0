"""Everything that decides an answer at one moment of a case."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Literal

from tests.privacy.oracle.consents import Consent, Merge
from tests.privacy.oracle.readers import RoleLimits
from tests.privacy.oracle.records import OURS, THEIRS, Chart, Record

MODES: Mapping[str, Mapping[str, str]] = {
    "overlay": {OURS: "upstream"},
    "vault": {OURS: "vault"},
    "at": {THEIRS: "upstream"},
    "merged": {OURS: "upstream", THEIRS: "upstream"},
    "vaults": {OURS: "vault", THEIRS: "vault"},
    "mixed": {OURS: "upstream", THEIRS: "vault"},
    "wallet": {OURS: "vault"},
}
"""Where each hospital keeps the records that are read.

In the mode `at` they are read below `/at/NAME`, and in the mode `wallet` through the patient's own gateway.
"""

Outage = Literal[
    "quorum", "node", "custodian", "upstream", "lookups", "incomplete", "wrong patient", "disk", "other member"
]


@dataclass(frozen=True, slots=True)
class Settings:
    """What stays the same throughout a case."""

    mode: str = "overlay"
    policy: str = "deny"
    leases: Literal["none", "asking", "trusting"] = "none"
    """`asking` has `leases.trust_s = 0`, and `trusting` the default of one second."""
    limits: tuple[tuple[str, RoleLimits], ...] = ()
    """By role, or by the name of the service."""
    is_newest_protocol: bool = True
    """If not, the chain has protocol version 3."""
    finds_by_identifier: bool = False
    """Whether the other member is asked for a patient by her national number, and not by our identifier table."""
    other_is_old: bool = False
    """Whether the other member's gateway has only the route of release 0.2.0."""
    is_enrolled: bool = True
    """Whether `gateway enrol` has run. If not, our gateway enrols the upstream server's patients at first sight."""
    lists_types: bool = True
    """Whether the upstream servers say which types they have. If not, a whole chart costs a search for every type."""
    is_chart_long: bool = False
    """Whether `limits.listed_records` is so low that the gateway searches for the records that labels come from."""
    vendor: str = ""
    """The vendor whose mock stands in front of the upstream servers, if any."""

    def in_vault(self, site: str) -> bool:
        return MODES[self.mode].get(site) == "vault"


@dataclass(frozen=True)
class State:
    settings: Settings
    charts: tuple[Chart, ...]
    records: tuple[Record, ...]
    """All versions, the oldest first."""
    consents: tuple[Consent, ...] = ()
    revoked: frozenset[int] = frozenset()
    merges: tuple[Merge, ...] = ()
    departed: frozenset[str] = frozenset()
    """Those who were taken off the staff list."""
    has_expired: bool = False
    """Whether `EXPIRY_S` has passed."""
    outage: Outage | None = None
    unseen: frozenset[Record] = frozenset()
    """The versions that have arrived since the label lookups that an answer shares."""

    @cached_property
    def current(self) -> dict[str, Record]:
        """The newest version of each record, by name."""
        return {one.name: one for one in self.records}

    def chart(self, name: str | None) -> Chart | None:
        return next((one for one in self.charts if one.id == name), None)

    def is_in_force(self, consent: Consent) -> bool:
        return consent.number not in self.revoked and not (consent.expires and self.has_expired)

    def storing(self, *records: Record) -> "State":
        """Return the state after these records, or new versions, have arrived together."""
        arrival = 1 + max((one.arrival for one in self.records), default=0)
        return replace(self, records=(*self.records, *(replace(one, arrival=arrival) for one in records)))

    def without(self, names: Collection[str]) -> "State":
        """Return the state of a world in which these records never existed. A chart goes with its Patient."""
        charts = tuple(one for one in self.charts if f"Patient/{one.id}" not in names)
        return replace(self, charts=charts, records=tuple(one for one in self.records if one.name not in names))
