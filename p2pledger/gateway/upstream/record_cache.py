"""Parse each upstream record once, and recognise it afterwards by the hash of its bytes.

The cache never stands in for the upstream server: a record is found here only when the server has just sent the very
same bytes again. Whatever `ExtractedResource.derived` has computed from those bytes, such as the record's own labels,
comes with it. Inherited labels depend on other records, so they are worked out for every answer.
"""

from hashlib import sha256
from operator import itemgetter
from threading import Lock
from typing import Generic, TypeVar

from cachetools import LRUCache

from p2pledger.health.fhir.spans import (
    BundleEnd,
    ExtractedResource,
    FileItem,
    LeftOut,
    Resource,
    plain_entry,
    read,
    split_bundle,
    split_entries,
)
from p2pledger.primitives.text import text_of

T = TypeVar("T")
RESPONSE_BYTES_MAX = 256 * 1024 * 1024
CACHE_BYTES = 16 * 1024 * 1024
_RECORD_BYTES_MIN = 512
"""The least size that a record counts as, because its derived values take memory too."""


class RecordCache:
    """Caches the most recently parsed records, up to a total size as sent. It is thread-safe."""

    def __init__(self, bytes_max: int = CACHE_BYTES) -> None:
        self._records = _SharedCache[tuple[ExtractedResource, bool]](bytes_max)
        """Each record, and whether its entry is a search match."""
        self._pages = _SharedCache[tuple[list[FileItem], int]](bytes_max // 2)
        """The items of whole pages, and their number of matches. Label lookups get the same lists again and again."""

    def read(self, data: bytes) -> list[FileItem]:
        """Parse a response with the results and errors of `spans.read`.

        Each record's `around` has at least `_context`.
        """
        if (seen := self._plain_bundle(data)) is not None:
            return seen
        key = b"whole" + sha256(data).digest()
        if (known := self._records.get(key)) is not None:
            return [known[0]]
        seen = list(read([text_of(data, "answer", RESPONSE_BYTES_MAX)]))
        if len(seen) == 1 and isinstance(seen[0], ExtractedResource):
            self._records.put(key, (seen[0], True), len(data))
        end = next((one for one in seen if isinstance(one, BundleEnd)), None)
        return [one.within(end.head, one.index) if end and isinstance(one, ExtractedResource) else one for one in seen]

    def _plain_bundle(self, data: bytes) -> list[FileItem] | None:
        if (split := split_bundle(data)) is None:
            return None
        head, entries = split
        around = _context(head)
        key = sha256(entries).digest() + sha256(ascii(around).encode()).digest()
        if (page := self._pages.get(key)) is None:
            if (page := self._page(entries, around)) is None:
                return None
            self._pages.put(key, page, max(len(entries), len(page[0]) * _RECORD_BYTES_MIN) + len(data) - len(entries))
        return [*page[0], BundleEnd("", head, page[1])]

    def _page(self, data: bytes, around: Resource) -> tuple[list[FileItem], int] | None:
        if (entries := split_entries(data)) is None:
            return None
        seen, matches = list[FileItem](), 0
        for index, entry in enumerate(entries):
            key = sha256(entry).digest()
            known = self._records.get(key)
            if (found := known or plain_entry(bytes(entry))) is None:
                return None
            item, is_match = found
            if known is None and isinstance(item, ExtractedResource):
                self._records.put(key, (item, is_match), len(item.data))
            seen.append(item if isinstance(item, LeftOut) else item.within(around, index))
            matches += is_match
        return seen, matches


def _context(head: Resource) -> Resource:
    """Return what a Bundle says about its records: its type and marks, but not when or how it was searched for."""
    meta = head.get("meta")
    if isinstance(meta, dict):
        meta = {name: value for name, value in meta.items() if name != "lastUpdated" or not isinstance(value, str)}
    return {"type": head.get("type"), **({"meta": meta} if meta else {})}


class _SharedCache(Generic[T]):
    """A thread-safe cache that is bounded by the total size of its values."""

    def __init__(self, bytes_max: int) -> None:
        self._known, self._lock = LRUCache[bytes, tuple[T, int]](bytes_max, itemgetter(1)), Lock()

    def get(self, key: bytes) -> T | None:
        with self._lock:
            try:
                return self._known[key][0]
            except KeyError:
                return None

    def put(self, key: bytes, value: T, size: int) -> None:
        size = max(size, _RECORD_BYTES_MIN)
        if size <= self._known.maxsize // 16:  # One scan must not evict charts.
            with self._lock:
                self._known[key] = value, size
