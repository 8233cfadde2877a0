"""The stores of simulated gateways: real SQLite files, which fail as a server or a killed process would.

SQLite syncs in C, so its commits count as durable, like LMDB's in the layer below.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from p2pledger.home.store_settings import Location
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store

Moment = Literal["before a read", "before a commit", "after a commit"]
_KEYS = StoreKeys.derive(bytes(32), "gateway")


@dataclass(slots=True)
class SharedDatabase:
    """A store that all gateways use, in place of a server."""

    file: Path
    is_down: bool = False
    lost_replies: float = 0.0
    """The probability that a commit succeeds, but its caller never hears of it."""


class FaultyStore(Store):
    """A store that calls `admit` around everything that it does. That may raise StoreError."""

    def __init__(self, file: Path, admit: Callable[[Moment], None] = lambda _: None) -> None:
        super().__init__(Location(file, journal="wal"), _KEYS)
        self._admit = admit

    def connect(self) -> AbstractContextManager[Any]:
        self._admit("before a read")
        return super().connect()

    @contextmanager
    def begin(self, turn: str | None = None) -> Iterator[Any]:
        self._admit("before a commit")
        with super().begin(turn) as connection:
            yield connection
        self._admit("after a commit")
