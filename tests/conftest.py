"""Fixtures and hooks for all tests: tiers (support/tiers.py), attack tests (support/attack.py) and PostgreSQL
(support/postgres.py).
"""

import fcntl
import gc
from collections.abc import Generator, Iterator
from pathlib import Path

import hypothesis
import pytest
import structlog

from tests.support.attack import Without
from tests.support.postgres import PostgresServer, redirect_stores
from tests.support.tiers import COLLECTED, GROUPS, SLICES, TIERS, is_marked_for_later, places

# A busy machine must not fail a test. Where CI is set, Hypothesis also draws the same examples in every run.
hypothesis.settings.register_profile(
    "untimed", hypothesis.settings.default, deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("untimed")


@pytest.fixture(autouse=True)
def _own_log_configuration() -> Iterator[None]:
    """Undo what a command that ran in this process did to structlog, so that the next test starts alike."""
    before = structlog.get_config()
    yield
    structlog.configure(**before)


@pytest.fixture
def without() -> Iterator[Without]:
    """Switch off one check; at the end of the test it must have mattered."""
    checks = Without()
    yield checks
    checks.finish()


@pytest.fixture(scope="session")
def postgres() -> Iterator[PostgresServer]:
    """A server for the whole run. Mark the test `system`, and start a server of its own to stop or freeze one."""
    with PostgresServer.create() as server:
        yield server


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.system)])
def each_database(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a test twice: as it is, and in the system tier with every store of this process on PostgreSQL."""
    if request.param == "postgres":
        redirect_stores(request.getfixturevalue("postgres"), monkeypatch)
    return request.param


@pytest.fixture(scope="session", autouse=True)
def _stores_option(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as monkeypatch:
        if request.config.getoption("--stores") == "postgres":
            redirect_stores(request.getfixturevalue("postgres"), monkeypatch)
        yield


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stores", choices=("sqlite", "postgres"), help="where the stores of in-process tests are")
    group = parser.getgroup("tiers", "test tiers (docs/testing.md)")
    group.addoption("--tier", choices=TIERS, help="run only this tier")
    group.addoption("--group", choices=GROUPS, help="run only this group of the extended tier")
    group.addoption("--slice", choices=SLICES, help="run only this slice of the extended tier")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from scanning modules and test items again and again: they last for the whole run."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep the fast tier from importing a file only to deselect all its tests. None leaves the decision to pytest."""
    if config.getoption("--tier") == "fast" and collection_path.match("test_*.py"):
        return is_marked_for_later(collection_path.read_text(encoding="utf-8")) or None
    return None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Let workers take turns at each file, so that one compiles it and the others load the result."""
    if not (hasattr(collector.config, "workerinput") and isinstance(collector, pytest.Module)):
        return (yield)
    with collector.path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    _check_attack_markers(items)
    config.stash[COLLECTED] = list(items)
    wanted = [config.getoption(name) for name in ("--tier", "--group", "--slice")]
    is_selected = {item: place.matches(*wanted) for item, place in zip(items, places(items), strict=True)}
    config.hook.pytest_deselected(items=[item for item in items if not is_selected[item]])
    items[:] = [item for item in items if is_selected[item]]


def _check_attack_markers(items: list[pytest.Item]) -> None:
    """Require that the `attack` marker and the `without` fixture are always used together."""
    for item in items:
        fixtures = getattr(item, "fixturenames", ())
        is_attack = item.get_closest_marker("attack") is not None
        if is_attack != ("without" in fixtures):
            raise pytest.UsageError(f"{item.nodeid}: an attack test has the mark `attack` and the fixture `without`")
