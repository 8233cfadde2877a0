"""What of an old chain's state a new one goes on with, and what begins anew (L4)."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.continuation import SignedNextGenesis
from p2pledger.chain.genesis import Card, VerifiedGenesis
from p2pledger.execution import epoch_configs, keys, validator_set
from p2pledger.execution.chain_recovery import take_over
from p2pledger.execution.governance import Propose
from p2pledger.execution.proposals import RulesChange, SeatsChange
from p2pledger.health.protocol_versions import two
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.support.ledger.ledger import Ledger, founding_of, key
from tests.support.ledger.lost import LostChain, signed, validator_key_of
from tests.support.ledger.members import newcomer

LOST = LostChain()
CONTINUED = LOST.continuation([LOST.closing("North"), LOST.closing("East")])


@pytest.fixture
def old() -> Ledger:
    """Four members, of whom one has proposed something."""
    ledger = Ledger(two.RULES, LOST.founding)
    assert ledger.submit(key("North"), Propose(RulesChange(3))) == Code.OK
    return ledger


def taken_over(old: Ledger, founding: VerifiedGenesis) -> Overlay:
    state = Overlay(NOTHING)
    state.apply(take_over(two.RULES, founding, CONTINUED, list(old.state.scan(b""))))
    return state


def test_accounts_go_along_and_seats_begin_anew(old: Ledger) -> None:
    """Numbers and used nonces are those of the old chain; who is lost votes no more, nor does what was proposed."""
    founding = VerifiedGenesis(signed(LOST.genesis(CONTINUED)))
    state = taken_over(old, founding)
    for name in ("North", "South"):
        account = AccountKey(key(name).public)
        number = keys.account_number(account, old.state)
        assert number is not None and keys.account_number(account, state) == number
        windows = [keys.window_at(keys.nonces(number), one) for one in (old.state, state)]
        assert windows[0] == windows[1]
    assert set(validator_set.members(state)) == {validator_key_of("North"), validator_key_of("East")}
    present = epoch_configs.present(founding.header.height, state)
    assert (present.epoch, present.first) == (0, founding.header.height + 1)
    assert set(present.validators) == set(founding.validators.members)
    assert epoch_configs.adopted(state) is None and state.get(keys.BOARD) is None
    assert threshold_key_contracts.newest_epoch(state) == 0


def test_a_lost_key_gets_no_seat_on_the_new_chain_either(old: Ledger) -> None:
    """Copies of it may lie anywhere (G3)."""
    founding = VerifiedGenesis(signed(LOST.genesis(CONTINUED)))
    new = Ledger(two.RULES, founding)
    new.state = taken_over(old, founding)
    new.height, new.nonces = founding.header.height, old.nonces
    assert new.submit(key("North"), Propose(SeatsChange((), (newcomer("South"),)))) == Code.E_DUP
    assert new.submit(key("North"), Propose(SeatsChange((), (newcomer("South", 2),)))) == Code.OK


def test_who_joins_is_whom_its_card_names(old: Ledger) -> None:
    """An organisation of the old chain comes with its own keys, a new one with a name and a key that nobody had."""
    genesis = LOST.genesis(CONTINUED)
    (fresh,) = founding_of(("Fresh",)).genesis.cards

    def with_card(card: Card) -> Overlay:
        others = [one for one in genesis.cards if one.organisation != card.organisation]
        return taken_over(old, VerifiedGenesis(SignedNextGenesis(replace(genesis, cards=(*others, card)), ())))

    assert keys.account_number(fresh.account, with_card(fresh)) is not None
    north = next(card for card in genesis.cards if card.name == "North")
    south = AccountKey(key("South").public)
    for false in (replace(fresh, name="South"), replace(fresh, account=south), replace(north, account=fresh.account)):
        with pytest.raises(InvalidInput, match="the old chain"):
            with_card(false)
