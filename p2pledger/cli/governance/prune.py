"""`p2pledger chain prune`: draft the removal of operations and events from old blocks."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import make_draft
from p2pledger.cli.common.own_node import GIVE_UP_LINES, require_other_copies
from p2pledger.cli.common.values import DurationValue, Hex


@click.command()
@click.option("--horizon", required=True, type=click.IntRange(min=1), help="The last height to prune.")
@click.option(
    "--kind",
    "kinds",
    type=click.IntRange(0, 127),
    multiple=True,
    help="Prune only operations with this type number. Can be repeated.",
)
@click.option(
    "--subject", type=Hex(16), help="Prune only operations that name this patient, person, consent, batch or access."
)
@click.option(
    "--with", "members", metavar="NAME", multiple=True, help="A member that will sign the draft. Can be repeated."
)
@click.option(
    "--valid-for",
    "valid_ms",
    type=DurationValue(),
    default="12h",
    show_default=True,
    help="How long the draft stays valid; less than 24h.",
)
@click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")
@GIVE_UP_LINES
@with_connection
def prune(
    connection: Connection,
    horizon: int,
    kinds: tuple[int, ...],
    subject: bytes | None,
    members: tuple[str, ...],
    valid_ms: int,
    target: Path | None,
    give_up_lines: bool,
) -> None:
    """Draft the removal of operations and events from old blocks.

    A majority of the members must sign the draft with 'tx sign'. Without --kind and --subject, everything up to the
    chosen height (the horizon) is removed. Pruned blocks cannot be executed, so a node that is still below the horizon
    will download the state from its peers instead. Nor can they bring back lost log lines, so the command refuses
    while a validator lacks any.
    """
    from p2pledger.health.pruning import Prune
    from p2pledger.primitives.ids import Height

    if not give_up_lines:
        require_other_copies(connection, [])
    operation = Prune(Height(horizon), tuple(sorted(set(kinds))), subject)
    cosigners = [connection.member(name) for name in members]
    make_draft(connection, connection.organisation().account, operation, cosigners, target, valid_ms)
