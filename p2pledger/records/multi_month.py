"""Records that lasted longer than a month: the ledger knows only when a record began, and consents exclude times.

So a consent that excludes a time also names the records that had begun before and lasted into it. Those that come later
get a mark, which the consent names beforehand: a further compartment, another one for each first month of such a time.
Under rules 2 the custodian can give this mark to earlier records as well (`resealing`).
"""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from p2pledger.fhir.clinical_dates import MONTH_LAST, months_of
from p2pledger.health.records.commitments import FHIR_JSON, RecordLeaf, record_handle
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.records.manifest import LASTING, HandleName, Manifest, ManifestEntry, lasting_name
from p2pledger.records.vault import Progress, Vault, silent
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.wallet.keyring import Custodian

_MARKS_MAX = 12
"""A leaf has sixteen compartments. One that lasted into more excluded times is excluded with every one."""


@dataclass(frozen=True, slots=True)
class Lasting:
    """Such a record, by the handles of its leaf."""

    months: Months
    """The first and the last."""
    record: bytes
    resource_class: bytes | None
    labels: tuple[bytes, ...]
    authors: tuple[bytes, ...]
    encounter: bytes | None
    marked: tuple[int, ...] = ()
    """First months of the times for which it has a mark; 0: it has one for every time."""

    @staticmethod
    def of(months: Months, record: bytes, leaf: RecordLeaf, marked: Collection[int]) -> "Lasting":
        """As its manifest has it."""
        return Lasting(
            months, record, leaf.resource_class, leaf.labels, leaf.authors, leaf.encounter, tuple(sorted(marked))
        )

    def written(self) -> dict[str, Any]:
        """As a names file has it."""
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
    def read(parts: Any) -> "Lasting":
        """What was written; raises InvalidInput."""
        try:
            (first, last), (labels, authors) = map(_number, parts["months"]), (parts["labels"], parts["authors"])
            return Lasting(
                (first, last),
                _handle(parts["record"]),
                parts["class"] and _handle(parts["class"]),
                tuple(map(_handle, labels)),
                tuple(map(_handle, authors)),
                parts["encounter"] and _handle(parts["encounter"]),
                tuple(map(_number, parts["marked"])),
            )
        except (KeyError, TypeError, ValueError) as error:
            raise InvalidInput("names file: what lasting records are is not as 'consent names' writes it") from error

    def needs_naming(self, scope: Mapping[str, Any]) -> bool:
        """Whether a denial of this scope, which has months, reaches it and does not say so yet."""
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


def lasting(vault: Vault, manifests: Sequence[Manifest], progress: Progress = silent) -> Iterator[Lasting]:
    """The lasting records of one chart, each in its last version. Raises as `Vault.open_entry` does.

    Only the records themselves say so: all of them are opened.
    """
    lineage, found = Lineage(manifests), last_versions(manifests)
    leaves = {manifest.batch_id: {leaf.index: leaf for leaf in manifest.leaves()} for manifest in manifests}
    marks = {manifest.batch_id: manifest.lasting for manifest in manifests}
    for done, (manifest, entry) in enumerate(found):
        progress(done, len(found))
        last = last_month(entry, lambda: vault.open_entry(manifest, entry))  # noqa: B023 -- called at once
        if last > entry.month:
            first = lineage.first(manifest.ref(entry.index))  # by which consents mean all versions
            record = record_handle(first.batch_id, first.index)
            leaf, marked = leaves[manifest.batch_id][entry.index], marks[manifest.batch_id].get(entry.index, ())
            yield Lasting.of((entry.month, last), record, leaf, marked)


def last_month(entry: ManifestEntry, read: Callable[[], bytes]) -> int:
    """Until when a record lasted; `read` gives its bytes."""
    if entry.clinical_date is None:
        return entry.month
    stated = {"resourceType": "DocumentReference", "date": entry.clinical_date}  # of a document, by its custodian
    try:
        months = months_of(json.loads(read(), parse_float=str) if entry.media_type == FHIR_JSON else stated)
    except Rejected:  # release 0.1.0 looked at the first date only
        return MONTH_LAST
    return entry.month if months is None else months[1]


def lasting_mark(key: bytes, month: int) -> bytes:
    """The mark for a time that begins with this month. `key` is the custodian's handle for the patient's marks."""
    return sha256(key + month.to_bytes(4))[:16]


def marks(custodian: Custodian, pid: bytes, index: int, firsts: Collection[int]) -> Iterator[HandleName]:
    """What a manifest calls the marks of one record."""
    key = custodian.handle(pid, "author", LASTING)
    if len(firsts) > _MARKS_MAX or 0 in firsts:
        yield HandleName(key, "author", lasting_name(index, 0))
    else:
        yield from (
            HandleName(lasting_mark(key, first), "author", lasting_name(index, first)) for first in sorted(firsts)
        )


def excluded_from(key: bytes, months: Months, times: Collection[Months], named: Collection[bytes]) -> set[int]:
    """First months of those excluded times into which a record lasted, if the consents name the marks."""
    firsts = {first for first, _ in times if months[0] < first <= months[1]}
    return {first for first in firsts if lasting_mark(key, first) in named}
