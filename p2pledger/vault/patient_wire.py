"""The messages with which patients download their own encrypted records. Vaults of release 0.1.0 refuse them.

A chart is sent as a sequence of pieces, ordered by batch id: each batch's encrypted manifest, then its records. A piece
may be split across replies at any offset.
"""

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16

OWN_REPLY_BYTES_MAX = 2 * 1024 * 1024
"""The most data in one reply. A phone on a slow connection can receive this before the vault times out."""


class PieceMark(Record, frozen=True):
    """A position in the download of a patient's chart, which is sent as a sequence of manifests and records."""

    batch_id: Bytes16
    piece: U64
    """0 for the manifest, or i + 1 for record i, which is encoded as `(RecordProof, sealed object)`."""
    offset: U64


class FetchOwn(Record, frozen=True, tag=80):
    """Fetch the latest version of each of the caller's own records. Needs the patient's current key. Reply:
    OwnReply.
    """

    start: PieceMark | None


class OwnReply(Record, frozen=True, tag=80):
    """The next part of a patient's own encrypted chart."""

    parts: tuple[tuple[PieceMark, bytes], ...]
    rest: PieceMark | None
    """Where the next request should start. None after the last part."""
