"""The way of a medicine from its maker to a patient: one holder at a time, and each unit given out once (F-60, F-61).

Makers act under their own name; everybody else may act with a key that hides it (`trade_keys`). What is wrong with a
unit has a code for each case, because a pharmacist does something else about each.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import Organisation
from p2pledger.health.medicines import stock, trade_keys
from p2pledger.health.medicines.stock import Contact, Fate, Lot, Pack, ShortHandle, Unit
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Height, Millis
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView

UNITS_MAX = 3_000
"""In one operation: 54 KB, and as many state values."""
DISPENSED_MAX = 64
LOTS_MOVED_MAX = 256
"""In a pack that changes hands or is put into another: each is looked at."""

Units = Annotated[tuple[Handle, ...], Meta(min_length=1, max_length=UNITS_MAX)]
"""Ascending."""
End = Literal["destroyed", "inactive"]
Doubt = Literal["unknown", "gone", "elsewhere"]


class ProductRegister(Record, frozen=True, tag=72):
    """A maker says that a product is its own; nobody else can make lots of it."""

    product: Handle


class UnitsCommission(Record, frozen=True, tag=73):
    """A maker puts new units on the chain, in a pack of its own."""

    product: Handle
    lot: ShortHandle
    expires_ms: Millis
    pack: ShortHandle
    units: Units


class UnitsMove(Record, frozen=True, tag=74):
    """Units go from one pack into another in the same hands; a new one is made."""

    source: ShortHandle
    target: ShortHandle
    units: Units


class PackPut(Record, frozen=True, tag=75):
    """A pack goes into another in the same hands, or out of all."""

    pack: ShortHandle
    into: ShortHandle | None


class PackShip(Record, frozen=True, tag=76):
    """A pack goes on its way to somebody; the sender still holds it until they take it."""

    pack: ShortHandle
    to: AccountKey
    is_return: bool


class PackShipVoid(Record, frozen=True, tag=77):
    """The sender keeps it after all."""

    pack: ShortHandle


class PackReceive(Record, frozen=True, tag=78):
    """Who it was sent to has counted it and takes it."""

    pack: ShortHandle
    units: U64
    contacts: Annotated[tuple[Contact, ...], Meta(max_length=8)]
    """Who the new holder is, sealed to makers and agencies."""


class UnitsDispense(Record, frozen=True, tag=79):
    """A pharmacy or a hospital gives units to a patient."""

    units: Annotated[tuple[Handle, ...], Meta(min_length=1, max_length=DISPENSED_MAX)]
    """Ascending."""
    record: Bytes32 | None
    """A salted commitment to the patient's record of it."""


class UnitsEnd(Record, frozen=True, tag=80):
    """Their holder has destroyed units, or voids their numbers."""

    units: Units
    end: End


class UnitsHold(Record, frozen=True, tag=81):
    """Nobody is to have these units, or all is well with them: by their holder, their maker or an agency."""

    units: Units
    is_held_back: bool


class UnitSuspect(Record, frozen=True, tag=82):
    """Somebody who trades was given a unit that is unknown, gone already, or in others' hands."""

    unit: Handle


class LotRecall(Record, frozen=True, tag=83):
    """The maker or an agency calls back all units of a lot, or ends the recall."""

    lot: ShortHandle
    is_recalled: bool


class ProductRegistered(Record, frozen=True, tag=72):
    """A product has its maker."""

    product: Handle
    maker: Bytes16


class UnitsCommissioned(Record, frozen=True, tag=73):
    """There are new units."""

    lot: ShortHandle
    pack: ShortHandle
    count: U64


class UnitsChanged(Record, frozen=True, tag=74):
    """Units were moved, given out, ended, held back or cleared."""

    fate: Fate | None
    """None: they were moved."""
    before: tuple[Height, ...]
    """For each unit of the operation, in which block its last step was: so its way can be followed back."""


class PackMoved(Record, frozen=True, tag=76):
    """A pack was put somewhere, sent, kept or taken."""

    pack: ShortHandle
    before: Height
    """In which block its last step was."""


class UnitSuspected(Record, frozen=True, tag=82):
    """Alert: one serial number is on two packages, or on one that nobody has made."""

    unit: Handle
    found: Doubt
    author: AccountKey


class LotRecalled(Record, frozen=True, tag=83):
    """Alert: a lot is called back, or no longer."""

    lot: ShortHandle
    is_recalled: bool


# Making


def register_product(operation: ProductRegister, call: Call, state: StateView) -> Outcome:
    """Name the maker of a product. Refused: E_ROLE for all but manufacturers, E_DUP."""
    maker = directory.require_organisation(call, state)
    if maker.kind != "manufacturer":
        raise Refused(Code.E_ROLE)
    key = state_keys.product(operation.product)
    if state.get(key) is not None:
        raise Refused(Code.E_DUP)
    return Outcome({key: maker.id}, [encode(ProductRegistered(operation.product, maker.id))])


def commission(operation: UnitsCommission, call: Call, state: StateView) -> Outcome:
    """Put new units on the chain.

    Refused: E_ROLE, E_NOT_FOUND (no such product), E_NOT_OWNER (another's product, or another's pack), E_FORMAT
    (order), E_OUT_OF_DATE, E_DUP for a unit that is there already, E_STATE where the lot has another date, another
    product or is recalled, or the pack is on its way.
    """
    maker = directory.require_organisation(call, state)
    owner = state.get(state_keys.product(operation.product))
    if owner is None:
        raise Refused(Code.E_NOT_FOUND)
    if owner != maker.id:
        raise Refused(Code.E_NOT_OWNER)
    _demand_order(operation.units)
    if operation.expires_ms <= call.time_ms:
        raise Refused(Code.E_OUT_OF_DATE)
    lot = Lot(operation.product, maker.id, operation.expires_ms)
    if (stock.lot_of(operation.lot, state) or lot) != lot:
        raise Refused(Code.E_STATE)
    if any(state.get(state_keys.unit(unit)) is not None for unit in operation.units):
        raise Refused(Code.E_DUP)
    changed = Overlay(state)
    _open_pack(operation.pack, call, changed)
    made = encode(Unit(operation.lot, operation.pack, Fate.THERE, call.height))
    changed.apply(
        {state_keys.lot(operation.lot): encode(lot), **{state_keys.unit(unit): made for unit in operation.units}}
    )
    stock.add(operation.pack, operation.lot, len(operation.units), changed)
    return Outcome(changed.freeze(), [encode(UnitsCommissioned(operation.lot, operation.pack, len(operation.units)))])


def _open_pack(handle: ShortHandle, call: Call, changed: Overlay, contacts: tuple[Contact, ...] = ()) -> None:
    """In the caller's hands, made where it is new. Raises Refused as `medicine_stock.held_pack` does."""
    if stock.pack_of(handle, changed) is None:
        changed.apply({state_keys.pack(handle): encode(Pack(call.author, None, 1, 0, call.height, contacts=contacts))})
    else:
        stock.held_pack(handle, call.author, changed)


# Packing and shipping


def move_units(operation: UnitsMove, call: Call, state: StateView) -> Outcome:
    """Repack units.

    Refused: E_ROLE, E_FORMAT (order), E_NOT_FOUND, E_NOT_OWNER, E_STATE (on its way), E_UNKNOWN_UNIT, E_UNIT_GONE, and
    E_SCOPE for a unit that is not in `source` itself.
    """
    _demand_trader(call, state)
    _demand_order(operation.units)
    stock.held_pack(operation.source, call.author, state)
    changed = Overlay(state)
    _open_pack(operation.target, call, changed, stock.whole_pack(operation.source, state).contacts)
    units = [_there(handle, state) for handle in operation.units]
    if any(unit.pack != operation.source for unit in units):
        raise Refused(Code.E_SCOPE)
    for lot, number in Counter(unit.lot for unit in units).items():
        stock.add(operation.source, lot, -number, changed)
        stock.add(operation.target, lot, number, changed)
    for handle, unit in zip(operation.units, units, strict=True):
        changed.apply({state_keys.unit(handle): encode(replace(unit, pack=operation.target, since=call.height))})
    return Outcome(changed.freeze(), [_changed(None, units)])


def put_pack(operation: PackPut, call: Call, state: StateView) -> Outcome:
    """Put a pack into another, or take it out.

    Refused: E_ROLE, E_NOT_FOUND, E_NOT_OWNER, E_STATE (on its way, or it is there already), E_TOO_LARGE for more levels
    or lots than there may be, E_FORMAT for a pack into itself.
    """
    _demand_trader(call, state)
    pack = stock.held_pack(operation.pack, call.author, state)
    if pack.inside == operation.into:
        raise Refused(Code.E_STATE)
    changed, content = Overlay(state), _content(operation.pack, state)
    if pack.inside is not None:
        for lot, number in content:
            stock.add(pack.inside, lot, -number, changed)
    if operation.into is None:
        contacts = stock.whole_pack(operation.pack, state).contacts  # its own may name a holder of before
        moved = replace(pack, owner=call.author, inside=None, since=call.height, contacts=contacts)
    else:
        _make_room(operation.into, operation.pack, pack.levels, call, changed)
        for lot, number in content:
            stock.add(operation.into, lot, number, changed)
        moved = replace(pack, owner=None, inside=operation.into, since=call.height)
    held_by_itself = b"" if operation.into is None else None
    changed.apply({state_keys.lot_pack(lot, operation.pack): held_by_itself for lot, _ in content})
    changed.apply({state_keys.pack(operation.pack): encode(moved)})
    return Outcome(changed.freeze(), [encode(PackMoved(operation.pack, pack.since))])


def _make_room(into: ShortHandle, pack: ShortHandle, levels: int, call: Call, changed: Overlay) -> None:
    """That a pack with so many levels can be put there."""
    stock.held_pack(into, call.author, changed)
    around = stock.around(into, changed)
    if pack in (handle for handle, _ in around):
        raise Refused(Code.E_FORMAT)
    for depth, (handle, outer) in enumerate(around, start=levels + 1):
        if depth > stock.LEVELS_MAX:
            raise Refused(Code.E_TOO_LARGE)
        changed.apply({state_keys.pack(handle): encode(replace(outer, levels=max(outer.levels, depth)))})


def ship(operation: PackShip, call: Call, state: StateView) -> Outcome:
    """Send a pack.

    Refused: E_ROLE, E_NOT_FOUND, E_NOT_OWNER, E_STATE for one that is on its way or in another, E_UNKNOWN_ACTOR for
    somebody who may not trade; and what is recalled or past its date goes nowhere but back: E_RECALLED, E_OUT_OF_DATE.
    """
    _demand_trader(call, state)
    pack = stock.held_pack(operation.pack, call.author, state)
    if pack.inside is not None:
        raise Refused(Code.E_STATE)
    if operation.to == call.author or not trade_keys.may_trade(operation.to, state):
        raise Refused(Code.E_UNKNOWN_ACTOR)
    for lot, _ in _content(operation.pack, state):
        if not operation.is_return:
            _demand_good(lot, call, state)
    return _moved(operation.pack, pack, call, to=operation.to, is_return=operation.is_return)


def void_ship(operation: PackShipVoid, call: Call, state: StateView) -> Outcome:
    """Keep it. Refused: E_NOT_FOUND, E_NOT_OWNER, E_STATE where it was not sent, or is taken."""
    pack = stock.pack_of(operation.pack, state)
    if pack is None:
        raise Refused(Code.E_NOT_FOUND)
    if pack.owner != call.author:
        raise Refused(Code.E_NOT_OWNER)
    if pack.to is None:
        raise Refused(Code.E_STATE)
    return _moved(operation.pack, pack, call, to=None, is_return=False)


def receive(operation: PackReceive, call: Call, state: StateView) -> Outcome:
    """Take a pack. Refused: E_ROLE, E_NOT_FOUND, E_STATE where it was not sent, E_ACTOR where to others, E_QUANTITY."""
    _demand_trader(call, state)
    pack = stock.pack_of(operation.pack, state)
    if pack is None:
        raise Refused(Code.E_NOT_FOUND)
    if pack.to is None:
        raise Refused(Code.E_STATE)
    if pack.to != call.author:
        raise Refused(Code.E_ACTOR)
    if pack.units != operation.units:
        raise Refused(Code.E_QUANTITY)
    return _moved(operation.pack, pack, call, owner=call.author, to=None, is_return=False, contacts=operation.contacts)


def _moved(handle: ShortHandle, pack: Pack, call: Call, **changes: object) -> Outcome:
    moved = replace(pack, since=call.height, **changes)
    return Outcome({state_keys.pack(handle): encode(moved)}, [encode(PackMoved(handle, pack.since))])


def _content(pack: ShortHandle, state: StateView) -> list[tuple[ShortHandle, int]]:
    """The lots in a pack that is to move; raises Refused(E_TOO_LARGE)."""
    found = list[tuple[ShortHandle, int]]()
    for lot in stock.content(pack, state):
        if len(found) == LOTS_MOVED_MAX:
            raise Refused(Code.E_TOO_LARGE)
        found.append(lot)
    return found


# Giving out, ending, doubting


def dispense(operation: UnitsDispense, call: Call, state: StateView) -> Outcome:
    """Give units to a patient.

    Refused: E_ROLE for all but pharmacies and hospitals, E_FORMAT (order); for a unit E_UNKNOWN_UNIT, E_UNIT_GONE,
    E_NOT_OWNER, E_STATE (on its way), E_HELD_BACK, E_RECALLED, E_OUT_OF_DATE.
    """
    if not trade_keys.may_dispense(call.author, state):
        raise Refused(Code.E_ROLE)
    _demand_order(operation.units)
    units = [_there(handle, state) for handle in operation.units]
    for unit in units:
        stock.held_pack(unit.pack, call.author, state)
        if unit.fate == Fate.HELD_BACK:
            raise Refused(Code.E_HELD_BACK)
        _demand_good(unit.lot, call, state)
    return _gone(operation.units, units, Fate.DISPENSED, call, state)


def end(operation: UnitsEnd, call: Call, state: StateView) -> Outcome:
    """End units, whatever is wrong with them.

    Refused: E_FORMAT (order), E_UNKNOWN_UNIT, E_UNIT_GONE, E_NOT_OWNER, E_STATE (on its way).
    """
    _demand_order(operation.units)
    units = [_there(handle, state) for handle in operation.units]
    for pack in {unit.pack for unit in units}:
        stock.held_pack(pack, call.author, state)
    fate = Fate.DESTROYED if operation.end == "destroyed" else Fate.INACTIVE
    return _gone(operation.units, units, fate, call, state)


def _gone(handles: Sequence[Handle], units: Sequence[Unit], fate: Fate, call: Call, state: StateView) -> Outcome:
    changed = Overlay(state)
    for (pack, lot), number in Counter((unit.pack, unit.lot) for unit in units).items():
        stock.add(pack, lot, -number, changed)
    return _with_fate(handles, units, fate, call, changed)


def hold(operation: UnitsHold, call: Call, state: StateView) -> Outcome:
    """Hold units back, or clear them. Refused: E_ROLE, E_FORMAT (order), E_UNKNOWN_UNIT, E_UNIT_GONE."""
    _demand_order(operation.units)
    units = [_there(handle, state) for handle in operation.units]
    organisation = directory.organisation_by_key(call.author, state)
    for lot, pack in {(unit.lot, unit.pack) for unit in units}:
        is_holder = stock.whole_pack(pack, state).owner == call.author
        if not is_holder and not _may_recall(lot, organisation, state):
            raise Refused(Code.E_ROLE)
    return _with_fate(operation.units, units, Fate(operation.is_held_back), call, Overlay(state))


def _with_fate(handles: Sequence[Handle], units: Sequence[Unit], fate: Fate, call: Call, changed: Overlay) -> Outcome:
    new = (encode(replace(unit, fate=fate, since=call.height)) for unit in units)
    changed.apply(dict(zip(map(state_keys.unit, handles), new, strict=True)))
    return Outcome(changed.freeze(), [_changed(fate, units)])


def suspect(operation: UnitSuspect, call: Call, state: StateView) -> Outcome:
    """Tell everybody of a unit that cannot be what it says; the unit with that number elsewhere can go on.

    Refused: E_ROLE, and E_STATE for one that is where it should be: its holder holds it back.
    """
    _demand_trader(call, state)
    unit = stock.unit_of(operation.unit, state)
    found: Doubt
    if unit is None:
        found = "unknown"
    elif unit.fate > Fate.HELD_BACK:
        found = "gone"
    else:
        whole = stock.whole_pack(unit.pack, state)
        if call.author in (whole.owner, whole.to):
            raise Refused(Code.E_STATE)
        found = "elsewhere"
    return Outcome({}, [encode(UnitSuspected(operation.unit, found, call.author))])


def recall(operation: LotRecall, call: Call, state: StateView) -> Outcome:
    """Call a lot back, or end that. Refused: E_NOT_FOUND, E_ROLE, E_STATE where it is so already."""
    lot = stock.lot_of(operation.lot, state)
    if lot is None:
        raise Refused(Code.E_NOT_FOUND)
    if not _may_recall(operation.lot, directory.organisation_by_key(call.author, state), state):
        raise Refused(Code.E_ROLE)
    if lot.is_recalled == operation.is_recalled:
        raise Refused(Code.E_STATE)
    return Outcome(
        {state_keys.lot(operation.lot): encode(replace(lot, is_recalled=operation.is_recalled))},
        [encode(LotRecalled(operation.lot, operation.is_recalled))],
    )


# What contracts demand


def _may_recall(lot: ShortHandle, organisation: Organisation | None, state: StateView) -> bool:
    made = stock.lot_of(lot, state)
    if organisation is None or not organisation.is_active or made is None:
        return False
    return organisation.kind == "agency" or organisation.id == made.maker


def _demand_trader(call: Call, state: StateView) -> None:
    if not trade_keys.may_trade(call.author, state):
        raise Refused(Code.E_ROLE)


def _demand_order(units: Sequence[Handle]) -> None:
    if any(a >= b for a, b in pairwise(units)):
        raise Refused(Code.E_FORMAT)


def _demand_good(lot: ShortHandle, call: Call, state: StateView) -> None:
    made = stock.lot_of(lot, state)
    assert made is not None, "a unit's lot was made before it"
    if made.is_recalled:
        raise Refused(Code.E_RECALLED)
    if made.expires_ms <= call.time_ms:
        raise Refused(Code.E_OUT_OF_DATE)


def _there(handle: Handle, state: StateView) -> Unit:
    unit = stock.unit_of(handle, state)
    if unit is None:
        raise Refused(Code.E_UNKNOWN_UNIT)
    if unit.fate > Fate.HELD_BACK:
        raise Refused(Code.E_UNIT_GONE)
    return unit


def _changed(fate: Fate | None, units: Sequence[Unit]) -> bytes:
    return encode(UnitsChanged(fate, tuple(unit.since for unit in units)))


CONTRACTS: Contracts = {
    ProductRegister: register_product,
    UnitsCommission: commission,
    UnitsMove: move_units,
    PackPut: put_pack,
    PackShip: ship,
    PackShipVoid: void_ship,
    PackReceive: receive,
    UnitsDispense: dispense,
    UnitsEnd: end,
    UnitsHold: hold,
    UnitSuspect: suspect,
    LotRecall: recall,
}
