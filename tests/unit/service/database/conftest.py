"""`store` is an SQLite file in the fast tier, and a PostgreSQL schema in the system tier."""

import secrets
from dataclasses import dataclass

import pytest

from p2pledger.home.store_settings import Location
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store

KEYS = StoreKeys.derive(bytes(32), "tests")


@dataclass
class Clock:
    now_s: float = 1_000.0

    def __call__(self):
        return self.now_s


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture(scope="session")
def schema(postgres):
    return postgres.new_store()


@pytest.fixture
def on_server(tmp_path, schema):
    """The location of a new store, in a schema that it shares with those of other tests."""
    return Location(tmp_path / f"{secrets.token_hex(6)}.db", schema)


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.system)])
def location(request, tmp_path):
    return (
        Location(tmp_path / "own.db", journal="wal")
        if request.param == "sqlite"
        else request.getfixturevalue("on_server")
    )


@pytest.fixture
def store(location, clock):
    return Store(location, KEYS, clock)
