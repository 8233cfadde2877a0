"""Find out, before a stopped validator's consensus key is erased, whether the consortium can adopt a new one.

The other validators must commit that change alone. If they cannot, no key can ever be adopted, and the chain is lost.
"""

from contextlib import closing, suppress

import trio

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.new_member import certificate_of
from p2pledger.chain.validators import quorum
from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.engine.messages import ConditionAnswer, ConditionRequest, parse_message
from p2pledger.execution import epoch_configs, keys, validator_set
from p2pledger.health.key_release import lost_shares
from p2pledger.health.threshold_key.share_reports import FROM_VERSION
from p2pledger.home.home import Home
from p2pledger.network.link import Connected, Frames
from p2pledger.network.peers import Peer, PeerLinks, whom_to_dial
from p2pledger.network.status_api import Report
from p2pledger.node.home.damage import require_sound_state
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.state.view import StateView

ANSWER_S = 15.0
_NOT_VOTING = frozenset({ProblemKind.NO_SEAT, ProblemKind.VOTES_MISSING, ProblemKind.SIGNER_AWAY})
_ANYWAY = "Nothing was changed; --anyway erases the key regardless"


def check_renewal(home: Home) -> None:
    """Raise InvalidInput or Unavailable if a new consensus key could not take this validator's place now.

    The node must be stopped. A home that is not a validator, or has never run, has nothing to lose.
    """
    if not home.state.is_dir():
        return
    require_sound_state(home)
    with closing(LmdbStateStore(home.state, home.founding.chain, home.map_size)) as store, store.snapshot() as state:
        if state.get(keys.CHARTER) is None:
            raise InvalidInput(f"protocol version 1 cannot change validators; upgrade the chain first. {_ANYWAY}")
        latest = epoch_configs.present(Height(2**63 - 1), state)
        if epoch_configs.validator_in_epoch(home.validator, latest) is None:
            return
        _check_rules(home, latest, state)
        peers = _peers(home, latest, state)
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


def _peers(home: Home, latest: NextEpochConfig, state: StateView) -> dict[NodeId, Peer]:
    """Return the other validators, at the addresses where the node would look for them."""
    cards, listed = home.founding.genesis.cards, home.peers()
    certificates = {card.node: card.certificate for card in cards}
    certificates |= {node: certificate_of(node, one) for node, one in validator_set.passes(state).items()}
    by_member = {card.organisation: listed[card.node] for card in cards if card.node in listed}
    peers = {}
    for seat in latest.validators:
        contact = home.address_book.of(seat.organisation)
        at = None if contact is None else contact.addresses.p2p
        published = None if at is None else (at.host, at.port)
        first = listed.get(seat.node) or by_member.get(seat.organisation) or published
        peers[seat.node] = Peer(certificates[seat.node], first, None if first == published else published)
    return peers


async def _voters(home: Home, peers: dict[NodeId, Peer], rules: int, enough: int) -> set[NodeId]:
    """Link to the peers in the stopped node's place, and return those whose reports show that they can vote."""
    dial = whom_to_dial(home.node, peers, is_reachable=False)
    links = PeerLinks(home.keys.node, home.card.certificate, home.founding.chain, peers, dial=dial)
    links.speak(rules)
    voters, answered = set[NodeId](), set[NodeId]()
    with trio.move_on_after(ANSWER_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(_serve, links, home)
            async for event in links.events:
                if isinstance(event, Connected):
                    links.send(event.node, encode(ConditionRequest(1)))
                elif isinstance(event, Frames) and (report := _report_in(event)) is not None:
                    answered.add(event.node)
                    if _NOT_VOTING.isdisjoint(one.kind for one in report.condition.troubles):
                        voters.add(event.node)
                if len(voters) >= enough or answered >= peers.keys() - {home.node}:
                    nursery.cancel_scope.cancel()
    return voters


async def _serve(links: PeerLinks, home: Home, task_status: trio.TaskStatus[int]) -> None:
    """Run the links. They listen on the node's port if it is free, because some peers may have to dial us."""
    try:
        await links.serve(*home.config.p2p_listen, task_status=task_status)
    except OSError:
        await links.serve("127.0.0.1", 0, task_status=task_status)


def _report_in(frames: Frames) -> Report | None:
    for body in frames.bodies:
        with suppress(InvalidInput):
            if isinstance(message := parse_message(body), ConditionAnswer):
                return decode(Report, message.data, limits.CLIENT_FRAME_BYTES_MAX)
    return None
