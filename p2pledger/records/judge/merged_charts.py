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
from p2pledger.health.consent.rule import ConsentRule


def closing_denials(held: PatientConsents) -> list[Denial]:
    """Return those of one identity's denials that close ordinary records which it has not named, in a merged chart."""
    own = (one for one in denials_of(replace(held, merged=[])) if one.labels is None and not one.is_default_only)
    return [one for one in own if _is_widened(one)]


def is_closed_by_merge(query: ReachQuery) -> bool:
    """Return whether a reader would see more of a chart without those denials. This depends on no record."""
    closing = _closing_ids(query.rule.held)
    if not closing or query.purpose == "BTG":
        return False
    without = structs.replace(query, rule=without_closing(query.rule))
    return not closing.isdisjoint(query.normal().limited_by) and without.normal().extent != "none"


def without_closing(rule: ConsentRule) -> ConsentRule:
    """Return the rule for ordinary records without those denials. It explains a refusal, and must permit nothing."""
    closing = _closing_ids(rule.held)
    # The same consent may also exclude a reader or a period, and then she has chosen that.
    stated = (one for _, other in rule.held.merged for one in denials_of(replace(other, merged=[])))
    chosen = (one for one in stated if one.id in closing and one.labels is None and not _is_widened(one))
    return replace(rule, denials=[*(one for one in rule.denials if one.id not in closing), *chosen])


def _closing_ids(held: PatientConsents) -> set[bytes]:
    return {one.id for _, other in held.merged for one in closing_denials(other)}


def _is_widened(denial: Denial) -> bool:
    return _has_handles(denial.part) or _has_handles(denial.within)


def _has_handles(scope: Scope) -> bool:
    return bool(scope.compartments or scope.classes or scope.records or scope.authors or scope.encounters)
