"""What a patient says last counts: which earlier consents end when a new one is granted.

The chain judges a consent that a reader shows by itself, so an old permission opens records however much a later
consent refuses. Whoever grants therefore ends with the same transaction what the new consent contradicts:

- an earlier version of the same FHIR Consent;
- consents for everybody, if the new one is for everybody, too, and about any of the same records and purposes. FHIR
  does not say whether two of them add up, and this is the reading that lets fewer people in;
- consents for named readers that permit what the new one, which is for everybody, denies to everybody or to some. Who
  they are only their cards say, so that any of them may be the one whom the patient excludes.

Consents for different times do not contradict each other, and a refusal is not ended by what has not begun: nothing
would forbid breaking the glass meanwhile.

A consent for named readers ends none. Their older cards, too, open what it leaves out: only the patient knows which are
for the same readers.
"""

from collections.abc import Iterator, Sequence
from hashlib import blake2b

from p2pledger.health.consent.contracts import Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.purposes import Purpose, covers

_MARK_BYTES = 8


def mark_of(name: str, secret: bytes) -> bytes:
    """How the id of a consent begins that was made from the FHIR Consent of this name: random to everybody else."""
    return blake2b(name.encode(), key=secret, digest_size=_MARK_BYTES, person=b"p2pl/consent/1").digest()


def versions_of(name: str, secrets: Sequence[bytes], held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """The consents that were made from this FHIR Consent and have not ended, with any of the owner's box secrets."""
    marks = {mark_of(name, secret) for secret in secrets}
    return [one for one in _lasting(held, now_ms) if one.terms.consent_id[:_MARK_BYTES] in marks]


def contradicted(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """The consents that end with the new one; see the module's text."""
    return [one for one in _concurrent(new, held, now_ms) if _ends(new, one.terms, now_ms)]


def overruled(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """The consents that go on and deny what the new one permits: its card opens that all the same."""
    return [
        one
        for one in _concurrent(new, held, now_ms)
        if new.base == "permit" and not _ends(new, one.terms, now_ms) and _denies(one.terms, new)
    ]


def wider(new: ConsentGrant, held: Sequence[Consent], now_ms: int) -> list[Consent]:
    """The consents that go on and permit what the new one leaves out for its readers, perhaps to the same ones."""
    return [
        one for one in _concurrent(new, held, now_ms) if not _ends(new, one.terms, now_ms) and _exceeds(one.terms, new)
    ]


def _denies(old: ConsentGrant, new: ConsentGrant) -> bool:
    """To everybody, or among its own readers to some whom it names."""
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
    """Those that will hold at some instant at which the new one does."""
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
    """Whether anything may lie in both; not if the old consent leaves out the very same."""
    if old.base == "permit" and denied in old.exceptions:
        return False
    return _meet(old.labels, denied.labels) and _share_records(old, denied)


def _share_purpose(some: Sequence[Purpose], others: Sequence[Purpose]) -> bool:
    """Whether one access can be for both; no purposes are all."""
    if not some or not others:
        return True
    return any(covers(one, other) or covers(other, one) for one in some for other in others)


def _share_records(some: ConsentGrant, others: ConsentGrant | PolicyException) -> bool:
    """Whether a record may lie in both, whatever its labels."""
    pairs = [(some.records, others.records), (some.authors, others.authors), (some.encounters, others.encounters)]
    named = [(ours or None, theirs or None) for ours, theirs in pairs if ours or theirs]
    return (
        _meet(some.compartments, others.compartments)
        and _meet(some.classes, others.classes)
        and (some.months is None or others.months is None or _overlap(some.months, others.months))
        and (len(named) != 1 or _meet(*named[0]))  # a record of one kind may be one of another, too
    )


def _meet(some: Sequence[bytes] | None, others: Sequence[bytes] | None) -> bool:
    return some is None or others is None or not set(some).isdisjoint(others)


def _overlap(some: tuple[int, int], others: tuple[int, int]) -> bool:
    return some[0] <= others[1] and others[0] <= some[1]
