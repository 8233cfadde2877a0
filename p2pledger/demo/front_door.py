"""`p2pledger demo --pages`: run the reference hospital and its partner, behind one address, until Ctrl-C."""

import signal
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

import structlog
import trio
from rich.console import Console

from p2pledger.client.ledger import open_ledger
from p2pledger.client.links import Node
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.demo.controls import DemoControls
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.narrator import Narrator
from p2pledger.demo.participants import AGENCY, A, B, DemoStage, all_clients, now_ms
from p2pledger.demo.portal import PARAMETERS, add_doctor, add_history
from p2pledger.demo.reference import charts, patients
from p2pledger.demo.reference.browsing import approving_devices, cluster_of
from p2pledger.demo.reference.region import Plan, Region, open_region
from p2pledger.demo.staff import CLERK, allow_treatment, tables_of
from p2pledger.portal.app import portal_app
from p2pledger.portal.names import read_names
from p2pledger.portal.network.api import TIMEOUTS, DescribeProposals, NetworkApi
from p2pledger.portal.servers import PortalServers
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.privacy_wire import Complaint, LineRef
from p2pledger.wallet.keyring import Wallet

PATIENT_NUMBERS = {B: patients.SHARED_AT_LAKESIDE, A: patients.SHARED_AT_CITY}
"""The front door offers Lakeside Hospital first, because its privacy officer has cases waiting."""
COMPLAINT = "I only allowed her to see my allergies. Why did she ask for my medicines?"
PASSWORD = "demo-patient"  # noqa: S105 -- the front door shows it
_PLAN = Plan(validators=4, parameters=PARAMETERS | {"default_policy": "deny"})


def show_pages(console: Console, folder: Path | None, describe_proposals: DescribeProposals) -> None:
    """Run the portal demo, which needs the built files (`assets_path.require_portal`). Raises DemoFailed."""
    narrator = Narrator(console)
    with ExitStack() as stack:
        root = folder or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="p2pledger-demo-")))
        narrator.step(1, f"Four organisations found a consortium. {A} has a FHIR server, and {B} a vault")
        region = stack.enter_context(open_region(root, _PLAN))
        log = stack.enter_context((root / "portal.log").open("w"))
        structlog.configure(logger_factory=structlog.WriteLoggerFactory(log))
        narrator.step(2, "A patient is admitted at both hospitals, under unrelated ids, and joins with one wallet")
        wallet = Wallet.load(patients.add_shared_patient(region).file)
        narrator.step(3, f"{A} admits a few more, who consent on paper")
        _add_other_patients(region)
        cluster = cluster_of(region)
        stage = DemoStage(narrator, cluster, root, {name: cluster.wallet(name) for name in cluster.names})
        trio.run(_tell_history, stage, wallet, restrict_keyboard_interrupt_to_checkpoints=True)
        region.city.change({"staff.names": [str(root.absolute() / "names")]})
        region.members[AGENCY].run("proposal", "parameters", "heartbeat_ms=10000")
        hospitals = [
            {
                "name": name,
                "id": stage.organisations[name].organisation.hex(),
                "patientNumber": number,
                "signIn": stack.enter_context(approving_devices(region.hospitals[name])),
            }
            for name, number in PATIENT_NUMBERS.items()
        ]
        roles = {"phrase": wallet.phrase, "password": PASSWORD, "hospitals": hospitals}
        trio.run(_serve, region, stage, roles, describe_proposals)


def _add_other_patients(region: Region) -> None:
    city, form = region.city, region.city.desk / "form.txt"
    city.keep(charts.long(patients.LONG, 300), charts.summarised(patients.SUMMARISED))
    form.write_text("a signed consent form")
    for number in (patients.LONG, patients.SUMMARISED, *patients.add_ward(city, beds=2)):
        city.run("patient", "consent", city.pid(number), "--purpose=treatment", "--document", form, "--clerk", CLERK)


async def _tell_history(stage: DemoStage, wallet: Wallet) -> None:
    """Do with the library what the patient and a doctor would have done on their own devices."""
    stage.narrator.step(4, f"A doctor of {A} asks for his records at {B}")
    stage.patient |= {name: wallet.at(stage.organisations[name].organisation) for name in PATIENT_NUMBERS}
    async with all_clients(stage):
        await add_doctor(stage, A)
        await add_history(
            stage, max(stage.vault(B).chart(stage.patient[B].did), key=lambda one: len(one.entries)), B, A
        )
    for hospital in PATIENT_NUMBERS:
        await allow_treatment(stage, hospital)
    Complaints(tables_of(stage, B)).add(Complaint(LineRef(stage.patient[B].did, 2), COMPLAINT, now_ms()))


async def _serve(region: Region, stage: DemoStage, roles: Mapping[str, object], describe: DescribeProposals) -> None:
    """Serve the front door: a further portal of Lakeside Hospital, with the network page and the demo's controls."""
    cluster, port = stage.cluster, await free_port()
    origin, nodes = f"http://localhost:{port}", cluster.addresses()  # Passkeys need a host name.
    vaults = {
        name: VaultAddress(name, "127.0.0.1", one.ports["vault"], cluster.address(name).key)
        for name, one in region.hospitals.items()
    }
    servers = {
        bytes(stage.organisations[name].organisation): url for name, url in ((A, region.city.portal), (B, origin))
    }
    reach = PortalServers([Node(vaults[B].host, vaults[B].port, vaults[B].node)], servers)
    names = read_names((stage.folder / "names").read_bytes())
    async with (
        open_ledger(cluster.founding, nodes, stage.organisations[B].account, TIMEOUTS) as ledger,
        NetworkApi(ledger, [*vaults.values()], (), describe).running() as network,
        trio.open_nursery() as nursery,
    ):
        routes = [*network, *DemoControls(region, origin, roles).routes()]
        await served(nursery, portal_app(cluster.founding, nodes, names, further=routes, reach=reach, sender=B), port)
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            text = f"\nOpen this address, and press Ctrl-C here to end the demo:\n\n  {origin}/?network\n"
            stage.narrator.console.print(text, soft_wrap=True)
            await anext(signals)
        nursery.cancel_scope.cancel()
