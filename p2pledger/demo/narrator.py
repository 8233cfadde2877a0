"""Print the demo's steps, checks and tables, as plain text if the output is not a terminal."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table

from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.records.vault import Progress as Report


class DemoFailed(P2PLedgerError):
    """One of the demo's checks failed."""


class Narrator:
    """Prints the demo's steps, and stops the demo if a result that it is about to report is false."""

    def __init__(self, console: Console) -> None:
        self.console = console
        self._started = time.monotonic()
        self.checked = 0

    def step(self, number: int, title: str) -> None:
        """Print the heading of a new step."""
        elapsed = time.monotonic() - self._started
        self.console.print()
        # Not a rule, which would cut off a title that is wider than the terminal.
        self.console.print(f"[bold]{number}. {title}[/]  [dim]({elapsed:.1f} s)[/]", highlight=False)

    def say(self, text: str) -> None:
        """Print a line of explanation."""
        self.console.print(text, highlight=False)

    def check(self, promise: str, holds: bool, found: str = "") -> None:
        """Print one of the demo's claims with a tick mark, or raise DemoFailed if the claim is false."""
        shown = f" — {found}" if found else ""
        if not holds:
            raise DemoFailed(f"the demo could not confirm this claim: {promise}{shown}")
        self.checked += 1
        self.console.print(f"  [green]✓[/] {promise}{shown}", highlight=False, soft_wrap=True)

    def table(self, title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
        """Print a table."""
        table = Table(title=title, title_justify="left", show_edge=False, pad_edge=False)
        for column in columns:
            table.add_column(column, overflow="fold")
        for row in rows:
            table.add_row(*(str(cell) for cell in row))
        self.console.print(table)

    @contextmanager
    def progress(self, title: str) -> Iterator[Report]:
        """Show a progress bar if the output is a terminal, and yield the function that updates it."""
        columns = (TextColumn("  {task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
        with Progress(*columns, console=self.console, disable=not self.console.is_terminal) as bar:
            task = bar.add_task(title, total=None)
            yield lambda done, total: bar.update(task, completed=done, total=total)
