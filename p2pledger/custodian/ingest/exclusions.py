"""Work out which future records a patient's consents exclude, so that the custodian can mark them on ingestion."""

from collections.abc import Iterable, Sequence

from p2pledger.health.consent.contracts import Consent, ConsentGrant
from p2pledger.health.records.commitments import record_handle
from p2pledger.health.vocabulary import Months
from p2pledger.records.manifest import Manifest, copies_of
from p2pledger.records.version_history import Lineage


def names_records(terms: ConsentGrant) -> bool:
    """Check whether a consent names individual records, in its scope or in an exception."""
    return bool(_named_records(terms))


def excluded(consents: Sequence[Consent]) -> frozenset[bytes]:
    """Return the handles by which consents exclude all copies of a record, including future ones."""
    parts = [one.compartments or () for held in consents if held.revoked is None for one in held.terms.exceptions]
    return frozenset(handle for handles in parts for handle in handles)


def consents_missing_copies(consents: Sequence[Consent], manifests: Sequence[Manifest], now_ms: int) -> list[bytes]:
    """Return the ids of the consents in force that name a record but do not cover all of its copies."""
    copies: dict[str, set[bytes]] = {}
    marked: dict[bytes, set[bytes]] = {}
    lineage = Lineage(manifests)
    for manifest in manifests:
        marks, lasting = {one.name: one.handle for one in manifest.handles}, manifest.lasting
        for entry in manifest.entries:
            first = lineage.first(manifest.ref(entry.index))  # Consents name all versions by the first.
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
    """Return the periods that consents exclude. They also apply to records that began earlier and lasted into them."""
    held = (one.terms for one in consents if one.revoked is None and one.terms.base == "permit")
    return frozenset(part.months for terms in held for part in terms.exceptions if part.months is not None)
