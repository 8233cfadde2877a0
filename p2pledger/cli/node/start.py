"""`p2pledger start`: run this member's node until it is told to stop."""

import click

from p2pledger.cli.common.output import CommandContext, with_session
from p2pledger.moved import names_of


@click.command()
@click.option(
    "--accept-resign-risk",
    is_flag=True,
    help=(
        "Start even though this node's vote journal was lost. The node may then sign conflicting votes, so first "
        "read what the manual says about a lost vote journal."
    ),
)
@with_session
def start(session: CommandContext, accept_resign_risk: bool) -> None:
    """Run this home's node in the foreground.

    SIGTERM stops it cleanly, SIGHUP reloads its settings, and SIGUSR1 prints its running tasks.

    \b
    Example:
      p2pledger start --home /var/lib/p2pledger
    """
    from p2pledger.node.main_loop import run_node

    run_node(session.home, accept_resign_risk)


__getattr__ = names_of(__name__)
