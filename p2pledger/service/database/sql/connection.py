"""What the rest of the package needs from a connection, whichever database it leads to."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

from p2pledger.service.database.sql.statements import Statement, Statements

if TYPE_CHECKING:
    from p2pledger.service.database.sql.postgres_statements import PostgresStatements

WAIT_S = 30.0
"""How long a transaction waits for the write lock."""
Row = tuple[Any, ...]


class Connection(ABC):
    """One open connection, used by one thread at a time. Its calls raise StoreError, and no error of a driver.

    After a failure it refuses all further statements, because its transaction may have been rolled back.
    """

    sql: Statements
    server_sql: "PostgresStatements"
    """The further statements of a server. A connection to a file does not have them."""
    raw: Any
    """The driver's connection, in autocommit mode."""
    has_changed = False
    """Whether the current transaction has changed any row."""
    has_failed = False

    @abstractmethod
    def run(self, statement: Statement, /, **values: Any) -> list[Row]:
        """Run a statement, and return its rows."""

    @abstractmethod
    def run_each(self, statement: Statement, rows: Iterable[Mapping[str, Any]], /, **values: Any) -> list[Row]:
        """Run a statement for each of `rows`, with as few round trips as possible, and return all results."""

    @abstractmethod
    def page(self, statement: Statement, rows_max: int, bytes_max: int, /, **values: Any) -> list[Row]:
        """Return a query's first rows, up to the one with which the sizes of the last column reach `bytes_max`."""

    @abstractmethod
    def has_table(self, name: str) -> bool:
        """Return whether the database has a table."""

    @abstractmethod
    def now_ms(self, own_clock: Callable[[], int]) -> int:
        """Return the time that all users of the database agree on: the server's, or else `own_clock`."""

    @abstractmethod
    def begin(self, turn: str | None) -> None:
        """Begin a transaction that may write, once no other with the same `turn` is under way."""

    def begin_small(self) -> None:
        """Begin a transaction without a turn that changes little, as a queue's does with every answer of a gateway."""
        self.begin(None)

    @abstractmethod
    def begin_snapshot(self) -> None:
        """Begin a transaction that only reads, and sees no later commit."""

    @abstractmethod
    def probe(self) -> None:
        """Commit a write that needs room on the disk and leaves nothing behind. No transaction may be under way."""

    @abstractmethod
    def require_writes(self) -> None:
        """Raise StoreUnreachable unless a server is up (`write_gate.py`). A file has no outages to wait out."""

    @abstractmethod
    def take_turn(self, turn: str) -> None:
        """Wait briefly for the transactions that have taken this turn, and keep it until this one ends."""

    @abstractmethod
    def keep_alive(self) -> None:
        """Keep the database from taking a transaction that is busy computing for a frozen one."""

    @abstractmethod
    def commit(self) -> None:
        """Commit durably."""

    @abstractmethod
    def rollback(self) -> None:
        """Discard the transaction."""

    @abstractmethod
    def is_usable(self) -> bool:
        """Return whether an idle connection still leads to the right database, without a round trip."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection, which discards any transaction."""


class Driver(Protocol):
    """Opens connections to one database."""

    def open(self) -> Connection:
        """Connect. Raises StoreError, also if the database does not have this release's format."""

    def connect(self, timeout_s: int = 0) -> Connection:
        """Connect whatever the database's format or state, with another statement timeout if one is given."""

    def upgrade(self) -> int:
        """Bring the database to this release's format, and return the one that it had. Raises StoreError."""

    def require_no_outage_since(self, began_s: float) -> None:
        """Raise StoreUnreachable if the database has failed since this monotonic time, and has not answered again."""

    def last_refusal_s(self) -> float:
        """Return the monotonic time at which a server last refused a real write."""
