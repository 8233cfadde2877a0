"""A hospital with its vault, its portal and its staff consoles."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from anyio.from_thread import start_blocking_portal

from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.keys import generate_threshold_key
from p2pledger.demo.participants import MEMBERS, A, B, all_clients
from p2pledger.demo.portal import PARAMETERS
from p2pledger.demo.records import add_bundle, bundle_of
from p2pledger.demo.service import vault_service
from p2pledger.demo.staff import key_setting, open_consoles, tables_of
from p2pledger.wallet.enrolment import custodial_persona, enrol_patients
from tests.browser.processes import served
from tests.browser.world import World, run, stage_of
from tests.unit.execution.ledger import id16

_numbers = count(2001)


@dataclass
class Hospital:
    world: World
    sign_ins: dict[str, str]
    """A sign-in URL for each role. An operator approves every new browser at once."""
    witness_sign_ins: dict[str, str] = field(default_factory=dict)
    """The same for a second hospital, which is a partner of the first one's vault."""

    @property
    def portal(self) -> str:
        return self.world.address

    def admits(self, bundle: str | None = None) -> str:
        """Enrol a patient as the hospital's own systems would, perhaps with a sample chart. Return the number."""
        stage, number = self.world.stage, str(next(_numbers))
        custodian = stage.organisations[A].custodian
        patient = stage.patient[A] = custodial_persona(custodian, id16(number))

        async def admit() -> None:
            async with all_clients(stage):
                await stage.submit(stage.clients[A], enrol_patients(custodian, [patient.did]))
                if bundle is not None:
                    await add_bundle(stage, A, bundle_of(bundle))

        run(admit)
        PeopleTable(tables_of(stage, A)).enter({("", number): Person(patient.organisation, patient.did)})
        return number


@contextmanager
def hospital_in(folder: Path, rules: int = 3, *, has_witness: bool = False) -> Iterator[Hospital]:
    cluster = Cluster.create(folder / "consortium", MEMBERS, params=PARAMETERS, rules=rules)
    with cluster, ExitStack() as stack:
        stage = stage_of(cluster, folder)
        hospital = Hospital(World(stage, {}), {})

        async def found() -> None:
            await cluster.start()
            await cluster.wait_ready()
            async with all_clients(stage):
                await generate_threshold_key(stage)

        run(found)
        hospital.admits()
        partners = key_setting(stage, B).replace("consoles", "witness") if has_witness else ""
        vault = run(stack.enter_context(vault_service(cluster, A, key_setting(stage, A), partners)).address)
        at_vault = f"--vault={vault.host}:{vault.port}={A}"
        portal = stack.enter_context(served(hospital.world, at_vault)).replace("127.0.0.1", "localhost")  # for passkeys
        hospital.world.addresses["patients"] = portal
        background = stack.enter_context(start_blocking_portal("trio"))
        consoles = open_consoles(stage, A, [at_vault, f"--portal={portal}"])
        hospital.sign_ins = stack.enter_context(background.wrap_async_context_manager(consoles))
        if has_witness:
            witness = background.wrap_async_context_manager(open_consoles(stage, B, [at_vault]))
            hospital.witness_sign_ins = stack.enter_context(witness)
        yield hospital
