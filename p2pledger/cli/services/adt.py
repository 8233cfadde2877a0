"""`p2pledger adt`: receive the hospital's HL7 v2 ADT feed."""

import signal
from importlib.util import find_spec
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, own_node, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.values import Instant
from p2pledger.extras import how_to_install
from p2pledger.primitives.errors import ConfigError

if TYPE_CHECKING:
    from p2pledger.custodian.adt.listener import Listener
    from p2pledger.custodian.node_client import OwnNode


@click.group(cls=CommandGroup)
def adt() -> None:
    """Enrol and merge patients from the admissions, updates, merges and deaths in an HL7 v2 ADT feed."""


@adt.command("serve")
@with_connection
def serve(connection: Connection) -> None:
    """Receive ADT messages over MLLP, with the settings under [adt] in this home's config.toml.

    A message is acknowledged once its changes are on disk. The vault service must run too, because it sends them on to
    the chain. SIGTERM stops the receiver.

    \b
    Example:
      p2pledger adt serve
    """
    if find_spec("hl7apy") is None:
        raise ConfigError(f"the ADT receiver needs hl7apy: {how_to_install('adt')}")
    import trio

    from p2pledger.custodian.adt.listener import Listener
    from p2pledger.custodian.adt.receiver import Receiver
    from p2pledger.custodian.node_client import OwnNode
    from p2pledger.custodian.service.database import open_tables
    from p2pledger.custodian.service.enrolment import PatientRegistry
    from p2pledger.node.monitoring.logs import configure_logs
    from p2pledger.node.process import become_daemon

    become_daemon()
    home, wallet = connection.home(), connection.organisation()
    configure_logs(home.config.node.log_level, home.config.node.log_format)
    node = OwnNode(home, lambda: own_node(home), wallet.account)
    tables = open_tables(home, wallet.custodian)
    # Waiting for a block after every message would slow the feed down. The vault service sends the changes in batches.
    patients = PatientRegistry(tables, lambda: node.ledger, wallet.custodian, wait_s=0)
    receiver = Receiver(home.config.adt, patients, tables)
    trio.run(_serve_until_stopped, Listener(home.config.adt, home.layout.root, receiver.answer), node)


@adt.command("refused")
@click.option("--since", "since_ms", type=Instant(), help="Leave out earlier messages.")
@with_connection
def refused(connection: Connection, since_ms: int | None) -> None:
    """List the messages that were refused, or accepted without a field that made no sense.

    The list has nothing about patients. Look a message up in your interface engine by its control id, correct it, and
    send it again. The newest 10,000 entries are kept.

    \b
    Example:
      p2pledger adt refused --since 2027-01-15
    """
    from p2pledger.client.time_display import moment
    from p2pledger.custodian.adt.refusals import refused_messages
    from p2pledger.custodian.service.database import open_tables

    tables = open_tables(connection.home(), connection.organisation().custodian)
    columns = ["time", "sender", "control id", "event", "condition", "reason"]
    found = (
        (moment(one.time_ms), one.sender, one.control_id, one.event, one.condition or "accepted", one.reason)
        for one in refused_messages(tables)
        if one.time_ms >= (since_ms or 0)
    )
    connection.session.show_all([dict(zip(columns, one, strict=True)) for one in found], columns)


async def _serve_until_stopped(listener: "Listener", node: "OwnNode") -> None:
    import trio

    from p2pledger.node.systemd import run_watchdog, tell

    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with node.reached(), trio.open_nursery() as nursery:
            await nursery.start(listener.serve)
            nursery.start_soon(run_watchdog)
            await anext(signals)
            tell("STOPPING=1")
            nursery.cancel_scope.cancel()
