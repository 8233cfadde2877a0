"""F-61, F-63: what the chain says of a package in hand, and what hides the owner of a trade key outside of it."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from p2pledger.applications.medicines import client, trading
from p2pledger.applications.medicines.client import PackageNames, Trader, check, commission, is_with_us, new_trade_key
from p2pledger.applications.medicines.epcis.gs1 import Gs1Code, read_code
from p2pledger.applications.medicines.serial_lists import read_serials
from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext
from p2pledger.health.identity import directory
from p2pledger.health.medicines.contracts import PackReceive, PackShip, ProductRegister, UnitsCommission
from p2pledger.health.medicines.stock import ShortHandle, pack_of
from p2pledger.health.medicines.trade_keys import PERIOD_MS
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Refused
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.health.medicines import CORNER, MAKER, Trade, account, short, units
from tests.support.ledger.ledger import id16, key

NAMES = PackageNames(b"n" * 32)
GTIN, SERIAL, SSCC = "09504000054007", "1234", "106141412345678908"
PRINTED = Gs1Code(GTIN, SERIAL)
UNIT = NAMES.unit(GTIN, SERIAL)


def trader(name: str) -> Trader:
    return Trader(OrganisationWallet.of_seeds(id16(name), key(name).seed, key(f"box of {name}").seed))


@pytest.fixture
def trade(monkeypatch: pytest.MonkeyPatch) -> Trade:
    """The maker has one package more, in a pack of its own."""
    monkeypatch.setattr(client, "KEYS_PER_PERIOD", 4)  # all are made to see that a key is none of them
    trade = Trade()
    product, lot = NAMES.product(GTIN), NAMES.lot(GTIN, "A")
    trade.does(MAKER, ProductRegister(product))
    trade.does(MAKER, UnitsCommission(product, lot, trade.expires_ms, NAMES.pack(SSCC), (UNIT,)))
    return trade


@dataclass(frozen=True, slots=True)
class OneNode:
    """What a client asks and sends, on the state itself."""

    trade: Trade
    sender: SigningKey

    async def current(self, wanted: bytes) -> bytes | None:
        return self.trade.state.get(wanted)

    async def submit(self, operation: Record) -> None:
        code = self.trade.submit(self.sender, operation)
        if code != Code.OK:
            raise Refused(code)


def opened(trade: Trade, name: str, number: int = 0) -> SigningKey:
    """A new key of this member, which the chain knows."""
    members = directory.organisations(trade.state)
    new, operation = new_trade_key(trader(name), members, trade.chain, trade.now_ms // PERIOD_MS, number)
    trade.does(new, operation)
    return new


def test_a_ring_has_those_who_trade_alike(trade: Trade) -> None:
    """Pharmacies open other keys, so they hide no wholesaler; and a second try draws no second ring."""
    members, period = list(directory.organisations(trade.state)), trade.now_ms // PERIOD_MS
    rings = {
        name: new_trade_key(trader(name), members, trade.chain, period, 0)[1].terms.members
        for name in ("Trader", "Corner")
    }
    assert rings["Trader"] == tuple(sorted(map(id16, ("Trader", "Maker", "Agency"))))
    assert rings["Corner"] == tuple(sorted(map(id16, ("Corner", "Market"))))
    later = [
        replace(members[0], id=id16(name), kind="research", account=account(key(name))) for name in map(str, range(40))
    ]
    first, again, other = (
        new_trade_key(trader("Trader"), [*members, *later], trade.chain, period, number)[1].terms.members
        for number in (0, 0, 1)
    )
    assert first == again != other
    assert len(first) == 16


def test_a_key_is_found_as_long_as_something_lies_there(trade: Trade) -> None:
    """Years later, too: medicines keep for five."""
    new = opened(trade, "Corner")
    assert trader("Corner").key_of(new.public, trade.now_ms + 60 * PERIOD_MS) is not None
    assert trader("Market").key_of(new.public, trade.now_ms) is None


async def test_what_a_package_is_to_whoever_holds_it(trade: Trade) -> None:
    """Its sender, who cannot give it out any more, and its receiver, who has not counted it yet."""
    ledger: Any = OneNode(trade, MAKER)
    now_ms, corner = trade.now_ms, opened(trade, "Corner")

    async def verdict(name: str) -> Code:
        return (await check(ledger, NAMES, PRINTED, trader(name), now_ms)).verdict

    assert [await verdict("Maker"), await verdict("Corner")] == [Code.OK, Code.E_NOT_OWNER]
    assert not await is_with_us(ledger, UNIT, trader("Corner"), now_ms)
    trade.does(MAKER, PackShip(NAMES.pack(SSCC), account(corner), False))
    assert [await verdict("Maker"), await verdict("Corner")] == [Code.E_STATE, Code.E_NOT_OWNER]
    assert [await is_with_us(ledger, UNIT, trader(name), now_ms) for name in ("Maker", "Corner", "Market")] == [
        True,
        True,
        False,
    ]
    trade.does(corner, PackReceive(NAMES.pack(SSCC), 1, ()))
    assert [await verdict("Maker"), await verdict("Corner")] == [Code.E_NOT_OWNER, Code.OK]


@dataclass(frozen=True, slots=True)
class Desk(Connection):
    """A pharmacy's, which sends through others' nodes; `asked` has who asked which of them."""

    trade: Trade = field(default_factory=Trade)
    asked: list[tuple[bytes, tuple[str, ...]]] = field(default_factory=list)

    def organisation(self) -> OrganisationWallet:
        return trader("Corner").wallet

    def time_ms(self, account: SigningKey) -> int:
        self.asked.append((account.public, self.node_texts))
        return self.trade.now_ms

    def ask(self, account: SigningKey, work: Callable[[Any], Awaitable[Any]]) -> Any:
        self.asked.append((account.public, self.node_texts))
        return trio.run(work, OneNode(self.trade, account))


def test_other_nodes_hear_of_no_key_whose_it_is(trade: Trade, monkeypatch: pytest.MonkeyPatch) -> None:
    """The house asks its own node what it needs to know; through others only the trade key itself speaks."""
    monkeypatch.setattr(trading, "package_names", lambda _: NAMES)
    new, others = opened(trade, "Corner"), ("other.example:1=Market",)
    trade.does(MAKER, PackShip(NAMES.pack(SSCC), account(new), False))
    desk = Desk(CommandContext("", "table"), None, others, None, None, trade=trade)

    def receiving(pack: ShortHandle) -> Record:
        return PackReceive(pack, 1, ())

    trading.submit_as_holder(desk, SSCC, receiving, is_receiver=True)
    assert desk.asked == [(CORNER.public, ()), (CORNER.public, ()), (new.public, others)]


async def test_a_commission_that_broke_off_is_made_again(trade: Trade) -> None:
    """What is there already stays, the rest follows; a number of another lot is still refused."""
    ledger: Any = OneNode(trade, MAKER)
    first, second = (trade.commission("lot", "box", units(*numbers)) for numbers in ((20, 21), (22, 23)))
    trade.does(MAKER, first)
    await commission(ledger, [first, second])
    await commission(ledger, [trade.commission("lot", "box", units(20, 23, 24))])
    pack = pack_of(short("box"), trade.state)
    assert pack is not None and pack.units == 5
    with pytest.raises(Refused, match="E_DUP"):
        await commission(ledger, [trade.commission("other lot", "box", units(24, 25))])


def test_serial_numbers_are_those_that_a_package_can_show() -> None:
    """Others would be on the chain, and no scanner would ever find them."""
    signs = "!\"%&'()*+,-./:;<=>?_"
    assert read_serials(f"S-1\n\n {signs} \n", "serials.txt") == ["S-1", signs]
    for serial in ("aZ09", signs):
        assert read_code(f"010950400005400721{serial}").serial == serial
    for text, words in (
        ("a\nb c", "line 2"),
        ("x" * 21, "line 1"),
        ("a\nb\na", "line 3: .* line 1"),
        ("\n", "no serial"),
    ):
        with pytest.raises(InvalidInput, match=words):
            read_serials(text, "serials.txt")
