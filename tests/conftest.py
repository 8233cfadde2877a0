"""Fixtures and hooks for all tests: the `--tier` option (tests/tiers.py) and attack tests (tests/attack.py)."""

from collections.abc import Iterator

import pytest

from tests.attack import Without
from tests.tiers import TIERS, tier_of


@pytest.fixture
def without() -> Iterator[Without]:
    """Switch off one check; at the end of the test it must have mattered."""
    checks = Without()
    yield checks
    checks.finish()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, help="run only the tests of this tier (docs/testing.md)")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    _check_attack_markers(items)
    if tier := config.getoption("--tier"):
        config.hook.pytest_deselected(items=[item for item in items if tier_of(item) != tier])
        items[:] = [item for item in items if tier_of(item) == tier]


def _check_attack_markers(items: list[pytest.Item]) -> None:
    """Require that the `attack` marker and the `without` fixture are always used together."""
    for item in items:
        fixtures = getattr(item, "fixturenames", ())
        is_attack = item.get_closest_marker("attack") is not None
        if is_attack != ("without" in fixtures):
            raise pytest.UsageError(f"{item.nodeid}: an attack test has the mark `attack` and the fixture `without`")
