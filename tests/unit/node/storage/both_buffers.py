"""Run a test with each write buffer: the one in Python, and the Rust extension's if that is installed."""

from importlib.util import find_spec

import pytest

from p2pledger.node.storage import state_store
from p2pledger.node.storage.buffer_choice import native_buffer
from p2pledger.node.storage.buffers import BufferFactory
from p2pledger.node.storage.python_buffer import PythonBuffer

BUFFERS: dict[str, BufferFactory] = {"python": PythonBuffer}
if find_spec("p2pledger_native"):
    BUFFERS["native"] = native_buffer


def use_buffer(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_store, "fastest_buffer", lambda: BUFFERS[name])


@pytest.fixture(params=list(BUFFERS))
def each_buffer(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    use_buffer(request.param, monkeypatch)
