"""Whose node is ready for the next rules, as one node sees it, and who has to sign their adoption (A1, A2)."""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.chain.genesis import Card
from p2pledger.engine.diagnosis import Seen
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import NodeId


@dataclass(frozen=True, slots=True)
class Readiness:
    """How far one member is."""

    member: str
    is_ready: bool
    missing: str
    """What to do there; empty: nothing."""


def readiness(seen: Seen, rules: int, has_begun: bool) -> Readiness:
    """For these rules, which hold already or do not yet."""
    return Readiness(seen.organisation, *_state(seen, rules, has_begun))


def _state(seen: Seen, rules: int, has_begun: bool) -> tuple[bool, str]:
    if not seen.is_linked:
        stays = f"; if it still runs release 0.1.0 it cannot follow rules {rules}" if has_begun else ""
        return False, f"no link to its node{stays}: start it, with this program"
    if seen.promised is None:
        return False, "its node runs release 0.1.0: install this program"
    if seen.promised < rules and not has_begun:
        return False, "stop its node, run 'p2pledger chain upgrade promise', start it"
    return True, ""


@dataclass(frozen=True, slots=True)
class Signers:
    """Of one transaction, beside the organisation that drafts it."""

    organisations: tuple[Card, ...]
    nodes: tuple[NodeId, ...]


def signers(cards: Sequence[Card], own: Card, ready: Sequence[Card], quorum: int) -> list[Signers]:
    """A majority of the organisations each time, and ready nodes, until there are enough.

    One transaction has room for all up to 13 members. Raises Unavailable where too few are ready, InvalidInput where
    the majority leaves no room for a node.
    """
    if len(ready) < quorum or own not in ready:
        raise Unavailable(
            f"only {len(ready)} of {quorum} needed nodes are ready, yours must be among them: "
            "see 'chain upgrade status'"
        )
    others = [card for card in ready if card != own]
    majority = tuple(others[: len(cards) // 2])
    room = limits.COSIGNERS_MAX - len(majority)
    if room < 1:
        raise InvalidInput(f"{len(cards)} members are too many for rules 1 to adopt others")
    nodes = [card.node for card in (own, *others)]
    nodes = nodes[: max(quorum, room)]
    return [Signers(majority, tuple(nodes[at : at + room])) for at in range(0, len(nodes), room)]
