"""Write restrictions as the exceptions of a `ConsentGrant`, for code that knows only that form.

Two kinds of code do. Whatever gives records their handles needs to know only which records are excluded, and by what.
Gateways of release 0.3.0 predict decisions themselves, and act on their predictions while there is no quorum.
"""

from dataclasses import replace

from msgspec import structs

from p2pledger.health.consent import blocks
from p2pledger.health.consent.contracts import Consent, PolicyException
from p2pledger.health.consent.denials import WHOLE_CHART, denials_of
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.primitives.ids import Height

AFTER_EVERY_BLOCK = Height(2**63 - 1)
"""A height that no consent is newer than, so that in protocol version 3 none overrides what has it."""


def with_exclusions(held: PatientConsents) -> list[Consent]:
    """Return an identity's consents, with the parts of each restriction as exceptions. They serve to decide nothing."""
    found = ((one, _restriction(one, held)) for one in held.consents)
    return [_as_exceptions(one, terms.parts) if terms is not None and terms.parts else one for one, terms in found]


def is_beyond_version_three(held: PatientConsents) -> bool:
    """Return whether a program that predicts by protocol version 3 could allow what the chain now denies."""
    return held.enforces_restrictions and any(
        any(_restriction(one, identity) for one in identity.consents) or _has_wider_denials(identity)
        for identity in held.identities
    )


def for_version_three(held: PatientConsents) -> PatientConsents:
    """Return consents from which a gateway of release 0.3.0 predicts no more than the chain allows.

    A restriction for all readers becomes a paper objection, which that release enforces against every basis. For any
    other, it is told that a policy applies. It then has the node judge each request, and shows nothing without it.
    """
    if not is_beyond_version_three(held):
        return held
    needs_node = any(
        _has_wider_denials(identity)
        or any(terms and not _is_for_all(terms) for terms in (_restriction(one, identity) for one in identity.consents))
        for identity in held.identities
    )
    merged = [(height, _as_objections(other)) for height, other in held.merged]
    return replace(_as_objections(held), merged=merged, outage_rule="deny" if needs_node else held.outage_rule)


def for_third_gateway(held: PatientConsents) -> PatientConsents:
    """Return what `for_version_three` does, but also send the gateway to the node if a block may name a group.

    That gateway knows only a reader's personal group. A block with a single name may be about any other.
    """
    unrevoked = (one for identity in held.identities for one in identity.consents if one.revoked is None)
    may_block_group = any(blocks.is_block(one) and len(one.terms.actor_commits) == 1 for one in unrevoked)
    older = for_version_three(held)
    return replace(older, outage_rule="deny") if may_block_group else older


def _restriction(consent: Consent, held: PatientConsents) -> Restrict | None:
    return held.restriction(consent) if consent.revoked is None else None


def _is_for_all(terms: Restrict) -> bool:
    return not terms.readers and terms.condition is None and terms.against == "everything"


def _has_wider_denials(held: PatientConsents) -> bool:
    """Return whether a `ConsentGrant` denies something that version 3 would let another permission open."""
    permitting = {one.terms.consent_id for one in held.consents if one.revoked is None and _permits(one)}
    return any(
        permitting - {one.id}
        and not (one.is_default_only or blocks.is_block(one.source) or _restriction(one.source, held))
        for one in denials_of(held)
    )


def _permits(consent: Consent) -> bool:
    return consent.terms.base == "permit" or bool(consent.terms.exceptions)


def _as_objections(held: PatientConsents) -> PatientConsents:
    consents, paper = [], set(held.paper)
    for consent in held.consents:
        terms = _restriction(consent, held)
        if terms is not None and _is_for_all(terms):
            paper.add(terms.consent_id)
            objection = _as_exceptions(consent, terms.parts or (WHOLE_CHART,))
            consents.append(structs.replace(objection, granted=AFTER_EVERY_BLOCK))
        else:
            consents.append(consent)
    return replace(held, consents=consents, paper=frozenset(paper), details={}, enforces_restrictions=False)


def _as_exceptions(listed: Consent, parts: tuple[ChartPart, ...]) -> Consent:
    """Return a consent that denies these parts. It permits nothing, because no opening matches its actor."""
    exceptions = tuple(PolicyException(**structs.asdict(part)) for part in parts)
    return structs.replace(listed, terms=structs.replace(listed.terms, base="permit", exceptions=exceptions))
