"""Share what one request has learnt and a later one needs, so that any of an organisation's gateways can answer that.

A hint says where to look, such as in which chart a reader has met an id. It never says what may be shown. Each process
keeps its own hints in memory and writes them to a store, and a response waits until its hints are there. While the
store is down, nobody waits: the hints are written later, and a gateway knows only its own. Nor does anybody wait for an
embedded store, which only has to outlast a restart, since each caller stays with one worker.
"""

import json
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from itertools import islice
from typing import TypeAlias

import structlog
import trio
from cachetools import LRUCache

from p2pledger.gateway.errors import NO_STORE
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import RequestError

Key: TypeAlias = tuple[str, ...]
Hint: TypeAlias = tuple[str, ...]
_FILE = "hints.db"
_REWRITE_MS = 10_000
"""An unchanged hint is written again only after this time, because another gateway may have replaced it."""
_BATCH_MAX, _UNSAVED_MAX = 2_000, 200_000
_RETRY_S = 1.0
_GATHER_S = 2.0
"""How long hints are gathered for an embedded store, because a commit costs as much as dozens of rows."""
_log = structlog.get_logger()
_awaited: ContextVar[dict["Hints", int] | None] = ContextVar("awaited_hints", default=None)
"""The number of the last hint that the current request has noted."""


@dataclass(frozen=True, slots=True)
class HintTable:
    """One kind of hint."""

    name: str
    lifetime_s: int
    """How long a hint stays in the store."""
    texts_max: int
    """How many strings a process keeps in memory. The hints that were used least recently are forgotten first."""
    is_constant: bool = False
    """Whether a key always has the same hint, so that one in memory need not be read again."""
    combine: Callable[[Hint, Hint], Hint] | None = None
    """Joins a new hint with the one that its key has. Without it, the new one replaces the old."""


@dataclass(frozen=True, slots=True)
class _Entry:
    hint: Hint
    number: int = 0
    """Its place in the order of writing, or 0 if it was read from the store."""
    rewrite_ms: int = 0


class Hints:
    """The hints of one process. Without a store, as in a patient's own gateway, they stay in memory."""

    def __init__(self, store: Store | None = None, wait_s: float = 0) -> None:
        """A store that keeps a request waiting for `wait_s` counts as down, until `save_always` reaches it again."""
        self._store, self._wait_s, self._is_down = store, wait_s, False
        self._memory: dict[HintTable, LRUCache[Key, _Entry]] = {}
        self._unsaved: dict[tuple[HintTable, Key], int] = {}
        """The numbers of the hints that have yet to be written, in ascending order."""
        self._noted = self._saved = 0
        self._work, self._progress = trio.Event(), trio.Event()

    @staticmethod
    def beside(store: Store, wait_s: float) -> "Hints":
        """Keep the hints in a store beside the gateway's, which is not backed up and has its own write lock."""
        location = replace(store.location, file=store.location.file.with_name(_FILE), detects_restores=False)
        return Hints(Store(location, store.keys, lambda: store.now_ms() / 1000), wait_s)

    def note(self, table: HintTable, hints: Mapping[Key, Hint]) -> None:
        """Remember hints, and have the current request wait for them before it responds."""
        memory, now_ms = self._memory_of(table), 0 if self._store is None else self._store.now_ms()
        awaited = None if self._gather_s else _awaited.get()
        for key, new in hints.items():
            entry = memory.get(key)
            hint = new if entry is None or table.combine is None else table.combine(new, entry.hint)
            if len(hint) > table.texts_max:
                continue
            if entry is None or entry.hint != hint or now_ms >= entry.rewrite_ms:
                entry = memory[key] = _Entry(hint, self._enqueue(table, key), now_ms + _REWRITE_MS)
            if awaited is not None and entry.number > self._saved:
                awaited[self] = max(awaited.get(self, 0), entry.number)

    async def find(self, table: HintTable, keys: Collection[Key]) -> dict[Key, Hint]:
        """Return the hints that any gateway has for these keys. Raise NO_STORE if one is unknown in an outage."""
        memory = self._memory_of(table)
        own = {key: memory[key] for key in keys if key in memory}
        is_known = [] if table.combine else [x for x in own if table.is_constant or own[x].number > self._saved]
        asked = [*{*keys}.difference(is_known)]
        stored = await self._ask(table, asked)
        if stored is None and len(own) < len({*keys}):
            raise RequestError(NO_STORE, "the store of hints does not answer")
        found = {key: entry.hint for key, entry in own.items()} | (stored or {})
        for key, hint in (stored or {}).items():
            entry = memory.get(key)
            if entry is not None and table.combine is not None:  # Either side may lack what the other has.
                found[key] = table.combine(entry.hint, hint)
                memory[key] = replace(entry, hint=found[key])
            elif entry is own.get(key) and (entry is None or entry.hint != hint):  # Not noted anew in the meantime.
                memory[key] = _Entry(hint)
        return found

    def own(self, table: HintTable, keys: Collection[Key]) -> dict[Key, Hint]:
        """Return the hints that this process has for these keys."""
        memory = self._memory_of(table)
        return {key: memory[key].hint for key in keys if key in memory}

    @property
    def is_down(self) -> bool:
        """Whether the store does not answer, so that other gateways may know more than this one."""
        return self._is_down

    async def save_always(self) -> None:
        """Write the hints as they are noted, and find out when an outage has ended. Runs until cancelled."""
        while True:
            if not self._unsaved and not self._is_down:
                self._work = trio.Event()
                await self._work.wait()
            if self._gather_s and len(self._unsaved) < _BATCH_MAX:
                await trio.sleep(self._gather_s)
            try:
                await self._save_some()
            except StoreError as error:
                self._note_outage(str(error))
                await trio.sleep(_RETRY_S)

    async def wait_until_saved(self, number: int) -> None:
        """Wait until the hints up to this number are in the store, unless it is down."""
        with trio.move_on_after(self._wait_s):
            while self._saved < number and not self._is_down:
                await self._progress.wait()
            return
        self._note_outage("no answer in time")

    @property
    def _gather_s(self) -> float:
        return 0 if self._store is None or self._store.is_shared else _GATHER_S

    def _memory_of(self, table: HintTable) -> LRUCache[Key, _Entry]:
        if table not in self._memory:
            self._memory[table] = LRUCache(table.texts_max, lambda entry: len(entry.hint))
        return self._memory[table]

    def _enqueue(self, table: HintTable, key: Key) -> int:
        if self._store is None:
            return 0
        self._noted += 1
        self._unsaved.pop((table, key), None)
        self._unsaved[table, key] = self._noted
        if len(self._unsaved) > _UNSAVED_MAX:  # In a long outage, the oldest ones stay with this gateway.
            self._unsaved = dict(islice(self._unsaved.items(), _UNSAVED_MAX // 2, None))
        self._work.set()
        return self._noted

    async def _ask(self, table: HintTable, keys: Sequence[Key]) -> dict[Key, Hint] | None:
        """Return what the store has, or None if it is down."""
        if self._store is None or not keys:
            return {}
        if self._is_down:
            return None
        names = {_encoded(key): key for key in keys}
        try:
            with trio.fail_after(self._wait_s):
                found = await trio.to_thread.run_sync(self._store.get_many, table.name, names, abandon_on_cancel=True)
        except (StoreError, trio.TooSlowError) as error:
            self._note_outage(str(error) or "no answer in time")
            return None
        return {names[name]: _decoded(value) for name, value in found.items()}

    async def _save_some(self) -> None:
        assert self._store is not None
        batch, hints = dict(islice(self._unsaved.items(), _BATCH_MAX)), dict[HintTable, dict[Key, Hint]]()
        for table, key in batch:
            if (entry := self._memory[table].get(key)) is not None:
                hints.setdefault(table, {})[key] = entry.hint
        await trio.to_thread.run_sync(_write, self._store, hints, abandon_on_cancel=True)
        for name, number in batch.items():
            if self._unsaved.get(name) == number:
                del self._unsaved[name]
        self._saved, self._is_down = max(batch.values(), default=self._saved), False
        self._wake_requests()

    def _note_outage(self, reason: str) -> None:
        if not self._is_down:
            _log.warning("hints_not_shared", reason=reason)
        self._is_down = True
        self._work.set()
        self._wake_requests()

    def _wake_requests(self) -> None:
        self._progress.set()
        self._progress = trio.Event()


@asynccontextmanager
async def sharing_hints() -> AsyncIterator[None]:
    """Wait at the end of the block until other gateways can find the hints that it has noted."""
    awaited = dict[Hints, int]()
    outer = _awaited.set(awaited)
    try:
        yield
    finally:
        _awaited.reset(outer)
    for hints, number in [*awaited.items()]:
        await hints.wait_until_saved(number)


def _write(store: Store, hints: Mapping[HintTable, Mapping[Key, Hint]]) -> None:
    with store.transaction() as rows:
        for table, of_table in hints.items():
            named = {_encoded(key): hint for key, hint in of_table.items()}
            if (combine := table.combine) is not None:
                named |= {x: combine(named[x], _decoded(old)) for x, old in rows.get_many(table.name, named).items()}
            expires_ms = store.now_ms() + table.lifetime_s * 1000 + _REWRITE_MS
            rows.put(table.name, {name: _encoded(hint) for name, hint in named.items()}, expires_ms)


def _encoded(texts: Sequence[str]) -> bytes:
    return json.dumps(texts).encode()  # Unlike msgspec, this takes the lone surrogates that a record's JSON can have.


def _decoded(data: bytes) -> Hint:
    return tuple(json.loads(data))
