"""I-13: who may handle medicines, and what each operation leaves behind, one rule at a time."""

import pytest
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.medicines import contracts, stock
from p2pledger.health.medicines.contracts import (
    LotRecall,
    PackPut,
    PackReceive,
    PackShip,
    PackShipVoid,
    UnitsChanged,
    UnitsDispense,
    UnitsEnd,
    UnitsHold,
    UnitsMove,
    UnitSuspect,
    UnitSuspected,
)
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.health.medicines.trade_keys import TradeKeyStop
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.registry import decode_event
from p2pledger.primitives.errors import Code
from tests.support.health.medicines import AGENCY, CORNER, MAKER, MARKET, TRADER, Trade, account, short, units
from tests.support.ledger.ledger import id16, key

CASE, BOX, FOREIGN, UNKNOWN, LOT = map(short, ("case", "box", "foreign", "unknown", "lot"))


@pytest.fixture
def trade():
    """Corner has the case, and unit 9 in a box. The maker has unit 20 in a pack of its own."""
    trade = Trade()
    trade.hand_over("case", MAKER, CORNER)
    trade.does(CORNER, UnitsMove(CASE, BOX, units(9)))
    trade.does(MAKER, trade.commission("lot", "foreign", units(20)))
    return trade


def suspend(trade, name):
    others = [one for one in (MAKER, CORNER, AGENCY) if one.public != key(name).public]
    assert trade.submit(TRADER, OrganisationSuspend(id16(name)), cosigners=others) == Code.OK


def event_of(trade, sender, operation):
    (event,) = trade.run(trade.signed(sender, operation)).receipts[0].events
    return decode_event(event)


@pytest.mark.parametrize(
    ("operation", "code"),
    [
        (UnitsMove(CASE, FOREIGN, units(0)), Code.E_NOT_OWNER),
        (UnitsMove(UNKNOWN, BOX, units(0)), Code.E_NOT_FOUND),
        (UnitsMove(CASE, BOX, units(0, 20)), Code.E_SCOPE),
        (PackPut(CASE, FOREIGN), Code.E_NOT_OWNER),
        (PackPut(CASE, UNKNOWN), Code.E_NOT_FOUND),
        (PackPut(CASE, None), Code.E_STATE),
        (PackShipVoid(UNKNOWN), Code.E_NOT_FOUND),
        (PackShipVoid(CASE), Code.E_STATE),
        (PackReceive(UNKNOWN, 1, ()), Code.E_NOT_FOUND),
        (PackReceive(FOREIGN, 1, ()), Code.E_STATE),
    ],
)
def test_a_pack_must_exist_be_the_senders_and_be_where_the_operation_says(trade, operation, code):
    assert trade.submit(CORNER, operation) == code


@pytest.mark.parametrize("listed", [units(0, 1)[::-1], units(0, 0)], ids=["descending", "twice"])
def test_units_are_listed_once_and_in_order(trade, listed):
    """A unit that is listed twice would be taken out of its pack's count twice."""
    operations = [
        UnitsMove(CASE, BOX, listed),
        UnitsDispense(listed, None),
        UnitsEnd(listed, "destroyed"),
        UnitsHold(listed, True),
    ]
    assert [trade.submit(CORNER, operation) for operation in operations] == [Code.E_FORMAT] * 4


def test_a_suspended_member_neither_packs_receives_dispenses_nor_reports(trade):
    trade.does(MAKER, PackShip(FOREIGN, account(CORNER), False))
    suspend(trade, "Corner")
    operations = [
        UnitsMove(CASE, BOX, units(0)),
        PackPut(BOX, CASE),
        PackReceive(FOREIGN, 1, ()),
        UnitsDispense(units(0), None),
        UnitSuspect(units("forged")[0]),
    ]
    assert [trade.submit(CORNER, operation) for operation in operations] == [Code.E_ROLE] * 5


@pytest.mark.parametrize("name", ["Maker", "Agency", "anonymous"])
def test_neither_a_suspended_member_nor_an_anonymous_key_stops_the_goods_of_others(trade, name):
    if name == "anonymous":
        assert trade.open_key("Agency", key(name), trade.terms(("Maker", "Agency"))) == Code.OK
    else:
        suspend(trade, name)
    assert trade.submit(key(name), LotRecall(LOT, True)) == Code.E_ROLE
    assert trade.submit(key(name), UnitsHold(units(0), True)) == Code.E_ROLE


@pytest.mark.parametrize(("rules", "code"), [(3, Code.OK), (4, Code.E_SUSPENDED)])
@pytest.mark.parametrize("name", ["Corner", "anonymous"])
def test_from_version_4_on_a_suspended_or_stopped_holder_cannot_change_its_goods(trade, name, rules, code):
    """Admission refuses it in every version, but its own node can skip that."""
    holder, trade.application = key(name), KNOWN[rules]
    if name == "anonymous":
        assert trade.open_key("Corner", holder, trade.terms(("Corner", "Market"))) == Code.OK
    trade.hand_over("foreign", MAKER, holder)
    trade.does(holder, UnitsHold(units(20), True))
    shipment = PackShip(FOREIGN, account(MAKER), True)
    trade.does(holder, shipment, PackShipVoid(FOREIGN), shipment)
    trade.does(CORNER, UnitsEnd(units(0), "destroyed"))
    if name == "anonymous":
        assert trade.submit(MAKER, TradeKeyStop(account(holder)), cosigners=[TRADER, AGENCY]) == Code.OK
    else:
        suspend(trade, name)
    operations = [UnitsHold(units(20), False), PackShipVoid(FOREIGN), UnitsEnd(units(20), "destroyed")]
    assert [trade.submit(holder, operation) for operation in operations] == [code] * 3


def test_a_pack_with_too_many_lots_does_not_move(trade, monkeypatch):
    monkeypatch.setattr(contracts, "LOTS_MOVED_MAX", 2)
    shipment = PackShip(FOREIGN, account(CORNER), False)
    trade.does(MAKER, trade.commission("second lot", "foreign", units(21)), shipment, PackShipVoid(FOREIGN))
    trade.does(MAKER, trade.commission("third lot", "foreign", units(22)))
    assert trade.submit(MAKER, shipment) == Code.E_TOO_LARGE


def test_a_lot_expires_at_its_expiry_time(trade):
    for number, before_ms, code in ((0, 1, Code.OK), (1, 0, Code.E_OUT_OF_DATE)):
        trade.now_ms = trade.expires_ms - before_ms
        assert trade.dispense(CORNER, number) == code


@pytest.mark.parametrize(
    ("sender", "operation"), [(CORNER, PackShipVoid(BOX)), (MAKER, PackReceive(BOX, 1, ()))], ids=["void", "receive"]
)
def test_a_return_ends_with_its_shipment(trade, sender, operation):
    before = stock.pack_of(BOX, trade.state)
    trade.does(CORNER, PackShip(BOX, account(MAKER), True))
    trade.does(sender, operation)
    assert stock.pack_of(BOX, trade.state) == replace(before, owner=account(sender), since=trade.height)


@pytest.mark.parametrize(("end", "fate"), [("destroyed", UnitStatus.DESTROYED), ("inactive", UnitStatus.INACTIVE)])
def test_the_event_says_how_units_ended_and_when_they_last_changed(trade, end, fate):
    trade.does(CORNER, UnitsHold(units(0), True))
    held_at = trade.height
    assert event_of(trade, CORNER, UnitsEnd(units(0), end)) == UnitsChanged(fate, (held_at,))
    assert trade.fate(0) == fate


def test_a_unit_on_hold_is_still_in_its_pack(trade):
    (unit,) = units(9)
    trade.does(CORNER, UnitsHold((unit,), True))
    assert stock.search_contents([BOX], "units", trade.state) == ((unit,), None)
    assert event_of(trade, MARKET, UnitSuspect(unit)) == UnitSuspected(unit, "elsewhere", account(MARKET))


def test_a_pack_that_is_taken_out_is_listed_for_its_lot_as_before(trade):
    before = list(trade.state.scan(state_keys.lot_packs(LOT)))
    trade.does(CORNER, PackPut(BOX, CASE), PackPut(BOX, None))
    assert list(trade.state.scan(state_keys.lot_packs(LOT))) == before


def test_the_holders_of_a_lot_can_be_listed_from_any_pack_on(trade):
    packs = sorted((CASE, BOX, FOREIGN))
    for place, after in enumerate((b"", *packs)):
        assert [handle for handle, _, _ in stock.holders(LOT, trade.state, after)] == packs[place:]


def test_a_count_is_stored_in_four_bytes(trade):
    """Its bytes are part of the state root, on which all releases must agree."""
    assert trade.state.get(state_keys.content(CASE, LOT)) == b"\0\0\0\x09"
