"""Classify events for the event feed: which topics an event belongs to, and which person it concerns.

Events that are not listed here are not published in any feed. For example, subscribers do not learn who registered whom
at which organisation.
"""

from collections.abc import Mapping
from typing import Literal

from p2pledger.health.access.break_glass import BreakGlassRateExceeded, BreakGlassReviewed, BreakGlassUsed
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.access.emergency import EmergencyAnchored
from p2pledger.health.consent.contracts import ConsentGranted, ConsentRevoked
from p2pledger.health.consent.proxies import DeceasedMarked, ProxyGranted, ProxyRevoked
from p2pledger.health.consent.proxy_limits import ProxyLimited
from p2pledger.health.consent.proxy_rules import ProxyRuleVoted
from p2pledger.health.consent.restrictions import DefaultRestored
from p2pledger.health.deployed.calls import ContractEmitted
from p2pledger.health.deployed.changes import ContractChanged
from p2pledger.health.enrolment.claims import ClaimOffered, PatientClaimed
from p2pledger.health.enrolment.desk_recovery import DeskRecoveryChanged, RecoveryOffered
from p2pledger.health.enrolment.merges import PatientsMerged, PatientsSeparated
from p2pledger.health.enrolment.paper import PaperRecorded
from p2pledger.health.identity.directory import KeyRotated
from p2pledger.health.identity.guardians import GuardiansChanged, PatientFrozen, PatientUnfrozen
from p2pledger.health.identity.recovery import RecoveryFinalized, RecoveryStarted, RecoveryVetoed
from p2pledger.health.identity.stolen_keys import IdentityRekeyed, KeyRevoked
from p2pledger.health.key_release.release_receipts import SharesReleased
from p2pledger.health.records.erasure import ErasureCertified, ErasureDecided, ErasureRequested
from p2pledger.health.records.integrity import IntegrityAlerted
from p2pledger.health.registry import AnyEvent
from p2pledger.primitives.ids import Bytes16

Topic = Literal[
    "access", "consent", "break-glass", "recovery", "release", "erasure", "integrity", "contract", "consent-settings"
]
"""What a feed subscriber can ask for.

- `access`: every access decision, including emergency accesses.
- `consent`: consents, and also proxies, deaths and merges, because they change who may read.
- `break-glass`: emergency accesses, their reviews and rate alerts.
- `recovery`: every change of a person's key, claim codes and claims, and everything that guardians do.
- `release`: a validator reports that it has released key shares for an allowed access.
- `erasure`: erasure requests, the custodian's decisions, and the holders' certificates.
- `integrity`: somebody received a record that does not match its commitment.
- `contract`: the events of deployed contracts, and their deployments, upgrades and retirements. Only members, and the
  readers whom they name, get these.
- `consent-settings`: restored default policies, limits on proxies, and the votes on them. Nodes before 0.4.0 lack it.
"""

_TOPICS: Mapping[type, frozenset[Topic]] = {
    AccessDecided: frozenset({"access"}),
    ConsentGranted: frozenset({"consent"}),
    ConsentRevoked: frozenset({"consent"}),
    ProxyGranted: frozenset({"consent"}),
    ProxyRevoked: frozenset({"consent"}),
    DeceasedMarked: frozenset({"consent"}),
    PaperRecorded: frozenset({"consent"}),
    PatientsMerged: frozenset({"consent"}),
    PatientsSeparated: frozenset({"consent"}),
    DefaultRestored: frozenset({"consent-settings"}),
    ProxyLimited: frozenset({"consent-settings"}),
    ProxyRuleVoted: frozenset({"consent-settings"}),
    BreakGlassUsed: frozenset({"break-glass"}),
    EmergencyAnchored: frozenset({"break-glass"}),
    BreakGlassReviewed: frozenset({"break-glass"}),
    BreakGlassRateExceeded: frozenset({"break-glass"}),
    SharesReleased: frozenset({"release"}),
    ErasureRequested: frozenset({"erasure"}),
    ErasureDecided: frozenset({"erasure"}),
    ErasureCertified: frozenset({"erasure"}),
    IntegrityAlerted: frozenset({"integrity"}),
    ContractChanged: frozenset({"contract"}),
    ContractEmitted: frozenset({"contract"}),
    KeyRotated: frozenset({"recovery"}),
    ClaimOffered: frozenset({"recovery"}),
    PatientClaimed: frozenset({"recovery"}),
    DeskRecoveryChanged: frozenset({"recovery"}),
    RecoveryOffered: frozenset({"recovery"}),
    KeyRevoked: frozenset({"recovery"}),
    IdentityRekeyed: frozenset({"recovery"}),
    GuardiansChanged: frozenset({"recovery"}),
    RecoveryStarted: frozenset({"recovery"}),
    RecoveryVetoed: frozenset({"recovery"}),
    RecoveryFinalized: frozenset({"recovery"}),
    PatientFrozen: frozenset({"recovery"}),
    PatientUnfrozen: frozenset({"recovery"}),
}
_NONE: frozenset[Topic] = frozenset()


def topics_of(event: AnyEvent) -> frozenset[Topic]:
    """Return the topics of an event. The set is empty for events that are not published in feeds."""
    found = _TOPICS.get(type(event), _NONE)
    if isinstance(event, AccessDecided) and event.purpose == "BTG":
        return found | {"break-glass"}
    return found


def person_of(event: AnyEvent) -> Bytes16 | None:
    """Return the did of the patient or other person whom an event concerns, or None if there is none."""
    for name in ("pid", "did", "subject"):
        found = getattr(event, name, None)
        if found is not None:
            return Bytes16(found)
    return None
