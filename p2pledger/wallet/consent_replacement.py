"""Work out which earlier consents must be revoked when a patient grants a new one.

The chain evaluates only the consent that a reader presents, so an old permission keeps working even if a later consent
denies the same access. The transaction that grants a consent therefore also revokes the consents that it contradicts:

- An earlier version of the same FHIR Consent.
- If the new consent applies to all readers: other consents for all readers that overlap with it in records and
  purposes. FHIR does not say whether two such consents add up, so we choose the more restrictive reading.
- If the new consent applies to all readers: consents for named readers that permit something it denies, whether to
  everybody or only to some. Only the consent cards identify those readers, so any of them may be the excluded one.

Consents for different periods do not contradict each other. A denial is not revoked by a consent that has not started
yet, because nothing would forbid breaking the glass in the meantime.

No consent revokes or overrules a block, which only the patient lifts.

A consent for named readers revokes no other consent. Those readers' older cards may still permit what it excludes, and
only the patient knows which cards are for the same readers.
"""

from collections.abc import Iterator, Sequence
from hashlib import blake2b

from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.purposes import Purpose, covers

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


def contradicted(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """Return the consents that must be revoked when `new` is granted. The module docstring has the rules."""
    return [one for one in _concurrent(new, held, now_ms) if _ends(new, one.terms, now_ms)]


def overruled(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """Return the consents that stay in force and deny something that the consent `new` permits.

    A reader who presents the new consent card gets that access anyway.
    """
    return [
        one
        for one in _concurrent(new, held, now_ms)
        if new.base == "permit" and not _ends(new, one.terms, now_ms) and _denies(one.terms, new)
    ]


def wider(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """Return the consents that stay in force and permit something that `new` excludes, possibly to the same readers."""
    return [
        one for one in _concurrent(new, held, now_ms) if not _ends(new, one.terms, now_ms) and _exceeds(one.terms, new)
    ]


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
    return (one for one in held if one.revoked is None and now_ms < one.terms.valid_to_ms and not is_block(one))


def _concurrent(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> Iterator[Consent]:
    """Yield the consents that will be valid at some time when `new` is."""
    for one in _lasting(held, now_ms):
        if max(now_ms, new.valid_from_ms, one.terms.valid_from_ms) < min(new.valid_to_ms, one.terms.valid_to_ms):
            yield one


def _ends(new: ConsentGrant, old: ConsentGrant, now_ms: int) -> bool:
    if old.base == "deny" and not old.exceptions and new.valid_from_ms > max(now_ms, old.valid_from_ms):
        return False
    if new.actor_commits or not _share_purpose(new.purposes, old.purposes):
        return False
    if new.base == "deny" or (old.base == "deny" and not old.actor_commits):
        return True
    if not old.actor_commits and _share_records(old, new):
        return True
    return any(_share_purpose(denied.purposes, old.purposes) and _permits(old, denied) for denied in new.exceptions)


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
