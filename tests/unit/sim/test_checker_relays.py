"""The checker and a real router must agree on which relays a node opens (P23)."""

import msgpack
import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.consensus.messages import Prepare
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import Agreement, BatchAnnounce, Inquiry, InquiryAnswer, parse_message
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash, Epoch, Height, View
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.checker import EVIDENCE_GRACE_MS
from tests.unit.sim.histories import History

LIAR, HONEST, RECEIVER, CARRIER, OUTSIDER = range(5)
RELAY_TAG = 14
HARMLESS = encode(BatchAnnounce(()))


class Receiver:
    """Gives the same frames to the checker and to a router."""

    def __init__(self):
        self.history = History(LIAR)
        self.keys = [*self.history.node_keys, SigningKey(bytes([7]) * 32)]
        self.ids = [key.public for key in self.keys]
        self.restart()

    def restart(self):
        self.history.observer.crashed(RECEIVER)
        self.history.starts(RECEIVER)
        self.router = Router(self.history.founding.chain, self.keys[RECEIVER], self.ids[:OUTSIDER], 0)

    def relay(self, body=HARMLESS, origin=LIAR, to=None, serial=1, signer=None, cut=0):
        fields = (self.ids[origin], self.ids[to] if isinstance(to, int) else to, serial, body)
        key = self.keys[origin if signer is None else signer]
        signature = key.sign(signed_bytes(Domain.RELAY, self.history.founding.chain, encode(fields)))
        return encode((RELAY_TAG, *fields, signature[cut:]))

    def opens(self, source, frame):
        self.history.receives(source, RECEIVER, frame)
        try:
            return self.router.on_relay(self.ids[source], parse_message(frame))[0] is not None
        except InvalidInput:
            return False

    def equivocation(self):
        """Deliver one proposal of the liar, and return another that conflicts with it."""
        history = self.history
        first, second = (history.propose(history.header(variant=variant)) for variant in (0, 1))
        history.receives(LIAR, RECEIVER, history.utters(first))
        return encode(Agreement(history.signed(second)))

    def owes_evidence(self):
        self.history.now += EVIDENCE_GRACE_MS + 1
        try:
            self.history.receives(HONEST, RECEIVER, HARMLESS)
        except InvariantBroken as error:
            if "I11: node 2 received conflicting messages" not in str(error):
                raise
            return True
        return False


@pytest.mark.parametrize(
    ("earlier", "is_opened"),
    [
        ({}, False),
        ({"to": CARRIER}, False),
        ({"body": b"\xc1"}, False),
        ({"serial": 0}, True),
        ({"serial": 7}, True),
        ({"serial": True}, True),
        ({"origin": HONEST}, True),
        ({"signer": HONEST}, True),
        ({"cut": 1}, True),
        ({"to": b"x", "body": b"\xc1"}, True),
        ({"body": None}, True),
        ({"body": 7}, True),
    ],
    ids=str,
)
def test_only_a_valid_relay_of_the_same_origin_uses_up_a_serial_number(earlier, is_opened):
    node = Receiver()
    node.opens(LIAR, node.relay(**earlier))
    assert node.opens(CARRIER, node.relay(node.equivocation())) is is_opened
    assert node.owes_evidence() is is_opened


@pytest.mark.parametrize(
    ("envelope", "is_opened"),
    [
        ({}, True),
        ({"to": RECEIVER}, True),
        ({"to": CARRIER}, False),
        ({"signer": HONEST}, False),
        ({"cut": 1}, False),
        ({"origin": OUTSIDER}, False),
        ({"origin": RECEIVER}, False),
    ],
    ids=str,
)
def test_a_relay_that_the_liar_delivers_counts_if_it_is_valid(envelope, is_opened):
    node = Receiver()
    assert node.opens(LIAR, node.relay(node.equivocation(), **envelope)) is is_opened
    assert node.owes_evidence() is is_opened


@pytest.mark.parametrize(
    ("epoch", "origin", "is_opened"),
    [(0, CARRIER, True), (0, OUTSIDER, False), (1, CARRIER, False), (1, OUTSIDER, True)],
)
def test_the_receivers_own_epoch_decides_whose_relays_it_opens(epoch, origin, is_opened):
    """In epoch 1, which another node has entered already, the outsider runs the carrier's validator."""
    node = Receiver()
    history = node.history
    founding = history.founding
    seats = list(founding.validators.members)
    seats[CARRIER] = replace(seats[CARRIER], node=node.ids[OUTSIDER])
    following = NextEpochConfig(founding.genesis.version, Epoch(1), Height(2), tuple(seats), founding.parameters)
    last = replace(history.header(), next_validators_hash=following.hash)
    history.commits(last, nodes=[HONEST, RECEIVER] if epoch else [HONEST])
    history.observer.entered(HONEST, encode(following))
    if epoch:
        history.observer.entered(RECEIVER, encode(following))
        history.asks(RECEIVER)
        node.router.follow(following.after(last))
    votes = [Prepare(Epoch(epoch), View(0), Height(2), BlockHash(fill * 32), history.id(LIAR)) for fill in (b"a", b"b")]
    history.receives(LIAR, RECEIVER, history.utters(votes[0]))
    assert node.opens(LIAR, node.relay(encode(Agreement(history.signed(votes[1]))), origin=origin)) is is_opened
    assert node.owes_evidence() is is_opened


def test_a_copy_of_a_relay_is_not_opened_again():
    node = Receiver()
    history = node.history
    first, second = (history.propose(history.header(variant=variant)) for variant in (0, 1))
    frame = node.relay(encode(Agreement(history.signed(second))))
    history.observer.crashed(RECEIVER)
    history.observer.started(RECEIVER)  # The checker demands no evidence until the inquiry is answered.
    history.sends(RECEIVER, Inquiry(9))
    assert node.opens(LIAR, frame)
    for peer in (HONEST, CARRIER):
        history.receives(peer, RECEIVER, encode(InquiryAnswer(9, ())))
    history.receives(LIAR, RECEIVER, history.utters(first))
    assert not node.opens(CARRIER, frame)
    assert not node.owes_evidence()


def test_an_honest_origin_may_reuse_a_number_as_after_a_restore():
    node = Receiver()
    assert node.opens(CARRIER, node.relay(origin=HONEST))
    assert not node.opens(CARRIER, node.relay(node.equivocation(), origin=HONEST))
    assert not node.owes_evidence()


def test_a_restart_forgets_serial_numbers():
    node = Receiver()
    assert node.opens(LIAR, node.relay())
    node.restart()
    assert node.opens(CARRIER, node.relay(node.equivocation()))
    assert node.owes_evidence()


def test_a_relay_that_another_node_received_is_no_excuse():
    node = Receiver()
    node.history.receives(LIAR, HONEST, node.relay())
    assert node.opens(CARRIER, node.relay(node.equivocation()))
    assert node.owes_evidence()


def test_an_honest_node_must_not_forward_a_malformed_relay():
    node = Receiver()
    with pytest.raises(InvariantBroken, match="I12"):
        node.history.sends(CARRIER, msgpack.unpackb(node.relay(cut=1), use_list=False))


@pytest.mark.parametrize(
    ("envelope", "is_opened"), [({}, False), ({"serial": 2}, True), ({"serial": 2, "signer": HONEST}, False)], ids=str
)
def test_a_dropped_relay_answers_no_inquiry(envelope, is_opened):
    node = Receiver()
    history = node.history
    history.observer.crashed(RECEIVER)
    history.observer.started(RECEIVER)
    history.sends(RECEIVER, Inquiry(9))
    answer = encode(InquiryAnswer(9, ()))
    node.opens(CARRIER, node.relay())
    assert node.opens(LIAR, node.relay(answer, **envelope)) is is_opened
    history.receives(HONEST, RECEIVER, answer)
    history.receives(LIAR, RECEIVER, node.equivocation())
    assert node.owes_evidence() is is_opened  # A node that still waits for answers owes none.
