"""G5 with real processes: records are sealed anew before their last holders leave, and the new members open them."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from p2pledger.demo.cluster import Cluster
from p2pledger.health.fhir.spans import extract_bundle
from tests.processes.node.health import PATIENCE_S
from tests.processes.node.readers import sharing_comes
from tests.processes.node.terminal import Terminal
from tests.processes.node.test_members import epoch_comes, joins
from tests.processes.node.test_records import Clinic, ended, enrolled
from tests.support.health.samples import bundle

pytestmark = pytest.mark.process

NEW = "new machine"


@pytest.mark.extended("processes")
async def test_two_of_four_holders_leave_and_no_record_stays_shut(
    consortium: Callable[..., Cluster], tmp_path: Path
) -> None:
    """One has burnt and is replaced; one is dead, and the others remove it once its shares are not needed any more."""
    cluster = consortium(4, params={"checkpoint_interval": 2})
    first, second, dead, burnt = cluster.names
    with trio.fail_after(8 * PATIENCE_S):
        await cluster.start()
        await cluster.wait_ready()
        await sharing_comes(cluster, cluster.names)
        clinic = await clinic_with_one_time_secrets(cluster, tmp_path)
        cluster.kill(burnt)
        own = await replaced(clinic, burnt)
        await epoch_comes(cluster, 1, first, second, dead, NEW)
        await cluster.wait_ready()
        await sharing_comes(cluster, (first, second, dead, NEW), 1)
        cluster.kill(dead)

        status, said = await ended(clinic, "members", "remove", dead, *clinic.home)
        assert (status, f"182 of {first}. The change waits until these custodians have run" in said) == (0, True), said
        for home in (["--home", cluster.member(second).home], own):
            await clinic.terminal.types("proposals", "agree", "2", *home, *clinic.terminal.network)
        await clinic.terminal.types("record", "reseal", *clinic.home)
        await epoch_comes(cluster, 2, first, second, NEW)
        await sharing_comes(cluster, (first, second, NEW), 2)
        await allergies_are_read(clinic)


async def clinic_with_one_time_secrets(cluster: Cluster, folder: Path) -> Clinic:
    """A chart that opens by the shares of those who have seats now."""
    folder.chmod(0o700)
    patient = await enrolled(cluster, folder / "patient", "patient")
    physician = await enrolled(cluster, folder / "physician", "practitioner")
    clinic = Clinic(cluster, Terminal(cluster, folder), folder, patient, physician, "")
    (folder / "fidel.json").write_bytes(bundle("Fidel_Bins"))
    owner = f"{patient.did.hex()}:{patient.box.public.hex()}"
    ingest = ["record", "ingest", folder / "fidel.json", "--patient", owner, "--one-time"]
    await clinic.terminal.types(*ingest, *clinic.home)
    return clinic


async def replaced(clinic: Clinic, burnt: str) -> list[object]:
    """A new machine takes its seat; how its organisation speaks from there."""
    cluster, terminal = clinic.cluster, clinic.terminal
    layout = cluster.member(burnt).layout
    office = ["--organisation-keys", layout.office]
    card = await joins(terminal, clinic.folder, NEW, "machine", layout.card, *office)
    own = ["--home", cluster.member(NEW).home, *office]
    await terminal.types("members", "replace", card, *own, *terminal.network)
    return own


async def allergies_are_read(clinic: Clinic) -> None:
    """By the shares of those who are left, the new machine among them."""
    types, folder, new = clinic.terminal.types, clinic.folder, clinic.cluster.member(NEW)
    node = json.loads((folder / "card.json").read_text())["node"]
    clinic.terminal.network += ["--node", f"127.0.0.1:{new.ports()['client']}={node}"]
    rows = await types("record", "list", *clinic.home)
    clinic.batch = rows[-1]["batch"]
    await types("record", "index", clinic.patient.did.hex(), *clinic.home, "--to", folder / "index")
    card = await clinic.consent_to_allergies(clinic.physician)
    asking = ["--class", "allergy", "--index", folder / "index", "--card", card, "--purpose", "TREAT"]
    await types("record", "get", *asking, *clinic.as_person("physician"), "--to", folder / "read")
    source = [item for item in extract_bundle(bundle("Fidel_Bins")) if item.resource_type == "AllergyIntolerance"]
    assert sorted(path.read_bytes() for path in (folder / "read").iterdir()) == sorted(item.data for item in source)
