"""One hospital for each test."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import structlog

from tests.unit.gateway.frozen_time import FrozenTime
from tests.unit.gateway.place import ASK_EVERY_TIME, NO_LEASES, Place, place_in


@pytest.fixture(autouse=True)
def plain_tracebacks() -> Iterator[None]:
    """Log errors without their local variables. structlog's default prints them, which outlasts a request's timeout."""
    before = structlog.get_config()["processors"]
    processors = before[:]
    if isinstance(before[-1], structlog.dev.ConsoleRenderer):
        before[-1] = structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback)
    yield
    before[:] = processors


@pytest.fixture
def frozen_time(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> FrozenTime:
    """Run the test without the passage of time. A test that counts requests takes this as an argument."""
    marker = request.node.get_closest_marker("timeout")
    return FrozenTime(monkeypatch, float(request.config.getini("timeout") if marker is None else marker.args[0]))


@pytest.fixture
def shared_hints(monkeypatch: pytest.MonkeyPatch) -> None:
    """Write hints to an embedded store as promptly as to a server, so that a test's gateways can share one."""
    monkeypatch.setattr("p2pledger.gateway.hints._GATHER_S", 0)


@pytest.fixture
def without_leases() -> None:
    """Make the gateway of `place` send a transaction for each read."""


@pytest.fixture
async def place(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Place]:
    """With its gateway, while the test runs."""
    leases = NO_LEASES if "without_leases" in request.fixturenames else ASK_EVERY_TIME
    async with place_in(tmp_path, leases=leases) as made:
        yield made
