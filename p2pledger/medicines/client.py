"""Medicines for whoever makes, sells or dispenses them: codes on packages, keys to trade with, and what the chain says.

All members that trade have one secret between them, the *naming key*. With it a code becomes the handle by which the
chain calls a product, a lot, a pack or a unit; without it a handle says nothing.
"""

import secrets
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from hashlib import blake2b
from itertools import islice

from msgspec.structs import replace

from p2pledger.client.encryption import seal_to
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys as keys
from p2pledger.health.identity.directory import Organisation
from p2pledger.health.medicines import stock
from p2pledger.health.medicines.contracts import UNITS_MAX, UnitsCommission
from p2pledger.health.medicines.stock import Fate, Lot, Pack, ShortHandle, Unit
from p2pledger.health.medicines.trade_keys import (
    DISPENSERS,
    KEYS_PER_PERIOD,
    PERIOD_MS,
    TradeKeyOpen,
    TradeKeyTerms,
    sign_terms,
)
from p2pledger.health.vocabulary import Handle
from p2pledger.medicines.epcis.gs1 import Printed
from p2pledger.network.medicine_api import HOLDERS_MAX, GetHolders, HoldersReply, LotHolder
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId
from p2pledger.threshold.ring import KEYS_MAX
from p2pledger.wallet.keyring import OrganisationWallet

_ID = 0
_FIRST_PERIOD = 690
"""September 2026: no chain had trade keys before."""
_PERIODS_MIN = 24
"""Looked through in any case, whatever this machine's clock says."""


@dataclass(frozen=True, slots=True)
class PackageNames:
    """From what is printed to what the chain says."""

    key: bytes

    def product(self, gtin: str) -> Handle:
        return self._handle(16, "product", gtin)

    def lot(self, gtin: str, lot: str) -> ShortHandle:
        return self._handle(8, "lot", gtin, lot)

    def unit(self, gtin: str, serial: str) -> Handle:
        return self._handle(16, "unit", gtin, serial)

    def pack(self, sscc: str) -> ShortHandle:
        return self._handle(8, "pack", sscc)

    def _handle(self, size: int, *parts: str) -> bytes:
        return blake2b(encode(parts), key=self.key, digest_size=size, person=b"p2pl/medicine/1").digest()


def batches(units: Iterable[Handle]) -> Iterator[tuple[Handle, ...]]:
    """In their order, each once, as many as fit one operation."""
    ordered = iter(sorted(set(units)))
    while batch := tuple(islice(ordered, UNITS_MAX)):
        yield batch


async def commission(ledger: LedgerClient, operations: Iterable[UnitsCommission]) -> None:
    """Put units on the chain; those of an attempt that broke off are there already. Raises Refused."""
    for operation in operations:
        try:
            await ledger.submit(operation)
        except Refused as error:
            if error.code is not Code.E_DUP:
                raise
            left = await _not_there(ledger, operation)
            if left:
                await ledger.submit(replace(operation, units=left))


async def _not_there(ledger: LedgerClient, operation: UnitsCommission) -> tuple[Handle, ...]:
    """Raises Refused(E_DUP) where one is there as part of another lot."""
    left = []
    for handle in operation.units:
        unit = await unit_of(ledger, handle)
        if unit is None:
            left.append(handle)
        elif unit.lot != operation.lot:
            raise Refused(Code.E_DUP)
    return tuple(left)


# Keys to trade with


@dataclass(frozen=True, slots=True)
class Trader:
    """A member with its own account, and the keys that hide whose they are: they follow from its box key."""

    wallet: OrganisationWallet

    def key(self, period: int, number: int) -> SigningKey:
        """The key of this number in a period."""
        halves = (self.wallet.custodian.derived(encode(("trade key", period, number, half))) for half in (0, 1))
        return SigningKey(b"".join(halves))

    def keys(self, time_ms: int) -> Iterator[SigningKey]:
        """Its own account, and every trade key that it can have: a key holds a pack for as long as it lies there.

        Low numbers first, for most members use no others.
        """
        yield self.wallet.account
        newest = time_ms // PERIOD_MS
        oldest = min(_FIRST_PERIOD, newest - _PERIODS_MIN)
        for number in range(KEYS_PER_PERIOD):
            yield from (self.key(period, number) for period in range(newest, oldest - 1, -1))

    def key_of(self, account: bytes, time_ms: int) -> SigningKey | None:
        """The one with this public key; None for somebody else's."""
        return next((one for one in self.keys(time_ms) if one.public == account), None)


async def next_key(ledger: LedgerClient, trader: Trader, time_ms: int) -> tuple[int, int, SigningKey]:
    """(period, number, key) of the first one that has no account yet; raises InvalidInput where all have."""
    period = time_ms // PERIOD_MS
    for number in range(KEYS_PER_PERIOD):
        key = trader.key(period, number)
        if await ledger.current(keys.trade_key(key.public)) is None:
            return period, number, key
    raise InvalidInput(f"all {KEYS_PER_PERIOD} trade keys of these thirty days are open: use one of them")


async def active_members(ledger: LedgerClient) -> list[Organisation]:
    """All organisations that may act now, by id, as a node says; the chain refuses a key that names another."""
    found = []
    for identifier in sorted(await ledger.organisations()):
        data = await ledger.current(keys.organisation(identifier))
        if data is not None:
            found.append(decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX))
    return [one for one in found if one.is_active]


def opening(
    trader: Trader, members: Iterable[Organisation], chain: ChainId, period: int, number: int
) -> tuple[SigningKey, TradeKeyOpen]:
    """A new key and what it sends, signed as one of up to sixteen members; raises InvalidInput for too few of them.

    Where we may dispense, they are those who may, and else those who may not: they would open another kind of key, and
    hide nobody.
    """
    own = trader.wallet.organisation
    everybody = list(members)
    may_dispense = any(one.id == own and one.kind in DISPENSERS for one in everybody)
    alike = [one for one in everybody if (one.kind in DISPENSERS) == may_dispense]
    others = [one for one in alike if one.id != own]
    if not others or len(others) == len(alike):
        raise InvalidInput("nobody can be told from one alone: this takes another active member that trades as we do")
    # The same ones when it is tried again: two rings of one key would have little in common but its owner.
    draw = trader.wallet.custodian.derived
    others.sort(key=lambda one: draw(encode(("trade ring", period, number, one.id))))
    ring = sorted([*others[: KEYS_MAX - 1], *(one for one in alike if one.id == own)], key=lambda one: one.id)
    terms = TradeKeyTerms(tuple(one.id for one in ring), may_dispense, period, number)
    key = trader.key(period, number)
    accounts = tuple(one.account for one in ring)
    account = AccountKey(key.public)
    return key, sign_terms(trader.wallet.account, accounts, terms, chain, account, secrets.token_bytes)


# Who holds what, told to whoever may recall it


def contact(organisation: bytes, box: bytes) -> bytes:
    """Our id, for the owner of a box key alone."""
    return seal_to(box, organisation)


def opened_contact(contacts: Iterable[bytes], box: BoxKey) -> Bytes16 | None:
    """The id in the one that is sealed to us; None where there is none, or nonsense."""
    for one in contacts:
        try:
            found = box.open(one)
        except InvalidInput:
            continue
        return Bytes16(found) if len(found) == 16 else None
    return None


async def holders(ledger: LedgerClient, lot: ShortHandle) -> list[LotHolder]:
    """Whoever has some of a lot now, as f + 1 nodes say alike."""
    found: list[LotHolder] = []
    while True:
        after = found[-1].pack if found else None
        page = await ledger.alike(GetHolders(_ID, lot, after), HoldersReply, lambda reply: reply.holders)
        found += page
        if len(page) < HOLDERS_MAX:
            return found


# A package in somebody's hands


@dataclass(frozen=True, slots=True)
class PackageCheck:
    """What the chain says of a package, for whoever holds it."""

    verdict: Code
    """OK: it can be dispensed or sold; else what is wrong."""
    detail: str
    lot: Lot | None = None


async def check(
    ledger: LedgerClient, names: PackageNames, printed: Printed, trader: Trader, time_ms: int
) -> PackageCheck:
    """Judge a package by its code, for whoever has it in hand; as a node says that things are now."""
    if printed.gtin is None or printed.serial is None:
        raise InvalidInput("the code has no serial number (21): scan the square code on the package itself")
    unit = await unit_of(ledger, names.unit(printed.gtin, printed.serial))
    if unit is None:
        return PackageCheck(Code.E_UNKNOWN_UNIT, "no maker has put this serial number on the chain")
    data = await ledger.current(keys.lot(unit.lot))
    if data is None:
        raise Unavailable("the node shows a package without its lot; ask another one")
    lot, whole = stock.decode_lot(data), await whole_pack(ledger, unit.pack)
    verdict, detail = _judged(names, printed, unit, lot, whole, trader, time_ms)
    return PackageCheck(verdict, detail, lot)


async def is_with_us(ledger: LedgerClient, unit: Handle, trader: Trader, time_ms: int) -> bool:
    """Whether the chain has a package in our hands, or on its way to us, under any of our keys."""
    found = await unit_of(ledger, unit)
    if found is None or found.fate > Fate.HELD_BACK:
        return False
    whole = await whole_pack(ledger, found.pack)
    return any(one is not None and trader.key_of(one, time_ms) is not None for one in (whole.owner, whole.to))


async def unit_of(ledger: LedgerClient, unit: Handle) -> Unit | None:
    """None for one that no maker has put on the chain."""
    data = await ledger.current(keys.unit(unit))
    return None if data is None else stock.decode_unit(data)


async def whole_pack(ledger: LedgerClient, pack: ShortHandle) -> Pack:
    """The outermost pack around this one: it has a holder. Raises Refused(E_NOT_FOUND)."""
    inside: ShortHandle | None = pack
    while inside is not None:
        data = await ledger.current(keys.pack(inside))
        if data is None:
            raise Refused(Code.E_NOT_FOUND)
        found = stock.decode_pack(data)
        inside = found.inside
    return found


def _judged(
    names: PackageNames, printed: Printed, unit: Unit, lot: Lot, whole: Pack, trader: Trader, time_ms: int
) -> tuple[Code, str]:
    assert printed.gtin is not None
    if lot.product != names.product(printed.gtin):
        return Code.E_UNKNOWN_UNIT, "the serial number was put on the chain by somebody else than the product's maker"
    if printed.lot is not None and unit.lot != names.lot(printed.gtin, printed.lot):
        return Code.E_UNKNOWN_UNIT, "the package shows another lot than its maker has told the chain"
    if printed.expires_ms is not None and printed.expires_ms != lot.expires_ms:
        return Code.E_UNKNOWN_UNIT, "the package shows another date than its maker has told the chain"
    if unit.fate > Fate.HELD_BACK:
        return Code.E_UNIT_GONE, f"{unit.fate.name.lower()} before"
    if unit.fate == Fate.HELD_BACK:
        return Code.E_HELD_BACK, "somebody who may do so has held it back"
    if lot.is_recalled:
        return Code.E_RECALLED, "the lot is recalled"
    if lot.expires_ms <= time_ms:
        return Code.E_OUT_OF_DATE, "past its date"
    if whole.owner is None or trader.key_of(whole.owner, time_ms) is None:
        return Code.E_NOT_OWNER, "genuine, and in other hands for the chain: receive it first, or report it"
    if whole.to is not None:
        return Code.E_STATE, "genuine, and sent by you: 'medicine cancel-shipment' takes its pack back"
    return Code.OK, "genuine, and yours"
