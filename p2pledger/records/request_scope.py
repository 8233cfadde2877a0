"""Work out what an access request must declare about its records so that a consent can cover it.

The chain assumes that an undeclared attribute could have any value. But all members see the declarations, as handles,
so a request declares only the attributes by which the reader's consent is limited.
"""

from functools import lru_cache
from typing import Literal, TypeAlias

from p2pledger.health.fhir.pcf import PcfConsent, read_consent
from p2pledger.health.records.commitments import record_handle
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.wallet.consents import EVERYTHING, ConsentCard, Scope

DeclaredAttribute: TypeAlias = Literal["classes", "months", "authors", "encounters", "records"]
DECLARED: frozenset[DeclaredAttribute] = frozenset({"classes", "months", "authors", "encounters"})
RECORDS: frozenset[DeclaredAttribute] = frozenset({"records"})
_NAMED_MAX, _RECORDS_MAX = 64, 256
"""How many authors or encounters, and how many records, one request can name."""


def needed(card: ConsentCard | None, index: ChartIndex) -> frozenset[DeclaredAttribute]:
    """Return the record attributes, such as class or author, that a request must declare to use this consent card.

    These are the attributes by which the card's FHIR Consent is limited, so the set is empty if the card has no such
    document. Attributes with too many values for one request are left out. Their provisions may concern other readers
    or purposes, so the request may still be allowed.
    """
    document = None if card is None or card.document is None else _read(card.document)
    if document is None:
        return frozenset()
    found = set[DeclaredAttribute]()
    for part in (document.whole, *document.exceptions):
        limits: dict[DeclaredAttribute, object] = {"classes": part.classes, "months": part.months}
        kinds: dict[str, DeclaredAttribute] = {"record": "records", "author": "authors", "encounter": "encounters"}
        found |= {said for said, limit in limits.items() if limit is not None}
        found |= {said for kind, said in kinds.items() if any(datum.kind == kind for datum in part.data)}
    if _may_last(document, index.entries):
        found.add("records")
    return frozenset(one for one in found if _has_room(one, index.entries))


def _has_room(said: DeclaredAttribute, entries: tuple[IndexEntry, ...]) -> bool:
    match said:
        case "records":
            return len(entries) <= _RECORDS_MAX
        case "authors":
            return len({author for entry in entries for author in entry.authors}) <= _NAMED_MAX
        case "encounters":
            return len({entry.encounter for entry in entries}) <= _NAMED_MAX
        case "classes" | "months":
            return True


@lru_cache(256)  # A gateway tries the same card several times for each answer.
def _read(document: str) -> PcfConsent | None:
    try:
        return read_consent(document.encode())
    except InvalidInput, Rejected:  # release 0.1.0 granted documents that are refused today
        return None


def _may_last(document: PcfConsent, entries: tuple[IndexEntry, ...]) -> bool:
    """Return whether the consent excludes a period that one of these records may have lasted into."""
    excluded = [one.months for one in document.exceptions if one.months is not None and document.base == "permit"]
    return any(entry.month < first for first, _ in excluded for entry in entries)


def months_of(index: ChartIndex) -> Months:
    """Return the earliest and the latest month in which any of the records began."""
    months = [entry.month for entry in index.entries]
    return min(months), max(months)


def declaration(index: ChartIndex, said: frozenset[DeclaredAttribute]) -> Scope:
    """Return the handles that an access request declares for the indexed records, for each attribute in `said`.

    Raises InvalidInput if there are too many handles for one request.
    """
    entries = index.entries
    authors = {author for entry in entries for author in entry.authors} if "authors" in said else set[bytes]()
    encounters = {entry.encounter for entry in entries} if "encounters" in said else set[bytes | None]()
    records = {record_handle(ref.batch_id, ref.index) for ref in index.refs} if "records" in said else set[bytes]()
    classes = {handle for entry in entries for handle in (entry.class_handle, *entry.related_classes)}
    if len(authors) > _NAMED_MAX or len(encounters) > _NAMED_MAX:
        raise InvalidInput(
            f"the access request would declare {len(authors)} authors and {len(encounters)} encounters, "
            f"the limit is {_NAMED_MAX} each: ask for fewer records at a time"
        )
    if len(records) > _RECORDS_MAX:
        raise InvalidInput(
            f"the access request would list {len(records)} records, the limit is {_RECORDS_MAX}: "
            "ask for fewer at a time"
        )
    return Scope(
        classes=tuple(classes) if "classes" in said else EVERYTHING.classes,
        records=tuple(records),
        authors=tuple(authors),
        encounters=EVERYTHING.encounters if None in encounters else tuple(one for one in encounters if one is not None),
    )
