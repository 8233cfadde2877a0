"""By which rules signatures are judged where epochs of different rules meet (docs/reference/formats.md, Signatures)."""

from dataclasses import replace

import pytest
from msgspec import structs

from p2pledger.chain.batch import seal
from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.chain.genesis import Parameters, VerifiedGenesis
from p2pledger.chain.transaction import Transaction, parse, refusals, sign
from p2pledger.engine.events import BatchVerified, MessageBad, Now, VerifyBatch
from p2pledger.engine.signature_checks import SignatureChecker
from p2pledger.execution.contract import Call
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, BatchId, Epoch, Height, Millis, NodeId, Nonce, TransactionId
from p2pledger.primitives.signatures import Check, SignatureRule, cofactored, exact
from p2pledger.sim.application import Put, RegisterApplication
from p2pledger.sim.members import adopt
from p2pledger.sim.world import World
from tests.releases.vectors.odd import OddKey
from tests.unit.engine.test_checkpoints import CONSORTIUM, FOUNDING

ORIGIN = CONSORTIUM.nodes[0]
LIAR, BEARER = NodeId(ORIGIN.public), NodeId(CONSORTIUM.nodes[1].public)
RULES = {1: RegisterApplication(), 2: RegisterApplication(2)}
SECOND = replace(first_epoch_config(FOUNDING), epoch=Epoch(1), rules=2)
HONEST = SigningKey(bytes(32))
ODD = OddKey(bytes(32))
"""The same key, used by somebody who wants to set the members against each other."""


class Forger(SigningKey):
    __slots__ = ()

    def sign(self, message: bytes) -> bytes:  # type: ignore[override]
        return super().sign(message + b"!")


FORGER = Forger(bytes(32))


def transaction(key: SigningKey) -> Transaction:
    return parse(sign(FOUNDING.chain, key, Nonce(1), Millis(1), [Put(b"k", b"v")]))


def batch(key: SigningKey) -> VerifyBatch:
    return VerifyBatch(BEARER, seal(FOUNDING.chain, ORIGIN, 1, [transaction(key).data]))


def test_an_odd_signature_waits_for_the_rules_that_let_it_in() -> None:
    """Whoever brings it from an epoch that this node has not reached keeps its link."""
    charters = EpochConfigs(FOUNDING)
    checker = SignatureChecker(charters, RULES)
    early, never = checker.batch(batch(ODD)), checker.batch(batch(FORGER))
    assert isinstance(early, MessageBad) and isinstance(never, MessageBad)
    assert (early.is_forged, early.faulty_origin, early.epoch) == (False, LIAR, 0)
    assert (never.is_forged, never.faulty_origin, never.epoch) == (True, LIAR, 0)
    assert isinstance(checker.batch(batch(HONEST)), BatchVerified)
    charters.add(SECOND)
    assert isinstance(checker.batch(batch(ODD)), BatchVerified)
    assert isinstance(checker.batch(batch(FORGER)), MessageBad)


def test_no_correct_node_takes_in_an_odd_signature() -> None:
    """Else a client could have it called a liar by members who are still in the epoch before."""
    charters = EpochConfigs(FOUNDING)
    charters.add(SECOND)
    found = SignatureChecker(charters, RULES).submitted([transaction(key) for key in (HONEST, ODD, FORGER)])
    assert [refusal and refusal.code for refusal in found] == [None, Code.E_SIG, Code.E_SIG]


def test_where_no_member_was_ever_held_to_exact_signatures_clients_are_not_either() -> None:
    """They are checked many at once then."""
    signed = FOUNDING.signed
    founding = VerifiedGenesis(structs.replace(signed, genesis=structs.replace(signed.genesis, version=2)))
    found = SignatureChecker(EpochConfigs(founding), RULES).submitted(
        [transaction(key) for key in (HONEST, ODD, FORGER)]
    )
    assert [refusal and refusal.code for refusal in found] == [None, None, Code.E_SIG]


def test_rules_that_nobody_here_knows_are_left_to_the_engine() -> None:
    """It stops with a word about them; a worker that fails first would hide it."""
    charters = EpochConfigs(FOUNDING)
    charters.add(replace(SECOND, rules=3))
    checker = SignatureChecker(charters, RULES)
    assert isinstance(checker.batch(batch(HONEST)), BatchVerified)
    assert isinstance(checker.batch(batch(FORGER)), MessageBad)
    assert checker.submitted([transaction(HONEST)]) == [None]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_member_that_seals_odd_signatures_while_rules_change_holds_up_nobody(seed: int) -> None:
    """P23: those who are behind call it a liar, and only it; once they have the new rules, they take the same bytes."""
    world = World(seed, parameters=Parameters(window=2, timeout_ms=300, timeout_cap_ms=2_400), rules=1)
    liar, blamed = 1, set()
    world.accused = lambda node, other, reason: blamed.add(other)  # type: ignore[method-assign]
    carry, behind = world.carry, 3  # it hears the liar sooner than the others
    world.carry = lambda source, to, body, after=0: carry(source, to, body, 100 * (to == behind and source != liar))
    odd, sent = OddKey(world.consortium.accounts[liar].seed), set()
    adopt(world, (0, 1, 2, 3), by=0)
    for _ in range(30):
        world.submit(0)
        world.run_until(world.now + 50)
    adopt(world, (0, 1, 2, 3), by=0)  # every second change brings newer rules
    while len(sent) < 20:
        engine = world.nodes[liar].engine
        assert engine is not None and world.now < 60_000
        if engine.replica.charter.rules == 2:
            sent.add(world.submit_signed(liar, odd, [Put(b"odd", b"%d" % len(sent))]))
        world.submit(0)
        world.run_until(world.now + 3)
    world.run_until(world.now + 5_000)
    assert blamed == {world.nodes[liar].id.hex()}
    assert all(one is not None and world.observer.is_executed(one) for one in sent)
    assert len(set(world.heights())) == 1


def test_what_was_junk_by_earlier_rules_is_looked_at_again() -> None:
    """Else a node that was behind for a moment could never check a block that all others agree on."""
    world = World(2)
    engine = world.nodes[0].engine
    assert engine is not None
    origin, now, quota = world.nodes[1].id, Now(0, 0), engine._batches.quota
    first, second = (BatchId(name * 32) for name in (b"1", b"2"))
    engine.handle(MessageBad(origin, "", first, True, origin, Epoch(0)), now)
    assert quota.is_known_invalid(first)
    charter = replace(engine.replica.charter, epoch=Epoch(1), rules=2)
    engine.charters.add(charter)
    engine._batches.follow(charter)
    engine.handle(MessageBad(origin, "", second, True, origin, Epoch(0)), now)  # under way while the epoch ended
    assert not quota.is_known_invalid(first) and not quota.is_known_invalid(second)


def proof(key: SigningKey) -> Check:
    return key.public, b"proof", key.sign(b"proof")


def test_proofs_that_hold_are_checked_once_and_others_by_the_rules_of_their_block() -> None:
    """What holds exactly holds by all rules; what a later rule lets in does not count before it."""
    several = [proof(HONEST), proof(ODD), proof(FORGER)]
    for judge, by_rules_1, by_rules_2 in (
        (exact, {proof(HONEST)}, {proof(HONEST)}),
        (cofactored, set(), {proof(HONEST), proof(ODD)}),
    ):
        one = transaction(HONEST)
        assert list(refusals([one], judge, lambda _: several)) == [None]
        assert (one.proofs_by(exact), one.proofs_by(cofactored)) == (by_rules_1, by_rules_2)
    assert [call(exact).is_proven(*one) for one in several] == [True, False, False]
    assert [call(cofactored).is_proven(*one) for one in several] == [True, True, False]
    assert call(lambda _: [False], frozenset([proof(ODD)])).is_proven(*proof(ODD))


def call(judge: SignatureRule, proofs: frozenset[Check] = frozenset()) -> Call:
    author = AccountKey(HONEST.public)
    return Call(FOUNDING.chain, Height(1), Millis(0), TransactionId(bytes(32)), author, (), judge, proofs)
