"""The requests that a vault service answers from its machine's copy of the database while the database is down.

They only read, or they log into the spool. Some may also need a change, such as the enrolment of a patient who is new,
and fail then. Any other request fails as temporary if it needs the database.
"""

from typing import TypeAlias

from p2pledger.vault import custodian_wire as wire
from p2pledger.vault.discovery_wire import FindChart, ReadEmergencyNote
from p2pledger.vault.effects_wire import EffectsRequest
from p2pledger.vault.enrolment_wire import EnrolmentRequest
from p2pledger.vault.naming_wire import NamingRequest
from p2pledger.vault.patient_wire import FetchOwn
from p2pledger.vault.portal_wire import CheckCard, ListReaderNotes
from p2pledger.vault.proxy_wire import ProxyRequest
from p2pledger.vault.rules_wire import RulesRequest
from p2pledger.vault.staff_wire import StaffRequest
from p2pledger.vault.summary_wire import FindCosigners, ListPage, ListPriorities
from p2pledger.vault.wire import FetchRecords, Question

_Records: TypeAlias = FetchRecords | FetchOwn | ListPage | ListPriorities | FindCosigners | FindChart | ProxyRequest
_Lists: TypeAlias = wire.ListAllowed | wire.ListChanged | wire.ListCosigned | wire.ListVersions
_Consents: TypeAlias = (
    wire.DescribeChart | wire.DescribeChartOf | wire.ListCards | CheckCard | ListReaderNotes | EffectsRequest
)
_Patients: TypeAlias = wire.FindPerson | wire.FindIdentifier | wire.ListIdentifiers | EnrolmentRequest
_Staff: TypeAlias = wire.Enrol | wire.FindStaff | wire.DescribeReader | wire.CheckStaffList | StaffRequest
_Emergencies: TypeAlias = (
    wire.CosignEmergency | wire.KeepSlip | wire.PrepareOpening | wire.OpenSummary | wire.ShowSummary | ReadEmergencyNote
)


def is_answered_in_outages(question: Question) -> bool:
    """Return whether a request may be answered from the copy."""
    return isinstance(
        question, _Records | _Lists | _Consents | _Patients | _Staff | NamingRequest | RulesRequest | _Emergencies
    )
