"""How a client asks who has medicines of a lot; see `api`."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.medicines.stock import Contact, ShortHandle
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey

HOLDERS_MAX = 5_000
"""In one reply, some 3 MB at most; `after` asks for more."""


class GetHolders(Record, frozen=True, tag=48):
    """Who has units of a lot now; members only, who run the chain and could look. Reply: HoldersReply."""

    id: U64
    lot: ShortHandle
    after: ShortHandle | None = None
    """The last pack of the reply before."""


class LotHolder(Record, frozen=True):
    """An outermost pack with some of the lot."""

    pack: ShortHandle
    owner: AccountKey
    to: AccountKey | None
    units: U64
    contacts: Annotated[tuple[Contact, ...], Meta(max_length=8)]


class HoldersReply(Record, frozen=True, tag=67):
    id: U64
    holders: tuple[LotHolder, ...]
    """By pack; fewer than HOLDERS_MAX: these are all."""


MedicineQuery: TypeAlias = GetHolders
