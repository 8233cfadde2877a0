"""The statements in PostgreSQL's dialect, and those that only a server needs.

Many rows travel as arrays in one statement. A pipeline of statements would not do: the server's timeouts do not run
while it waits for the rest of one, so a client that froze there would keep its locks.
"""

from functools import cached_property
from typing import Any

import sqlalchemy as sa
from sqlalchemy.dialects import postgresql

from p2pledger.service.database.sql.schema import FORMAT_TABLE
from p2pledger.service.database.sql.statements import Statement, Statements, matches, number

_NOW_MS = sa.cast(sa.extract("epoch", sa.func.statement_timestamp()) * sa.literal_column("1000"), sa.BigInteger)

# `turn` is read before any id is drawn, so the ids of a group follow the order of commits. A seal waits for the row
# locks in `still_open`, and a group that was sealed meanwhile is not found there.
_APPEND = """
WITH turn AS MATERIALIZED (
    SELECT count(pg_advisory_xact_lock(hashtext(current_schema() || %(kind)s::text), stripe)) AS taken
    FROM unnest(%(stripes)s::integer[]) AS stripe
), still_open AS MATERIALIZED (
    SELECT name FROM open_groups
    WHERE kind = %(kind)s::text AND name = ANY (%(need_groups)s::bytea[]) AND (SELECT taken FROM turn) >= 0
    ORDER BY name FOR KEY SHARE
), refused AS MATERIALIZED (
    SELECT batch FROM unnest(%(need_batches)s::integer[], %(need_groups)s::bytea[]) AS need (batch, name)
    WHERE name NOT IN (SELECT name FROM still_open)
), added AS (
    INSERT INTO items (kind, group_key, value)
    SELECT %(kind)s::text, group_key, value
    FROM unnest(%(item_batches)s::integer[], %(item_groups)s::bytea[], %(item_values)s::bytea[])
        WITH ORDINALITY AS item (batch, group_key, value, place)
    WHERE batch NOT IN (SELECT batch FROM refused) AND (SELECT taken FROM turn) >= 0
    ORDER BY place
)
SELECT array(SELECT batch FROM refused)
"""
# The same for one item that requires one group, which is what a lone answer of a gateway appends.
_APPEND_ONE = """
INSERT INTO items (kind, group_key, value)
SELECT kind, %(group_key)s, %(value)s FROM open_groups
WHERE kind = %(kind)s::text AND name = %(needed)s
    AND (SELECT pg_advisory_xact_lock(hashtext(current_schema() || %(kind)s::text), %(stripe)s::integer)) IS NOT NULL
FOR KEY SHARE
RETURNING id
"""
# A probe is one message, so a client that freezes holds nothing. It leaves no row, and does not take a store's write
# lock. Its own lock lets a dead standby strand only one probe: a commit that waits keeps its locks.
WRITE_PROBE = """
SELECT pg_advisory_xact_lock(hashtextextended(current_schema() || ' is probed', 0));
INSERT INTO entries (name, kind, value) VALUES ('', '', '');
DELETE FROM entries WHERE name = '' AND kind = '';
INSERT INTO items (id, kind, group_key, value) VALUES (0, '', '', '');
DELETE FROM items WHERE id = 0;
"""
# On a full disk, small rows still fit into pages that have room. A new table needs new blocks, here about 350 KiB.
ROOM_PROBE = """
DO $$ BEGIN
    IF has_database_privilege(current_database(), 'TEMPORARY') THEN
        SET LOCAL temp_tablespaces = '';
        CREATE TEMPORARY TABLE room_probe ON COMMIT DROP AS SELECT generate_series(1, 10000);
    END IF;
END $$;
"""
_STATUS = """
WITH other AS (
    SELECT nspname::text AS name, relnamespace AS schema, relowner AS owner
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE relname = %(table)s AND nspname <> current_schema()
)
SELECT current_setting('server_version'),
    current_setting('synchronous_standby_names') <> '',
    (SELECT count(*) FROM pg_stat_replication),
    array(
        SELECT name FROM other WHERE has_schema_privilege(schema, 'USAGE') OR pg_has_role(owner, 'MEMBER') ORDER BY 1
    ),
    array(
        SELECT name FROM other
        WHERE has_schema_privilege(owner, current_schema()::text, 'USAGE') OR pg_has_role(owner, current_user, 'MEMBER')
        ORDER BY 1
    )
"""
# `xmin` is the transaction that has really written a row, modulo 2 to the 32. Freezing a row does not change it.
_NEWEST_REVISION = """
SELECT number, writer, xmin::text::bigint <> written_by,
    coalesce((SELECT number FROM revision WHERE writer = %(writer)s), 0)
FROM revision ORDER BY number DESC LIMIT 1
"""
_PUT_REVISION = """
INSERT INTO revision (writer, number, written_by) VALUES (%(writer)s, %(number)s, txid_current() & 4294967295)
ON CONFLICT (writer) DO UPDATE SET number = excluded.number, written_by = excluded.written_by
"""
_INCARNATION = "SELECT concat(extract(epoch FROM pg_postmaster_start_time()), ' ', pg_relation_filenode('entries'))"
_SIGHTING = f"""
{_INCARNATION}, pg_relation_filenode('entries'),
    (pg_current_wal_flush_lsn() - '0/0')::bigint, coalesce(pg_last_wal_replay_lsn() - '0/0', 0)::bigint,
    current_setting('synchronous_standby_names') <> '' AND (SELECT count(*) FROM pg_stat_replication) = 1
"""  # noqa: S608 - a constant
_USE_KEY = "hashtextextended(current_schema() || ' is in use', 0)"
"""The advisory lock that every service's connection holds shared, and a move exclusively."""
_USERS = f"""
SELECT DISTINCT coalesce(host(client_addr), 'an unknown address') FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE locktype = 'advisory' AND datname = current_database() AND (classid::bigint << 32 | objid::bigint) = {_USE_KEY}
"""  # noqa: S608 - a constant


class PostgresStatements(Statements):
    """The statements for a server."""

    append_batches = Statement(_APPEND, is_change=True)
    append_one = Statement(_APPEND_ONE, is_change=True)
    server_status = Statement(_STATUS, is_change=False, constants={"table": FORMAT_TABLE})
    newest_revision = Statement(_NEWEST_REVISION, is_change=False)
    incarnation = Statement(_INCARNATION, is_change=False)
    sighting = Statement(_SIGHTING, is_change=False)
    put_revision = Statement(_PUT_REVISION, is_change=True)
    share_schema = Statement(f"SELECT pg_try_advisory_lock_shared({_USE_KEY})", is_change=False)
    own_schema = Statement(f"SELECT pg_try_advisory_lock({_USE_KEY})", is_change=False)
    schema_users = Statement(_USERS, is_change=False)

    def __init__(self) -> None:
        super().__init__(postgresql.psycopg.dialect(paramstyle="pyformat"))  # type: ignore[no-untyped-call]
        self._locks, self._stores = self._tables["locks"], self._tables["stores"]

    @cached_property
    def now(self) -> Statement:
        return self._compile(sa.select(_NOW_MS))

    # Locks

    @cached_property
    def take_lock(self) -> Statement:
        """Looking for a holder first keeps the attempts of those who wait from writing anything."""
        locks, names = self._locks, ("kind", "name", "token")
        is_held = sa.exists().where(matches(locks.c.kind), matches(locks.c.name), locks.c.until_ms > _NOW_MS)
        given = [sa.cast(sa.bindparam(name), sa.Text if name == "kind" else sa.LargeBinary) for name in names]
        row = sa.select(*given, _NOW_MS + number("for_ms")).where(~is_held)
        insert = postgresql.insert(locks).from_select([*names, "until_ms"], row)
        changed = {name: insert.excluded[name] for name in ("token", "until_ms")}
        upsert = insert.on_conflict_do_update(
            constraint=locks.primary_key, set_=changed, where=locks.c.until_ms <= _NOW_MS
        )
        return self._compile(upsert.returning(locks.c.until_ms))

    @cached_property
    def renew_lock(self) -> Statement:
        update = sa.update(self._locks).where(self._is_ours).values(until_ms=_NOW_MS + number("for_ms"))
        return self._compile(update.returning(self._locks.c.until_ms))

    @cached_property
    def fence_lock(self) -> Statement:
        return self._compile(sa.select(self._locks.c.until_ms).where(self._is_ours).with_for_update(read=True))

    @cached_property
    def release_lock(self) -> Statement:
        return self._compile(sa.delete(self._locks).where(self._is_ours))

    @cached_property
    def sweep_locks(self) -> Statement:
        key = self._locks.c.kind, self._locks.c.name
        ended = sa.select(*key).where(self._locks.c.until_ms <= _NOW_MS).with_for_update(skip_locked=True)
        return self._compile(sa.delete(self._locks).where(sa.tuple_(*key).in_(ended)))

    @property
    def _is_ours(self) -> sa.ColumnElement[bool]:
        return sa.and_(*(matches(self._locks.c[name]) for name in ("kind", "name", "token")))

    # The stores in a schema

    @cached_property
    def placement(self) -> Statement:
        return self._compile(sa.select(self._tables["placement"]))

    @cached_property
    def change_placement(self) -> Statement:
        return self._compile(sa.update(self._tables["placement"]))

    @cached_property
    def empty_schema(self) -> Statement:
        emptied = [name for name in self._tables if name not in (FORMAT_TABLE, "placement")]
        return Statement(f"TRUNCATE {', '.join(emptied)}", is_change=True)

    @cached_property
    def store_names(self) -> Statement:
        return self._compile(sa.select(self._stores.c.name).order_by(self._stores.c.name))

    @cached_property
    def store_fingerprint(self) -> Statement:
        return self._compile(sa.select(self._stores.c.fingerprint).where(matches(self._stores.c.name)))

    @cached_property
    def register_store(self) -> Statement:
        """The first fingerprint stays, and is returned."""
        insert, known = postgresql.insert(self._stores), self._stores.c.fingerprint
        first = {"fingerprint": sa.func.coalesce(known, insert.excluded.fingerprint)}
        return self._compile(insert.on_conflict_do_update(index_elements=["name"], set_=first).returning(known))

    def _insert(self, table: sa.Table) -> Any:
        return postgresql.insert(table)

    def _each(self, column: sa.Column[Any]) -> sa.ColumnElement[Any]:
        return sa.func.unnest(_array_of(column))

    def _among(self, column: sa.Column[Any]) -> sa.ColumnElement[bool]:
        return column == sa.any_(_array_of(column))

    def _limit_size(self, page: sa.Select[Any]) -> sa.Select[Any]:
        rows = page.subquery()
        size = sa.func.octet_length(list(rows.c)[-1])
        sized = sa.select(rows, (sa.func.sum(size).over(order_by=rows.c[0]) - size).label("bytes_before")).subquery()
        *columns, bytes_before = sized.c
        return sa.select(*columns).where(bytes_before < number("bytes_max")).order_by(columns[0])


def _array_of(column: sa.Column[Any]) -> sa.BindParameter[Any]:
    element = {str: sa.Text, int: sa.BigInteger, bytes: sa.LargeBinary}[column.type.python_type]
    return sa.bindparam(column.name, type_=postgresql.ARRAY(element))
