"""How many cases the short and the long run have in each mode, and in which order they run."""

from functools import cache
from pathlib import Path

from tests.privacy.generators.cases import generate
from tests.privacy.runner import Result, run_case
from tests.privacy.vendors import excuses, with_vendor

FIRST_CASES = Path(__file__).with_name("first_cases.txt")
SHORT_RUN = {"ward": 2, "vault-ward": 1, "stays": 1, "protection": 2} | {
    "overlay": 5,
    "vault": 1,
    "at": 1,
    "merged": 2,
    "vaults": 1,
    "mixed": 1,
    "wallet": 1,
}
LONG_RUN = {"ward": 300, "vault-ward": 80} | {
    "overlay": 120,
    "vault": 50,
    "at": 20,
    "merged": 50,
    "vaults": 8,
    "mixed": 12,
    "wallet": 6,
    "blackout": 14,
    "crowd": 8,
    "partners": 4,
    "damaged-vault": 4,
    "lost-links": 4,
    "long-partner": 2,
    "sequels": 8,
    "feed": 8,
    "stays": 8,
    "long-chart": 6,
    "night-shift": 4,
    "protection": 6,
    "vault-feed": 4,
    "desks": 2,
    "interfaces": 2,
    "interruptions": 2,
    "letters": 2,
    "retries": 2,
    "transfers": 2,
    "vault-ways": 4,
    "backlog": 4,
    "emergency-notes": 4,
    "contracts": 3,
    "first-sight": 3,
    "logbook": 3,
    "unsettled": 4,
    "review": 8,
    "read-only": 8,
    "relapse": 4,
    "failing-server": 8,
    "half-answers": 3,
    "strays": 3,
    "cohorts": 3,
    "short-pages": 3,
    "bad-files": 4,
    "hung": 8,
    "broken-lookups": 8,
    "last-minute": 8,
}
"""The seeds of each run count from 0."""
VENDOR_RUN = (("overlay", 0), ("overlay", 1), ("overlay", 5), ("merged", 0))
"""The modes and seeds that run in front of each vendor's mock."""


@cache
def first_cases() -> tuple[tuple[str, int], ...]:
    """Return the modes and seeds that `ranking.py` has found to reach most."""
    return tuple((mode, int(seed)) for mode, seed in map(str.split, FIRST_CASES.read_text("utf-8").splitlines()))


def turn_of(mode: str, seed: int) -> float:
    """Return when a case runs: the ranked ones come first, and then the modes take turns."""
    first = first_cases()
    return first.index((mode, seed)) - len(first) if (mode, seed) in first else seed / LONG_RUN[mode]


def run_seed(mode: str, seed: int, vendor: str = "") -> Result:
    """Run one generated case. If the harness itself fails, the exception says how to replay the case."""
    try:
        return run_case(with_vendor(generate(mode, seed), vendor), excuses(vendor))
    except Exception as error:
        error.add_note(
            f"Replay: python -m tests.privacy --mode {mode} --seeds {seed}" + f" --vendor {vendor}" * bool(vendor)
        )
        raise
