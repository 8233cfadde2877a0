"""Stand in for the chain during the request of a guest: another member's reader, or a patient's proxy.

The gateway has no key of a guest, so it cannot ask the chain itself. A record is granted if the guest has brought an
access for it. Otherwise the request that would be needed is collected, and offered to the guest in place of an answer.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from p2pledger.gateway.disclosure.decisions import AccessOutcome
from p2pledger.gateway.precheck.chart import Chart, Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import Millis
from p2pledger.records.chart_index import ChartIndex


class GuestAccess(Value, frozen=True):
    """An access that was offered for this request, and that the chain still allows."""

    request: AccessRequest
    consent_id: bytes | None


@dataclass(slots=True, eq=False)
class Guest:
    """What a guest has brought with one request, and what is still needed."""

    requester: Requester
    accesses: Sequence[GuestAccess] = ()
    lease_holder: bytes | None = None
    """The id of the guest's gateway process, if it may be offered a new lease."""
    gets_ranks: bool = False
    """Whether the answer reveals the sort keys of all results, so that the access must cover them all."""
    can_list_more: bool = False
    """Whether the guest can ask for the results that follow a cut listing, which released gateways cannot."""
    wants: Callable[[str], bool] = lambda _: True
    """Tells by its key whether a result is asked for."""
    used: list[GuestAccess] = field(default_factory=list)
    needed: list[Request] = field(default_factory=list)

    def chart(self, rules: Chart) -> Chart:
        """Return a chart as it was before the guest's accesses, which may have taken the last use of a consent."""
        return rules.before([(one.consent_id, bool(one.request.labels)) for one in self.accesses])

    def decide(self, rules: Chart, index: ChartIndex, latest: Chart) -> AccessOutcome:
        """Grant the records for which the guest has an access, and note the requests for the others.

        The accesses were looked up before the search, so each is judged once more by the `latest` state.
        """
        valid = [one for one in self.accesses if not latest.decide(self.requester, one.request).code]
        places, access_ids = set[int](), list[bytes]()
        for planned in rules.plan(self.requester, index):
            unused = (one for one in valid if one not in self.used and planned.should_allow)
            access = next((one for one in unused if _covers(one.request, planned.operation)), None)
            if access is None:
                self.needed.append(planned)
            else:
                self.used.append(access)
                access_ids.append(access.request.access_id)
                places |= planned.places
        return AccessOutcome(frozenset(places), access_ids=tuple(access_ids))


def as_offered(request: AccessRequest) -> AccessRequest:
    """Return a request without the fields that the guest fills in."""
    return replace(request, reader_eph_x25519=bytes(32), pop=bytes(64), not_after_ms=Millis(0), reason_commit=None)


def declared_in(request: AccessRequest) -> AccessRequest:
    """Return what a request declares about its records, apart from their number."""
    return replace(as_offered(request), access_id=bytes(16), scope_commit=bytes(32), n_records=1)


def _covers(allowed: AccessRequest, planned: AccessRequest) -> bool:
    return declared_in(allowed) == declared_in(planned) and planned.n_records <= allowed.n_records
