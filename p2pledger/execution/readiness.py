"""Decide when a node should automatically report that it is ready for a proposed change."""

from collections.abc import Iterator

from p2pledger.execution import proposals
from p2pledger.execution.contract import Application, Call
from p2pledger.execution.governance import Ready
from p2pledger.execution.proposals import RulesChange
from p2pledger.primitives.errors import Refused
from p2pledger.state.view import StateView


def owed(application: Application, call: Call, state: StateView, rules_known: int) -> Iterator[Ready]:
    """Yield a `Ready` operation for each proposal for which the node in `call` can report ready now.

    Skip upgrades to a protocol version that this release does not support.
    """
    numbers = [
        proposal.number
        for proposal in proposals.open_proposals(state)
        if not (isinstance(proposal.change, RulesChange) and proposal.change.rules > rules_known)
    ]
    if hasattr(application, "own_proposals"):  # An application need not inherit from `Application`.
        numbers += application.own_proposals(state)
    for number in numbers:
        word = Ready(number)
        try:
            application.execute(word, call, state)
        except Refused:
            continue
        yield word
