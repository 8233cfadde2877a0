"""The gateway among four real nodes: what `make gateway` prints works (F-38), and a vault reads as FHIR (F-37)."""

import subprocess
import sys
from collections import Counter
from pathlib import Path

import httpx2
import pytest

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import DOCTOR, RULES, hospital
from p2pledger.demo.participants import MEMBERS
from tests.processes.hospital.readers import ward

pytestmark = pytest.mark.system


@pytest.mark.extended("processes")
def test_the_trial_prints_requests_that_work() -> None:
    """It tries each request before it prints it; curl gets the token from a file."""
    command = [sys.executable, "-m", "p2pledger", "gateway", "try", "--once"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stderr
    assert sum(line.startswith("curl -H @") for line in done.stdout.splitlines()) == 5


async def test_a_chart_in_a_vault_reads_as_fhir(tmp_path: Path) -> None:
    """One access for many answers; what is shown are the committed bytes, each with who committed to them."""
    with Cluster.create(tmp_path / "consortium", MEMBERS, params=RULES) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        async with hospital(cluster, tmp_path, vault=True) as (url, examples), httpx2.AsyncClient(timeout=60) as http:
            name, _, value = (tmp_path / DOCTOR).read_text().strip().partition(": ")
            patient = examples[0].path.partition("=")[2]

            async def get(path: str) -> httpx2.Response:
                return await http.get(f"{url}/{path}", headers={name: value})

            allergies = (await get(f"AllergyIntolerance?patient={patient}")).json()
            assert allergies["total"] == 8  # One comes from the second hospital's server.
            one = allergies["entry"][1]["resource"]
            assert (await get(f"AllergyIntolerance/{one['id']}")).json() == one
            code = one["code"]["coding"][0]["code"]
            assert (await get(f"AllergyIntolerance?patient={patient}&code={code}")).json()["total"] == 1
            assert (await get("AllergyIntolerance/unknown")).status_code == 404
            chart = (await get(f"Patient/{patient}/$everything")).json()
            kinds = Counter(entry["search"]["mode"] for entry in chart["entry"])
            assert kinds == {"match": 50, "include": 50}, [
                one for one in chart["entry"] if one["search"]["mode"] == "outcome"
            ]


async def test_care_goes_on_while_two_of_four_members_are_gone(tmp_path: Path) -> None:
    """Staff reads by what our node knows. The gateway is killed with a full journal, and the logs have all of it."""
    async with ward(tmp_path, readers=2) as all_:
        (gateway,), cluster = all_.hospital.gateways, all_.hospital.cluster
        await all_.all_read()
        cluster.kill(*cluster.names[2:])
        await all_.all_read()
        await all_.all_journal()
        gateway.kill()
        await cluster.start()
        await cluster.wait_ready()
        await gateway.start()
        await all_.logs_are_complete()
