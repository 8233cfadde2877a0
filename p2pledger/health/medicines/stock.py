"""What the chain knows of medicines: makers' lots, units with serial numbers, and the packs that they are in (F-60).

    product ◀── lot ◀── unit ──▶ pack ──▶ pack ──▶ … who holds it, or to whom it is on its way

Each unit is in a pack, and each pack in another or in somebody's hands, so that a pallet changes hands by one value.
All are called by keyed hashes of what is printed on them (`client.medicines`): who does not have the consortium's key
for that cannot tell which product it is.
"""

from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import islice
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Height, Millis
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView

ShortHandle: TypeAlias = Annotated[bytes, Meta(min_length=8, max_length=8)]
"""Of a lot or a pack: there are thousands of times fewer than units, and each unit names both."""
LEVELS_MAX = 4
"""Bundles in cases on pallets in containers."""
Contact = Annotated[bytes, Meta(min_length=64, max_length=64)]
"""An organisation's id, sealed to whoever may recall what it holds."""


ContentKind: TypeAlias = Literal["packs", "units"]
SEARCH_ROWS_MAX = 4_000
"""The most state values that one call of `search_contents` reads, because it runs on the thread that votes."""


class Fate(IntEnum):
    """What has become of a unit."""

    THERE = 0
    HELD_BACK = 1
    """There, and nobody may have it until its holder, its maker or an agency says so."""
    DISPENSED = 2
    DESTROYED = 3
    INACTIVE = 4
    """No longer tracked: its serial number is void."""


class Lot(Record, frozen=True):
    """Units that were made together."""

    product: Handle
    maker: Bytes16
    expires_ms: Millis
    is_recalled: bool = False


class Pack(Record, frozen=True):
    """Anything with units in it that changes hands as one: a case, a pallet, a pharmacy's shelf."""

    owner: AccountKey | None
    """None: that of the pack which it is in."""
    inside: ShortHandle | None
    levels: Annotated[int, Meta(ge=1, le=LEVELS_MAX)]
    """How deep packs were ever nested in it, itself included."""
    units: U64
    """In it and in all packs inside."""
    since: Height
    """Of its last step; the event there names the one before."""
    to: AccountKey | None = None
    """On its way to them."""
    is_return: bool = False
    contacts: Annotated[tuple[Contact, ...], Meta(max_length=8)] = ()


class Unit(Record, frozen=True):
    """One package with a serial number of its own."""

    lot: ShortHandle
    pack: ShortHandle
    """Where it is, or was last."""
    fate: Fate
    since: Height


_PACK_AT = encode(Unit(bytes(8), b"\xff" * 8, Fate.THERE, Height(0))).index(b"\xff" * 8)
_PACK_IN_UNIT = slice(_PACK_AT, _PACK_AT + 8)
"""The position of `Unit.pack` in a unit's state value, so that a search need not decode every unit."""


def lot_of(handle: bytes, state: StateView) -> Lot | None:
    """None for one that nobody has made."""
    data = state.get(state_keys.lot(handle))
    return None if data is None else decode_lot(data)


def decode_lot(data: bytes) -> Lot:
    """From its state value; raises InvalidInput, as those below."""
    return decode(Lot, data, 64)


def unit_of(handle: bytes, state: StateView) -> Unit | None:
    """None for one that no maker has put on the chain."""
    data = state.get(state_keys.unit(handle))
    return None if data is None else decode_unit(data)


def decode_unit(data: bytes) -> Unit:
    return decode(Unit, data, 64)


def pack_of(handle: bytes, state: StateView) -> Pack | None:
    """None for an unknown one."""
    data = state.get(state_keys.pack(handle))
    return None if data is None else decode_pack(data)


def decode_pack(data: bytes) -> Pack:
    return decode(Pack, data, 1024)


def around(handle: ShortHandle, state: StateView) -> list[tuple[ShortHandle, Pack]]:
    """This pack and all that it is in, the outermost last; empty for an unknown one."""
    found, inside = list[tuple[ShortHandle, Pack]](), handle
    while (pack := pack_of(inside, state)) is not None:
        found.append((inside, pack))
        if pack.inside is None:
            break
        inside = pack.inside
    return found


def whole_pack(handle: ShortHandle, state: StateView) -> Pack:
    """The outermost pack around this one, which must exist: it has a holder."""
    return around(handle, state)[-1][1]


def held_pack(handle: ShortHandle, holder: AccountKey, state: StateView) -> Pack:
    """A pack in somebody's hands; raises Refused(E_NOT_FOUND, E_NOT_OWNER), E_STATE for one on its way."""
    found = around(handle, state)
    if not found:
        raise Refused(Code.E_NOT_FOUND)
    whole = found[-1][1]
    if whole.owner != holder:
        raise Refused(Code.E_NOT_OWNER)
    if whole.to is not None:
        raise Refused(Code.E_STATE)
    return found[0][1]


def count(pack: bytes, lot: bytes, state: StateView) -> int:
    """Units of a lot in a pack and in all packs inside."""
    data = state.get(state_keys.content(pack, lot))
    return 0 if data is None else int.from_bytes(data, "big")


def content(pack: bytes, state: StateView) -> Iterator[tuple[ShortHandle, int]]:
    """How many units of each lot are in a pack, by lot."""
    for key, data in state.scan(state_keys.contents(pack)):
        yield key[-8:], int.from_bytes(data, "big")


def holders(lot: bytes, state: StateView, after: bytes = b"") -> Iterator[tuple[ShortHandle, Pack, int]]:
    """The outermost packs with units of a lot, and how many: whom a recall concerns. Those behind `after`, by pack."""
    for key, _ in state.scan(state_keys.lot_packs(lot), after + b"\0" if after else b""):
        pack = pack_of(key[-8:], state)
        assert pack is not None, "packs are never taken away"
        yield key[-8:], pack, count(key[-8:], lot, state)


def search_contents(
    packs: Iterable[ShortHandle], kind: ContentKind, state: StateView, after: bytes = b""
) -> tuple[tuple[bytes, ...], bytes | None]:
    """Search one page of the state for the packs, or the remaining units, that are directly inside these packs.

    Return their handles, and the `after` for the next page (None after the last). A unit names its pack, but a pack
    only counts its units, so listing them means going through all units.
    """
    wanted, prefix = set(packs), state_keys.PACK if kind == "packs" else state_keys.UNIT
    rows = list(islice(state.scan(prefix, after + b"\0" if after else b""), SEARCH_ROWS_MAX))
    if kind == "packs":
        found = [key for key, data in rows if decode_pack(data).inside in wanted]
    else:
        found = [key for key, data in rows if data[_PACK_IN_UNIT] in wanted and not has_ended(decode_unit(data))]
    last = rows[-1][0].removeprefix(prefix) if len(rows) == SEARCH_ROWS_MAX else None
    return tuple(key.removeprefix(prefix) for key in found), last


def has_ended(unit: Unit) -> bool:
    """Return whether a unit was dispensed, destroyed or decommissioned."""
    return unit.fate > Fate.HELD_BACK


def add(pack: ShortHandle, lot: ShortHandle, units: int, changed: Overlay) -> None:
    """So many more or fewer units of a lot in this pack, and so in all around it."""
    for handle, one in around(pack, changed):
        left = count(handle, lot, changed) + units
        writes = {
            state_keys.content(handle, lot): left.to_bytes(4, "big") if left else None,
            state_keys.pack(handle): encode(replace(one, units=one.units + units)),
        }
        if one.inside is None:
            writes[state_keys.lot_pack(lot, handle)] = b"" if left else None
        changed.apply(writes)
