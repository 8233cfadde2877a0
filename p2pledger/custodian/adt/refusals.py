"""Keep a list of the ADT messages that were refused, or accepted only in part. It holds nothing about a patient."""

import secrets

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.primitives.codec import Record, decode, encode

TABLE = "refused ADT messages"
KEPT = 10_000
"""How many of the newest entries are kept at least."""
_SPARE = 1_000


class RefusedMessage(Record, frozen=True):
    """What the sender needs to find a message again, and what was wrong with it."""

    time_ms: int
    sender: str
    control_id: str
    event: str
    condition: int
    """The error condition of the acknowledgement, or 0 if the message was accepted with a remark."""
    reason: str


def note_refusal(tables: Tables, refused: RefusedMessage) -> None:
    """Add an entry, and drop the oldest ones if there are too many. Blocks, and raises StoreError."""
    tables.put(TABLE, {refused.time_ms.to_bytes(8, "big") + secrets.token_bytes(8): encode(refused)})
    if tables.count(TABLE) > KEPT + _SPARE:
        oldest = sorted(name for name, _ in tables.all(TABLE))[:-KEPT]
        with tables.transaction() as rows:
            rows.delete(TABLE, oldest)


def refused_messages(tables: Tables) -> list[RefusedMessage]:
    """Return the entries, oldest first. Blocks, and raises StoreError."""
    return [decode(RefusedMessage, data, ROW_BYTES_MAX) for _, data in sorted(tables.all(TABLE))]
