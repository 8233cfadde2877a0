"""`p2pledger adt`: receive the hospital's HL7 v2 ADT feed."""

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.values import Instant
from p2pledger.cli.services.running import OPS_LISTEN, node_client, run_alone
from p2pledger.extras import require_adt_library


@click.group(cls=CommandGroup)
def adt() -> None:
    """Enrol and merge patients from the admissions, updates, merges and deaths in an HL7 v2 ADT feed."""


@adt.command("serve")
@OPS_LISTEN
@with_connection
def serve(connection: Connection, ops_listen: str) -> None:
    """Receive ADT messages over MLLP, with the settings under [adt] in this home's config.toml.

    A message is acknowledged once its changes are on disk. The vault service must run too, because it sends them on to
    the chain. With [hospital] in config.toml, the vault service receives them itself.

    \b
    Example:
      p2pledger adt serve
    """
    require_adt_library()
    from p2pledger.custodian.adt.service import serve_adt
    from p2pledger.service.register import Listing
    from p2pledger.service.runner import Service

    async def receive(service: Service) -> None:
        async with node.reached():
            await serve_adt(node, service)

    node = node_client(connection)
    settings = node.home.config.adt
    listing = Listing("adt", settings.listen, bool(settings.certificate), ops_listen=ops_listen, is_configured=True)
    run_alone(node.home, listing, receive)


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
