"""Work out which nodes are ready for the next protocol version, and who must sign its adoption
(docs/reference/versions.md, A1, A2).
"""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.chain.genesis import Card
from p2pledger.engine.diagnosis import ValidatorHealth
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import NodeId


@dataclass(frozen=True, slots=True)
class Readiness:
    """One member's readiness for a protocol version."""

    member: str
    is_ready: bool
    missing: str
    """What the member still has to do to be ready for the protocol version. Empty if the member is ready."""


def readiness(seen: ValidatorHealth, rules: int, has_begun: bool) -> Readiness:
    """Return a member's readiness for protocol version `rules`. `has_begun` says whether it is already in force."""
    return Readiness(seen.organisation, *_state(seen, rules, has_begun))


def _state(seen: ValidatorHealth, rules: int, has_begun: bool) -> tuple[bool, str]:
    if not seen.is_linked:
        stays = f"; release 0.1.0 cannot follow protocol version {rules}" if has_begun else ""
        return False, f"its node is not connected{stays}: start it with this release"
    if seen.promised is None:
        return False, "its node runs release 0.1.0: install this release"
    if seen.promised < rules and not has_begun:
        return False, "stop its node, run 'p2pledger chain upgrade promise', and start it again"
    return True, ""


@dataclass(frozen=True, slots=True)
class Signers:
    """The cosigners of one transaction that adopts a protocol version, besides the organisation that drafts it."""

    organisations: tuple[Card, ...]
    nodes: tuple[NodeId, ...]


def signers(cards: Sequence[Card], own: Card, ready: Sequence[Card], quorum: int) -> list[Signers]:
    """Return the cosigners of each adoption transaction: a majority of the organisations, plus some ready nodes.

    Together the transactions cover a quorum of nodes. With up to 13 members, one transaction is enough. Raises
    Unavailable if too few nodes are ready, and InvalidInput if the majority leaves no room for a node's signature.
    """
    if len(ready) < quorum or own not in ready:
        raise Unavailable(
            f"only {len(ready)} of {quorum} needed nodes are ready for the upgrade, and yours must be among them: "
            "see 'chain upgrade status'"
        )
    others = [card for card in ready if card != own]
    majority = tuple(others[: len(cards) // 2])
    room = limits.COSIGNERS_MAX - len(majority)
    if room < 1:
        raise InvalidInput(f"{len(cards)} members are too many to sign an upgrade from protocol version 1")
    nodes = [card.node for card in (own, *others)]
    nodes = nodes[: max(quorum, room)]
    return [Signers(majority, tuple(nodes[at : at + room])) for at in range(0, len(nodes), room)]
