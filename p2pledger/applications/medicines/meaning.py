"""Decide what an EPCIS event means for the ledger, from its type, action, business step and dispositions.

The ledger cannot undo most operations, so an event whose fields contradict each other is refused rather than guessed
at. `capture` turns a meaning into operations on the packages and packs that the event names.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

from p2pledger.applications.medicines.epcis.context import expanded, prefixes_of
from p2pledger.applications.medicines.epcis.events import (
    AggregationEvent,
    AssociationEvent,
    Event,
    ObjectEvent,
    TransactionEvent,
    TransformationEvent,
)
from p2pledger.applications.medicines.epcis.vocabulary import DISPOSITIONS, STEPS, Vocabulary
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.primitives.errors import InvalidInput

Handover: TypeAlias = Literal["shipping", "void_shipping", "receiving"]
_HANDOVERS: Mapping[str | None, Handover] = {
    "shipping": "shipping",
    "void_shipping": "void_shipping",
    "receiving": "receiving",
}
_ENDING_STEPS: Mapping[str | None, UnitStatus] = {
    "dispensing": UnitStatus.DISPENSED,
    "retail_selling": UnitStatus.DISPENSED,
    "destroying": UnitStatus.DESTROYED,
    "decommissioning": UnitStatus.INACTIVE,
}
_ENDING_DISPOSITIONS = {
    "dispensed": UnitStatus.DISPENSED,
    "partially_dispensed": UnitStatus.DISPENSED,
    "retail_sold": UnitStatus.DISPENSED,
    "destroyed": UnitStatus.DESTROYED,
    "inactive": UnitStatus.INACTIVE,
}
_HOLDING_STEPS = {"holding", "sampling"}
_UNFIT = {"damaged", "disposed", "expired", "no_pedigree_match", "non_conformant", "non_sellable_other"}
_UNFIT |= {"recalled", "stolen"}
"""The dispositions of packages that still exist, but must not reach a patient."""
_FIT = {"active", "available", "sellable_accessible", "sellable_not_accessible"}
_IN_CBV = re.compile(r"cbv:|urn:epcglobal:cbv:|https?://(?:ref|ns)\.gs1\.org/cbv/", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class EventMeaning:
    """The changes that an EPCIS event asks of the ledger. The defaults mean no change, as for a sensor report."""

    commissions: bool = False
    packs: bool = False
    unpacks: bool = False
    handover: Handover | None = None
    fate: UnitStatus | None = None
    """The new status of the packages, including those inside the packs that the event names."""
    dispositions: frozenset[str] = frozenset()

    @property
    def changes_ledger(self) -> bool:
        """Whether the EPCIS event asks for any change on the ledger."""
        return self.commissions or self.packs or self.unpacks or self.handover is not None or self.fate is not None


def meaning_of(event: Event) -> EventMeaning:
    """Return the changes that an EPCIS event asks of the ledger, ignoring any error declaration.

    Raises InvalidInput if the event's fields contradict each other.
    """
    step, dispositions = _word(event.biz_step, STEPS, event), _dispositions(event)
    action = None if isinstance(event, TransformationEvent) else event.action
    handover, fate = _HANDOVERS.get(step), _fate(event, step, dispositions)
    is_ended = fate not in (None, UnitStatus.HELD_BACK)
    commissions = packs = unpacks = False
    match event:
        case ObjectEvent():
            commissions = action == "ADD" and (step in (None, "commissioning", "repackaging") or bool(event.ilmd))
            is_consistent = not (
                (step == "commissioning" and action != "ADD")
                or (is_ended and action == "ADD")
                or (is_ended and step in ("packing", "unpacking"))
            )
        case AggregationEvent():
            packs = (action == "ADD" and step != "receiving") or (action == "OBSERVE" and step == "packing")
            unpacks = action == "DELETE"
            is_consistent = not (
                (step == "packing" and unpacks)
                or (step == "unpacking" and not unpacks)
                or (step == "shipping" and unpacks)
            )
        case TransformationEvent():
            commissions, is_consistent = True, handover is None and not is_ended
        case TransactionEvent():
            # DELETE only detaches the objects from an order, as when a shipment is voided.
            is_detached = action == "DELETE" and (handover in ("shipping", "receiving") or step in _ENDING_STEPS)
            is_consistent = not is_detached and step != "commissioning"
        case AssociationEvent():
            is_consistent = handover is None and fate is None
    if not is_consistent or (is_ended and handover in ("shipping", "void_shipping")):
        said = ", ".join(filter(None, (type(event).__name__, action, step, *sorted(dispositions))))
        raise InvalidInput(f"the ledger cannot follow this combination: {said}. Send a separate event for each step")
    return EventMeaning(commissions, packs, unpacks, handover, fate, dispositions)


def ends_tracking(event: Event) -> bool:
    """Return whether an event dispenses, destroys or decommissions what it names."""
    try:
        return meaning_of(event).fate not in (None, UnitStatus.HELD_BACK)
    except InvalidInput:  # It was stored without being carried out.
        return event.biz_step in _ENDING_STEPS


def _fate(event: Event, step: str | None, dispositions: frozenset[str]) -> UnitStatus | None:
    ends = {_ENDING_DISPOSITIONS[one] for one in dispositions if one in _ENDING_DISPOSITIONS}
    if step in _ENDING_STEPS:
        ends.add(_ENDING_STEPS[step])
    if isinstance(event, ObjectEvent) and event.action == "DELETE":  # EPCIS: the objects no longer exist.
        ends.add(UnitStatus.INACTIVE)
    if len(ends) > 1:
        ends.discard(UnitStatus.INACTIVE)  # The other end says more.
    if len(ends) > 1 or (ends and dispositions & _FIT) or (UnitStatus.DISPENSED in ends and dispositions & _UNFIT):
        raise InvalidInput(f"the disposition {' and '.join(sorted(dispositions))} contradicts the rest of the event")
    if ends:
        return ends.pop()
    is_held = dispositions & _UNFIT or (step in _HOLDING_STEPS and not dispositions & _FIT)
    return UnitStatus.HELD_BACK if is_held else None


def _dispositions(event: Event) -> frozenset[str]:
    lasting = () if event.persistent_disposition is None else event.persistent_disposition.set
    return frozenset(filter(None, (_word(one, DISPOSITIONS, event) for one in (event.disposition, *lasting))))


def _word(text: str | None, vocabulary: Vocabulary, event: Event) -> str | None:
    """Return a CBV term in its short form, or a company's own URI in full. Refuse a misspelt CBV term."""
    if text is None or text in vocabulary.all:
        return text
    word = vocabulary.bare(expanded(text, prefixes_of(event.context)).replace("//ns.gs1.org/", "//ref.gs1.org/"))
    if _IN_CBV.match(word):
        raise InvalidInput(
            f"{text[:100]!r} is in the namespace of the Core Business Vocabulary, but is not one of its terms"
        )
    return word
