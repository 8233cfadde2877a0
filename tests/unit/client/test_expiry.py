"""When certificates end, and when the doctor speaks of it."""

import ssl
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from p2pledger.client.expiry import expiry_findings, expiry_of

NOW = datetime.now(UTC)
NOW_MS = int(NOW.timestamp()) * 1000


def certificate_file(path: Path, days: float) -> str:
    """With its key, as gateways have it."""
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=localhost")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, NOW - timedelta(90), NOW + timedelta(days))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
    pem = serialization.Encoding.PEM
    secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path.write_bytes(secret + builder.sign(key, hashes.SHA256()).public_bytes(pem))
    return str(path)


@pytest.mark.parametrize(("days", "faults"), [(21.5, []), (20.5, [False]), (7.5, [False]), (6.5, [True]), (-1, [True])])
def test_an_end_is_a_note_first_and_then_a_fault(tmp_path: Path, days: float, faults: list[bool]) -> None:
    found = expiry_of(certificate_file(tmp_path / "tls.pem", days))
    assert [is_fault for is_fault, _ in expiry_findings([found], "City", NOW_MS)] == faults


def test_what_cannot_be_checked_is_a_fault(tmp_path: Path) -> None:
    (tmp_path / "text").write_text("no certificate")
    found = [expiry_of(place) for place in (str(tmp_path / "text"), str(tmp_path / "absent"), "https://")]
    assert [is_fault for is_fault, _ in expiry_findings(found, None, NOW_MS)] == [True] * 3


async def test_a_server_is_judged_as_this_machine_trusts_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file, context = certificate_file(tmp_path / "tls.pem", 40.5), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(file)

    async def greet(stream: trio.SSLStream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.receive_some()

    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_ssl_over_tcp, greet, 0, context, host="127.0.0.1"))
        url = f"https://localhost:{listener.transport_listener.socket.getsockname()[1]}"
        assert "not trusted" in (await trio.to_thread.run_sync(expiry_of, url)).failure
        monkeypatch.setenv("SSL_CERT_FILE", file)
        assert (await trio.to_thread.run_sync(expiry_of, url)).days_left(NOW_MS) == 40
        nursery.cancel_scope.cancel()
