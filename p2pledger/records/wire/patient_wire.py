"""The messages with which patients download their own encrypted records. Vaults of release 0.1.0 refuse them.

A chart is sent as a sequence of pieces, ordered by batch id: each batch's encrypted manifest, then its records. A piece
may be split across replies at any offset.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.health.records.commitments import RecordRef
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


class FetchOwnPart(FetchOwn, frozen=True, tag=172):
    """Fetch only the manifests, or only some records, so that a long chart opens quickly. Reply: OwnReply.

    Vaults up to release 0.2.0 refuse this.
    """

    records: Annotated[tuple[RecordRef, ...], Meta(max_length=2_048)]
    """The records to send, without their manifests. If empty, the reply has the manifests instead, each followed by a
    piece 1 that lists the indices of the batch's records that have no later version.
    """


class OwnReply(Record, frozen=True, tag=80):
    """The next part of a patient's own encrypted chart."""

    parts: tuple[tuple[PieceMark, bytes], ...]
    rest: PieceMark | None
    """Where the next request should start. None after the last part."""
