"""A maker, a wholesaler, two pharmacies and an agency: what tests of medicines begin with."""

import random
from collections.abc import Iterable, Sequence

from p2pledger.health.medicines import stock, trade_keys
from p2pledger.health.medicines.contracts import (
    PackReceive,
    PackShip,
    ProductRegister,
    UnitsCommission,
    UnitsDispense,
)
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.health.medicines.trade_keys import PERIOD_MS, TradeKeyTerms
from p2pledger.health.protocol_versions import two
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from tests.support.ledger.ledger import HOUR_MS, Ledger, founding_of, id16, key

MAKER, TRADER, CORNER, MARKET, AGENCY = (key(name) for name in ("Maker", "Trader", "Corner", "Market", "Agency"))
PHARMACIES = ("Corner", "Market")
EXPIRES_MS = 10 * 365 * 24 * HOUR_MS


def short(name: str) -> bytes:
    return id16(name)[:8]


def units(*numbers: int | str) -> tuple[bytes, ...]:
    return tuple(sorted(id16(f"unit {number}") for number in numbers))


class Trade(Ledger):
    """The maker has a product and a lot; its ten units are in one case."""

    def __init__(self) -> None:
        kinds = {"Maker": "manufacturer", "Trader": "research", "Agency": "agency"} | dict.fromkeys(
            PHARMACIES, "pharmacy"
        )
        names = ["Maker", "Trader", "Corner", "Market", "Agency"]
        super().__init__(two.RULES, founding_of(names, rules=2, kinds=kinds))
        self.expires_ms = self.now_ms + EXPIRES_MS
        self.does(MAKER, ProductRegister(id16("product")))
        self.does(MAKER, self.commission("lot", "case", units(*range(10))))

    def does(self, sender: SigningKey, *operations: object) -> None:
        assert self.submit(sender, *operations) == Code.OK

    def commission(self, lot: str, case: str, made: Sequence[bytes]) -> UnitsCommission:
        return UnitsCommission(id16("product"), short(lot), self.expires_ms, short(case), tuple(made))

    def hand_over(self, case: str, sender: SigningKey, receiver: SigningKey) -> None:
        """Sent, counted and taken."""
        self.does(sender, PackShip(short(case), account(receiver), False))
        pack = stock.pack_of(short(case), self.state)
        assert pack is not None
        self.does(receiver, PackReceive(short(case), pack.units, ()))

    def dispense(self, pharmacy: SigningKey, *numbers: int | str) -> Code:
        return self.submit(pharmacy, UnitsDispense(units(*numbers), None))

    def fate(self, number: int) -> UnitStatus:
        unit = stock.unit_of(units(number)[0], self.state)
        assert unit is not None
        return unit.fate

    def terms(self, members: Iterable[str], number: int = 0, may_dispense: bool = False) -> TradeKeyTerms:
        ring = tuple(sorted(id16(name) for name in members))
        return TradeKeyTerms(ring, may_dispense, self.now_ms // PERIOD_MS, number)

    def open_key(self, member: str, new: SigningKey, terms: TradeKeyTerms) -> Code:
        """`member` lets a new key trade as one of the members of the terms."""
        names = {id16(name): name for name in ("Maker", "Trader", "Corner", "Market", "Agency")}
        accounts = tuple(account(key(names[one])) for one in terms.members)
        random_bytes = random.Random(1).randbytes
        opening = trade_keys.sign_terms(key(member), accounts, terms, self.chain, account(new), random_bytes)
        return self.submit(new, opening)


def account(owner: SigningKey) -> AccountKey:
    return AccountKey(owner.public)
