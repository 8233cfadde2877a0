"""`p2pledger node`: the group of commands that set up and maintain a node."""

import click

from p2pledger.cli.common.groups import CommandGroup, LazyCommands

_SUBCOMMANDS = {
    "archive": "node.archive:archive",
    "backup": "node.backup:backup",
    "compact": "node.compact:compact",
    "card": "node.init:card",
    "init": "node.init:init",
    "init-replacement": "node.init:init_replacement",
    "join": "node.init:join",
    "new-consensus-key": "node.init:new_consensus_key",
    "lines": "node.lines:lines",
    "init-observer": "node.observer:create_observer",
    "rebuild-journal": "node.rebuild_journal:rebuild_journal",
    "reload": "node.reload:reload",
    "resync": "node.resync:resync",
    "signer": "node.signer:signer",
    "sizes": "node.sizes:sizes",
    "snapshot": "node.snapshot:snapshot",
    "top": "node.top:top",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def node() -> None:
    """Set up and maintain a node. To run and check it, use 'p2pledger start', 'status' and 'doctor'."""
