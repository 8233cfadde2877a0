"""Two dealers whose valid deals add up to nothing cannot stop a key ceremony, from protocol version 4 on."""

import pytest

from p2pledger.health.threshold import group
from p2pledger.health.threshold.dkg import Deal, SealedShare
from p2pledger.health.threshold.encryption import seal
from p2pledger.health.threshold.participant import seeded
from p2pledger.health.threshold.shamir import Polynomial, lagrange
from p2pledger.health.threshold_key import contracts
from p2pledger.health.threshold_key.contracts import LtsActivate, LtsDeal
from p2pledger.primitives.errors import Code
from tests.support.health.ceremonies import hold
from tests.unit.health.holders import FOUR, REFRESH, SECOND, holders

MINUS_ONE = group.subtract(group.public_scalar(1), group.public_scalar(2))


def deal_of(polynomial, ceremony, dealer):
    boxes = (
        seal(box, polynomial.at(receiver), ceremony.box_context(dealer, receiver), seeded(b"seal"))
        for receiver, box in enumerate(ceremony.boxes, start=1)
    )
    return LtsDeal(ceremony.id, Deal(polynomial.commitments(), tuple(map(SealedShare.of, boxes))))


def colluding(members, identifier):
    """Run a ceremony until it is to be confirmed, and return the nodes. The first two deals cancel out.

    In a resharing, dealers must deal their own shares, so only the other coefficients cancel out.
    """
    members.speak(identifier, *FOUR)
    keepers = [members.keeper(name) for name in sorted(FOUR, key=members.index)]
    ceremony, weights = members.ceremony(identifier), lagrange((1, 2, 3))
    first = [group.public_scalar(number) for number in (5, 6, 7)]
    ratio = MINUS_ONE if identifier == SECOND else group.multiply(MINUS_ONE, group.divide(weights[1], weights[2]))
    second = [group.multiply(ratio, coefficient) for coefficient in first]
    if identifier == REFRESH:
        first[0], second[0] = keepers[0].shares[1, 0], keepers[1].shares[1, 0]
    for dealer, coefficients in enumerate((first, second), start=1):
        deal = deal_of(Polynomial(tuple(coefficients)), ceremony, dealer)
        assert members.submit(keepers[dealer - 1].node, deal) == Code.OK
    assert members.submit(keepers[0].node, LtsActivate(identifier, bytes(32))) == Code.E_STATE, "too early"
    assert [keeper.speak(identifier) for keeper in (*keepers[2:], *keepers)] == [Code.OK] * 6
    assert members.ceremony(identifier).qualified == (1, 2, 3, 4)
    return keepers


@pytest.mark.parametrize("identifier", [SECOND, REFRESH], ids=["new key", "resharing"])
def test_the_ceremony_ends_with_valid_shares(identifier):
    members = holders()
    keepers = colluding(members, identifier)
    made = hold(members, identifier, keepers)
    assert contracts.newest_key(members.state) == made
    assert [keeper.holder(identifier.key_epoch).index for keeper in keepers[:3]] == [1, 2, 3]


@pytest.mark.parametrize("identifier", [SECOND, REFRESH], ids=["new key", "resharing"])
def test_version_3_refuses_the_key(identifier):
    assert colluding(holders(3), identifier)[0].speak(identifier) == Code.E_DEAL
