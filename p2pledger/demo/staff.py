"""Serve the staff portal of the demo's first hospital, using the same command as an operator would."""

import subprocess
import sys
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from threading import Thread

import trio

from p2pledger.custodian.service.consent_cards import Cards
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.demo.cluster import ProcessFailed
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.participants import DAY_MS, A, DemoStage, client_of, now_ms
from p2pledger.demo.sign_in import PasswordlessProvider
from p2pledger.portal.staff.organisation import console_key
from p2pledger.portal.staff.sign_in import RETURN_PATH
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.manifest import compartments_of
from p2pledger.wallet.consents import ConsentCard, grant_consent

PRACTITIONER, OFFICER, OPERATOR = "dr-weber", "officer-rossi", "operator-meier"
PEOPLE = {PRACTITIONER: "Dr Jonas Weber", OFFICER: "Carla Rossi", OPERATOR: "Sam Meier"}
STAFF_LIST = f"subject,role,until,emergency\n{PRACTITIONER},physician,,emergency ward\n{OFFICER},auditor,,\n"
CLIENT, PATIENT_NUMBER = "consoles", "1001"


@asynccontextmanager
async def open_consoles(stage: DemoStage, *options: str) -> AsyncIterator[dict[str, str]]:
    """Start the staff portal and an identity provider, and yield a sign-in URL for each role. Raises ProcessFailed."""
    listen, port = f"127.0.0.1:{await free_port()}", await free_port()
    provider = PasswordlessProvider(f"http://127.0.0.1:{port}", CLIENT, f"http://{listen}{RETURN_PATH}", PEOPLE)
    with served_consoles(stage, A, listen, [f"--issuer={provider.issuer.url}", *options]) as base:
        async with trio.open_nursery() as nursery:
            await served(nursery, provider.app(), port)
            whom = {"practitioner": PRACTITIONER, "privacy officer": OFFICER, "operator": OPERATOR}
            yield {name: f"{base}/staff/sign-in?as={subject}" for name, subject in whom.items()}
            nursery.cancel_scope.cancel()


async def allow_allergies(stage: DemoStage, member: str) -> ConsentCard:
    """Have the demo's patient grant a consent that lets an organisation's staff read the allergy records."""
    patient, (manifest, *_) = stage.patient[A], stage.vault(A).chart(stage.patient[A].did)
    reader, parts = stage.organisations[member].organisation, compartments_of(manifest, "allergy")
    grant, card = grant_consent(
        patient, reader, parts, ("TREAT",), now_ms() - 60_000, now_ms() + DAY_MS, kind="organisation"
    )
    async with AsyncExitStack() as stack:
        own = await client_of(stack, stage, patient.signing, A)
        await own.submit(grant)
        await Cards(tables_of(stage, A), lambda: own).keep(card.dump())
    return card


def tables_of(stage: DemoStage, member: str) -> Tables:
    """Open the database of an organisation's custodian service."""
    return Tables(stage.cluster.member(member).layout.office_tables, stage.organisations[member].custodian)


def key_setting(stage: DemoStage, member: str) -> str:
    """Return the entry of `vault.gateways` or `vault.partners` that admits an organisation's staff portal."""
    return f"consoles={console_key(stage.organisations[member].custodian).public.hex()}"


@contextmanager
def served_consoles(stage: DemoStage, member: str, listen: str, options: Sequence[str]) -> Iterator[str]:
    """Write a staff list and a patient number, run the staff portal, and yield its origin. Raises ProcessFailed."""
    layout, patient = stage.cluster.member(member).layout, stage.patient[A]
    (layout.root / "staff.csv").write_text(STAFF_LIST)
    people = PeopleTable(tables_of(stage, member))
    people.enter({("", PATIENT_NUMBER): Person(Bytes16(patient.organisation), Bytes16(patient.did))})
    nodes = [f"--node={one.host}:{one.port}={one.key.hex()}" for one in stage.cluster.addresses()]
    own = [f"--listen={listen}", f"--client-id={CLIENT}", f"--operator={OPERATOR}", f"--names={stage.folder / 'names'}"]
    command = [
        sys.executable,
        "-m",
        "p2pledger",
        "portal",
        "staff",
        "serve",
        f"--home={layout.root}",
        *own,
        *nodes,
        *options,
    ]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:  # noqa: S603 -- this interpreter
        assert process.stderr is not None
        try:
            line = process.stderr.readline().strip()
            if not line.startswith("staff: http"):
                raise ProcessFailed(f"the staff portal did not start: {line}")
            Thread(target=_keep_log, args=(process.stderr, layout.root / "staff.log"), daemon=True).start()
            yield f"http://{listen}"
        finally:
            process.kill()


def _keep_log(lines: Iterable[str], path: Path) -> None:
    """Copy the server's output to a file, because a full pipe would block the server."""
    with suppress(ValueError, OSError), path.open("w", buffering=1) as file:  # until the pipe is closed
        file.writelines(lines)
