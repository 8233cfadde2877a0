"""The wall clock, for commands that need the current time."""

import time

import click


def machine_ms() -> int:
    """Return this machine's time in milliseconds since the Unix epoch."""
    return time.time_ns() // 1_000_000


def now_ms() -> int:
    """Return this machine's time, or --ledger-time if that is later."""
    context = click.get_current_context(silent=True)
    return max(machine_ms(), 0 if context is None else getattr(context.obj, "ledger_ms", 0))
