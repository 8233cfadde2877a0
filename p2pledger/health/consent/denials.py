"""Collect everything that a patient has forbidden, in one form that `rule` can test a request against.

A restriction says it outright. A `ConsentGrant` can both permit and deny, so its denying parts are read out of it:

- A block or an objection denies what it describes, and so does each exception of a permitting consent.
- A denying base with permitting exceptions is also the form of "normal records for all, psychiatry for one doctor". It
  therefore only turns the default policy off, unless it is on paper or under a merged identity.
- A consent for all readers that is limited to some records turns the default policy off for its purposes, as in IHE
  PCF. So does a condition on the whole chart, for the readers whom the consent names.
- A consent for all readers from before protocol version 4 has replaced the default policy for good, even if it has
  ended. It keeps that meaning until the patient restores the default.

Handles differ between identities, so a merged identity's denials are widened to all records of their months, or to all
sensitive records.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from p2pledger.health.consent import blocks, evaluator
from p2pledger.health.consent.contracts import AccessRequest, Consent, ConsentGrant, ConsentRevoke
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.record_versions import explained
from p2pledger.health.consent.restrictions import (
    RESTRICTION_MARK,
    ChartPart,
    NamedReader,
    PermissionDetail,
    RestrictionDetail,
    only_denies,
)
from p2pledger.health.policies.conditions import used_up
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Bytes32

WHOLE_CHART = ChartPart()


@dataclass(frozen=True, slots=True)
class Denial:
    """One thing that a patient has forbidden."""

    source: Consent
    """The restriction or other consent that says so. The denial holds while that is in force."""
    readers: tuple[Sequence[Bytes32], ...] = ()
    """Lists of actors, each of which must include the reader. An empty list includes everybody."""
    purposes: tuple[Sequence[Purpose], ...] = ()
    """Lists of purposes, each of which must cover the request's."""
    part: evaluator.Scope = WHOLE_CHART
    within: evaluator.Scope = WHOLE_CHART
    """The scope of the consent whose exception this is."""
    labels: frozenset[bytes] | Literal["any"] | None = None
    """If given, it denies only records with one of these sensitive labels."""
    is_default_only: bool = False
    is_permanent: bool = False
    """Whether it holds even after its source has ended."""
    is_conditional: bool = False
    """Whether it denies only what the source's condition refuses."""
    unless: Sequence[Consent] = ()
    """It does not apply to a request that one of these consents permits."""
    is_paper: bool = False
    is_merged: bool = False

    @property
    def id(self) -> bytes:
        return self.source.terms.consent_id

    @property
    def decision(self) -> evaluator.Decision:
        """The decision on a request that it denies."""
        return evaluator.Decision(Code.E_OBJECTION, "paper" if self.is_paper else "consent", self.id)

    @property
    def is_total(self) -> bool:
        """Whether it is about the whole chart."""
        return self.labels is None and is_whole(self.part) and is_whole(self.within)

    def holds_at(self, time_ms: int) -> bool:
        """Return whether it is in force at this block time."""
        return self.is_permanent or self.source.is_in_force(time_ms)

    def is_for(self, names: frozenset[Bytes32], purpose: Purpose) -> bool:
        """Return whether it is about this purpose, and a reader who has these commitments."""
        is_named = all(not some or not names.isdisjoint(some) for some in self.readers)
        return is_named and all(evaluator.serves(some, purpose) for some in self.purposes)

    def touches(self, request: AccessRequest) -> bool:
        """Return whether any requested record could be among those that it denies."""
        if self.labels is not None and not request.labels:
            return False
        if isinstance(self.labels, frozenset) and self.labels.isdisjoint(request.labels):
            return False
        return evaluator.overlaps(self.part, self.within, request)

    def contains(self, request: AccessRequest) -> bool:
        """Return whether all requested records are among those that it denies, ignoring labels."""
        return evaluator.contains(self.part, request) and evaluator.contains(self.within, request)


def is_whole(scope: evaluator.Scope) -> bool:
    """Return whether a scope covers every record, whatever it says about labels."""
    is_limited = scope.compartments is not None or scope.classes is not None or scope.months is not None
    return not (is_limited or scope.records or scope.authors or scope.encounters)


def denials_of(held: PatientConsents) -> list[Denial]:
    """Return what the patient has forbidden under any of her identities, apart from what she has revoked."""
    merged = (_widened(one) for _, other in held.merged for one in _of_identity(other, is_merged=True))
    return [*_of_identity(held, is_merged=False), *merged]


def replaces_default_for_good(consent: Consent, held: PatientConsents) -> bool:
    """Return whether this is a consent for all readers that has kept its meaning from before protocol version 4."""
    terms = consent.terms
    return not terms.actor_commits and terms.consent_id not in held.details and consent in held.candidates


def could_widen(revocation: ConsentRevoke, held: PatientConsents) -> bool:
    """Return whether revoking one of this identity's consents would end a denial, or a limit on breaking the glass."""
    consent = next(one for one in held.consents if one.terms.consent_id == revocation.consent_id)
    is_annulled = revocation.reason == "error" and held.is_paper(consent)  # It then counts as never recorded.
    own = (one for one in denials_of(held) if one.id == revocation.consent_id)
    return consent.terms.btg != "policy" or any(is_annulled or not one.is_permanent for one in own)


def _of_identity(held: PatientConsents, *, is_merged: bool) -> Iterator[Denial]:
    for consent in held.consents:
        detail = held.details.get(consent.terms.consent_id)
        if isinstance(detail, PermissionDetail) or _only_permits(consent.terms, held):
            continue
        denial = Denial(consent, is_paper=held.is_paper(consent), is_merged=is_merged)
        if consent.revoked is None:
            yield from _stated(denial, detail) if isinstance(detail, RestrictionDetail) else _implied(denial, held)
        if replaces_default_for_good(consent, held):
            yield replace(_default_off(denial, held), is_permanent=True)


def _only_permits(terms: ConsentGrant, held: PatientConsents) -> bool:
    return is_simple(terms) and terms.consent_id not in held.conditional


def is_simple(terms: ConsentGrant) -> bool:
    """Recognise the usual consent, which names its readers and has no exceptions.

    Unless it has a condition, it denies nothing, and so matters only to the requests that rely on it.
    """
    return terms.base == "permit" and not terms.exceptions and bool(terms.actor_commits)


def _stated(denial: Denial, detail: RestrictionDetail) -> Iterator[Denial]:
    """Yield a denial for each part of a restriction. One that is used up stands for one whose condition has failed."""
    terms = detail.terms
    named = [*terms.readers, *(NamedReader("group", one) for one in detail.groups)]
    denial = replace(
        denial,
        readers=([blocks.public_commit(one.kind, one.handle) for one in named],),
        purposes=(terms.purposes,),
        is_default_only=terms.against == "default",
        is_conditional=terms.condition is not None and not denial.source.uses,
    )
    for part in terms.parts or (WHOLE_CHART,):
        yield replace(denial, part=part, labels=_with_implied(part.labels))


def _implied(denial: Denial, held: PatientConsents) -> Iterator[Denial]:
    """Yield what a `ConsentGrant` denies while it is in force. The module docstring has the rules."""
    terms = denial.source.terms
    if terms.actor_commits == (RESTRICTION_MARK,):  # Without its detail, a restriction could be about anything.
        yield replace(denial, purposes=(terms.purposes,))
        return
    if blocks.is_block(denial.source):
        yield replace(denial, readers=(terms.actor_commits,))
        return
    named = replace(denial, readers=(terms.actor_commits,), purposes=(terms.purposes,))
    # Up to version 3, a paper form or a merged identity's consent denied its exceptions to every reader.
    is_strict = denial.is_paper or denial.is_merged
    if only_denies(denial.source):
        yield replace(named, part=terms, labels=None if is_strict else _with_implied(terms.labels or None))
        return
    if terms.base == "deny" and is_strict:
        unless = used_up([denial.source], held.conditional if denial.is_merged else ())
        yield replace(named, part=terms, unless=unless)
    for one in terms.exceptions if terms.base == "permit" else ():
        readers = (one.actor_commits,) if is_strict else (terms.actor_commits, one.actor_commits)
        purposes, labels = (terms.purposes, one.purposes), _with_implied(one.labels)
        yield replace(denial, readers=readers, purposes=purposes, part=one, within=terms, labels=labels)
    is_limited = not terms.actor_commits and not is_whole(terms)
    if terms.base == "deny" or is_limited or (terms.consent_id in held.conditional and is_whole(terms)):
        yield _default_off(named, held)


def _default_off(denial: Denial, held: PatientConsents) -> Denial:
    """Turn the default policy off, except where a consent for all readers shows that the patient does not mind.

    That matters where such a consent cannot be the basis itself: under a merged identity, or on paper for another
    organisation's staff. A paper form cannot speak against what she has signed.
    """
    speaking = (one for one in held.candidates if denial.is_paper or not held.is_paper(one))
    for_all = (one for one in speaking if not one.terms.actor_commits and not only_denies(one))
    return replace(denial, is_default_only=True, unless=used_up(for_all, held.conditional))


def _with_implied(labels: Sequence[bytes] | None) -> frozenset[bytes] | None:
    return None if labels is None else frozenset({*labels, *map(explained, labels)})


def _widened(denial: Denial) -> Denial:
    part, within = ChartPart(months=denial.part.months), ChartPart(months=denial.within.months)
    return replace(denial, part=part, within=within, labels=None if denial.labels is None else "any")
