"""What consents exclude of records that are still to come: their custodian marks them when it takes them in."""

from collections.abc import Iterable, Sequence

from p2pledger.health.consent.contracts import Consent, ConsentGrant
from p2pledger.health.records.commitments import record_handle
from p2pledger.health.vocabulary import Months
from p2pledger.records.manifest import Manifest, copies_of
from p2pledger.records.version_history import Lineage


def names_records(terms: ConsentGrant) -> bool:
    """Whether it is about single records anywhere."""
    return bool(_named_records(terms))


def excluded(consents: Sequence[Consent]) -> frozenset[bytes]:
    """The handles by which consents exclude all copies of a record, also those that are still to come."""
    parts = [one.compartments or () for held in consents if held.revoked is None for one in held.terms.exceptions]
    return frozenset(handle for handles in parts for handle in handles)


def outgrown(consents: Sequence[Consent], manifests: Sequence[Manifest], now_ms: int) -> list[bytes]:
    """The ids of lasting consents that name a record and do not reach all of its copies."""
    copies: dict[str, set[bytes]] = {}
    marked: dict[bytes, set[bytes]] = {}
    lineage = Lineage(manifests)
    for manifest in manifests:
        marks, lasting = {one.name: one.handle for one in manifest.handles}, manifest.lasting
        for entry in manifest.entries:
            first = lineage.first(manifest.ref(entry.index))  # by which consents reach every version
            record = record_handle(first.batch_id, first.index)
            copies.setdefault(copies_of(entry), set()).add(record)
            marked[record] = {*lasting.get(entry.index, {}).values(), marks.get(copies_of(entry), b"")}
    in_force = [one for one in consents if one.revoked is None and now_ms < one.terms.valid_to_ms]
    return [
        one.terms.consent_id
        for one in in_force
        for named, reached in [(_named_records(one.terms), excluded([one]))]
        if any(
            named & records and any(reached.isdisjoint(marked[record]) for record in records - named)
            for records in copies.values()
        )
    ]


def _named_records(terms: ConsentGrant) -> set[bytes]:
    return set(terms.records).union(*(one.records for one in terms.exceptions))


def excluded_months(consents: Iterable[Consent]) -> frozenset[Months]:
    """The times that consents exclude, which reach records that began earlier and lasted into them."""
    held = (one.terms for one in consents if one.revoked is None and one.terms.base == "permit")
    return frozenset(part.months for terms in held for part in terms.exceptions if part.months is not None)
