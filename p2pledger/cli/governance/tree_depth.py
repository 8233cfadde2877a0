"""`p2pledger chain tree-depth`: show the depth of the state tree, and propose to raise it."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.governance.proposing import fetch_membership, propose
from p2pledger.cli.governance.vote_warnings import DEEPER_TREE_WARNING
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient

_SAMPLES = 15
"""The number of proofs from which the size of the state is estimated."""
_LEAF_KEYS_MAX = 64
"""A deeper tree is advised once a proof lists more keys than this, which makes it about 6 KB."""


@click.group("tree-depth", cls=CommandGroup)
def tree_depth() -> None:
    """Keep state proofs small as the state grows.

    A proof lists all keys in one leaf of the state tree, and each added level divides their number by eight. The
    initial depth of 6 is enough for about 17 million keys.
    """


@tree_depth.command("status")
@with_connection
def status(connection: Connection) -> None:
    """Show the tree's depth, the size of its proofs, and the progress of a change."""
    from p2pledger.state.tree_shape import BUCKETS, DEPTH_MAX, SHAPE_KEY, TreeShape

    async def work(ledger: "LedgerClient") -> tuple[TreeShape, int, int]:
        return TreeShape.from_bytes(await ledger.current(SHAPE_KEY)), *await _sample(ledger)

    shape, keys, proof_bytes = connection.ask(connection.organisation().account, work)
    change = f"to depth {shape.depth}, {100 * shape.done // BUCKETS}% done" if shape.is_changing else "none"
    connection.session.show(
        {"depth": shape.before, "change": change, "estimated keys": keys, "bytes per proof": proof_bytes}
    )
    if keys > _LEAF_KEYS_MAX * 8**shape.depth and shape.depth < DEPTH_MAX:
        say(f"proofs would be much smaller after 'p2pledger chain tree-depth propose {shape.depth + 1}'")


@tree_depth.command("propose")
@click.argument("depth", type=click.IntRange(7, 9))
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_connection
def propose_depth(connection: Connection, depth: int, yes: bool) -> None:
    """Propose to raise the tree's depth to DEPTH: 7, 8 or 9. Needs protocol version 3.

    Clients of releases 0.1.0 and 0.2.0 cannot check the proofs of a deeper tree, and the depth cannot be lowered again.
    After the vote and the notice period, each block deepens a small part of the tree while the chain keeps running.

    \b
    Example:
      p2pledger chain tree-depth propose 8
    """
    from msgspec.structs import replace

    from p2pledger.chain.genesis import EXTENDED_RULES_FIRST
    from p2pledger.client.plurals import counted
    from p2pledger.execution.proposals import ExtendedParametersChange
    from p2pledger.execution.tree_depth import step_for
    from p2pledger.state.tree_shape import BUCKETS

    present = fetch_membership(connection).present
    if present.rules < EXTENDED_RULES_FIRST:
        raise InvalidInput(
            f"a deeper state tree needs protocol version {EXTENDED_RULES_FIRST}, and this chain has {present.rules}; "
            "upgrade it with 'p2pledger chain upgrade propose'"
        )
    if depth <= (voted := present.parameters.extended.tree_depth):
        raise InvalidInput(f"the state tree's depth can only be raised, and it is already {voted}")
    keys, _ = connection.ask(connection.organisation().account, _sample)
    step = step_for(keys)
    say(f"the state has roughly {keys:,} keys, so the change will take {counted(1 - -BUCKETS // step, 'block')}")
    say(DEEPER_TREE_WARNING)
    if not yes:
        click.confirm(f"Propose depth {depth}?", abort=True, err=True)
    propose(
        connection,
        lambda found: ExtendedParametersChange(
            replace(found.present.parameters.extended, tree_depth=depth, tree_step=step)
        ),
    )


async def _sample(ledger: "LedgerClient") -> tuple[int, int]:
    """Return the rough number of keys in the state and the typical size of a proof, from proofs of absent keys."""
    from statistics import median_high

    from p2pledger.primitives.codec import encode
    from p2pledger.state.tree import estimate_keys
    from p2pledger.state.tree_shape import SHAPE_KEY

    proofs = [(await ledger.proven(SHAPE_KEY + bytes([number]))).proof for number in range(_SAMPLES)]
    keys = median_high(map(estimate_keys, proofs))
    return round(keys, 2 - len(str(keys))), median_high(len(encode(proof)) for proof in proofs)
