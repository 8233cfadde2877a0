"""Format 1: rows that expire, queues and locks.

It starts from an empty schema, or from a file of release 0.3.0 or earlier, whose table of rows only gains a column.
"""

import sqlalchemy as sa
from alembic import op

revision, down_revision = "1", None

_KIND = sa.Text().with_variant(sa.Text(collation="C"), "postgresql")


def upgrade() -> None:
    if op.get_bind().dialect.name == "sqlite":
        op.add_column("entries", sa.Column("expires_ms", sa.BigInteger))
        op.create_index("kinds", "entries", ["kind"], if_not_exists=True)
        op.create_table("revision", sa.Column("number", sa.BigInteger), if_not_exists=True)
    else:
        _create_server_tables()
    _create_partial_index("expiry", "entries", "expires_ms")
    op.create_table(
        "items",
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer, "sqlite"), primary_key=True),
        sa.Column("kind", _KIND, nullable=False),
        sa.Column("group_key", sa.LargeBinary, nullable=False),
        sa.Column("claimed_until_ms", sa.BigInteger),
        sa.Column("value", sa.LargeBinary, nullable=False),
        sqlite_autoincrement=True,
    )
    op.create_index("items_in_order", "items", ["kind", "id"])
    op.create_index("items_by_group", "items", ["kind", "group_key", "id"])
    _create_partial_index("claims", "items", "claimed_until_ms")
    op.create_table("open_groups", *_name_and_kind(), sqlite_with_rowid=False)


def _create_server_tables() -> None:
    op.create_table(
        "entries", *_name_and_kind(), sa.Column("expires_ms", sa.BigInteger), sa.Column("value", sa.LargeBinary)
    )
    op.create_index("kinds", "entries", ["kind", "name"])
    op.create_table(
        "revision",
        sa.Column("number", sa.BigInteger),
        sa.Column("writer", sa.Text, primary_key=True),
        sa.Column("written_by", sa.BigInteger, nullable=False),
    )
    op.create_table(
        "placement", sa.Column("id", sa.Text, primary_key=True), sa.Column("state", sa.Text, nullable=False)
    )
    op.execute("INSERT INTO placement VALUES (gen_random_uuid()::text, 'in use')")
    op.create_table("backup_marks", sa.Column("height", sa.BigInteger), sa.Column("time_ms", sa.BigInteger))
    op.create_table("stores", sa.Column("name", _KIND, primary_key=True), sa.Column("fingerprint", sa.LargeBinary))
    op.create_table(
        "locks",
        *_name_and_kind(),
        sa.Column("token", sa.LargeBinary, nullable=False),
        sa.Column("until_ms", sa.BigInteger, nullable=False),
    )


def _name_and_kind() -> tuple[sa.Column[bytes], sa.Column[str]]:
    return sa.Column("name", sa.LargeBinary, primary_key=True), sa.Column("kind", _KIND, primary_key=True)


def _create_partial_index(name: str, table: str, column: str) -> None:
    is_set = sa.text(f"{column} IS NOT NULL")
    op.create_index(name, table, ["kind", column], sqlite_where=is_set, postgresql_where=is_set)
