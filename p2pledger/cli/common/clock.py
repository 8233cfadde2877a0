"""The wall clock, for commands that must date something."""

import time

import click

from p2pledger.cli.common.output import CommandContext


def machine_ms() -> int:
    """Milliseconds since 1970-01-01T00:00:00Z, as this machine has it."""
    return time.time_ns() // 1_000_000


def now_ms() -> int:
    """The same, or --ledger-time where the machine is behind that."""
    context = click.get_current_context(silent=True)
    session = None if context is None else context.find_object(CommandContext)
    return max(machine_ms(), 0 if session is None else session.ledger_ms)
