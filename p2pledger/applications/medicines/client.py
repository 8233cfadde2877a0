"""The client library for medicines: handles for printed codes, trade keys, and checking a package against the ledger.

All trading members share one secret, the *naming key*. It turns a printed code into the handle that the ledger uses for
a product, lot, pack or unit. Without the key, a handle reveals nothing.
"""

import secrets
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from hashlib import blake2b
from itertools import islice

from msgspec.structs import replace

from p2pledger.applications.medicines.epcis.gs1 import Gs1Code
from p2pledger.client.encryption import seal_to
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys as keys
from p2pledger.health.identity.directory import KeyOwner, Organisation
from p2pledger.health.medicines import stock
from p2pledger.health.medicines.contracts import UNITS_MAX, UnitsCommission
from p2pledger.health.medicines.holders import TradeKeyTakeOver
from p2pledger.health.medicines.stock import Lot, Pack, ShortHandle, Unit, UnitStatus
from p2pledger.health.medicines.trade_keys import (
    DISPENSERS,
    KEYS_PER_PERIOD,
    PERIOD_MS,
    TradeKey,
    TradeKeyOpen,
    TradeKeyStop,
    TradeKeyTerms,
    sign_terms,
)
from p2pledger.health.threshold.ring import KEYS_MAX
from p2pledger.health.vocabulary import Handle
from p2pledger.health.wire.medicine_api import HOLDERS_MAX, GetHolders, HoldersReply, LotHolder
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId
from p2pledger.wallet.keyring import OrganisationWallet

_ID = 0
_FIRST_PERIOD = 690
"""The period of September 2026, before which no chain had trade keys."""
_PERIODS_MIN = 24
"""The number of past periods that are always searched, whatever this machine's clock says."""


@dataclass(frozen=True, slots=True)
class PackageNames:
    """The consortium's secret naming key, which turns the codes printed on medicines into the ledger's handles."""

    key: bytes

    def product(self, gtin: str) -> Handle:
        """Return the handle of a product."""
        return self._handle(16, "product", gtin)

    def lot(self, gtin: str, lot: str) -> ShortHandle:
        """Return the handle of a product's lot."""
        return self._handle(8, "lot", gtin, lot)

    def unit(self, gtin: str, serial: str) -> Handle:
        """Return the handle of a package."""
        return self._handle(16, "unit", gtin, serial)

    def pack(self, sscc: str) -> ShortHandle:
        """Return the handle of a case or pallet, from its SSCC or from its GTIN and serial number joined by a space."""
        return self._handle(8, "pack", sscc)

    def _handle(self, size: int, *parts: str) -> bytes:
        return blake2b(encode(parts), key=self.key, digest_size=size, person=b"p2pl/medicine/1").digest()


def batches(units: Iterable[Handle]) -> Iterator[tuple[Handle, ...]]:
    """Yield the distinct medicine units in ascending order, in groups that each fit into one operation."""
    ordered = iter(sorted(set(units)))
    while batch := tuple(islice(ordered, UNITS_MAX)):
        yield batch


async def commission(ledger: LedgerClient, operations: Iterable[UnitsCommission]) -> None:
    """Commission units, skipping those that an interrupted attempt has already commissioned. Raises Refused."""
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
    """Return the units that do not exist yet. Raises Refused(E_DUP) if one exists in another lot."""
    left = []
    for handle in operation.units:
        unit = await unit_of(ledger, handle)
        if unit is None:
            left.append(handle)
        elif unit.lot != operation.lot:
            raise Refused(Code.E_DUP)
    return tuple(left)


# Trade keys


@dataclass(frozen=True, slots=True)
class Trader:
    """A member with its own account and its anonymous trade keys, which are derived from its box key."""

    wallet: OrganisationWallet

    def key(self, period: int, number: int) -> SigningKey:
        """Return the member's anonymous trade key with this number in a thirty-day period."""
        halves = (self.wallet.custodian.derived(encode(("trade key", period, number, half))) for half in (0, 1))
        return SigningKey(b"".join(halves))

    def keys(self, time_ms: int) -> Iterator[SigningKey]:
        """Yield the member's own account and every trade key that it could have; an old key may still hold a pack.

        Low numbers come first, because most members use no others.
        """
        yield self.wallet.account
        newest = time_ms // PERIOD_MS
        oldest = min(_FIRST_PERIOD, newest - _PERIODS_MIN)
        for number in range(KEYS_PER_PERIOD):
            yield from (self.key(period, number) for period in range(newest, oldest - 1, -1))

    def key_of(self, account: bytes, time_ms: int) -> SigningKey | None:
        """Return our key for an account, or None if the account is somebody else's."""
        return next((one for one in self.keys(time_ms) if one.public == account), None)

    async def signer_for(self, ledger: LedgerClient, account: AccountKey | None, time_ms: int) -> SigningKey | None:
        """Return our key that acts for a pack's holder or receiver, or None if that is somebody else."""
        if account is None:
            return None
        if account == self.wallet.account.public:
            return self.wallet.account
        return self.key_of(await acting_key(ledger, account), time_ms)


async def acting_key(ledger: LedgerClient, account: AccountKey) -> AccountKey:
    """Return the key that acts for a pack's holder or receiver, which may have been replaced or taken over.

    Only members may look that up. A client that signs with any other key gets `account` back.
    """
    try:
        member = await ledger.current(keys.trade_successor(account)) or await _organisation_with(ledger, account)
    except Rejected as refusal:
        if refusal.code is not Code.E_ROLE:
            raise
        return account
    if member is None:
        return account
    data = await ledger.current(keys.organisation(member))
    if data is None:
        raise Unavailable("the node named a member that it does not know; try another node")
    return decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX).account


async def _organisation_with(ledger: LedgerClient, account: AccountKey) -> bytes | None:
    data = await ledger.current(keys.key_owner(account))
    owner = None if data is None else decode(KeyOwner, data, limits.STATE_VALUE_BYTES_MAX)
    return owner.id if owner is not None and owner.kind == "organisation" else None


async def next_key(ledger: LedgerClient, trader: Trader, time_ms: int) -> tuple[int, int, SigningKey]:
    """Return (period, number, key) for our first unopened trade key. Raises InvalidInput if all are open."""
    period = time_ms // PERIOD_MS
    for number in range(KEYS_PER_PERIOD):
        key = trader.key(period, number)
        if await ledger.current(keys.trade_key(key.public)) is None:
            return period, number, key
    raise InvalidInput(f"you have opened all {KEYS_PER_PERIOD} addresses of this 30-day period; reuse one of them")


async def active_members(ledger: LedgerClient) -> list[Organisation]:
    """Return the active organisations in order of id, from which the ring for a ring signature is chosen.

    The node's reply is not proven, but the ledger refuses a ring with wrong members.
    """
    found = []
    for identifier in sorted(await ledger.organisations()):
        data = await ledger.current(keys.organisation(identifier))
        if data is not None:
            found.append(decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX))
    return [one for one in found if one.is_active]


def new_trade_key(
    trader: Trader, members: Iterable[Organisation], chain: ChainId, period: int, number: int
) -> tuple[SigningKey, TradeKeyOpen]:
    """Return a new trade key and the operation that opens it, signed as one of up to sixteen members.

    The ring contains only members that may dispense if we may, and otherwise only members that may not. The others
    would open a different kind of key, and so would not hide us. Raises InvalidInput if there is no such member besides
    us.
    """
    own = trader.wallet.organisation
    everybody = list(members)
    may_dispense = any(one.id == own and one.kind in DISPENSERS for one in everybody)
    alike = [one for one in everybody if (one.kind in DISPENSERS) == may_dispense]
    others = [one for one in alike if one.id != own]
    if not others or len(others) == len(alike):
        raise InvalidInput(
            "cannot create an anonymous address: you and at least one other active member must both be, or both not "
            "be, a pharmacy or hospital"
        )
    # A retry must draw the same ring, because comparing two rings for one key would reveal its owner.
    draw = trader.wallet.custodian.derived
    others.sort(key=lambda one: draw(encode(("trade ring", period, number, one.id))))
    ring = sorted([*others[: KEYS_MAX - 1], *(one for one in alike if one.id == own)], key=lambda one: one.id)
    terms = TradeKeyTerms(tuple(one.id for one in ring), may_dispense, period, number)
    key = trader.key(period, number)
    accounts = tuple(one.account for one in ring)
    account = AccountKey(key.public)
    return key, sign_terms(trader.wallet.account, accounts, terms, chain, account, secrets.token_bytes)


async def take_over_operations(ledger: LedgerClient, address: AccountKey) -> list[Record]:
    """Return the operations that stop a trade key if necessary, and take over its goods. Raises InvalidInput."""
    if not await ledger.can(TradeKeyTakeOver):
        raise InvalidInput("taking over an address needs protocol version 4; the members must upgrade the chain first")
    is_stopped = (await _trade_key(ledger, address)).is_stopped
    if await ledger.current(keys.trade_successor(address)) is not None:
        raise InvalidInput(f"a member has already taken over {address.hex()}, and can ship its goods to you")
    return [TradeKeyTakeOver(address)] if is_stopped else [TradeKeyStop(address), TradeKeyTakeOver(address)]


async def stop_operation(ledger: LedgerClient, address: AccountKey) -> TradeKeyStop:
    """Return the operation that stops a trade key. Raises InvalidInput."""
    if (await _trade_key(ledger, address)).is_stopped:
        raise InvalidInput(f"{address.hex()} is already stopped")
    return TradeKeyStop(address)


async def _trade_key(ledger: LedgerClient, address: AccountKey) -> TradeKey:
    data = await ledger.current(keys.trade_key(address))
    if data is None:
        raise InvalidInput(f"{address.hex()} is not an address that 'medicine address' has created")
    return decode(TradeKey, data, limits.STATE_VALUE_BYTES_MAX)


# Telling those who may recall a lot who holds it


def contact(organisation: bytes, box: bytes) -> bytes:
    """Return an organisation's id, encrypted for the owner of a box key."""
    return seal_to(box, organisation)


def opened_contact(contacts: Iterable[bytes], box: BoxKey) -> Bytes16 | None:
    """Decrypt the identity that a pack's holder left for us in case of a recall, and return its organisation id.

    Return None if none of the contacts is valid and encrypted for us.
    """
    for one in contacts:
        try:
            found = box.open(one)
        except InvalidInput:
            continue
        return Bytes16(found) if len(found) == 16 else None
    return None


async def holders(ledger: LedgerClient, lot: ShortHandle) -> list[LotHolder]:
    """Return the current holders of a medicine lot, once f + 1 nodes have given the same answer."""
    found: list[LotHolder] = []
    while True:
        after = found[-1].pack if found else None
        page = await ledger.ask_agreed(GetHolders(_ID, lot, after), HoldersReply, lambda reply: reply.holders)
        found += page
        if len(page) < HOLDERS_MAX:
            return found


# Checking a package


@dataclass(frozen=True, slots=True)
class PackageCheck:
    """The ledger's verdict on a package, for the member that has scanned it."""

    verdict: Code
    """OK if the package can be dispensed or sold, and otherwise what is wrong with it."""
    detail: str
    lot: Lot | None = None


async def check(
    ledger: LedgerClient, names: PackageNames, printed: Gs1Code, trader: Trader, time_ms: int
) -> PackageCheck:
    """Check a scanned package against the current state, as reported by one node."""
    if printed.gtin is None or printed.serial is None:
        raise InvalidInput("the code has no serial number (21): scan the square code on the package itself")
    unit = await unit_of(ledger, names.unit(printed.gtin, printed.serial))
    if unit is None:
        return PackageCheck(Code.E_UNKNOWN_UNIT, "no manufacturer has commissioned this serial number")
    data = await ledger.current(keys.lot(unit.lot))
    if data is None:
        raise Unavailable("the node returned a package but not its lot; try another node")
    lot, whole = stock.decode_lot(data), await outermost_pack(ledger, unit.pack)
    verdict, detail = _fault(names, printed, unit, lot, time_ms) or await _custody(ledger, whole, trader, time_ms)
    return PackageCheck(verdict, detail, lot)


async def is_with_us(ledger: LedgerClient, unit: Handle, trader: Trader, time_ms: int) -> bool:
    """Return whether any of our keys holds a package or is about to receive it."""
    found = await unit_of(ledger, unit)
    if found is None or found.fate > UnitStatus.HELD_BACK:
        return False
    whole = await outermost_pack(ledger, found.pack)
    return any([await trader.signer_for(ledger, one, time_ms) is not None for one in (whole.owner, whole.to)])


async def unit_of(ledger: LedgerClient, unit: Handle) -> Unit | None:
    """Fetch a medicine unit's state, or return None if it was never commissioned."""
    data = await ledger.current(keys.unit(unit))
    return None if data is None else stock.decode_unit(data)


async def outermost_pack(ledger: LedgerClient, pack: ShortHandle) -> Pack:
    """Return the outermost pack around a pack, which is the one that has a holder. Raises Refused(E_NOT_FOUND)."""
    inside: ShortHandle | None = pack
    while inside is not None:
        data = await ledger.current(keys.pack(inside))
        if data is None:
            raise Refused(Code.E_NOT_FOUND)
        found = stock.decode_pack(data)
        inside = found.inside
    return found


def _fault(names: PackageNames, printed: Gs1Code, unit: Unit, lot: Lot, time_ms: int) -> tuple[Code, str] | None:
    """Return what is wrong with a package whoever holds it, or None."""
    assert printed.gtin is not None
    if lot.product != names.product(printed.gtin):
        return Code.E_UNKNOWN_UNIT, "the serial number was not commissioned by the product's manufacturer"
    if printed.lot is not None and unit.lot != names.lot(printed.gtin, printed.lot):
        return Code.E_UNKNOWN_UNIT, "the lot on the package differs from the one that the manufacturer recorded"
    if printed.expires_ms is not None and printed.expires_ms != lot.expires_ms:
        return Code.E_UNKNOWN_UNIT, "the expiry date on the package differs from the one that the manufacturer recorded"
    if unit.fate > UnitStatus.HELD_BACK:
        return Code.E_UNIT_GONE, f"already {unit.fate.name.lower()}"
    if unit.fate == UnitStatus.HELD_BACK:
        return Code.E_HELD_BACK, "put on hold by its holder, its manufacturer or an agency"
    if lot.is_recalled:
        return Code.E_RECALLED, "the lot is recalled"
    if lot.expires_ms <= time_ms:
        return Code.E_OUT_OF_DATE, "past its expiry date"
    return None


async def _custody(ledger: LedgerClient, whole: Pack, trader: Trader, time_ms: int) -> tuple[Code, str]:
    signer = await trader.signer_for(ledger, whole.owner, time_ms)
    if signer is None:
        return Code.E_NOT_OWNER, "genuine, but on the ledger somebody else holds it: receive it first, or report it"
    if signer.public != whole.owner and await ledger.current(keys.CONSENT_RULE) is None:  # Version 4 sets it.
        return (
            Code.E_NOT_OWNER,
            "genuine, but your old account key holds it: upgrade the chain to protocol version 4",
        )
    if signer.public != trader.wallet.account.public and await _is_stopped(ledger, AccountKey(signer.public)):
        return Code.E_NOT_OWNER, f"genuine, but its address is stopped: run 'medicine take-over {signer.public.hex()}'"
    if whole.to is not None:
        return Code.E_STATE, "genuine, but you have shipped it: 'medicine cancel-shipment' takes its pack back"
    return Code.OK, "genuine, and yours"


async def _is_stopped(ledger: LedgerClient, address: AccountKey) -> bool:
    """Return whether a trade key is known to be stopped. Only members may look that up."""
    try:
        return (await _trade_key(ledger, address)).is_stopped
    except Rejected as refusal:
        if refusal.code is not Code.E_ROLE:
            raise
        return False
