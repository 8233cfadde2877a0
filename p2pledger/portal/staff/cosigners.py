"""Find out whether a practitioner needs a second signature for a chart, and which colleagues could give it."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Literal

from p2pledger.client.patients import patient_consents
from p2pledger.portal.staff.devices import StaffDevices
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.wire.summary_wire import CosignersReply


class Colleague(Record, frozen=True):
    subject: str
    name: str
    role: str


class SignatureNeed(Record, frozen=True):
    """What policies close to a reader alone, and the colleagues whose signature would open it."""

    closed: Literal["sensitive", "ordinary", "unknown"]
    """As in `CosignersReply`. `unknown`: a policy applies, but the custodian is too old to take a second signature."""
    colleagues: tuple[Colleague, ...] = ()


@dataclass(frozen=True, slots=True)
class Cosigners:
    """Looks for cosigners among the staff who have an approved device."""

    employer: Employer
    devices: StaffDevices

    async def need(
        self, reader: SignedIn, pid: bytes, find: Callable[[tuple[AccountKey, ...]], Awaitable[CosignersReply]]
    ) -> SignatureNeed | None:
        """Return None if no policy closes anything. `find` asks the custodian about some candidates."""
        ledger = self.employer.ledger()
        if not (await patient_consents(ledger, pid, ())).has_policies:
            return None
        working = [one for one in await self.devices.all() if one.works_at(ledger.time.now_ms())]
        others = [one for one in working if one.subject != reader.subject and one.role != "auditor"]
        candidates = {one.role: one.account for one in others}
        try:
            found = await find(tuple(candidates.values()))
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return SignatureNeed("unknown")
        if found.closed == "nothing":
            return None
        helpful = (one for one in others if candidates[one.role] in found.helpful)
        people = {one.subject: Colleague(one.subject, one.name, one.role) for one in helpful}
        return SignatureNeed(found.closed, tuple(sorted(people.values(), key=lambda one: one.name)))
