"""Work out which earlier consents end when a patient grants or ends a consent.

A new version of a FHIR Consent replaces everything that was made from the earlier one. From protocol version 4 on,
nothing else ends: permissions add up, and restrictions hold against all of them.

Before version 4 the chain evaluates only the consent that a reader presents, so an old permission would keep working
against a later denial. A consent for all readers therefore also revokes the permissions that it contradicts, if their
periods overlap. Only the consent cards identify their readers, so any of them may be an excluded one. A consent that
denies something itself stays, unless the new one denies that too: only the patient lifts a restriction.
"""

from collections.abc import Iterator, Sequence
from hashlib import blake2b

from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.denials import is_whole
from p2pledger.health.consent.evaluator import serves
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.purposes import Purpose, covers
from p2pledger.health.consent.restrictions import PermissionDetail, only_denies

MARK_BYTES = 8


def mark_of(name: str, secret: bytes) -> bytes:
    """Return the consent id prefix that all versions of one FHIR Consent share.

    Without the patient's secret, the prefix looks random.
    """
    return blake2b(name.encode(), key=secret, digest_size=MARK_BYTES, person=b"p2pl/consent/1").digest()


def versions_of(name: str, secrets: Sequence[bytes], held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """Return the unexpired, unrevoked consents that were made from this FHIR Consent with any of these box secrets."""
    marks = {mark_of(name, secret) for secret in secrets}
    return [one for one in _lasting(held, now_ms) if one.terms.consent_id[:MARK_BYTES] in marks]


def withdrawn(versions: Sequence[Consent], held: PatientConsents) -> list[Consent]:
    """Return those entries of a FHIR Consent that end when it is withdrawn. What a permitting one excluded stays."""
    if any(_is_objection(one, held) for one in versions):
        return list(versions)
    details = (held.details.get(one.terms.consent_id) for one in versions)
    dissents = {one for detail in details if isinstance(detail, PermissionDetail) for one in detail.sets_aside}
    return [one for one in versions if not only_denies(one) or one.terms.consent_id in dissents]


def _is_objection(consent: Consent, held: PatientConsents) -> bool:
    """Return whether this is the main entry of a Consent that only denies."""
    restriction = held.restriction(consent)
    is_main = not is_block(consent) and (restriction is None or restriction.made_with is None)
    return is_main and only_denies(consent)


def contradicted(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """Return the consents that `new` must revoke before protocol version 4. The module docstring has the rules."""
    return [one for one in _concurrent(new, held, now_ms) if _ends(new, one.terms)]


def overruled(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """Return the consents that stay in force and deny something that the consent `new` permits.

    Before protocol version 4, gateways and custodian services uphold such a denial, but the chain does not.
    """
    return [
        one
        for one in _concurrent(new, held, now_ms)
        if new.base == "permit" and not _ends(new, one.terms) and _denies(one.terms, new)
    ]


def wider(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """Return the consents that stay in force and permit something that `new` excludes, possibly to the same readers."""
    return [one for one in _concurrent(new, held, now_ms) if not _ends(new, one.terms) and _exceeds(one.terms, new)]


def _denies(old: ConsentGrant, new: ConsentGrant) -> bool:
    """Return whether `old` denies something that `new` permits, to everybody or to named readers."""
    if not _share_purpose(old.purposes, new.purposes):
        return False
    denied = [one for one in old.exceptions if one.actor_commits or not old.actor_commits]
    return old.base == "deny" or any(_permits(new, one) for one in denied)


def _exceeds(old: ConsentGrant, new: ConsentGrant) -> bool:
    if new.base == "deny" or (old.base == "deny" and not old.exceptions):
        return False
    is_laxer = new.labels == () and old.labels != () and _share_records(old, new)
    return _share_purpose(old.purposes, new.purposes) and (
        is_laxer or any(_permits(old, one) for one in new.exceptions)
    )


def _lasting(held: Sequence[Consent], now_ms: int) -> Iterator[Consent]:
    return (one for one in held if one.revoked is None and now_ms < one.terms.valid_to_ms)


def _concurrent(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> Iterator[Consent]:
    """Yield the consents that will be valid at some time when `new` is."""
    for one in _lasting(held, now_ms):
        start = max(now_ms, new.valid_from_ms, one.terms.valid_from_ms)
        if start < min(new.valid_to_ms, one.terms.valid_to_ms) and not is_block(one):
            yield one


def _ends(new: ConsentGrant, old: ConsentGrant) -> bool:
    if new.actor_commits or not _share_purpose(new.purposes, old.purposes) or not _keeps_denials(new, old):
        return False
    if new.base == "deny":
        return True
    return any(_share_purpose(denied.purposes, old.purposes) and _permits(old, denied) for denied in new.exceptions)


def _keeps_denials(new: ConsentGrant, old: ConsentGrant) -> bool:
    """Return whether `old` is a permission, and `new` denies whatever that excludes."""
    if old.base == "deny" or not old.exceptions:
        return bool(old.exceptions) or old.base == "permit"
    has_purposes = all(serves(new.purposes, one) for one in old.purposes)
    if not (has_purposes and is_whole(new) and old.valid_to_ms <= new.valid_to_ms):
        return False
    return set(old.exceptions) <= set(new.exceptions) if new.base == "permit" else not (new.exceptions or new.labels)


def _permits(old: ConsentGrant, denied: PolicyException) -> bool:
    """Return whether `old` may permit something that `denied` covers. It does not if it has the same exception."""
    if old.base == "permit" and denied in old.exceptions:
        return False
    return _meet(old.labels, denied.labels) and _share_records(old, denied)


def _share_purpose(some: Sequence[Purpose], others: Sequence[Purpose]) -> bool:
    """Return whether one access could match both lists of purposes. An empty list means all purposes."""
    if not some or not others:
        return True
    return any(covers(one, other) or covers(other, one) for one in some for other in others)


def _share_records(some: ConsentGrant, others: ConsentGrant | PolicyException) -> bool:
    """Return whether one record could match both, ignoring labels."""
    pairs = [(some.records, others.records), (some.authors, others.authors), (some.encounters, others.encounters)]
    named = [(ours or None, theirs or None) for ours, theirs in pairs if ours or theirs]
    return (
        _meet(some.compartments, others.compartments)
        and _meet(some.classes, others.classes)
        and (some.months is None or others.months is None or _overlap(some.months, others.months))
        and (len(named) != 1 or _meet(*named[0]))  # a named record may also match an author or encounter
    )


def _meet(some: Sequence[bytes] | None, others: Sequence[bytes] | None) -> bool:
    return some is None or others is None or not set(some).isdisjoint(others)


def _overlap(some: tuple[int, int], others: tuple[int, int]) -> bool:
    return some[0] <= others[1] and others[0] <= some[1]
