"""Random histories of a patient's permissions and restrictions, as plain dicts and as the package's records."""

import random
from collections.abc import Iterator, Sequence
from itertools import product

from msgspec.structs import replace

from p2pledger.health.consent.contracts import AccessRequest, Consent
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import (
    RESTRICTION_MARK,
    ChartPart,
    ConsentDetail,
    DefaultKept,
    NamedReader,
    PermissionDetail,
    Restrict,
    RestrictionDetail,
)
from tests.support.health import random_policies as policies
from tests.support.health.random_policies import ACTORS, GRANTED, LABELS, Plain

KINDS = ("permission", "permission", "restriction", "restriction", "grant", "paper")
OLD_KINDS = ("grant", "grant", "paper")
_WHOLE = {"compartments": None, "classes": None, "months": None, "records": [], "authors": [], "encounters": []}


def random_entry(rng: random.Random, number: int, kind: str, *, is_old: bool = False) -> Plain:
    """Return an entry that the chain would accept. Half of them are about the whole chart, so that they matter."""
    entry = policies.random_consent(rng, number) | {"pid": "me", "kind": kind, "is_old": is_old}
    if rng.random() < 0.5:
        entry |= _WHOLE
    if kind == "restriction":
        return entry | {
            "readers": [one[:2] for one in policies._maybe(rng, 0.5, ACTORS, 2)],
            "purposes": policies._maybe(rng, 0.5, sorted(set(GRANTED)), 2),
            "parts": [_part(rng) for _ in range(rng.choice([0, 1, 1, 2]))],
            "against": rng.choice(["everything", "everything", "default"]),
        }
    if kind == "permission":
        base = "deny" if entry["exceptions"] else "permit"
        return entry | {"base": base, "sets_aside": policies._maybe(rng, 0.6, list(range(number)), 3)}
    return entry


def _part(rng: random.Random) -> Plain:
    part = policies._scope(rng) | {"labels": policies._maybe(rng, 0.4, LABELS, 2)}
    return part | {name: part[name] or None for name in ("compartments", "classes", "labels")}


def random_history(rng: random.Random) -> list[Plain]:
    """Return some consents from before the upgrade to version 4, and then some from after it."""
    old = [random_entry(rng, number, rng.choice(OLD_KINDS), is_old=True) for number in range(rng.choice([0, 0, 1, 2]))]
    return old + [random_entry(rng, len(old) + number, rng.choice(KINDS)) for number in range(rng.randint(0, 4))]


def random_request(rng: random.Random) -> Plain:
    """Return a request that does not break the glass, mostly for treatment and without sensitive records."""
    request = policies.random_request(rng)
    purpose = "TREAT" if request["purpose"] == "BTG" or rng.random() < 0.5 else request["purpose"]
    return request | {"purpose": purpose, "labels": request["labels"] if rng.random() < 0.6 else []}


def held_of(entries: Sequence[Plain], *, paper_opens: bool, first_height: int = 1) -> PatientConsents:
    """Return what the chain would have stored for these entries, one block after the other."""
    stored = [_stored(one) for one in entries]
    consents = [replace(one, granted=first_height + place) for place, (one, _) in enumerate(stored)]
    return PatientConsents(
        policies._HANDLES["me"],
        consents,
        paper=frozenset(policies._HANDLES[one["id"]] for one in entries if one["kind"] == "paper"),
        paper_only_for=None if paper_opens else policies._HANDLES["other"],
        details={one.terms.consent_id: detail for one, detail in stored if detail is not None},
        enforces_restrictions=True,
    )


def _stored(entry: Plain) -> tuple[Consent, ConsentDetail | None]:
    consent = policies.consent_record(entry)
    if entry["kind"] == "permission":
        return consent, PermissionDetail(policies._handles(entry["sets_aside"]))
    if entry["kind"] != "restriction":
        return consent, None if entry["is_old"] or entry["actors"] else DefaultKept()
    terms = consent.terms
    readers = (policies._opening((*one, 0)) for one in entry["readers"])
    restriction = Restrict(
        terms.consent_id,
        terms.pid,
        "patient",
        terms.valid_from_ms,
        terms.valid_to_ms,
        readers=tuple(NamedReader(one.kind, one.handle) for one in readers),
        purposes=terms.purposes,
        parts=tuple(ChartPart(**policies._scope_fields(one)) for one in entry["parts"]),
        against=entry["against"],
    )
    listed = replace(terms, base="deny", actor_commits=(RESTRICTION_MARK,), exceptions=(), max_uses=0)
    return replace(consent, terms=listed, uses=0), RestrictionDetail(restriction)


def every_way(request: Plain, reader: Plain, held: PatientConsents) -> Iterator[AccessRequest]:
    """Yield a request with every basis and every card that its reader could choose."""
    record = policies.request_record(request)
    cards = [None, *(policies._opening(one) for one in ACTORS if one[:2] in reader["truths"])]
    for basis, card in product([None, *(one.terms.consent_id for one in held.consents)], cards):
        yield replace(record, basis=basis, actor_opening=card)
