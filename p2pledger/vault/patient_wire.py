"""What a patient asks a vault: its own sealed records, part by part. Vaults of 0.1.0 refuse it as no question.

A chart is a row of pieces, by batch id: each batch's sealed manifest, then its records. A piece may be cut anywhere.
"""

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16

OWN_REPLY_BYTES_MAX = 2 * 1024 * 1024
"""Of the parts in one reply; a phone on a slow line takes that before the vault gives it up."""


class PieceMark(Record, frozen=True):
    """A place in the row of pieces."""

    batch_id: Bytes16
    piece: U64
    """0: the manifest; else the record whose index is one less, as `(RecordProof, sealed object)`."""
    offset: U64


class FetchOwn(Record, frozen=True, tag=80):
    """The last version of each record of the patient whose current key asks. Reply: OwnReply."""

    start: PieceMark | None


class OwnReply(Record, frozen=True, tag=80):
    parts: tuple[tuple[PieceMark, bytes], ...]
    rest: PieceMark | None
    """Where to ask on; None after the last part."""
