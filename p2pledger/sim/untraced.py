"""Keep Hypothesis from tracing a simulation.

After a failure it records every line that runs, to say which of them only the failing examples reach. That makes a run
several times slower, so that shrinking runs out of time, and a `Failure` explains itself better.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from sys import monitoring

_TOOL, _TOOL_NAME = 3, "scrutineer"
"""How Hypothesis registers with `sys.monitoring`."""


@contextmanager
def untraced_by_hypothesis() -> Iterator[None]:
    """Suspend Hypothesis's tracer, if it is active. Debuggers and coverage tools go on."""
    with ExitStack() as resume:
        if monitoring.get_tool(_TOOL) == _TOOL_NAME:
            resume.callback(monitoring.set_events, _TOOL, monitoring.get_events(_TOOL))
            monitoring.set_events(_TOOL, 0)
        yield
