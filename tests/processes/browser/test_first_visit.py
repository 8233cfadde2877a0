"""The shortest way through everything: one node, one browser.

The reference hospital needs protocol version 3, so these earlier versions have a consortium of their own.
"""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import MEMBERS, A
from tests.processes.browser.conftest import Visit
from tests.processes.browser.demo_steps import served_pages
from tests.processes.browser.world import World, run, stage_of

pytestmark = pytest.mark.pages


@pytest.mark.parametrize("rules", [1, 2])
def test_a_patient_registers_allows_and_stops(visit: Visit, tmp_path: Path, rules: int) -> None:
    """F-75: on a new chain with default parameters, which has no checkpoint yet."""
    with Cluster.create(tmp_path / "consortium", MEMBERS[:1], rules=rules, has_records=False) as cluster:
        run(cluster.start)
        run(cluster.wait_ready)
        stage = stage_of(cluster, tmp_path)
        with served_pages(stage) as addresses:
            world = World(stage, addresses)
            patient = visit(world.address)
            patient.press("I am new here")
            expect(patient.page.get_by_label("Your password")).to_have_attribute("type", "password")
            patient.choose("Show what I type")
            expect(patient.page.get_by_label("Your password")).to_have_attribute("type", "text")
            patient.unlocks()
            patient.enters(A)
            patient.chooses_way_back()
            world.types("pages", "admit", typed=patient.saves("Save the file").read_text())
            patient.sees("Nobody has asked for your records.")
            patient.go("Who may look")
            patient.go("Allow somebody")
            patient.choose(f"Staff of {A}")
            patient.unlocks("I allow this")
            patient.sees("Saved. You can stop")
            patient.go("Who may look")
            patient.ends("Stop access")
            patient.sees("You have stopped this.")
