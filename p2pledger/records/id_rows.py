"""The rows that say which record ids occur in more than one chart. docs/reference/formats.md has format 1.

`custodian/reads/record_ids.py` fills and reads them. They never forget an id, because links to an erased record
outlive it, but an erasure removes whose the record was.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from p2pledger.health.fhir.directory_types import CORE_DIRECTORY
from p2pledger.health.fhir.identity import is_globally_unique
from p2pledger.health.records.commitments import FHIR_JSON
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError
from p2pledger.records.batch_rows import Rows
from p2pledger.records.manifest import ManifestEntry

USES, INDEXED, PROGRESS = "id uses", "id index batches", "id index"
_FORMAT = 1
_MARK_BYTES = 8
VARIOUS = bytes(_MARK_BYTES)


@dataclass(frozen=True, slots=True)
class IdUse:
    """What all records with one id have in common. Each field is a `mark`, or VARIOUS."""

    chart: bytes
    server: bytes = VARIOUS
    content: bytes = VARIOUS
    """This and `server` are noted only for directory records, of which many charts have a copy."""

    def joined(self, other: "IdUse") -> "IdUse":
        pairs = (self.chart, other.chart), (self.server, other.server), (self.content, other.content)
        return IdUse(*(ours if ours == theirs else VARIOUS for ours, theirs in pairs))

    @property
    def are_copies(self) -> bool:
        return self.server != VARIOUS or self.content != VARIOUS


@dataclass(frozen=True, slots=True)
class IdRows:
    """The index as seen through one connection. All methods raise StoreError."""

    rows: Rows

    def uses(self, names: Iterable[str]) -> dict[str, IdUse]:
        """Return what is known about each `Type/id` that any record has had."""
        keys = {_key(name): name for name in names}
        return {keys[key]: _load(row) for key, row in self.rows.get_many(USES, keys).items()}

    def add(self, uses: Mapping[str, IdUse]) -> None:
        """Join these uses with the stored ones. Repeating this, in any order, gives the same rows."""
        self.indexed_count()  # This refuses a newer format.
        known = self.uses(uses)
        joined = ((name, use.joined(known.get(name, use))) for name, use in uses.items())
        changed = {name: use for name, use in joined if use != known.get(name)}
        self.rows.put(USES, {_key(name): one.chart + one.server + one.content for name, one in changed.items()})

    def disown(self, erased: Collection[ManifestEntry]) -> None:
        """Remove the chart from the ids of these records. A service that is just indexing them cannot put it back."""
        uses = {name: IdUse(VARIOUS) for one in erased if not is_directory(one) for name in indexed_names(one)}
        copies = self.uses(name for one in erased if is_directory(one) for name in indexed_names(one))
        self.add(uses | {name: replace(use, chart=VARIOUS) for name, use in copies.items()})

    def indexed(self, batches: Iterable[bytes]) -> Collection[bytes]:
        """Return those of these batches whose ids have all been added."""
        return self.rows.get_many(INDEXED, batches).keys()

    def note_indexed(self, batches: Collection[bytes]) -> int:
        """Note that all ids of these batches have been added, and return the new `indexed_count`."""
        count = self.indexed_count() + len(batches)
        self.rows.put(INDEXED, dict.fromkeys(batches, b""))
        self.rows.put(PROGRESS, {b"": bytes([_FORMAT]) + count.to_bytes(8)})
        return count

    def indexed_count(self) -> int:
        """Return how many batches have been entered."""
        row = self.rows.get(PROGRESS, b"") or bytes([_FORMAT])
        if row[0] != _FORMAT:
            raise StoreError(
                f"the index of record ids has format {row[0]}, and this release reads format {_FORMAT}; "
                "use the release that wrote it"
            )
        return int.from_bytes(row[1:])


def indexed_names(entry: ManifestEntry) -> list[str]:
    """Return each `Type/id` under which a record is indexed, its own first.

    A Patient is left out. Gateways never ask about one, and a partner must not learn who has a chart here.
    So is an id that no two charts share by chance, except a visit's, which shows that a record is misfiled.
    """
    if entry.fhir_id is None or entry.resource_type == "Patient":
        return []
    if is_globally_unique(entry.fhir_id) and entry.resource_type != "Encounter":
        return []
    is_file = entry.resource_type == "DocumentReference" and entry.media_type != FHIR_JSON  # It is served as both.
    kinds = [entry.resource_type, "Binary"] if is_file else [entry.resource_type]
    return [f"{kind}/{entry.fhir_id}" for kind in kinds]


def is_directory(entry: ManifestEntry) -> bool:
    """Return whether a record is of a type of which many charts can have a copy."""
    return entry.resource_type in CORE_DIRECTORY


def mark(name: str, value: bytes) -> bytes:
    """Hash a value with the record's name, so that the rows of one patient or server cannot be grouped."""
    return sha256(encode((name, value)))[:_MARK_BYTES]


def _key(name: str) -> bytes:
    return sha256(name.encode())[:16]


def _load(row: bytes) -> IdUse:
    return IdUse(*(row[start : start + _MARK_BYTES] for start in range(0, len(row), _MARK_BYTES)))
