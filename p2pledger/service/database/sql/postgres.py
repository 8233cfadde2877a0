"""The shared database: a schema on a PostgreSQL server, which may have standbys.

Failover is the server's business. Ours is to notice within seconds that a server is gone, and to find the one that
accepts writes now. TCP notices a dead machine, but the kernel of a frozen server still acknowledges packets, so we also
give up on a server that stays silent for longer than any statement may take. `write_gate.py` decides when a server
that answers is up.

psycopg's errors refer to their connection, which knows the password. So they are never chained to ours.
"""

import math
import os
import select
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from functools import cache
from hashlib import blake2b
from ipaddress import ip_address
from threading import Lock
from typing import Any, TypeVar

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import TransactionStatus

from p2pledger.home.store_settings import Server
from p2pledger.primitives.errors import ConfigError, StoreError, UnusableStore
from p2pledger.service.database.errors import CommitUnknown, DatabaseError, StoreUnavailable, StoreUnreachable
from p2pledger.service.database.sql import connection as connections
from p2pledger.service.database.sql.connection import Connection, Row
from p2pledger.service.database.sql.formats import UPGRADE_TURN, format_of, migrate, require_current_format
from p2pledger.service.database.sql.placement import placement_of
from p2pledger.service.database.sql.postgres_statements import ROOM_PROBE, WRITE_PROBE, PostgresStatements
from p2pledger.service.database.sql.schema import FORMAT
from p2pledger.service.database.sql.statements import Statement
from p2pledger.service.database.sql.write_gate import WriteGate

T = TypeVar("T")
_UPGRADE_S = 3_600
"""How long one statement of a migration may take."""
_PROBE_WAIT_S = 0.25
"""During an outage one thread tries to connect. The others wait so long for it, and then fail."""
_KEEP_ALIVE_S = 1.0
_CHUNK_ROWS, _CHUNK_BYTES = 1_000, 1024 * 1024
_HOST_KEYS = ("host", "hostaddr", "port")

_BUSY = (
    psycopg.errors.LockNotAvailable,
    psycopg.errors.QueryCanceled,
    psycopg.errors.SerializationFailure,
    psycopg.errors.DeadlockDetected,
    psycopg.errors.IdleInTransactionSessionTimeout,
)
"""Timeouts, and conflicts between transactions. They say nothing about the server, so `WriteGate` is not told."""
_NO_COMMIT = "a commit does not end, as when its synchronous standby is down or a table is locked"

_BACKEND = Statement("SELECT pg_backend_pid()", is_change=False)
_CONFIGURE = Statement(
    """SELECT set_config(name, value, false) FROM unnest(%(names)s::text[], %(values)s::text[]) AS given (name, value)
    UNION ALL SELECT set_config('synchronous_commit', 'on', false)
    WHERE current_setting('synchronous_commit') IN ('off', 'local')""",
    is_change=False,
)
_HAS_TABLE = Statement("SELECT 1 WHERE to_regclass(%(name)s) IS NOT NULL", is_change=False)
_HAS_SCHEMA = Statement("SELECT 1 FROM pg_namespace WHERE nspname = %(name)s", is_change=False)
_statements = cache(PostgresStatements)


class PostgresDriver:
    """Connects to whichever of a URL's hosts accepts writes."""

    def __init__(self, server: Server) -> None:
        """Raises ConfigError."""
        self.server = server
        self._parameters, self._hosts = _parse(server)
        """The host that answered last comes first."""
        self.failures = 0
        """How many connections have failed. Those from before the last failure are not used again."""
        self._outage: tuple[float, str] | None = None
        """When and why the server last failed, until it answers again."""
        self._probing, self._has_format = Lock(), False
        self.gate = WriteGate()

    def open(self) -> Connection:
        connection = self._connect_or_fail_fast()
        connection.is_in_service = self._has_format
        try:
            if not self._has_format or self.gate.failure:
                self._require_own_session(connection)
            if not self._has_format:  # A running service goes on when the schema is upgraded, which only adds to it.
                require_current_format(connection, self.server)
                self._has_format = True
            if not connection.run(connection.server_sql.share_schema)[0][0]:
                raise StoreUnavailable(f"{self.server} is being moved; wait until 'p2pledger store move' has finished")
            placement_of(connection, self.server).require_in_use(self.server)
        except BaseException:
            connection.close()
            raise
        connection.is_in_service = True
        return connection

    def _require_own_session(self, connection: "PostgresConnection") -> None:
        """Refuse a pooler that gives two connections the same backend, or one connection several."""
        if (backend := connection.run(_BACKEND)) == [(connection.raw.info.backend_pid,)]:
            return  # There is no pooler.
        with closing(self.connect()) as other:
            if other.run(_BACKEND) != backend and all(connection.run(_BACKEND) == backend for _ in range(2)):
                return
        raise (StoreUnreachable if self._has_format else UnusableStore)(
            f"{self.server} is behind a pooler in transaction mode, which loses each connection's settings and locks. "
            "Set its pool_mode to session, or connect directly"
        )

    def connect(self, timeout_s: int = 0) -> Connection:
        return self._connect(timeout_s or self.server.timeout_s)

    def transport(self, connection: Connection) -> tuple[bool, bool, bool, int]:
        """Return whether a connection has TLS, whether that is verified, whether all hosts are local, and their number.

        The server is not asked, because behind a pooler it would describe the pooler's connection.
        """
        is_encrypted, given = connection.raw.pgconn.ssl_in_use, connection.raw.info.get_parameters()
        addresses = [one.get("hostaddr") or one.get("host") or connection.raw.info.host for one in self._hosts]
        is_verified = is_encrypted and given.get("sslmode") == "verify-full"
        return is_encrypted, is_verified, all(map(_is_local, addresses)), len(self._hosts)

    def upgrade(self) -> int:
        with closing(self._connect(_UPGRADE_S)) as connection:
            connection.begin(UPGRADE_TURN)
            if not connection.run(_HAS_SCHEMA, name=self.server.schema):  # IF NOT EXISTS would need the privilege too.
                connection.run(Statement(f"CREATE SCHEMA {_quoted(self.server.schema)}", is_change=True))
            connection.commit()
            if (before := format_of(connection, self.server)) == FORMAT:
                return before
            return migrate(connection, "postgresql+psycopg", self.server)

    def require_no_outage_since(self, began_s: float) -> None:
        if (outage := self._outage) is not None and outage[0] > began_s:
            raise StoreUnreachable(outage[1])

    def last_refusal_s(self) -> float:
        return self.gate.refused_s

    def note_failure(self, reason: str, host: Mapping[str, str] | None = None) -> str:
        """Remember that the server has failed, try `host` last from now on, and return the message for an error."""
        message = f"cannot reach {self.server}: {reason}"
        self._hosts = sorted(self._hosts, key=lambda one: one is host)
        self._outage, self.gate.failure = (time.monotonic(), message), message
        return message

    def _connect_or_fail_fast(self) -> "PostgresConnection":
        if (outage := self._outage) is None:
            return self._connect(self.server.timeout_s)
        if self._probing.acquire(timeout=_PROBE_WAIT_S):
            try:
                if self._outage is not None:
                    return self._connect(self.server.timeout_s)
            finally:
                self._probing.release()
        elif self._outage is not None:
            raise StoreUnreachable(outage[1])
        return self._connect(self.server.timeout_s)

    def _connect(self, timeout_s: int) -> "PostgresConnection":
        reasons = []
        for host in self._hosts:
            try:
                raw = _WatchedConnection.connect(autocommit=True, **self._parameters, **host, **self._password())
            except psycopg.Error as error:
                reason = " ".join(str(error).split())
                reasons.append(f"{host.get('host', '')}: {reason}" if len(self._hosts) > 1 else reason)
                continue
            raw.silence_s = timeout_s + 1
            connection = PostgresConnection(raw, self, host)
            connection.configure(timeout_s)
            self._hosts, self._outage = sorted(self._hosts, key=lambda one: one is not host), None
            return connection
        raise StoreUnreachable(self.note_failure("; ".join(reasons)))

    def _password(self) -> dict[str, Any]:
        if (path := self.server.password_file) is None:
            password = os.environ.get(self.server.password_variable)
            return {"password": password} if password else {}
        try:
            return {"password": path.read_text(encoding="utf-8").rstrip("\r\n")}
        except OSError as error:
            reason = error.strerror
        except UnicodeError:
            reason = "it is not UTF-8 text"
        raise UnusableStore(f"store.password_file = {str(path)!r} cannot be read: {reason}")


def _parse(server: Server) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Return libpq's parameters, and those that select each host. The URL overrides our defaults."""
    try:
        given = {name: str(value) for name, value in conninfo_to_dict(server.url).items()}
    except psycopg.Error as error:
        raise ConfigError(f"store.url is not a PostgreSQL URL: {str(error).strip()}") from None
    lists = {key: given.pop(key).split(",") for key in _HOST_KEYS if key in given}
    count = max(map(len, lists.values()), default=1)
    if any(len(values) != count and (key, len(values)) != ("port", 1) for key, values in lists.items()):
        raise ConfigError("store.url has different numbers of hosts, addresses and ports")
    hosts = [{key: values[number % len(values)] for key, values in lists.items()} for number in range(count)]
    defaults = {
        "application_name": "p2pledger",
        "target_session_attrs": "read-write",
        "connect_timeout": min(max(2, server.timeout_s - 1), 10),
        "keepalives_idle": 5,
        "keepalives_interval": 1,
        "tcp_user_timeout": (server.timeout_s + 1) * 1000,
    }
    return defaults | given, hosts


def _is_local(host: str) -> bool:
    with suppress(ValueError):
        return ip_address(host).is_loopback
    return host == "localhost" or host.startswith(("/", "@"))  # The last two are Unix sockets.


class _Silence(psycopg.OperationalError):
    """The server has neither sent nor accepted anything for too long."""


class _WatchedConnection(psycopg.Connection[Row]):
    """A connection that closes itself when the server is silent."""

    silence_s = math.inf

    def wait(self, gen: Generator[Any, Any, T], *more: Any, **options: Any) -> T:
        try:
            return super().wait(self._watched(gen), *more, **options)
        except _Silence:
            self.close()
            raise

    def _watched(self, steps: Generator[Any, Any, T]) -> Generator[Any, Any, T]:
        """Pass on psycopg's waits for the socket. It is resumed several times a second, with 0 if nothing is ready."""
        try:
            awaited, heard_s = next(steps), time.monotonic()
            while True:
                if is_ready := (yield awaited):
                    heard_s = time.monotonic()
                elif time.monotonic() - heard_s > self.silence_s:
                    raise _Silence(f"no answer for {self.silence_s:g} s")
                awaited = steps.send(is_ready)
        except StopIteration as end:
            result: T = end.value
            return result


class PostgresConnection(Connection):
    """A connection to the primary."""

    raw: psycopg.Connection[Row]
    is_in_service = False
    """False until the schema has been accepted, and for an upgrade or a move, whose errors are not outages."""

    def __init__(self, raw: psycopg.Connection[Row], driver: PostgresDriver, host: Mapping[str, str]) -> None:
        self.raw, self._cursor = raw, raw.cursor()
        self.sql = self.server_sql = _statements()
        self._driver, self._host, self._failures = driver, host, driver.failures
        self._is_in_transaction, self._used_s, self._was_locked_out = False, 0.0, False
        self._socket = select.poll()
        self._socket.register(raw.fileno(), select.POLLIN)

    def configure(self, timeout_s: int) -> None:
        """Select the schema, make commits durable, and have the server free whatever a frozen or dead client holds."""
        settings = {
            "search_path": _quoted(self._driver.server.schema),
            "default_transaction_isolation": "read committed",
            "statement_timeout": timeout_s * 1000,
            "lock_timeout": timeout_s * 1000 * 2 // 3,
            "idle_in_transaction_session_timeout": (timeout_s + 2) * 1000,
            "tcp_user_timeout": (timeout_s + 2) * 1000,
            "tcp_keepalives_idle": 5,
            "tcp_keepalives_interval": 1,
            # Every statement has its index. Without statistics, as after a bulk load, the planner might not use it.
            **dict.fromkeys(("enable_seqscan", "enable_bitmapscan", "enable_sort", "jit"), "off"),
        }
        try:
            self.run(_CONFIGURE, names=list(settings), values=[str(value) for value in settings.values()])
        except BaseException:
            self.close()
            raise

    def run(self, statement: Statement, /, **values: Any) -> list[Row]:
        commits = statement.is_change and not self._is_in_transaction
        if commits:
            self._pass_gate()
        try:
            rows = self._execute(statement.text, values | statement.constants or None, commits=commits)
        except StoreUnreachable:
            if statement.is_change and not self.raw.closed:
                self._driver.gate.refused_s = time.monotonic()
            raise
        self.has_changed |= statement.is_change and self._cursor.rowcount != 0
        return rows

    def run_each(self, statement: Statement, rows: Iterable[Mapping[str, Any]], /, **values: Any) -> list[Row]:
        found = []
        for chunk in _chunks(rows):
            found += self.run(statement, **{name: [row[name] for row in chunk] for name in chunk[0]}, **values)
        return found

    def page(self, statement: Statement, rows_max: int, bytes_max: int, /, **values: Any) -> list[Row]:
        return self.run(statement, rows_max=rows_max, bytes_max=max(bytes_max, 1), **values)

    def has_table(self, name: str) -> bool:
        return bool(self.run(_HAS_TABLE, name=name))

    def now_ms(self, own_clock: Callable[[], int]) -> int:
        return int(self.run(self.server_sql.now)[0][0])

    def begin(self, turn: str | None) -> None:
        """Wait in several short attempts, so that a long wait for the lock cannot be mistaken for a silent server."""
        command = "BEGIN" if turn is None else f"BEGIN; {self._lock_command(turn)}"
        deadline_s = time.monotonic() + connections.WAIT_S
        self._pass_gate()
        while True:
            try:
                self._begin(command)
                return
            except StoreUnavailable:
                if not self._was_locked_out or time.monotonic() >= deadline_s:
                    raise
            self.has_failed = False
            self.rollback()
            if self.is_in_service:  # The lock's holder may be a commit that waits for a dead standby.
                self.require_writes()

    def require_writes(self) -> None:
        gate = self._driver.gate
        gate.require_up(lambda: self.probe() if gate.failure else self._commit_probe(WRITE_PROBE))

    def probe(self) -> None:
        self._commit_probe(WRITE_PROBE + ROOM_PROBE)

    def _commit_probe(self, text: str) -> None:
        try:
            self._cursor.execute(text, prepare=False)
            return
        except psycopg.Error as error:
            self._failure(error, was_committing=False)
            reason = f"{_NO_COMMIT} ({_reason(error)})" if isinstance(error, (_Silence, *_BUSY)) else _reason(error)
        raise StoreUnreachable(f"the database commits no writes in {self._driver.server}: {reason}")

    def _pass_gate(self) -> None:
        if self.is_in_service and self._driver.gate.failure:
            self.require_writes()

    def begin_snapshot(self) -> None:
        self._begin(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL idle_in_transaction_session_timeout = '10min'"
        )

    def take_turn(self, turn: str) -> None:
        self._execute(self._lock_command(turn))

    def keep_alive(self) -> None:
        if time.monotonic() - self._used_s > _KEEP_ALIVE_S:
            self._execute("SELECT 1")

    def commit(self) -> None:
        self._is_in_transaction = False
        self._execute("COMMIT", commits=self.has_changed)

    def rollback(self) -> None:
        self._is_in_transaction = False
        self._execute("ROLLBACK")

    def is_usable(self) -> bool:
        """Return False if the server has failed since, or has spoken unasked, as it does when it shuts down."""
        is_idle = self.raw.pgconn.transaction_status == TransactionStatus.IDLE
        return is_idle and self._failures == self._driver.failures and not self._socket.poll(0)

    def close(self) -> None:
        self.raw.close()

    def _begin(self, command: str) -> None:
        self.has_changed, self._is_in_transaction = False, True
        self._execute(command)

    def _lock_command(self, turn: str) -> str:
        key = blake2b(f"{self._driver.server.schema} {turn}".encode(), digest_size=7).digest()
        return f"SELECT pg_advisory_xact_lock({int.from_bytes(key)})"

    def _execute(self, text: str, values: Mapping[str, Any] | None = None, *, commits: bool = False) -> list[Row]:
        if self.has_failed:
            raise StoreError(f"{self._driver.server}: an earlier statement has failed, so nothing is committed")
        try:
            self._cursor.execute(text, values, prepare=None if values else False)
            self._used_s = time.monotonic()
            return [] if self._cursor.rownumber is None else self._cursor.fetchall()
        except psycopg.Error as error:
            failure = self._failure(error, commits)
        raise failure

    def _failure(self, error: psycopg.Error, was_committing: bool) -> StoreError:
        self.has_failed, self._was_locked_out = True, isinstance(error, psycopg.errors.LockNotAvailable)
        driver, reason = self._driver, _reason(error)
        if isinstance(error, _BUSY):
            return StoreUnavailable(f"{driver.server} is busy: {reason}")
        if not self.raw.closed and not self.is_in_service:
            return DatabaseError(f"{driver.server}: {reason}")
        driver.failures += 1
        if not self.raw.closed:
            driver.gate.failure = message = f"the database fails in {driver.server}: {reason}"
            return StoreUnreachable(message)
        message = driver.note_failure(reason, self._host if isinstance(error, _Silence) else None)
        if was_committing:
            return CommitUnknown(f"{message}. The last change may or may not have been stored")
        return StoreUnreachable(message)


def _reason(error: psycopg.Error) -> str:
    return error.diag.message_primary or " ".join(str(error).split())


def _chunks(rows: Iterable[Mapping[str, Any]]) -> Iterator[list[Mapping[str, Any]]]:
    """Divide rows so that each statement stays far below its timeout."""
    chunk, size = [], 0
    for row in rows:
        chunk.append(row)
        size += len(row.get("value", b""))
        if len(chunk) >= _CHUNK_ROWS or size >= _CHUNK_BYTES:
            yield chunk
            chunk, size = [], 0
    if chunk:
        yield chunk


def _quoted(name: str) -> str:
    return '"{}"'.format(name.replace('"', '""'))
