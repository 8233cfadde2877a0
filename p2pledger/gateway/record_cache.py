"""Parse each upstream record once, and recognise it afterwards by the hash of its bytes.

The cache never stands in for the upstream server: a record is found here only when the server has just sent the very
same bytes again. Whatever `ExtractedResource.derived` has computed from those bytes, such as the record's own labels,
comes with it. Inherited labels depend on other records, so they are worked out for every answer.
"""

from collections import OrderedDict
from hashlib import sha256
from threading import Lock

from p2pledger.fhir.spans import BundleEnd, ExtractedResource, FileItem, LeftOut, plain_entry, read, split_bundle
from p2pledger.primitives.text import text_of

RESPONSE_BYTES_MAX = 256 * 1024 * 1024
CACHE_BYTES = 16 * 1024 * 1024
_RECORD_BYTES_MIN = 512
"""What a shorter record counts as, because its derived values take room too."""


class RecordCache:
    """The records that were seen last, up to a total size as sent. Several threads may use it at once."""

    def __init__(self, bytes_max: int = CACHE_BYTES) -> None:
        self._bytes_max, self._bytes, self._lock = bytes_max, 0, Lock()
        self._known: OrderedDict[bytes, tuple[ExtractedResource, bool]] = OrderedDict()
        """Each record, and whether its entry is a search match."""

    def read(self, data: bytes) -> list[FileItem]:
        """Return what `spans.read` finds in a response, with `around` filled in. Raise InvalidInput as it does."""
        if (seen := self._plain_bundle(data)) is not None:
            return seen
        key = b"whole" + sha256(data).digest()
        if (known := self._get(key)) is not None:
            return [known[0]]
        seen = list(read([text_of(data, "answer", RESPONSE_BYTES_MAX)]))
        if len(seen) == 1 and isinstance(seen[0], ExtractedResource):
            self._put(key, (seen[0], True))
        end = next((one for one in seen if isinstance(one, BundleEnd)), None)
        return [one.within(end.head, one.index) if end and isinstance(one, ExtractedResource) else one for one in seen]

    def _plain_bundle(self, data: bytes) -> list[FileItem] | None:
        if (split := split_bundle(data)) is None:
            return None
        (head, entries), seen, matches = split, list[FileItem](), 0
        for index, entry in enumerate(entries):
            key = sha256(entry).digest()
            known = self._get(key)
            if (found := known or plain_entry(bytes(entry))) is None:
                return None
            item, is_match = found
            if known is None and isinstance(item, ExtractedResource):
                self._put(key, (item, is_match))
            seen.append(item if isinstance(item, LeftOut) else item.within(head, index))
            matches += is_match
        return [*seen, BundleEnd("", head, matches)]

    def _get(self, key: bytes) -> tuple[ExtractedResource, bool] | None:
        with self._lock:
            if (known := self._known.get(key)) is not None:
                self._known.move_to_end(key)
            return known

    def _put(self, key: bytes, found: tuple[ExtractedResource, bool]) -> None:
        with self._lock:
            if key not in self._known and _size(found[0]) <= self._bytes_max // 16:  # One scan must not evict charts.
                self._known[key] = found
                self._bytes += _size(found[0])
            while self._bytes > self._bytes_max:
                self._bytes -= _size(self._known.popitem(last=False)[1][0])


def _size(item: ExtractedResource) -> int:
    return max(len(item.data), _RECORD_BYTES_MIN)
