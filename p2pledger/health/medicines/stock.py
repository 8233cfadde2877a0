"""The ledger's state for medicines: lots, serialised units, and the packs that contain them.

    product ◀── lot ◀── unit ──▶ pack ──▶ pack ──▶ … the holder, and the receiver while in transit

Every unit is in a pack, and every pack is either inside another or has a holder, so a pallet changes hands by changing
one state value. Everything is named by a keyed hash of its printed code (see `medicines.client`), so without the
consortium's naming key nobody can tell which product it is.
"""

from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import islice
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.vocabulary import Handle
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Height, Millis
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView

ShortHandle: TypeAlias = Annotated[bytes, Meta(min_length=8, max_length=8)]
"""The 8-byte handle of a medicine lot or pack.

It is short because every unit stores two such handles, and there are far fewer lots and packs than units.
"""
LEVELS_MAX = 4
"""The deepest nesting of packs: bundles in cases on pallets in containers."""
Contact = Annotated[bytes, Meta(min_length=64, max_length=64)]
"""The id of an organisation that holds medicines, encrypted for a manufacturer or agency that may recall them."""


ContentKind: TypeAlias = Literal["packs", "units"]
SEARCH_ROWS_MAX = 4_000
"""The most state values that one call of `search_contents` reads, because it runs on the thread that votes."""


class UnitStatus(IntEnum):
    """The status of a medicine unit."""

    THERE = 0
    HELD_BACK = 1
    """On hold: the unit cannot be dispensed until its holder, its manufacturer or an agency clears it."""
    DISPENSED = 2
    DESTROYED = 3
    INACTIVE = 4
    """Decommissioned: the unit's serial number is no longer valid."""


class Lot(Record, frozen=True):
    """A production batch of a medicine."""

    product: Handle
    maker: Bytes16
    expires_ms: Millis
    is_recalled: bool = False


class Pack(Record, frozen=True):
    """A container of units that changes hands as a whole, such as a case, a pallet or a pharmacy's shelf."""

    owner: AccountKey | None
    """The holder, or None if the pack is inside another."""
    inside: ShortHandle | None
    levels: Annotated[int, Meta(ge=1, le=LEVELS_MAX)]
    """The greatest depth to which packs have ever been nested in this pack, counting the pack itself."""
    units: U64
    """The number of medicine units in the pack, including those in inner packs."""
    since: Height
    """The height of the pack's last change. The event at that height gives the height of the change before."""
    to: AccountKey | None = None
    """The receiver, while the pack is in transit."""
    is_return: bool = False
    contacts: Annotated[tuple[Contact, ...], Meta(max_length=8)] = ()


class Unit(Record, frozen=True):
    """One package of a medicine, with its own serial number."""

    lot: ShortHandle
    pack: ShortHandle
    """The pack that the unit is in, or was in when it was dispensed, destroyed or decommissioned."""
    fate: UnitStatus
    since: Height


_PACK_AT = encode(Unit(bytes(8), b"\xff" * 8, UnitStatus.THERE, Height(0))).index(b"\xff" * 8)
_PACK_IN_UNIT = slice(_PACK_AT, _PACK_AT + 8)
"""The position of `Unit.pack` in a unit's state value, so that a search need not decode every unit."""


def lot_of(handle: bytes, state: StateView) -> Lot | None:
    """Return a lot, or None if it does not exist."""
    data = state.get(state_keys.lot(handle))
    return None if data is None else decode_lot(data)


def decode_lot(data: bytes) -> Lot:
    """Decode a lot's state value. Raises InvalidInput."""
    return decode(Lot, data, 64)


def unit_of(handle: bytes, state: StateView) -> Unit | None:
    """Return a unit, or None if it was never commissioned."""
    data = state.get(state_keys.unit(handle))
    return None if data is None else decode_unit(data)


def decode_unit(data: bytes) -> Unit:
    """Decode a unit's state value. Raises InvalidInput."""
    return decode(Unit, data, 64)


def pack_of(handle: bytes, state: StateView) -> Pack | None:
    """Return a pack, or None if it does not exist."""
    data = state.get(state_keys.pack(handle))
    return None if data is None else decode_pack(data)


def decode_pack(data: bytes) -> Pack:
    """Decode a pack's state value. Raises InvalidInput."""
    return decode(Pack, data, 1024)


def enclosing_packs(handle: ShortHandle, state: StateView) -> list[tuple[ShortHandle, Pack]]:
    """Return a pack and all packs around it, the outermost last. The list is empty for an unknown pack."""
    found, inside = list[tuple[ShortHandle, Pack]](), handle
    while (pack := pack_of(inside, state)) is not None:
        found.append((inside, pack))
        if pack.inside is None:
            break
        inside = pack.inside
    return found


def outermost_pack(handle: ShortHandle, state: StateView) -> Pack:
    """Return the outermost pack around an existing pack, which is the one that has a holder."""
    return enclosing_packs(handle, state)[-1][1]


def held_pack(handle: ShortHandle, holder: AccountKey, state: StateView) -> Pack:
    """Return a pack that `holder` holds. Raises Refused with E_NOT_FOUND, E_NOT_OWNER, or E_STATE if it is
    in transit.
    """
    found = enclosing_packs(handle, state)
    if not found:
        raise Refused(Code.E_NOT_FOUND)
    whole = found[-1][1]
    if whole.owner != holder:
        raise Refused(Code.E_NOT_OWNER)
    if whole.to is not None:
        raise Refused(Code.E_STATE)
    return found[0][1]


def count(pack: bytes, lot: bytes, state: StateView) -> int:
    """Return how many units of a lot are in a pack, including its inner packs."""
    data = state.get(state_keys.content(pack, lot))
    return 0 if data is None else int.from_bytes(data, "big")


def content(pack: bytes, state: StateView) -> Iterator[tuple[ShortHandle, int]]:
    """Yield each lot in a pack with its number of units, in order of the lots' handles."""
    for key, data in state.scan(state_keys.contents(pack)):
        yield key[-8:], int.from_bytes(data, "big")


def holders(lot: bytes, state: StateView, after: bytes = b"") -> Iterator[tuple[ShortHandle, Pack, int]]:
    """Yield the outermost packs that contain units of a lot, with their counts, starting after the handle `after`."""
    for key, _ in state.scan(state_keys.lot_packs(lot), after + b"\0" if after else b""):
        pack = pack_of(key[-8:], state)
        assert pack is not None, "packs are never deleted"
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
    return unit.fate > UnitStatus.HELD_BACK


def add(pack: ShortHandle, lot: ShortHandle, units: int, changed: Overlay) -> None:
    """Change the count of a lot's units in a pack and in all packs around it. `units` may be negative."""
    for handle, one in enclosing_packs(pack, changed):
        left = count(handle, lot, changed) + units
        writes = {
            state_keys.content(handle, lot): left.to_bytes(4, "big") if left else None,
            state_keys.pack(handle): encode(replace(one, units=one.units + units)),
        }
        if one.inside is None:
            writes[state_keys.lot_pack(lot, handle)] = b"" if left else None
        changed.apply(writes)


__getattr__ = names_of(__name__)
