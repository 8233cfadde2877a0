"""F-60 and F-61: one holder at a time, each unit given out once, and a code for each thing that can be wrong."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from p2pledger.health.medicines import contracts as medicines_contracts
from p2pledger.health.medicines import stock
from p2pledger.health.medicines.contracts import (
    LotRecall,
    PackPut,
    PackReceive,
    PackShip,
    PackShipVoid,
    ProductRegister,
    UnitsDispense,
    UnitsEnd,
    UnitsHold,
    UnitsMove,
    UnitSuspect,
    UnitSuspected,
)
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.health.registry import decode_event
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from tests.support.attack import Without
from tests.support.health.medicines import (
    AGENCY,
    CORNER,
    EXPIRES_MS,
    MAKER,
    MARKET,
    TRADER,
    Trade,
    account,
    short,
    units,
)
from tests.support.ledger.ledger import id16


@pytest.fixture
def trade() -> Trade:
    return Trade()


def test_from_the_maker_to_a_patient(trade: Trade) -> None:
    """Through a wholesaler, who repacks; then it is gone for good."""
    trade.hand_over("case", MAKER, TRADER)
    trade.does(TRADER, UnitsMove(short("case"), short("order"), units(0, 1, 2)))
    trade.hand_over("order", TRADER, CORNER)
    assert trade.dispense(CORNER, 0, 1) == Code.OK
    assert trade.dispense(CORNER, 0) == Code.E_UNIT_GONE
    assert trade.dispense(CORNER, 5) == Code.E_NOT_OWNER
    assert [trade.fate(number) for number in range(3)] == [UnitStatus.DISPENSED, UnitStatus.DISPENSED, UnitStatus.THERE]
    assert {pack.owner: n for _, pack, n in stock.holders(short("lot"), trade.state)} == {
        account(TRADER): 7,
        account(CORNER): 1,
    }


def test_only_its_maker_makes_a_product(trade: Trade) -> None:
    """Once, and no unit twice: a second commission of a serial number is a counterfeiter's or a mistake."""
    made = trade.commission("lot", "other case", units(20))
    assert trade.submit(TRADER, ProductRegister(id16("another"))) == Code.E_ROLE
    assert trade.submit(MAKER, ProductRegister(id16("product"))) == Code.E_DUP
    assert trade.submit(TRADER, made) == Code.E_NOT_OWNER
    assert trade.submit(MAKER, replace(made, product=id16("another"))) == Code.E_NOT_FOUND
    assert trade.submit(MAKER, replace(made, units=units(20, 3))) == Code.E_DUP
    assert trade.submit(MAKER, replace(made, units=units(20, 21)[::-1])) == Code.E_FORMAT
    assert trade.submit(MAKER, replace(made, expires_ms=made.expires_ms + 1)) == Code.E_STATE
    assert trade.submit(MAKER, replace(made, expires_ms=trade.now_ms)) == Code.E_OUT_OF_DATE
    assert trade.submit(MAKER, made) == Code.OK


def test_who_dispenses(trade: Trade) -> None:
    """Pharmacies and hospitals what is in their hands; everything else says what is wrong."""
    assert trade.dispense(MAKER, 0) == Code.E_ROLE
    assert trade.dispense(CORNER, 0) == Code.E_NOT_OWNER
    assert trade.dispense(CORNER, "forged") == Code.E_UNKNOWN_UNIT
    trade.does(MAKER, PackShip(short("case"), account(CORNER), False))
    assert trade.dispense(CORNER, 0) == Code.E_NOT_OWNER, "it is on its way"
    trade.does(CORNER, PackReceive(short("case"), 10, ()))
    trade.does(CORNER, UnitsHold(units(1), True))
    assert trade.dispense(CORNER, 0, 1) == Code.E_HELD_BACK
    trade.does(MAKER, UnitsHold(units(1), False))
    trade.does(AGENCY, LotRecall(short("lot"), True))
    assert trade.dispense(CORNER, 1) == Code.E_RECALLED
    trade.does(MAKER, LotRecall(short("lot"), False))
    assert trade.dispense(CORNER, 1) == Code.OK
    trade.now_ms += EXPIRES_MS
    assert trade.dispense(CORNER, 2) == Code.E_OUT_OF_DATE


def test_a_pack_changes_hands(trade: Trade) -> None:
    """To whom it was sent, who has counted it; until then the sender can keep it, and nobody can send it on."""
    sent = PackShip(short("case"), account(TRADER), False)
    assert trade.submit(TRADER, PackReceive(short("case"), 10, ())) == Code.E_STATE
    assert trade.submit(MAKER, replace(sent, to=account(MAKER))) == Code.E_UNKNOWN_ACTOR
    assert trade.submit(MAKER, replace(sent, to=id16("nobody") * 2)) == Code.E_UNKNOWN_ACTOR
    trade.does(MAKER, sent)
    assert trade.submit(MAKER, sent) == Code.E_STATE
    assert trade.submit(CORNER, PackReceive(short("case"), 10, ())) == Code.E_ACTOR
    assert trade.submit(TRADER, PackReceive(short("case"), 9, ())) == Code.E_QUANTITY
    assert trade.submit(TRADER, PackShipVoid(short("case"))) == Code.E_NOT_OWNER
    trade.does(MAKER, PackShipVoid(short("case")))
    assert trade.submit(TRADER, PackReceive(short("case"), 10, ())) == Code.E_STATE
    trade.hand_over("case", MAKER, TRADER)


def test_what_is_recalled_goes_only_back(trade: Trade) -> None:
    """The maker and agencies recall; at once everybody knows who holds how much of it."""
    trade.hand_over("case", MAKER, TRADER)
    assert trade.submit(TRADER, LotRecall(short("lot"), True)) == Code.E_ROLE
    assert trade.submit(AGENCY, LotRecall(short("no lot"), True)) == Code.E_NOT_FOUND
    trade.does(MAKER, LotRecall(short("lot"), True))
    assert trade.submit(MAKER, LotRecall(short("lot"), True)) == Code.E_STATE
    assert [(pack.owner, n) for _, pack, n in stock.holders(short("lot"), trade.state)] == [(account(TRADER), 10)]
    assert trade.submit(TRADER, PackShip(short("case"), account(CORNER), False)) == Code.E_RECALLED
    trade.does(TRADER, PackShip(short("case"), account(MAKER), True))
    trade.does(MAKER, PackReceive(short("case"), 10, ()))
    trade.does(MAKER, UnitsEnd(units(*range(10)), "destroyed"))
    assert list(stock.holders(short("lot"), trade.state)) == []


def test_a_recall_finds_who_has_it_now(trade: Trade) -> None:
    """Whoever repacks what it has told of is still found; who had an inner pack before is not taken for its holder."""
    trader, corner = b"t" * 64, b"c" * 64
    trade.does(MAKER, PackShip(short("case"), account(TRADER), False))
    trade.does(TRADER, PackReceive(short("case"), 10, (trader,)))
    trade.does(TRADER, UnitsMove(short("case"), short("pallet"), units(1, 2)))
    trade.does(TRADER, PackPut(short("case"), short("pallet")))

    def told() -> dict[bytes, tuple[bytes, ...]]:
        return {handle: pack.contacts for handle, pack, _ in stock.holders(short("lot"), trade.state)}

    assert told() == {short("pallet"): (trader,)}
    trade.does(TRADER, PackShip(short("pallet"), account(CORNER), False))
    trade.does(CORNER, PackReceive(short("pallet"), 10, (corner,)))
    trade.does(CORNER, PackPut(short("case"), None))
    assert told() == {short("pallet"): (corner,), short("case"): (corner,)}


def test_packs_in_packs_move_as_one(trade: Trade) -> None:
    """Their units are counted all the way up; four levels, and no pack in itself."""
    trade.does(MAKER, trade.commission("second lot", "bundle", units(20, 21)))
    for inner, outer in (("bundle", "case"), ("case", "pallet"), ("pallet", "container")):
        trade.does(MAKER, trade.commission("third lot", outer, units(f"for {outer}")))
        trade.does(MAKER, PackPut(short(inner), short(outer)))
    assert trade.submit(MAKER, PackPut(short("container"), short("bundle"))) == Code.E_FORMAT
    trade.does(MAKER, trade.commission("third lot", "ship", units("for ship")))
    assert trade.submit(MAKER, PackPut(short("container"), short("ship"))) == Code.E_TOO_LARGE
    assert trade.submit(MAKER, PackShip(short("case"), account(CORNER), False)) == Code.E_STATE
    trade.hand_over("container", MAKER, CORNER)
    assert trade.dispense(CORNER, 20) == Code.OK
    assert [n for _, _, n in stock.holders(short("second lot"), trade.state)] == [1]
    trade.does(CORNER, PackPut(short("case"), None))
    assert {handle: pack.units for handle, pack, _ in stock.holders(short("third lot"), trade.state)} == {
        short("case"): 12,
        short("container"): 2,
        short("ship"): 1,
    }


def test_a_second_package_with_one_number_is_told(trade: Trade) -> None:
    """F-61: unknown, gone already, or in others' hands; who holds the real one goes on undisturbed."""
    trade.hand_over("case", MAKER, CORNER)
    assert trade.dispense(CORNER, 0) == Code.OK
    for number, found in (("forged", "unknown"), (0, "gone"), (1, "elsewhere")):
        effects = trade.run(trade.signed(MARKET, UnitSuspect(units(number)[0])))
        (event,) = effects.receipts[0].events
        assert decode_event(event) == UnitSuspected(units(number)[0], found, account(MARKET))
    assert trade.submit(CORNER, UnitSuspect(units(1)[0])) == Code.E_STATE, "its holder holds it back"
    assert trade.dispense(CORNER, 1) == Code.OK


def test_others_units_cannot_be_held_back(trade: Trade) -> None:
    """Serial numbers' handles are seen by all members: a rival could stop every sale."""
    trade.hand_over("case", MAKER, CORNER)
    assert trade.submit(MARKET, UnitsHold(units(1), True)) == Code.E_ROLE
    for holder in (CORNER, MAKER, AGENCY):
        trade.does(holder, UnitsHold(units(1), True))
        trade.does(holder, UnitsHold(units(1), False))
    assert trade.submit(MARKET, UnitsEnd(units(1), "inactive")) == Code.E_NOT_OWNER
    assert trade.submit(MARKET, UnitsMove(short("case"), short("mine"), units(1))) == Code.E_NOT_OWNER


@pytest.mark.attack("T110")
def test_a_copied_number_is_given_out_once(trade: Trade, without: Without) -> None:
    """Without the rule every copy of a code would find its patient."""
    trade.hand_over("case", MAKER, CORNER)
    assert trade.dispense(CORNER, 0) == Code.OK
    with without(medicines_contracts._there, "raise Refused(Code.E_UNIT_GONE)"):
        assert trade.dispense(CORNER, 0) == Code.OK
    assert trade.dispense(CORNER, 0) == Code.E_UNIT_GONE


@pytest.mark.attack("T111")
def test_nobody_makes_another_s_product(trade: Trade, without: Without) -> None:
    """Without the rule any member could add units to a product that others trust."""
    with without(medicines_contracts.commission, "raise Refused(Code.E_NOT_OWNER)"):
        assert trade.submit(TRADER, trade.commission("false lot", "box", units("false"))) == Code.OK
    assert trade.submit(TRADER, trade.commission("another", "box", units("another"))) == Code.E_NOT_OWNER


@pytest.mark.attack("T113")
def test_a_rival_stops_no_sale(trade: Trade, without: Without) -> None:
    """Handles are seen by all members: without the rule each could hold back whatever others sell."""
    trade.hand_over("case", MAKER, CORNER)
    with without(medicines_contracts.hold, "raise Refused(Code.E_ROLE)"):
        assert trade.submit(MARKET, UnitsHold(units(1), True)) == Code.OK
    assert trade.submit(MARKET, UnitsHold(units(2), True)) == Code.E_ROLE


class Shelf:
    """What anybody would write down: who has each pack or what it is in, and the pack of each unit until it ends."""

    def __init__(self) -> None:
        self.place: dict[bytes, SigningKey | bytes] = {short("case"): MAKER}
        self.sent: dict[bytes, SigningKey] = {}
        self.units = dict.fromkeys(units(*range(10)), short("case"))

    def whole(self, pack: bytes) -> bytes:
        place = self.place[pack]
        return self.whole(place) if isinstance(place, bytes) else pack

    def has(self, holder: SigningKey, pack: bytes) -> bool:
        return pack in self.place and self.place[self.whole(pack)] is holder and self.whole(pack) not in self.sent

    def content(self, pack: bytes) -> set[bytes]:
        return {unit for unit, place in self.units.items() if pack in self.around(place)}

    def around(self, pack: bytes) -> list[bytes]:
        place = self.place[pack]
        return [pack, *(self.around(place) if isinstance(place, bytes) else [])]


PACKS = st.sampled_from([short(name) for name in ("case", "bundle", "shelf", "pallet")])
HOLDERS = st.sampled_from([MAKER, TRADER, CORNER, MARKET])
SOME = st.sets(st.sampled_from(units(*range(10))), min_size=1, max_size=4).map(lambda found: tuple(sorted(found)))


@pytest.mark.slow
@given(st.data())
@settings(max_examples=40)
def test_nothing_is_ever_in_two_hands(data: st.DataObject) -> None:
    """I-13: whatever anybody tries, the chain says of every pack and unit what a plain list of the good steps says."""
    trade, shelf = Trade(), Shelf()
    for _ in range(data.draw(st.integers(1, 30))):
        step = data.draw(st.sampled_from([_move, _put, _send, _take, _give]))
        is_good, sender, operation, note = step(data.draw, shelf)
        assert (trade.submit(sender, operation) == Code.OK) == is_good, operation
        if is_good:
            note()
        counted = {pack: stock.pack_of(pack, trade.state) for pack in shelf.place}
        assert {pack: found.units for pack, found in counted.items()} == {
            pack: len(shelf.content(pack)) for pack in shelf.place
        }
        assert {handle: n for handle, _, n in stock.holders(short("lot"), trade.state)} == {
            pack: len(shelf.content(pack))
            for pack, place in shelf.place.items()
            if not isinstance(place, bytes) and shelf.content(pack)
        }


def _move(draw, shelf: Shelf):
    sender, source, target, some = draw(HOLDERS), draw(PACKS), draw(PACKS), draw(SOME)
    is_good = (
        shelf.has(sender, source)
        and (target not in shelf.place or shelf.has(sender, target))
        and all(shelf.units.get(unit) == source for unit in some)
    )

    def note() -> None:
        shelf.place.setdefault(target, sender)
        shelf.units.update(dict.fromkeys(some, target))

    return is_good, sender, UnitsMove(source, target, some), note


def _put(draw, shelf: Shelf):
    sender, pack, into = draw(HOLDERS), draw(PACKS), draw(st.none() | PACKS)
    is_good = shelf.has(sender, pack)
    if into is None:
        is_good = is_good and isinstance(shelf.place[pack], bytes)
    else:
        is_good = is_good and shelf.has(sender, into) and shelf.place[pack] != into and pack not in shelf.around(into)

    def note() -> None:
        shelf.place[pack] = sender if into is None else into

    return is_good, sender, PackPut(pack, into), note


def _send(draw, shelf: Shelf):
    sender, to, pack = draw(HOLDERS), draw(HOLDERS), draw(PACKS)
    is_good = shelf.has(sender, pack) and shelf.whole(pack) == pack and sender is not to
    return is_good, sender, PackShip(pack, account(to), False), lambda: shelf.sent.update({pack: to})


def _take(draw, shelf: Shelf):
    receiver, pack = draw(HOLDERS), draw(PACKS)
    number = len(shelf.content(pack)) if pack in shelf.place else 1

    def note() -> None:
        shelf.place[pack] = shelf.sent.pop(pack)

    return shelf.sent.get(pack) is receiver, receiver, PackReceive(pack, number, ()), note


def _give(draw, shelf: Shelf):
    pharmacy, some = draw(HOLDERS), draw(SOME)
    is_good = pharmacy in (CORNER, MARKET) and all(
        unit in shelf.units and shelf.has(pharmacy, shelf.units[unit]) for unit in some
    )

    def note() -> None:
        for unit in some:
            del shelf.units[unit]

    return is_good, pharmacy, UnitsDispense(some, None), note
