"""`p2pledger adt serve` receives messages from HAPI HL7v2's sender, while the chain is down."""

import json
import subprocess
import sys

import pytest
import trio

from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.wallet.keyring import Custodian
from tests.peers.conftest import java
from tests.support.custodian.adt_feed import MRN, Feed
from tests.unit.service.http.test_http_server import own_certificate

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]


def java_tls_options(folder):
    """Make Java trust the receiver's certificate, and present its own."""
    for command in (
        "openssl pkcs12 -export -in sender.pem -out own.p12 -passout pass:secret",
        "openssl x509 -in adt.pem -out adt.crt",
        "keytool -importcert -noprompt -file adt.crt -keystore trust.p12 -storepass secret",
    ):
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    stores = {"keyStore": folder / "own.p12", "trustStore": folder / "trust.p12"}
    return [
        f"-Djavax.net.ssl.{one}"
        for name, path in stores.items()
        for one in (f"{name}={path}", f"{name}Password=secret")
    ]


@pytest.mark.parametrize("transport", ["plain", "tls"])
async def test_what_hapi_saw_acknowledged_survives_a_kill(tmp_path, transport):
    (member,) = create_consortium(tmp_path / "homes", [("City", "hospital")], name="One", created_ms=1, base_port=0)
    settings, options = '[adt]\nlisten = "127.0.0.1:0"\n', []
    if transport == "tls":
        for name in ("adt.pem", "sender.pem"):
            (member.home / name).write_bytes(own_certificate())
        settings += 'certificate = "adt.pem"\nclient_ca = "sender.pem"\n'
        options = java_tls_options(member.home)
    (member.home / "config.toml").write_text(f'{settings}[adt.systems]\nCITY = "{MRN}"\n')
    command = [sys.executable, "-m", "p2pledger", "adt", "serve", "--home", str(member.home)]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as receiver:
        try:
            port = json.loads(receiver.stderr.readline())["port"]
            program, *arguments = java("AdtSender")
            sent = await trio.run_process([program, *options, *arguments, str(port), transport], capture_stdout=True)
        finally:
            receiver.kill()
    assert sent.stdout.decode().split() == [*["AA"] * 7, "AE101", "AR200", *["AA"] * 1000]
    home = Home.load(member.home, {})
    feed = Feed(home.layout.office_tables.parent, Custodian.of_box_seed(home.card.organisation, home.office().box.seed))
    assert feed.count() == 1003
    assert not await feed.are_merged("Ü-1", "2&|^"), "the second A40 was a repetition"
    assert await feed.is_deceased("3")
