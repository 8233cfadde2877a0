"""Every event type, action, business step and disposition of CBV 2.0 has the meaning that the guide states."""

from itertools import product
from typing import Any

import pytest

from p2pledger.applications.medicines.epcis.documents import event_of
from p2pledger.applications.medicines.epcis.vocabulary import DISPOSITIONS, STEPS
from p2pledger.applications.medicines.meaning import EventMeaning, meaning_of
from p2pledger.health.medicines.stock import UnitStatus
from p2pledger.primitives.errors import InvalidInput
from tests.support.health.medicine_samples import CASE, PACKAGES, event

OBJECTS: dict[str, dict[str, Any]] = {
    "ObjectEvent": {"epcList": PACKAGES},
    "AggregationEvent": {"parentID": CASE, "childEPCs": PACKAGES},
    "AssociationEvent": {"parentID": CASE, "childEPCs": PACKAGES},
    "TransactionEvent": {"epcList": PACKAGES, "bizTransactionList": [{"bizTransaction": "urn:po:1"}]},
}
ACTIONS = ("ADD", "OBSERVE", "DELETE")


def meaning(kind: str, action: str, step: str | None, **fields: Any) -> EventMeaning | None:
    """Return None if the event is refused."""
    try:
        return meaning_of(event_of(event(kind, "other", action=action, **OBJECTS[kind], **fields) | {"bizStep": step}))
    except InvalidInput:
        return None


def test_the_steps_and_dispositions_that_decide_a_fate() -> None:
    by_step = {step: meaning("ObjectEvent", "OBSERVE", step) for step in STEPS.all}
    by_disposition = {one: meaning("ObjectEvent", "OBSERVE", None, disposition=one) for one in DISPOSITIONS.all}
    found: dict[UnitStatus, set[str]] = {}
    for word, meant in (by_step | by_disposition).items():
        if meant is not None and meant.fate is not None:
            found.setdefault(meant.fate, set()).add(word)
    assert found == {
        UnitStatus.DISPENSED: {"dispensing", "retail_selling", "dispensed", "partially_dispensed", "retail_sold"},
        UnitStatus.DESTROYED: {"destroying", "destroyed"},
        UnitStatus.INACTIVE: {"decommissioning", "inactive"},
        UnitStatus.HELD_BACK: {"holding", "sampling", "damaged", "disposed", "expired", "no_pedigree_match"}
        | {"non_conformant", "non_sellable_other", "recalled", "stolen"},
    }


@pytest.mark.parametrize("kind", OBJECTS)
def test_a_destruction_is_followed_or_refused_however_it_is_stated(kind: str) -> None:
    for action, step in product(ACTIONS, [None, "https://acme.example/step", *STEPS.all]):
        meant = meaning(kind, action, step, disposition="destroyed")
        assert meant is None or meant.fate is UnitStatus.DESTROYED, (action, step)
    for action, disposition in product(ACTIONS, DISPOSITIONS.all):
        meant = meaning(kind, action, "destroying", disposition=disposition)
        assert meant is None or meant.fate is UnitStatus.DESTROYED, (action, disposition)


def test_the_action_counts_whatever_the_step() -> None:
    for step in [None, "https://acme.example/step", *STEPS.all]:
        deleted, taken_out, put_in = (
            meaning(kind, action, step)
            for kind, action in (("ObjectEvent", "DELETE"), ("AggregationEvent", "DELETE"), ("AggregationEvent", "ADD"))
        )
        assert deleted is None or deleted.fate in (UnitStatus.DISPENSED, UnitStatus.DESTROYED, UnitStatus.INACTIVE), (
            step
        )
        assert taken_out is None or taken_out.unpacks, step
        assert put_in is None or put_in.packs or put_in.handover == "receiving", step
