"""Recognise a visit that is filed again under a new id, so that it keeps the protection of the stored one.

An admission system corrects a visit by cancelling it and sending it anew, in either order. Only its number stays.
A late message can also file a visit again under a number that has been corrected since.

A visit in a merged chart passes on only its labels. What that identity hides is withheld when it is read, during the
merge and after a separation (`belonging.with_refiled_visits`).
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from p2pledger.health.fhir.code_tables import codings
from p2pledger.health.fhir.inheritance import identifiers_of
from p2pledger.health.fhir.kept_marks import transfer_marks, without_marks
from p2pledger.health.fhir.kept_protection import is_cancelled_visit, keep_in_doubt, keep_security_labels
from p2pledger.health.fhir.resources import listed
from p2pledger.health.fhir.sensitivity import marks
from p2pledger.health.fhir.spans import Resource


def visit_numbers(resource: Resource) -> set[str]:
    """Return an Encounter's present and former identifiers. Account numbers span visits, and are left out."""
    if resource["resourceType"] != "Encounter":
        return set()
    found = listed(resource, "identifier")
    own = [one for one in found if all(code != "AN" for _, code in codings(listed(one, "type")))]
    return {*identifiers_of({"identifier": own})}


def may_replace(new: Resource, stored: Resource) -> bool:
    """Return whether a new visit may stand for a stored one. A stay and its wards share a number, and do not."""
    is_part = bool(new.get("partOf") or stored.get("partOf")) and not is_cancelled_visit(stored)
    return not is_part and not visit_numbers(new).isdisjoint(visit_numbers(stored))


def keep_protection(new: dict[str, Any], replaced: Sequence[Resource], hidden: Iterable[Resource]) -> None:
    """Give a new visit the protection of those that it `may_replace`, some of which the patient has `hidden`.

    A number that an unprotected visit still has is that of a series, and says nothing. Raises InvalidInput.
    """
    numbers = visit_numbers(new)
    holders = [one for one in replaced if not is_cancelled_visit(one) and numbers & visit_numbers(without_marks(one))]

    def protected(has_protection: Callable[[Resource], object]) -> list[Resource]:
        return [*filter(has_protection, replaced)] if all(map(has_protection, holders)) else []

    for stored in protected(lambda one: marks({"meta": one.get("meta")}) or transfer_marks(one)):
        keep_security_labels(stored, new)
    if protected([*hidden].__contains__):
        keep_in_doubt(new)
