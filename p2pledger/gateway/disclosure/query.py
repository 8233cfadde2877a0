"""A reader's request, in a form that does not depend on where the records are stored."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import get_args

from p2pledger.gateway.disclosure.guest import Guest
from p2pledger.gateway.disclosure.trail import Trail
from p2pledger.gateway.errors import DENIED, OVER_QUOTA, UNKNOWN_PATIENT
from p2pledger.gateway.people.staff_readers import Practitioner
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.upstream.pace import Pace
from p2pledger.health.consent.evaluator import CLINICAL_ROLES, Reader
from p2pledger.health.consent.purposes import Purpose
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import Fault, RequestError

_PURPOSES: dict[str, Purpose] = {purpose: purpose for purpose in get_args(Purpose)}
_NO_PURPOSE = Fault(400, "invalid", "The purpose of use is missing, unknown or not allowed. Set Purpose-Of-Use.")
_MAY_NOT_BREAK_GLASS = Fault(
    400, "invalid", "You may not break the glass, because you are in no emergency group. Ask a colleague."
)


@dataclass(frozen=True, slots=True)
class RecordQuery:
    """One request by an authenticated caller."""

    caller: Bearer
    purpose: str | None
    """The value of the `Purpose-Of-Use` header."""
    now_ms: int
    reason: str | None = None
    """The reason given for breaking the glass."""
    may_wait: bool = True
    """Whether records may be sent before the chain has decided, with the access kept in the journal."""
    trail: Trail = field(default_factory=Trail, compare=False)
    """Logs the records that the request shows or writes."""
    may_lease: bool = False
    """Whether the request only reads. A write always gets a decision and a log entry of its own."""
    cosigner: Bearer | None = None
    """The colleague whose token came in the `Cosigner-Authorization` header."""
    may_share_lookups: bool = False
    """Whether labels may rest on the caller's lookups of the last second. Those that a write depends on never do."""
    chart: str | None = None
    """The patient in whose chart a read by id is to look, if the request says. Only vaults need to be told."""
    guest: Guest | None = field(default=None, compare=False)
    """Set if the caller is not ours, and so signs their own accesses."""
    is_for_members: bool = False
    """Whether Lists are searched by their ids alone, to find the patients on them. Such a List is never shown."""
    recorded_merges: dict[str, tuple[str, ...]] = field(default_factory=dict, compare=False)
    """The other ids of each patient whose links this emergency could not read, so that it waits for them only once."""
    pace: Pace = field(default_factory=Pace, compare=False)
    found_merges: dict[str, tuple[str, ...]] = field(default_factory=dict, compare=False)
    """The other ids of each patient as this request last found them, so that labelling need not look for them again."""

    @property
    def named_purpose(self) -> str | None:
        """The purpose in the token, or else the one in the header."""
        return self.caller.purpose or self.purpose

    @property
    def only_reads(self) -> bool:
        """Whether this is a reader's own read or search, and not one on which a write depends."""
        return self.may_lease and self.may_share_lookups

    @property
    def is_emergency_read(self) -> bool:
        """Whether staff break the glass to read, so that a partial answer with a warning is better than an error."""
        is_read = self.only_reads or self.guest is not None
        return is_read and self.named_purpose == "BTG" and not self.caller.is_patient

    @property
    def is_source(self) -> bool:
        """Whether the caller is a program that the hospital has declared as a source of records."""
        return self.caller.is_service and self.caller.scopes.role_limits.is_source

    @property
    def unknown_patient_fault(self) -> Fault:
        """The answer to a write for an unknown patient. A source needs no consent, so it can tell the reason anyway."""
        return UNKNOWN_PATIENT if self.is_source else DENIED

    def ends_ms(self, for_ms: int) -> int:
        """Return when an access ends. It never outlives the token."""
        return min(self.now_ms + for_ms, int(self.caller.ends_s * 1000))

    def is_about(self, patient: str) -> bool:
        """Return whether the token allows requests about this patient."""
        return self.caller.patient in (None, patient)

    def names_chart(self, parameter: str) -> bool:
        """Return whether this is the parameter that `chart` was taken from."""
        return parameter == "patient" and self.chart is not None

    def as_requester(
        self, member: Practitioner, for_ms: int, current_reader: Callable[[], Awaitable[Reader]] | None = None
    ) -> Requester:
        """Return the identity and purpose for access requests.

        Raise RequestError for an unknown or forbidden purpose, or if the member has used up their quota of refusals.
        """
        role_limits, is_clinical = self.caller.scopes.role_limits, not CLINICAL_ROLES.isdisjoint(member.reader.roles)
        default_purpose = role_limits.purposes[0] if role_limits.purposes else "TREAT" if is_clinical else ""
        purpose = _PURPOSES.get(self.named_purpose or default_purpose)
        if purpose is None or purpose == "BTG" or not role_limits.allows_purpose(purpose):
            raise RequestError(_MAY_NOT_BREAK_GLASS if purpose == "BTG" else _NO_PURPOSE)
        if member.is_over_quota and self.only_reads:  # Later, only an existing patient would give this answer.
            raise RequestError(OVER_QUOTA)
        ends_ms, is_waiting = self.ends_ms(for_ms), member.is_waiting
        return Requester(
            member.keys,
            member.reader,
            purpose,
            ends_ms,
            role_limits=role_limits,
            is_waiting=is_waiting,
            caller=self.caller,
            queued=member.queued,
            is_over_quota=member.is_over_quota,
            current_reader=current_reader,
        )
