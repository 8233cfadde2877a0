"""What EPCIS events mean for the chain, and which of them tell the way of one package.

An event becomes operations by its business step. Others, such as a sensor's report, and those that were declared an
error, change nothing on the chain; nothing there is taken back either.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.medicines.contracts import (
    DISPENSED_MAX,
    End,
    PackPut,
    PackReceive,
    PackShip,
    PackShipVoid,
    UnitsCommission,
    UnitsDispense,
    UnitsEnd,
    UnitsMove,
)
from p2pledger.health.medicines.stock import Contact, Fate, Pack, ShortHandle, decode_pack
from p2pledger.health.vocabulary import Handle
from p2pledger.medicines.client import PackageNames, Trader, batches, unit_of, whole_pack
from p2pledger.medicines.epcis.events import AggregationEvent, Event, ObjectEvent, named_in, when
from p2pledger.medicines.epcis.gs1 import Printed, read_code
from p2pledger.medicines.epcis.identifiers import check_digit, place, thing
from p2pledger.primitives.errors import Code, InvalidInput, Refused
from p2pledger.primitives.ids import U64, AccountKey, Millis
from p2pledger.primitives.table import read_rows

LOT, EXPIRES = "cbvmda:lotNumber", "cbvmda:itemExpirationDate"
_ENDS: Mapping[str, End] = {"destroying": "destroyed", "decommissioning": "inactive"}
_FATES = {"dispensed": Fate.DISPENSED, "destroyed": Fate.DESTROYED, "inactive": Fate.INACTIVE}
_LAST_STEPS = {"dispensing", *_ENDS}
_EVER = (datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC))


@dataclass(frozen=True, slots=True)
class Unsaid:
    """What the chain needs to know, and documents may leave out."""

    pack: str | None = None
    """The number of the case with new packages."""
    to: AccountKey | None = None
    """Under which a receiver trades: documents name it by a GLN, which the chain does not know."""
    units: int | None = None
    """How many packages were counted in a pack that has come."""
    contacts: tuple[Contact, ...] = ()
    partners: Mapping[str, AccountKey] = field(default_factory=dict)
    """Receivers by their GLN, where `to` names none."""


def read_partners(text: str, source: str) -> dict[str, AccountKey]:
    """A table of gln and address; raises InvalidInput naming the line."""
    found = {}
    for line, (gln, address) in read_rows(text, source, ("gln", "address")):
        if not re.fullmatch("[0-9]{13}", gln) or check_digit(gln[:-1]) != gln[-1] or gln in found:
            raise InvalidInput(f"{source}, line {line}: a GLN has 13 digits with its check digit, and one line")
        if not re.fullmatch("[0-9a-fA-F]{64}", address):
            raise InvalidInput(f"{source}, line {line}: an address has 64 hexadecimal digits")
        found[gln] = AccountKey(bytes.fromhex(address))
    return found


@dataclass(frozen=True, slots=True)
class Repacking:
    """Packages go into a pack, from wherever they are."""

    into: ShortHandle
    units: tuple[Handle, ...]


@dataclass(frozen=True, slots=True)
class PackOrder:
    """For whoever holds a pack, or is to receive it."""

    pack: str
    operation: PackPut | PackShip | PackShipVoid | PackReceive


Order = UnitsCommission | Repacking | PackOrder | UnitsDispense | UnitsEnd


def orders(
    events: Sequence[Event], are_known: Sequence[bool], names: PackageNames, unsaid: Unsaid
) -> list[tuple[Order, ...]]:
    """For each event what it changes on the chain, which is nothing for known ones.

    Raises InvalidInput naming an event that does not say enough.
    """
    reader = _Reader(names, unsaid, _cases(events))
    found = []
    for number, (event, is_known) in enumerate(zip(events, are_known, strict=True), start=1):
        try:
            found.append(() if is_known else tuple(reader.orders(event)))
        except InvalidInput as error:
            raise InvalidInput(f"event {number}, {event.biz_step}: {error}") from error
    return found


async def moves(ledger: LedgerClient, repacking: Repacking) -> list[UnitsMove]:
    """From the packs where the packages are now; those that are there already stay. Raises Refused."""
    sources: dict[ShortHandle, list[Handle]] = defaultdict(list)
    for handle in repacking.units:
        unit = await unit_of(ledger, handle)
        if unit is None:
            raise Refused(Code.E_UNKNOWN_UNIT)
        if unit.pack != repacking.into:
            sources[unit.pack].append(handle)
    return [UnitsMove(source, repacking.into, batch) for source, units in sources.items() for batch in batches(units)]


async def is_carried_out(ledger: LedgerClient, order: Order, trader: Trader, time_ms: int) -> bool:
    """Whether the chain shows what an order asked for, by us: for one that broke off after it was sent."""

    def is_ours(pack: Pack) -> bool:
        return pack.owner is not None and trader.key_of(pack.owner, time_ms) is not None

    match order:
        case PackOrder(operation=operation):
            data = await ledger.current(state_keys.pack(operation.pack))
            if data is None:
                return False
            pack = decode_pack(data)
            if isinstance(operation, PackPut):
                return pack.inside == operation.into
            return is_ours(pack) and pack.to == (operation.to if isinstance(operation, PackShip) else None)
        case UnitsDispense() | UnitsEnd():
            fate = _FATES["dispensed" if isinstance(order, UnitsDispense) else order.end]
            units = [await unit_of(ledger, handle) for handle in order.units]
            packs = {unit.pack for unit in units if unit is not None and unit.fate == fate}
            are_gone = all(unit is not None and unit.fate == fate for unit in units)
            return are_gone and all([is_ours(await whole_pack(ledger, pack)) for pack in packs])
        case _:
            return False  # these look by themselves


@dataclass(frozen=True, slots=True)
class _Things:
    packs: tuple[str, ...]
    units: tuple[Printed, ...]

    @classmethod
    def of(cls, uris: Iterable[str]) -> "_Things":
        found = [thing(uri) for uri in uris]
        if any(one.sscc is None and one.serial is None for one in found):
            raise InvalidInput("the chain knows packages with serial numbers, and packs by their SSCC")
        packs = tuple(one.sscc for one in found if one.sscc is not None)
        return cls(packs, tuple(one for one in found if one.sscc is None))


def _cases(events: Iterable[Event]) -> dict[tuple[str | None, str | None], str]:
    """By product and serial number, into which pack a document has new packages put."""
    cases: dict[tuple[str | None, str | None], str] = {}
    for event in events:
        if isinstance(event, AggregationEvent) and event.biz_step == "packing" and event.action == "ADD":
            (case,) = _Things.of([event.parent_id or ""]).packs or (None,)
            for one in _Things.of(event.child_epcs).units if case else ():
                cases.setdefault((one.gtin, one.serial), str(case))
    return cases


@dataclass(frozen=True, slots=True)
class _Reader:
    names: PackageNames
    unsaid: Unsaid
    cases: Mapping[tuple[str | None, str | None], str]

    def orders(self, event: Event) -> Iterator[Order]:
        if event.error_declaration is not None:
            return
        match event.biz_step:
            case "commissioning" if isinstance(event, ObjectEvent) and event.action == "ADD":
                yield from self._commission(event)
            case "packing" | "unpacking" if isinstance(event, AggregationEvent) and event.action != "OBSERVE":
                yield from self._pack(event)
            case "shipping" | "void_shipping" | "receiving":
                yield from self._hand_over(event)
            case "dispensing":
                units = self._units(_Things.of(named_in(event)).units)
                for at in range(0, len(units), DISPENSED_MAX):
                    yield UnitsDispense(units[at : at + DISPENSED_MAX], None)
            case "destroying" | "decommissioning" as step:
                for batch in batches(self._units(_Things.of(named_in(event)).units)):
                    yield UnitsEnd(batch, _ENDS[step])

    def _units(self, printed: Iterable[Printed]) -> tuple[Handle, ...]:
        return tuple(sorted({self.names.unit(one.gtin or "", one.serial or "") for one in printed}))

    def _commission(self, event: ObjectEvent) -> Iterator[Order]:
        """Packs become known with the first package in them."""
        together: dict[tuple[str, str], list[Printed]] = defaultdict(list)
        for one in _Things.of(event.epc_list).units:
            case = self.cases.get((one.gtin, one.serial), self.unsaid.pack)
            if case is None:
                raise InvalidInput(f"no event says in which case {one.serial} is: name it with --pack")
            together[one.gtin or "", case].append(one)
        for (gtin, case), units in together.items():
            lot, expires_ms = _lot(event, gtin)
            for batch in batches(self._units(units)):
                yield UnitsCommission(
                    self.names.product(gtin), self.names.lot(gtin, lot), expires_ms, self.names.pack(case), batch
                )

    def _pack(self, event: AggregationEvent) -> Iterator[Order]:
        things, is_in = _Things.of(event.child_epcs), event.action == "ADD"
        outer = _Things.of([event.parent_id or ""]).packs
        if not outer:
            raise InvalidInput("the chain knows packs by their SSCC")
        into = self.names.pack(outer[0])
        if units := self._units(things.units if is_in else ()):
            yield Repacking(into, units)
        for pack in things.packs:
            yield PackOrder(pack, PackPut(self.names.pack(pack), into if is_in else None))

    def _hand_over(self, event: Event) -> Iterator[Order]:
        is_whole = isinstance(event, AggregationEvent) and event.parent_id is not None
        things = _Things.of(named_in(event))
        packs = things.packs[:1] if is_whole else things.packs
        if not packs:
            raise InvalidInput("cases and pallets change hands, and it names none by its SSCC")
        for pack in packs:
            handle = self.names.pack(pack)
            if event.biz_step == "void_shipping":
                yield PackOrder(pack, PackShipVoid(handle))
            elif event.biz_step == "receiving":
                is_counted = len(packs) == 1 and len(things.packs) == 1
                yield PackOrder(pack, PackReceive(handle, self._counted(things, is_counted), self.unsaid.contacts))
            else:
                yield PackOrder(pack, PackShip(handle, self._receiver(event), event.disposition == "returned"))

    def _receiver(self, event: Event) -> AccountKey:
        if self.unsaid.to is not None:
            return self.unsaid.to
        named = (place(one.destination) for one in event.destination_list)
        found = {self.unsaid.partners[gln] for gln in named if gln in self.unsaid.partners}
        if len(found) != 1:
            raise InvalidInput("name the receiver's address with --to")
        return found.pop()

    def _counted(self, things: _Things, is_counted: bool) -> U64:
        """Where an event names one pack and packages, they are what was in it."""
        units = len(things.units) if is_counted and things.units else self.unsaid.units
        if units is None:
            raise InvalidInput("say with --units how many packages were counted")
        return U64(units)


def _lot(event: ObjectEvent, gtin: str) -> tuple[str, Millis]:
    lot, expires = (str(event.ilmd.get(name, "")) for name in (LOT, EXPIRES))
    if not lot or not expires:
        raise InvalidInput(f"ilmd has no {EXPIRES if lot else LOT}")
    printed = read_code(f"(01){gtin}(17){expires[2:10].replace('-', '')}(10){lot}")
    assert printed.expires_ms is not None and printed.lot is not None
    return printed.lot, Millis(printed.expires_ms)


# The way of a package


def known_as(printed: Printed) -> str | None:
    """What a package or pack is called in our notes; None for what has no number of its own."""
    if printed.sscc is not None:
        return printed.sscc
    return None if printed.serial is None else f"{printed.gtin} {printed.serial}"


def named_as(uri: str) -> str | None:
    """As `known_as`, of what an event names; None for anything but a package or pack."""
    try:
        return known_as(thing(uri))
    except InvalidInput:
        return None


def way_of(name: str, about: Callable[[str], Iterable[Event]]) -> list[Event]:
    """The events of a package by their time, with those of each pack for as long as it was in there."""
    found: list[Event] = []
    waiting, seen = [(name, _EVER[0], _EVER[1])], set[str]()
    while waiting:
        one, since, until = waiting.pop()
        events = sorted((event for event in about(one) if since <= when(event) <= until), key=when)
        found += [event for event in events if event not in found]
        for at, event in enumerate(events):
            pack = _pack_of(event, one)
            if pack is not None and f"{pack} {when(event)}" not in seen:
                seen.add(f"{pack} {when(event)}")
                left = (when(later) for later in events[at + 1 :] if _has_left(later, one, pack))
                waiting.append((pack, when(event), next(left, until)))
    return sorted(found, key=when)


def _pack_of(event: Event, name: str) -> str | None:
    """The one that a package or pack is in by this event."""
    if not isinstance(event, AggregationEvent) or event.action == "DELETE" or event.parent_id is None:
        return None
    pack = named_as(event.parent_id)
    return None if pack == name else pack


def _has_left(event: Event, name: str, pack: str) -> bool:
    if isinstance(event, AggregationEvent) and event.parent_id is not None:
        around = named_as(event.parent_id)
        return around != name and (event.action == "DELETE" or around != pack)
    return event.biz_step in _LAST_STEPS
