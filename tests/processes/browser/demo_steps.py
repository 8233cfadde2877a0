"""Steps that the browser tests add to the demo: a patient with a history, and the portals as processes."""

import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from pathlib import Path
from threading import Thread

from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.ingest.seal import Capsules, IngestContext, prepare_bundle
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.demo.cluster import ProcessFailed
from p2pledger.demo.keys import generate_threshold_key
from p2pledger.demo.participants import A, B, DemoStage, all_clients, client_of, enter, now_ms
from p2pledger.demo.portal import add_doctor, add_history
from p2pledger.demo.records import ingest, store_batch
from p2pledger.demo.staff import CLIENT, NAMED_STAFF_LIST, OPERATOR, PATIENT_NUMBER, tables_of
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.manifest import compartments_of
from p2pledger.wallet.consents import ConsentCard, grant_consent
from p2pledger.wallet.keyring import Wallet


async def live_story(stage: DemoStage, number: str | None = None) -> Wallet:
    """Create a demo patient with some history, and return the patient's wallet.

    The history has an allowed read, a denied request, an emergency access and an erasure request.
    """
    await stage.cluster.wait_ready()
    async with all_clients(stage):
        await generate_threshold_key(stage)
        stage.narrator.step(3, "A patient and a doctor are registered")
        wallet = Wallet.create(stage.folder / "wallets" / "patient", None)
        stage.patient[A] = wallet.at(stage.organisations[A].organisation)
        await enter(stage, stage.patient[A], "patient", A)
        await add_doctor(stage, B)
        await add_history(stage, await ingest(stage, number), A, B)
    return wallet


@contextmanager
def served_pages(stage: DemoStage, *more: str) -> Iterator[dict[str, str]]:
    """Run `p2pledger portal serve`, and yield its URLs by audience. Raises ProcessFailed."""
    nodes = [f"--node={one.host}:{one.port}={one.key.hex()}" for one in stage.cluster.addresses()]
    options = ["--listen=127.0.0.1:0", "--operator", f"--names={stage.folder / 'names'}", *nodes, *more]
    command = [sys.executable, "-m", "p2pledger", "portal", "serve", f"--home={stage.cluster.homes[A]}", *options]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        try:
            lines = [process.stderr.readline().strip() for _ in range(3)]
            if not all(": http" in line for line in lines):
                raise ProcessFailed(f"the portal did not start: {' '.join(lines)}")
            yield dict(line.split(": ", 1) for line in lines)
        finally:
            process.kill()


async def add_bundle(stage: DemoStage, hospital: str, bundle: bytes) -> None:
    """Add a Bundle to the main patient's chart at a hospital."""
    assert stage.joint_key is not None, "the threshold key must exist before the first record"
    capsules = Capsules.to_key(stage.joint_key.key, stage.cluster.founding.chain)
    context = IngestContext(stage.organisations[hospital].custodian, capsules=capsules)
    prepared = prepare_bundle(bundle, context, stage.patient[hospital].patient)
    await store_batch(stage, prepared, hospital)
    await stage.submit(stage.clients[hospital], prepared.operation)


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
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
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
