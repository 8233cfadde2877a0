"""Warn those who propose or vote for a change that programs of earlier releases will stop working.

docs/reference/versions.md lists what each change stops.
"""

from typing import TYPE_CHECKING

from p2pledger.cli.common.output import say

if TYPE_CHECKING:
    from p2pledger.chain.epoch_config import NextEpochConfig
    from p2pledger.chain.genesis import VerifiedGenesis
    from p2pledger.execution.proposals import Change

DEEPER_TREE_WARNING = (
    "warning: clients of releases 0.1.0 and 0.2.0 cannot check the proofs of a deeper state tree, and the depth cannot "
    "be lowered again. Upgrade all wallets, gateways, portals and other programs before the change takes effect"
)
_THIRD_VERSION = (
    "warning: under protocol version 3, programs of release 0.2.0 cannot audit expired accesses, or read the log of a "
    "patient with a paper consent. The upgrade guide lists what else needs release 0.3.0 or later"
)
_NEW_PARAMETERS = (
    "warning: programs of release 0.2.0 cannot read the parameters of protocol version 3. Their 'members' and "
    "'proposals' commands stop while this proposal is open, and for good once it is adopted. After the next change of "
    "validators they can verify nothing, so upgrade them"
)
_NEW_VALIDATORS = (
    "warning: this chain has set parameters of protocol version 3, so programs of release 0.2.0 cannot follow a change "
    "of validators. Upgrade all wallets, gateways, portals and other programs before the change takes effect"
)
_POLICY = (
    "warning: where a policy or template applies, gateways and vault services of release 0.2.0 no longer serve the "
    "patient, because they would ignore it. Upgrade them before it takes effect"
)


def deepens_tree(present: "NextEpochConfig", change: "Change") -> bool:
    """Return whether a change raises the depth of the state tree."""
    from p2pledger.execution.proposals import ExtendedParametersChange

    depth = present.parameters.extended.tree_depth
    return isinstance(change, ExtendedParametersChange) and change.parameters.tree_depth > depth


def warn_of_change(founding: "VerifiedGenesis", present: "NextEpochConfig", change: "Change") -> None:
    """Say what a change of the epoch configuration stops, apart from `DEEPER_TREE_WARNING`."""
    from p2pledger.chain.genesis import EXTENDED_RULES_FIRST, ExtendedParameters
    from p2pledger.execution.proposals import ExtendedParametersChange, RulesChange, SeatsChange

    if not _admits_second_release(founding) or deepens_tree(present, change):
        return
    is_extended = isinstance(present.parameters, ExtendedParameters)
    if change == RulesChange(EXTENDED_RULES_FIRST):
        say(_THIRD_VERSION)
    elif isinstance(change, ExtendedParametersChange) and not is_extended:
        say(_NEW_PARAMETERS)
    elif isinstance(change, SeatsChange) and is_extended:
        say(_NEW_VALIDATORS)


def warn_of_deployment(founding: "VerifiedGenesis", use: str) -> None:
    """Say what the deployment of a policy or template stops."""
    if use != "contract" and _admits_second_release(founding):
        say(_POLICY)


def _admits_second_release(founding: "VerifiedGenesis") -> bool:
    return founding.genesis.version <= 2
