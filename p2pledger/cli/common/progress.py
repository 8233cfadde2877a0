"""A progress bar for maintenance that has several steps."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from p2pledger.node.maintenance.resync import Progress


@contextmanager
def step_progress_bar() -> "Iterator[Progress]":
    """Show a progress bar on stderr, if stderr is a terminal."""
    if not sys.stderr.isatty():
        yield lambda what, done, total: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task("heights", total=None)
        yield lambda what, done, total: bar.update(task, description=what, completed=done, total=total)
