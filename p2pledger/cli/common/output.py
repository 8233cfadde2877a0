"""Command output: data goes to stdout in the requested format, and all messages go to stderr.

A command passes its rows to a `CommandContext` instead of formatting them itself.
"""

import functools
import json
import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common import clock
from p2pledger.client.plurals import for_people

if TYPE_CHECKING:
    from p2pledger.home.home import Home
    from p2pledger.home.layout import Layout
    from p2pledger.records.vault import Progress

INDEXING = "indexing the vault's batches"
_PROGRESS_EVERY_S = 5.0
FORMS = ("table", "json", "jsonl")
HOME = click.option("--home", "home_flag", metavar="DIR", help="The node's home directory. [env: P2PLEDGER_HOME]")
ORGANISATION_KEYS = click.option(
    "--organisation-keys",
    "organisation_keys_flag",
    metavar="DIR",
    help=(
        "Folder with the organisation's account.key and box.key. [default: in the home; env: "
        "P2PLEDGER_ORGANISATION_KEYS]"
    ),
)


@dataclass(frozen=True, slots=True)
class CommandContext:
    """The options that every command shares: where the home is and how to format data."""

    home_flag: str | None
    form: str
    organisation_keys_flag: str | None = None
    ledger_ms: int = 0
    """The value of --ledger-time, or 0."""

    @property
    def home(self) -> Path:
        """The home directory: --home, else P2PLEDGER_HOME, else the XDG data folder."""
        from p2pledger.home.home import home_path

        return home_path(self.home_flag, os.environ)

    @property
    def organisation_keys(self) -> Path | None:
        """The folder in --organisation-keys or P2PLEDGER_ORGANISATION_KEYS, or None if the keys are in the home."""
        folder = self.organisation_keys_flag or os.environ.get("P2PLEDGER_ORGANISATION_KEYS")
        return Path(folder) if folder else None

    def layout(self) -> "Layout":
        """Return the paths inside the home. Raise ConfigError if there is no home."""
        from p2pledger.home.home import existing_home
        from p2pledger.home.layout import Layout

        return Layout(existing_home(self.home), self.organisation_keys)

    def load_home(self) -> "Home":
        """Load and check the home. Raise ConfigError if it is missing or unusable."""
        from p2pledger.home.home import Home

        return Home.load(self.home, os.environ, organisation_keys=self.organisation_keys)

    def now_ms(self) -> int:
        """Return this machine's time, or --ledger-time if that is later."""
        return clock.now_ms()

    def say(self, message: str) -> None:
        """Print a procedure's message to stderr."""
        say(message)

    def ask_passphrase(self, path: Path) -> str:
        """Prompt for the passphrase of an encrypted key file."""
        return ask_passphrase(path)

    def show(self, record: Mapping[str, Any]) -> None:
        """Print one row of data to stdout, in the format chosen with --output."""
        if self.form == "table":
            width = max((len(key) for key in record), default=0)
            for key, value in record.items():
                click.echo(f"{key:<{width}}  {'none' if value in ([], ()) else _cell(value)}".rstrip())
        else:
            click.echo(_json(record, indent=2 if self.form == "json" else None))

    def show_all(self, rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> None:
        """Print rows with the same columns: as a table, as one JSON list, or as one JSON object per line."""
        if self.form == "table":
            _table(rows, columns)
        elif self.form == "json":
            click.echo(_json([dict(row) for row in rows], indent=2))
        else:
            for row in rows:
                click.echo(_json(row, indent=None))

    def show_line(self, row: Mapping[str, Any], columns: Sequence[str]) -> None:
        """Print and flush one row of an open-ended stream. The `json` format is treated as `jsonl`."""
        if self.form == "table":
            click.echo("  ".join(_cell(row.get(column)) for column in columns))
        else:
            click.echo(_json(row, indent=None))
        sys.stdout.flush()


def say(message: str) -> None:
    """Print a message for the user to stderr."""
    click.echo(message, err=True)


def with_session(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --home, --organisation-keys and --output, and pass a `CommandContext` as the first argument.

    The options may also come before the command, as in `p2pledger --output json status`.
    """

    @HOME
    @ORGANISATION_KEYS
    @click.option("--output", "form", type=click.Choice(FORMS), help="Output format. [default: table]")
    @click.pass_context
    @functools.wraps(command)
    def wrapped(
        context: click.Context,
        /,
        *args: Any,
        home_flag: str | None,
        organisation_keys_flag: str | None,
        form: str | None,
        **options: Any,
    ) -> Any:
        outer = context.find_object(CommandContext) or CommandContext(None, "table")
        keys_folder = organisation_keys_flag or outer.organisation_keys_flag
        return command(CommandContext(home_flag or outer.home_flag, form or outer.form, keys_folder), *args, **options)

    return wrapped


def _json(value: Any, indent: int | None) -> str:
    return json.dumps(value, indent=indent, ensure_ascii=False, default=_plain)


def _plain(value: Any) -> Any:
    if isinstance(value, bytes):
        return value.hex()
    return str(value)


def _cell(value: Any) -> str:
    """Format a value for one table cell, escaping control characters so that they cannot reach the terminal."""
    match value:
        case None:
            return "-"
        case bool():
            return "yes" if value else "no"
        case bytes():
            return value.hex()
        case list() | tuple():
            return ", ".join(_cell(item) for item in value)
        case _:
            text = for_people(str(value))
            return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def _table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> None:
    cells = [[_cell(row.get(column)) for column in columns] for row in rows]
    if sys.stdout.isatty() and "NO_COLOR" not in os.environ:
        _coloured(cells, columns)
        return
    widths = [max([len(column), *(len(line[i]) for line in cells)]) for i, column in enumerate(columns)]
    for line in [list(columns), *cells]:
        click.echo("  ".join(f"{cell:<{width}}" for cell, width in zip(line, widths, strict=True)).rstrip())


def _coloured(cells: Sequence[Sequence[str]], columns: Sequence[str]) -> None:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    table = Table(box=None, header_style="bold")
    for column in columns:
        table.add_column(column, overflow="fold")
    for line in cells:
        table.add_row(*(Text(cell) for cell in line))
    Console().print(table)


def progress_lines(title: str) -> "Progress":
    """Return a callback that reports on stderr every few seconds, for long work that other work may run into."""
    due_s = 0.0

    def report(done: int, total: int) -> None:
        nonlocal due_s
        if time.monotonic() >= due_s:
            due_s = time.monotonic() + _PROGRESS_EVERY_S
            say(f"{title}: {done:,} of {total:,}")

    return report


@contextmanager
def progress_bar(title: str) -> "Iterator[Progress]":
    """Show a progress bar on stderr during a long task, if stderr is a terminal."""
    from p2pledger.records.vault import silent

    if not sys.stderr.isatty():
        yield silent
        return
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task(title, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)


def ask_passphrase(path: Path) -> str:
    """Prompt for the passphrase of an encrypted key file."""
    return str(click.prompt(f"Passphrase of {path}", hide_input=True, err=True))
