"""Assign every test to exactly one tier, and divide the extended tier into groups and slices.

A *group* is a set of extended tests that need the same things, such as a browser or HAProxy. Groups whose results do
not depend on timing are cut into *slices* of a few minutes, and each CI run takes one slice. docs/testing.md has more.

    python -m tests.support.tiers             list the slices
    python -m tests.support.tiers COMMIT      print the slice for a commit hash
"""

import re
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

import pytest

TIERS = ("fast", "full", "system", "extended")

GROUPS = {
    "seeds": 30,
    "mutants": 5,
    "model": 1,
    "releases": 1,
    "orders": 1,
    "exhaustive": 1,
    "package": 1,
    "applications": 0,
    "bench-guard": 0,
    "browser": 0,
    "cometbft": 0,
    "containers": 0,
    "experiment": 0,
    "guides": 0,
    "hospital": 0,
    "observers": 0,
    "orders-long": 0,
    "peers": 0,
    "privacy": 0,
    "processes": 0,
    "reference": 0,
    "remote": 0,
    "renewals": 0,
    "settings": 0,
    "two-machines": 0,
    "upgrade": 0,
}
"""The groups of the extended tier, each with its number of slices.

A failing slice fails CI, so only deterministic groups have slices. The others run in `make test-extended` alone.
"""
SLICES = [f"{group}-{number}" for group, count in GROUPS.items() for number in range(1, count + 1)]

_GROUP_MARKERS = {"long": "seeds", "pages": "browser"}
"""Markers that are short for `extended(group)`."""

_LATER_FILE = re.compile(r"^pytestmark = .*\bmark\.(slow|process|system|extended|long|pages)\b", re.MULTILINE)

COLLECTED = pytest.StashKey[list[pytest.Item]]()
"""All collected tests, before any were deselected."""


@dataclass(frozen=True, slots=True)
class Place:
    """Where a test runs. Only extended tests have a group, and only some groups have slices."""

    tier: str
    group: str | None = None
    slice: str | None = None

    def matches(self, tier: str | None, group: str | None, slice_: str | None) -> bool:
        """Return whether the options `--tier`, `--group` and `--slice` select this place; None selects any."""
        return tier in (None, self.tier) and group in (None, self.group) and slice_ in (None, self.slice)


def places(items: Sequence[pytest.Item]) -> list[Place]:
    """Return the place of each test. The tests of a group are dealt to its slices in turn, to balance their cost."""
    dealt: Counter[str] = Counter()
    found = []
    for item in items:
        group = _group_of(item)
        if group is None:
            found.append(Place(_gate_tier_of(item)))
            continue
        slice_ = f"{group}-{dealt[group] % GROUPS[group] + 1}" if GROUPS[group] else None
        found.append(Place("extended", group, slice_))
        dealt[group] += 1
    return found


def is_marked_for_later(source: str) -> bool:
    """Return whether a test file's `pytestmark` puts all its tests into later tiers, without importing the file."""
    return _LATER_FILE.search(source) is not None and "mark.smoke" not in source


def slice_for(commit: str) -> str:
    """Return the slice that CI runs for a commit. It depends on the hash alone, so shallow clones agree."""
    return SLICES[int(commit, 16) % len(SLICES)]


def _group_of(item: pytest.Item) -> str | None:
    for marker in item.iter_markers():
        if marker.name in _GROUP_MARKERS:
            return _GROUP_MARKERS[marker.name]
        if marker.name == "extended":
            if len(marker.args) != 1 or marker.args[0] not in GROUPS:
                raise pytest.UsageError(
                    f"{item.nodeid}: no make target would run this test, because its `extended` marker "
                    f"does not name one of the groups {', '.join(GROUPS)}"
                )
            return marker.args[0]
    return None


def _gate_tier_of(item: pytest.Item) -> str:
    markers = {marker.name for marker in item.iter_markers()}
    if "system" in markers:
        return "system"
    if markers & {"slow", "process"} and "smoke" not in markers:
        return "full"
    return "fast"


if __name__ == "__main__":
    print(slice_for(sys.argv[1]) if sys.argv[1:] else "\n".join(SLICES))
