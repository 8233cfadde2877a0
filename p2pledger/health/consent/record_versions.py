"""Consents, access requests and erasures in protocol version 2, where naming a record means all of its versions.

These contracts wrap those of protocol version 1. Whichever version of a record an operation names, the wrapped contract
is given the handle of the first version.

Protocol version 2 also distinguishes sensitive labels more finely. Every sensitive record has its custodian's label `R`
(restricted) in addition to the labels for the known reasons. If those are the only reasons, the record carries
`explained(R)` instead of `R`. A permission for the reasons and `explained(R)` then covers that record, but not one that
is also restricted for an unnamed reason. A consent that permits or denies `R` applies to both forms, even if it was
granted under protocol version 1. The same goes for every other label.
"""

from collections.abc import Sequence
from functools import lru_cache

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.contracts import AccessRequest, Consent, ConsentGrant
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.records import erasure, versions
from p2pledger.health.records.erasure import EraseDecision
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView

_LABELS_MAX = 32
"""The most labels that a `PolicyException` can hold."""


@lru_cache(65_536)
def explained(label: Handle) -> Handle:
    """Return the label that replaces `label` on records that have it only as a consequence of their other labels."""
    return tagged_hash(Domain.EXPLAINED_LABEL, label)[:16]


def grant(operation: ConsentGrant, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentGrant`, after replacing each record handle with the handle of the record's first version."""
    return consent_contracts.grant(by_first(operation, state), call, state)


def by_first(terms: ConsentGrant, state: StateView) -> ConsentGrant:
    """Return the consent with each record handle replaced by the handle of the record's first version."""
    if not (terms.records or terms.exceptions):
        return terms
    exceptions = tuple(replace(one, records=versions.by_first(one.records, state)) for one in terms.exceptions)
    return replace(terms, records=versions.by_first(terms.records, state), exceptions=exceptions)


def request_access(operation: AccessRequest, call: Call, state: StateView) -> Outcome:
    """Execute `AccessRequest`, after replacing each record handle with the handle of the record's first version."""
    access_contracts.require_decidable(operation, call, state)
    named = operation
    if operation.records:
        named = replace(operation, records=versions.by_first(operation.records, state))
    decision = evaluate(named, call.author, call.time_ms, state, call.cosigners)
    return access_contracts.decision_outcome(named, decision, call, state)


def evaluate(
    request: AccessRequest, author: AccountKey, time_ms: int, state: StateView, cosigners: Sequence[AccountKey] = ()
) -> Decision:
    """Decide a request like `access_contracts.evaluate`, but let a consent's labels cover their implied forms too.

    A record carries a label's implied form (see `explained`) if it has that label only because of its other labels.
    This makes no difference under protocol version 1, where no request has implied labels.
    """
    return access_contracts.evaluate(request, author, time_ms, _with_explained_labels(request, state), cosigners)


def _with_explained_labels(request: AccessRequest, state: StateView) -> StateView:
    """Return a view of the state in which the consents explicitly list the explained labels that they cover."""
    if not request.labels:
        return state
    told = [(held, meaning(held, request.labels)) for held in access_contracts.consents_for(request, state)]
    changed = {
        state_keys.consent(request.pid, one.terms.consent_id): encode(one) for held, one in told if one is not held
    }
    if not changed:
        return state
    view = Overlay(state)
    view.apply(changed)
    return view


def meaning(held: Consent, asked: Sequence[Handle]) -> Consent:
    """Return the consent with each list of labels replaced by the requested labels (`asked`) that the list covers.

    The consent is returned unchanged unless it covers the implied form (see `explained`) of a label in `asked`.
    """
    terms = held.terms
    named = [label for labels in (terms.labels, *(one.labels for one in terms.exceptions)) for label in labels or ()]
    if {*map(explained, named)}.isdisjoint(asked):
        return held
    exceptions = tuple(replace(one, labels=_covered_labels(one.labels, asked)) for one in terms.exceptions)
    return replace(held, terms=replace(terms, labels=_covered_labels(terms.labels, asked), exceptions=exceptions))


def _covered_labels(named: Sequence[Handle] | None, asked: Sequence[Handle]) -> tuple[Handle, ...] | None:
    """Return the requested labels that `named` covers, up to the number that an exception can hold.

    Truncating is safe: a denial still matches, and a permission no longer covers the request.
    """
    if named is None:
        return None
    meant = {*named, *map(explained, named)}
    return tuple(label for label in asked if label in meant)[:_LABELS_MAX]


def decide(operation: EraseDecision, call: Call, state: StateView) -> Outcome:
    """Execute `EraseDecision`, and mark every version of the erased records as erased."""
    outcome = erasure.decide(operation, call, state)
    return replace(outcome, writes={**outcome.writes, **versions.erased(operation.parts, state)})


CONTRACTS: Contracts = {
    ConsentGrant: grant,
    AccessRequest: request_access,
    EraseDecision: decide,
}
