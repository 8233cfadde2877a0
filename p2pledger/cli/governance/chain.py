"""`p2pledger chain`: the group of commands that concern the chain as a whole."""

import click

from p2pledger.cli.common.groups import CommandGroup, LazyCommands

_SUBCOMMANDS = {
    "block": "governance.block:block",
    "recover": "governance.chain_recovery:recover",
    "paper-consents": "governance.paper_consents:paper_consents",
    "prune": "governance.prune:prune",
    "threshold-key": "governance.threshold_key:threshold_key",
    "tree-depth": "governance.tree_depth:tree_depth",
    "upgrade": "governance.upgrade:upgrade",
    "usage": "governance.usage:usage",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def chain() -> None:
    """Inspect, upgrade, prune and recover the chain, and manage its threshold key."""
