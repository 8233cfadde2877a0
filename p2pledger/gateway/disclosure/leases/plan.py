"""Choose what a new lease asks for: every class of normal records that is allowed, but sensitive ones only as needed.

A lease's line in the patient's log therefore names a label only if such a record was about to be shown.
"""

import secrets
from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.gateway.disclosure.leases.unnamed import UNNAMED, as_unnamed, is_unnamed, named_in
from p2pledger.gateway.precheck.chart import Chart, Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.access.leases import LEASE, NO_SCOPE
from p2pledger.health.consent.contracts import AccessRequest, sign_pop
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import ChainId, Millis
from p2pledger.records.chart_index import ChartIndex

ClassHandles = tuple[bytes, bytes]
"""The handles of a class's normal compartment, and of the class itself."""
_COMPARTMENTS_MAX = 256


def may_lease(chart: Chart, requester: Requester, request: AccessRequest) -> bool:
    """Return whether the chain should allow a request, and not by a consent that counts its uses."""
    decision = chart.decide(requester, request)
    is_counted = any(one.terms.max_uses and one.terms.consent_id == decision.consent_id for one in chart.consents)
    return decision.code is Code.OK and not is_counted


def plan_leases(
    chart: Chart, requester: Requester, index: ChartIndex, classes: Sequence[ClassHandles]
) -> list[Request]:
    """Return unsigned requests for leases on all these records, or none if any needs a decision of its own."""
    return _plan(chart, requester, index, classes, ())


def plan_unnamed_leases(
    chart: Chart, requester: Requester, index: ChartIndex, classes: Sequence[ClassHandles]
) -> list[Request]:
    """Like `plan_leases`, for leases that leave out the visits and authors which the consents name."""
    named = named_in(chart)
    if not (named.authors or named.encounters) or not all(is_unnamed(one, named) for one in index.entries):
        return []
    return _plan(chart, requester, as_unnamed(index), classes, (UNNAMED,))


def _plan(
    chart: Chart, requester: Requester, index: ChartIndex, classes: Sequence[ClassHandles], origin: tuple[bytes, ...]
) -> list[Request]:
    requests = []
    for trial in chart.trials(requester, index):
        request = replace(trial.operation, months=None, records=(), authors=origin, encounters=origin)
        if not may_lease(chart, requester, request):
            return []
        if not all(index.entries[place].labels for place in trial.places):
            request = _widened(chart, requester, request, classes)
        requests.append(Request(request, trial.places, should_allow=True))
    return requests if sum(len(one.places) for one in requests) == len(index.entries) else []


def _widened(
    chart: Chart, requester: Requester, request: AccessRequest, classes: Sequence[ClassHandles]
) -> AccessRequest:
    """Add as many classes as may be leased. Most patients allow them all, which then takes one decision."""
    wider = replace(
        request,
        compartments=tuple(sorted({*request.compartments, *(compartment for compartment, _ in classes)})),
        classes=tuple(sorted({*request.classes, *(handle for _, handle in classes)})) if request.classes else (),
    )
    if len(wider.compartments) <= _COMPARTMENTS_MAX and may_lease(chart, requester, wider):
        return wider
    for one in classes if len(classes) > 1 else ():
        request = _widened(chart, requester, request, [one])
    return request


def signed_lease(planned: Request, requester: Requester, chain: ChainId, gateway: bytes, ends_ms: int) -> Request:
    """Turn a planned request into a lease that the gateway with this account key will close."""
    access_id = LEASE + secrets.token_bytes(12)
    operation = replace(
        planned.operation,
        access_id=access_id,
        scope_commit=NO_SCOPE,
        reader_eph_x25519=gateway,
        pop=sign_pop(requester.keys.signing, chain, gateway, access_id, NO_SCOPE),
        not_after_ms=Millis(ends_ms),
    )
    return Request(operation, planned.places, should_allow=True)
