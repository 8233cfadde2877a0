"""The certificate authorities that release 0.4.0 trusted on any Python are still trusted, and no others."""

import hashlib
import ssl
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

import p2pledger
from p2pledger.network import authorities
from p2pledger.network.authorities import verifying_context

HOST = "fhir.city.test"
ISSUERS = {"root": "root", "other": "other", "intermediate": "root", "server": "intermediate"}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Write certificates as many private authorities make them: without key usages or key identifiers."""
    keys, now = {name: ec.generate_private_key(ec.SECP256R1()) for name in ISSUERS}, datetime.now(UTC)
    pem = serialization.Encoding.PEM
    for name, issuer in ISSUERS.items():
        names = (x509.Name.from_rfc4514_string(f"CN={one}") for one in (issuer, name))
        made = x509.CertificateBuilder(*names, keys[name].public_key(), 1, now - timedelta(1), now + timedelta(1))
        made = made.add_extension(x509.BasicConstraints(ca=name != "server", path_length=None), critical=False)
        made = made.add_extension(x509.SubjectAlternativeName([x509.DNSName(HOST)]), critical=False)
        (tmp_path / name).write_bytes(made.sign(keys[issuer], hashes.SHA256()).public_bytes(pem))
    key = keys["server"].private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (tmp_path / "chain").write_bytes(
        (tmp_path / "server").read_bytes() + (tmp_path / "intermediate").read_bytes() + key
    )
    return tmp_path


def connect(folder: Path, trusted: str | None, host: str = HOST) -> None:
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(folder / "chain")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = verifying_context(trusted and folder / trusted).wrap_bio(down, up, server_hostname=host)
    for side in (client, serving.wrap_bio(up, down, server_side=True)):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


@pytest.mark.parametrize("trusted", ["root", "intermediate"])
def test_an_authority_without_key_usage_or_key_identifiers_is_trusted(folder: Path, trusted: str) -> None:
    connect(folder, trusted)


@pytest.mark.parametrize(("trusted", "host"), [("other", HOST), ("root", "other.test")])
def test_the_chain_must_end_at_a_trusted_authority_and_name_the_host(folder: Path, trusted: str, host: str) -> None:
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(folder, trusted, host)


def test_the_systems_authorities_count_unless_others_are_named(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    monkeypatch.setattr(authorities, "_SYSTEM_FOLDER", str(folder / "system"))
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(folder, None)
    name = x509.Name.from_rfc4514_string("CN=root").public_bytes()[2:]
    (folder / "system").mkdir()
    (folder / "root").copy(folder / "system" / f"{hashlib.sha1(name).digest()[3::-1].hex()}.0")  # as `openssl rehash`
    connect(folder, None)
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(folder, "other")
    monkeypatch.setenv("SSL_CERT_DIR", str(folder / "nothing"))
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(folder, None)


@pytest.mark.parametrize("bundle", ["ca-certificates.crt", "ca-bundle.crt"])
def test_the_systems_bundle_counts_unless_another_is_named(
    folder: Path, monkeypatch: pytest.MonkeyPatch, bundle: str
) -> None:
    monkeypatch.setenv("SSL_CERT_DIR", str(folder / "nothing"))
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    monkeypatch.setattr(authorities, "_SYSTEM_FOLDER", str(folder))
    (folder / "root").copy(folder / bundle)
    connect(folder, None)
    monkeypatch.setenv("SSL_CERT_FILE", str(folder / "other"))
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(folder, None)


def test_no_service_uses_the_defaults_of_its_python() -> None:
    package = Path(p2pledger.__file__).parent
    users = [
        path.relative_to(package) for path in package.rglob("*.py") if b"create_default_context" in path.read_bytes()
    ]
    assert [path.as_posix() for path in users if path.parts[0] != "demo"] == ["network/authorities.py"]
