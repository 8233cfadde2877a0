"""The entry point of the command line, and the one place where errors become messages and exit statuses."""

import os
import sys
from collections.abc import Sequence
from io import TextIOWrapper

import click

from p2pledger.cli.common.exit_statuses import (
    BAD_CONFIG,
    FAILURE,
    OK,
    exit_status,
)
from p2pledger.cli.common.groups import RootGroup
from p2pledger.cli.common.output import FORMS, HOME, ORGANISATION_KEYS, CommandContext
from p2pledger.cli.common.values import Instant
from p2pledger.primitives.errors import (
    P2PLedgerError,
    Refused,
    Rejected,
)

_EPILOG = """
To use a wallet on a machine without a home, also give --genesis and --node, or set P2PLEDGER_GENESIS and
P2PLEDGER_NODES. The examples in the help assume that you have. PID always means a patient's id.

Data goes to stdout and messages go to stderr. Exit statuses: 0 success, 1 failure, 2 wrong usage or invalid input,
3 node unreachable, 4 refused by the ledger, 5 invalid proof, 6 not found, 75 try again later, 78 bad configuration.
"""


def _print_version(context: click.Context, _: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        from p2pledger.version import describe

        click.echo(describe())
        context.exit()


@click.group(cls=RootGroup, epilog=_EPILOG, context_settings={"help_option_names": ["-h", "--help"]})
@HOME
@ORGANISATION_KEYS
@click.option("--output", "form", type=click.Choice(FORMS), default="table", help="Output format. [default: table]")
@click.option(
    "--ledger-time",
    "ledger_ms",
    type=Instant(),
    default=0,
    metavar="TIME",
    envvar="P2PLEDGER_LEDGER_TIME",
    help=(
        "Use TIME as the current time if this machine's clock is behind it. Take the ledger's time from 'p2pledger "
        "status'."
    ),
)
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Print the version and the commit, and exit.",
)
@click.pass_context
def root(
    context: click.Context, home_flag: str | None, organisation_keys_flag: str | None, form: str, ledger_ms: int
) -> None:
    """A Byzantine-fault-tolerant ledger for healthcare consortia.

    \b
    Start here:
      p2pledger demo                      Watch four members share a record.
      p2pledger gateway try               Send requests to a FHIR gateway.
      p2pledger genesis create-local DIR  Create a network of your own.
      p2pledger start --home HOME         Run one of its nodes.
      p2pledger status --home HOME        See how that node is doing.
      p2pledger doctor --home HOME        Find out what is wrong.

    A node keeps its keys, settings and data in a directory called its home. For help with a command, run 'p2pledger
    COMMAND --help'.
    """
    context.obj = CommandContext(home_flag, form, organisation_keys_flag, ledger_ms)


def main(arguments: Sequence[str] | None = None) -> None:
    """Run a command and end the process with its exit status."""
    if not __debug__:
        click.echo(
            "p2pledger: cannot run with assertions disabled, because they protect consensus. Remove python's -O "
            "option and unset PYTHONOPTIMIZE",
            err=True,
        )
        sys.exit(BAD_CONFIG)
    for stream in (sys.stdout, sys.stderr):
        _configure_encoding(stream)
    try:
        status = root.main(args=arguments, prog_name="p2pledger", standalone_mode=False)
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader closed the pipe. Redirect stdout, or Python would fail again when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(FAILURE)
    except (click.ClickException, click.Abort, P2PLedgerError, KeyboardInterrupt, ModuleNotFoundError) as error:
        sys.exit(_report(error))
    except BaseExceptionGroup as group:
        known = _first_expected_error(group)
        if known is None:
            raise
        sys.exit(_report(known))
    sys.exit(status if isinstance(status, int) else OK)


def _configure_encoding(stream: object) -> None:
    """Write UTF-8 to files and pipes, whatever the locale. On a terminal, escape what it cannot display."""
    if isinstance(stream, TextIOWrapper):
        stream.reconfigure(errors="backslashreplace") if stream.isatty() else stream.reconfigure(encoding="utf-8")


def _report(error: BaseException) -> int:
    """Print an error to stderr, with advice if it has a refusal code, and return its exit status."""
    match error:
        case click.ClickException():
            error.show()
        case KeyboardInterrupt() | click.Abort():
            click.echo("interrupted", err=True)
        case Refused():
            click.echo(f"refused: {error}\n{_advice(error)}", err=True)
        case Rejected():
            click.echo(f"error: {error}\n{_advice(error)}", err=True)
        case _:
            click.echo(f"error: {error}", err=True)
    return exit_status(error)


def _advice(error: Refused | Rejected) -> str:
    """Return the advice that the command attached with `add_note`, or else the general advice for the code."""
    return "\n".join(getattr(error, "__notes__", ())) or error.code.advice


def _first_expected_error(group: BaseExceptionGroup[BaseException]) -> BaseException | None:
    """Return the first of our own errors, or a keyboard interrupt, in a possibly nested exception group."""
    for error in group.exceptions:
        found = _first_expected_error(error) if isinstance(error, BaseExceptionGroup) else error
        if isinstance(found, P2PLedgerError | KeyboardInterrupt):
            return found
    return None
