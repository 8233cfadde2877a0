"""Find out, before a stopped validator's consensus key is erased, whether the consortium can adopt a new one.

The other validators must commit that change alone. If they cannot, no key can ever be adopted, and the chain is lost.
"""

from contextlib import closing

import trio

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.validators import quorum
from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.engine.messages import ConditionRequest
from p2pledger.execution import epoch_configs, keys
from p2pledger.health.key_release import lost_shares
from p2pledger.health.threshold_key.share_reports import FROM_VERSION
from p2pledger.home.home import Home
from p2pledger.home.paths import is_dir
from p2pledger.network.link import Connected, Frames
from p2pledger.network.peers import Peer
from p2pledger.node.home.damage import require_sound_state
from p2pledger.node.home.links import ANSWER_S, linked, peers_of, report_in
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.state.view import StateView

_NOT_VOTING = frozenset({ProblemKind.NO_SEAT, ProblemKind.VOTES_MISSING, ProblemKind.SIGNER_AWAY})
_ANYWAY = "Nothing was changed; --anyway erases the key regardless"


def check_renewal(home: Home) -> None:
    """Raise InvalidInput or Unavailable if a new consensus key could not take this validator's place now.

    The node must be stopped. A home that is not a validator, or has never run, has nothing to lose.
    """
    if not is_dir(home.state):
        return
    require_sound_state(home)
    with closing(LmdbStateStore(home.state, home.founding.chain, home.map_size)) as store, store.snapshot() as state:
        if state.get(keys.CHARTER) is None:
            raise InvalidInput(f"protocol version 1 cannot change validators; upgrade the chain first. {_ANYWAY}")
        latest = epoch_configs.present(Height(2**63 - 1), state)
        if epoch_configs.validator_in_epoch(home.validator, latest) is None:
            return
        _check_rules(home, latest, state)
        peers = peers_of(home, latest.validators, state)
    needed = quorum(len(latest.validators))
    voters = trio.run(_voters, home, peers, latest.rules, needed)
    if len(voters) < needed:
        raise Unavailable(
            f"only {len(voters)} other validators answer and can vote, and {needed} must adopt the new key. Try again "
            f"when the others run, and when any other member's new key has been adopted. {_ANYWAY}"
        )


def _check_rules(home: Home, latest: NextEpochConfig, state: StateView) -> None:
    others = [seat.id for seat in latest.validators if seat.id != home.validator]
    if len(others) < quorum(len(latest.validators)):
        raise InvalidInput(
            f"the chain would stop for good without this key's votes; admit another validator first. {_ANYWAY}"
        )
    if home.founding.application:
        return
    lost = lost_shares.lost_in(state, others)
    if lost.joint_keys and latest.rules < FROM_VERSION:
        raise InvalidInput(
            "the chain would not adopt a new key, because too few holders of the threshold key would stay. Wait for "
            f"any resharing to end; with fewer than four validators, adopt protocol version 4 first. {_ANYWAY}"
        )
    if lost.records:
        raise InvalidInput(
            f"the chain would not adopt a new key until the custodians have run 'record reseal' for "
            f"{sum(lost.records.values())} records with one-time secrets. {_ANYWAY}"
        )


async def _voters(home: Home, peers: dict[NodeId, Peer], rules: int, enough: int) -> set[NodeId]:
    """Link to the peers in the stopped node's place, and return those whose reports show that they can vote."""
    voters, answered = set[NodeId](), set[NodeId]()
    with trio.move_on_after(ANSWER_S):
        async with linked(home, peers, rules) as links:
            async for event in links.events:
                if isinstance(event, Connected):
                    links.send(event.node, encode(ConditionRequest(1)))
                elif isinstance(event, Frames) and (report := report_in(event)) is not None:
                    answered.add(event.node)
                    if _NOT_VOTING.isdisjoint(one.kind for one in report.condition.troubles):
                        voters.add(event.node)
                if len(voters) >= enough or answered >= peers.keys() - {home.node}:
                    break
    return voters
