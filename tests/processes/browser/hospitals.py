"""One patient at two hospitals. The first keeps her chart in its vault, the second on a FHIR server with a gateway."""

import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser

from p2pledger.custodian.consents.cards import Cards
from p2pledger.demo.participants import A, B, DemoStage, all_clients, enter, now_ms
from p2pledger.demo.portal import PARAMETERS
from p2pledger.demo.r4_server import R4Server
from p2pledger.demo.reference.browsing import approving_devices, cluster_of
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, Region, open_region
from p2pledger.demo.staff import (
    CLERK,
    PATIENT_NUMBER,
    STAFF_LIST,
    allow_treatment,
    tables_of,
)
from p2pledger.execution.governance import CastVote, ProposalMade
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Refused
from p2pledger.records.manifest import compartments_of
from p2pledger.wallet.consents import Scope, events_of, grant_consent
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.processes.browser import charts
from tests.processes.browser.browsers import PATIENCE_MS
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World, run, stage_of
from tests.support.health.policy_world import deployment

SECOND_NUMBER = "L-77"
_BATCH = 5_000


@dataclass
class Hospitals:
    region: Region
    world: World
    """Its addresses are those of the patient portals, by hospital."""
    wallet: Wallet
    browser: Browser
    upstream: R4Server
    consoles: dict[str, str] = field(default_factory=dict)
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
        self.region.city.run("record", "ingest", file, "--patient", f"{patient.did.hex()}:{patient.box.public.hex()}")

    def import_identifier(self, hospital: str, system: str, value: str, patient: PersonKeys) -> None:
        (table := self.world.stage.folder / "table.csv").write_text(
            f"system,value,pid\n{system},{value},{patient.did.hex()}\n"
        )
        self.region.hospitals[hospital].run("identity", "import-identifiers", table)

    def admit(self, number: str, bundle: bytes) -> PersonKeys:
        """Add a patient to the first hospital, without any consent."""
        patient = self.world.persona(self.world.new_patient())
        self.import_identifier(A, self.region.city.record_numbers, number, patient)
        self.ingest(patient, bundle)
        return patient

    def allow(self, patient: PersonKeys, *classes: str) -> None:
        (manifest,) = self.world.stage.vault(A).chart(patient.did)
        parts, period = compartments_of(manifest, *classes), (now_ms() - 60_000, now_ms() + DAY_MS)
        grant, card = grant_consent(patient, patient.organisation, parts, ("TREAT",), *period, kind="organisation")
        self.world.acts(patient, lambda ledger: ledger.submit(grant))
        self.world.acts(patient, lambda ledger: Cards(tables_of(self.world.stage, A), lambda: ledger).keep(card.dump()))

    def permit(self, hospital: str, reader: str, *, is_sensitive: bool, patient: PersonKeys | None = None) -> None:
        """Have the patient, or another, let the staff of `reader` treat her with her records at `hospital`."""
        stage, period = self.world.stage, (now_ms() - 60_000, now_ms() + DAY_MS)
        own, scope = patient or stage.patient[hospital], Scope() if is_sensitive else Scope(labels=())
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
                for name in stage.cluster.names[1:]:
                    with suppress(Refused):  # The votes before this one were enough.
                        await stage.clients[name].submit(CastVote(proposal.number, True))

        run(vote)

    def make_clerk_a_physician(self, hospital: str) -> None:
        staff = self.world.stage.cluster.member(hospital).layout.root / "staff.csv"
        staff.write_text(STAFF_LIST.replace(f"{CLERK},clerk", f"{CLERK},physician"))


async def _register(stage: DemoStage, wallet: Wallet) -> None:
    for hospital in (A, B):
        stage.patient[hospital] = wallet.at(stage.organisations[hospital].organisation)
        await enter(stage, stage.patient[hospital], "patient", hospital)
        await allow_treatment(stage, hospital)


@contextmanager
def two_hospitals(browser: Browser, folder: Path, results: int, *, are_connected: bool = False) -> Iterator[Hospitals]:
    """Run both hospitals. The patient has this many laboratory values at each, and lets each one's staff read.

    With `are_connected`, each hospital's consoles also look for her records at the other.
    """
    limits = {"request_s": 80, "decision_s": 20, "upstream_s": 60}
    settings = {"gateway.limits": limits, "vault.identifiers": charts.NATIONAL_NUMBERS if are_connected else ""}
    settings["staff.own_process"] = are_connected  # These tests stop the vault services.
    plan = Plan(
        modes=["vault", "overlay"],
        rules=3,
        parameters=PARAMETERS | {"default_policy": "deny"},
        settings=settings,
    )
    with open_region(folder, plan) as region, ExitStack() as stack:
        stage, values = stage_of(cluster_of(region), folder), charts.results(results)
        world = World(stage, {name: f"{one.portal}/" for name, one in region.hospitals.items()})
        found = Hospitals(region, world, Wallet(secrets.token_bytes(32)), browser, region.lakeside.systems.server)
        until(lambda: any(region.city.home.glob("shares/share-*")), "the validators have a threshold key")
        run(_register, stage, found.wallet)
        found.import_identifier(A, region.city.record_numbers, PATIENT_NUMBER, stage.patient[A])
        found.import_identifier(B, region.lakeside.upstream, "erika", stage.patient[B])
        found.ingest(stage.patient[A], charts.bundle(charts.chart(PATIENT_NUMBER, "Penicillin")))
        for start in range(0, results, _BATCH):
            found.ingest(stage.patient[A], charts.bundle(values[start : start + _BATCH]))
        for resource in (*charts.chart(SECOND_NUMBER, "Latex"), *values):
            found.upstream.put(resource)
        for name, hospital in region.hospitals.items():
            found.consoles[name] = stack.enter_context(approving_devices(hospital))["doctor"]
        yield found
