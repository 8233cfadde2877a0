"""The wall clock, for commands that need the current time."""

import time

import click

from p2pledger.cli.common.output import CommandContext


def machine_ms() -> int:
    """Return this machine's time in milliseconds since the Unix epoch."""
    return time.time_ns() // 1_000_000


def now_ms() -> int:
    """Return this machine's time, or --ledger-time if that is later."""
    context = click.get_current_context(silent=True)
    session = None if context is None else context.find_object(CommandContext)
    return max(machine_ms(), 0 if session is None else session.ledger_ms)
