"""Where a gateway finds the certificate of its FHIR interface."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pledger.gateway.serve import public_port
from p2pledger.primitives.errors import ConfigError
from tests.unit.service.http.test_http_server import own_certificate

SETTINGS = SimpleNamespace(listen="0.0.0.0:8443", certificate="tls.pem", certificate_key="")


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "gateway").mkdir()
    return tmp_path / "gateway"


def test_the_folder_comes_before_the_working_directory(folder: Path) -> None:
    Path("tls.pem").write_bytes(own_certificate())
    assert public_port(folder, SETTINGS).certfile == "tls.pem"
    (folder / "tls.pem").write_bytes(own_certificate())
    assert public_port(folder, SETTINGS).certfile == str(folder / "tls.pem")


def test_a_missing_or_damaged_certificate_is_reported_by_its_path(folder: Path) -> None:
    with pytest.raises(ConfigError, match=r"gateway/tls\.pem' cannot be loaded: No such file"):
        public_port(folder, SETTINGS)
    (folder / "tls.pem").write_text("not PEM")
    with pytest.raises(ConfigError, match="must be a PEM file"):
        public_port(folder, SETTINGS)
