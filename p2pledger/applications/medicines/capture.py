"""Plan the capture of an EPCIS document: turn each event into the orders that the ledger has to carry out.

Planning performs no I/O, and refuses the whole document before anything is done. `meaning` says what an event asks
for, and `order_execution` turns orders into transactions by looking at where the packages are at that moment.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property

from p2pledger.applications.medicines.client import PackageNames, batches
from p2pledger.applications.medicines.epcis.context import expanded, prefixes_of
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.events import (
    AggregationEvent,
    AssociationEvent,
    Event,
    EventQuantity,
    ObjectEvent,
    TransactionEvent,
    TransformationEvent,
    named_in,
)
from p2pledger.applications.medicines.epcis.gs1 import SERIAL, Gs1Code, expiry_ms
from p2pledger.applications.medicines.epcis.identifiers import check_digit, place, printed_in
from p2pledger.applications.medicines.history import known_as
from p2pledger.applications.medicines.meaning import EventMeaning, meaning_of
from p2pledger.health.medicines.contracts import (
    DISPENSED_MAX,
    LotRecall,
    PackPut,
    PackReceive,
    PackShip,
    PackShipVoid,
    UnitsCommission,
    UnitsDispense,
    UnitsEnd,
    UnitsHold,
)
from p2pledger.health.medicines.stock import Contact, ShortHandle, UnitStatus
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, AccountKey, Millis
from p2pledger.primitives.table import read_rows

LOT, EXPIRES = "cbvmda:lotNumber", "cbvmda:itemExpirationDate"
_MASTER_DATA = r"(?:cbvmda:|urn:epcglobal:cbv:mda[:#]?|http://epcis\.gs1us\.org/hc/ns[/#]?)"
"""The namespaces of the lot number and expiry date: the CBV's, and the older one of GS1 US Healthcare."""
_KEEP_ONLY = "To store it without changing the ledger, capture it with --keep-only"


@dataclass(frozen=True, slots=True)
class CaptureOptions:
    """The options for capturing an EPCIS document: what the ledger needs to know but documents may leave out."""

    pack: str | None = None
    """The SSCC of the case that holds newly commissioned packages if no event says where they are packed."""
    to: AccountKey | None = None
    """The receiver's ledger address. Documents name a receiver by its GLN, which the ledger does not know."""
    units: int | None = None
    """The number of packages that were counted in a received pack."""
    contacts: tuple[Contact, ...] = ()
    partners: Mapping[str, AccountKey] = field(default_factory=dict)
    """The receivers' addresses by GLN, used when `to` is not given."""


def read_partners(text: str, source: str) -> dict[str, AccountKey]:
    """Read a CSV table with the columns `gln` and `address`. Raises InvalidInput with the line."""
    found: dict[str, AccountKey] = {}
    for line, (gln, address) in read_rows(text, source, ("gln", "address")):
        if not re.fullmatch("[0-9]{13}", gln):
            raise InvalidInput(
                f"{source}, line {line}: a GLN has 13 digits. If a spreadsheet has dropped leading zeros or rounded "
                "the number, format the column as text"
            )
        if check_digit(gln[:-1]) != gln[-1]:
            raise InvalidInput(f"{source}, line {line}: the GLN {gln} has a wrong check digit")
        if not re.fullmatch("[0-9a-fA-F]{64}", address):
            raise InvalidInput(f"{source}, line {line}: an address has 64 hexadecimal digits")
        if found.setdefault(gln, AccountKey(bytes.fromhex(address))).hex() != address.lower():
            raise InvalidInput(f"{source}, line {line}: an earlier line gives the GLN {gln} a different address")
    return found


# Orders


@dataclass(frozen=True, slots=True)
class Repacking:
    """An order to move packages into a pack, from wherever they are."""

    into: ShortHandle
    units: tuple[Handle, ...]


@dataclass(frozen=True, slots=True)
class Unpacking:
    """An order to take packages out of a pack, so that later events about the pack no longer affect them."""

    pack: str
    units: tuple[Handle, ...] | None
    """The packages to take out. None means everything that is directly inside, including other packs."""


@dataclass(frozen=True, slots=True)
class PackOrder:
    """An operation that the holder of a pack, or its receiver, has to sign."""

    pack: str
    operation: PackPut | PackShip | PackShipVoid | PackReceive


@dataclass(frozen=True, slots=True)
class ContentsOrder:
    """An order to set the status of every package inside a pack, at any depth. `UnitStatus.THERE` clears a hold."""

    pack: str
    fate: UnitStatus


FateOperation = UnitsDispense | UnitsEnd | UnitsHold
Order = UnitsCommission | Repacking | Unpacking | PackOrder | ContentsOrder | FateOperation | LotRecall


def fate_operations(units: Iterable[Handle], fate: UnitStatus) -> list[FateOperation]:
    """Return the operations that set these packages' status, such as dispensed, destroyed or on hold."""
    ordered = tuple(sorted(set(units)))
    if fate is UnitStatus.DISPENSED:
        return [UnitsDispense(ordered[at : at + DISPENSED_MAX], None) for at in range(0, len(ordered), DISPENSED_MAX)]
    if fate in (UnitStatus.THERE, UnitStatus.HELD_BACK):
        return [UnitsHold(batch, fate is UnitStatus.HELD_BACK) for batch in batches(ordered)]
    return [UnitsEnd(batch, "destroyed" if fate is UnitStatus.DESTROYED else "inactive") for batch in batches(ordered)]


@dataclass(frozen=True, slots=True)
class Containment:
    """An event's claim that packages and packs are inside other packs, which the ledger must confirm."""

    outer: tuple[str, ...]
    packs: tuple[str, ...]
    units: tuple[Handle, ...]


@dataclass(frozen=True, slots=True)
class EventPlan:
    """What the ledger has to do for one EPCIS event."""

    orders: tuple[Order, ...] = ()
    containment: Containment | None = None
    note: str | None = None
    """Why the EPCIS event, or a part of it, has no effect on the ledger."""
    may_repeat: bool = False
    """Whether the action may legitimately have happened before, as with a second dose from an opened package."""
    labels: tuple[Gs1Code, ...] = ()
    """The packages to dispense whose identifiers also state a lot or expiry date, which the ledger must confirm."""
    is_on_ledger: bool = False
    """Whether the ledger already has the event's effect, from the event that this one corrects."""
    retracts: tuple[str, ...] = ()
    """The hash IDs of the events, carried out earlier, that this error declaration takes back."""


@dataclass(frozen=True, slots=True)
class CaptureHistory:
    """What earlier captures have done, as far as it concerns one document."""

    packs: Collection[str] = ()
    """The names of the document's SGTINs that the ledger knows as cases rather than packages."""
    declared: Collection[str] = ()
    """The hash IDs and eventIDs that earlier documents have declared errors."""
    carried_out: Sequence[Event] = ()
    """The events that were carried out earlier, and that this document declares errors."""


# Planning


def orders(
    events: Sequence[Event], are_known: Sequence[bool], names: PackageNames, unsaid: CaptureOptions
) -> list[tuple[Order, ...]]:
    """Return the ledger actions for each event of an EPCIS document: `plan_capture` with an empty capture history."""
    return [plan.orders for plan in plan_capture(events, are_known, names, unsaid, CaptureHistory())]


def plan_capture(
    events: Sequence[Event],
    are_known: Sequence[bool],
    names: PackageNames,
    unsaid: CaptureOptions,
    history: CaptureHistory,
) -> list[EventPlan]:
    """Return the ledger actions for each EPCIS event. The plan is empty for an event that was captured before.

    Raises InvalidInput, naming the first event that the ledger cannot record or that lacks necessary information.
    """
    errors = _Errors(events, history)
    valid = {at: event for at, event in enumerate(events) if not errors.covers(event)}
    planner = _Planner(names, unsaid, set(history.packs))
    for event in valid.values():
        with suppress(InvalidInput):  # The event is refused below, unless it is known.
            planner.learn_packing(event)
    plans = [EventPlan(note=None if at in valid else "declared an error") for at in range(len(events))]
    new = {at: event for at, event in valid.items() if not are_known[at]}
    for at, event in enumerate(events):
        if event.error_declaration is not None and not are_known[at]:
            for original in errors.take_originals(event):
                with _naming(at, event):
                    correction = planner.equivalent_correction(event, original, new)
                    undo = tuple(planner.undo(original)) if correction is None else ()
                retracts = (*plans[at].retracts, event_id(original))
                plans[at] = replace(plans[at], orders=plans[at].orders + undo, retracts=retracts)
                if correction is not None:
                    plans[correction] = EventPlan(note="carried out before it was corrected", is_on_ledger=True)
                    del new[correction]
    for at, event in new.items():
        with _naming(at, event):
            plans[at] = planner.plan(event)
    return plans


def possible_cases(events: Iterable[Event]) -> set[str]:
    """Return the names of the SGTINs for which only the ledger can tell whether they are packages or cases."""
    found, made = set[str](), set[str]()
    for event in events:
        with suppress(InvalidInput):  # `plan_capture` reports it.
            meaning = meaning_of(event)
            printed = _printed(event, named_in(event) if meaning.changes_ledger else ())
            is_made = meaning.commissions and event.error_declaration is None
            (made if is_made else found).update(_name(one) for one in printed if one.sscc is None)
    return found - made


def event_label(at: int, event: Event) -> str:
    """Return the phrase by which error messages refer to the event at this index of an EPCIS document."""
    return f"event {at + 1}, {event.biz_step or type(event).__name__}"


@contextmanager
def _naming(at: int, event: Event) -> Iterator[None]:
    try:
        yield
    except InvalidInput as error:
        raise InvalidInput(f"{event_label(at, event)}: {error}") from error


def identifiers_of(event: Event) -> set[str]:
    """Return the IDs by which an error declaration can refer to an event: its hash ID and any eventID."""
    corrections = () if event.error_declaration is None else event.error_declaration.corrective_event_ids
    return {event_id(event), *([event.event_id] if event.event_id and event.event_id not in corrections else [])}


class _Errors:
    """The error declarations of a document and of earlier ones."""

    def __init__(self, events: Iterable[Event], history: CaptureHistory) -> None:
        declarations = (event for event in events if event.error_declaration is not None)
        self._declared = set(history.declared).union(*map(identifiers_of, declarations))
        self._originals = [(identifiers_of(event), event) for event in history.carried_out]

    def covers(self, event: Event) -> bool:
        return bool(self._declared) and not self._declared.isdisjoint(identifiers_of(event))

    def take_originals(self, declaration: Event) -> list[Event]:
        """Return the events that a declaration has to undo; a second declaration of the same event gets none."""
        wanted = identifiers_of(declaration)
        found = [event for ids, event in self._originals if ids & wanted]
        self._originals = [(ids, event) for ids, event in self._originals if not ids & wanted]
        return found


@dataclass(frozen=True)
class _Objects:
    """The packs and packages of one list in an event."""

    names: PackageNames
    packs: tuple[str, ...]
    packages: tuple[Gs1Code, ...]

    @cached_property
    def units(self) -> tuple[Handle, ...]:
        return tuple(sorted({self.names.unit(one.gtin or "", one.serial or "") for one in self.packages}))


@dataclass(slots=True)
class _Planner:
    names: PackageNames
    unsaid: CaptureOptions
    packs: set[str]
    """The names of the SGTINs that are cases."""
    cases: dict[str, str] = field(default_factory=dict)
    """For each package, the first pack that the document puts it into."""
    rejects: set[str] = field(default_factory=set)
    """The packages that the document destroys or decommissions, which need no case."""
    destinations: set[str] | None = None
    """The GLNs of the shipments that were planned with `unsaid.to`."""

    def learn_packing(self, event: Event) -> None:
        if isinstance(event, AggregationEvent) and event.parent_id is not None:
            (parent,) = map(_name, _printed(event, [event.parent_id]))
            self.packs.add(parent)
            for child in _printed(event, event.child_epcs) if meaning_of(event).packs else ():
                self.cases.setdefault(_name(child), parent)
        elif meaning_of(event).fate in (UnitStatus.DESTROYED, UnitStatus.INACTIVE):
            self.rejects.update(map(_name, _printed(event, _listed(event))))

    def plan(self, event: Event) -> EventPlan:
        meaning = meaning_of(event)
        if not meaning.changes_ledger:
            return EventPlan(note="the ledger does not track this step")
        if isinstance(event, TransformationEvent):
            return self._transformation(event, meaning)
        parent, listed = self._parent(event, meaning), self._objects(event, _listed(event))
        if parent in listed.packs:
            raise InvalidInput(f"{parent} is both the parent and one of its children")
        found = list[Order](self._commission(event, listed) if meaning.commissions else ())
        if meaning.packs and parent is not None:
            found += self._pack(parent, listed)
        whole = listed if parent is None else _Objects(self.names, (parent,), ())
        # An unpacking event is about the children that it takes out, and not about what stays in the parent.
        subject = listed if meaning.unpacks and (_listed(event) or _quantities(event)) else whole
        fates = list[Order]()
        if meaning.fate is not None:
            fates += fate_operations(subject.units, meaning.fate)
            fates += [ContentsOrder(pack, meaning.fate) for pack in subject.packs]
        handover = self._hand_over(event, meaning, whole, listed)
        # Only the holder may act on packages, and only while they are not in transit.
        found += [*fates, *handover] if meaning.handover == "shipping" else [*handover, *fates]
        if meaning.unpacks and parent is not None:
            found += self._unpack(event, parent, listed)
        recalls, note = self._classes(event, meaning)
        if not found and meaning.commissions and listed.packs:
            note = "a case or pallet enters the ledger when something is packed into it"
        containment = self._containment(meaning, parent, listed)
        labels = tuple(
            one for one in subject.packages if meaning.fate is UnitStatus.DISPENSED and (one.lot or one.expires_ms)
        )
        return EventPlan((*found, *recalls), containment, note, "partially_dispensed" in meaning.dispositions, labels)

    def _objects(self, event: Event, uris: Iterable[str]) -> _Objects:
        found = {_name(one): one for one in _printed(event, uris)}
        packs = {name: None for name, one in found.items() if one.sscc is not None or name in self.packs}
        return _Objects(self.names, tuple(packs), tuple(one for name, one in found.items() if name not in packs))

    def _parent(self, event: Event, meaning: EventMeaning) -> str | None:
        if not isinstance(event, AggregationEvent | TransactionEvent) or event.parent_id is None:
            if meaning.packs:
                raise InvalidInput("parentID is missing, so the ledger cannot tell what the children were packed into")
            return None
        (parent,) = _printed(event, [event.parent_id])
        return _name(parent)

    def _containment(self, meaning: EventMeaning, parent: str | None, listed: _Objects) -> Containment | None:
        if parent is not None:
            is_claimed = not meaning.packs and (listed.packs or listed.packages)
            return Containment((parent,), listed.packs, listed.units) if is_claimed else None
        is_claimed = meaning.handover is not None and not meaning.commissions and listed.packages
        return Containment(listed.packs, (), listed.units) if is_claimed else None

    # Commissioning

    def _transformation(self, event: TransformationEvent, meaning: EventMeaning) -> EventPlan:
        if any(_is_serialised(event, uri) for uri in event.input_epc_list):
            raise InvalidInput(
                "a TransformationEvent does not say whether its serialised inputs are used up. Decommission the inputs "
                f"and commission the outputs with ObjectEvents. {_KEEP_ONLY}"
            )
        made = self._objects(event, (uri for uri in event.output_epc_list if _is_serialised(event, uri)))
        if not made.packages:
            return EventPlan(note="no output is a serialised package")
        held = () if meaning.fate is None else fate_operations(made.units, meaning.fate)
        return EventPlan((*self._commission(event, made), *held))

    def _commission(self, event: Event, made: _Objects) -> Iterator[Order]:
        """Commission packages straight into their first case, because on the ledger a package is always in a pack."""
        stated = _master_data(event, LOT), _master_data(event, EXPIRES)
        together: dict[tuple[str, str | None, int | None, str], list[Handle]] = defaultdict(list)
        for one in made.packages:
            case = self.cases.get(_name(one), self.unsaid.pack)
            if case is None and _name(one) in self.rejects:
                case = f"rejects of {one.gtin}"
            if case is None:
                raise InvalidInput(f"no event says in which case {one.serial} is: name it with --pack")
            together[one.gtin or "", one.lot, one.expires_ms, case].append(
                self.names.unit(one.gtin or "", one.serial or "")
            )
        for (gtin, linked_lot, linked_ms, case), units in together.items():
            lot, expires_ms = self.names.lot(gtin, _lot(stated[0], linked_lot)), _expiry(stated[1], linked_ms)
            for batch in batches(units):
                yield UnitsCommission(self.names.product(gtin), lot, expires_ms, self.names.pack(case), batch)

    # Packing

    def _pack(self, parent: str, children: _Objects) -> Iterator[Order]:
        into = self.names.pack(parent)
        if children.units:
            yield Repacking(into, children.units)
        for pack in children.packs:
            yield PackOrder(pack, PackPut(self.names.pack(pack), into))

    def _unpack(self, event: Event, parent: str, children: _Objects) -> Iterator[Order]:
        if not _listed(event) and not _quantities(event):  # EPCIS: without children, all of them are taken out.
            yield Unpacking(parent, None)
        if children.units:
            yield Unpacking(parent, children.units)
        for pack in children.packs:
            yield PackOrder(pack, PackPut(self.names.pack(pack), None))

    # Shipping and receiving

    def _hand_over(self, event: Event, meaning: EventMeaning, whole: _Objects, listed: _Objects) -> list[Order]:
        if meaning.handover is None:
            return []
        if not whole.packs:
            raise InvalidInput(
                "only cases and pallets change hands on the ledger, and this event names none. Pack the packages first"
            )
        handles = {pack: self.names.pack(pack) for pack in whole.packs}
        if meaning.handover == "void_shipping":
            return [PackOrder(pack, PackShipVoid(handle)) for pack, handle in handles.items()]
        if meaning.handover == "receiving":
            count, contacts = self._counted(event, whole, listed), self.unsaid.contacts
            return [PackOrder(pack, PackReceive(handle, count, contacts)) for pack, handle in handles.items()]
        receiver, is_return = self._receiver(event), "returned" in meaning.dispositions
        return [PackOrder(pack, PackShip(handle, receiver, is_return)) for pack, handle in handles.items()]

    def _receiver(self, event: Event) -> AccountKey:
        named = _destinations(event)
        if self.unsaid.to is not None:
            if named and self.destinations is not None and named != self.destinations:
                raise InvalidInput(
                    "the document ships to several destinations, and --to names only one receiver: use --partners"
                )
            self.destinations = named or self.destinations
            return self.unsaid.to
        found = {self.unsaid.partners[gln] for gln in named if gln in self.unsaid.partners}
        if len(found) > 1:
            raise InvalidInput("its destinations are partners with different addresses: choose one with --to")
        if not found:
            hint = f", or list {' or '.join(sorted(named))} in the file for --partners" if named else ""
            raise InvalidInput(f"name the receiver's address with --to{hint}")
        return found.pop()

    def _counted(self, event: Event, whole: _Objects, listed: _Objects) -> U64:
        """Return how many packages arrived: those that the event lists for its only pack, or else `unsaid.units`."""
        quantities = [one.quantity for one in _quantities(event) if one.uom is None]
        is_listed = len({*whole.packs, *listed.packs}) == 1
        if is_listed and listed.packages:
            return U64(len(listed.packages))
        if is_listed and quantities and all(one is not None and 0 < one == int(one) < 2**32 for one in quantities):
            return U64(sum(int(one or 0) for one in quantities))
        if self.unsaid.units is None:
            raise InvalidInput(
                "the receiver must confirm the quantity: say with --units how many packages were counted"
            )
        return U64(self.unsaid.units)

    # Objects without serial numbers

    def _classes(self, event: Event, meaning: EventMeaning) -> tuple[list[Order], str | None]:
        """Return the recalls that an event's quantities ask for, or else a note that they are not tracked."""
        quantities = _quantities(event)
        if meaning.fate is None or not quantities:
            return [], "the ledger does not track quantities without serial numbers" if quantities else None
        prefixes, recalls = prefixes_of(event.context), list[Order]()
        for one in quantities:
            is_recall = (
                meaning.fate is UnitStatus.HELD_BACK and "recalled" in meaning.dispositions and one.quantity is None
            )
            lot = printed_in(expanded(one.epc_class, prefixes)) if is_recall else Gs1Code()
            if lot.gtin is None or lot.lot is None:
                raise InvalidInput(
                    f"the ledger cannot tell which packages of {one.epc_class[:100]} are meant. List their serial "
                    f"numbers, or use 'medicine recall' for a whole lot. {_KEEP_ONLY}"
                )
            recalls.append(LotRecall(self.names.lot(lot.gtin, lot.lot), True))
        return recalls, None

    # Error declarations

    def equivalent_correction(self, declaration: Event, original: Event, events: Mapping[int, Event]) -> int | None:
        """Return the index of a correction that only changes what the ledger does not record, such as the time."""
        assert declaration.error_declaration is not None
        named, effect = declaration.error_declaration.corrective_event_ids, _effect(original)
        if not named and declaration.error_declaration.reason == "did_not_occur":
            return None
        for at, event in events.items():
            with suppress(InvalidInput):  # It is refused when its own turn comes.
                if (not named or identifiers_of(event).intersection(named)) and _effect(event) == effect:
                    return at
        return None

    def undo(self, original: Event) -> Iterator[Order]:
        meaning = meaning_of(original)
        parent, listed = self._parent(original, meaning), self._objects(original, _listed(original))
        if remedy := _why_final(meaning, is_listed=bool(_listed(original))):
            raise InvalidInput(f"it is declared an error, but was carried out before, and {remedy}. {_KEEP_ONLY}")
        if meaning.handover == "shipping":
            shipped = listed.packs if parent is None else (parent,)
            yield from (PackOrder(pack, PackShipVoid(self.names.pack(pack))) for pack in shipped)
        if parent is not None and _listed(original):
            yield from self._unpack(original, parent, listed) if meaning.packs else ()
            yield from self._pack(parent, listed) if meaning.unpacks else ()


def _why_final(meaning: EventMeaning, is_listed: bool) -> str | None:
    """Return why an event cannot be undone automatically and what to do instead, or None if it can."""
    if meaning.commissions:
        return "commissioning cannot be undone. Decommission the packages with 'medicine end --as inactive'"
    if meaning.fate is UnitStatus.HELD_BACK:
        return "others may have their own reasons for the hold. Use 'medicine hold --clear' or 'medicine recall --end'"
    if meaning.fate is not None:
        return "the ledger cannot bring back a package that was dispensed, destroyed or decommissioned"
    if meaning.handover in ("receiving", "void_shipping"):
        return "you now hold the pack. Use 'medicine ship' to pass it on or, with --return, to send it back"
    if meaning.unpacks and not is_listed:
        return "it does not list what it unpacked. Send a packing event"
    return None


def _effect(event: Event) -> object:
    """Return a value that is equal for two events that do the same on the ledger."""
    meaning = meaning_of(event)
    return (
        replace(meaning, dispositions=meaning.dispositions & {"returned", "recalled"}),
        {_name(one) for one in _printed(event, named_in(event)) if meaning.changes_ledger},
        {_name(one) for one in _printed(event, _listed(event))},
        _quantities(event),
        (_master_data(event, LOT), _master_data(event, EXPIRES)),
        _destinations(event) if meaning.handover == "shipping" else None,
    )


# Reading an event's fields


def _listed(event: Event) -> Sequence[str]:
    """Return the identifiers in an event other than its parent."""
    if isinstance(event, AggregationEvent | AssociationEvent):
        return event.child_epcs
    return event.output_epc_list if isinstance(event, TransformationEvent) else event.epc_list


def _quantities(event: Event) -> Sequence[EventQuantity]:
    if isinstance(event, ObjectEvent | TransactionEvent):
        return event.quantity_list
    return event.output_quantity_list if isinstance(event, TransformationEvent) else event.child_quantity_list


def _printed(event: Event, uris: Iterable[str]) -> list[Gs1Code]:
    prefixes, found = prefixes_of(event.context), []
    for uri in uris:
        found.append(printed_in(expanded(uri, prefixes)))
        if known_as(found[-1]) is None:
            raise InvalidInput(
                f"the ledger tracks packages by SGTIN and packs by SSCC or SGTIN, and {uri[:100]} is neither"
            )
    return found


def _is_serialised(event: Event, uri: str) -> bool:
    return known_as(printed_in(expanded(uri, prefixes_of(event.context)))) is not None


def _name(printed: Gs1Code) -> str:
    name = known_as(printed)
    assert name is not None, "`_printed` has checked it"
    return name


def _destinations(event: Event) -> set[str]:
    prefixes = prefixes_of(event.context)
    return {place(expanded(one.destination, prefixes)) for one in event.destination_list}


def lot_number(event: Event) -> str | None:
    """Return the lot number in an event's master data. Raises InvalidInput if there are several."""
    return _master_data(event, LOT)


def _master_data(event: Event, name: str) -> str | None:
    """Return a value from `ilmd`, whichever prefix the document uses for the namespace."""
    ilmd = event.ilmd if isinstance(event, ObjectEvent | TransformationEvent) else {}
    wanted, prefixes, found = re.compile(_MASTER_DATA + name.partition(":")[2]), prefixes_of(event.context), set[str]()
    for key, value in ilmd.items():
        if key == name or wanted.fullmatch(expanded(key, prefixes)):
            text = value.get("@value", value.get("#text")) if isinstance(value, dict) else value
            if type(text) not in (str, int):
                raise InvalidInput(f"{name} must be a single text")
            found.add(str(text).strip())
    if len(found) > 1:
        raise InvalidInput(f"ilmd has several different values for {name}")
    return found.pop() if found else None


def _lot(stated: str | None, linked: str | None) -> str:
    lot = stated or linked
    if not lot:
        raise InvalidInput(f"ilmd has no {LOT}")
    if not SERIAL.fullmatch(lot):
        raise InvalidInput(f"no barcode can carry the lot {lot[:40]!r}: a lot has 1 to 20 characters and no spaces")
    if linked not in (None, lot):
        raise InvalidInput(f"a package's Digital Link has the lot {linked}, but ilmd has {lot}")
    return lot


def _expiry(stated: str | None, linked_ms: int | None) -> Millis:
    expires_ms = expiry_ms(stated) if stated else linked_ms
    if expires_ms is None or expires_ms < 0:
        raise InvalidInput(f"{EXPIRES} must be a date like 2029-12-31" if stated else f"ilmd has no {EXPIRES}")
    if linked_ms not in (None, expires_ms):
        raise InvalidInput(f"a package's Digital Link has a different expiry date from the {stated} in ilmd")
    return Millis(expires_ms)
