"""A wallet goes along to a chain that was founded again only where its owner and its organisation have agreed (L5)."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError
from p2pledger.primitives.ids import AccountKey, ChainId
from p2pledger.wallet.chain_recovery import check_known, check_offer, remember, require_consent
from tests.support.client.chain import Chain
from tests.support.client.nodes import HonestNode, client_of
from tests.support.health.world import PATIENT
from tests.support.ledger.ledger import founding_of, id16, key
from tests.support.ledger.lost import LostChain, signed

LOST = LostChain()
GENESIS = LOST.genesis(LOST.continuation([LOST.closing("North"), LOST.closing("East")]))


def old() -> EpochConfigs:
    return EpochConfigs(LOST.founding)


def test_an_owner_is_shown_the_card_of_the_own_organisation() -> None:
    assert check_offer(GENESIS, old(), id16("North")).name == "North"


def test_without_the_own_organisation_a_wallet_stays() -> None:
    """Also where everybody else has signed."""
    with pytest.raises(InvalidInput, match="your own organisation has not signed"):
        check_offer(GENESIS, old(), id16("South"))


def test_a_chain_that_goes_on_from_another_one_is_no_offer() -> None:
    with pytest.raises(ProofError, match="does not continue chain"):
        check_offer(GENESIS, EpochConfigs(founding_of(("North", "East"), rules=2)), id16("North"))


def test_a_key_that_is_new_to_the_owner_needs_the_organisation_s_word() -> None:
    """It may have replaced the one in the old genesis, or be a thief's: then its owner asks for the new chain's id."""
    cards = [replace(card, account=AccountKey(key("later").public)) for card in GENESIS.cards if card.name == "North"]
    later = replace(GENESIS, cards=tuple(cards))
    with pytest.raises(InvalidInput, match="a key that is new to you"):
        check_offer(later, old(), id16("North"))
    with pytest.raises(InvalidInput, match="gave you a different chain id"):
        check_offer(later, old(), id16("North"), ChainId(bytes(32)))
    assert check_offer(later, old(), id16("North"), later.chain) == cards[0]


async def test_only_who_knows_the_owner_speaks_for_the_new_chain() -> None:
    """A patient of Berg, and a wallet that was never registered."""
    chain = Chain()
    chain.tick()
    card = GENESIS.cards[0]
    async with client_of(chain, [HonestNode(chain)], PATIENT) as ledger:
        await check_known(ledger, card)
    async with client_of(chain, [HonestNode(chain)], key("nobody's wallet")) as ledger:
        with pytest.raises(InvalidInput, match="does not know this wallet"):
            await check_known(ledger, card)


def test_a_wallet_remembers_each_chain_by_itself(tmp_path: Path) -> None:
    """Chains that go on from no other need no consent; one that looks alike by its first letters needs its own."""
    wallet, new = tmp_path / "wallet", VerifiedGenesis(signed(GENESIS))
    tmp_path.chmod(0o700)
    require_consent(wallet, LOST.founding)
    with pytest.raises(ConfigError, match="does not follow it automatically"):
        require_consent(wallet, new)
    remember(wallet, ChainId(new.chain[:4] + bytes(28)))
    with pytest.raises(ConfigError, match="does not follow it automatically"):
        require_consent(wallet, new)
    remember(wallet, new.chain)
    require_consent(wallet, new)
