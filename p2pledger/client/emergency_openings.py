"""Group emergency accesses into openings, each of which gets one review. As in web/src/staff/openings.ts.

An access names its records, so one opened chart takes several: for each search, each 256 records and each refresh.
"""

from collections.abc import Iterable

from p2pledger.health.access.break_glass import EmergencyAccess
from p2pledger.primitives import limits

OPENING_MS = 8 * 3600 * 1000
"""As long as a session in the staff console lasts."""


def openings_of(accesses: Iterable[EmergencyAccess]) -> list[list[EmergencyAccess]]:
    """Return the accesses of each opening: one reader's to one patient, within eight hours. The oldest comes first.

    An opening fits into one transaction. The chain knows only keys, so each device and gateway counts as a reader.
    """
    openings, latest = list[list[EmergencyAccess]](), dict[tuple[bytes, bytes], list[EmergencyAccess]]()
    for access in sorted(accesses, key=lambda one: one.due_ms):
        key = access.signers[0], access.pid
        opening = latest.get(key, [])
        if opening and access.due_ms - opening[0].due_ms < OPENING_MS and len(opening) < limits.OPERATIONS_MAX:
            opening.append(access)
        else:
            latest[key] = [access]
            openings.append(latest[key])
    return openings
