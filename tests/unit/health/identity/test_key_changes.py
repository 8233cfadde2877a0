"""From protocol version 4 on, what belongs to a member or a person stays with them when their key changes."""

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.health import state_keys
from p2pledger.health.access import leases, quotas
from p2pledger.health.identity import successors
from p2pledger.health.identity.directory import KeyRotate
from p2pledger.health.identity.membership import (
    OrganisationKeyRotate,
    OrganisationRekey,
    OrganisationResume,
    OrganisationSuspend,
)
from p2pledger.health.medicines import stock
from p2pledger.health.medicines.contracts import (
    PackPut,
    PackReceive,
    PackShip,
    PackShipVoid,
    UnitsEnd,
    UnitsHold,
    UnitsMove,
    UnitSuspect,
)
from p2pledger.health.medicines.holders import CurrentHolders, TradeKeyTakenOver, TradeKeyTakeOver
from p2pledger.health.medicines.trade_keys import TradeKeyStop
from p2pledger.health.protocol_versions import three
from p2pledger.health.registry import decode_event
from p2pledger.node.client_port.lease_watch import LeaseWatch
from p2pledger.primitives.errors import Code
from tests.support.health.medicines import (
    AGENCY,
    CORNER,
    MAKER,
    MARKET,
    PHARMACIES,
    TRADER,
    Trade,
    account,
    short,
    units,
)
from tests.support.health.world import BERG, DOCTOR, SEE, TAL, WALD, World
from tests.support.ledger.ledger import hash32, id16, key
from tests.unit.health.access.test_break_glass import AUDITOR, breaks, finding, ward
from tests.unit.health.access.test_leases import CLOSING, GATEWAY, LEASE_ID, lease, with_gateway
from tests.unit.health.consent.test_restrictions import upgraded

CASE, BOX = short("case"), short("box")
NEW, TILL = key("new"), key("till")
MAJORITY = (TRADER, AGENCY)


def rotate(ledger, old, new=NEW):
    assert ledger.submit(old, OrganisationKeyRotate(account(new), hash32("box")), cosigners=[new]) == Code.OK


def rotate_person(world, name):
    assert world.submit(key(name), KeyRotate(id16(name), account(NEW), hash32("box")), cosigners=[NEW]) == Code.OK


@pytest.fixture
def trade():
    trade = Trade()
    trade.application = three.RULES
    return trade


def test_the_upgrade_frees_stock_that_a_rotation_had_stranded(trade):
    rotate(trade, MAKER, key("between"))
    rotate(trade, key("between"))
    shipment = PackShip(CASE, account(CORNER), False)
    assert [trade.submit(one, shipment) for one in (MAKER, NEW)] == [Code.E_ROLE, Code.E_NOT_OWNER]
    assert not successors.are_recognised(trade.state)
    assert successors.are_recognised(upgraded(trade).state)
    assert [trade.submit(one, shipment) for one in (MAKER, TRADER)] == [Code.E_SUSPENDED, Code.E_NOT_OWNER]
    trade.hand_over("case", NEW, CORNER)


def test_after_a_rekey_the_new_key_does_everything_that_a_holder_does(trade):
    upgraded(trade).does(MAKER, UnitsMove(CASE, BOX, units(9)))
    trade.hand_over("case", MAKER, CORNER)
    trade.hand_over("box", MAKER, CORNER)
    corner = id16("Corner")
    repair = OrganisationSuspend(corner), OrganisationRekey(corner, account(NEW), hash32("box"))
    assert trade.submit(MAKER, *repair, OrganisationResume(corner), cosigners=[*MAJORITY, NEW]) == Code.OK
    assert trade.submit(NEW, UnitSuspect(units(0)[0])) == Code.E_STATE
    trade.does(NEW, UnitsHold(units(0), True))
    assert trade.dispense(NEW, 1) == Code.OK
    trade.does(NEW, UnitsEnd(units(2), "destroyed"), PackPut(BOX, CASE), UnitsMove(BOX, CASE, units(9)))


def test_a_manufacturer_goes_on_filling_a_pack_with_its_new_key(trade):
    rotate(upgraded(trade), MAKER)
    trade.does(NEW, trade.commission("lot", "case", units(10)))


@pytest.mark.parametrize(("old", "operation"), [(MAKER, PackShipVoid(CASE)), (CORNER, PackReceive(CASE, 10, ()))])
def test_a_shipment_in_transit_follows_its_sender_and_its_receiver(trade, old, operation):
    trade.does(MAKER, PackShip(CASE, account(CORNER), False))
    rotate(trade, old)
    upgraded(trade).does(NEW, operation)
    pack = stock.pack_of(CASE, trade.state)
    assert (pack.owner, pack.to) == (account(NEW), None)


def test_the_holders_of_a_lot_are_listed_by_their_current_keys(trade):
    assert trade.open_key("Corner", TILL, trade.terms(PHARMACIES)) == Code.OK
    trade.does(MAKER, PackShip(CASE, account(TILL), False))
    rotate(trade, MAKER)
    view = CurrentHolders(trade.state)
    listed = [(pack.owner, pack.to, count) for _, pack, count in stock.holders(short("lot"), view)]
    assert listed == [(account(NEW), account(TILL), 10)]
    assert list(stock.holders(short("lot"), view, after=CASE)) == []


def test_a_majority_gives_the_goods_of_a_stopped_trade_key_to_a_member(trade):
    assert upgraded(trade).open_key("Corner", TILL, trade.terms(PHARMACIES)) == Code.OK
    trade.does(MAKER, UnitsMove(CASE, BOX, units(9)), PackShip(BOX, account(TILL), False))
    trade.hand_over("case", MAKER, TILL)
    taking = TradeKeyTakeOver(account(TILL))
    assert trade.submit(CORNER, TradeKeyTakeOver(account(MAKER)), cosigners=MAJORITY) == Code.E_NOT_FOUND
    assert trade.submit(CORNER, taking, cosigners=MAJORITY) == Code.E_STATE
    assert trade.submit(CORNER, TradeKeyStop(account(TILL)), cosigners=MAJORITY) == Code.OK
    assert trade.dispense(CORNER, 0) == Code.E_NOT_OWNER
    assert trade.submit(CORNER, taking, cosigners=[TRADER, TILL]) == Code.E_ROLE

    (event,) = trade.run(trade.signed(CORNER, taking, cosigners=MAJORITY)).receipts[0].events
    assert decode_event(event) == TradeKeyTakenOver(account(TILL), id16("Corner"))
    assert trade.state.get(b"\x98" + account(TILL)) == id16("Corner")
    assert trade.submit(MARKET, taking, cosigners=MAJORITY) == Code.E_DUP
    rotate(trade, CORNER)
    assert [trade.dispense(one, 0) for one in (TILL, MARKET, NEW)] == [Code.E_SUSPENDED, Code.E_NOT_OWNER, Code.OK]
    trade.does(NEW, PackReceive(BOX, 1, ()))


@pytest.mark.parametrize(("rules", "code"), [(3, Code.OK), (4, Code.E_ROLE)])
def test_a_new_key_does_not_let_a_signer_review_the_emergency_access(rules, code):
    world = ward(rules)
    assert breaks(world, "a", cosigners=[AUDITOR]) == breaks(world, "b", cosigners=[TAL]) == Code.OK
    rotate_person(world, "auditor")
    rotate(world, TAL, key("Tal 2"))
    assert [world.submit(NEW, finding("a")), world.submit(key("Tal 2"), finding("b"))] == [code, code]
    assert breaks(world, "c") == world.submit(NEW, finding("c")) == Code.OK


@pytest.mark.parametrize(("rules", "count"), [(3, 0), (4, 1)])
def test_a_new_key_does_not_renew_the_quota_of_refusals(rules, count):
    world = World(Parameters(refusals_max=2), rules)
    assert world.ask() == Code.E_NO_CONSENT
    rotate_person(world, "doctor")
    assert quotas.refusals_of(account(NEW), world.now_ms, world.state).count == count


def test_a_rotation_without_refusals_writes_no_count():
    world = World(rules=4)
    rotation = KeyRotate(id16("doctor"), account(NEW), hash32("box"))
    effects = world.run(world.signed(DOCTOR, rotation, cosigners=[NEW]))
    assert effects.receipts[0].events and state_keys.refusals(account(NEW)) not in effects.writes


def with_lease(rules):
    world = with_gateway(rules)
    assert world.submit(GATEWAY, CLOSING) == Code.E_NOT_FOUND
    assert world.decided(lease(world)).is_allowed
    return world


@pytest.mark.parametrize(
    ("rules", "by_old", "by_new"), [(3, Code.OK, Code.E_ROLE), (4, Code.E_SUSPENDED, Code.OK)], ids=["3", "4"]
)
def test_a_lease_is_closed_by_its_gateways_current_key(rules, by_old, by_new):
    world = with_lease(rules)
    rotate_person(world, "gateway")
    expected = [Code.E_ROLE, by_new, by_new, by_old]
    assert [world.submit(one, CLOSING) for one in (DOCTOR, NEW, NEW, GATEWAY)] == expected
    assert [leases.is_close(line) for line in world.log()] == [False, True]


@pytest.mark.parametrize(("rules", "status"), [(3, "done"), (4, "open")])
def test_a_node_tells_a_gateway_with_a_new_key_which_leases_it_can_close(rules, status):
    world = with_lease(rules)
    rotate_person(world, "gateway")
    assert LeaseWatch(world, None, None, None, None)._status(account(NEW), LEASE_ID).state == status


def test_the_close_of_a_lease_reaches_the_log_while_the_hospital_is_suspended():
    world = with_lease(4)
    assert world.submit(BERG, OrganisationSuspend(id16("Tal")), cosigners=[SEE, WALD]) == Code.OK
    assert world.submit(GATEWAY, CLOSING) == Code.OK
    assert leases.is_close(world.log()[-1])
