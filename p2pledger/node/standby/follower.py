"""Let a standby node follow the chain as an observer, so that it is up to date when it takes over (P25).

The standby's observer key is derived from the node key. The node key also signs an admission pass for that observer
key, which every node accepts, so no other member has to list the standby in its settings.
"""

from dataclasses import dataclass, replace

import msgspec
import trio

from p2pledger.engine.observers import ObserverPass, issue_pass
from p2pledger.home.config import SignerSection
from p2pledger.home.home import Home, NodeKeys
from p2pledger.network.certificates import make_certificate
from p2pledger.node.signer.connection import open_signer
from p2pledger.node.signer.wire import AwaitTurn, TurnFree
from p2pledger.primitives.crypto import Domain, SigningKey, tagged_hash
from p2pledger.primitives.errors import PeerFault, Rejected, Superseded, Unavailable
from p2pledger.primitives.ids import NodeId, ValidatorId

RETRY_S = 0.2


def role_of(home: Home) -> Home:
    """Return a `Home` adapted to the node's current role: a standby runs as an observer while another copy
    is active.
    """
    if not (home.config.signer.at and home.config.observers.sources):
        return home
    return _as_member(home) if trio.run(_is_free, home) else _as_observer(home)


def _as_member(home: Home) -> Home:
    observers = msgspec.structs.replace(home.config.observers, sources={})
    return replace(home, config=msgspec.structs.replace(home.config, observers=observers), spared=home)


def _as_observer(home: Home) -> Home:
    key = SigningKey(tagged_hash(Domain.SPARE, home.keys.node.seed))
    node, certificate = NodeId(key.public), make_certificate(key)
    card = msgspec.structs.replace(home.card, node=node, validator=ValidatorId(node), certificate=certificate)
    config = msgspec.structs.replace(home.config, signer=SignerSection())
    return replace(home, keys=NodeKeys(key, key), card=card, config=config, spared=home)


def own_pass(home: Home, observer: NodeId, now_ms: int) -> ObserverPass:
    """Return a signed admission pass that lets this member's standby node connect to other nodes as an observer."""
    return issue_pass(home.founding.chain, home.keys.node, observer, now_ms)


async def _await_turn(home: Home) -> None:
    at = home.config.signer_at
    assert at is not None
    async with open_signer(at.host, at.port, home.keys.node, home.founding.chain) as signer:
        await signer.ask(AwaitTurn(1), TurnFree)


async def _is_free(home: Home) -> bool:
    try:
        await _await_turn(home)
    except Unavailable, PeerFault, Rejected:
        return False
    return True


@dataclass
class StandbyTask:
    """The task of a standby node that waits for its turn to become active."""

    home: Home
    failure: str = ""
    """Why the signer does not answer; empty while it does."""

    async def wait(self) -> None:
        """Raise Superseded as soon as no copy of the node is active, so that this standby restarts as the
        active copy.
        """
        while True:
            try:
                await _await_turn(self.home)
            except Rejected:
                self.failure = ""
            except (Unavailable, PeerFault) as error:
                self.failure = str(error)
            else:
                raise Superseded("no copy of this node is active, so this one takes over")
            await trio.sleep(RETRY_S)
