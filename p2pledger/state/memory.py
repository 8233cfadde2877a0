"""A cache of state reads and of values derived from them. It lasts across blocks, and writes keep it correct.

Most keys that a transaction reads were also read by earlier ones: who is acting, for whom, and under which rules. A
`StateCache` answers these with one dict lookup. It also caches the results of `remembered` functions, together with
every key and prefix that they read, and drops a result when one of those is written. A cached result therefore equals a
fresh one, as long as the function depends only on its argument and the state.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import wraps
from typing import Any, Protocol, TypeVar, cast

from p2pledger.moved import names_of
from p2pledger.state.view import StateView, Writes

A = TypeVar("A", bound=Hashable)
R = TypeVar("R")
Place = tuple[Callable[..., Any], Any]
"""The cache key of a derived value: a `remembered` function and its argument."""

_UNKNOWN: Any = object()
REMEMBERED_MAX = 65_536
"""The cache is cleared when it holds this many keys. The set of frequently read keys is far smaller."""
DERIVED_MAX = 32_768
"""The cache is also cleared at this many derived values. Dropped values count, as their other dependencies still list
them.
"""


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

    __slots__ = ("_depending", "_derivations", "_scanned", "derived", "get", "values")

    def __init__(self, read: Get) -> None:
        self.values = _Values(read)
        self.get = cast(Get, self.values.__getitem__)
        """Looks up a key. For a cached key, no Python function is called."""
        self.derived: dict[Place, Any] = {}
        self._derivations = 0
        self._depending: dict[bytes, set[Place]] = {}
        """The derived values that depend on each key or prefix."""
        self._scanned: dict[int, set[int]] = {}
        """The lengths of the scanned prefixes, by their first byte."""

    def read_by(self, read: Get) -> None:
        """Use `read` for cache misses from now on. It must read the same state."""
        self.values.read = read

    def note(self, writes: Writes) -> None:
        """Cache these writes, and drop the derived values that depend on them."""
        self.values.update(writes)
        if not self._depending.keys().isdisjoint(writes):
            for key in writes:
                self._forget(key)
        scanned = self._scanned
        if scanned:
            for key in writes:
                if key[0] in scanned:
                    self._forget_lists(key)

    def drop(self, keys: Iterable[bytes]) -> None:
        """Evict these keys, and the derived values that depend on them."""
        for key in keys:
            self.values.pop(key, None)
            self._forget(key)
            self._forget_lists(key)

    def _forget_lists(self, key: bytes) -> None:
        for length in self._scanned.get(key[0], ()):
            self._forget(key[:length])

    def _forget(self, read: bytes) -> None:
        for place in self._depending.pop(read, ()):
            self.derived.pop(place, None)

    def derive(self, place: Place, state: StateView) -> Any:
        """Call a function on `state`, and cache its result with the keys and prefixes that it read."""
        if self._derivations >= DERIVED_MAX:
            self._derivations = 0
            self.derived.clear()
            self._depending.clear()
            self._scanned.clear()
        self._derivations += 1
        noting = _Noting(state)
        function, argument = place
        value = function(argument, noting)
        for read in noting.keys | noting.prefixes:
            self._depending.setdefault(read, set()).add(place)
        for prefix in noting.prefixes:
            self._scanned.setdefault(prefix[0], set()).add(len(prefix))
        self.derived[place] = value
        return value


class _Noting:
    """A view that records which keys and prefixes are read."""

    __slots__ = ("_state", "keys", "prefixes")

    def __init__(self, state: StateView) -> None:
        self._state = state
        self.keys: set[bytes] = set()
        self.prefixes: set[bytes] = set()

    def get(self, key: bytes) -> bytes | None:
        """Record the key and return its value."""
        self.keys.add(key)
        return self._state.get(key)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Record the prefix and scan it."""
        assert prefix, "what a function makes of the whole state is not remembered"
        self.prefixes.add(prefix)
        return self._state.scan(prefix, start)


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


__getattr__ = names_of(__name__)
