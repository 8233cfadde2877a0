"""Carry out the orders of `capture` on the ledger.

Orders are resolved against the current state: where each package is, what a pack contains, and which of our keys holds
it. Only our own node is asked, because a query would tell another member's node whose key holds a pack.
"""

from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from typing import Any, TypeAlias

from msgspec.structs import replace

from p2pledger.applications.medicines.capture import (
    Containment,
    ContentsOrder,
    EventPlan,
    FateOperation,
    Order,
    PackOrder,
    Repacking,
    Unpacking,
    fate_operations,
)
from p2pledger.applications.medicines.client import (
    PackageNames,
    Trader,
    acting_key,
    batches,
    commission,
    outermost_pack,
    unit_of,
)
from p2pledger.applications.medicines.epcis.gs1 import Gs1Code
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.medicines.contracts import (
    LotRecall,
    PackPut,
    PackReceive,
    PackShip,
    PackShipVoid,
    UnitsCommission,
    UnitsDispense,
    UnitsEnd,
    UnitsHold,
    UnitsMove,
)
from p2pledger.health.medicines.stock import (
    ContentKind,
    Pack,
    ShortHandle,
    Unit,
    UnitStatus,
    decode_lot,
    decode_pack,
    has_ended,
)
from p2pledger.health.vocabulary import Handle
from p2pledger.health.wire.medicine_api import CONTENTS_PACKS_MAX, GetPackContents, PackContentsReply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Refused, Unavailable
from p2pledger.primitives.ids import AccountKey

Ask: TypeAlias = Callable[[SigningKey, Callable[[LedgerClient], Awaitable[Any]]], Any]
"""A function that connects as an account, runs a coroutine with the client, and returns its result."""
_OPERATIONS_BYTES_MAX = limits.TRANSACTION_BYTES_MAX - 4096
"""The room for operations in one transaction."""


class OrderRefused(Refused):
    """A refusal that also says which event, pack or package it is about."""

    def __init__(self, code: Code, detail: str) -> None:
        super().__init__(code)
        self.detail = detail

    def __str__(self) -> str:
        return f"{self.code.name}: {self.detail}"


@dataclass(frozen=True, slots=True)
class _Step:
    """Operations that must be in one transaction, and the key that signs them."""

    key: SigningKey
    operations: Sequence[Record]


@dataclass(slots=True)
class OrderExecutor:
    """Turns the planned actions for EPCIS events into one organisation's transactions, and submits them.

    Its methods block, and raise Refused and Unavailable.
    """

    names: PackageNames
    trader: Trader
    ask_own_node: Ask
    ask_any_node: Ask
    ledger_time_ms: Callable[[], int]
    _time_ms: int | None = None
    _keys: dict[bytes, SigningKey | None] = field(default_factory=dict)
    _commissioned: dict[Handle, ShortHandle] = field(default_factory=dict)
    """The packs of the packages that we have just commissioned, which saves looking each one up to pack it."""

    def packs_among(self, names: Iterable[str]) -> set[str]:
        """Return the identifiers among these that the ledger knows as packs rather than single packages."""

        async def work(ledger: LedgerClient) -> set[str]:
            return {name for name in names if await ledger.current(state_keys.pack(self.names.pack(name))) is not None}

        found: set[str] = self.ask_own_node(self.trader.wallet.account, work)
        return found

    def carry_out(self, plan: EventPlan, is_resumed: bool = False, on_send: Callable[[], None] = lambda: None) -> bool:
        """Carry out a plan, calling `on_send` before each transaction. Return whether anything was left to do.

        If an earlier attempt was interrupted (`is_resumed`), whatever the ledger shows as done by us is skipped.
        """
        account, claim = self.trader.wallet.account, None if is_resumed else plan.containment
        if self._time_ms is None:  # Ask now, because it blocks and `key_of` is called from coroutines.
            self._time_ms = self.ledger_time_ms()
        if plan.labels:
            self.ask_own_node(account, lambda ledger: _Resolver(self, ledger, False).confirm_labels(plan.labels))
        has_sent = False
        for _, group in groupby(plan.orders, _stage):
            orders = [order for order in group if not self._is_packed_already(order)]
            if orders and isinstance(orders[0], UnitsCommission):
                self._commission([order for order in orders if isinstance(order, UnitsCommission)], on_send)
                has_sent = True
            elif orders:
                steps = self.ask_own_node(account, partial(self._steps, orders, claim, is_resumed or plan.may_repeat))
                claim = None
                self._submit(steps, on_send)
                has_sent |= bool(steps)
        return has_sent

    @property
    def time_ms(self) -> int:
        """The ledger's time when the first plan was carried out."""
        assert self._time_ms is not None
        return self._time_ms

    def key_of(self, account: bytes | None) -> SigningKey | None:
        """Return our key for an account, or None if the account is somebody else's."""
        if account is not None and account not in self._keys:
            self._keys[account] = self.trader.key_of(account, self.time_ms)
        return None if account is None else self._keys[account]

    def _is_packed_already(self, order: Order) -> bool:
        return isinstance(order, Repacking) and all(self._commissioned.get(one) == order.into for one in order.units)

    async def _steps(
        self, orders: Sequence[Order], claim: Containment | None, skips_done: bool, ledger: LedgerClient
    ) -> list[_Step]:
        resolver = _Resolver(self, ledger, skips_done)
        if claim is not None:
            await resolver.confirm(claim)
        return await resolver.steps(orders)

    def _commission(self, orders: Sequence[UnitsCommission], on_send: Callable[[], None]) -> None:
        async def work(ledger: LedgerClient) -> None:
            for some in _transactions([order] for order in orders):
                on_send()
                try:
                    await ledger.submit(*some)
                except Refused as error:
                    if error.code is Code.E_NOT_FOUND:
                        raise OrderRefused(error.code, "register the GTIN with 'medicine product' first") from error
                    if error.code is not Code.E_DUP:
                        raise
                    await commission(ledger, some)
                else:
                    self._commissioned.update((unit, order.pack) for order in some for unit in order.units)

        self.ask_any_node(self.trader.wallet.account, work)

    def _submit(self, steps: Sequence[_Step], on_send: Callable[[], None]) -> None:
        async def work(parts: Sequence[Sequence[Record]], ledger: LedgerClient) -> None:
            for operations in _transactions(parts):
                on_send()
                await ledger.submit(*operations)

        for operation in (operation for step in steps for operation in step.operations):
            for unit in operation.units if isinstance(operation, UnitsMove | FateOperation) else ():
                self._commissioned.pop(unit, None)
        for _, group in groupby(steps, lambda step: step.key.public):
            some = list(group)
            self.ask_any_node(some[0].key, partial(work, [step.operations for step in some]))


def _stage(order: Order) -> type:
    """Return a value that is equal for orders that can be resolved against the same state."""
    if isinstance(order, PackOrder):
        return type(order.operation)
    return ContentsOrder if isinstance(order, FateOperation) else type(order)


def _transactions(parts: Iterable[Sequence[Any]]) -> Iterator[list[Any]]:
    """Join lists of operations into as few transactions as possible, without splitting a list."""
    operations, size = list[Any](), 0
    for part in parts:
        more = sum(len(encode(operation)) for operation in part)
        if operations and (len(operations) + len(part) > limits.OPERATIONS_MAX or size + more > _OPERATIONS_BYTES_MAX):
            yield operations
            operations, size = [], 0
        operations += part
        size += more
    if operations:
        yield operations


class _Resolver:
    """Turns the orders of one stage into operations. It refuses what the ledger would, before anything is sent."""

    def __init__(self, executor: OrderExecutor, ledger: LedgerClient, skips_done: bool) -> None:
        self._executor, self._names, self._ledger, self._skips_done = executor, executor.names, ledger, skips_done
        self._packs: dict[ShortHandle, Pack | None] = {}
        self._units: dict[Handle, Unit] = {}
        self._acting: dict[AccountKey, AccountKey] = {}

    async def confirm(self, claim: Containment) -> None:
        outer = {(await self._existing(name))[0] for name in claim.outer}
        places = {f"the pack {name}": (await self._existing(name))[0] for name in claim.packs}
        places |= {f"the package with the handle {unit.hex()}": (await self._unit(unit)).pack for unit in claim.units}
        for what, place in places.items():
            if outer.isdisjoint(await self._around(place)):
                raise OrderRefused(Code.E_STATE, f"on the ledger, {what} is not inside {' or '.join(claim.outer[:3])}")

    async def confirm_labels(self, labels: Iterable[Gs1Code]) -> None:
        for one in labels:
            unit = await self._unit(self._names.unit(one.gtin or "", one.serial or ""))
            data = None if one.expires_ms is None else await self._ledger.current(state_keys.lot(unit.lot))
            has_lot = one.lot is None or unit.lot == self._names.lot(one.gtin or "", one.lot)
            if not has_lot or (data is not None and decode_lot(data).expires_ms != one.expires_ms):
                raise OrderRefused(Code.E_UNKNOWN_UNIT, f"{one.serial} was made with a different lot or expiry date")

    async def steps(self, orders: Sequence[Order]) -> list[_Step]:
        if _stage(orders[0]) is ContentsOrder:
            return await self._fates(orders)
        if isinstance(orders[0], PackOrder):
            pack_orders = [order for order in orders if isinstance(order, PackOrder)]
            return await (self._put if isinstance(orders[0].operation, PackPut) else self._hand_over)(pack_orders)
        found = list[_Step]()
        for order in orders:
            if isinstance(order, Repacking):
                found += await self._repack(order)
            elif isinstance(order, Unpacking):
                found += await self._unpack(order)
            elif isinstance(order, LotRecall) and not await self._is_recalled(order.lot):
                found.append(_Step(self._executor.trader.wallet.account, [order]))
        return found

    # Packing

    async def _repack(self, order: Repacking) -> list[_Step]:
        found = await moves(self._ledger, order)
        return [_Step(await self._holder(move.source), [move]) for move in found]

    async def _put(self, orders: Sequence[PackOrder]) -> list[_Step]:
        found, opened = list[_Step](), set[ShortHandle]()
        for order in orders:
            assert isinstance(order.operation, PackPut)
            (handle, pack), into = await self._existing(order.pack), order.operation.into
            key, operations = await self._holder(handle), list[Record]()
            if into is not None and into not in opened and await self._pack(into) is None:
                operations += await self._opening(into, order.pack)
                opened.add(into)
            if pack.inside != into:
                found.append(_Step(key, [*operations, order.operation]))
        return found

    async def _opening(self, new: ShortHandle, case: str) -> list[Record]:
        """Return operations that create an empty pack: a package of `case` moves into it and straight back.

        The contracts create a pack only when a package goes into it. Both moves are in one transaction, so nobody ever
        sees the package outside its case.
        """
        async with aclosing(self._search(await self._nested([self._names.pack(case)]), "units")) as units:
            async for unit in units:
                source = (await self._unit(unit)).pack
                return [UnitsMove(source, new, (unit,)), UnitsMove(new, source, (unit,))]
        raise OrderRefused(Code.E_STATE, f"{case} is empty, so it cannot be the first pack on a new pallet")

    async def _unpack(self, order: Unpacking) -> list[_Step]:
        """Move packages to a pack for loose stock, because on the ledger a package is always in a pack."""
        handle, pack = await self._existing(order.pack)
        key, units, operations = await self._holder(handle), order.units, list[Record]()
        if units is None:
            inner = [one async for one in self._search([handle], "packs")] if pack.levels > 1 else []
            operations += (PackPut(one, None) for one in inner)
            in_inner = sum([(await self._around(one))[one].units for one in inner])
            units = await self._units_in([handle], pack.units - in_inner)
        # A new pack takes its contacts from the source, so each delivery gets its own, and recalls still reach us.
        contacts = [*(await self._around(handle)).values()][-1].contacts
        loose = self._executor.trader.wallet.custodian.derived(encode(("loose stock", key.public, contacts)))[:8]
        sources: dict[ShortHandle, list[Handle]] = defaultdict(list)
        for one in units:
            unit = await self._unit(one)
            if not has_ended(unit) and handle in await self._around(unit.pack):
                sources[unit.pack].append(one)
        operations += (UnitsMove(source, loose, batch) for source, some in sources.items() for batch in batches(some))
        return [_Step(key, [operation]) for operation in operations]

    # Shipping and receiving

    async def _hand_over(self, orders: Sequence[PackOrder]) -> list[_Step]:
        """Hand over the outermost of the named packs; those inside them travel along."""
        packs = dict([await self._existing(order.pack) for order in orders])
        outermost = [order for order in orders if len(packs.keys() & await self._around(order.operation.pack)) == 1]
        total = sum(packs[order.operation.pack].units for order in outermost)
        found = []
        for order in outermost:
            operation, pack = order.operation, packs[order.operation.pack]
            if self._skips_done and await is_carried_out(
                self._ledger, order, self._executor.trader, self._executor.time_ms
            ):
                continue
            if pack.inside is not None:
                raise OrderRefused(
                    Code.E_STATE, f"{order.pack} is inside another pack: name the outer pack, or unpack it first"
                )
            if isinstance(operation, PackReceive):
                key = await self._key_for(pack.to)
                if key is None:
                    raise OrderRefused(Code.E_ACTOR, f"{order.pack} is not in transit to you")
                operation = replace(operation, units=pack.units) if operation.units == total else operation
            elif isinstance(operation, PackShipVoid):
                key = await self._key_for(pack.owner)
                if key is None:
                    raise OrderRefused(Code.E_NOT_OWNER, f"somebody else holds {order.pack}; they can return it")
            else:
                key = await self._holder(operation.pack)
            found.append(_Step(key, [operation]))
        return found

    # Dispensing, ending and holding

    async def _fates(self, orders: Sequence[Order]) -> list[_Step]:
        fate = _fate_of(orders[0])
        handles = {unit for order in orders if isinstance(order, FateOperation) for unit in order.units}
        handles.update(await self._contents([order.pack for order in orders if isinstance(order, ContentsOrder)], fate))
        by_key: dict[bytes, list[Handle]] = defaultdict(list)
        for handle in sorted(handles):
            unit = await self._unit(handle)
            if has_ended(unit):
                is_ours = await self._own_key(unit.pack) is not None
                if self._skips_done and is_ours and (unit.fate is fate or fate is UnitStatus.HELD_BACK):
                    continue
                raise OrderRefused(
                    Code.E_UNIT_GONE, f"the package with the handle {handle.hex()} is already {unit.fate.name.lower()}"
                )
            by_key[(await self._signer(unit.pack, fate)).public].append(handle)
        return [
            _Step(key, [operation])
            for account, units in by_key.items()
            if (key := self._executor.key_of(account)) is not None
            for operation in fate_operations(units, fate)
        ]

    async def _signer(self, pack: ShortHandle, fate: UnitStatus) -> SigningKey:
        if fate not in (UnitStatus.THERE, UnitStatus.HELD_BACK):
            return await self._holder(pack)
        # Manufacturers and agencies may also hold back what others have.
        return await self._own_key(pack) or self._executor.trader.wallet.account

    async def _contents(self, names: Sequence[str], fate: UnitStatus) -> Sequence[Handle]:
        """Return all packages that remain in these packs, at any depth."""
        packs: dict[ShortHandle, Pack] = {}
        for name in names:
            handle, packs[handle] = await self._existing(name)
            await self._signer(handle, fate)
            if fate is UnitStatus.DISPENSED and not packs[handle].units and not self._skips_done:
                raise OrderRefused(Code.E_UNIT_GONE, f"{name} has no packages left")
        total = sum([pack.units for one, pack in packs.items() if len(packs.keys() & await self._around(one)) == 1])
        return await self._units_in(await self._nested(list(packs)), total)

    # Reading the ledger

    async def _nested(self, packs: Sequence[ShortHandle]) -> list[ShortHandle]:
        """Return these packs and all packs inside them."""
        found, level = dict.fromkeys(packs), packs
        while outer := [one for one in level if (await self._around(one))[one].levels > 1]:
            level = [one async for one in self._search(outer, "packs") if one not in found]
            found |= dict.fromkeys(level)
        return list(found)

    async def _units_in(self, packs: Sequence[ShortHandle], count: int) -> tuple[Handle, ...]:
        """Return the `count` packages that the ledger has directly inside these packs."""
        found = list[Handle]()
        async with aclosing(self._search(packs if count else (), "units")) as units:
            async for unit in units:
                found.append(unit)
                if len(found) == count:
                    break
        if len(found) != count:
            raise Unavailable("the contents of a pack changed while they were being listed; try again")
        return tuple(found)

    async def _search(self, packs: Sequence[ShortHandle], kind: ContentKind) -> AsyncGenerator[bytes]:
        for at in range(0, len(packs), CONTENTS_PACKS_MAX):
            after: bytes | None = b""
            while after is not None:
                request = GetPackContents(0, tuple(packs[at : at + CONTENTS_PACKS_MAX]), kind, after)
                page = await self._ledger.ask_unverified(request, PackContentsReply)
                for handle in page.handles:
                    yield handle
                after = page.after

    async def _holder(self, pack: ShortHandle) -> SigningKey:
        """Return our key that holds a pack, which must not be in transit."""
        key = await self._own_key(pack)
        if key is None:
            raise OrderRefused(Code.E_NOT_OWNER, "on the ledger, somebody else holds these goods; receive them first")
        if any(one.to is not None for one in (await self._around(pack)).values()):
            raise OrderRefused(Code.E_STATE, "you have shipped these goods; 'medicine cancel-shipment' takes them back")
        return key

    async def _own_key(self, pack: ShortHandle) -> SigningKey | None:
        return await self._key_for([*(await self._around(pack)).values()][-1].owner)

    async def _key_for(self, account: AccountKey | None) -> SigningKey | None:
        """Return our key that acts for a pack's holder or receiver, or None."""
        if account is None:
            return None
        if account not in self._acting:
            self._acting[account] = await acting_key(self._ledger, account)
        return self._executor.key_of(self._acting[account])

    async def _around(self, handle: ShortHandle) -> dict[ShortHandle, Pack]:
        """Return an existing pack and the packs around it, the outermost last."""
        found: dict[ShortHandle, Pack] = {}
        inside: ShortHandle | None = handle
        while inside is not None:
            pack = await self._pack(inside)
            if pack is None or inside in found:
                raise Unavailable("a pack changed while it was being read; try again")
            found[inside], inside = pack, pack.inside
        return found

    async def _existing(self, name: str) -> tuple[ShortHandle, Pack]:
        handle = self._names.pack(name)
        pack = await self._pack(handle)
        if pack is None:
            raise OrderRefused(Code.E_NOT_FOUND, f"nothing was ever packed into {name} on the ledger")
        return handle, pack

    async def _pack(self, handle: ShortHandle) -> Pack | None:
        if handle not in self._packs:
            data = await self._ledger.current(state_keys.pack(handle))
            self._packs[handle] = None if data is None else decode_pack(data)
        return self._packs[handle]

    async def _unit(self, handle: Handle) -> Unit:
        unit = self._units.get(handle) or await unit_of(self._ledger, handle)
        if unit is None:
            raise OrderRefused(
                Code.E_UNKNOWN_UNIT, f"the package with the handle {handle.hex()} was never commissioned"
            )
        return self._units.setdefault(handle, unit)

    async def _is_recalled(self, lot: ShortHandle) -> bool:
        data = await self._ledger.current(state_keys.lot(lot))
        return data is not None and decode_lot(data).is_recalled


def _fate_of(order: Order) -> UnitStatus:
    match order:
        case ContentsOrder():
            return order.fate
        case UnitsHold():
            return UnitStatus(order.is_held_back)
        case UnitsEnd():
            return UnitStatus.DESTROYED if order.end == "destroyed" else UnitStatus.INACTIVE
        case _:
            return UnitStatus.DISPENSED


async def moves(ledger: LedgerClient, repacking: Repacking) -> list[UnitsMove]:
    """Return the operations that move packages out of their present packs. Raises Refused.

    Packages that are already in the target pack stay where they are.
    """
    sources: dict[ShortHandle, list[Handle]] = defaultdict(list)
    for handle in repacking.units:
        unit = await unit_of(ledger, handle)
        if unit is None:
            raise OrderRefused(
                Code.E_UNKNOWN_UNIT, f"the package with the handle {handle.hex()} was never commissioned"
            )
        if unit.pack != repacking.into:
            sources[unit.pack].append(handle)
    return [UnitsMove(source, repacking.into, batch) for source, units in sources.items() for batch in batches(units)]


async def is_carried_out(ledger: LedgerClient, order: Order, trader: Trader, time_ms: int) -> bool:
    """Return whether the ledger shows the effect of a planned action whose receipt we never received.

    The result is False for the kinds of action that can safely be repeated.
    """

    async def is_ours(pack: Pack) -> bool:
        return await trader.signer_for(ledger, pack.owner, time_ms) is not None

    match order:
        case PackOrder(operation=operation):
            data = await ledger.current(state_keys.pack(operation.pack))
            if data is None:
                return False
            pack = decode_pack(data)
            if isinstance(operation, PackPut):
                return pack.inside == operation.into
            return await is_ours(pack) and pack.to == (operation.to if isinstance(operation, PackShip) else None)
        case UnitsDispense() | UnitsEnd():
            fate = _fate_of(order)
            units = [await unit_of(ledger, handle) for handle in order.units]
            packs = {unit.pack for unit in units if unit is not None and unit.fate == fate}
            are_gone = all(unit is not None and unit.fate == fate for unit in units)
            return are_gone and all([await is_ours(await outermost_pack(ledger, pack)) for pack in packs])
        case _:
            return False
