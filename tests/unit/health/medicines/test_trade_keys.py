"""F-63: a member trades with keys of which nobody learns whose they are, and cannot make more than its share."""

import pytest
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.identity.membership import OrganisationResume, OrganisationSuspend
from p2pledger.health.medicines import trade_keys
from p2pledger.health.medicines.contracts import PackShip
from p2pledger.health.medicines.trade_keys import KEYS_PER_PERIOD, PERIOD_MS, TradeKeyStop, may_dispense, may_trade
from p2pledger.health.threshold.participant import seeded
from p2pledger.primitives.errors import Code
from tests.support.attack import Without
from tests.support.health.medicines import AGENCY, CORNER, MAKER, MARKET, PHARMACIES, TRADER, Trade, account, short
from tests.support.ledger.ledger import id16, key

NEW, OTHER = key("new"), key("other")
EVERYBODY = ("Maker", "Trader", "Corner", "Market")


@pytest.fixture
def trade() -> Trade:
    return Trade()


def test_one_of_some_members_opens_a_key(trade: Trade) -> None:
    """It can trade at once; to dispense takes a ring of pharmacies and hospitals."""
    assert trade.open_key("Trader", NEW, trade.terms(EVERYBODY)) == Code.OK
    assert trade.open_key("Corner", OTHER, trade.terms(PHARMACIES, may_dispense=True)) == Code.OK
    assert [may_trade(account(one), trade.state) for one in (NEW, OTHER, key("nobody"))] == [True, True, False]
    assert [may_dispense(account(one), trade.state) for one in (NEW, OTHER, CORNER)] == [False, True, True]
    trade.hand_over("case", MAKER, NEW)
    assert trade.submit(MAKER, PackShip(short("case"), account(NEW), False)) == Code.E_NOT_OWNER


def test_a_number_is_used_once_in_its_period(trade: Trade) -> None:
    """By each member, also with another ring; another member may use the same one."""
    terms = trade.terms(EVERYBODY)
    assert trade.open_key("Trader", NEW, terms) == Code.OK
    assert trade.open_key("Trader", OTHER, terms) == Code.E_DUP
    assert trade.open_key("Trader", OTHER, trade.terms(("Trader", "Maker"))) == Code.E_DUP
    assert trade.open_key("Maker", OTHER, terms) == Code.OK
    assert trade.open_key("Trader", key("next"), replace(terms, number=KEYS_PER_PERIOD - 1)) == Code.OK


def test_only_members_open_keys(trade: Trade) -> None:
    """Of this period or the last, in order, active ones; and who cannot dispense says nothing of dispensing."""
    terms = trade.terms(EVERYBODY)
    assert trade.open_key("Trader", NEW, replace(terms, period=terms.period + 1)) == Code.E_NOT_YET
    assert trade.open_key("Trader", NEW, replace(terms, period=terms.period - 2)) == Code.E_EXPIRED
    assert trade.open_key("Trader", NEW, replace(terms, members=terms.members[::-1])) == Code.E_FORMAT
    assert trade.open_key("Trader", NEW, replace(terms, may_dispense=True)) == Code.E_ROLE
    assert trade.submit(MAKER, OrganisationSuspend(id16("Corner")), cosigners=[TRADER, AGENCY]) == Code.OK
    assert trade.open_key("Trader", NEW, terms) == Code.E_ROLE, "a ring of active members only"
    assert trade.submit(MAKER, OrganisationResume(id16("Corner")), cosigners=[TRADER, AGENCY]) == Code.OK
    assert trade.open_key("Trader", NEW, replace(terms, period=terms.period - 1)) == Code.OK
    trade.now_ms += PERIOD_MS
    assert trade.open_key("Trader", OTHER, terms) == Code.OK


def test_most_members_stop_a_key(trade: Trade) -> None:
    """It can neither send nor be sent anything, and what it holds stays with it."""
    assert trade.open_key("Trader", NEW, trade.terms(EVERYBODY)) == Code.OK
    trade.hand_over("case", MAKER, NEW)
    stop = TradeKeyStop(account(NEW))
    assert trade.submit(MAKER, stop, cosigners=[CORNER]) == Code.E_ROLE
    assert trade.submit(MAKER, stop, cosigners=[CORNER, MARKET]) == Code.OK
    assert trade.submit(MAKER, stop, cosigners=[CORNER, AGENCY]) == Code.E_STATE
    assert trade.submit(NEW, PackShip(short("case"), account(TRADER), False)) == Code.E_ROLE


@pytest.mark.attack("T112")
def test_keys_without_end(trade: Trade, without: Without) -> None:
    """Without the rule one member could have all the accounts that it likes, and nobody could say which."""
    assert trade.open_key("Trader", NEW, trade.terms(EVERYBODY)) == Code.OK
    with without(trade_keys.open_key, "raise Refused(Code.E_DUP)"):
        assert trade.open_key("Trader", OTHER, trade.terms(EVERYBODY)) == Code.OK
    assert trade.open_key("Trader", key("third"), trade.terms(EVERYBODY)) == Code.E_DUP


def test_a_ring_signature_opens_only_the_key_and_the_terms_that_were_signed(trade):
    terms = trade.terms(PHARMACIES)
    accounts = tuple(account(key(name)) for name in sorted(PHARMACIES, key=id16))
    signed = trade_keys.sign_terms(CORNER, accounts, terms, trade.chain, account(NEW), seeded(b"ring"))
    assert trade.submit(OTHER, signed) == Code.E_POP
    assert trade.submit(NEW, replace(signed, terms=replace(terms, may_dispense=True))) == Code.E_POP
    strangers = trade.terms(f"stranger {number}" for number in range(16))
    assert trade.submit(NEW, replace(signed, terms=strangers)) == Code.E_ROLE
    assert trade.submit(NEW, signed) == Code.OK
    assert trade.state.get(state_keys.trade_tag(signed.proof.tag)) == b""


def test_a_key_that_is_in_use_is_not_opened(trade):
    """A member's own key would gain the ring's right to dispense."""
    assert trade.open_key("Corner", TRADER, trade.terms(PHARMACIES, may_dispense=True)) == Code.E_DUP


def test_neither_a_stopped_key_nor_a_stranger_dispenses(trade):
    assert trade.open_key("Corner", NEW, trade.terms(PHARMACIES, may_dispense=True)) == Code.OK
    assert trade.submit(MAKER, TradeKeyStop(account(OTHER)), cosigners=[CORNER, MARKET]) == Code.E_NOT_FOUND
    assert trade.submit(MAKER, TradeKeyStop(account(NEW)), cosigners=[CORNER, MARKET]) == Code.OK
    assert [may_dispense(account(one), trade.state) for one in (NEW, OTHER)] == [False, False]
