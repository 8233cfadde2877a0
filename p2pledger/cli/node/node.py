"""`p2pledger node`: the group of commands that set up and maintain a node."""

import click

from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.node.archive import archive
from p2pledger.cli.node.backup import backup
from p2pledger.cli.node.compact import compact
from p2pledger.cli.node.init import card, init, init_replacement, join, new_consensus_key
from p2pledger.cli.node.lines import lines
from p2pledger.cli.node.observer import create_observer
from p2pledger.cli.node.reload import reload
from p2pledger.cli.node.resync import resync
from p2pledger.cli.node.signer import signer
from p2pledger.cli.node.sizes import sizes
from p2pledger.cli.node.snapshot import snapshot
from p2pledger.cli.node.top import top

_SETUP = (init, create_observer, init_replacement, card, join, new_consensus_key)
_MAINTENANCE = (reload, top, sizes, backup, compact, resync, snapshot, archive, lines, signer)


@click.group(cls=CommandGroup, commands=[*_SETUP, *_MAINTENANCE])
def node() -> None:
    """Set up and maintain a node. To run and check it, use 'p2pledger start', 'status' and 'doctor'."""
