"""Choose the latest observations of each code, for `Observation/$lastn`.

The upstream server is never asked for this operation: a hidden result would take the place of a visible one.
"""

import re
from collections.abc import Sequence

from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.search.paging import Parameters
from p2pledger.health.fhir.search.latest import codes_of, time_of
from p2pledger.service.http.errors import Fault, RequestError

LAST_N, MAX = "$lastn", "max"
NOT_LAST_N = Fault(
    400, "invalid", "$lastn needs one patient and a category or code, and takes no _sort. max is a number from 1 on."
)


def require_last_n(given: Parameters) -> None:
    """Raise NOT_LAST_N unless the filters and `max` are what R4 allows."""
    names, most = {name.partition(":")[0] for name, value in given if value}, [x for name, x in given if name == MAX]
    is_selective = "category" in names or any("code" in name.split("-") for name in names)
    are_numbers = all(re.fullmatch(r"[1-9][0-9]{0,8}", one) for one in most)
    if not is_selective or "_sort" in names or len(most) > 1 or not are_numbers:
        raise RequestError(NOT_LAST_N)


def latest(records: Sequence[GrantedRecord], most: int) -> list[GrantedRecord]:
    """Return the `most` latest records of each code, newest first, and any that are as recent as the last of those."""
    found = list[GrantedRecord]()
    for group in _by_code(records):
        group.sort(key=lambda one: (-_time(one), one.key))
        oldest = _time(group[:most][-1])
        found += (one for one in group if _time(one) >= oldest)
    return found


def _by_code(records: Sequence[GrantedRecord]) -> list[list[GrantedRecord]]:
    """Group the records that share a coding, directly or through others, in the order of their codes."""
    parents, codes = dict[str, str](), [codes_of(one.item.resource) or (f"unknown {one.key}",) for one in records]

    def root(code: str) -> str:
        while parents.setdefault(code, code) != code:
            parents[code] = parents[parents[code]]
            code = parents[code]
        return code

    for own in codes:
        roots = [*map(root, own)]
        parents.update(dict.fromkeys(roots, min(roots)))
    groups = dict[str, list[GrantedRecord]]()
    for record, own in zip(records, codes, strict=True):
        groups.setdefault(root(own[0]), []).append(record)
    return [groups[code] for code in sorted(groups)]


def _time(record: GrantedRecord) -> float:
    return time_of(record.item.resource)
