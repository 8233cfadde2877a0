"""Select and describe access details: which records a gateway showed or wrote, and for whom."""

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Literal

from msgspec.structs import replace

from p2pledger.client.access_marks import stem_of
from p2pledger.records.wire.details_wire import AccessDetail, Action

_VALUE = re.compile(r"(?<=[?&\n])([\w:.-]*=)?[^&\n]*")
_ID_BEFORE_OPERATION = re.compile(r"(?<=/Patient/)[^/?\s]+(?=/\$)")
"""A record about several patients is logged for each, whichever of them the request has named in its path."""


def latest(details: Iterable[AccessDetail]) -> list[AccessDetail]:
    """Return the details in order of time, each write only with its last known result."""
    by_id = {one.id: one for one in details}
    return sorted(by_id.values(), key=lambda one: one.time_ms)


def for_patient(detail: AccessDetail) -> AccessDetail:
    """Remove other people's data: a staff member's account and address, and the values of a search across charts."""
    if detail.requestor.did is not None:
        detail = replace(detail, requestor=replace(detail.requestor, issuer="", subject="", address=""))
    if detail.may_name_others:
        detail = replace(detail, request=_without_values(detail.request), search=_without_values(detail.search))
    return detail


def _without_values(request: str) -> str:
    return _VALUE.sub(lambda found: found[1] or "", _ID_BEFORE_OPERATION.sub("ID", request))


def action_of(detail: AccessDetail) -> Action | Literal["delete"]:
    """Return what a request has done. A deletion is stored as an update whose request has the method DELETE."""
    return "delete" if detail.action == "update" and detail.request.startswith("DELETE ") else detail.action


def is_write(detail: AccessDetail) -> bool:
    return detail.action in ("create", "update")


def by_access(details: Iterable[AccessDetail]) -> dict[bytes, list[AccessDetail]]:
    """Group details by the stems of the access ids that they used (see `access_marks`)."""
    found = defaultdict[bytes, list[AccessDetail]](list)
    for one in details:
        for access_id in one.access_ids:
            found[stem_of(access_id)].append(one)
    return dict(found)
