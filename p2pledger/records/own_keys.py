"""Give a custodian's own gateway the content keys of the records that it may fetch (`vault.own_keys`).

The custodian can decrypt its vault anyway, and its node has checked the fetch as a validator would. No validator
takes part, so none issues a release receipt.
"""

from collections.abc import Sequence

from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import decode
from p2pledger.records.manifest import SealedRecord
from p2pledger.records.reader import OpenedRecord, open_with_keys
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault import Vault
from p2pledger.records.wire.search_wire import KeysReply
from p2pledger.records.wire.wire import MEMBER_FRAME_BYTES_MAX, RecordsReply


def with_keys(vault: Vault, fetched: RecordsReply) -> KeysReply:
    """Add the keys to records that the reader was allowed to fetch. Raises InvalidInput."""
    return KeysReply(tuple((data, vault.record_key(_decoded(data))) for data in fetched.records))


def open_reply(ticket: Ticket, wanted: Sequence[RecordRef], reply: KeysReply) -> list[OpenedRecord]:
    """Decrypt and verify as many of the wanted records as a reply has. Raises RecordMismatch or InvalidInput."""
    sealed = [_decoded(data) for data, _ in reply.records]
    return open_with_keys(ticket, wanted[: len(sealed)], sealed, [key for _, key in reply.records])


def _decoded(data: bytes) -> SealedRecord:
    return decode(SealedRecord, data, MEMBER_FRAME_BYTES_MAX)
