"""`p2pledger node lines`: see who holds the lines of the patients' logs, and bring lost ones back."""

import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.exit_statuses import FAILURE
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.own_node import (
    OLD_NODE,
    ask_own_node,
    require_line_status,
)
from p2pledger.cli.common.progress import step_progress_bar
from p2pledger.client.plurals import counted
from p2pledger.moved import names_of
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.network.status_api import LineStatusReply

T = TypeVar("T")

_WAIT_S, _REPORT_S = 0.5, 5.0


@click.group(cls=CommandGroup)
def lines() -> None:
    """Count the copies of the patients' logs, and bring back lines that this node lacks."""


@lines.command("status")
@click.option("--wait", is_flag=True, help="Wait until this node holds all lines.")
@with_connection
def status(connection: Connection, wait: bool) -> None:
    """Show how many log lines this node has left to fetch, and which validators hold all.

    With --wait, the exit status is 1 if no other validator has the lines that are left.

    \b
    Example:
      p2pledger node lines status --wait
    """
    import trio

    async def work(ledger: "LedgerClient") -> "LineStatusReply":
        reported_s = trio.current_time()
        while True:
            found = await require_line_status(ledger)
            if not wait or found.own.holds_all or (found.is_counted and found.is_exhausted and found.own.missing):
                return found
            if trio.current_time() - reported_s >= _REPORT_S:
                reported_s = trio.current_time()
                say(f"this node {_described(found)}")
            await trio.sleep(_WAIT_S)

    found = _through_restarts(connection, work) if wait else connection.ask(connection.anybody(), work)
    _show(connection.session, found)
    if wait and not found.own.holds_all:
        _fail_with_advice(found)


def _through_restarts(connection: Connection, work: "Callable[[LedgerClient], Awaitable[T]]") -> T:
    """Keep asking while this home's node is running. It closes its port for a while at the end of a state sync."""
    import time

    from p2pledger.home.home_lock import holder_of

    silent = 0
    while True:
        try:
            return connection.ask(connection.anybody(), work)
        except Unavailable:
            is_running = not connection.node_texts and holder_of(connection.home().layout.lock) is not None
            silent = 0 if is_running else silent + 1
            if silent > _REPORT_S / _WAIT_S:
                raise
            time.sleep(_WAIT_S)


@lines.command("check")
@with_session
def check(session: CommandContext) -> None:
    """Make the running node check all its log lines now, and wait for the result.

    The node also does this by itself, slowly. The exit status is 1 if lines are missing at the end of the check.
    """
    from p2pledger.client.line_import import begin_check, settled_status

    async def work(ledger: "LedgerClient") -> "LineStatusReply":
        await begin_check(ledger)
        return await settled_status(ledger)

    say("checking every log against its head")
    found = ask_own_node(session, work)
    _show(session, found)
    if found.own.missing:
        _fail_with_advice(found)


@lines.command("can-wipe")
@with_connection
def can_wipe(connection: Connection) -> None:
    """Check that the patients' logs are safe without this node's disk.

    Run this before you wipe or give away the disk. The exit status is 0 if all other validators say that they hold
    all log lines, and 75 otherwise. If this node is stopped, ask another one with --node.
    """
    from p2pledger.client.line_copies import objection_to_wiping, settled_objection

    own = connection.home().node
    found, reason = connection.ask(
        connection.anybody(), lambda ledger: settled_objection(ledger, [own], objection_to_wiping)
    )
    if found is None:
        raise ConfigError(f"{OLD_NODE}; ask a newer node with --node")
    _show(connection.session, found)
    if reason:
        raise Unavailable(f"keep this disk: {reason}")
    say("the logs are safe without this disk, as long as no other member gives up its disk at the same time")


@lines.command("import")
@click.argument("sources", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--unproven",
    is_flag=True,
    help="Also take a backup's lines from before a lost one, which nothing proves. You must trust the backup.",
)
@click.option(
    "--scratch",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Where to keep temporary stores, which can be as large as the state store. [default: the node's data folder]",
)
@with_session
def import_(session: CommandContext, sources: tuple[Path, ...], unproven: bool, scratch: Path | None) -> None:
    """Give the running node the log lines that it lacks, from backups, snapshots or archives.

    SOURCES may be any member's: folders of 'member backup' or 'node backup', homes, snapshot files, archive files, or
    folders of archives. The node verifies every line. If some are still missing then, the blocks in the archives and in
    this node's ledger are executed again. The exit status is 1 if lines are missing at the end.

    \b
    Example:
      p2pledger node lines import /mnt/backup
    """
    from p2pledger.node.maintenance.line_import import Importer
    from p2pledger.node.maintenance.line_sources import LineSources

    home, found = session.load_home(), LineSources()
    for path in sources:
        found.add(path)
    with step_progress_bar() as progress:
        importer = Importer(home, found, scratch or home.data, unproven, progress, say)
        after = ask_own_node(session, importer.run)
    session.show({"imported": importer.count.taken, "missing": after.own.missing, "lost": after.own.lost})
    if after.own.missing:
        say(
            "error: lines are still missing. Try other members' backups and archives. If a later line of the same log "
            "is lost, --unproven takes the earlier ones. If no copy is left, run 'p2pledger node lines accept-loss'"
        )
        raise click.exceptions.Exit(FAILURE)
    say("this node has no lines left to fetch")


@lines.command("accept-loss")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_session
def accept_loss(session: CommandContext, yes: bool) -> None:
    """Accept that the log lines which this node lacks are lost everywhere.

    The alerts end, and backups count as complete again, so that 'member backup --keep' deletes the older ones. Patients
    go on seeing a marked gap, and the node still takes the lines if they turn up. All other validators must have
    answered that they lack the lines too.
    """
    from p2pledger.client import line_import

    async def work(ledger: "LedgerClient") -> "LineStatusReply":
        import trio

        with trio.move_on_after(3 * _REPORT_S):
            while (found := await line_import.settled_status(ledger)).own.missing and not found.is_exhausted:
                await trio.sleep(_WAIT_S)
            return found
        raise Unavailable(
            "this node is still fetching lines, or another validator has not answered it; see 'p2pledger node lines "
            "status', and try again later"
        )

    missing = ask_own_node(session, work).own.missing
    if not missing:
        raise InvalidInput("this node has no lines left to fetch, so there is no loss to accept")
    if not yes and not sys.stdin.isatty():
        raise click.UsageError("cannot ask for confirmation without a terminal; use --yes")
    if not yes:
        question = f"Have all members tried their backups and archives for the {counted(missing, 'missing line')}?"
        click.confirm(question, abort=True, err=True)
    _show(session, ask_own_node(session, line_import.accept_loss))


def _described(found: "LineStatusReply") -> str:
    from p2pledger.client.line_copies import describe

    return describe(found.own) + (", and is still counting" if found.own.missing and not found.is_counted else "")


def _show(session: CommandContext, found: "LineStatusReply") -> None:
    from p2pledger.client.line_copies import describe

    own, checked_s = found.own, None if found.checked_ms_ago is None else found.checked_ms_ago // 1000
    copies = sum(bool(one.holds_all) for one in found.validators)
    rows = [
        {
            "member": one.member,
            "holds_all": one.holds_all,
            "missing": one.missing,
            "lost": one.lost,
            "log lines": describe(one),
        }
        for one in found.validators
    ]
    if session.form != "table":
        counts = {"holds_all": own.holds_all, "missing": own.missing, "lost": own.lost, "is_counted": found.is_counted}
        session.show({**counts, "checked_s_ago": checked_s, "complete_copies": copies, "validators": rows})
        return
    checked = "not finished since the node started" if checked_s is None else f"{checked_s // 60} min ago"
    session.show({"this node": _described(found), "last check": checked, "complete copies": f"{copies} of {len(rows)}"})
    click.echo()
    session.show_all(rows, ["member", "log lines"])


def _fail_with_advice(found: "LineStatusReply") -> None:
    advice = (
        "no other validator has them. Bring them back with 'p2pledger node lines import'"
        if found.is_exhausted
        else "it is fetching them. 'p2pledger node lines status --wait' follows the progress"
    )
    say(f"error: this node lacks {counted(found.own.missing or 0, 'log line')}; {advice}")
    raise click.exceptions.Exit(FAILURE)


__getattr__ = names_of(__name__)
