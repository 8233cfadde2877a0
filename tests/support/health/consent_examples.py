"""A patient's consents and a doctor's requests as plain values, for tests of the rules that need no chain."""

from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.health.consent.blocks import BLOCK_MARK, public_commit
from p2pledger.health.consent.contracts import AccessRequest, Consent, ConsentGrant, actor_commit
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import (
    RESTRICTION_MARK,
    ConsentDetail,
    DefaultKept,
    PermissionDetail,
    Restrict,
    RestrictionDetail,
)
from tests.support.health.world import ALLERGY, PID, opening
from tests.support.ledger.ledger import hash32, id16

NOW_MS, END_MS = 1_000, 2_000
TWIN, MERGED_AT = id16("duplicate"), 10
PSY, HIV = id16("psy"), id16("hiv")
ONE, OTHER = (id16("one"),), (id16("other"),)
"""Two lists of compartments, classes, records, authors or encounters that have nothing in common."""

HIS_CARD, HOSPITALS_CARD = opening("person", id16("doctor")), opening("organisation", id16("Tal"))
HIM, HOSPITAL = (actor_commit(HIS_CARD),), (actor_commit(HOSPITALS_CARD),)
SOMEBODY_ELSE = (actor_commit(opening("person", id16("nurse"))),)
READER = Reader(id16("doctor"), id16("Tal"), ("physician",), (), may_break_glass=True, has_second_factor=True)
WITH_DEFAULT, WITHOUT_DEFAULT = EvaluationContext("all-normal", NOW_MS), EvaluationContext("deny", NOW_MS)

_TERMS = ConsentGrant(
    consent_id=id16("consent"),
    pid=PID,
    capacity="patient",
    base="permit",
    actor_commits=(),
    purposes=("TREAT",),
    compartments=None,
    months=None,
    valid_from_ms=0,
    valid_to_ms=END_MS,
    max_uses=0,
    exceptions=(),
    btg="policy",
    doc_commit=hash32("document"),
    evidence_commit=hash32("evidence"),
)
_REQUEST = AccessRequest(
    access_id=id16("access"),
    organisation=READER.organisation,
    pid=PID,
    basis=None,
    purpose="TREAT",
    actor_opening=None,
    scope_commit=hash32("scope"),
    n_records=1,
    compartments=(ALLERGY,),
    labels=(),
    months=None,
    reader_eph_x25519=hash32("ephemeral"),
    pop=bytes(64),
    not_after_ms=END_MS,
)


def request(**changes):
    """Return the doctor's request for the allergies, to treat, with no basis and no card."""
    return replace(_REQUEST, **changes)


def consent(name="consent", **changes):
    """Return a stored consent that lets anybody read everything for treatment."""
    return Consent(replace(_TERMS, consent_id=id16(name), **changes), granted=1)


@dataclass(frozen=True)
class Entry:
    """A stored consent, and what the state keeps beside it."""

    consent: Consent
    detail: ConsentDetail | None = None
    is_paper: bool = False
    is_conditional: bool = False

    @property
    def id(self):
        return self.consent.terms.consent_id

    def stored(self, **changes):
        return Entry(replace(self.consent, **changes), self.detail, self.is_paper, self.is_conditional)

    def revoked(self, reason="withdrawn"):
        return self.stored(revoked=2, revoke_reason=reason)

    def on_paper(self):
        return Entry(self.consent, self.detail, True, self.is_conditional)

    def conditional(self):
        return Entry(self.consent, self.detail, self.is_paper, True)


def old_grant(name="grant", **changes):
    """Return a `ConsentGrant` from before protocol version 4."""
    return Entry(consent(name, **changes))


def grant(name="grant", **changes):
    """Return a `ConsentGrant` from protocol version 4."""
    return Entry(consent(name, **changes), None if changes.get("actor_commits") else DefaultKept())


def permission(name="permission", sets_aside=(), **changes):
    return Entry(consent(name, **changes), PermissionDetail(tuple(map(id16, sets_aside))))


def restriction(name="restriction", **fields):
    terms = Restrict(id16(name), PID, "patient", 0, END_MS, **fields)
    marks = {"actor_commits": (RESTRICTION_MARK,), "doc_commit": RESTRICTION_MARK}
    listed = consent(name, base="deny", purposes=terms.purposes, **marks)
    return Entry(listed, RestrictionDetail(terms), is_conditional=terms.condition is not None)


def block(name="block", *more_names):
    """Return a block of the doctor."""
    names = (public_commit("person", READER.did), *more_names)
    return Entry(consent(name, base="deny", purposes=(), actor_commits=names, doc_commit=BLOCK_MARK))


def held(*entries, merged=None, pid=PID, version=4, **fields):
    """Return a patient's consents, in this order. `merged` has the entries of her duplicate, if she has one."""
    return PatientConsents(
        pid,
        [replace(one.consent, terms=replace(one.consent.terms, pid=pid)) for one in entries],
        paper=frozenset(one.id for one in entries if one.is_paper),
        merged=[] if merged is None else [(MERGED_AT, held(*merged, pid=TWIN, version=version))],
        conditional=frozenset(one.id for one in entries if one.is_conditional),
        details={one.id: one.detail for one in entries if one.detail is not None},
        enforces_restrictions=version >= 4,
        **fields,
    )
