"""`p2pledger start` with waits of one second instead of a day, for an admission and between own changes.

python -m tests.processes.node.governed --home DIR
"""

import os
import subprocess
import sys
from pathlib import Path
from typing import cast

from p2pledger.cli.main import main
from p2pledger.demo.cluster import Cluster
from p2pledger.execution.contract import Application
from p2pledger.execution.governance import Periods
from p2pledger.health.protocol_versions import KNOWN, four, three, two

PERIODS = Periods(notice_ms=1_000, own_ms=1_000)


def start_governed(cluster: Cluster, *names: str) -> None:
    """Start members' nodes so."""
    root = Path(__file__).parents[3]
    for name in names or cluster.names:
        member = cluster.member(name)
        assert not member.is_running
        member.layout.ports.unlink(missing_ok=True)
        with member.log.open("ab") as log:
            member.process = subprocess.Popen(
                [sys.executable, "-m", "tests.processes.node.governed", "--home", str(member.home)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, "PYTHONPATH": str(root)},
                start_new_session=True,
            )


def know_governed_rules() -> None:
    """In this process rules 2 and later have the short notice."""
    cast("dict[int, Application]", KNOWN).update(
        {2: two.rules_with(PERIODS), 3: three.rules_with(PERIODS), 4: four.rules_with(PERIODS)}
    )


if __name__ == "__main__":
    know_governed_rules()
    main(["start", *sys.argv[1:]])
