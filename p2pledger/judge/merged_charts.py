"""Tell when a merge closes a chart.

Handles differ between a patient's identities. The chain therefore applies her restriction of one visit, record, author
or class to the whole of each merged chart (`health/consent/denials.py`), which is more than she has named.
"""

from dataclasses import replace

from msgspec import structs

from p2pledger.health.consent.denials import Denial, denials_of
from p2pledger.health.consent.evaluator import Scope
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.reach import ReachQuery


def closing_denials(held: PatientConsents) -> list[Denial]:
    """Return those of one identity's denials that close ordinary records which it has not named, in a merged chart."""
    own = (one for one in denials_of(replace(held, merged=[])) if one.labels is None and not one.is_default_only)
    return [one for one in own if _has_handles(one.part) or _has_handles(one.within)]


def is_closed_by_merge(query: ReachQuery) -> bool:
    """Return whether a reader would see more of a chart without those denials. This depends on no record."""
    held = query.rule.held
    closing = {one.id for _, other in held.merged for one in closing_denials(other)}
    if not closing or query.purpose == "BTG":
        return False
    # The same consent may also shut this reader out altogether, and then she has chosen that.
    chosen = (x for _, other in held.merged for x in denials_of(replace(other, merged=[])) if x.is_total)
    others = [*(one for one in query.rule.denials if one.id not in closing), *(x for x in chosen if x.id in closing)]
    without = structs.replace(query, rule=replace(query.rule, denials=others))
    return not closing.isdisjoint(query.normal().limited_by) and without.normal().extent != "none"


def _has_handles(scope: Scope) -> bool:
    return bool(scope.compartments or scope.classes or scope.records or scope.authors or scope.encounters)
