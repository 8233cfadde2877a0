"""Check the list of the records shown under a lease against the hash that its close has put into the patient's log.

The hash chain covers each answer's id, time, action and records. The id is random and stays off the chain, so nobody
can guess the records from the hash. `web/src/core/leases.ts` does the same in the portal.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Literal

from p2pledger.health.access.leases import LEASE, closes_in, is_opening
from p2pledger.health.access.log import LogLine
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.ids import Bytes32
from p2pledger.records.audit.access_details import is_write
from p2pledger.records.wire.details_wire import AccessDetail


def first_hash(lease_id: bytes) -> Bytes32:
    """Return the head of a lease's chain before its first answer."""
    return tagged_hash(Domain.LEASE_ANSWER, encode((lease_id,)))


def next_hash(previous: bytes, answer: AccessDetail) -> Bytes32:
    """Return the head of a chain after one more answer."""
    entry = previous, answer.id, answer.time_ms, answer.action, answer.records
    return tagged_hash(Domain.LEASE_ANSWER, encode(entry))


def leases_in(detail: AccessDetail) -> list[bytes]:
    """Return the ids of the leases in whose chains a detail belongs."""
    return [] if is_write(detail) else [one for one in detail.access_ids if one.startswith(LEASE)]


@dataclass(frozen=True, slots=True)
class CheckedLease:
    """A lease in a proven log, with the answers that the custodian lists for it."""

    opening: LogLine
    close: LogLine | None
    answers: Sequence[AccessDetail]

    @property
    def proof(self) -> Literal["proven", "stated", "mismatch"]:
        """Whether the answers are exactly those that the close has fixed. Without a close they are only stated."""
        if self.close is None:
            return "stated"
        head = reduce(next_hash, self.answers, first_hash(self.opening.access_id))
        records = {name for one in self.answers for name in one.records}
        return "proven" if (head, len(records)) == (self.close.scope_commit, self.close.n_records) else "mismatch"


def check_leases(lines: Sequence[LogLine], details: Iterable[AccessDetail]) -> list[CheckedLease]:
    """Return every lease in a proven log. `details` must be in the order in which the custodian lists them."""
    closes = closes_in(lines)
    answers = defaultdict[bytes, list[AccessDetail]](list)
    for detail in details:
        for lease_id in leases_in(detail):
            answers[lease_id].append(detail)
    return [
        CheckedLease(line, closes.get(line.sequence), answers[line.access_id]) for line in lines if is_opening(line)
    ]
