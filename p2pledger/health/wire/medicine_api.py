"""Client protocol: find out who holds medicines from a manufacturing lot. See `api`."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.medicines.stock import Contact, ContentKind, ShortHandle
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey

CONTENTS_PACKS_MAX = 1_024
"""The most packs that one GetPackContents may name."""
HOLDERS_MAX = 5_000
"""Holders per reply, which is at most about 3 MB. Use `after` to get more."""


class GetHolders(Record, frozen=True, tag=48):
    """List who holds units of a lot now. Members only, since they have the whole state anyway. Reply: HoldersReply."""

    id: U64
    lot: ShortHandle
    after: ShortHandle | None = None
    """The last pack of the previous reply."""


class LotHolder(Record, frozen=True):
    """An outermost pack that contains units of the lot, and its owner."""

    pack: ShortHandle
    owner: AccountKey
    to: AccountKey | None
    units: U64
    contacts: Annotated[tuple[Contact, ...], Meta(max_length=8)]


class HoldersReply(Record, frozen=True, tag=67):
    """One page of a lot's holders."""

    id: U64
    holders: tuple[LotHolder, ...]
    """Ordered by pack. A reply with fewer than HOLDERS_MAX is the last."""


class GetPackContents(Record, frozen=True, tag=84):
    """A request for the packs or units that are directly inside some packs; members only. Reply: PackContentsReply.

    Nodes of release 0.2.0 and earlier end the session when they receive it.
    """

    id: U64
    packs: Annotated[tuple[ShortHandle, ...], Meta(min_length=1, max_length=CONTENTS_PACKS_MAX)]
    kind: ContentKind
    after: Annotated[bytes, Meta(max_length=16)] = b""
    """The `after` of the previous reply."""


class PackContentsReply(Record, frozen=True, tag=85):
    """The matching packs or units from one page of the state. An empty page does not mean that there are no more."""

    id: U64
    handles: tuple[bytes, ...]
    after: bytes | None
    """Where the next page starts, or None after the last page."""


MedicineQuery: TypeAlias = GetHolders | GetPackContents
