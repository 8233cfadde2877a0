"""Consents, requests and erasures under rules 2: what they say of a record they say of all its versions.

The contracts are those of rules 1; whichever version somebody names, they are told the handle of the first one.

Sensitive labels are told apart more finely. Each sensitive record has its custodian's label `R`, beside the reasons
that are known. Where those are all the reasons there are, `explained(R)` stands in its place: a permission for the
reasons and `explained(R)` opens it, and no record that is restricted for a further, unnamed one. Who permits or denies
`R` means both, also in consents that are older than these rules. So it is with every label.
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
"""As many as an exception holds."""


@lru_cache(65_536)
def explained(label: Handle) -> Handle:
    """The label in the place of `label` on records that have it only because of their other labels."""
    return tagged_hash(Domain.EXPLAINED_LABEL, label)[:16]


def grant(operation: ConsentGrant, call: Call, state: StateView) -> Outcome:
    """Enter a consent; refused as `consent.grant` says."""
    return consent_contracts.grant(by_first(operation, state), call, state)


def by_first(terms: ConsentGrant, state: StateView) -> ConsentGrant:
    """The same consent, with the first version of each record that it names."""
    exceptions = tuple(replace(one, records=versions.by_first(one.records, state)) for one in terms.exceptions)
    return replace(terms, records=versions.by_first(terms.records, state), exceptions=exceptions)


def request_access(operation: AccessRequest, call: Call, state: StateView) -> Outcome:
    """Decide on a request and write it down; refused as `access.request_access` says."""
    access_contracts.require_askable(operation, call, state)
    named = operation
    if operation.records:
        named = replace(operation, records=versions.by_first(operation.records, state))
    decision = evaluate(named, call.author, call.time_ms, state, call.cosigners)
    return access_contracts.written_down(named, decision, call, state)


def evaluate(
    request: AccessRequest, author: AccountKey, time_ms: int, state: StateView, cosigners: Sequence[AccountKey] = ()
) -> Decision:
    """As `access.evaluate`, by consents that mean explained labels as well. Under rules 1 nobody asks for any."""
    return access_contracts.evaluate(request, author, time_ms, _with_meaning(request, state), cosigners)


def _with_meaning(request: AccessRequest, state: StateView) -> StateView:
    """The state as if each consent named all labels that it means."""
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
    """The consent with those of the asked labels that it means, where explained ones are among them."""
    terms = held.terms
    named = [label for labels in (terms.labels, *(one.labels for one in terms.exceptions)) for label in labels or ()]
    if {*map(explained, named)}.isdisjoint(asked):
        return held
    exceptions = tuple(replace(one, labels=_meant(one.labels, asked)) for one in terms.exceptions)
    return replace(held, terms=replace(terms, labels=_meant(terms.labels, asked), exceptions=exceptions))


def _meant(named: Sequence[Handle] | None, asked: Sequence[Handle]) -> tuple[Handle, ...] | None:
    """Of more than an exception holds, the first are enough for a denial, and a permission is none."""
    if named is None:
        return None
    meant = {*named, *map(explained, named)}
    return tuple(label for label in asked if label in meant)[:_LABELS_MAX]


def decide(operation: EraseDecision, call: Call, state: StateView) -> Outcome:
    """Decide on an erasure; refused as `erasure.decide` says, and with E_TOO_LARGE for too many versions."""
    outcome = erasure.decide(operation, call, state)
    return replace(outcome, writes={**outcome.writes, **versions.erased(operation.parts, state)})


CONTRACTS: Contracts = {
    ConsentGrant: grant,
    AccessRequest: request_access,
    EraseDecision: decide,
}
