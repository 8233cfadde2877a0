"""`p2pledger chain`: the group of commands that concern the chain as a whole."""

import click

from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.governance.block import block
from p2pledger.cli.governance.chain_recovery import recover
from p2pledger.cli.governance.paper_consents import paper_consents
from p2pledger.cli.governance.prune import prune
from p2pledger.cli.governance.threshold_key import threshold_key
from p2pledger.cli.governance.tree_depth import tree_depth
from p2pledger.cli.governance.upgrade import upgrade
from p2pledger.cli.governance.usage import usage


@click.group(
    cls=CommandGroup, commands=[block, usage, upgrade, threshold_key, paper_consents, tree_depth, prune, recover]
)
def chain() -> None:
    """Inspect, upgrade, prune and recover the chain, and manage its threshold key."""
