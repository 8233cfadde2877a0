"""`p2pledger chain threshold-key`: show, create and refresh the threshold key that protects records."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import InvalidInput, Unavailable, Unreachable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.threshold_keys import ThresholdKeyStatus
    from p2pledger.health.threshold.dkg import Ceremony
    from p2pledger.health.threshold_key.contracts import ActiveKey
    from p2pledger.health.threshold_key.key_keeper import CeremonyRequest
    from p2pledger.node.storage.share_files import ShareFiles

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

    The data from the chain is proven as of the last checkpoint. Who holds a share now is what the nodes say.

    \b
    Example:
      p2pledger chain threshold-key status
    """
    found, files, session = _proven_keys(connection), _files(connection), connection.session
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
        record |= _holders(connection, key.key_epoch)
    record["secrets here"] = names
    if session.form == "table":
        record["requested here"] = [_describe_request(one) for one in sorted(files.wishes(), key=str)]
    else:
        record["wished"] = sorted(map(str, files.wishes()))
    table = found.table
    if table is not None:
        record |= {"deposit table": table.number, "deposit keys": f"{len(table.holders)}, {table.threshold} are needed"}
    ceremony = found.ceremony
    if ceremony is not None:
        of = ceremony.id
        record["ceremony"] = f"{of.key_epoch}.{of.share_epoch}, attempt {of.attempt}: {ceremony.phase.name.lower()}"
    rows = [] if ceremony is None else _ceremony_rows(connection, ceremony)
    if session.form == "table":
        session.show(record)
        if rows:
            click.echo()
            session.show_all(rows, _CEREMONY_COLUMNS)
    else:
        session.show({name.replace(" ", "_"): value for name, value in record.items()} | {"validators": rows})
    if active is None:
        say("there is no threshold key yet. Until there is one, ingest records with 'record ingest --one-time'")


def _holders(connection: Connection, key_epoch: int) -> dict[str, Any]:
    """Return the fields that say which validators hold a share of the key. There are none if no node can tell."""
    from p2pledger.client.share_counts import members_of, share_counts

    async def work(ledger: "LedgerClient") -> dict[str, Any]:
        found = await share_counts(ledger)
        return {
            name: sorted(members_of([node], ledger) for node in nodes)
            for one in (() if found is None else found.counts)
            if one.key_epoch == key_epoch
            for name, nodes in (
                ("with a share", one.holding),
                ("without a share", one.lacking),
                ("not answering", (*one.presumed, *one.away)),
            )
        }

    try:
        return connection.ask(connection.organisation().account, work)
    except Unavailable as error:
        say(f"warning: the key shares were not counted: {error}")
        return {}


def _describe_request(request: "CeremonyRequest") -> str:
    return f"a refresh of key {request.key_epoch}" if request.share_epoch else f"a new key {request.key_epoch}"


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
    active = connection.ask(connection.organisation().account, _newest_key)
    if active is not None and not new_key:
        raise InvalidInput(
            f"key epoch {active.key.key_epoch} is already active. Use --new-key to create an additional key, or "
            "'p2pledger chain threshold-key refresh' to get new shares of this one"
        )
    _request_ceremony(connection, 1 if active is None else active.key.key_epoch + 1, 0)


@threshold_key.command("refresh")
@with_connection
def refresh(connection: Connection) -> None:
    """Give all validators new shares of the newest key, and then delete the old shares.

    A validator that has lost a share requests a refresh by itself. Use this command if a share may have been copied.

    For a member's own keys, see 'keys rotate' and 'node new-consensus-key'.
    """
    active = connection.ask(connection.organisation().account, _newest_key)
    if active is None:
        raise InvalidInput("there is no threshold key yet; create one with 'p2pledger chain threshold-key create'")
    _request_ceremony(connection, active.key.key_epoch, active.key.share_epoch + 1)


def _request_ceremony(connection: Connection, key_epoch: int, share_epoch: int) -> None:
    from p2pledger.health.threshold_key.key_keeper import CeremonyRequest

    request = CeremonyRequest(key_epoch, share_epoch)
    _files(connection).wish(request)
    last = {"requested": _describe_request(request)} if connection.session.form == "table" else {"wished": True}
    connection.session.show({"key epoch": key_epoch, "share epoch": share_epoch, **last})
    say(
        "this home's node will start the key ceremony, now or when it next runs. 'p2pledger chain threshold-key "
        "status' shows the progress"
    )


async def _newest_key(ledger: "LedgerClient") -> "ActiveKey | None":
    """Return the newest key and sharing at the chain's tip. A node would ignore a request based on an older one."""
    from p2pledger.client.fresh import require_tip
    from p2pledger.health import state_keys
    from p2pledger.health.threshold_key.contracts import decode_active_key, decode_epoch

    await require_tip(ledger)
    epoch = decode_epoch(await ledger.current(state_keys.NEWEST_KEY))
    data = await ledger.current(state_keys.joint_key(epoch)) if epoch else None
    return None if data is None else decode_active_key(data)


def _proven_keys(connection: Connection) -> "ThresholdKeyStatus":
    """Fetch the state of the threshold keys, as proven by the last checkpoint.

    Before the first checkpoint, report that there is no key: activating a key always triggers a checkpoint.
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
    from p2pledger.node.storage.share_files import ShareFiles

    home = connection.home()
    return ShareFiles(home.layout.shares, home.founding.chain, home.node)
