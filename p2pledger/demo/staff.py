"""Serve the staff portal of a demo hospital, using the same command as an operator would."""

import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from pathlib import Path
from threading import Thread

from p2pledger.custodian.console_key import console_key
from p2pledger.custodian.service.consent_cards import Cards
from p2pledger.custodian.service.database import Tables, open_tables
from p2pledger.custodian.service.patient_index import PeopleTable, Person
from p2pledger.demo.cluster import ProcessFailed
from p2pledger.demo.participants import A, DemoStage, client_of, now_ms
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.essentials import essential_handles, essentials_with
from p2pledger.records.manifest import compartments_of
from p2pledger.wallet.consents import ConsentCard, Scope, grant_consent

PRACTITIONER, CLERK, OFFICER, OPERATOR = "dr-weber", "clerk-novak", "officer-rossi", "operator-meier"
NURSE = "nurse-okafor"
"""The only person whose devices the demo does not approve, so that there is something for the operator to try."""
PEOPLE = {
    PRACTITIONER: "Dr Jonas Weber",
    CLERK: "Petra Novak",
    OFFICER: "Carla Rossi",
    OPERATOR: "Sam Meier",
    NURSE: "Grace Okafor",
}
STAFF_LIST = (
    "subject,role,until,emergency\n"
    f"{PRACTITIONER},physician,,emergency ward\n{OFFICER},auditor,,\n{CLERK},clerk,,\n{NURSE},nurse,,\n"
)
NAMED_STAFF_LIST = "".join(
    f"{row},{PEOPLE.get(row.partition(',')[0], 'display name')}\n" for row in STAFF_LIST.splitlines()
)
"""The same with the people's names, so that a patient finds even those who have never signed in."""
CLIENT, PATIENT_NUMBER = "consoles", "1001"
ROLES = {"doctor": PRACTITIONER, "desk": CLERK, "officer": OFFICER, "operator": OPERATOR}


async def allow_treatment(stage: DemoStage, hospital: str) -> None:
    """Have the demo's patient give a hospital's staff the portal's usual permission."""
    patient, period = stage.patient[hospital], (now_ms() - 60_000, now_ms() + 365 * DAY_MS)
    grant, card = grant_consent(
        patient, patient.organisation, (), ("TREAT",), *period, kind="organisation", scope=Scope(labels=())
    )
    handles = essential_handles(stage.organisations[hospital].custodian, patient.did)
    essentials, second_card = essentials_with(grant, card, handles)
    async with AsyncExitStack() as stack:
        own = await client_of(stack, stage, patient.signing, hospital)
        await own.submit(grant, essentials)
        for one in (card, second_card):
            await Cards(tables_of(stage, hospital), lambda: own).keep(one.dump())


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
    return open_tables(stage.cluster.member(member).load_home(), stage.organisations[member].custodian)


def key_setting(stage: DemoStage, member: str) -> str:
    """Return the entry of `vault.gateways` or `vault.partners` that admits an organisation's staff portal."""
    return f"consoles={console_key(stage.organisations[member].custodian).public.hex()}"


@contextmanager
def served_consoles(stage: DemoStage, member: str, listen: str, options: Sequence[str]) -> Iterator[str]:
    """Write a staff list and a patient number, run the staff portal, and yield its origin. Raises ProcessFailed."""
    layout, patient = stage.cluster.member(member).layout, stage.patient[A]
    (layout.root / "staff.csv").write_text(NAMED_STAFF_LIST)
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
            # Log events, which are JSON, can come before the address.
            line = next((one.strip() for one in process.stderr if not one.startswith("{")), "")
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
