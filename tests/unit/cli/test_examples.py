"""The programs in examples/ work when they are run as their README says.

tests/simulation/test_examples.py runs the contract example.
"""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from tests.support.client.town import NAMES, Town, run
from tests.unit.gateway.place import place_in

pytestmark = pytest.mark.slow

EXAMPLES = Path(__file__).parents[3] / "examples"
WITH_CLOCK = """
import runpy, sys, time
_, now_s, *sys.argv = sys.argv
time.time = lambda: float(now_s)
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def run_example(name: str, now_ms: int, *arguments: object) -> subprocess.CompletedProcess[str]:
    """Run a program in its own process, with the clock of the test's chain."""
    command = [sys.executable, "-c", WITH_CLOCK, now_ms / 1000, EXAMPLES / name, *arguments]
    return subprocess.run([str(word) for word in command], check=False, capture_output=True, text=True, timeout=120)


def as_patient(town: Town, name: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    connection = (town.genesis, town.file("patient.wallet"), "127.0.0.1", town.port)
    return run_example(name, town.chain.now_ms, *connection, *arguments)


def test_read_log_prints_who_asked(town, patient, doctor):
    request = ("--pid", patient, "--purpose", "TREAT", "--compartment", "a1" * 16)
    run("access", "request", *town.as_person("doctor.wallet", NAMES[1]), *request, expect=4)
    town.chain.tick()
    town.chain.tick()
    done = as_patient(town, "read_log.py")
    assert (done.returncode, done.stderr) == (0, "")
    assert re.fullmatch(r"(\d+ [0-9a-f]{64} TREAT \d+\n)+", done.stdout)


def test_a_consent_lets_the_doctor_read_until_it_is_revoked(town, patient, doctor):
    granted = as_patient(town, "grant_consent.py", doctor)
    assert (granted.returncode, granted.stderr) == (0, "")
    card = town.file("consent.card", granted.stdout)
    request = ("--card", card, "--purpose", "TREAT", "--compartment", "a1" * 16)
    run("access", "request", *town.as_person("doctor.wallet", NAMES[1]), *request)

    revoked = as_patient(town, "revoke_consent.py", card)
    assert (revoked.returncode, revoked.stderr) == (0, "")
    assert re.fullmatch(r"revoked at height \d+\n", revoked.stdout)
    run("access", "request", *town.as_person("doctor.wallet", NAMES[1]), *request, expect=4)

    unknown = town.file("unknown.card", json.dumps(json.loads(granted.stdout) | {"consent": "b2" * 16}))
    refused = as_patient(town, "revoke_consent.py", unknown)
    assert (refused.returncode, refused.stderr) == (1, "refused: E_NOT_FOUND\n")


async def test_the_gateway_gives_all_pages_of_allergies_only_with_consent(tmp_path):
    names = {f"allergen {number}" for number in range(51)}  # One more than fits on a page.
    allergies = [
        {
            "resourceType": "AllergyIntolerance",
            "id": name.replace(" ", "-"),
            "patient": {"reference": "Patient/alice"},
            "code": {"text": name},
        }
        for name in names
    ]
    async with place_in(tmp_path) as place:
        place.patient("alice", *allergies)
        token = tmp_path / "token"
        token.write_text(f"Authorization: {place.token()['Authorization']}\n")
        arguments = ("read_through_gateway.py", place.chain.now_ms, token, place.url, "alice")

        refused = await trio.to_thread.run_sync(run_example, *arguments)
        place.consent("alice")
        done = await trio.to_thread.run_sync(run_example, *arguments)

    assert (refused.returncode, refused.stdout) == (1, "")
    assert refused.stderr.startswith("refused")
    assert (done.returncode, done.stderr) == (0, "")
    assert sorted(done.stdout.splitlines()) == sorted(names)


def test_the_readme_lists_every_example():
    listed = re.findall(r"^\| \[(\S+\.py)\]", (EXAMPLES / "README.md").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted(str(path.relative_to(EXAMPLES)) for path in EXAMPLES.rglob("*.py"))
