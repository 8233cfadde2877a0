"""One patient at two hospitals. The first keeps her chart in its vault, the second on a FHIR server with a gateway."""

import secrets
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx2
import trio
from anyio.from_thread import start_blocking_portal
from playwright.sync_api import Browser

from p2pledger.custodian.service.consent_cards import Cards
from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.demo import gateway as demo_gateway
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.issuer import Issuer
from p2pledger.demo.keys import generate_threshold_key
from p2pledger.demo.participants import DAY_MS, MEMBERS, A, B, DemoStage, all_clients, enter, now_ms
from p2pledger.demo.portal import PARAMETERS
from p2pledger.demo.r4_server import BASE, R4Server
from p2pledger.demo.service import DemoVaultService, vault_service
from p2pledger.demo.staff import (
    CLERK,
    PATIENT_NUMBER,
    STAFF_LIST,
    allow_treatment,
    key_setting,
    open_consoles,
    share_identifiers,
    tables_of,
)
from p2pledger.execution.governance import CastVote, ProposalMade
from p2pledger.gateway.folder import Addresses, create
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.primitives.errors import Refused
from p2pledger.records.manifest import compartments_of
from p2pledger.wallet.consents import Scope, events_of, grant_consent
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.browser import charts
from tests.browser.browsers import PATIENCE_MS
from tests.browser.processes import served
from tests.browser.visitor import Visitor
from tests.browser.world import World, run, stage_of
from tests.unit.health.policy_world import deployment

SECOND_NUMBER = "L-77"
_BATCH = 5_000


@dataclass
class Hospitals:
    world: World
    """Its addresses are those of the patient portals, by hospital."""
    wallet: Wallet
    browser: Browser
    upstream: R4Server = field(default_factory=R4Server)
    consoles: dict[str, str] = field(default_factory=dict)
    vaults: dict[str, DemoVaultService] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    """Script errors and violations of the content policy."""

    def visit(self, address: str, **options: Any) -> Visitor:
        usual = {"viewport": {"width": 1280, "height": 800}, "locale": "en-GB", "service_workers": "block"}
        context = self.browser.new_context(**{**usual, **options})
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: self.problems.append(str(error)))
        page.on("console", lambda said: "Content Security Policy" in said.text and self.problems.append(said.text))
        page.on("console", lambda said: said.type in ("error", "warning") and print(said.text))
        page.on("request", lambda asked: "from-letter" in asked.url and self.problems.append(asked.url))
        page.goto(address)
        return Visitor(page, self.world.stage.folder)

    def doctor(self, hospital: str) -> Visitor:
        doctor = self.visit(self.consoles[hospital])
        doctor.sees("Patient's number or name")
        return doctor

    def patient(self) -> Visitor:
        patient = self.visit(self.world.addresses[A])
        patient.restores(self.wallet.phrase)
        return patient

    def ingest(self, patient: PersonKeys, bundle: bytes) -> None:
        file = self.world.stage.folder / "bundle.json"
        file.write_bytes(bundle)
        self.world.types("record", "ingest", file, "--patient", f"{patient.did.hex()}:{patient.box.public.hex()}")

    def admit(self, number: str, bundle: bytes) -> PersonKeys:
        """Add a patient to the first hospital, without any consent."""
        patient = self.world.persona(self.world.new_patient())
        PeopleTable(tables_of(self.world.stage, A)).enter({("", number): Person(patient.organisation, patient.did)})
        self.ingest(patient, bundle)
        return patient

    def allow(self, patient: PersonKeys, *classes: str) -> None:
        (manifest,) = self.world.stage.vault(A).chart(patient.did)
        parts, period = compartments_of(manifest, *classes), (now_ms() - 60_000, now_ms() + DAY_MS)
        grant, card = grant_consent(patient, patient.organisation, parts, ("TREAT",), *period, kind="organisation")
        self.world.acts(patient, lambda ledger: ledger.submit(grant))
        self.world.acts(patient, lambda ledger: Cards(tables_of(self.world.stage, A), lambda: ledger).keep(card.dump()))

    def permit(self, hospital: str, reader: str, *, is_sensitive: bool) -> None:
        """Have the patient let the staff of `reader` treat her with her records at `hospital`."""
        stage, period = self.world.stage, (now_ms() - 60_000, now_ms() + DAY_MS)
        own, scope = stage.patient[hospital], Scope() if is_sensitive else Scope(labels=())
        staff = stage.organisations[reader].organisation
        grant, card = grant_consent(own, staff, (), ("TREAT",), *period, kind="organisation", scope=scope)

        async def give(ledger) -> None:
            await ledger.submit(grant)
            await Cards(tables_of(stage, hospital), lambda: ledger).keep(card.dump())

        self.world.acts(own, give)

    def adopt(self, policy: str) -> None:
        stage = self.world.stage

        async def vote() -> None:
            async with all_clients(stage):
                receipt = await stage.submit(stage.clients[A], ContractPropose("two", deployment(policy)))
                proposal = next(one for one in events_of(receipt.executed) if isinstance(one, ProposalMade))
                for name, _ in MEMBERS[1:]:
                    with suppress(Refused):  # The votes before this one were enough.
                        await stage.clients[name].submit(CastVote(proposal.number, True))

        run(vote)

    def make_clerk_a_physician(self, hospital: str) -> None:
        staff = self.world.stage.cluster.member(hospital).layout.root / "staff.csv"
        staff.write_text(STAFF_LIST.replace(f"{CLERK},clerk", f"{CLERK},physician"))


async def _register(stage: DemoStage, wallet: Wallet) -> None:
    await stage.cluster.start()
    await stage.cluster.wait_ready()
    async with all_clients(stage):
        await generate_threshold_key(stage)
    for hospital in (A, B):
        stage.patient[hospital] = wallet.at(stage.organisations[hospital].organisation)
        await enter(stage, stage.patient[hospital], "patient", hospital)
        await allow_treatment(stage, hospital)


async def _serve(app: Any, task_status: trio.TaskStatus[str]) -> None:
    async with trio.open_nursery() as nursery:
        task_status.started(await demo_gateway.served(nursery, app))


async def _wait_for(url: str) -> None:
    async with httpx2.AsyncClient(trust_env=False) as http:
        with trio.fail_after(PATIENCE_MS / 1000):
            while True:
                with suppress(httpx2.HTTPError):
                    (await http.get(url)).raise_for_status()
                    return
                await trio.sleep(0.2)


@contextmanager
def _gateway(hospitals: Hospitals, upstream: str, issuer: str) -> Iterator[tuple[str, str]]:
    """Run the second hospital's vault service and gateway. Yield the --vault option and the gateway's URL."""
    stage = hospitals.world.stage
    folder, listen, node = (
        stage.folder / "gateway",
        f"127.0.0.1:{run(demo_gateway.free_port)}",
        stage.cluster.address(B),
    )
    layout, patient, base = stage.cluster.member(B).layout, stage.patient[B], f"http://{listen}/r4"
    where = Addresses(base, upstream, issuer, f"{node.host}:{node.port}={B}", "VAULT")
    limits = {"limits.request_s": "80", "limits.decision_s": "20", "limits.upstream_s": "60"}
    settings = {"portal": "true", "listen": listen, "ops_listen": "127.0.0.1:0", **limits}
    settings["overlay.welcome"] = f'["{A}"]'
    account = create(folder, where, layout.genesis.read_bytes(), patient.organisation, settings)
    (layout.root / "staff.csv").write_text(STAFF_LIST)
    PeopleTable(tables_of(stage, B)).enter({(upstream, "erika"): Person(patient.organisation, patient.did)})
    with vault_service(
        stage.cluster, B, f"{key_setting(stage, B)},fhir={account.hex()}", key_setting(stage, A)
    ) as service:
        hospitals.vaults[B] = service
        vault, file = f"127.0.0.1:{run(service.address).port}={B}", folder / "gateway.toml"
        file.write_text(file.read_text().replace("VAULT", vault))
        command = [sys.executable, "-m", "p2pledger", "gateway", "start", str(folder)]
        with (folder / "log").open("wb") as log, subprocess.Popen(command, stderr=log) as process:
            try:
                run(_wait_for, f"{base}/metadata")
                yield f"--vault={vault}", base
            finally:
                process.kill()


@contextmanager
def two_hospitals(browser: Browser, folder: Path, results: int, *, are_connected: bool = False) -> Iterator[Hospitals]:
    """Run both hospitals. The patient has this many laboratory values at each, and lets each one's staff read.

    With `are_connected`, each hospital's consoles also look for her records at the other.
    """
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster.create(folder / "consortium", MEMBERS, params=PARAMETERS, rules=3))
        stage, values = stage_of(cluster, folder), charts.results(results)
        found = Hospitals(World(stage, {}), Wallet(secrets.token_bytes(32)), browser)
        run(_register, stage, found.wallet)
        for hospital in (A, B) if are_connected else ():
            share_identifiers(cluster, hospital, charts.NATIONAL_NUMBERS)
        found.vaults[A] = stack.enter_context(vault_service(cluster, A, key_setting(stage, A), key_setting(stage, B)))
        vault = run(found.vaults[A].address)
        found.ingest(stage.patient[A], charts.bundle(charts.chart(PATIENT_NUMBER, "Penicillin")))
        for start in range(0, results, _BATCH):
            found.ingest(stage.patient[A], charts.bundle(values[start : start + _BATCH]))
        for resource in (*charts.chart(SECOND_NUMBER, "Latex"), *values):
            found.upstream.put(resource)

        background = stack.enter_context(start_blocking_portal("trio"))
        stack.callback(background.call, background.stop, True)
        issuer = Issuer("unused")
        issuer.url = background.start_task(_serve, issuer.app())[1]
        upstream = background.start_task(_serve, found.upstream.app())[1] + BASE
        second_vault, gateway = stack.enter_context(_gateway(found, upstream, issuer.url))

        first = [f"--vault={vault.host}:{vault.port}={A}"]
        portals = found.world.addresses
        portals[B] = stack.enter_context(served(found.world, second_vault, f"--gateway={B}={gateway}", at=B))
        portals[A] = stack.enter_context(served(found.world, *first, f"--server={B}={portals[B]}"))
        options = {A: [*first, f"--portal={portals[A]}"], B: [second_vault, f"--gateway={gateway}"]}
        if are_connected:
            options[A] += [second_vault, f"--member-gateway={B}={gateway}"]
            options[B] += first
        for hospital in (A, B):
            consoles = background.wrap_async_context_manager(open_consoles(stage, hospital, options[hospital]))
            found.consoles[hospital] = stack.enter_context(consoles)["doctor"]
        yield found
