"""What holds in which epoch."""

from dataclasses import replace

import pytest

from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.chain.genesis import Parameters
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Epoch
from tests.support.ledger.ledger import founding_of

FOUNDING = founding_of(["Berg", "Tal", "See", "Wald"])
FIRST = first_epoch_config(FOUNDING)


def test_the_genesis_is_the_boundary_before_epoch_0() -> None:
    """Its header names what the first charter says."""
    header = FOUNDING.header
    assert (FIRST.boundary, FIRST.epoch, FIRST.rules) == (header, header.epoch, header.version)
    assert (FIRST.validators.hash, FIRST.parameters.hash) == (header.validators_hash, header.parameters_hash)


def test_each_epoch_has_its_own_charter() -> None:
    """One that is not known is refused by name, and whoever asks for the newest up to it gets that."""
    second = replace(FIRST, epoch=Epoch(1), parameters=Parameters(window=8))
    charters = EpochConfigs(FOUNDING, [second])
    assert [charters.of(Epoch(epoch)) for epoch in (0, 1)] == [FIRST, second]
    with pytest.raises(InvalidInput, match="epoch 2 is not known here, the newest is 1"):
        charters.of(Epoch(2))
    assert charters.upto(Epoch(7)) == second
