"""`p2pledger status`: show the state of one node, or of all members' nodes."""

import atexit
import gc
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import Unreachable

if TYPE_CHECKING:
    from collections.abc import Iterator

    from p2pledger.client.doctor import ConsortiumDiagnosis
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.requests import Asker
    from p2pledger.engine.diagnosis import ValidatorHealth
    from p2pledger.network.status_api import (
        ConditionReply,
        Equivocation,
        LineStatusReply,
        ObservingFacts,
        StatusReply,
        ValidatorStatus,
    )


@click.command()
@click.option("--all", "shows_all", is_flag=True, help="Query all members' nodes, and show them in one table.")
@with_connection
def status(connection: Connection, shows_all: bool) -> None:
    """Show the state of a node and its consortium, and any problems that the node sees.

    \b
    Examples:
      p2pledger status
      p2pledger status --all --output json
    """
    _skip_garbage_collection()
    if shows_all:
        _show_all(connection)
    else:
        _show_one(connection)


def _skip_garbage_collection() -> None:
    """Save the time of scanning all modules, now and at exit. The command is short, and leaves no file to flush."""
    gc.disable()
    click.get_current_context().call_on_close(gc.enable)
    atexit.register(gc.freeze)


def _show_all(connection: Connection) -> None:
    from p2pledger.cli.common.node_survey import show_members
    from p2pledger.hospital.diagnosis import diagnose

    async def show(found: "ConsortiumDiagnosis", _: "LedgerClient | None") -> None:
        show_members(connection, found)
        if not found.answers:
            raise Unreachable("no node answers. Run 'p2pledger doctor' to find out why")

    diagnose(connection, show)


def _show_one(connection: Connection) -> None:
    from msgspec.structs import asdict

    from p2pledger.client.line_copies import line_columns, reported_lines, summary

    async def work(ledger: "Asker") -> "tuple[StatusReply, ConditionReply | None, LineStatusReply | None]":
        found = await ledger.status()
        asked = next((node for node in ledger.nodes if node.key == found.node), ledger.nodes[0])
        condition = await ledger.condition(asked)
        return found, condition, await reported_lines(ledger, asked, found)

    found, condition, lines = connection.ask_status(work)
    session = connection.session
    seen = {} if condition is None else {bytes(one.node): one for one in condition.validators}
    troubles = () if condition is None else condition.troubles
    peers = [_peer(peer, seen.get(peer.node)) | line_columns(lines, peer.node) for peer in found.peers]
    record = _record(found)
    if lines is not None:
        record |= {"lines left": lines.own.missing, "logs": summary(lines)}
    caught = [_describe_equivocation(one) for one in found.equivocations]
    observing = None if condition is None else condition.observing
    linked = [] if observing is None else list(_observer_rows(observing))
    if session.form == "table":
        session.show({**record, "caught contradicting themselves": "; ".join(caught) or "nobody"})
        click.echo()
        session.show_all(
            peers, ["peer", "connected", "height", "votes", "all_lines", "lines_left", "clock_offset_s", "node"]
        )
        if linked:
            click.echo()
            session.show_all(linked, ["observing", "name", "height", "node"])
        for trouble in troubles:
            click.echo()
            session.show({"wrong": trouble.reason, "to do": trouble.remedy})
    else:
        equivocations = [asdict(one) for one in found.equivocations]
        fields = {name.replace(" ", "_"): value for name, value in record.items()}
        session.show(
            fields
            | {"equivocations": equivocations, "peers": peers, "troubles": [asdict(one) for one in troubles]}
            | {"observing": linked}
        )
    if found.n < 4:
        say(
            f"with {counted(found.n, 'member')}, no fault is tolerated: if one stops the chain stalls, and a "
            "Byzantine member can deceive clients"
        )


def _record(found: "StatusReply") -> dict[str, Any]:
    from p2pledger.client.time_display import moment

    return {
        "chain": found.chain,
        "node": found.node,
        "version": found.version,
        "ready": found.is_ready,
        "height": found.height,
        "executed": found.executed,
        "block time": moment(found.block_time_ms),
        "epoch": found.epoch,
        "view": found.view,
        "primary": found.primary,
        "n": found.n,
        "f": found.f,
        "q": found.q,
        "pending transactions": found.pending_transactions,
        "view changes": found.view_changes,
    }


def _peer(peer: "ValidatorStatus", seen: "ValidatorHealth | None") -> dict[str, Any]:
    """Return a peer's row. `votes` and the clock offset are None if the queried node or the peer does
    not report them.
    """
    return {
        "peer": peer.organisation,
        "connected": peer.is_connected,
        "height": peer.committed,
        "votes": None if seen is None else seen.votes,
        "clock_offset_s": None if seen is None or seen.clock_ms is None else round(seen.clock_ms / 1000, 1),
        "node": peer.node,
    }


def _observer_rows(observing: "ObservingFacts") -> "Iterator[dict[str, Any]]":
    """Yield a row for each link to an observer, or to an observer's source."""
    for what, nodes in (("source", observing.sources), ("observer", observing.observers)):
        for one in nodes:
            yield {"observing": what, "name": one.name, "height": one.height, "node": one.node}


def _describe_equivocation(one: "Equivocation") -> str:
    place = f"view {one.view}, height {one.height}" if one.height else f"view {one.view}"
    where = "known to this node only" if one.recorded is None else f"on the chain since height {one.recorded}"
    return f"{one.organisation} ({one.kind}, {place}; {where})"
