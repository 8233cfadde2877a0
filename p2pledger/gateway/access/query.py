"""What somebody asks of the records, and what may leave: the same wherever the records lie."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol, TypeVar, get_args

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.access.member_directory import Practitioner
from p2pledger.gateway.access.precheck import Requester
from p2pledger.gateway.auth.tokens import Bearer
from p2pledger.gateway.http.errors import Ended, Fault
from p2pledger.health.consent.evaluator import CLINICAL_ROLES
from p2pledger.health.consent.purposes import Purpose

T = TypeVar("T")
_PURPOSES: dict[str, Purpose] = {purpose: purpose for purpose in get_args(Purpose)}
_NO_PURPOSE = Fault(400, "invalid", "This needs a purpose of use that the gateway can ask for.")


@dataclass(frozen=True, slots=True)
class Enquiry:
    """One request of somebody."""

    caller: Bearer
    purpose: str | None
    """As the request's header has it."""
    now_ms: int
    reason: str | None = None
    """For breaking the glass."""
    may_wait: bool = True
    """Whether an answer may leave that the chain decides on later."""

    @property
    def named_purpose(self) -> str | None:
        """The token's counts before the header's."""
        return self.caller.purpose or self.purpose

    def ends_ms(self, for_ms: int) -> int:
        """An access never outlives the token."""
        return min(self.now_ms + for_ms, int(self.caller.ends_s * 1000))

    def is_about(self, patient: str) -> bool:
        """Whether the token lets its bearer ask about this patient."""
        return self.caller.patient in (None, patient)

    def requester(self, member: Practitioner, for_ms: int) -> Requester:
        """Raises Ended for a purpose that is none, or that needs more than a request."""
        remit, is_clinical = self.caller.scopes.remit, not CLINICAL_ROLES.isdisjoint(member.reader.roles)
        unsaid = remit.purposes[0] if remit.purposes else "TREAT" if is_clinical else ""
        purpose = _PURPOSES.get(self.named_purpose or unsaid)
        if purpose is None or purpose == "BTG" or not remit.serves(purpose):
            raise Ended(_NO_PURPOSE)
        ends_ms, waits = self.ends_ms(for_ms), member.is_waiting
        return Requester(member.persona, member.reader, purpose, ends_ms, remit=remit, is_waiting=waits)


@dataclass(frozen=True, slots=True)
class Slice:
    """A page of what may be seen."""

    start: int = 0
    count: int | None = None

    def of(self, found: Sequence[T]) -> Sequence[T]:
        return found[self.start : None if self.count is None else self.start + self.count]


WHOLE = Slice()


@dataclass(frozen=True, slots=True)
class Visible:
    """What may leave."""

    items: tuple[ExtractedResource, ...]
    total: int
    """How many of all that was found may be seen."""
    is_journalled: bool = False
    provenance: tuple[ExtractedResource, ...] = ()
    """Of each item, where several custodians may have made them."""
    remarks: tuple[ExtractedResource, ...] = ()
    """What is missing: an answer is never partial in silence."""


class RecordReading(Protocol):
    """Where records are: at the server behind, or in vaults. All raise Ended."""

    async def read(self, enquiry: Enquiry, *path: str) -> Visible:
        """A resource or a version of it."""

    async def history(self, enquiry: Enquiry, *path: str) -> Visible:
        """All versions of a resource."""

    async def named(self, enquiry: Enquiry, identifier: str) -> str | None:
        """The id of the patient with this identifier; None for nobody, and nothing is said of the two by it."""

    async def search(
        self,
        enquiry: Enquiry,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
    ) -> Visible:
        """A patient's records."""

    async def shared(
        self, enquiry: Enquiry, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """What is about no patient."""
