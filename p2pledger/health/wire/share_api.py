"""Client protocol: find out whether the validators can still release keys. See `api`.

Nodes before release 0.4.0 do not know these requests and end the session.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.health.key_release.share_census import ShareCount
from p2pledger.health.threshold.one_time import ONE_TIME_BYTES_MAX
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes32


class CountShares(Record, frozen=True, tag=240):
    """Have the node ask the validators which key shares they hold. Reply: ShareCountsReply.

    Only members and validators' nodes may ask.
    """

    id: U64


class ShareCountsReply(Record, frozen=True, tag=241):
    """Who holds the shares of each threshold key, and of each deposit table that records depend on."""

    id: U64
    counts: tuple[ShareCount, ...]
    new_key_failures: U64
    """How many attempts to generate the next threshold key have failed, if the last one was recent."""


class ProbeShare(Record, frozen=True, tag=242):
    """Get a decryption share for a probe, a capsule that protects nothing. Members only. Reply: SharesReply."""

    id: U64
    key_epoch: U64
    capsule: Annotated[bytes, Meta(max_length=ONE_TIME_BYTES_MAX)]
    reader: Bytes32
    """The ephemeral X25519 key to which the share is encrypted."""
