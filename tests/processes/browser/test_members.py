"""F-70: the pages follow a change of members.

The reference hospital's consortium cannot add a node, so this test has its own. It reads no records.
"""

from pathlib import Path

import pytest

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import MEMBERS
from p2pledger.demo.portal import PARAMETERS
from tests.processes.browser.conftest import Visit
from tests.processes.browser.demo_steps import served_pages
from tests.processes.browser.world import World, run, stage_of
from tests.processes.node.governed import start_governed
from tests.processes.node.terminal import Terminal
from tests.processes.node.test_members import epoch_comes, joins

pytestmark = pytest.mark.pages

NEW = "Hill Clinic"


def test_a_browser_believes_new_validators_and_registers_with_the_newcomer(visit: Visit, tmp_path: Path) -> None:
    """The operator sees the proposal while it waits."""
    with Cluster.create(tmp_path / "consortium", MEMBERS, params=PARAMETERS, has_records=False) as cluster:
        stage, founders = stage_of(cluster, tmp_path), cluster.names
        start_governed(cluster)
        run(cluster.wait_ready)
        with served_pages(stage) as addresses:
            world = World(stage, addresses)
            patient = visit(world.address)
            patient.restores(world.new_patient().phrase)
            card = run(joins, Terminal(cluster, tmp_path), tmp_path, NEW, "init", "--name", NEW, "--kind", "hospital")
            number = world.types("members", "admit", card)["proposal"]
            operator = visit(addresses["operator"])
            operator.can_use(f"p2pledger proposal agree {number}")
            operator.page.close()
            for name in founders[1:3]:
                world.types("proposals", "agree", number, at=name)
            run(epoch_comes, cluster, 1, *cluster.names)
            run(cluster.wait_ready)

            patient.go("This device")
            patient.press("Another hospital")
            patient.enters(NEW)
            patient.unlocks()
            world.types("pages", "admit", patient.saves("Save the file"), at=NEW)
            patient.go("Who may look")
            patient.go("Allow somebody")
            patient.choose(f"Staff of {NEW}")
            patient.unlocks("I allow this")
            patient.sees("Saved. You can stop")
            patient.misses("Anything newer is missing")
