"""`p2pledger upgrade`: how far the members are on the way to the next rules."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import CommandGroup, say

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.engine.diagnosis import Seen
    from p2pledger.network.status_api import StatusReply

NOTHING_NEWER = "this program has no newer rules to adopt yet"


@click.group(cls=CommandGroup)
def upgrade() -> None:
    """Show how far the members are on the way to the next rules."""


@upgrade.command("status")
@with_connection
def status(connection: Connection) -> None:
    """Show whose node is ready for the next rules, what is missing, and the next step."""
    from dataclasses import asdict

    from p2pledger.client.upgrade import readiness

    rules = next_rules(connection)
    if rules is None:
        say(NOTHING_NEWER)
        return
    found, seen = look(connection)
    has_begun = found.epoch > 0
    members = [readiness(one, rules, has_begun) for one in seen]
    ready = sum(one.is_ready for one in members)
    session = connection.session
    if session.form == "table":
        session.show_all([asdict(one) for one in members], ["member", "is_ready", "missing"])
    else:
        rows = [asdict(one) for one in members]
        session.show({"rules": rules, "has_begun": has_begun, "ready": ready, "needed": found.q, "members": rows})
    if has_begun:
        say(f"the chain has rules {rules}; {ready} of {found.n} nodes follow")
    elif ready < found.q:
        say(f"{ready} of {found.n} nodes are ready for rules {rules}; {found.q} are needed, better all")
    else:
        say(f"{ready} of {found.n} nodes are ready for rules {rules}. Next: one member runs 'p2pledger rules adopt'")


def next_rules(connection: Connection) -> int | None:
    """Those that a chain of older rules can adopt with this program."""
    from p2pledger.chain.block import PROTOCOL_VERSION

    founded = connection.founding().genesis.version
    return founded + 1 if founded == 1 < PROTOCOL_VERSION else None


def look(connection: Connection) -> "tuple[StatusReply, tuple[Seen, ...]]":
    """How a node sees itself and the others; raises Unavailable where it is of 0.1.0."""
    from p2pledger.primitives.errors import Unavailable

    async def work(ledger: "LedgerClient") -> "tuple[StatusReply, tuple[Seen, ...]]":
        found = await ledger.status()
        asked = next((node for node in ledger.nodes if node.key == found.node), ledger.nodes[0])
        condition = await ledger.condition(asked)
        if condition is None:
            raise Unavailable("the node that was asked runs release 0.1.0: install this program there first")
        return found, condition.validators

    return connection.ask(connection.anybody(), work)
