"""Tell a member's privacy officers that a command has read patients' logs or consents with the member's own key."""

import getpass
import os
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common import clock
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import ConfigError, StoreError

if TYPE_CHECKING:
    from p2pledger.home.home import Home

SUBJECT = "command line"
"""What the list of searches shows in place of an employee's account."""


def trace_read(home: "Home", pids: Sequence[bytes]) -> None:
    """Add the running command to the member's list of searches. No pids stand for all patients.

    A failure is only reported, because these commands are needed most when a database is broken. A member that runs
    only a node has no such list.
    """
    from p2pledger.custodian.access_log.staff_searches import StaffSearch, StaffSearches
    from p2pledger.custodian.service.database import custodian_of, office_location, open_tables

    context = click.get_current_context(silent=True)
    text = ("p2pledger" if context is None else context.command_path) + " (all patients)" * (not pids)
    try:
        if office_location(home).exists():
            search = StaffSearch(clock.now_ms(), SUBJECT, _user(), text, False, tuple(pids))
            StaffSearches(open_tables(home, custodian_of(home))).append_or_spool(search)
    except (StoreError, ConfigError) as error:
        say(f"warning: this read could not be listed for your privacy officers: {error}")


def _user() -> str:
    """Return who runs the command. Operators become the services' account with sudo."""
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except KeyError, OSError:  # A container may have no name for its user.
        return f"user {os.getuid()}"
