"""`p2pledger demo --pages`: run two hospitals with their portals and consoles, behind one address, until Ctrl-C."""

import signal
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path

import structlog
import trio
from msgspec.structs import replace
from rich.console import Console
from starlette.applications import Starlette
from starlette.routing import BaseRoute

from p2pledger.client.ledger import open_ledger
from p2pledger.client.links import Node
from p2pledger.custodian.service.complaints import Complaints
from p2pledger.custodian.service.consent_cards import Cards
from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.controls import DemoControls
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.narrator import Narrator
from p2pledger.demo.participants import AGENCY, DAY_MS, MEMBERS, A, B, DemoStage, all_clients, client_of, enter, now_ms
from p2pledger.demo.portal import PARAMETERS, live_story
from p2pledger.demo.recent_chart import clinic_bundle, ward_bundle
from p2pledger.demo.records import NATIONAL_NUMBERS, add_bundle
from p2pledger.demo.service import vault_service
from p2pledger.demo.staff import (
    PATIENT_NUMBER,
    allow_treatment,
    key_setting,
    open_consoles,
    share_identifiers,
    tables_of,
)
from p2pledger.execution.governance import Propose
from p2pledger.execution.proposals import ParametersChange
from p2pledger.portal.app import portal_app
from p2pledger.portal.names import read_names
from p2pledger.portal.network.api import TIMEOUTS, DescribeProposals, NetworkApi
from p2pledger.portal.servers import PortalServers
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import OwnVault, ask_for, read_records
from p2pledger.vault.connection import VaultAddress
from p2pledger.vault.privacy_wire import Complaint, LineRef
from p2pledger.wallet.keyring import Wallet

PATIENT_NUMBERS = {A: PATIENT_NUMBER, B: "2001"}
COMPLAINT = "I only allowed her to see my allergies. Why did she ask for my medicines?"
PASSWORD = "demo-patient"  # noqa: S105 -- the front door shows it


async def show_pages(console: Console, folder: Path | None, describe_proposals: DescribeProposals) -> None:
    """Run the portal demo, which needs the built files (`assets_path.require_pages`). Raises DemoFailed."""
    async with AsyncExitStack() as stack:
        root = folder or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="p2pledger-demo-")))
        cluster = stack.enter_context(Cluster.create(root / "consortium", MEMBERS, params=PARAMETERS))
        structlog.configure(
            logger_factory=structlog.WriteLoggerFactory(stack.enter_context((root / "portal.log").open("w")))
        )
        stage = DemoStage(Narrator(console), cluster, root, {name: cluster.wallet(name) for name, _ in MEMBERS})
        stage.narrator.step(1, "Four organisations found a consortium")
        for hospital in PATIENT_NUMBERS:
            share_identifiers(cluster, hospital, NATIONAL_NUMBERS)
        _add_fallback_nodes(cluster)
        await cluster.start()
        wallet = await live_story(stage, PATIENT_NUMBERS[A])
        await _add_second_hospital(stage, wallet)
        await _read_at_second_hospital(stage)
        Complaints(tables_of(stage, A)).add(Complaint(LineRef(stage.patient[A].did, 2), COMPLAINT, now_ms()))
        stage.narrator.step(7, "Both hospitals start their vaults, portals and staff consoles")
        nursery = await stack.enter_async_context(trio.open_nursery())
        address = await _serve(stack, nursery, stage, wallet, describe_proposals)
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            console.print(
                f"\nOpen this address, and press Ctrl-C here to end the demo:\n\n  {address}\n", soft_wrap=True
            )
            await anext(signals)
        nursery.cancel_scope.cancel()


def _add_fallback_nodes(cluster: Cluster) -> None:
    """Let the hospitals' vaults and consoles use the other members' nodes while a visitor has stopped their own."""
    for hospital in PATIENT_NUMBERS:
        others = [
            f'"{name}" = "{member.created.client}"' for name, member in cluster.members.items() if name != hospital
        ]
        with cluster.member(hospital).layout.config.open("a") as settings:
            print("", "[vault.nodes]", *others, sep="\n", file=settings)


async def _add_second_hospital(stage: DemoStage, wallet: Wallet) -> None:
    stage.narrator.step(6, "The patient is treated at a second hospital, under an unrelated id")
    stage.patient[B] = patient = wallet.at(stage.organisations[B].organisation)
    await enter(stage, patient, "patient", B)
    async with all_clients(stage):
        for hospital, bundle in ((A, clinic_bundle()), (B, ward_bundle(PATIENT_NUMBERS[B]))):
            await add_bundle(stage, hospital, bundle)
            await allow_treatment(stage, hospital)
            PeopleTable(tables_of(stage, hospital)).enter(
                {("", PATIENT_NUMBERS[B]): Person(Bytes16(patient.organisation), Bytes16(patient.did))}
            )
        slower = replace(stage.cluster.founding.parameters, heartbeat_ms=10_000)
        await stage.submit(stage.clients[AGENCY], Propose(ParametersChange(slower)))


async def _read_at_second_hospital(stage: DemoStage) -> None:
    doctor, pid, vault = stage.doctor, stage.patient[B].did, stage.vault(B)
    assert doctor is not None
    async with AsyncExitStack() as stack:
        ledger = await client_of(stack, stage, doctor.signing, B)
        card, _ = await Cards(tables_of(stage, B), lambda: ledger).of(pid)
        wanted = ChartIndex.of(list(vault.chart(pid))).of_classes("laboratory", "document")
        request, ticket = ask_for(doctor, ledger.founding.chain, wanted, "TREAT", now_ms() + DAY_MS, card=card)
        await stage.submit(ledger, request)
        read = await read_records(ledger, OwnVault(vault), ticket)
        stage.narrator.check("its doctor reads the results and the letter", len(read.records) == len(wanted.refs))


async def _serve(
    stack: AsyncExitStack,
    nursery: trio.Nursery,
    stage: DemoStage,
    wallet: Wallet,
    describe_proposals: DescribeProposals,
) -> str:
    """Start all services, and return the front door's address."""
    cluster = stage.cluster
    services = [
        stack.enter_context(vault_service(cluster, own, key_setting(stage, own), key_setting(stage, other)))
        for own, other in ((A, B), (B, A))
    ]
    vaults = [await one.address() for one in services]
    ports = {name: await free_port() for name in PATIENT_NUMBERS}
    origins = {name: f"http://localhost:{port}" for name, port in ports.items()}  # Passkeys need a host name.
    options = [f"--vault={one.host}:{one.port}={one.name}" for one in vaults] + [f"--portal={origins[A]}/"]
    hospitals = [
        {
            "name": name,
            "id": stage.organisations[name].organisation.hex(),
            "patientNumber": number,
            "signIn": await stack.enter_async_context(open_consoles(stage, name, options)),
        }
        for name, number in PATIENT_NUMBERS.items()
    ]
    controls = DemoControls(
        cluster, origins[A], {"phrase": wallet.phrase, "password": PASSWORD, "hospitals": hospitals}
    )
    ledger = await stack.enter_async_context(
        open_ledger(cluster.founding, cluster.addresses(), stage.organisations[A].account, TIMEOUTS)
    )
    network = await stack.enter_async_context(NetworkApi(ledger, vaults, (), describe_proposals).running())
    await served(nursery, _portal(stage, vaults[0], origins, [*network, *controls.routes()]), ports[A])
    await served(nursery, _portal(stage, vaults[1], origins, network), ports[B])
    return f"{origins[A]}/?network"


def _portal(
    stage: DemoStage, vault: VaultAddress, origins: Mapping[str, str], further: Sequence[BaseRoute]
) -> Starlette:
    """Create one hospital's portal, as `portal serve` does."""
    servers = {bytes(stage.organisations[name].organisation): origin for name, origin in origins.items()}
    reach, cluster = PortalServers([Node(vault.host, vault.port, vault.node)], servers), stage.cluster
    names = read_names((stage.folder / "names").read_bytes())
    return portal_app(cluster.founding, cluster.addresses(), names, further=further, reach=reach, sender=vault.name)
