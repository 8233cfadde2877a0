"""`p2pledger chain upgrade`: how far the members are on the way to the next rules."""

import os
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Span
from p2pledger.cli.governance.proposals import propose
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.drafts import Draft
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.engine.diagnosis import Seen
    from p2pledger.network.status_api import StatusReply
    from p2pledger.node.home.home import Home
    from p2pledger.primitives.crypto import SigningKey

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
        say(
            f"{ready} of {found.n} nodes are ready for rules {rules}. "
            "Next: one member runs 'p2pledger chain upgrade adopt'"
        )


@upgrade.command("promise")
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_connection
def promise(connection: Connection, yes: bool) -> None:
    """Make this home's stopped node ready. Programs of release 0.1.0 can never run it again."""
    from p2pledger.node.home.home import Home
    from p2pledger.node.home.stores import promise as promise_in

    number = _required(connection)
    home = Home.load(connection.session.home, os.environ)
    if not yes:
        click.confirm("Release 0.1.0 can then never run this node again. Go on?", abort=True, err=True)
    promise_in(home)
    say(f"ready for rules {number}. Start the node: p2pledger start --home {home.layout.root}")


@upgrade.command("adopt")
@click.option("--valid-for", "valid_ms", type=Span(), default="23h", show_default=True, help="Below 24h.")
@click.option("--to", "target", type=FILE, help="Write the draft here. [default: stdout]")
@with_connection
def adopt(connection: Connection, valid_ms: int, target: Path | None) -> None:
    """Draft the adoption of the next rules. The others sign with 'tx sign', also for their nodes.

    A majority of the members and the nodes of a quorum must sign. Beyond 13 members that takes several drafts, and all
    are submitted.
    """
    from p2pledger.cli.governance.tx import make_draft, rooms
    from p2pledger.client.upgrade import readiness, signers
    from p2pledger.health.upgrade import marker
    from p2pledger.primitives.limits import PRUNE_DISTANCE_HEIGHTS

    number, home = _required(connection), connection.home()
    _require_promise(home)  # here, and not by the word of the node that is asked
    found, seen = look(connection)
    if found.epoch:
        raise InvalidInput(f"the chain has rules {number} already")
    if found.height <= PRUNE_DISTANCE_HEIGHTS:
        raise Unavailable(f"rules can be adopted from height {PRUNE_DISTANCE_HEIGHTS + 1} on; this is {found.height}")
    cards = connection.founding().genesis.cards
    own = next(card for card in cards if card.node == home.node)
    are_ready = {one.node for one in seen if readiness(one, number, has_begun=False).is_ready}
    parts = signers(cards, own, [card for card in cards if card.node in are_ready], found.q)
    if target is None and len(parts) > 1:
        raise InvalidInput(f"{len(parts)} drafts are needed: say with --to where they go")
    account, operation = connection.organisation().account, marker(connection.founding().chain, number)
    for at, (part, room) in enumerate(zip(parts, rooms(len(parts)), strict=True), start=1):
        file = target if target is None or at == 1 else target.with_name(f"{target.name}.{at}")
        also = [home.keys.node] if home.node in part.nodes else []
        make_draft(connection, account, operation, [*part.organisations, *part.nodes], file, valid_ms, also, room)


@upgrade.command("propose")
@with_connection
def propose_upgrade(connection: Connection) -> None:
    """Propose the next rules. Nodes whose program does not know them are not ready."""
    from p2pledger.execution.proposals import RulesChange

    propose(connection, lambda found: RulesChange(found.present.rules + 1))


def _required(connection: Connection) -> int:
    """The next rules; raises Unavailable where there are none."""
    number = next_rules(connection)
    if number is None:
        raise Unavailable(NOTHING_NEWER)
    return number


def keys_for(connection: Connection, draft: "Draft") -> "list[SigningKey]":
    """Those with which this wallet or home signs a draft; raises ConfigError for a node that is not ready."""
    from p2pledger.primitives.ids import AccountKey

    account = connection.signer_of(draft.signers)
    home = None if connection.wallet_file is not None else connection.home()
    if home is None or AccountKey(home.node) not in draft.signers:
        return [account]
    _check_node_may_sign(connection, draft)
    return [*([account] if account.public in draft.signers else []), home.keys.node]


def _check_node_may_sign(connection: Connection, draft: "Draft") -> None:
    """A2: its signature says that no program of 0.1.0 will vote for it again."""
    from p2pledger.health.upgrade import marker

    if draft.operations != (marker(draft.body.chain, _required(connection)),):
        raise InvalidInput("a node signs nothing but the adoption of rules")
    _require_promise(connection.home())


def _require_promise(home: "Home") -> None:
    from p2pledger.node.home.stores import has_promised

    if not has_promised(home):
        raise ConfigError("this node is not ready: stop it, run 'p2pledger chain upgrade promise', and start it")


def next_rules(connection: Connection) -> int | None:
    """Those that a chain of older rules can adopt with this program."""
    from p2pledger.chain.block import PROTOCOL_VERSION

    founded = connection.founding().genesis.version
    return founded + 1 if founded == 1 < PROTOCOL_VERSION else None


def look(connection: Connection) -> "tuple[StatusReply, tuple[Seen, ...]]":
    """How a node sees itself and the others; raises Unavailable where it is of 0.1.0."""

    async def work(ledger: "LedgerClient") -> "tuple[StatusReply, tuple[Seen, ...]]":
        found = await ledger.status()
        asked = next((node for node in ledger.nodes if node.key == found.node), ledger.nodes[0])
        condition = await ledger.condition(asked)
        if condition is None:
            raise Unavailable("the node that was asked runs release 0.1.0: install this program there first")
        return found, condition.validators

    return connection.ask(connection.anybody(), work)
