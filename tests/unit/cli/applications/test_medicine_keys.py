"""The medicine commands find a member's goods after its account key has changed, or it has taken over an address."""

import inspect
import json
from dataclasses import dataclass, fields, replace
from types import SimpleNamespace

import pytest

from p2pledger.applications.medicines import trading
from p2pledger.applications.medicines.client import Trader, acting_key, stop_operation, take_over_operations
from p2pledger.applications.medicines.history import named_as
from p2pledger.cli.applications import medicine
from p2pledger.health import state_keys
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.health.medicines.trade_keys import PERIOD_MS, TradeKeyStop, trade_key_of
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.client.town import NAMES, run, town_in
from tests.support.health.medicine_samples import CASE, MADE, PACKED, SENT, document
from tests.support.health.medicines import CORNER, MAKER, PHARMACIES, Trade, account
from tests.support.ledger.ledger import id16, key
from tests.unit.cli.applications import test_medicine_documents
from tests.unit.cli.applications.test_medicine_documents import FIRST, GIVEN, SECOND, TAKEN, House, fate
from tests.unit.health.consent.test_restrictions import upgraded
from tests.unit.health.identity.test_key_changes import MAJORITY, TILL, rotate

houses = test_medicine_documents.houses
SSCC = named_as(CASE)


@dataclass(frozen=True, slots=True)
class RotatedHouse(House):
    def organisation(self):
        return OrganisationWallet.of_seeds(id16(self.name), key(f"{self.name} 2").seed, key(f"box of {self.name}").seed)


def rotated(house):
    rotate(house.trade, key(house.name), key(f"{house.name} 2"))
    return RotatedHouse(**{one.name: getattr(house, one.name) for one in fields(house) if one.init})


def call(command, house, *arguments):
    inspect.unwrap(command.callback)(house, *arguments)


def ledger_of(trade, has_operation=True):
    async def current(wanted):
        return trade.state.get(wanted)

    async def can(_):
        return has_operation

    return SimpleNamespace(current=current, can=can)


@pytest.mark.slow
def test_goods_go_their_way_although_both_sides_rotate_their_keys(houses):
    houses["Maker"].captures(document(MADE, PACKED))
    upgraded(houses["Maker"].trade)
    maker = rotated(houses["Maker"])
    call(medicine.check, maker, (FIRST,))
    call(medicine.ship, maker, SSCC, CORNER.public, False)
    corner = rotated(houses["Corner"])
    with pytest.raises(InvalidInput, match="in transit to you"):
        call(medicine.suspect, corner, FIRST)
    corner.captures(document(TAKEN, GIVEN))
    assert fate(corner, "S-1") is UnitStatus.DISPENSED
    with pytest.raises(Refused, match="E_NOT_OWNER"):
        call(medicine.check, maker, (SECOND,))


@pytest.mark.slow
def test_a_pharmacy_receives_and_dispenses_what_was_shipped_to_a_lost_address(houses):
    corner = houses["Corner"]
    trade = upgraded(corner.trade)
    assert trade.open_key("Corner", TILL, trade.terms(PHARMACIES)) == Code.OK
    houses["Maker"].captures(document(MADE, PACKED, SENT), to=TILL.public)
    with pytest.raises(Refused, match="E_ACTOR"):
        call(medicine.receive, corner, SSCC, 2, ())
    operations = corner.ask(CORNER, lambda _: take_over_operations(ledger_of(trade), account(TILL)))
    assert trade.submit(CORNER, *operations, cosigners=MAJORITY) == Code.OK
    call(medicine.receive, corner, SSCC, 2, ())
    call(medicine.dispense, corner, (FIRST,))
    assert fate(corner, "S-1") is UnitStatus.DISPENSED


def because(house, capsys):
    """Return why 'medicine check' refuses the first package."""
    capsys.readouterr()
    with pytest.raises(Refused, match="E_NOT_OWNER"):
        call(medicine.check, house, (FIRST,))
    return json.loads(capsys.readouterr().out)["because"]


@pytest.mark.slow
def test_stock_that_a_rotation_has_stranded_fails_the_check_until_the_upgrade(houses, capsys):
    houses["Maker"].captures(document(MADE, PACKED))
    maker = rotated(houses["Maker"])
    assert "upgrade the chain to protocol version 4" in because(maker, capsys)
    upgraded(maker.trade)
    call(medicine.check, maker, (FIRST,))


@pytest.mark.slow
def test_stock_under_a_stopped_address_fails_the_check(houses, capsys):
    corner, trade = houses["Corner"], houses["Corner"].trade
    address = Trader(corner.organisation()).key(trade.now_ms // PERIOD_MS, 0)
    assert trade.open_key("Corner", address, trade.terms(PHARMACIES)) == Code.OK
    houses["Maker"].captures(document(MADE, PACKED, SENT), to=address.public)
    call(medicine.receive, corner, SSCC, 2, ())
    call(medicine.check, corner, (FIRST,))
    assert trade.submit(CORNER, TradeKeyStop(account(address)), cosigners=MAJORITY) == Code.OK
    assert f"medicine take-over {address.public.hex()}" in because(corner, capsys)


async def test_only_a_working_address_is_stopped():
    trade = Trade()
    assert trade.open_key("Corner", TILL, trade.terms(PHARMACIES)) == Code.OK
    with pytest.raises(InvalidInput, match="is not an address"):
        await stop_operation(ledger_of(trade), account(MAKER))
    assert trade.submit(CORNER, await stop_operation(ledger_of(trade), account(TILL)), cosigners=MAJORITY) == Code.OK
    with pytest.raises(InvalidInput, match="already stopped"):
        await stop_operation(ledger_of(trade), account(TILL))


async def test_a_takeover_is_drafted_only_as_far_as_it_is_needed_and_possible():
    trade = upgraded(Trade())
    assert trade.open_key("Corner", TILL, trade.terms(PHARMACIES)) == Code.OK
    with pytest.raises(InvalidInput, match="protocol version 4"):
        await take_over_operations(ledger_of(trade, has_operation=False), account(TILL))
    with pytest.raises(InvalidInput, match="is not an address"):
        await take_over_operations(ledger_of(trade), account(MAKER))
    stop, taking = await take_over_operations(ledger_of(trade), account(TILL))
    assert trade.submit(CORNER, stop, cosigners=MAJORITY) == Code.OK
    assert await take_over_operations(ledger_of(trade), account(TILL)) == [taking]
    assert trade.submit(CORNER, taking, cosigners=MAJORITY) == Code.OK
    with pytest.raises(InvalidInput, match="already taken over"):
        await take_over_operations(ledger_of(trade), account(TILL))


async def test_a_client_that_is_not_a_member_takes_a_holders_key_as_it_is():
    async def current(_):
        raise Rejected(Code.E_ROLE, "only members may read this")

    assert await acting_key(SimpleNamespace(current=current), account(MAKER)) == account(MAKER)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["stop", "take-over"])
def test_the_members_sign_the_stop_or_takeover_of_an_address(tmp_path, monkeypatch, command):
    with town_in(tmp_path, monkeypatch, four.RULES) as town:
        own, draft = town.as_organisation(), town.file("take-over.draft")
        address = json.loads(run("medicine", "address", *own, "--output", "json").stdout)["address"]
        run("medicine", command, address, "--with", NAMES[1], "--with", NAMES[2], "--to", draft, *own)
        for name in NAMES[1:3]:
            unsigned, draft = draft, town.file(f"signed by {name}")
            run("tx", "sign", unsigned, "--to", draft, *town.as_organisation(name))
        run("tx", "submit", draft, *own)
        successor = town.chain.state.get(state_keys.trade_successor(bytes.fromhex(address)))
        assert successor == (town.homes[0].card.organisation if command == "take-over" else None)
        assert trade_key_of(bytes.fromhex(address), town.chain.state).is_stopped


def test_only_an_address_that_goes_through_the_own_node_is_warned_of(houses, capsys):
    corner = houses["Corner"]
    for house, signer, warnings in (
        (corner, TILL, 1),
        (corner, corner.organisation().account, 0),
        (replace(corner, node_texts=("another member's",)), TILL, 0),
    ):
        send = trading.sender_of(house)
        for _ in range(2):
            send(signer, lambda ledger: ledger.current(b"key"))
        assert capsys.readouterr().err.count("whose address it is") == warnings
