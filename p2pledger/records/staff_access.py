"""What gateways and the staff server share when they ask for access to a vault's records."""

from secrets import token_bytes

from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.chart_index import ChartIndex, IndexEntry

SESSION_MS = 15 * 60 * 1000


def unknown_record(pid: bytes, custodian: bytes) -> ChartIndex:
    """A record with names that nobody knows: asking for it is denied, and that is written down."""
    entry = IndexEntry(
        RecordRef(token_bytes(16), 0), "other", token_bytes(16), (token_bytes(16),), (), (custodian,), None, 197001
    )
    return ChartIndex(pid, custodian, (entry,))
