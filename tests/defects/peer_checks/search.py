"""Look for a seed of a plain `sim run` that fails without a check.

Removing a check changes only the runs in which it fires. So each seed first runs with all checks, and then once without
each check that has fired in it and has not been noticed yet.
"""

import gc
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from p2pledger.sim import Failure, Kind, Plan, run_plan
from tests.defects.peer_checks.checks import Switches

SEEDS = range(100)
"""The default seeds."""
TRIES_MAX = 3
"""How many runs try a check that is known to go unnoticed, in case its explanation is wrong."""


@dataclass
class Finding:
    """What the seeds have shown about one check."""

    tries: int = 0
    """The runs in which it has fired and that were repeated without it."""
    seed: int | None = None
    how: str = ""


def noticed(switches: Switches, plan: Plan, removed: Iterable[str]) -> str:
    """Run a plan without these checks. Return the violated invariant, or nothing if it passes."""
    switches.removed = frozenset(removed)
    try:
        run_plan(plan)
    except Failure as failure:
        if not switches.removed:
            raise
        cause = failure.finding.cause
        return cause[1] if failure.finding.traceback else ", ".join(cause).rstrip(":")
    finally:
        gc.collect()
    return ""


def try_plan(switches: Switches, plan: Plan, findings: Mapping[str, Finding], explained: Collection[str]) -> None:
    """Add to the findings what one run shows, and print it. Raises Failure if it fails with all checks."""
    switches.fired.clear()
    noticed(switches, plan, ())
    due = [check for check, finding in findings.items() if switches.fired[check] and finding.seed is None]
    for check in (one for one in due if one not in explained or findings[one].tries < TRIES_MAX):
        finding = findings[check]
        finding.tries += 1
        if how := noticed(switches, plan, [check]):
            finding.seed, finding.how = plan.seed, how
            print(f"seed {plan.seed}: {how} without {check}", flush=True)


def search(switches: Switches, checks: list[str], explained: Collection[str]) -> dict[str, Finding]:
    """Return a finding for each check."""
    findings = {check: Finding() for check in checks}
    for seed in SEEDS:
        registers, *_, lies = Kind().plans(seed)
        for plan in lies, registers:
            try_plan(switches, plan, findings, explained)
        print(f"seed {seed}: {sum(one.seed is not None for one in findings.values())} of {len(checks)}", flush=True)
        if all(one.seed is not None for one in findings.values()):
            break
    return findings
