"""`p2pledger chain threshold-key`: show, create and refresh the threshold key that protects records."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import InvalidInput, Unavailable, Unreachable

if TYPE_CHECKING:
    from p2pledger.client.threshold_keys import ThresholdKeyStatus
    from p2pledger.storage.share_files import ShareFiles
    from p2pledger.threshold.dkg import Ceremony

_CEREMONY_COLUMNS = ["validator", "joined", "dealt", "reported", "confirmed"]


@click.group(cls=CommandGroup)
def threshold_key() -> None:
    """Show, create and refresh the threshold key that records are encrypted to.

    Each validator holds one share of the key. Several validators must cooperate before a reader can decrypt a record.
    """


@threshold_key.command("status")
@with_connection
def status(connection: Connection) -> None:
    """Show the threshold key, this home's share and any key ceremony in progress.

    The data from the chain is proven as of the last checkpoint.

    \b
    Example:
      p2pledger chain threshold-key status
    """
    found, files = _proven_keys(connection), _files(connection)
    active, names = found.active, [str(name) for name in files.names()]
    record: dict[str, Any] = {"proven up to height": found.height}
    if active is not None:
        key = active.key
        sharing_of = f"share-{key.key_epoch}-{key.share_epoch}-"
        record |= {
            "key epoch": key.key_epoch,
            "share epoch": key.share_epoch,
            "public key": key.public,
            "shares needed": f"{key.threshold} of {key.holders}",
            "active since height": active.height,
            "this home holds a share": any(name.startswith(sharing_of) for name in names),
        }
    record |= {"secrets here": names, "wished": sorted(map(str, files.wishes()))}
    table = found.table
    if table is not None:
        record |= {"deposit table": table.number, "deposit keys": f"{len(table.holders)}, {table.threshold} are needed"}
    ceremony = found.ceremony
    if ceremony is not None:
        of = ceremony.id
        record["ceremony"] = f"{of.key_epoch}.{of.share_epoch}, attempt {of.attempt}: {ceremony.phase.name.lower()}"
    rows = [] if ceremony is None else _ceremony_rows(connection, ceremony)
    session = connection.session
    if session.form == "table":
        session.show(record)
        if rows:
            click.echo()
            session.show_all(rows, _CEREMONY_COLUMNS)
    else:
        session.show({name.replace(" ", "_"): value for name, value in record.items()} | {"validators": rows})
    if active is None:
        say("there is no threshold key yet. Until there is one, ingest records with 'record ingest --one-time'")


def _ceremony_rows(connection: Connection, ceremony: "Ceremony") -> list[dict[str, Any]]:
    names = connection.epochs().names
    rows = []
    for seat in sorted({*ceremony.receivers, *ceremony.dealers}):
        receiver = ceremony.receivers.index(seat) + 1 if seat in ceremony.receivers else 0
        dealer = ceremony.dealers.index(seat) + 1 if seat in ceremony.dealers else 0
        rows.append(
            {
                "validator": names.get(seat, seat.hex()),
                "joined": receiver in ceremony.joined,
                "dealt": dealer in ceremony.dealt,
                "reported": receiver in ceremony.reported,
                "confirmed": receiver in ceremony.confirmed,
            }
        )
    return rows


@threshold_key.command("create")
@click.option("--new-key", is_flag=True, help="Create an additional key for new records. The old key stays usable.")
@with_connection
def create(connection: Connection, new_key: bool) -> None:
    """Create a threshold key by distributed key generation.

    This home's node asks all validators to take part in the key ceremony, and retries until it succeeds.
    """
    active = _proven_keys(connection).active
    if active is not None and not new_key:
        raise InvalidInput(
            f"key epoch {active.key.key_epoch} is already active. Use --new-key to create an additional key, or "
            "'p2pledger chain threshold-key refresh' to get new shares of this one"
        )
    _request_ceremony(connection, 1 if active is None else active.key.key_epoch + 1, 0)


@threshold_key.command("refresh")
@with_connection
def refresh(connection: Connection) -> None:
    """Give all validators new shares of the newest key, and then delete the old shares."""
    active = _proven_keys(connection).active
    if active is None:
        raise InvalidInput("there is no threshold key yet; create one with 'p2pledger chain threshold-key create'")
    _request_ceremony(connection, active.key.key_epoch, active.key.share_epoch + 1)


def _request_ceremony(connection: Connection, key_epoch: int, share_epoch: int) -> None:
    from p2pledger.health.threshold_key.key_keeper import CeremonyRequest

    _files(connection).wish(CeremonyRequest(key_epoch, share_epoch))
    connection.session.show({"key epoch": key_epoch, "share epoch": share_epoch, "wished": True})
    say(
        "this home's node will start the key ceremony, now or when it next runs. 'p2pledger chain threshold-key "
        "status' shows the progress"
    )


def _proven_keys(connection: Connection) -> "ThresholdKeyStatus":
    """Fetch the state of the threshold keys, as proven by the last checkpoint.

    Before the first checkpoint, report that there is no key: activating a key always triggers a checkpoint. If a key
    does exist by then, the node ignores a request to create the first one.
    """
    from p2pledger.client.threshold_keys import ThresholdKeyStatus, standing

    try:
        return connection.ask(connection.organisation().account, standing)
    except Unreachable:
        raise
    except Unavailable as error:
        say(f"nothing is proven yet: {error}")
        return ThresholdKeyStatus(0, None, None, None)


def _files(connection: Connection) -> "ShareFiles":
    from p2pledger.storage.share_files import ShareFiles

    home = connection.home()
    return ShareFiles(home.layout.shares, home.founding.chain, home.node)
