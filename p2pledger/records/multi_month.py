"""Let consents that exclude a period also cover records that began earlier and lasted into it.

The ledger knows only the month in which a record began. A consent that excludes a period therefore also names the
existing records that lasted into it. Records that are ingested later get a mark, which the consent names in advance: an
extra compartment derived from the period's first month. From protocol version 2 on, the custodian can also add the mark
to existing records (`record reseal`).
"""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from p2pledger.health.fhir.clinical_dates import MONTH_LAST, months_of
from p2pledger.health.records.commitments import FHIR_JSON, RecordLeaf, record_handle
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.records.manifest import LASTING, HandleName, Manifest, ManifestEntry, lasting_name
from p2pledger.records.vault import Progress, Vault, silent
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.wallet.keyring import Custodian

_MARKS_MAX = 12
"""A leaf has room for 16 compartments. A record that needs more marks than this gets the mark for every period."""


@dataclass(frozen=True, slots=True)
class MultiMonthRecord:
    """A record that spans several months, described by the handles in its leaf."""

    months: Months
    """The months in which the record began and ended."""
    record: bytes
    resource_class: bytes | None
    labels: tuple[bytes, ...]
    authors: tuple[bytes, ...]
    encounter: bytes | None
    marked: tuple[int, ...] = ()
    """The first months of the excluded periods that the record is marked as lasting into. 0 means every period."""

    @staticmethod
    def of(months: Months, record: bytes, leaf: RecordLeaf, marked: Collection[int]) -> "MultiMonthRecord":
        """Build the description of a multi-month record from its Merkle leaf."""
        return MultiMonthRecord(
            months, record, leaf.resource_class, leaf.labels, leaf.authors, leaf.encounter, tuple(sorted(marked))
        )

    def written(self) -> dict[str, Any]:
        """Return this description of a multi-month record as JSON, for the file that `p2pledger consent
        names` writes.
        """
        return {
            "months": list(self.months),
            "record": self.record.hex(),
            "class": self.resource_class and self.resource_class.hex(),
            "labels": [label.hex() for label in self.labels],
            "authors": [author.hex() for author in self.authors],
            "encounter": self.encounter and self.encounter.hex(),
            "marked": list(self.marked),
        }

    @staticmethod
    def read(parts: Any) -> "MultiMonthRecord":
        """Parse the description of a multi-month record from the JSON that `written` returns. Raises InvalidInput."""
        try:
            (first, last), (labels, authors) = map(_number, parts["months"]), (parts["labels"], parts["authors"])
            return MultiMonthRecord(
                (first, last),
                _handle(parts["record"]),
                parts["class"] and _handle(parts["class"]),
                tuple(map(_handle, labels)),
                tuple(map(_handle, authors)),
                parts["encounter"] and _handle(parts["encounter"]),
                tuple(map(_number, parts["marked"])),
            )
        except (KeyError, TypeError, ValueError) as error:
            raise InvalidInput("names file: 'lasting' is malformed; run 'consent names' again") from error

    def needs_naming(self, scope: Mapping[str, Any]) -> bool:
        """Return whether a consent that excludes a period must list this record explicitly in order to exclude it.

        That is the case if the record matches the exclusion's `scope`, began before the period, lasted into it, and is
        not marked for it. The chain knows only the month in which a record began.
        """
        first, _ = scope["months"]
        is_named = [
            self.record in scope["records"],
            not set(self.authors).isdisjoint(scope["authors"]),
            self.encounter in scope["encounters"],
        ]
        return (
            self.months[0] < first <= self.months[1]
            and {0, first}.isdisjoint(self.marked)
            and (scope["classes"] is None or self.resource_class in scope["classes"])
            and (scope["labels"] is None or not set(self.labels).isdisjoint(scope["labels"]))
            and (any(is_named) or not (scope["records"] or scope["authors"] or scope["encounters"]))
        )


def _number(value: Any) -> int:
    if type(value) is not int:
        raise ValueError(value)
    return value


def _handle(text: str) -> bytes:
    found = bytes.fromhex(text)
    if len(found) != 16:
        raise ValueError(text)
    return found


def lasting(vault: Vault, manifests: Sequence[Manifest], progress: Progress = silent) -> Iterator[MultiMonthRecord]:
    """Yield the latest version of each record in a chart that spans several months.

    This decrypts every record, because only the content says when it ended. Raises like `Vault.open_entry`.
    """
    lineage, found = Lineage(manifests), last_versions(manifests)
    leaves = {manifest.batch_id: {leaf.index: leaf for leaf in manifest.leaves()} for manifest in manifests}
    marks = {manifest.batch_id: manifest.lasting for manifest in manifests}
    for done, (manifest, entry) in enumerate(found):
        progress(done, len(found))
        last = last_month(entry, lambda: vault.open_entry(manifest, entry))  # noqa: B023 -- called at once
        if last > entry.month:
            first = lineage.first(manifest.ref(entry.index))  # consents name all versions by the first
            record = record_handle(first.batch_id, first.index)
            leaf, marked = leaves[manifest.batch_id][entry.index], marks[manifest.batch_id].get(entry.index, ())
            yield MultiMonthRecord.of((entry.month, last), record, leaf, marked)


def last_month(entry: ManifestEntry, read: Callable[[], bytes]) -> int:
    """Return the month in which a record ended. `read` returns its bytes."""
    if entry.clinical_date is None:
        return entry.month
    stated = {"resourceType": "DocumentReference", "date": entry.clinical_date}  # a document's date, given at ingest
    try:
        months = months_of(json.loads(read(), parse_float=str) if entry.media_type == FHIR_JSON else stated)
    except Rejected:  # release 0.1.0 looked at the first date only
        return MONTH_LAST
    return entry.month if months is None else months[1]


def lasting_mark(key: bytes, month: int) -> bytes:
    """Return the compartment handle that marks records as lasting into the period that starts in `month`.

    `key` is the secret handle from which the custodian derives all such marks for this patient.
    """
    return sha256(key + month.to_bytes(4))[:16]


def marks(custodian: Custodian, pid: bytes, index: int, firsts: Collection[int]) -> Iterator[HandleName]:
    """Yield the compartment handles that mark a record as lasting into the periods that start in `firsts`.

    Each handle comes with the readable name under which the manifest stores it.
    """
    key = custodian.handle(pid, "author", LASTING)
    if len(firsts) > _MARKS_MAX or 0 in firsts:
        yield HandleName(key, "author", lasting_name(index, 0))
    else:
        yield from (
            HandleName(lasting_mark(key, first), "author", lasting_name(index, first)) for first in sorted(firsts)
        )


def excluded_from(key: bytes, months: Months, times: Collection[Months], named: Collection[bytes]) -> set[int]:
    """Return the first months of the periods in `times` that a record spanning `months` lasted into.

    A period is included only if its handle (see `lasting_mark`) is in `named`, the handles that consents exclude.
    """
    firsts = {first for first, _ in times if months[0] < first <= months[1]}
    return {first for first in firsts if lasting_mark(key, first) in named}
