"""`p2pledger chain prune`: a draft by which the members take operations and events out of old blocks."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.values import Hex, Span


@click.command()
@click.option("--horizon", required=True, type=click.IntRange(min=1), help="The last height to prune.")
@click.option("--kind", "kinds", type=click.IntRange(0, 127), multiple=True, help="Number of an operation; repeat.")
@click.option("--subject", type=Hex(16), help="Only operations that name this pid, did, consent, batch or access.")
@click.option("--with", "members", metavar="NAME", multiple=True, help="A member that will sign; repeat.")
@click.option("--valid-for", "valid_ms", type=Span(), default="12h", show_default=True, help="Below 24h.")
@click.option("--to", "target", type=FILE, help="Write the draft here. [default: stdout]")
@with_connection
def prune(
    connection: Connection,
    horizon: int,
    kinds: tuple[int, ...],
    subject: bytes | None,
    members: tuple[str, ...],
    valid_ms: int,
    target: Path | None,
) -> None:
    """Draft the removal of operations and events from old blocks. A majority must sign it with 'tx sign'.

    Without --kind and --subject, everything up to the horizon goes. Nodes below it will take the state from others,
    because pruned blocks cannot be executed.
    """
    from p2pledger.cli.governance.tx import make_draft
    from p2pledger.health.pruning import Prune
    from p2pledger.primitives.ids import Height

    operation = Prune(Height(horizon), tuple(sorted(set(kinds))), subject)
    cosigners = [connection.member(name) for name in members]
    make_draft(connection, connection.organisation().account, operation, cosigners, target, valid_ms)
