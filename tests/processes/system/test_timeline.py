"""A patient's records at two hospitals read as one chart, each by the consent that was given there (F-37)."""

import dataclasses
import json
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import httpx2
import pytest
import trio
from msgspec.structs import replace

from p2pledger.client.ledger import open_ledger
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import RULES
from p2pledger.demo.participants import MEMBERS, A, B, now_ms
from p2pledger.demo.service import DemoVaultService, vault_service
from p2pledger.gateway.config import VaultsSection, load_config
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.search.paging import WHOLE
from p2pledger.gateway.wiring import GatewaySetup, RemoteCustodian, open_custodian_client, open_gateway
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import ConsentCard, Scope, grant_consent
from p2pledger.wallet.keyring import PersonKeys, Wallet, create_wallet
from tests.unit.gateway.place import ids

pytestmark = pytest.mark.system

WHERE = Addresses("http://127.0.0.1/r4", "http://127.0.0.1/fhir", "http://127.0.0.1/login", "not used", "not used")
ORDINARY = Scope(labels=())
DOCTOR = Bearer("http://127.0.0.1/login", "dr-weber", Scopes.parse("user/*.rs"), None, False, None, 2.0**40)


async def test_a_chart_at_two_hospitals_is_one_timeline(tmp_path: Path) -> None:
    """The newest record first, whoever has it; and each names its custodian."""
    with Cluster.create(tmp_path / "consortium", MEMBERS, params=RULES) as cluster, ExitStack() as stack:
        await cluster.start()
        await cluster.wait_ready()
        wallet, folders = Wallet(bytes(32)), {name: tmp_path / name.partition(" ")[0] for name in (A, B)}
        accounts = {name: make_gateway(cluster, name, folder) for name, folder in folders.items()}
        services = {
            A: stack.enter_context(vault_service(cluster, A, f"own={accounts[A]}")),
            B: stack.enter_context(vault_service(cluster, B, f"own={accounts[B]}", f"city={accounts[A]}")),
        }
        setups = {name: await setup_of(cluster, name, folders[name], services[name]) for name in (A, B)}
        for name, dates in ((A, ("2024-05-01", "2026-02-01")), (B, ("2025-03-01",))):
            patient = wallet.at(cluster.wallet(name).organisation)
            card = await consent(cluster, name, patient)
            await take_in(setups[name], patient, card, dates)
            table = PeopleTable(Tables(cluster.member(A).layout.office_tables, cluster.wallet(A).custodian))
            table.enter({(name, "ann"): Person(Bytes16(patient.organisation), Bytes16(patient.did))})
        other = setups[B]
        neighbour = RemoteCustodian(B, other.card.organisation, other.custodian_address, B)
        async with open_gateway(dataclasses.replace(setups[A], custodians=[neighbour])) as running:
            query = RecordQuery(DOCTOR, None, time.time_ns() // 1_000_000)
            found = await running.fhir.reads.records.search(query, ["Observation"], "ann", [], WHOLE)
            for_ann, for_ben = (
                dataclasses.replace(query, caller=dataclasses.replace(DOCTOR, patient=name)) for name in ("ann", "ben")
            )
            one = await running.fhir.reads.records.read(for_ann, "Observation", "on-2026-02-01")
            with pytest.raises(RequestError) as hidden:  # the chart is open, and this token is for another one
                await running.fhir.reads.records.read(for_ben, "Observation", "on-2026-02-01")
            at_home = await read_at_home(cluster, [await services[name].address() for name in (A, B)], wallet, tmp_path)
            services[B].process.kill()
            cluster.kill(B)  # the whole member is down
            query = dataclasses.replace(query, now_ms=query.now_ms + DAY_MS)
            partly = await running.fhir.reads.records.search(query, ["Observation"], "ann", [], WHOLE)
        assert [item.resource["id"] for item in partly.items] == ["on-2026-02-01", "on-2024-05-01"]
        assert (len(one.items), hidden.value.fault) == (1, NOT_FOUND)
        assert B in partly.warnings[0]
        assert [item.resource["id"] for item in found.items] == ["on-2026-02-01", "on-2025-03-01", "on-2024-05-01"]
        assert at_home == {A: {"on-2024-05-01", "on-2026-02-01"}, B: {"on-2025-03-01"}}
        assert [one.provenance.resource["agent"][0]["who"]["display"] for one in found.records] == [A, B, A]


async def read_at_home(
    cluster: Cluster, vaults: list[VaultAddress], wallet: Wallet, folder: Path
) -> dict[str, set[str]]:
    """The patient's own gateway, by its command: the observations at each custodian."""
    file = folder / "ann.wallet"
    create_wallet(file, wallet, None)
    command = [sys.executable, "-m", "p2pledger", "gateway", "start", "--port", "0", "--wallet", str(file)]
    command += ["--genesis", str(cluster.member(A).layout.genesis)]
    command += [f"--node={one.host}:{one.port}={one.key.hex()}" for one in cluster.addresses()]
    command += [f"--vault={one.host}:{one.port}={one.name}" for one in vaults]
    process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    try:
        assert process.stderr is not None
        said = [await trio.to_thread.run_sync(process.stderr.readline) for _ in vaults]
        name, _, value = file.with_name("ann.wallet.token").read_text().strip().partition(": ")
        async with httpx2.AsyncClient(timeout=30) as http:
            urls = [line.split()[-1].removesuffix("/Patient") for line in said]
            found = [await http.get(f"{url}/Observation", headers={name: value}) for url in urls]
        process.terminate()
        assert await trio.to_thread.run_sync(process.wait) == 0
    finally:
        process.kill()
    return {one.name: {*ids(answer)} for one, answer in zip(vaults, found, strict=True)}


def make_gateway(cluster: Cluster, name: str, folder: Path) -> str:
    """Its account key; the staff list has it and the doctor."""
    layout = cluster.member(name).layout
    (layout.root / "staff.csv").write_text("subject,role,until\ngateway,clerk,\ndr-weber,physician,\n")
    return create(folder, WHERE, layout.genesis.read_bytes(), cluster.wallet(name).organisation).hex()


async def setup_of(cluster: Cluster, name: str, folder: Path, service: DemoVaultService) -> GatewaySetup:
    """A gateway in front of the member's vault."""
    config = replace(load_config(folder), mode="vault", overlay=None, vault=VaultsSection(people=name))
    card = next(card for card in cluster.founding.genesis.cards if card.name == name)
    nodes = cluster.addresses([name, *(other for other in cluster.names if other != name)])
    return GatewaySetup(folder, config, cluster.founding, card, nodes, await service.address())


async def consent(cluster: Cluster, name: str, patient: PersonKeys, scope: Scope = ORDINARY) -> ConsentCard:
    """The patient registers at a hospital, and lets the first one's staff read there."""
    async with open_ledger(cluster.founding, cluster.addresses(), patient.signing) as ledger:
        await ledger.submit(patient.registration("patient", bytes(32)), cosigners=(cluster.wallet(name).account,))
        reader, now = cluster.wallet(A).organisation, now_ms()
        period = now - 60_000, now + DAY_MS
        grant, card = grant_consent(patient, reader, (), ("TREAT",), *period, kind="organisation", scope=scope)
        await ledger.submit(grant)
    return card


async def take_in(setup: GatewaySetup, patient: PersonKeys, card: ConsentCard, dates: tuple[str, ...]) -> None:
    """Records of these days, as soon as the members have their joint key."""
    code, subject = {"text": "weight"}, {"reference": "Patient/ann"}
    common = {"resourceType": "Observation", "status": "final", "code": code, "subject": subject}
    records = [{**common, "id": f"on-{date}", "effectiveDateTime": date} for date in dates]
    data = "\n".join(map(json.dumps, records)).encode()
    async with open_custodian_client(setup) as office:
        await office.keep_card(card)
        with trio.fail_after(60):
            while True:
                try:
                    await office.take_in(data, [("ann", patient.did)])
                    return
                except Unavailable, Rejected:
                    await trio.sleep(0.5)
