"""The database tables. All stores use the same ones, so a new table of rows or a new queue needs no change here.

`kind` is the name of one of a store's own tables, queues or sorts of lock. On a server, which holds several stores in
one schema, it starts with the store's name and a slash.

To change the schema, or the meaning of stored values, raise FORMAT and add a script to `migrations/versions`. Only add
to it: services of the previous release keep running on a shared store while their machines are upgraded in turn.
"""

from typing import Literal

import sqlalchemy as sa

from p2pledger.service.database.restores import MARKS

FORMAT = 1
FORMAT_TABLE = "store_format"
"""The table in which Alembic keeps the format number."""
CONTENTS = {"entries": ("name", "expires_ms", "value"), "items": ("group_key", "value"), "open_groups": ("name",)}
"""The tables and columns that make up a store's contents, besides `kind`."""

Dialect = Literal["sqlite", "postgresql"]
_KIND = sa.Text().with_variant(sa.Text(collation="C"), "postgresql")
"""Kinds sort by their bytes in both databases."""


def describe(dialect: Dialect) -> sa.MetaData:
    """Return the tables of the current format."""
    metadata = sa.MetaData()
    _describe_rows(metadata, dialect)
    _describe_queues(metadata)
    revision = sa.Table("revision", metadata, sa.Column("number", sa.BigInteger))
    sa.Table(MARKS, metadata, sa.Column("height", sa.BigInteger), sa.Column("time_ms", sa.BigInteger))
    sa.Table(FORMAT_TABLE, metadata, sa.Column("version_num", sa.String(32), primary_key=True))
    if dialect == "postgresql":
        revision.append_column(sa.Column("writer", sa.Text, primary_key=True))
        revision.append_column(sa.Column("written_by", sa.BigInteger, nullable=False))
        sa.Table(
            "placement",
            metadata,
            sa.Column("id", sa.Text, primary_key=True),
            sa.Column("state", sa.Text, nullable=False),
        )
        sa.Table(
            "stores", metadata, sa.Column("name", _KIND, primary_key=True), sa.Column("fingerprint", sa.LargeBinary)
        )
        sa.Table(
            "locks",
            metadata,
            sa.Column("name", sa.LargeBinary, primary_key=True),
            sa.Column("kind", _KIND, primary_key=True),
            sa.Column("token", sa.LargeBinary, nullable=False),
            sa.Column("until_ms", sa.BigInteger, nullable=False),
        )
    return metadata


def _describe_rows(metadata: sa.MetaData, dialect: Dialect) -> None:
    """Describe the table of rows. In a file it has the key and the index that release 0.3.0 expects."""
    expires = sa.text("expires_ms IS NOT NULL")
    entries = sa.Table(
        "entries",
        metadata,
        sa.Column("name", sa.LargeBinary),
        sa.Column("kind", _KIND),
        sa.Column("value", sa.LargeBinary),
        sa.Column("expires_ms", sa.BigInteger),
        sa.PrimaryKeyConstraint(*(("name",) if dialect == "sqlite" else ("name", "kind"))),
        sa.Index("expiry", "kind", "expires_ms", sqlite_where=expires, postgresql_where=expires),
        sqlite_with_rowid=False,
    )
    sa.Index("kinds", entries.c.kind, *(() if dialect == "sqlite" else (entries.c.name,)))  # SQLite adds the key.


def _describe_queues(metadata: sa.MetaData) -> None:
    claimed = sa.text("claimed_until_ms IS NOT NULL")
    sa.Table(
        "items",
        metadata,
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer, "sqlite"), primary_key=True),
        sa.Column("kind", _KIND, nullable=False),
        sa.Column("group_key", sa.LargeBinary, nullable=False),
        sa.Column("claimed_until_ms", sa.BigInteger),
        sa.Column("value", sa.LargeBinary, nullable=False),
        sa.Index("items_in_order", "kind", "id"),
        sa.Index("items_by_group", "kind", "group_key", "id"),
        sa.Index("claims", "kind", "claimed_until_ms", sqlite_where=claimed, postgresql_where=claimed),
        sqlite_autoincrement=True,
    )
    sa.Table(
        "open_groups",
        metadata,
        sa.Column("name", sa.LargeBinary, primary_key=True),
        sa.Column("kind", _KIND, primary_key=True),
        sqlite_with_rowid=False,
    )
