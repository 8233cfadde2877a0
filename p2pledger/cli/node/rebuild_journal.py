"""`p2pledger node rebuild-journal`: let a restored validator vote again in a consortium of one or two."""

import click

from p2pledger.cli.common.output import CommandContext, say, with_session


@click.command("rebuild-journal")
@click.option(
    "--abandon-later-blocks",
    "should_abandon",
    is_flag=True,
    help=(
        "For the only validator of a chain: continue from the last block in this home. The consents, restrictions and "
        "log lines in later blocks are lost, and the key signs other blocks in their place."
    ),
)
@with_session
def rebuild_journal(session: CommandContext, should_abandon: bool) -> None:
    """Let a node that has lost its vote journal vote again, if the chain has only one or two validators.

    Such a chain stalls until then. Run 'start --accept-resign-risk' first, let the node catch up, and stop it. The
    command asks the other validator, which must have kept its own journal, what this node's key has signed. The node
    then continues in a view in which the key has signed nothing.

    \b
    Example:
      p2pledger node rebuild-journal --home /var/lib/p2pledger
    """
    from p2pledger.node.maintenance.vote_journal import abandon_later_blocks, rebuild_from_peer

    home = session.load_home()
    rebuilt = abandon_later_blocks(home) if should_abandon else rebuild_from_peer(home)
    session.show({"home": home.layout.root, "height": rebuilt.height, "view": rebuilt.view})
    if should_abandon:
        say(
            f"warning: the chain has lost everything after height {rebuilt.height}. Have your privacy officer repeat "
            "the restrictions, withdrawn consents and erasures since then, before you start the gateway"
        )
    say("The vote journal is rebuilt. Start the node, and the chain will continue.")
