"""`[store]` selects the database, and never shows a password."""

import sys
from pathlib import Path

import pytest

from p2pledger.home.config import load_config
from p2pledger.home.store_settings import Location, Server, StoreSection
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.database.store import Store
from tests.unit.service.database.conftest import KEYS

URL = "postgresql://custodian@db1:5432,[::1]:5433/hospital?sslmode=verify-full"


def test_a_url_selects_a_server_and_none_the_file():
    assert StoreSection().server(Path("/home"), "usual") is None
    assert StoreSection(url=URL, password_file="secret").server(Path("/home"), "usual") == Server(
        URL, "usual", Path("/home/secret")
    )


@pytest.mark.parametrize(
    "line",
    [
        'store.url = "postgresql://ann:hunter2@db/name"',
        'store.url = "postgresql://ann:hunter2/?#@db/name"',
        'store.url = "postgresql://db/name?user=ann&password=hunter2"',
        'store.url = "postgresql://db/name?pass%77ord=hunter2"',
        'store.url = "postgresql://db/name?sslpassword=hunter2"',
        'store.url = "host=db password=hunter2"',
        'store.url = "mysql:hunter2"',
        'store.url = ["postgresql://ann:hunter2@db/name"]',
        'store = "postgresql://ann:hunter2@db/name"',
        'store.password = "hunter2"',
    ],
)
def test_a_password_in_the_settings_is_refused_without_being_quoted(tmp_path, line):
    (tmp_path / "config.toml").write_text(line)
    with pytest.raises(ConfigError, match="store") as refused:
        load_config(tmp_path / "config.toml", {})
    assert "hunter2" not in str(refused.value)


def test_a_missing_driver_is_explained(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "p2pledger.service.database.sql.postgres", None)
    with pytest.raises(ConfigError, match=r"needs the library psycopg.*\[postgres\]"):
        Store(Location(tmp_path / "own.db", Server(URL, "usual")), KEYS)
