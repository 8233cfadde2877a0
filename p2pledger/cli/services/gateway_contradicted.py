"""Show the accesses that `p2pledger gateway contradicted` lists, and remove those that have been reviewed."""

from collections.abc import Sequence
from typing import Any

from p2pledger.chain.transaction import parse
from p2pledger.cli.common.output import CommandContext, say
from p2pledger.client.plurals import counted
from p2pledger.client.times import instant
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.contradictions import Contradiction
from p2pledger.gateway.stores import Stores
from p2pledger.home.paths import glob
from p2pledger.primitives.errors import InvalidInput


def list_or_remove(session: CommandContext, gateway: Stores, reviewed: Sequence[str]) -> None:
    """Print all contradictions, or print and remove the reviewed ones. Raise InvalidInput or StoreError."""
    if any(glob(gateway.main.location.file.parent, "journal*/contradicted/*.*")):
        say("warning: the files in journal*/contradicted are not listed. The gateway imports them when it starts.")
    stores = [store for store in (gateway.main, gateway.spool) if store is not None and store.location.exists()]
    found = {one.access_id.hex(): one for store in stores for one in contradictions.load_all(store)}
    if unknown := [name for name in reviewed if name.lower() not in found]:
        raise InvalidInput(f"{', '.join(unknown)}: no such access waits for a review, so nothing was removed")
    chosen = [found[name] for name in dict.fromkeys(map(str.lower, reviewed))] if reviewed else [*found.values()]
    session.show_all([_row(one) for one in chosen], ["access", "patient", "shown", "reason"])
    if reviewed:
        for store in stores:
            with store.transaction() as rows:
                contradictions.remove(rows, [one.access_id for one in chosen])
        say(f"{counted(len(chosen), 'access was', 'accesses were')} removed; {len(found) - len(chosen)} left")


def _row(one: Contradiction) -> dict[str, Any]:
    reason = "answered during an outage, and then denied or never decided; a restriction may be newer than the answer"
    if one.revoked_ms is not None:
        reason = f"answered under a lease after the revocation at {instant(one.revoked_ms)}"
    return {
        "access": one.access_id.hex(),
        "patient": None if one.pid is None else one.pid.hex(),
        "shown": instant(one.shown_ms),
        "reason": reason,
        "reader": None if one.transaction is None else parse(one.transaction).body.sender.hex(),
        "transaction": None if one.transaction is None else one.transaction.hex(),
    }
