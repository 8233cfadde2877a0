"""When the validators change, writers get a deposit table of the new ones."""

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.execution.proposals import ParametersChange
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposits import DepositKey
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code
from tests.support.ledger.ledger import key
from tests.support.ledger.members import NAMES, Members, admission, removal, validator

FOUR, FIVE = NAMES[:4], NAMES[:5]


def changed(rules, change, announcing):
    """Let four members make a change. Return them, and the newest table before the change took effect."""
    members = Members(*FOUR, rules=rules)
    assert [members.propose("Berg", change), members.vote("Tal"), members.vote("See")] == [Code.OK] * 3
    members.now_ms += limits.PROPOSAL_NOTICE_MS
    for name in announcing:
        assert members.submit(key(f"node of {name}"), DepositKey(BoxSecret(sha256(name.encode())).public)) == Code.OK
    for name in ("Feld", *FOUR) if "Feld" in announcing else FOUR:
        assert members.adopted is not None or members.ready(name) == Code.OK
    before = deposits.newest_table(members.state)
    members.enter()
    return members, before


@pytest.mark.parametrize(
    ("rules", "change", "announcing", "holders", "threshold"),
    [
        (2, removal("Wald"), FOUR, NAMES[:3], 3),
        (3, removal("Wald"), FOUR, NAMES[:3], 3),
        (3, admission("Feld"), FIVE, FIVE, 4),
    ],
    ids=["removal in version 2", "removal", "admission"],
)
def test_the_first_block_of_new_validators_makes_their_table(rules, change, announcing, holders, threshold):
    members, before = changed(rules, change, announcing)
    table = deposits.newest_table(members.state)
    assert (table.holders, table.threshold) == (tuple(sorted(map(validator, holders))), threshold)
    assert (table.number, table.height) == (before.number + 1, members.height)
    assert deposits.table_of(before.number, members.state) == before


@pytest.mark.parametrize(
    ("rules", "change", "announcing"),
    [
        (2, admission("Feld"), FIVE),
        (3, ParametersChange(Parameters(refusals_max=7)), FOUR),
        (2, removal("Wald"), ()),
        (3, removal("Wald"), ()),
        (3, removal("Wald"), ("Wald",)),
    ],
    ids=["admission in version 2", "same validators", "no keys in version 2", "no keys", "the only key leaves"],
)
def test_other_changes_make_no_table(rules, change, announcing):
    members, before = changed(rules, change, announcing)
    assert deposits.newest_table(members.state) == before
