"""`p2pledger chain upgrade`: move the chain to the next protocol version.

A chain with version 1 has no proposals, so it upgrades with `promise` and `adopt` (A1, A2). Later upgrades use
`propose`.
"""

import os
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import draft_nonce_offsets, make_draft
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import DurationValue
from p2pledger.cli.governance.proposing import fetch_membership, propose
from p2pledger.cli.governance.upgrade_signing import (
    next_rules,
    require_next_version,
    require_promise,
)
from p2pledger.moved import names_of
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.engine.diagnosis import ValidatorHealth
    from p2pledger.network.status_api import StatusReply

NOTHING_NEWER = "this program has no newer protocol version for the chain to adopt"


@click.group(cls=CommandGroup)
def upgrade() -> None:
    """Move the chain to the next protocol version.

    From version 1 (release 0.1.0): every member stops its node, runs 'promise' and starts the node again. When 'status'
    shows that enough nodes are ready, one member runs 'adopt'.

    From version 2 onwards: one member runs 'propose', and the others vote with 'proposal agree'.
    """


@upgrade.command("status")
@with_connection
def status(connection: Connection) -> None:
    """Show what the chain's next protocol version waits for.

    \b
    Example:
      p2pledger chain upgrade status
    """
    from dataclasses import asdict

    from p2pledger.client.upgrade import readiness

    rules = next_rules(connection)
    if rules is None:
        say(_next_step(connection))
        return
    found, seen = fetch_validator_status(connection)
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
        say(f"the chain has adopted protocol version {rules}; {ready} of {found.n} nodes follow it")
        say(_next_step(connection))
    elif ready < found.q:
        say(
            f"{ready} of {found.n} nodes are ready for protocol version {rules}; at least {found.q} are needed, and "
            "preferably all"
        )
    else:
        say(
            f"{ready} of {found.n} nodes are ready for protocol version {rules}. Next: one member runs 'p2pledger "
            "chain upgrade adopt'"
        )


def _next_step(connection: Connection) -> str:
    """Say what an upgrade by proposal waits for. Only a member can see the proposals."""
    from p2pledger.chain.block import PROTOCOL_VERSION
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.proposal_rows import open_proposals
    from p2pledger.execution.proposals import RulesChange

    async def work(ledger: "LedgerClient") -> int:
        await ledger.update_epochs()
        return ledger.epochs.charters.newest.rules

    present = connection.ask(connection.anybody(), work)
    if present >= PROTOCOL_VERSION:
        return NOTHING_NEWER
    has = f"the chain has protocol version {present}"
    try:
        found = fetch_membership(connection)
    except ConfigError, InvalidInput:
        return f"{has}, and its members can adopt version {present + 1}; they see how far that is in 'proposal list'"
    if found.following is not None and found.following.rules > present:
        return f"{has}; version {found.following.rules} begins at height {found.following.first}"
    upgrades = {one.number for one in found.open if isinstance(one.change, RulesChange)}
    for row in (one for one in open_proposals(found, now_ms()) if one["number"] in upgrades):
        return f"{has}; proposal {row['number']} for version {present + 1} waits for {row['waits for']}"
    return f"{has}. To adopt version {present + 1}, one member runs 'p2pledger chain upgrade propose'"


@upgrade.command("promise")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_connection
def promise(connection: Connection, yes: bool) -> None:
    """Mark this node as ready to leave protocol version 1.

    Stop the node first. Afterwards, release 0.1.0 can never run this node again.
    """
    from p2pledger.home.home import Home
    from p2pledger.node.home.stores import promise as promise_in

    number = require_next_version(connection)
    home = Home.load(connection.session.home, os.environ)
    if not yes:
        click.confirm("Release 0.1.0 will never be able to run this node again. Continue?", abort=True, err=True)
    promise_in(home)
    say(f"ready for protocol version {number}. Start the node: p2pledger start --home {home.layout.root}")


@upgrade.command("adopt")
@click.option(
    "--valid-for",
    "valid_ms",
    type=DurationValue(),
    default="23h",
    show_default=True,
    help="How long the draft stays valid; less than 24h.",
)
@click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")
@with_connection
def adopt(connection: Connection, valid_ms: int, target: Path | None) -> None:
    """Draft the upgrade from protocol version 1 to version 2.

    A majority of the members and a quorum of the nodes must sign. 'tx sign' signs for both a member and its node. With
    more than 13 members this takes several drafts, and all of them must be submitted.
    """
    from p2pledger.client.upgrade import readiness, signers
    from p2pledger.health.upgrade import marker
    from p2pledger.primitives.limits import PRUNE_DISTANCE_HEIGHTS

    number, home = require_next_version(connection), connection.home()
    require_promise(home)  # Check our own home rather than trusting the node's reply.
    found, seen = fetch_validator_status(connection)
    if found.epoch:
        raise InvalidInput(f"the chain has already adopted protocol version {number}")
    if found.height <= PRUNE_DISTANCE_HEIGHTS:
        raise Unavailable(
            f"a new protocol version can be adopted only from height {PRUNE_DISTANCE_HEIGHTS + 1} on, and the chain "
            f"is at height {found.height}. Try again later"
        )
    cards = connection.founding().genesis.cards
    own = next(card for card in cards if card.node == home.node)
    are_ready = {one.node for one in seen if readiness(one, number, has_begun=False).is_ready}
    parts = signers(cards, own, [card for card in cards if card.node in are_ready], found.q)
    if target is None and len(parts) > 1:
        raise InvalidInput(f"{len(parts)} drafts are needed, so they cannot go to stdout. Use --to FILE")
    account, operation = connection.organisation().account, marker(connection.founding().chain, number)
    for at, (part, room) in enumerate(zip(parts, draft_nonce_offsets(len(parts)), strict=True), start=1):
        file = target if target is None or at == 1 else target.with_name(f"{target.name}.{at}")
        also = [home.keys.node] if home.node in part.nodes else []
        make_draft(connection, account, operation, [*part.organisations, *part.nodes], file, valid_ms, also, room)


@upgrade.command("propose")
@with_connection
def propose_upgrade(connection: Connection) -> None:
    """Propose the next protocol version, on a chain that has version 2 or later.

    A node counts as ready only if its program supports the new version.
    """
    from p2pledger.execution.proposals import RulesChange

    propose(connection, lambda found: RulesChange(found.present.rules + 1))


def fetch_validator_status(connection: Connection) -> "tuple[StatusReply, tuple[ValidatorHealth, ...]]":
    """Fetch a node's status and its view of the validators. Raise Unavailable if it runs release 0.1.0."""

    async def work(ledger: "LedgerClient") -> "tuple[StatusReply, tuple[ValidatorHealth, ...]]":
        found = await ledger.status()
        asked = next((node for node in ledger.nodes if node.key == found.node), ledger.nodes[0])
        condition = await ledger.condition(asked)
        if condition is None:
            raise Unavailable("the node that replied runs release 0.1.0. Upgrade the program on that node first")
        return found, condition.validators

    return connection.ask(connection.anybody(), work)


__getattr__ = names_of(__name__)
