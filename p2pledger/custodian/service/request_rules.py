"""The one table of who may send each request to the custodian service, and whether it is answered in an outage.

A request without a row is refused. What each task needs of the nodes is in docs/reference/outages.md.
"""

from enum import Enum, Flag, auto
from typing import NamedTuple, TypeAlias, get_args

from p2pledger.health.wire.api import GetAlerts, GetConsents, GetErasures, GetGuardians, GetLine, GetLog
from p2pledger.health.wire.dry_run_api import CheckPolicies
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Shape, decode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire import custodian_wire as wire
from p2pledger.records.wire.details_wire import KeepDetails, ListDetails, ListGaps, ListRemainingLines
from p2pledger.records.wire.discovery_wire import (
    ConfirmChart,
    FindChart,
    FindMerged,
    GetBirthDate,
    GetIdentity,
    GetRegistration,
    KeepEmergencyNote,
    ListEmergencyNotes,
    ReadEmergencyNote,
)
from p2pledger.records.wire.effects_wire import DescribeEffects, NameEssentials, NameRecords, NameVisits, PreviewEffects
from p2pledger.records.wire.enrolment_wire import (
    DescribeConsents,
    DescribePatient,
    DescribePatientOf,
    EnrolForRead,
    EnrolInEmergency,
    EnrolPatients,
    EnrolWithDetails,
    ListHolders,
    ListWaitingPatients,
)
from p2pledger.records.wire.judge_wire import JudgeRequest
from p2pledger.records.wire.naming_wire import AnnounceGateway, CheckNaming, GetKeyNames
from p2pledger.records.wire.patient_wire import FetchOwn, FetchOwnPart
from p2pledger.records.wire.portal_wire import (
    CheckCard,
    ExchangeSpareKeys,
    KeepReaderNote,
    ListReaderNotes,
    SearchStaff,
)
from p2pledger.records.wire.privacy_wire import KeepStaffNames, PatientPrivacyRequest
from p2pledger.records.wire.proxy_wire import ProxyRequest, WitnessRequest
from p2pledger.records.wire.rights_wire import RightsRequest
from p2pledger.records.wire.rules_wire import RulesRequest
from p2pledger.records.wire.search_wire import AskListProgress, AskOwnKeys, FetchWithKeys, FilterRecords
from p2pledger.records.wire.staff_wire import StaffRequest
from p2pledger.records.wire.summary_wire import (
    FindCosigners,
    IdentifyPatient,
    ListPage,
    ListPriorities,
    ListSummaryPage,
)
from p2pledger.records.wire.wallet_wire import FetchWalletCopy, KeepWalletCopy
from p2pledger.records.wire.wire import FetchRecords, Question
from p2pledger.wallet.consents import ConsentCard

AboutPatients: TypeAlias = GetLog | GetLine | GetConsents | GetAlerts | GetErasures | GetGuardians | CheckPolicies
_ABOUT_PATIENTS: Shape[AboutPatients] = Shape(AboutPatients)


class Senders(Flag):
    """Who may send a request."""

    OWN = auto()
    """The organisation's own gateways and consoles (`vault.gateways`)."""
    PARTNER = auto()
    """Those of other members (`vault.partners`)."""
    PATIENT = auto()
    """The patient whom the request is about, with her current key."""
    PROXY = auto()
    """A proxy who may consent for her."""
    MERGED = auto()
    """The patient into whose identity this one was merged."""
    ANYBODY = auto()
    """Any key, because the request carries its own proof: an allowed access, a proxy's rights, or a secret name."""


class Outage(Enum):
    """What happens to a request while the custodian's shared database is down."""

    ANSWERED = auto()
    """It is answered from this machine's copy of the database, and logs into the spool. Any other change fails."""
    FAILS = auto()
    """It fails as temporary if it needs the database."""


class RequestRule(NamedTuple):
    """One row of the table."""

    senders: Senders
    outage: Outage


OWN, PARTNER, PATIENT, PROXY, MERGED, ANYBODY = Senders
ANSWERED, FAILS = Outage

_TABLE = (
    # Records
    (FetchRecords | FetchOwn | FetchOwnPart | ProxyRequest, ANYBODY, ANSWERED),
    (wire.ListAllowed | wire.ListChanged | wire.ListVersions, OWN | PARTNER | PATIENT, ANSWERED),
    (ListPage | ListSummaryPage | wire.ListCosigned | FindCosigners | FindChart, OWN | PARTNER, ANSWERED),
    (ConfirmChart | AskListProgress, OWN | PARTNER, ANSWERED),
    (FilterRecords, OWN | PARTNER | PATIENT, ANSWERED),
    (FetchWithKeys | AskOwnKeys, OWN, ANSWERED),
    (wire.ListDoubts, OWN | PARTNER | PATIENT, ANSWERED),
    (ListPriorities, OWN | PATIENT, ANSWERED),
    (wire.FindSharedIds, OWN | PARTNER, FAILS),
    (wire.TakeIn | wire.TakeFilePart | wire.ReviseRecord | wire.NameHandles | wire.ShowAccess, OWN, FAILS),
    (wire.CreateRecords | wire.CorrectRecord | wire.PatchRecord | wire.FindNumbered | wire.FindUnretracted, OWN, FAILS),
    # Consents
    (wire.DescribeChart | DescribePatient | DescribeConsents, OWN | PATIENT, ANSWERED),
    (wire.ListCards | ListReaderNotes | DescribeEffects | PreviewEffects | NameVisits, OWN | PATIENT, ANSWERED),
    (wire.DescribeChartOf | DescribePatientOf | JudgeRequest, OWN, ANSWERED),
    (CheckCard, OWN | PARTNER, ANSWERED),
    (NameRecords, OWN | PATIENT, ANSWERED),
    (NameEssentials, OWN | PATIENT | PROXY, ANSWERED),
    (wire.KeepCard | KeepReaderNote, OWN | PATIENT | PROXY, FAILS),
    (wire.ProposeConsent | wire.ProposeEnd | wire.ListProposed, OWN | PATIENT, FAILS),
    (wire.ProposeUpstreamConsent, OWN, FAILS),
    # Patients, their keys and their proxies
    (wire.FindPerson | wire.FindIdentifier | wire.ListIdentifiers | ListHolders, OWN, ANSWERED),
    (GetBirthDate | GetIdentity | GetRegistration | FindMerged, OWN, ANSWERED),
    (EnrolPatients | EnrolWithDetails | EnrolForRead | EnrolInEmergency | ListWaitingPatients, OWN, ANSWERED),
    (IdentifyPatient, OWN, FAILS),
    (ExchangeSpareKeys, OWN | PATIENT, FAILS),
    (KeepWalletCopy, PATIENT, FAILS),
    (FetchWalletCopy | RightsRequest, ANYBODY, FAILS),
    (WitnessRequest, OWN | PARTNER, FAILS),
    # Staff
    (wire.Enrol | wire.FindStaff | wire.DescribeReader | wire.CheckStaffList, OWN, ANSWERED),
    (StaffRequest | CheckNaming | GetKeyNames | RulesRequest, OWN, ANSWERED),
    (AnnounceGateway, OWN, FAILS),
    (KeepStaffNames, OWN | PARTNER, FAILS),
    (SearchStaff, PATIENT, FAILS),
    # Emergencies
    (wire.CosignEmergency | wire.PrepareOpening | wire.OpenSummary | wire.ShowSummary, OWN, ANSWERED),
    (ListEmergencyNotes, OWN, ANSWERED),
    (wire.KeepSlip | ReadEmergencyNote, OWN | PARTNER, ANSWERED),
    (KeepEmergencyNote, PATIENT, FAILS),
    # The log
    (KeepDetails, OWN, FAILS),
    (ListDetails, OWN | PATIENT | MERGED, FAILS),
    (ListGaps, OWN | PATIENT | MERGED, FAILS),
    (wire.AskNode | ListRemainingLines | wire.ListSlips | PatientPrivacyRequest, OWN | PATIENT, FAILS),
)
RULES: dict[object, RequestRule] = {
    kind: RequestRule(senders, outage) for kinds, senders, outage in _TABLE for kind in get_args(kinds) or [kinds]
}
_WORDS = {
    OWN: "this organisation's gateways (vault.gateways)",
    PARTNER: "those of its partners (vault.partners)",
    PATIENT: "its patients about themselves",
}


def rule_for(request: Question) -> RequestRule:
    """Return a request's row."""
    return RULES.get(type(request), RequestRule(Senders(0), FAILS))


def is_answered_in_outages(request: Question) -> bool:
    """Return whether a request may be answered from this machine's copy of the database."""
    return rule_for(request).outage is ANSWERED


def refusal(request: Question) -> Rejected:
    """Return the error for a sender whom the table does not allow."""
    allowed = ", and ".join(words for one, words in _WORDS.items() if one in rule_for(request).senders)
    return Rejected(Code.E_ROLE, f"{type(request).__name__} is only for {allowed}")


def patient_in(request: Question) -> Bytes16 | None:
    """Return the patient who may send a request whose row has `PATIENT`, if there is one. Raises InvalidInput."""
    match request:
        case wire.ListChanged() | DescribeConsents():
            return patient_in(request.question)
        case wire.KeepCard():
            return Bytes16(ConsentCard.load(request.card).pid)
        case wire.AskNode():
            asked = node_request(request)
            return None if isinstance(asked, CheckPolicies) else asked.pid
    return getattr(request, "pid", None) if PATIENT in rule_for(request).senders else None


def node_request(request: wire.AskNode) -> AboutPatients:
    """Decode a request that is to be passed on to the node. Raises InvalidInput."""
    return decode(_ABOUT_PATIENTS, request.question, limits.CLIENT_FRAME_BYTES_MAX)
