"""Where the records of a home lie and who keeps copies, by its settings; mistakes are named."""

import dataclasses
from contextlib import suppress
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from p2pledger.chain.address_book import AddressBook, Contact
from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.client.epochs import _MARK
from p2pledger.client.links import Node as NodeAddress
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.messages import Certificate, ballot_statement
from p2pledger.custodian.checks.database import check_store
from p2pledger.custodian.daemon import (
    OwnNode,
    VaultMetrics,
    VaultProcess,
    copies_of,
    custodians,
    holders_of,
    own_store,
    replica_holder_names,
    replicas_of,
)
from p2pledger.custodian.two_machines.upkeep import StoreFacts
from p2pledger.health.records.commitments import RecordRef
from p2pledger.home.address_book import update_address_book
from p2pledger.home.files import put_private
from p2pledger.home.home import Home
from p2pledger.network.port import ClientCounters
from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import Code, ConfigError, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey, Epoch, Height, NodeId, View
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.objects import DirectoryStore
from p2pledger.records.vault import Vault
from p2pledger.records.wire.connection import VaultAddress, open_vault
from p2pledger.records.wire.wire import (
    DeleteObject,
    Done,
    FetchRecords,
    GetObject,
    ListNames,
    NamesReply,
    ObjectReply,
    PutObject,
)
from tests.support.alerts import shows
from tests.support.health.charts import Chart
from tests.support.ledger.ledger import id16
from tests.support.s3 import BUCKET, serving
from tests.unit.custodian.ingest.test_ingest import CUSTODIAN
from tests.unit.home.test_home import consortium
from tests.unit.records.objects.test_volumes import Volume

pytestmark = pytest.mark.slow

DATA = b"a sealed record"
REF = RecordRef(id16("batch"), 0)
ANY = {"P2PLEDGER_VAULT__LISTEN": "127.0.0.1:0", "P2PLEDGER_VAULT__OPS_LISTEN": "127.0.0.1:0"}


@pytest.fixture
def roots(tmp_path: Path) -> list[Path]:
    return consortium(tmp_path / "net")


def process_of(home: Home) -> VaultProcess:
    """Its node is not running: nobody listens where it is said to be."""
    node = OwnNode(home, lambda: NodeAddress("127.0.0.1", 1, home.node), home.office().account)
    return VaultProcess(home, Vault(own_store(home), CUSTODIAN.box), node)


def test_records_and_copies_lie_in_the_home_or_in_a_bucket(
    roots: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """F-09: never among each other."""
    other = Home.load(roots[1], {}).card.organisation
    home = Home.load(roots[0], {})
    own_store(home).put(sha256(DATA), DATA)
    copies_of(home, other).put(sha256(DATA), DATA)
    assert DirectoryStore(roots[0] / "vault").get(sha256(DATA)) == DATA
    assert DirectoryStore(roots[0] / "vault-copies" / other.hex()).get(sha256(DATA)) == DATA
    with serving(tmp_path) as s3:
        for name, value in s3.credentials.items():
            monkeypatch.setenv(name, value)
        place = {"P2PLEDGER_VAULT__STORE": f"s3://{BUCKET}/berg", "P2PLEDGER_VAULT__S3_ENDPOINT": s3.endpoint}
        home = Home.load(roots[0], place)
        copies_of(home, other).put(sha256(DATA), DATA)
        assert list(own_store(home).names()) == []
        assert list(copies_of(home, other).names()) == [sha256(DATA)]


def test_only_the_default_number_of_copies_lets_replication_wait(roots: list[Path]) -> None:
    home, other = Home.load(roots[0], {}), Home.load(roots[1], {}).card.name
    for copies in (0, 2):
        vault = replace(home.config.vault, replicas={other: "127.0.0.1:1"}, copies=copies)
        process = process_of(dataclasses.replace(home, config=replace(home.config, vault=vault)))
        assert (process.replicas.defer is not None) == (copies == 0)
        assert "replication" in process._single_jobs()


def test_the_service_signs_with_the_key_that_the_house_has_now(roots: list[Path]) -> None:
    """`keys rotate` replaces it while the service runs."""
    home, new = Home.load(roots[0], {}), SigningKey(sha256(b"the next key"))
    process = process_of(home)
    put_private(home.layout.account_now, new.seed.hex().encode() + b"\n")
    process._node.follow_account()
    assert process._dispatcher.staff.wallet.account.public == new.public


def test_replicas_are_members_by_name(roots: list[Path]) -> None:
    """F-09: two copies are promised as soon as somebody keeps one for us."""
    first, second = (Home.load(root, {}) for root in roots[:2])
    assert (first.config.vault_copies, holders_of(first)) == (1, [])
    environ = {"P2PLEDGER_VAULT__REPLICAS": f"{second.card.name}=10.0.0.2:7423"}
    first = Home.load(roots[0], environ)
    assert holders_of(first) == [VaultAddress(second.card.name, "10.0.0.2", 7423, second.node)]
    assert first.config.vault_copies == 2
    assert len(replicas_of(first, Vault(own_store(first), CUSTODIAN.box)).holders) == 1


@pytest.mark.parametrize(
    ("listed", "before", "after"),
    [
        ("", ("", 0, None), ("127.0.0.1", 3, None)),
        ("127.0.0.1:1", ("127.0.0.1", 1, None), ("127.0.0.1", 1, ("127.0.0.1", 3))),
    ],
)
async def test_a_running_service_finds_a_holder_that_has_moved(roots: list[Path], listed, before, after) -> None:
    second = Home.load(roots[1], {})
    others = {"P2PLEDGER_VAULT__REPLICAS": f"{second.card.name}={listed}"}
    home = Home.load(roots[0], ANY | others | {"P2PLEDGER_VAULT__NODES": f"{second.card.name}=127.0.0.1:2"})
    process = process_of(home)

    def holder():
        (one,) = process.replicas.holders
        return one.host, one.port, one.fallback

    async with process._node.reached(), trio.open_nursery() as nursery:
        await nursery.start(process.run)
        assert holder() == before
        addresses = Addresses(vault=Endpoint.parse("127.0.0.1:3"), client=Endpoint.parse("127.0.0.1:4"))
        moved = Contact(second.card.organisation, second.card.name, second.node, Height(5), addresses, Height(5))
        update_address_book(home.layout.address_book, home.founding, AddressBook((moved,)))
        with trio.fail_after(30):
            while holder() != after:
                await trio.sleep(0.05)
        assert [node.fallback for node in process._node.ledger.nodes] == [None, ("127.0.0.1", 4)]
        nursery.cancel_scope.cancel()


def test_a_member_with_another_machine_keeps_copies_as_before(roots: list[Path]) -> None:
    """Once the home has learnt of it, only the new machine's node key counts, and that names it, too.

    A service that runs looks again.
    """
    first, second, *others = (Home.load(root, {}) for root in roots)
    running = process_of(Home.load(roots[0], {"P2PLEDGER_VAULT__REPLICAS": f"{second.card.name}=10.0.0.2:7423"}))
    founding, new = first.founding, NodeId(sha256(b"another machine"))
    seats = tuple(seat if seat.node != second.node else replace(seat, node=new) for seat in founding.validators.members)
    following = NextEpochConfig(1, Epoch(1), Height(2), seats, founding.parameters)
    last = replace(founding.header, height=Height(1), parent=founding.header.hash, next_validators_hash=following.hash)
    bare = Certificate("commit", Epoch(0), View(0), last.height, last.hash, ())
    signed = {
        home.validator: home.keys.consensus.sign(ballot_statement(founding.chain, bare, home.validator))
        for home in (first, second, *others)
    }
    certificate = build_certificate("commit", (Epoch(0), View(0), last.height), last.hash, signed, founding.validators)
    put_private(first.layout.passages, _MARK + encode((EpochChangeProof(last, certificate, following),)))
    first = Home.load(roots[0], {"P2PLEDGER_VAULT__REPLICAS": f"{second.card.name}=10.0.0.2:7423"})
    assert [holder.node for holder in holders_of(first)] == [new]
    assert custodians(first) == {seat.node: seat.organisation for seat in seats}
    assert second.node in running.members and [holder.node for holder in running.replicas.holders] == [second.node]
    running.reload_members()
    assert set(running.members) == {seat.node for seat in seats} - {first.node}
    assert [holder.node for holder in running.replicas.holders] == [new]
    first = Home.load(roots[0], {"P2PLEDGER_VAULT__REPLICAS": f"{new.hex()}=10.0.0.2:7423"})
    assert [holder.node for holder in holders_of(first)] == [new]
    assert [*replica_holder_names(first)] == [second.card.organisation]
    first = Home.load(roots[0], {"P2PLEDGER_VAULT__REPLICAS": f"{'ab' * 32}=10.0.0.2:7423"})
    with pytest.raises(ConfigError, match="belongs to no member that this home knows"):
        replica_holder_names(first)


@pytest.mark.parametrize(
    ("setting", "value", "words"),
    [
        ("REPLICAS", "Nobody=10.0.0.2:7423", "no organisation is called 'Nobody'"),
        ("REPLICAS", "Nobody=10.0.0.2:0", "port 0 cannot be dialled"),
        ("COPIES", "2", "with 0 replicas there are at most 1"),
        ("OPS_LISTEN", "0.0.0.0:7424", "must be a loopback"),
        ("LISTEN", "somewhere", "is not host:port"),
    ],
)
def test_a_setting_that_cannot_be_meant_is_named(roots: list[Path], setting: str, value: str, words: str) -> None:
    with pytest.raises(ConfigError, match=words):
        Home.load(roots[0], {f"P2PLEDGER_VAULT__{setting}": value})


async def test_members_keep_copies_and_readers_only_fetch(roots: list[Path]) -> None:
    """F-09, F-36: by the key that a caller has proven; and nothing is given while the own node does not answer."""
    home, member = Home.load(roots[0], ANY), Home.load(roots[1], {})
    process = process_of(home)
    reader = SigningKey(sha256(b"reader"))
    async with process._node.reached(), trio.open_nursery() as nursery:
        ports = await nursery.start(process.run)
        address = VaultAddress("first", "127.0.0.1", ports["vault"], home.node)
        async with open_vault(address, member.keys.node, home.founding.chain) as connection:
            await connection.ask(PutObject(sha256(DATA), DATA), Done)
            assert (await connection.ask(ListNames(b""), NamesReply)).names == (sha256(DATA),)
            with pytest.raises(Rejected) as refused:
                await connection.ask(FetchRecords(id16("a"), bytes(32), (), (REF,)), Done)
            assert refused.value.code == Code.E_ROLE
        async with open_vault(address, reader, home.founding.chain) as connection:
            for question in (GetObject(sha256(DATA)), PutObject(sha256(DATA), DATA), ListNames(b"")):
                with pytest.raises(Rejected) as refused:
                    await connection.ask(question, ObjectReply)
                assert refused.value.code == Code.E_ROLE
        with pytest.raises(Unavailable):
            await process._node.judge(Chart().request(0), AccountKey(reader.public))
        nursery.cancel_scope.cancel()
    assert DirectoryStore(roots[0] / "vault-copies" / member.card.organisation.hex()).has(sha256(DATA))
    assert list(own_store(home).names()) == []


async def test_a_service_without_its_volumes_runs_and_confirms_nothing(roots: list[Path], monkeypatch) -> None:
    home, member = Home.load(roots[0], ANY), Home.load(roots[1], {})
    vault, copies = Volume(home.layout.vault, monkeypatch), Volume(home.layout.vault_copies, monkeypatch)

    async def serve(*questions) -> None:
        process = process_of(home)
        async with process._node.reached(), trio.open_nursery() as nursery:
            address = VaultAddress("first", "127.0.0.1", (await nursery.start(process.run))["vault"], home.node)
            async with open_vault(address, member.keys.node, home.founding.chain) as connection:
                for question in questions:
                    with pytest.raises(Unavailable, match="object store has failed"):
                        await connection.ask(question, Done)
            nursery.cancel_scope.cancel()

    await serve()  # No custodian has to call for the volume to become known.
    with vault.unmounted(), copies.unmounted():
        await serve(PutObject(sha256(DATA), DATA), DeleteObject(sha256(DATA)))
        assert not [*copies.folder.iterdir(), *vault.folder.iterdir()]
        findings = (await check_store(home, None, 0)).findings
        assert [one.reason for one in findings] == [
            f"the volume of {one.folder} is not mounted" for one in (vault, copies)
        ]
    assert not (await check_store(home, None, 0)).findings


async def test_a_restored_service_raises_the_alert_while_it_cannot_ask_the_chain(roots: list[Path]) -> None:
    home = Home.load(roots[0], ANY)
    process, metrics = process_of(home), CollectorRegistry()
    metrics.register(VaultMetrics(ClientCounters(), lambda: 0, StoreFacts, lambda: watcher.is_held))
    watcher = process._restores
    assert not shows(metrics, "EnrolmentHeld")
    mark_as_copy(home.layout.office_tables, BackupMark(1, 1))
    async with process._node.reached(), trio.open_nursery() as nursery:
        nursery.start_soon(watcher.run)
        with trio.fail_after(30):
            while not watcher.has_tried:
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    assert shows(metrics, "EnrolmentHeld")


def metrics_of(process: VaultProcess) -> CollectorRegistry:
    (metrics := CollectorRegistry()).register(VaultMetrics(ClientCounters(), lambda: 0, process._upkeep.facts))
    return metrics


async def test_a_bucket_that_refuses_a_write_raises_the_alert(
    roots: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    metrics = metrics_of(process := process_of(Home.load(roots[0], ANY)))
    with serving(tmp_path) as s3:
        for secret in ("wrong", s3.credentials["AWS_SECRET_ACCESS_KEY"]):
            for name, value in (s3.credentials | {"AWS_SECRET_ACCESS_KEY": secret}).items():
                monkeypatch.setenv(name, value)
            with suppress(StoreError):
                await process._upkeep._probe_bucket(BucketStore.at(f"s3://{BUCKET}", s3.endpoint, "us-east-1"))
            assert shows(metrics, "VaultBucketDown") == (secret == "wrong")
