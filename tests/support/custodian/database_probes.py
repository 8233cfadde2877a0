"""What the tests of services do to their stores: look at the raw bytes, and cut them off."""

from contextlib import contextmanager

import pytest

from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.store import Store


def raw_bytes(store):
    """Return what an administrator sees: the whole file, or every column of every table in the schema."""
    if not store.is_shared:
        return store.location.file.read_bytes()
    with store.connect() as connection:
        run, schema = connection.raw.execute, store.location.server.schema
        tables = run("SELECT tablename FROM pg_tables WHERE schemaname = %s", (schema,)).fetchall()
        values = [value for (name,) in tables for row in run(f"SELECT * FROM {name}").fetchall() for value in row]
    return b" ".join(one if isinstance(one, bytes) else str(one).encode() for one in values)


@contextmanager
def unreachable():
    """Make every store fail as it does when its server is down."""

    def fail(*_):
        raise StoreUnreachable("db1.internal does not answer")

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(Store, "connect", fail)
        monkeypatch.setattr(Store, "begin", fail)
        yield
