"""Everything that decides an answer at one moment of a case."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Literal, get_args

from tests.privacy.oracle.consents import Consent, Merge
from tests.privacy.oracle.readers import STAFF, Employee, RoleLimits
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

Flaw = Literal[
    "with 400", "with 403", "with 429", "with a sign-in page", "with an outcome", "with the wrong record",
    "on the first page", "on the last page", "with expired pages", "with looping pages", "in the twin's chart",
    "for record 900", "ignoring identifiers", "without searches by reference",
]  # fmt: skip
"""Further manners in which a type can fail, which can be combined. `harness/flaws.py` has the server's answers."""
Outage = Literal[
    "quorum", "node", "all nodes", "gateway's nodes", "custodian", "disk", "database", "custodian's database",
    "upstream", "lookups", "incomplete", "wrong patient", "other member", "staff export", "copies",
    "later pages", "Patient", "Observation", "Encounter", "DiagnosticReport", "Condition", "Practitioner",
    "ServiceRequest", "Medication", "Binary", "PractitionerRole", "searches by reference",
    "slowly", "only in searches", "with 404",
    "only here", "only there", "their custodian", "lost files", "altered files", "lost batches", "altered manifests",
    "unchecked restore",
    Flaw, "AllergyIntolerance", "DocumentReference", "Group", "Location", "Procedure",
]  # fmt: skip
"""With `gateway's nodes`, only the vault service reaches them. A full `disk` stops the gateway's access details, and
`database` everything that it writes, for which a gateway may have a spool. The `custodian's database` and the `copies`
of the state can still be read. A resource type means that the upstream server fails for that type alone.
"""
FAILING_TYPES = ("Patient", "Observation", "Encounter", "DiagnosticReport", "Condition", "Practitioner")
FAILING_TYPES += ("ServiceRequest", "Medication", "Binary", "PractitionerRole")
FAILING_TYPES += ("AllergyIntolerance", "DocumentReference", "Group", "Location", "Procedure")
MANNERS = frozenset({"slowly", "only in searches", "with 404"})
"""How a type can fail, other than with status 500 for every request. Only searches get the 404."""
FLAWS = frozenset(get_args(Flaw))
MANNERS |= FLAWS
PARTIAL_OUTAGES = (*FAILING_TYPES, "later pages", "incomplete", "lookups", "searches by reference")
"""The outages in which the upstream server answers only some requests, so that a lookup of labels can fail."""
SPARED_SITES = {"only here": THEIRS, "only there": OURS}
"""The upstream servers of both hospitals fail together, unless an outage has one of these words."""
DAMAGE = frozenset({"lost files", "altered files", "lost batches", "altered manifests", "unchecked restore"})
"""What can happen in a vault to the versions in `Settings.fragile`. The end of the outage repairs them.

An `unchecked restore` has lost their batches too, but the vault service has yet to find out which.
"""
NO_DECISIONS = frozenset({"quorum", "all nodes", "gateway's nodes"})
"""The outages in which the gateway gets no decision from the chain."""
Service = Literal["gateway", "custodian", "node"]


@dataclass(frozen=True, slots=True)
class Policy:
    """A policy of the consortium."""

    rule: Literal["no nurses", "two physicians for sensitive records"]
    outage: Literal["journal", "deny"] = "journal"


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
    gateways: int = 1
    """A second gateway of ours has the same staff secret and a store of its own, and knows every node."""
    has_replica: bool = False
    """Whether we keep a failover replica of the other member's vault."""
    fragile: tuple[tuple[str, int], ...] = ()
    """The id and version of each record that `DAMAGE` hits."""
    has_spool: bool = False
    quota: int = 200
    """The chain's `refusals_max`."""
    nodes_are_old: bool = False
    """Whether the nodes lack the feed, as those of release 0.4.0 do."""
    has_lying_node: bool = False
    """Whether one other member's node leaves every change out of its feed."""
    do_parts_hang: bool = False
    """Whether a node or service that is down accepts connections, and answers only after the outage."""
    is_narrow: bool = False
    """Whether labels are inherited by the narrow rule, as in every new hospital."""
    has_source: bool = False
    """Whether the program on the staff list is declared as a source."""
    page: int = 3
    """The size of an upstream server's pages. By default, even a small chart needs page links."""
    records_max: int = 0
    """`limits.records`, if it is set."""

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
    outages: frozenset[Outage] = frozenset()
    changed_staff: tuple[tuple[str, Employee], ...] = ()
    """The rows of the staff list that were changed or listed again, the newest last."""
    suspended: frozenset[str] = frozenset()
    """Who is suspended on the chain by hand: members of staff, or our hospital."""
    over_quota: frozenset[str] = frozenset()
    policy: Policy | None = None
    carers: tuple[tuple[str, Literal["full", "limited"]], ...] = ()
    """The charts for which the carer is a proxy, with the extent of the powers, the newest last."""
    stopped: frozenset[Service] = frozenset()
    has_slept: bool = False
    """Whether the present outage began while a service was stopped, which then cannot know what it has missed."""
    unseen: frozenset[Record] = frozenset()
    """The versions that have arrived since the label lookups that an answer shares."""
    separations: tuple[Merge, ...] = field(default=(), compare=False)
    """The merges that the desk has undone. They matter only by way of `former_duplicates`."""

    @cached_property
    def current(self) -> dict[str, Record]:
        """The newest version of each record, by name."""
        return {one.name: one for one in self.records}

    @cached_property
    def staff(self) -> dict[str, Employee]:
        return STAFF | dict(self.changed_staff)

    @cached_property
    def former_duplicates(self) -> frozenset[tuple[str, str]]:
        """The pairs of separated charts that a record still ties together, each in both orders."""
        if not self.separations:
            return frozenset()
        ties = {(one.chart, self.current[x].chart) for one in self.records for x in one.targets() if x in self.current}
        pairs = [(one.survivor, one.duplicate) for one in self.separations]
        return frozenset(x for pair in pairs if ties & {pair, pair[::-1]} for x in (pair, pair[::-1]))

    @property
    def rights(self) -> tuple:
        """Everything, apart from the records, that decides who may see what."""
        people = self.departed, self.changed_staff, self.suspended, self.carers
        identities = self.charts, self.merges, self.former_duplicates
        return *identities, self.consents, self.revoked, self.has_expired, self.policy, *people

    def chart(self, name: str | None) -> Chart | None:
        return next((one for one in self.charts if one.id == name), None)

    def is_in_force(self, consent: Consent) -> bool:
        return consent.number not in self.revoked and not (consent.expires and self.has_expired)

    def has_run_out(self, subject: str) -> bool:
        """Return whether somebody's contract has ended."""
        return self.has_expired and subject in self.staff and self.staff[subject].expires

    def storing(self, *records: Record) -> "State":
        """Return the state after these records, or new versions, have arrived together."""
        arrival = 1 + max((one.arrival for one in self.records), default=0)
        return replace(self, records=(*self.records, *(replace(one, arrival=arrival) for one in records)))

    def without(self, names: Collection[str]) -> "State":
        """Return the state of a world in which these records never existed. A chart goes with its Patient."""
        charts = tuple(one for one in self.charts if f"Patient/{one.id}" not in names)
        return replace(self, charts=charts, records=tuple(one for one in self.records if one.name not in names))
