"""A chart's table of contents: what a reader needs in order to request records, without any of their content.

The custodian or the patient hands it out with the consent card. It lists each record with the handles in its Merkle
leaf, so that a request can declare exactly what the validators will check. The only readable name is the record's
class. The index proves nothing: validators check the real leaf, and refuse a request that is based on a wrong entry.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.records.manifest import Manifest
from p2pledger.records.version_history import Lineage
from p2pledger.records.wholes import Whole

_FORMAT = "p2pledger/chart-index/1"
CHARACTERS_MAX = 64 * 1024 * 1024
_REF = re.compile(r"([0-9a-f]{32})/(0|[1-9][0-9]{0,8})")


@dataclass(frozen=True, slots=True)
class IndexEntry:
    """One record in a chart index, described by the handles in its Merkle leaf."""

    ref: RecordRef
    resource_class: str
    """The readable name of the record's class, such as `allergy`. The handle for this name is `class_handle`."""
    class_handle: bytes
    compartments: tuple[bytes, ...]
    labels: tuple[bytes, ...]
    """The handles of the record's sensitive labels."""
    authors: tuple[bytes, ...]
    encounter: bytes | None
    month: int
    related_classes: tuple[bytes, ...] = ()
    """Further class handles that the consents must allow. They are in no leaf, and in no index file."""
    wholes: frozenset[Whole] = frozenset()
    """The excluded visits and records that it belongs to. They are in no leaf or index file either."""
    original: RecordRef | None = None
    """The stay of which this is a reduced copy. That is in no leaf or index file either."""


@dataclass(frozen=True, slots=True)
class ChartIndex:
    """An index of one patient's records at one custodian."""

    pid: bytes
    custodian: bytes
    entries: tuple[IndexEntry, ...]
    duplicates: tuple[bytes, ...] = ()
    """In an index file: the merged identities that have further records, each in an index of its own."""

    @staticmethod
    def of(manifests: Sequence[Manifest], *, with_earlier: bool = False) -> "ChartIndex":
        """Build the chart index from these manifests, listing the records that have a key capsule.

        Only the latest version of each record is listed, unless `with_earlier` is set. Raises InvalidInput unless all
        manifests belong to one chart.
        """
        owners = {(manifest.pid, manifest.custodian) for manifest in manifests}
        if len(owners) != 1:
            raise InvalidInput(
                f"cannot index {len(manifests)} batches of {len(owners)} charts; an index covers exactly one chart"
            )
        ((pid, custodian),) = owners
        lineage = Lineage(manifests)
        entries = (entry for manifest in manifests for entry in _entries(manifest))
        return ChartIndex(
            pid, custodian, tuple(entry for entry in entries if with_earlier or lineage.later(entry.ref) is None)
        )

    def of_classes(self, *classes: str) -> "ChartIndex":
        """Return an index of only the records of these classes. Raises InvalidInput if a class has no records."""
        found = {entry.resource_class for entry in self.entries}
        missing = sorted(set(classes) - found)
        if missing:
            raise InvalidInput(f"no record of class {', '.join(missing)}; there are {', '.join(sorted(found))}")
        chosen = tuple(entry for entry in self.entries if entry.resource_class in classes)
        return ChartIndex(self.pid, self.custodian, chosen)

    def at(self, places: Iterable[int]) -> "ChartIndex":
        """Return an index of only the records at these positions."""
        return ChartIndex(self.pid, self.custodian, tuple([self.entries[place] for place in places]))

    def of_records(self, refs: Iterable[RecordRef]) -> "ChartIndex":
        """Return an index of only these records. Raises InvalidInput if one of them is not listed."""
        by_ref = {(entry.ref.batch_id, entry.ref.index): entry for entry in self.entries}
        wanted = list(refs)
        missing = [str(ref) for ref in wanted if (ref.batch_id, ref.index) not in by_ref]
        if missing:
            raise InvalidInput(f"the index does not list record {', '.join(missing)}")
        chosen = tuple(by_ref[ref.batch_id, ref.index] for ref in wanted)
        return ChartIndex(self.pid, self.custodian, chosen)

    @property
    def refs(self) -> tuple[RecordRef, ...]:
        return tuple(entry.ref for entry in self.entries)

    @property
    def wholes(self) -> set[Whole]:
        return {one for entry in self.entries for one in entry.wholes}

    def without_doubt(self, unknown_author: bytes, unknown_visit: bytes) -> "ChartIndex":
        """Return the index as it would be if all that is unclear had turned out to be something that nobody names."""

        def cleared(one: IndexEntry) -> IndexEntry:
            authors = tuple(self.custodian if name == unknown_author else name for name in one.authors)
            visit = self.custodian if one.encounter == unknown_visit else one.encounter
            wholes = frozenset(whole for whole in one.wholes if not whole.is_in_doubt)
            return replace(one, authors=authors, encounter=visit, wholes=wholes)

        return replace(self, entries=tuple(map(cleared, self.entries)))

    def dump(self) -> str:
        """Serialise the index as canonical JSON."""
        document = {
            "format": _FORMAT,
            "pid": self.pid.hex(),
            "custodian": self.custodian.hex(),
            "records": [_written(entry) for entry in self.entries],
        }
        if self.duplicates:  # Earlier releases ignore this member.
            document["duplicates"] = [one.hex() for one in self.duplicates]
        return json.dumps(document, indent=1) + "\n"

    @staticmethod
    def load(text: str) -> "ChartIndex":
        """Parse a chart index from its JSON text. Raises InvalidInput."""
        if len(text) > CHARACTERS_MAX:
            raise InvalidInput(f"chart index of {len(text)} characters, the limit is {CHARACTERS_MAX}")
        try:
            parts: Mapping[str, Any] = read_json(text, "a chart index")
            if parts["format"] != _FORMAT:
                raise InvalidInput(f"not a chart index: format {parts['format']!r}, this version reads {_FORMAT!r}")
            entries = tuple(_read(one) for one in parts["records"])
            duplicates = tuple(map(_handle, parts.get("duplicates", ())))
            return ChartIndex(_handle(parts["pid"]), _handle(parts["custodian"]), entries, duplicates)
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise InvalidInput(f"not a chart index: {error}") from error


def _entries(manifest: Manifest) -> Iterable[IndexEntry]:
    for entry, leaf in zip(manifest.entries, manifest.leaves(), strict=True):
        if leaf.capsule is None:
            continue
        assert leaf.resource_class is not None, "every leaf that is made from a manifest names its class"
        yield IndexEntry(
            ref=manifest.ref(entry.index),
            resource_class=entry.resource_class,
            class_handle=leaf.resource_class,
            compartments=leaf.compartments,
            labels=leaf.labels,
            authors=leaf.authors,
            encounter=leaf.encounter,
            month=leaf.month,
            original=entry.original,
        )


def _written(entry: IndexEntry) -> dict[str, Any]:
    return {
        "record": str(entry.ref),
        "class": entry.resource_class,
        "class handle": entry.class_handle.hex(),
        "compartments": [handle.hex() for handle in entry.compartments],
        "labels": [handle.hex() for handle in entry.labels],
        "authors": [handle.hex() for handle in entry.authors],
        "encounter": None if entry.encounter is None else entry.encounter.hex(),
        "month": entry.month,
    }


def _read(parts: Mapping[str, Any]) -> IndexEntry:
    match = _REF.fullmatch(parts["record"])
    if match is None:
        raise InvalidInput(f"not a chart index: {parts['record']!r} is not BATCH/INDEX")
    month = parts["month"]
    if type(month) is not int or not isinstance(parts["class"], str):
        raise InvalidInput(
            f"not a chart index: the class of record {parts['record']} must be a string and its month an integer, but "
            f"they are {parts['class']!r} and {month!r}"
        )
    return IndexEntry(
        ref=RecordRef(bytes.fromhex(match[1]), int(match[2])),
        resource_class=parts["class"],
        class_handle=_handle(parts["class handle"]),
        compartments=_handles(parts["compartments"]),
        labels=_handles(parts["labels"]),
        authors=_handles(parts["authors"]),
        encounter=None if parts["encounter"] is None else _handle(parts["encounter"]),
        month=month,
    )


def _handles(texts: Sequence[str]) -> tuple[bytes, ...]:
    return tuple(_handle(text) for text in texts)


def _handle(text: str) -> bytes:
    if not isinstance(text, str) or not re.fullmatch(r"[0-9a-f]{32}", text):
        raise InvalidInput(f"not a chart index: {text!r} is not 32 hexadecimal digits")
    return bytes.fromhex(text)
