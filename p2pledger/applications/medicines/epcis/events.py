"""The five event types of GS1's EPCIS 2.0, which say what happened to which objects, when, where and why.

Fields have the standard's names. A company's extension fields are in `own`. They and sensor data are not interpreted,
and are written out again unchanged.
"""

import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Annotated, Any, Literal, TypeAlias, get_args

from msgspec import Meta, Struct, field

from p2pledger.applications.medicines.epcis.vocabulary import (
    DISPOSITIONS,
    ERRORS,
    PARTIES,
    STEPS,
    TRANSACTIONS,
    Vocabulary,
)

_URI = r"[A-Za-z][A-Za-z0-9+.-]*:\S+"
_TIME = r"[0-9]{4}-[0-9][0-9]-[0-9][0-9]T[0-9][0-9]:[0-9][0-9]:[0-9][0-9](?:\.[0-9]+)?(?:Z|[+-][0-9][0-9]:[0-9][0-9])"
_LONG_MINUTES = re.compile(r"([+-])([0-9][0-9]):([6-9][0-9])\Z")
FORMS: dict[str, str] = {}
"""A readable description of each field pattern in this module, for error messages."""


def parse_time(text: str) -> datetime:
    """Parse a time of EPCIS alike in every version of Python, since event IDs depend on it. Raises ValueError.

    Unlike the releases on Python 3.11, Python 3.14 accepts the hour 24, and 3.15 refuses an offset such as +01:60.
    """
    if text[10:13] in ("T24", " 24"):
        raise ValueError("hour must be in 0..23")
    if found := _LONG_MINUTES.search(text):
        text = f"{text[: found.start()]}{found[1]}{int(found[2]) + 1:02}:{int(found[3]) - 60:02}"
    return datetime.fromisoformat(text)


def _form(pattern: str, words: str) -> Meta:
    whole = rf"\A(?:{pattern})\Z"
    FORMS[whole] = words
    return Meta(pattern=whole, max_length=2_048)


def _word(vocabulary: Vocabulary, what: str) -> Meta:
    return _form("|".join([*sorted(vocabulary.all), _URI]), f"{what} of the standard, or a URI of your own")


Uri: TypeAlias = Annotated[str, _form(_URI, "a URI")]
Time: TypeAlias = Annotated[str, _form(_TIME, "a time with its zone, like 2026-01-31T08:00:00+01:00")]
Offset: TypeAlias = Annotated[str, _form(r"[+-](?:0[0-9]|1[0-4]):[0-5][0-9]", "an offset like +01:00")]
Step: TypeAlias = Annotated[str, _word(STEPS, "a business step")]
Disposition: TypeAlias = Annotated[str, _word(DISPOSITIONS, "a disposition")]
Action: TypeAlias = Literal["ADD", "OBSERVE", "DELETE"]
Own: TypeAlias = Mapping[str, Any]


class _Element(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, rename="camel"):
    """A part of an event. Absent fields are left out when it is written."""


class _Extended(_Element, frozen=True, kw_only=True):
    own: Own = field(name=":", default_factory=dict)
    """A company's extension fields, by prefixed name."""


class EventPlace(_Extended, frozen=True, kw_only=True):
    """A read point or business location."""

    id: Uri


class EventQuantity(_Element, frozen=True, kw_only=True):
    """A quantity of objects without serial numbers."""

    epc_class: Uri
    quantity: int | float | None = None
    uom: str | None = None


class BusinessTransaction(_Element, frozen=True, kw_only=True):
    """A business transaction, such as an order, invoice or despatch advice."""

    type: Annotated[str, _word(TRANSACTIONS, "a kind of transaction")] | None = None
    biz_transaction: Uri


_Party: TypeAlias = Annotated[str, _word(PARTIES, "a kind of party")]


class EventSource(_Element, frozen=True, kw_only=True):
    """The party or location that objects came from."""

    type: _Party
    source: Uri


class EventDestination(_Element, frozen=True, kw_only=True):
    """The party or location that objects are going to."""

    type: _Party
    destination: Uri


class PersistentDisposition(_Element, frozen=True, kw_only=True):
    """Persistent dispositions, which apply until they are unset."""

    set: tuple[Disposition, ...] = ()
    unset: tuple[Disposition, ...] = ()


class ErrorDeclaration(_Extended, frozen=True, kw_only=True):
    """A declaration that the event was a mistake, perhaps with the IDs of the events that correct it."""

    declaration_time: Time
    reason: Annotated[str, _word(ERRORS, "a reason")] | None = None
    corrective_event_ids: tuple[Uri, ...] = field(name="correctiveEventIDs", default=())

    def __post_init__(self) -> None:
        parse_time(self.declaration_time)  # the pattern allows a 31st of February


class _Event(_Extended, frozen=True, kw_only=True, tag_field="type"):
    context: Mapping[str, Any] = field(name="@context", default_factory=dict)
    """The prefixes and terms that the document defines."""
    event_id: Uri | None = field(name="eventID", default=None)
    event_time: Time
    event_time_zone_offset: Offset
    record_time: Time | None = None
    error_declaration: ErrorDeclaration | None = None
    certification_info: str | tuple[Uri, ...] | None = None
    """A plain `str` rather than `Uri`, because msgspec 0.22 corrupts memory at exit if a union with a list has a
    pattern.
    """
    biz_step: Step | None = None
    disposition: Disposition | None = None
    persistent_disposition: PersistentDisposition | None = None
    read_point: EventPlace | None = None
    biz_location: EventPlace | None = None
    biz_transaction_list: tuple[BusinessTransaction, ...] = ()
    source_list: tuple[EventSource, ...] = ()
    destination_list: tuple[EventDestination, ...] = ()
    sensor_element_list: tuple[Mapping[str, Any], ...] = ()


class ObjectEvent(_Event, frozen=True, kw_only=True, tag=True):
    """An event in which objects are created, observed or removed from tracking."""

    action: Action
    epc_list: tuple[Uri, ...] = ()
    quantity_list: tuple[EventQuantity, ...] = ()
    ilmd: Own = field(default_factory=dict)
    """Instance or lot master data, such as the lot number and expiry date."""

    def __post_init__(self) -> None:
        _demand(self.epc_list or self.quantity_list or self.sensor_element_list, "epcList or quantityList")


class AggregationEvent(_Event, frozen=True, kw_only=True, tag=True):
    """An event in which objects are packed into a parent, observed in it, or taken out."""

    action: Action
    parent_id: Uri | None = field(name="parentID", default=None)
    child_epcs: tuple[Uri, ...] = field(name="childEPCs", default=())
    child_quantity_list: tuple[EventQuantity, ...] = ()

    def __post_init__(self) -> None:
        _demand(self.parent_id or self.action == "OBSERVE", "parentID")
        _demand(self.child_epcs or self.child_quantity_list or self.action == "DELETE", "childEPCs")


class AssociationEvent(_Event, frozen=True, kw_only=True, tag=True):
    """An event in which objects, such as sensors, are attached to a parent or detached from it."""

    action: Action
    parent_id: Uri = field(name="parentID")
    child_epcs: tuple[Uri, ...] = field(name="childEPCs", default=())
    child_quantity_list: tuple[EventQuantity, ...] = ()

    def __post_init__(self) -> None:
        _demand(self.child_epcs or self.child_quantity_list or self.action == "DELETE", "childEPCs")


class TransactionEvent(_Event, frozen=True, kw_only=True, tag=True):
    """An event in which objects are linked to a business transaction or unlinked from it."""

    action: Action
    parent_id: Uri | None = field(name="parentID", default=None)
    epc_list: tuple[Uri, ...] = ()
    quantity_list: tuple[EventQuantity, ...] = ()

    def __post_init__(self) -> None:
        _demand(self.biz_transaction_list, "bizTransactionList")
        _demand(self.parent_id or self.epc_list or self.quantity_list or self.action == "DELETE", "epcList")


class TransformationEvent(_Event, frozen=True, kw_only=True, tag=True):
    """An event in which outputs are made from inputs."""

    input_epc_list: tuple[Uri, ...] = field(name="inputEPCList", default=())
    input_quantity_list: tuple[EventQuantity, ...] = ()
    output_epc_list: tuple[Uri, ...] = field(name="outputEPCList", default=())
    output_quantity_list: tuple[EventQuantity, ...] = ()
    transformation_id: Uri | None = field(name="transformationID", default=None)
    ilmd: Own = field(default_factory=dict)

    def __post_init__(self) -> None:
        inputs, outputs = self.input_epc_list or self.input_quantity_list, self.output_epc_list
        _demand(inputs or self.transformation_id, "inputEPCList")
        _demand(outputs or self.output_quantity_list or self.transformation_id, "outputEPCList")


Event: TypeAlias = ObjectEvent | AggregationEvent | AssociationEvent | TransactionEvent | TransformationEvent


FIELD_NAMES = frozenset(
    name
    for kind in (
        *get_args(Event),
        EventPlace,
        EventQuantity,
        BusinessTransaction,
        EventSource,
        EventDestination,
        ErrorDeclaration,
    )
    for name in (*kind.__struct_encode_fields__, "epcisBody", "eventList")
    if name.isalpha()
) | {kind.__name__ for kind in get_args(Event)}
"""The standard's names for event types and their fields."""


def when(event: Event) -> datetime:
    """Return the time of an event."""
    return parse_time(event.event_time)


def named_in(event: Event) -> Iterable[str]:
    """Return the identifiers of all individual objects in an event, the parent first."""
    match event:
        case ObjectEvent():
            return event.epc_list
        case AggregationEvent() | AssociationEvent():
            return (*([event.parent_id] if event.parent_id else ()), *event.child_epcs)
        case TransactionEvent():
            return (*([event.parent_id] if event.parent_id else ()), *event.epc_list)
        case TransformationEvent():
            return (*event.input_epc_list, *event.output_epc_list)


def _demand(found: object, name: str) -> None:
    if not found:
        raise ValueError(f"Object missing required field `{name}`")
