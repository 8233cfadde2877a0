"""The contracts that track a medicine from its manufacturer to a patient: a unit has one holder at a time, and is
dispensed only once.

Manufacturers act under their own name; everybody else may use an anonymous key (see `trade_keys`). Each thing that can
be wrong with a unit has its own refusal code, because a pharmacist responds differently to each.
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
from p2pledger.health.medicines.stock import Contact, Lot, Pack, ShortHandle, Unit, UnitStatus
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Height, Millis
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView

UNITS_MAX = 3_000
"""The most medicine units in one operation. Such an operation is 54 KB and writes one state value per unit."""
DISPENSED_MAX = 64
LOTS_MOVED_MAX = 256
"""The most lots in a pack that is shipped or put into another pack, because each lot has to be checked."""

Units = Annotated[tuple[Handle, ...], Meta(min_length=1, max_length=UNITS_MAX)]
"""The handles of medicine units (serialised packages), in ascending order."""
End = Literal["destroyed", "inactive"]
Doubt = Literal["unknown", "gone", "elsewhere"]


class ProductRegister(Record, frozen=True, tag=72):
    """The operation by which a manufacturer claims a product, so that nobody else can commission lots of it."""

    product: Handle


class UnitsCommission(Record, frozen=True, tag=73):
    """The operation by which a manufacturer adds new units to the ledger, inside one of its packs."""

    product: Handle
    lot: ShortHandle
    expires_ms: Millis
    pack: ShortHandle
    units: Units


class UnitsMove(Record, frozen=True, tag=74):
    """The operation that moves units between two packs of the same holder. It creates the target if necessary."""

    source: ShortHandle
    target: ShortHandle
    units: Units


class PackPut(Record, frozen=True, tag=75):
    """The operation that puts a pack into another pack of the same holder, or takes it out if `into` is None."""

    pack: ShortHandle
    into: ShortHandle | None


class PackShip(Record, frozen=True, tag=76):
    """The operation that ships a pack. The sender remains its holder until the receiver accepts it."""

    pack: ShortHandle
    to: AccountKey
    is_return: bool


class PackShipVoid(Record, frozen=True, tag=77):
    """The operation by which the sender cancels a shipment."""

    pack: ShortHandle


class PackReceive(Record, frozen=True, tag=78):
    """The operation by which the receiver accepts a shipped pack, stating how many units it has counted."""

    pack: ShortHandle
    units: U64
    contacts: Annotated[tuple[Contact, ...], Meta(max_length=8)]
    """The new holder's identity, encrypted for the manufacturers and agencies that may recall the goods."""


class UnitsDispense(Record, frozen=True, tag=79):
    """The operation by which a pharmacy or hospital dispenses units to a patient."""

    units: Annotated[tuple[Handle, ...], Meta(min_length=1, max_length=DISPENSED_MAX)]
    """The handles of the dispensed medicine units, in ascending order."""
    record: Bytes32 | None
    """A salted commitment to the entry in the patient's record."""


class UnitsEnd(Record, frozen=True, tag=80):
    """The operation by which the holder reports units as destroyed, or decommissions their serial numbers."""

    units: Units
    end: End


class UnitsHold(Record, frozen=True, tag=81):
    """The operation by which the holder, the manufacturer or an agency puts units on hold, or clears the hold."""

    units: Units
    is_held_back: bool


class UnitSuspect(Record, frozen=True, tag=82):
    """The operation that reports a suspect medicine package.

    Its serial number is unknown, belongs to a unit that was already dispensed, destroyed or decommissioned, or belongs
    to a unit that somebody else holds.
    """

    unit: Handle


class LotRecall(Record, frozen=True, tag=83):
    """The operation by which the manufacturer or an agency recalls a lot, or ends the recall."""

    lot: ShortHandle
    is_recalled: bool


class ProductRegistered(Record, frozen=True, tag=72):
    """The event that a manufacturer has registered a product."""

    product: Handle
    maker: Bytes16


class UnitsCommissioned(Record, frozen=True, tag=73):
    """The event that a manufacturer added new medicine units to the ledger."""

    lot: ShortHandle
    pack: ShortHandle
    count: U64


class UnitsChanged(Record, frozen=True, tag=74):
    """The event that medicine units were moved, dispensed, destroyed, decommissioned, put on hold or cleared."""

    fate: UnitStatus | None
    """The units' new status, or None if they were only moved to another pack."""
    before: tuple[Height, ...]
    """For each unit of the operation, the height of its previous change, so that its history can be traced back."""


class PackMoved(Record, frozen=True, tag=76):
    """The event that a pack was put into another, taken out, shipped or received, or that its shipment was
    cancelled.
    """

    pack: ShortHandle
    before: Height
    """The height of the pack's previous change."""


class UnitSuspected(Record, frozen=True, tag=82):
    """An alert that two packages have the same serial number, or that a package has one that was never commissioned."""

    unit: Handle
    found: Doubt
    author: AccountKey


class LotRecalled(Record, frozen=True, tag=83):
    """An alert that a lot was recalled, or that its recall has ended."""

    lot: ShortHandle
    is_recalled: bool


# Commissioning


def register_product(operation: ProductRegister, call: Call, state: StateView) -> Outcome:
    """Record the manufacturer of a product.

    Refused: E_ROLE unless the sender is a manufacturer; E_DUP if the product is already registered.
    """
    maker = directory.require_organisation(call, state)
    if maker.kind != "manufacturer":
        raise Refused(Code.E_ROLE)
    key = state_keys.product(operation.product)
    if state.get(key) is not None:
        raise Refused(Code.E_DUP)
    return Outcome({key: maker.id}, [encode(ProductRegistered(operation.product, maker.id))])


def commission(operation: UnitsCommission, call: Call, state: StateView) -> Outcome:
    """Add new units to the ledger.

    Refused: E_ROLE; E_NOT_FOUND for an unregistered product; E_NOT_OWNER for somebody else's product or pack; E_FORMAT
    if the units are not in ascending order; E_OUT_OF_DATE; E_DUP if a unit already exists; E_STATE if the lot exists
    with a different expiry date or product or is recalled, or if the pack is in transit.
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
    made = encode(Unit(operation.lot, operation.pack, UnitStatus.THERE, call.height))
    changed.apply(
        {state_keys.lot(operation.lot): encode(lot), **{state_keys.unit(unit): made for unit in operation.units}}
    )
    stock.add(operation.pack, operation.lot, len(operation.units), changed)
    return Outcome(changed.freeze(), [encode(UnitsCommissioned(operation.lot, operation.pack, len(operation.units)))])


def _open_pack(handle: ShortHandle, call: Call, changed: Overlay, contacts: tuple[Contact, ...] = ()) -> None:
    """Create a pack for the caller, or check that the caller holds it. Raises Refused as `stock.held_pack` does."""
    if stock.pack_of(handle, changed) is None:
        changed.apply({state_keys.pack(handle): encode(Pack(call.author, None, 1, 0, call.height, contacts=contacts))})
    else:
        stock.held_pack(handle, call.author, changed)


# Packing and shipping


def move_units(operation: UnitsMove, call: Call, state: StateView) -> Outcome:
    """Move units from one pack to another.

    Refused: E_ROLE; E_FORMAT if the units are not in ascending order; E_NOT_FOUND; E_NOT_OWNER; E_STATE if a pack is in
    transit; E_UNKNOWN_UNIT; E_UNIT_GONE; E_SCOPE if a unit is not directly inside `source`.
    """
    _demand_trader(call, state)
    _demand_order(operation.units)
    stock.held_pack(operation.source, call.author, state)
    changed = Overlay(state)
    _open_pack(operation.target, call, changed, stock.outermost_pack(operation.source, state).contacts)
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

    Refused: E_ROLE; E_NOT_FOUND; E_NOT_OWNER; E_STATE if a pack is in transit, or the pack is already there;
    E_TOO_LARGE for too many levels or lots; E_FORMAT if the pack would end up inside itself.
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
        contacts = stock.outermost_pack(operation.pack, state).contacts  # The pack's own may name a former holder.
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
    """Check that `into` can take a pack with this many levels, and update the levels of the packs around it."""
    stock.held_pack(into, call.author, changed)
    around = stock.enclosing_packs(into, changed)
    if pack in (handle for handle, _ in around):
        raise Refused(Code.E_FORMAT)
    for depth, (handle, outer) in enumerate(around, start=levels + 1):
        if depth > stock.LEVELS_MAX:
            raise Refused(Code.E_TOO_LARGE)
        changed.apply({state_keys.pack(handle): encode(replace(outer, levels=max(outer.levels, depth)))})


def ship(operation: PackShip, call: Call, state: StateView) -> Outcome:
    """Ship a pack.

    Refused: E_ROLE; E_NOT_FOUND; E_NOT_OWNER; E_STATE if the pack is in transit or inside another; E_UNKNOWN_ACTOR if
    the receiver may not trade; E_RECALLED or E_OUT_OF_DATE, because recalled and expired goods may only be returned.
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
    """Cancel a shipment. Refused: E_NOT_FOUND; E_NOT_OWNER; E_STATE if the pack is not in transit."""
    pack = stock.pack_of(operation.pack, state)
    if pack is None:
        raise Refused(Code.E_NOT_FOUND)
    if pack.owner != call.author:
        raise Refused(Code.E_NOT_OWNER)
    if pack.to is None:
        raise Refused(Code.E_STATE)
    return _moved(operation.pack, pack, call, to=None, is_return=False)


def receive(operation: PackReceive, call: Call, state: StateView) -> Outcome:
    """Accept a shipped pack.

    Refused: E_ROLE; E_NOT_FOUND; E_STATE if the pack is not in transit; E_ACTOR if it was shipped to somebody else;
    E_QUANTITY if the count is wrong.
    """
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
    """Return the lots in a pack that is about to move, with their counts. Raises Refused(E_TOO_LARGE)."""
    found = list[tuple[ShortHandle, int]]()
    for lot in stock.content(pack, state):
        if len(found) == LOTS_MOVED_MAX:
            raise Refused(Code.E_TOO_LARGE)
        found.append(lot)
    return found


# Dispensing, ending, holding and reporting


def dispense(operation: UnitsDispense, call: Call, state: StateView) -> Outcome:
    """Dispense units to a patient.

    Refused: E_ROLE unless the sender is a pharmacy or hospital; E_FORMAT if the units are not in ascending order; and
    for any unit E_UNKNOWN_UNIT, E_UNIT_GONE, E_NOT_OWNER, E_STATE (in transit), E_HELD_BACK, E_RECALLED or
    E_OUT_OF_DATE.
    """
    if not trade_keys.may_dispense(call.author, state):
        raise Refused(Code.E_ROLE)
    _demand_order(operation.units)
    units = [_there(handle, state) for handle in operation.units]
    for unit in units:
        stock.held_pack(unit.pack, call.author, state)
        if unit.fate == UnitStatus.HELD_BACK:
            raise Refused(Code.E_HELD_BACK)
        _demand_good(unit.lot, call, state)
    return _gone(operation.units, units, UnitStatus.DISPENSED, call, state)


def end(operation: UnitsEnd, call: Call, state: StateView) -> Outcome:
    """Mark units as destroyed or decommissioned, even if they are on hold, recalled or expired.

    Refused: E_FORMAT if the units are not in ascending order; E_UNKNOWN_UNIT; E_UNIT_GONE; E_NOT_OWNER; E_STATE if
    their pack is in transit.
    """
    _demand_order(operation.units)
    units = [_there(handle, state) for handle in operation.units]
    for pack in {unit.pack for unit in units}:
        stock.held_pack(pack, call.author, state)
    fate = UnitStatus.DESTROYED if operation.end == "destroyed" else UnitStatus.INACTIVE
    return _gone(operation.units, units, fate, call, state)


def _gone(handles: Sequence[Handle], units: Sequence[Unit], fate: UnitStatus, call: Call, state: StateView) -> Outcome:
    changed = Overlay(state)
    for (pack, lot), number in Counter((unit.pack, unit.lot) for unit in units).items():
        stock.add(pack, lot, -number, changed)
    return _with_fate(handles, units, fate, call, changed)


def hold(operation: UnitsHold, call: Call, state: StateView) -> Outcome:
    """Put units on hold, or clear the hold.

    Refused: E_ROLE; E_FORMAT if the units are not in ascending order; E_UNKNOWN_UNIT; E_UNIT_GONE.
    """
    _demand_order(operation.units)
    units = [_there(handle, state) for handle in operation.units]
    organisation = directory.organisation_by_key(call.author, state)
    for lot, pack in {(unit.lot, unit.pack) for unit in units}:
        is_holder = stock.outermost_pack(pack, state).owner == call.author
        if not is_holder and not _may_recall(lot, organisation, state):
            raise Refused(Code.E_ROLE)
    return _with_fate(operation.units, units, UnitStatus(operation.is_held_back), call, Overlay(state))


def _with_fate(
    handles: Sequence[Handle], units: Sequence[Unit], fate: UnitStatus, call: Call, changed: Overlay
) -> Outcome:
    new = (encode(replace(unit, fate=fate, since=call.height)) for unit in units)
    changed.apply(dict(zip(map(state_keys.unit, handles), new, strict=True)))
    return Outcome(changed.freeze(), [_changed(fate, units)])


def suspect(operation: UnitSuspect, call: Call, state: StateView) -> Outcome:
    """Alert all members to a suspect package. The unit with the same serial number elsewhere is not blocked.

    Refused: E_ROLE; E_STATE if the sender holds the unit or is about to receive it, and so should put it on hold
    instead.
    """
    _demand_trader(call, state)
    unit = stock.unit_of(operation.unit, state)
    found: Doubt
    if unit is None:
        found = "unknown"
    elif unit.fate > UnitStatus.HELD_BACK:
        found = "gone"
    else:
        whole = stock.outermost_pack(unit.pack, state)
        if call.author in (whole.owner, whole.to):
            raise Refused(Code.E_STATE)
        found = "elsewhere"
    return Outcome({}, [encode(UnitSuspected(operation.unit, found, call.author))])


def recall(operation: LotRecall, call: Call, state: StateView) -> Outcome:
    """Recall a lot, or end its recall. Refused: E_NOT_FOUND; E_ROLE; E_STATE if that would change nothing."""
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


# Shared checks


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
    assert made is not None, "a lot is created with its first units"
    if made.is_recalled:
        raise Refused(Code.E_RECALLED)
    if made.expires_ms <= call.time_ms:
        raise Refused(Code.E_OUT_OF_DATE)


def _there(handle: Handle, state: StateView) -> Unit:
    unit = stock.unit_of(handle, state)
    if unit is None:
        raise Refused(Code.E_UNKNOWN_UNIT)
    if unit.fate > UnitStatus.HELD_BACK:
        raise Refused(Code.E_UNIT_GONE)
    return unit


def _changed(fate: UnitStatus | None, units: Sequence[Unit]) -> bytes:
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
