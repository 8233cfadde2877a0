"""Start a node of a chaos run: `python -m p2pledger.demo.chaos.node --home DIR`.

It differs from `p2pledger start` in one rule: a new validator joins after a notice of one second instead of a day. It
therefore cannot follow any other chain than that of its run.
"""

import runpy
import sys
from pathlib import Path
from typing import cast

from p2pledger.execution.contract import Application
from p2pledger.execution.governance import Periods
from p2pledger.execution.plain import PlainApplication
from p2pledger.home.home import load_founding
from p2pledger.home.layout import Layout

PERIODS = Periods(notice_ms=1_000)


def shorten_notice() -> None:
    """Use the short notice in this process's own applications. Call this before an application is loaded."""
    PlainApplication.periods = PERIODS


def shorten_health_notice() -> None:
    """Use the short notice in this process's health application."""
    from p2pledger.health.protocol_versions import (  # A node with its own application must not load these.
        KNOWN,
        four,
        three,
        two,
    )

    cast("dict[int, Application]", KNOWN).update(
        {2: two.rules_with(PERIODS), 3: three.rules_with(PERIODS), 4: four.rules_with(PERIODS)}
    )


if __name__ == "__main__":
    shorten_notice()
    if not load_founding(Layout(Path(sys.argv[sys.argv.index("--home") + 1]))).application:
        shorten_health_notice()
    sys.argv.insert(1, "start")
    runpy.run_module("p2pledger", run_name="__main__")
