"""Every statement that a store runs, written in SQLAlchemy Core and compiled once for each kind of database.

The compiled text goes straight to the driver, because executing through Core costs more than reading a row does.
Statements for `Connection.run_each` take one row on SQLite, and an array for each column on PostgreSQL.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import sqlalchemy as sa
from sqlalchemy.schema import CreateIndex, CreateTable

from p2pledger.service.database.restores import MARKS
from p2pledger.service.database.sql.schema import CONTENTS, FORMAT, FORMAT_TABLE, describe


@dataclass(frozen=True, slots=True)
class Statement:
    """SQL with named parameters."""

    text: str
    is_change: bool
    constants: dict[str, Any] = field(default_factory=dict)
    """The values of the parameters that the caller does not give."""


class Statements(ABC):
    """The statements that both databases run. A subclass supplies what differs between them."""

    def __init__(self, dialect: sa.Dialect) -> None:
        self._dialect = dialect
        self._tables = tables = describe("sqlite" if dialect.name == "sqlite" else "postgresql").tables
        self._entries, self._items, self._groups = tables["entries"], tables["items"], tables["open_groups"]

    # Rows

    @cached_property
    def get_row(self) -> Statement:
        entries = self._entries
        return self._compile(sa.select(entries.c.value).where(self._is_live, matches(entries.c.name)))

    @cached_property
    def get_rows(self) -> Statement:
        entries = self._entries
        return self._compile(
            sa.select(entries.c.name, entries.c.value).where(*self._each_of(entries.c.name), self._is_unexpired)
        )

    @cached_property
    def any_row(self) -> Statement:
        return self._compile(
            sa.select(self._entries.c.name).where(self._is_live).order_by(self._entries.c.name).limit(1)
        )

    @cached_property
    def count_rows(self) -> Statement:
        """Subtracting the expired rows lets both counts use nothing but an index."""
        rows = sa.select(sa.func.count()).where(matches(self._entries.c.kind))
        expired = rows.where(self._entries.c.expires_ms <= number("now_ms"))
        return self._compile(sa.select(rows.scalar_subquery() - expired.scalar_subquery()))

    @cached_property
    def page_of_rows(self) -> Statement:
        entries = self._entries
        return self._page(sa.select(entries.c.name, entries.c.value).where(self._is_live, _is_after(entries.c.name)))

    @cached_property
    def expired_rows(self) -> Statement:
        entries = self._entries
        expired = sa.select(entries.c.name).where(matches(entries.c.kind), entries.c.expires_ms <= number("now_ms"))
        return self._compile(expired.order_by(entries.c.expires_ms).limit(number("rows_max")))

    @cached_property
    def put_rows(self) -> Statement:
        insert = self._insert_each(self._entries, "kind", *CONTENTS["entries"])
        changed = {name: insert.excluded[name] for name in ("expires_ms", "value")}
        return self._compile(insert.on_conflict_do_update(index_elements=self._entries.primary_key, set_=changed))

    @cached_property
    def delete_rows(self) -> Statement:
        return self._compile(sa.delete(self._entries).where(*self._each_of(self._entries.c.name)))

    @property
    def _is_live(self) -> sa.ColumnElement[bool]:
        return sa.and_(matches(self._entries.c.kind), self._is_unexpired)

    @property
    def _is_unexpired(self) -> sa.ColumnElement[bool]:
        expires_ms = self._entries.c.expires_ms
        return sa.or_(expires_ms.is_(None), expires_ms > number("now_ms"))

    # Queues

    @cached_property
    def add_items(self) -> Statement:
        return self._compile(self._insert_each(self._items, "kind", *CONTENTS["items"]))

    @cached_property
    def free_items(self) -> Statement:
        items, other, now_ms = self._items, self._items.alias(), number("now_ms")
        busy = sa.select(other.c.group_key).where(matches(other.c.kind), other.c.claimed_until_ms > now_ms)
        is_unclaimed = sa.or_(items.c.claimed_until_ms.is_(None), items.c.claimed_until_ms <= now_ms)
        is_in_turn = sa.or_(items.c.group_key == b"", items.c.group_key.not_in(busy))
        return self._page(self._all_items.where(is_unclaimed, is_in_turn))

    @cached_property
    def page_of_items(self) -> Statement:
        return self._page(self._all_items.where(_is_after(self._items.c.id)))

    @cached_property
    def page_of_group(self) -> Statement:
        return self._page(self._all_items.where(matches(self._items.c.group_key), _is_after(self._items.c.id)))

    @cached_property
    def claim_items(self) -> Statement:
        return self._compile(self._claim)

    @cached_property
    def move_claims(self) -> Statement:
        return self._compile(self._claim.where(self._items.c.claimed_until_ms == number("old_ms")))

    @cached_property
    def lock_items(self) -> Statement:
        ids = self._items.c.id
        return self._compile(sa.select(ids).where(*self._each_of(ids)).order_by(ids).with_for_update())

    @cached_property
    def delete_items(self) -> Statement:
        return self._compile(sa.delete(self._items).where(*self._each_of(self._items.c.id)))

    @cached_property
    def count_items(self) -> Statement:
        return self._compile(sa.select(sa.func.count()).where(matches(self._items.c.kind)))

    @cached_property
    def open_groups(self) -> Statement:
        given = sa.select(sa.bindparam("kind", type_=sa.Text), self._each(self._groups.c.name)).where(sa.true())
        return self._compile(self._insert(self._groups).from_select(["kind", "name"], given).on_conflict_do_nothing())

    @cached_property
    def find_groups(self) -> Statement:
        return self._compile(sa.select(self._groups.c.name).where(*self._each_of(self._groups.c.name)))

    @cached_property
    def seal_groups(self) -> Statement:
        return self._compile(sa.delete(self._groups).where(*self._each_of(self._groups.c.name)))

    @property
    def _all_items(self) -> sa.Select[Any]:
        items = self._items
        return sa.select(items.c.id, items.c.group_key, items.c.value).where(matches(items.c.kind))

    @property
    def _claim(self) -> sa.Update:
        return (
            sa.update(self._items).where(*self._each_of(self._items.c.id)).values(claimed_until_ms=number("until_ms"))
        )

    # Restores

    @cached_property
    def revision(self) -> Statement:
        return self._compile(sa.select(sa.func.max(self._tables["revision"].c.number)))

    @cached_property
    def change_revision(self) -> Statement:
        return self._compile(sa.update(self._tables["revision"]))

    @cached_property
    def add_revision(self) -> Statement:
        return self._compile(sa.insert(self._tables["revision"]))

    @cached_property
    def create_marks(self) -> Statement:
        return self._define(CreateTable(self._tables[MARKS]))

    @cached_property
    def add_mark(self) -> Statement:
        return self._compile(sa.insert(self._tables[MARKS]))

    @cached_property
    def oldest_mark(self) -> Statement:
        marks = self._tables[MARKS]
        return self._compile(sa.select(marks).order_by(marks.c.time_ms).limit(1))

    @cached_property
    def remove_marks(self) -> Statement:
        return self._compile(sa.delete(self._tables[MARKS]))

    # Whole stores

    @cached_property
    def format_number(self) -> Statement:
        return self._compile(sa.select(self._tables[FORMAT_TABLE]))

    @cached_property
    def create_tables(self) -> list[Statement]:
        """The statements that give an empty file the current format, without Alembic."""
        tables = [table for name, table in self._tables.items() if name != MARKS]
        return [
            *(self._define(CreateTable(table, if_not_exists=True)) for table in tables),
            *(self._define(CreateIndex(index)) for table in tables for index in table.indexes),
            self._compile(sa.insert(self._tables[FORMAT_TABLE]).values(version_num=str(FORMAT))),
        ]

    @cached_property
    def next_kind(self) -> dict[str, Statement]:
        kinds = {table: self._tables[table].c.kind for table in CONTENTS}
        return {
            table: self._compile(sa.select(sa.func.min(kind)).where(_is_after(kind))) for table, kind in kinds.items()
        }

    @cached_property
    def count_kind(self) -> dict[str, Statement]:
        count = sa.select(sa.func.count())
        return {table: self._compile(count.where(matches(self._tables[table].c.kind))) for table in CONTENTS}

    @cached_property
    def count_all(self) -> list[Statement]:
        return [self._compile(sa.select(sa.func.count()).select_from(self._tables[table])) for table in CONTENTS]

    @cached_property
    def dump(self) -> dict[str, Statement]:
        """For each table, a page of one kind: a value to continue after, and then the columns in CONTENTS."""
        statements = {}
        for name, columns in CONTENTS.items():
            table = self._tables[name]
            order = table.c.id if name == "items" else table.c.name
            rows = sa.select(order.label("position"), *(table.c[one] for one in columns))
            statements[name] = self._page(rows.where(matches(table.c.kind), _is_after(order)))
        return statements

    @cached_property
    def dump_rows(self) -> Statement:
        entries = self._entries
        columns = (entries.c[one] for one in CONTENTS["entries"])
        return self._compile(sa.select(*columns).where(*self._each_of(entries.c.name)))

    @cached_property
    def clear_rows(self) -> Statement:
        return self._compile(sa.delete(self._entries).where(matches(self._entries.c.kind)))

    @cached_property
    def load(self) -> dict[str, Statement]:
        tables = self._tables
        return {one: self._compile(self._insert_each(tables[one], "kind", *names)) for one, names in CONTENTS.items()}

    # What the databases do differently

    @abstractmethod
    def _insert(self, table: sa.Table) -> Any:
        """Return an INSERT that can handle conflicts."""

    @abstractmethod
    def _each(self, column: sa.Column[Any]) -> sa.ColumnElement[Any]:
        """Return the value of a column in each row that `run_each` is given."""

    @abstractmethod
    def _among(self, column: sa.Column[Any]) -> sa.ColumnElement[bool]:
        """Return the condition that a column has one of the values that `run_each` is given."""

    @abstractmethod
    def _limit_size(self, page: sa.Select[Any]) -> sa.Select[Any]:
        """Cut a page off after the row with which its last column reaches `bytes_max`, if the driver cannot."""

    # Helpers

    def _each_of(self, column: sa.Column[Any]) -> tuple[sa.ColumnElement[bool], sa.ColumnElement[bool]]:
        """Select rows by their keys. The kind is hidden from the planner, which may else scan all rows of a new one."""
        kind = column.table.c.kind.concat(sa.literal_column("''"))
        return kind == sa.bindparam("kind", type_=sa.Text), self._among(column)

    def _insert_each(self, table: sa.Table, *columns: str) -> Any:
        given = sa.select(*(self._each(table.c[name]) for name in columns))
        return self._insert(table).from_select(
            columns, given.where(sa.true())
        )  # SQLite needs WHERE before ON CONFLICT.

    def _page(self, rows: sa.Select[Any]) -> Statement:
        """Compile a query for `Connection.page`, in the order of its first column."""
        return self._compile(self._limit_size(rows.order_by(rows.selected_columns[0]).limit(number("rows_max"))))

    def _compile(self, statement: Any) -> Statement:
        compiled = statement.compile(dialect=self._dialect)
        constants = {name: bind.value for bind, name in compiled.bind_names.items() if not bind.required}
        return Statement(str(compiled), statement.is_dml, constants)

    def _define(self, definition: CreateTable | CreateIndex) -> Statement:
        return Statement(str(definition.compile(dialect=self._dialect)), is_change=True)


def matches(column: sa.ColumnElement[Any]) -> sa.ColumnElement[bool]:
    """Return the condition that a column equals the parameter of the same name."""
    return column == sa.bindparam(column.name)


def number(name: str) -> sa.BindParameter[int]:
    """Return an integer parameter."""
    return sa.bindparam(name, type_=sa.BigInteger)


def _is_after(column: sa.Column[Any]) -> sa.ColumnElement[bool]:
    return column > sa.bindparam("after")
