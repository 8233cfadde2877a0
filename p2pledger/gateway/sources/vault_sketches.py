"""Let a search by code skip the key release for records that the reader has just opened and that cannot match.

A vault cannot look inside records, so a filtered search opens all of a type, and a chart view makes several such
searches. For a minute after a record was opened, the gateway keeps a sketch of it: one of 256 bits for each code and
category. A sketch only rules records out, and only under the access that opened them. Every match is opened afresh.
"""

from collections.abc import Hashable, Iterable, Sequence
from weakref import WeakValueDictionary

import trio
from cachetools import TTLCache

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.search.matching import codes_in, required_codes
from p2pledger.gateway.sources.vault_sessions import Readable
from p2pledger.health.records.commitments import RecordRef

_SKETCHED = ("category", "code")
_BITS, _SKETCH_LIFETIME_S, _SKETCHES_MAX = 256, 60, 100_000


class CodeSketches:
    """The sketches of the records that were opened recently."""

    def __init__(self) -> None:
        self._sketches = TTLCache[tuple[bytes, RecordRef], int](_SKETCHES_MAX, _SKETCH_LIFETIME_S, trio.current_time)
        self._locks: WeakValueDictionary[Hashable, trio.Lock] = WeakValueDictionary()

    def lock_for(self, search: Hashable) -> trio.Lock:
        """Return a lock for searches through the same records, so that the second can use the first one's sketches."""
        return self._locks.setdefault(search, trio.Lock())

    def note(self, opened: Iterable[tuple[Readable, ExtractedResource]]) -> None:
        """Store a sketch of each of these decrypted records."""
        for one, item in opened:
            codes = ((name, code) for name in _SKETCHED for code in codes_in(item.resource, name))
            self._sketches[one.ticket.access_id, one.record.ref] = _sketch(codes)

    def candidates(
        self, records: Sequence[Readable], resource_type: str, filters: Sequence[tuple[str, str]]
    ) -> list[Readable]:
        """Return the records that may match, and at least one of each access, so that the validators still check it."""
        asked = ((name, required_codes(resource_type, name, value)) for name, value in filters if name in _SKETCHED)
        masks = [_sketch((name, code) for code in codes) for name, codes in asked if codes]

        def may_match(one: Readable) -> bool:
            sketch = self._sketches.get((one.ticket.access_id, one.record.ref))
            return sketch is None or all(sketch & mask for mask in masks)

        found = [*filter(may_match, records)]
        checked = {one.ticket.access_id for one in found}
        return [*found, *{one.ticket.access_id: one for one in records if one.ticket.access_id not in checked}.values()]


def _sketch(codes: Iterable[tuple[str, str]]) -> int:
    return sum({1 << hash(one) % _BITS for one in codes})
