"""A cache of state reads and of values derived from them. Writes keep it correct.

Most transactions ask what earlier ones have asked: who is acting, and under which rules. A `StateCache` keeps the
results of `remembered` functions across blocks, together with every key and prefix that they read, and drops a result
when one of those is written. A cached result therefore equals a fresh one, as long as the function depends only on its
argument and the state. Plain reads are cached only from one block to the next, for admission and for queries.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import wraps
from typing import Any, Protocol, TypeVar, cast

from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput
from p2pledger.state.view import StateView, Writes

A = TypeVar("A", bound=Hashable)
R = TypeVar("R")
Place = tuple[Callable[..., Any], Any]
"""The cache key of a derived value: a `remembered` function and its argument."""
Matches = Callable[[bytes], bool]
"""A pure test of a state value."""

_UNKNOWN: Any = object()
REMEMBERED_MAX = 65_536
"""The cache is cleared when it holds this many keys. The set of frequently read keys is far smaller."""
DERIVED_MAX = 16_384
"""The cache is also cleared at this many derived values. Dropped values count, as their other dependencies still list
them.
"""
DEPENDENCIES_MAX = 65_536
"""It is also cleared once they have recorded this many keys and prefixes. Most values read one or two, but some read
hundreds, and each takes a few hundred bytes.
"""
LARGE_BYTES, LARGE_BYTES_MAX = 1_024, 8 * 1024**2
"""A derived value is large if it was made from more bytes than the first number. The cache is cleared when the large
ones exceed the second number.
"""
FREQUENT_USES, COUNTED_MAX = 12, 4_096
"""An argument of `remembered_if_frequent` is frequent at this many uses. Counting restarts at that many arguments."""


class Get(Protocol):
    """A function that looks up a key."""

    def __call__(self, key: bytes) -> bytes | None: ...


class _Values(dict[bytes, bytes | None]):
    """A dict that reads a missing key from the state and then keeps it."""

    __slots__ = ("read",)

    def __init__(self, read: Get) -> None:
        super().__init__()
        self.read = read

    def __missing__(self, key: bytes) -> bytes | None:
        if len(self) >= REMEMBERED_MAX:
            self.clear()
        value = self[key] = self.read(key)
        return value


class StateCache:
    """A cache of state reads and derived values.

    One state view owns it at a time, and must report every write to it.
    """

    __slots__ = (
        "_dependencies",
        "_depending",
        "_derivations",
        "_filtering",
        "_large",
        "_large_bytes",
        "_watched",
        "derived",
        "get",
        "uses",
        "values",
    )

    def __init__(self, read: Get) -> None:
        self.values = _Values(read)
        self.get = cast(Get, self.values.__getitem__)
        """Looks up a key. For a cached key, no Python function is called."""
        self.derived: dict[Place, Any] = {}
        self.uses: dict[Place, int] = {}
        """How often each value was recently computed without being cached."""
        self._derivations = self._dependencies = 0
        self._depending: dict[bytes, list[Place]] = {}
        """The derived values that depend on each key or prefix."""
        self._filtering: dict[bytes, dict[Matches, list[Place]]] = {}
        """The derived values that depend only on the matching rows under each prefix."""
        self._large: dict[Place, int] = {}
        self._large_bytes = 0
        self._watched: dict[int, set[int]] = {}
        """The first bytes of all keys on which derived values depend, each with the lengths of its scanned prefixes."""

    def read_by(self, read: Get) -> None:
        """Forget the cached reads, and use `read` from now on. The derived values must be right for its state."""
        self.values.clear()
        self.values.read = read

    def note(self, writes: Writes) -> None:
        """Cache these writes, and drop the derived values that depend on them."""
        self.values.update(writes)
        self.invalidate(writes)

    def invalidate(self, writes: Writes) -> None:
        """Drop the derived values that depend on these writes. This is enough for an owner that caches no reads."""
        watched = self._watched
        for key in writes:
            if key[0] in watched:
                self._forget_readers(key, writes[key])

    def drop(self, keys: Iterable[bytes]) -> None:
        """Drop derived values like `invalidate`, for keys whose new values are unknown."""
        for key in keys:
            if key[0] in self._watched:
                self._forget_readers(key, _UNKNOWN)

    def _forget_readers(self, key: bytes, value: bytes | None) -> None:
        """Drop the derived values that have read a key, have scanned over it, or have a filter that it now passes."""
        self._forget(key)
        for length in self._watched[key[0]]:
            self._forget(key[:length])
            filters = self._filtering.get(key[:length])
            if filters and value is not None:
                for matches in [one for one in filters if _may_match(one, value)]:
                    self._evict(filters.pop(matches))

    def _forget(self, read: bytes) -> None:
        if read in self._depending:
            self._evict(self._depending.pop(read))

    def _evict(self, places: list[Place]) -> None:
        for place in places:
            self.derived.pop(place, None)
            if self._large:
                self._large_bytes -= self._large.pop(place, 0)

    def derive(self, place: Place, state: StateView) -> Any:
        """Call a function on `state`, and cache its result with the keys and prefixes that it read."""
        is_full = self._derivations >= DERIVED_MAX or self._dependencies >= DEPENDENCIES_MAX
        if is_full or self._large_bytes > LARGE_BYTES_MAX:
            self._derivations = self._dependencies = self._large_bytes = 0
            for known in (self.derived, self._depending, self._filtering, self._large, self._watched):
                known.clear()
        self._derivations += 1
        noting = _Noting(state)
        function, argument = place
        value = function(argument, noting)
        self._dependencies += len(noting.keys) + len(noting.scans)
        for key in noting.keys:
            self._depending.setdefault(key, []).append(place)
            if key and key[0] not in self._watched:
                self._watched[key[0]] = set()
        for prefix, matches in noting.scans:
            self._watched.setdefault(prefix[0], set()).add(len(prefix))
            if matches is None:
                self._depending.setdefault(prefix, []).append(place)
            else:
                self._filtering.setdefault(prefix, {}).setdefault(matches, []).append(place)
        if noting.size > LARGE_BYTES:
            self._large[place] = noting.size
            self._large_bytes += noting.size
        self.derived[place] = value
        return value


def _may_match(matches: Matches, value: bytes) -> bool:
    """Apply a filter to a written value. It must not raise, or the write would depend on what is cached."""
    try:
        return value is _UNKNOWN or matches(value)
    except InvalidInput:
        return True


class _Noting:
    """A view that records which keys and prefixes are read."""

    __slots__ = ("_state", "keys", "scans", "size")

    def __init__(self, state: StateView) -> None:
        self._state = state
        self.keys: set[bytes] = set()
        self.scans: set[tuple[bytes, Matches | None]] = set()
        self.size = 0
        """The bytes of all values that were returned."""

    def get(self, key: bytes) -> bytes | None:
        """Record the key and return its value."""
        self.keys.add(key)
        value = self._state.get(key)
        if value is not None:
            self.size += len(value)
        return value

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Record the prefix and scan it."""
        assert prefix, "what a function makes of the whole state is not remembered"
        self.scans.add((prefix, None))
        return map(self._counted, self._state.scan(prefix, start))

    def scan_matching(self, prefix: bytes, matches: Matches) -> list[tuple[bytes, bytes]]:
        """Record the filter and the keys of the rows that pass it, and return those rows."""
        self.scans.add((prefix, matches))
        rows = scan_matching(prefix, matches, self._state)
        self.keys.update(key for key, _ in rows)
        return [*map(self._counted, rows)]

    def _counted(self, row: tuple[bytes, bytes]) -> tuple[bytes, bytes]:
        self.size += len(row[1])
        return row


def scan_matching(prefix: bytes, matches: Matches, state: StateView) -> list[tuple[bytes, bytes]]:
    """Return the rows under a prefix whose values pass a test, in ascending order.

    A `remembered` function that scans this way keeps its result when other rows under the prefix are written.
    """
    if isinstance(state, _Noting):
        return state.scan_matching(prefix, matches)
    return [row for row in state.scan(prefix) if matches(row[1])]


class CachingView:
    """The base class of state views that have a cache."""

    __slots__ = ("derived", "get", "memory")

    def __init__(self, memory: StateCache) -> None:
        self.recall(memory)

    def recall(self, memory: StateCache) -> None:
        """Use `memory` as this view's cache."""
        self.memory = memory
        self.get: Get = memory.get
        self.derived = memory.derived


def remembered(function: Callable[[A, StateView], R]) -> Callable[[A, StateView], R]:
    """Decorate `function(argument, state)` so that it runs again only after something that it read was written.

    The result must be immutable and depend only on the two arguments. Nested calls to such functions are not cached.
    """

    @wraps(function)
    def recalled(argument: A, state: StateView) -> R:
        if not isinstance(state, CachingView):
            return function(argument, state)
        place = (function, argument)
        value: R = state.derived.get(place, _UNKNOWN)
        return state.memory.derive(place, state) if value is _UNKNOWN else value

    return recalled


def remembered_if_frequent(function: Callable[[A, StateView], R]) -> Callable[[A, StateView], R]:
    """Decorate like `remembered` a function that is mostly asked about patients, few of whom come again soon.

    Recording what a function reads costs more than running it, so that is done only for frequent arguments. It is the
    same function either way, so the result never depends on the cache.
    """

    @wraps(function)
    def recalled(argument: A, state: StateView) -> R:
        if not isinstance(state, CachingView):
            return function(argument, state)
        place = (function, argument)
        value: R = state.derived.get(place, _UNKNOWN)
        if value is not _UNKNOWN:
            return value
        uses = state.memory.uses
        if len(uses) >= COUNTED_MAX:
            uses.clear()
        count = uses[place] = uses.get(place, 0) + 1
        return function(argument, state) if count < FREQUENT_USES else state.memory.derive(place, state)

    return recalled


__getattr__ = names_of(__name__)
