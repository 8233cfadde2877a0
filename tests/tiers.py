"""Assign every test to exactly one tier, by its markers. docs/testing.md describes the tiers."""

import pytest

TIERS = ("fast", "full", "system", "extended")


def tier_of(item: pytest.Item) -> str:
    """Return the tier of a test. A test without markers is in the fast tier."""
    markers = {marker.name for marker in item.iter_markers()}
    if markers & {"extended", "long", "pages"}:
        return "extended"
    if "system" in markers:
        return "system"
    if markers & {"slow", "process"} and "smoke" not in markers:
        return "full"
    return "fast"
