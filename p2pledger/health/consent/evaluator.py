"""Evaluate an access request against one consent (`judge`), and against all of them up to protocol version 3.

`rule` builds version 4's decision from the same parts. `decide` is a pure function of the request, the reader's
verified attributes, the patient's consents, the chain's default policy, block time, and whether the patient has died.
The tests compare it with an independent, set-based evaluator.

- If the request names a consent, only that consent is evaluated. If there are several reasons to deny, the first of
  these is reported: revoked, expired, not yet valid, actor, purpose, scope, label, uses. A consent that does not exist
  or belongs to another patient gives E_NO_CONSENT.
- Otherwise the candidates are all of the patient's consents that apply to this actor. A matching deny exception in a
  consent that is in force wins; next, any consent that permits; failing that, the first reason to deny is reported.
  Ended consents remain candidates, so that revoking or shortening a consent never exposes the patient to a more
  permissive default policy (invariant I-7).
- If there are no candidates, the chain's default policy decides. It is one of the four in IHE PCF. `basic-normal`
  permits treatment for clinical roles and `all-normal` permits every purpose, in both cases only for requests without
  sensitive labels. After the patient's death these two permit only HDECD. `break-glass-only` and `deny` permit nothing.
- An attribute that the request omits could have any value. For example, if a request names no author, a consent limited
  to certain authors does not cover it, and a deny exception for one author does.
- Breaking the glass depends neither on a consent's purposes nor on the default policy. A member of a break-glass group
  may do it with a reason and a colleague's signature, unless a consent in force forbids it or reserves it for other
  actors. PCF's `deny` policy would refuse it when there is no consent on file; we deliberately put the emergency first.
"""

from collections.abc import Iterator, Sequence
from itertools import product
from typing import Literal, Protocol

from p2pledger.health.consent.contracts import (
    AccessRequest,
    ActorOpening,
    Consent,
    ConsentGrant,
    PolicyException,
    actor_commit,
    role_handle,
)
from p2pledger.health.consent.purposes import Purpose, covers
from p2pledger.health.vocabulary import BasisKind, Handle, Months, Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Bytes32

DefaultPolicy = Literal["deny", "basic-normal", "all-normal", "break-glass-only"]
CLINICAL_ROLES: frozenset[Role] = frozenset({"physician", "nurse", "pharmacist", "paramedic", "therapist"})
_ZERO = bytes(32)


class Reader(Value, frozen=True):
    """The reader's attributes, as verified against the directory at block time."""

    did: bytes
    organisation: bytes
    roles: tuple[Role, ...]
    groups: tuple[Handle, ...]
    may_break_glass: bool
    has_second_factor: bool = False
    """Whether a colleague or the reader's organisation has cosigned the request."""


class EvaluationContext(Value, frozen=True):
    """The circumstances in which a request is evaluated."""

    default_policy: DefaultPolicy
    time_ms: int
    """The block time at which the request is evaluated."""
    is_deceased: bool = False


class Decision(Value, frozen=True):
    """The result of an evaluation. The code OK means allowed; any other code is the reason for the denial."""

    code: Code
    basis: BasisKind
    consent_id: bytes | None = None
    conditions: tuple[bytes, ...] = ()
    """The restrictions whose conditions must still agree to an allowed request."""


class Scope(Protocol):
    """The fields, common to consents and their exceptions, that select part of a patient's chart."""

    @property
    def compartments(self) -> tuple[Handle, ...] | None: ...
    @property
    def classes(self) -> tuple[Handle, ...] | None: ...
    @property
    def months(self) -> Months | None: ...
    @property
    def records(self) -> tuple[Handle, ...]: ...
    @property
    def authors(self) -> tuple[Handle, ...]: ...
    @property
    def encounters(self) -> tuple[Handle, ...]: ...


def decide(request: AccessRequest, reader: Reader, consents: Sequence[Consent], setting: EvaluationContext) -> Decision:
    """Decide a request from the patient's consents. The module docstring has the rules."""
    own = [consent for consent in consents if consent.terms.pid == request.pid]
    actor = presented_actor(request.actor_opening, reader)
    if request.purpose == "BTG":
        return _break_glass(request, reader, actor, own, setting)
    if request.basis is not None:
        return _by_name(request, actor, own, setting.time_ms)
    candidates = [consent for consent in own if is_named(consent.terms.actor_commits, actor)]
    if not candidates:
        return by_default(request, reader, setting)
    return _by_candidates(request, actor, candidates, setting.time_ms)


def _by_name(request: AccessRequest, actor: Bytes32 | None, own: Sequence[Consent], time_ms: int) -> Decision:
    for consent in own:
        if consent.terms.consent_id == request.basis:
            return Decision(judge(consent, request, actor, time_ms), "consent", request.basis)
    return Decision(Code.E_NO_CONSENT, "none")


def _by_candidates(
    request: AccessRequest, actor: Bytes32 | None, candidates: Sequence[Consent], time_ms: int
) -> Decision:
    denials = [
        (denial, consent.terms.consent_id)
        for consent in candidates
        if (denial := _denial(consent, request, actor, time_ms)) is not None
    ]
    verdicts = denials or [
        (judge(consent, request, actor, time_ms), consent.terms.consent_id) for consent in candidates
    ]
    code, consent_id = min(verdicts)  # OK is 0 and codes are in order of precedence; ties go to the lowest id.
    return Decision(code, "consent", consent_id)


def by_default(request: AccessRequest, reader: Reader, setting: EvaluationContext) -> Decision:
    """Decide a request by the chain's default policy alone."""
    policy, asked = setting.default_policy, request.purpose
    is_normal = not request.labels
    is_clinical = not CLINICAL_ROLES.isdisjoint(reader.roles)
    if setting.is_deceased:
        is_basic = is_all = covers("HDECD", asked)
    else:
        is_basic, is_all = covers("TREAT", asked), True
    permits = (policy == "all-normal" and is_all) or (policy == "basic-normal" and is_basic and is_clinical)
    if is_normal and permits:
        return Decision(Code.OK, "policy")
    return Decision(Code.E_NO_CONSENT, "none")


def _break_glass(
    request: AccessRequest, reader: Reader, actor: Bytes32 | None, own: Sequence[Consent], setting: EvaluationContext
) -> Decision:
    """Decide an emergency request. The alert and the review are handled in `access/break_glass.py`."""
    if setting.is_deceased:
        return Decision(Code.E_DECEASED, "none")
    said = [consent.terms for consent in own if consent.is_in_force(setting.time_ms)]
    named = [commit for terms in said if terms.btg == "named" for commit in terms.btg_commits]
    is_allowed = (
        reader.may_break_glass
        and request.reason_commit is not None
        and request.reason_commit != _ZERO
        and request.n_records <= limits.BREAK_GLASS_RECORDS_MAX
        and not any(terms.btg == "never" for terms in said)
        and is_named(named, actor)
    )
    if not is_allowed:
        return Decision(Code.E_BTG_FORBIDDEN, "none")
    if not reader.has_second_factor:
        return Decision(Code.E_COSIGNERS, "none")
    return Decision(Code.OK, "btg")


def judge(consent: Consent, request: AccessRequest, actor: Bytes32 | None, time_ms: int) -> Code:
    """Evaluate an access request against one consent. Return OK, or the denial code with the highest precedence."""
    terms = consent.terms
    if consent.revoked is not None:
        return Code.E_REVOKED
    if time_ms >= terms.valid_to_ms:
        return Code.E_EXPIRED
    if time_ms < terms.valid_from_ms:
        return Code.E_NOT_YET
    if not is_named(terms.actor_commits, actor):
        return Code.E_ACTOR
    if not serves(terms.purposes, request.purpose):
        return Code.E_PURPOSE
    if not contains(terms, request):
        return Code.E_SCOPE
    refusal = _refusal(terms, request, actor)
    if refusal is not None:
        return refusal
    if terms.max_uses and consent.uses >= terms.max_uses:
        return Code.E_USES
    return Code.OK


def presented_actor(opening: ActorOpening | None, reader: Reader) -> Bytes32 | None:
    """Return the commitment by which a consent would name the person, role or group that the reader asks as.

    Return None if the request claims no such actor, or if the reader is not really that actor.
    """
    if opening is None:
        return None
    match opening.kind:
        case "person":
            is_true = opening.handle == reader.did
        case "organisation":
            is_true = opening.handle == reader.organisation
        case "role":
            is_true = any(opening.handle == role_handle(role) for role in reader.roles)
        case "group":
            is_true = opening.handle in reader.groups
    return actor_commit(opening) if is_true else None


def is_named(commits: Sequence[Bytes32], actor: Bytes32 | None) -> bool:
    """Return whether a list of actors includes this one. An empty list includes everybody."""
    return not commits or actor in commits


def serves(granted: Sequence[Purpose], asked: Purpose) -> bool:
    """Return whether a list of purposes covers this one. An empty list covers all."""
    return not granted or asked in granted or any(covers(purpose, asked) for purpose in granted)


# Containment and overlap of scopes


def contains(scope: Scope, request: AccessRequest) -> bool:
    """Return whether everything requested lies within the scope, ignoring labels."""
    return (
        _is_inside(request.compartments, scope.compartments)
        and _is_inside(request.classes, scope.classes)
        and _is_within(request.months, scope.months)
        and _names(scope, request)
    )


def _is_inside(asked: Sequence[Handle], limit: Sequence[Handle] | None) -> bool:
    return limit is None or (bool(asked) and set(asked) <= set(limit))


def _is_within(asked: Months | None, limit: Months | None) -> bool:
    return limit is None or (asked is not None and limit[0] <= asked[0] and asked[1] <= limit[1])


def _named(scope: Scope | AccessRequest) -> tuple[tuple[Handle, ...], ...]:
    return scope.records, scope.authors, scope.encounters


def _names(scope: Scope, request: AccessRequest) -> bool:
    """Return whether the scope's lists cover the request. As in FHIR, a match by record, author or
    encounter suffices.
    """
    if not (scope.records or scope.authors or scope.encounters):
        return True
    pairs = zip(_named(scope), _named(request), strict=True)
    return any(_is_inside(asked, limit) for limit, asked in pairs if limit)


def overlaps(exception: Scope, base: Scope, request: AccessRequest) -> bool:
    """Return whether any requested record could lie within both the exception and its consent."""
    return (
        _shares(request.compartments, base.compartments, exception.compartments)
        and _shares(request.classes or None, base.classes, exception.classes)
        and _shares_month(request.months, base.months, exception.months)
        and _shares_named(_named(request), _alternatives(base), _alternatives(exception))
    )


_Named = tuple[Sequence[Handle] | None, ...]


def _alternatives(scope: Scope) -> list[_Named]:
    """Split a scope into alternatives that are each limited by one list: records, authors or encounters.

    A scope without such lists gives a single, unlimited alternative.
    """
    records, authors, encounters = _named(scope)
    by_one: list[_Named] = [(records, None, None), (None, authors, None), (None, None, encounters)]
    return [limits for limits in by_one if any(limits)] or [(None, None, None)]


def _shares_named(asked: tuple[tuple[Handle, ...], ...], *scopes: list[_Named]) -> bool:
    said = tuple(handles or None for handles in asked)
    return any(all(map(_shares, said, *chosen, strict=False)) for chosen in product(*scopes))


def _shares(*sets: Sequence[Handle] | None) -> bool:
    limited = [set(some) for some in sets if some is not None]
    return not limited or bool(set.intersection(*limited))


def _shares_month(*ranges: Months | None) -> bool:
    limited = [months for months in ranges if months is not None]
    return not limited or max(first for first, _ in limited) <= min(last for _, last in limited)


# Labels and exceptions


def _refusal(terms: ConsentGrant, request: AccessRequest, actor: Bytes32 | None) -> Code | None:
    """Return the reason why labels or exceptions deny the request, or None.

    As in PCF there is one level of exceptions: they subtract from a permitting consent and add to a denying one.
    """
    is_labelled = terms.labels is None or set(request.labels) <= set(terms.labels)
    own = [] if is_labelled else [Code.E_LABEL]
    if terms.base == "permit" and not terms.exceptions:
        return own[0] if own else None
    if terms.base == "permit":
        return min([*own, *_denying(terms, request, actor)], default=None)
    reasons = [_why_not_permitted(exception, request, actor) for exception in terms.exceptions]
    if None not in reasons:
        own.append(Code.E_LABEL if Code.E_LABEL in reasons else Code.E_SCOPE)
    return min(own, default=None)


def _denying(terms: ConsentGrant, request: AccessRequest, actor: Bytes32 | None) -> Iterator[Code]:
    """Yield the denial code of each deny exception that matches any part of the request."""
    for exception in terms.exceptions:
        if (
            is_named(exception.actor_commits, actor)
            and serves(exception.purposes, request.purpose)
            and overlaps(exception, terms, request)
            and (exception.labels is None or not set(exception.labels).isdisjoint(request.labels))
        ):
            yield Code.E_SCOPE if exception.labels is None else Code.E_LABEL


def _why_not_permitted(exception: PolicyException, request: AccessRequest, actor: Bytes32 | None) -> Code | None:
    """Return None if this permit exception covers the whole request.

    Otherwise return E_LABEL if only a label is not covered, and E_SCOPE in all other cases.
    """
    if not (
        is_named(exception.actor_commits, actor)
        and serves(exception.purposes, request.purpose)
        and contains(exception, request)
    ):
        return Code.E_SCOPE
    if exception.labels is not None and not set(request.labels) <= set(exception.labels):
        return Code.E_LABEL
    return None


def _denial(consent: Consent, request: AccessRequest, actor: Bytes32 | None, time_ms: int) -> Code | None:
    """Return the code of a deny exception that overrides other consents, or None.

    The exception must match the request, and its consent must be in force and cover the purpose.
    """
    terms = consent.terms
    is_about_this = terms.base == "permit" and consent.is_in_force(time_ms) and serves(terms.purposes, request.purpose)
    return min(_denying(terms, request, actor), default=None) if is_about_this else None


def denies(consent: Consent, request: AccessRequest, actor: Bytes32 | None, time_ms: int) -> bool:
    """Return whether a consent in force explicitly denies any part of the request, by its base or by an exception."""
    terms = consent.terms
    if terms.base == "permit":
        return _denial(consent, request, actor, time_ms) is not None
    return (
        consent.is_in_force(time_ms)
        and is_named(terms.actor_commits, actor)
        and serves(terms.purposes, request.purpose)
        and overlaps(PolicyException(), terms, request)
        and judge(consent, request, actor, time_ms) != Code.OK
    )
