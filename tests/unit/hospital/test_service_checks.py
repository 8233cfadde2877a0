"""`doctor` believes only a service's own answer, in time, and reads the certificate that the service really serves."""

import threading
import time
from datetime import UTC, datetime, timedelta

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from starlette.responses import PlainTextResponse

from p2pledger.custodian.adt.listener import Listener
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks import member as member_checks
from p2pledger.custodian.checks import records as record_checks
from p2pledger.custodian.checks.copies import check_last_backup
from p2pledger.custodian.daemon import own_store
from p2pledger.demo.gateway import served
from p2pledger.demo.ports import reserve_any
from p2pledger.home.home import Home
from p2pledger.hospital.service_checks import service_checks
from p2pledger.service.http.server import serve_at
from p2pledger.service.http.service import port_config
from tests.unit.hospital.test_setup import City


def home_with(folder, settings):
    home = City(folder).home
    (home / "config.toml").write_text(settings)
    return Home.load(home, {})


async def checkup(home, kind):
    return await dict(service_checks(home))[kind](home, None, int(time.time() * 1000))


def write_certificate(file, days):
    key, name, now = (
        ec.generate_private_key(ec.SECP256R1()),
        x509.Name.from_rfc4514_string("CN=city"),
        datetime.now(UTC),
    )
    made = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + timedelta(days, hours=1))
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    file.write_bytes(made.sign(key, hashes.SHA256()).public_bytes(pem) + private)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["adt", "gateway"])
async def test_a_renewed_certificate_is_served_and_a_broken_one_is_not(tmp_path, nursery, kind):
    pem, listen, app = tmp_path / "tls.pem", f"127.0.0.1:{reserve_any()}", PlainTextResponse("CapabilityStatement")
    write_certificate(pem, 3)
    port, proxy = f'listen = "{listen}"\ncertificate = "{pem}"\n', await served(nursery, app)
    if kind == "adt":
        home = home_with(tmp_path, f'[adt]\n{port}senders = "10.0.0.10"\nsystems.CITY = "urn:city"')
        await nursery.start(Listener(home.config.adt, tmp_path, None).serve)
    else:
        home = home_with(
            tmp_path, f'hospital.issuer = "{proxy}"\n[gateway]\n{port}base = "{proxy}"\nops_listen = "127.0.0.1:0"'
        )
        await nursery.start(serve_at, app, port_config(listen, pem))

    async def seen():
        found = await checkup(home, kind)
        return [one.days_left(int(time.time() * 1000)) for one in found.certificates], len(found.findings)

    assert await seen() == ([3], 1)
    pem.write_text("half written")
    assert await seen() == ([3], 1)
    write_certificate(pem, 90)
    assert await seen() == ([90], 0)


@pytest.mark.parametrize(
    ("page", "status", "failing_s", "said"),
    [
        (None, 200, 5, ""),
        ("Bad gateway", 502, 0, "has status 502"),
        ("It works!", 200, 0, "another server answers"),
        (None, 200, 660, "the job 'sweep' of its portal has failed for 11 minutes"),
    ],
)
async def test_a_running_service_fails_behind_a_wrong_proxy_or_with_a_failing_job(
    tmp_path, nursery, page, status, failing_s, said
):
    own, proxy, ops = (reserve_any() for _ in range(3))
    home = home_with(
        tmp_path,
        f'[portal]\nbase = "http://127.0.0.1:{proxy}"\nlisten = "127.0.0.1:{own}"\nops_listen = "127.0.0.1:{ops}"',
    )
    await served(nursery, PlainTextResponse(home.founding.chain.hex()), own)
    await served(nursery, PlainTextResponse(page or home.founding.chain.hex(), status), proxy)
    await served(nursery, PlainTextResponse(f'p2pledger_job_failing_seconds{{task="sweep"}} {failing_s}\n'), ops)
    assert [said in one.reason for one in (await checkup(home, "portal")).findings] == [True] * bool(said)


async def test_a_frozen_bucket_is_a_finding(tmp_path, monkeypatch, mock_clock):
    home, thawed = home_with(tmp_path, 'vault.store = "s3://records/city"'), threading.Event()

    def frozen(_):
        trio.from_thread.run_sync(mock_clock.jump, member_checks.CHECK_S_MAX)
        thawed.wait()

    monkeypatch.setattr(member_checks, "CHECKS", (record_checks.check_records,))
    monkeypatch.setattr(record_checks, "own_store", frozen)
    try:
        (found,) = await member_checks.check_member(home, None, 0)
    finally:
        thawed.set()
    assert [one.reason for one in found.findings] == ["the check 'records' got no answer within 45 s"]


async def test_a_scheduled_backup_is_missed_after_two_days(tmp_path):
    home, now_ms, day_ms = home_with(tmp_path, f'backup.to = "{tmp_path}/backup"'), int(time.time() * 1000), 86_400_000

    async def findings(*days):
        return [len((await check_last_backup(home, None, now_ms + day * day_ms)).findings) for day in days]

    assert await findings(1, 3) == [0, 1]
    Backups(home.layout.vault_backups).make(own_store(home), tmp_path / "backup", now_ms + 3 * day_ms, set())
    assert await findings(4, 6) == [0, 1]
