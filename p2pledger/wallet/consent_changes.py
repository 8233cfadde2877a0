"""Work out what a patient's consents will be once some operations are committed, so that she can see it beforehand."""

from collections.abc import Sequence
from dataclasses import replace
from typing import TypeAlias, assert_never

from msgspec import structs

from p2pledger.health.consent.blocks import BLOCK_MARK, ReaderBlock, public_commit
from p2pledger.health.consent.contracts import Consent, ConsentGrant, ConsentRevoke
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import (
    RESTRICTION_MARK,
    ConsentDetail,
    DefaultKept,
    DefaultRestore,
    NamedReader,
    PermissionDetail,
    PermissionGrant,
    Restrict,
    RestrictionDetail,
)
from p2pledger.health.identity.personal_groups import personal_among
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.ids import Bytes32, Millis

ConsentChange: TypeAlias = (
    Restrict | PermissionGrant | ConsentGrant | ConsentGrantIf | ReaderBlock | ConsentRevoke | DefaultRestore
)


def applied(
    held: PatientConsents, operations: Sequence[ConsentChange], staff: Sequence[Reader] = ()
) -> PatientConsents:
    """Return the consents after these operations, assuming that the chain accepts them.

    `staff` supplies the personal groups of the people whom a restriction names.
    """
    for operation in operations:
        held = _after(held, operation, staff)
    return held


def _after(held: PatientConsents, operation: ConsentChange, staff: Sequence[Reader]) -> PatientConsents:
    match operation:
        case Restrict():
            detail = RestrictionDetail(operation, _personal_groups(operation.readers, staff))
            listed = _denying(operation, (RESTRICTION_MARK,), RESTRICTION_MARK)
            listed = structs.replace(listed, purposes=operation.purposes, valid_from_ms=operation.valid_from_ms)
            return _with(held, listed, detail, operation.condition)
        case ReaderBlock():
            groups = _personal_groups([NamedReader(operation.kind, operation.handle)], staff)
            names = (public_commit(operation.kind, operation.handle), *(public_commit("group", one) for one in groups))
            return _with(held, _denying(operation, names, BLOCK_MARK), None, None)
        case PermissionGrant():
            return _with(held, operation.terms, PermissionDetail(operation.sets_aside), operation.condition)
        case ConsentGrant():
            return _with(held, operation, _older_detail(operation, held), None)
        case ConsentGrantIf():
            return _with(held, operation.terms, _older_detail(operation.terms, held), operation.condition)
        case ConsentRevoke():
            return _without(held, operation)
        case DefaultRestore():
            details = {**held.details, operation.consent_id: DefaultKept()}
            merged = [(height, replace(other, details=details)) for height, other in held.merged]
            return replace(held, details=details, merged=merged)
        case _:
            assert_never(operation)


def _older_detail(terms: ConsentGrant, held: PatientConsents) -> DefaultKept | None:
    return DefaultKept() if held.enforces_restrictions and not terms.actor_commits else None


def _personal_groups(readers: Sequence[NamedReader], staff: Sequence[Reader]) -> tuple[Handle, ...]:
    named = (one for one in staff if NamedReader("person", one.did) in readers)
    return tuple(group for one in named for group in personal_among(one.groups, one.organisation))


def _denying(operation: Restrict | ReaderBlock, actors: tuple[Bytes32, ...], mark: Bytes32) -> ConsentGrant:
    return ConsentGrant(
        consent_id=operation.consent_id,
        pid=operation.pid,
        capacity=operation.capacity,
        base="deny",
        actor_commits=actors,
        purposes=(),
        compartments=None,
        months=None,
        valid_from_ms=Millis(0),
        valid_to_ms=operation.valid_to_ms,
        max_uses=0,
        exceptions=(),
        btg="policy",
        doc_commit=mark,
        evidence_commit=mark,
    )


def _with(
    held: PatientConsents, terms: ConsentGrant, detail: ConsentDetail | None, condition: Condition | None
) -> PatientConsents:
    return replace(
        held,
        consents=[*held.consents, Consent(terms, AFTER_EVERY_BLOCK)],
        details=held.details if detail is None else {**held.details, terms.consent_id: detail},
        conditional=held.conditional if condition is None else held.conditional | {terms.consent_id},
    )


def _without(held: PatientConsents, operation: ConsentRevoke) -> PatientConsents:
    consents = [
        structs.replace(one, revoked=AFTER_EVERY_BLOCK, revoke_reason=operation.reason)
        if one.terms.consent_id == operation.consent_id
        else one
        for one in held.consents
    ]
    merged = [(height, _without(other, operation)) for height, other in held.merged]
    return replace(held, consents=consents, merged=merged)
