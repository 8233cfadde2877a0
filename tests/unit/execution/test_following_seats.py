"""What the state knows of validators is that of the present epoch, and of whoever sat before."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters
from p2pledger.chain.statement import BlockStatement, Statement
from p2pledger.execution import epoch_configs, validator_set
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.execution.proposals import ParametersChange
from p2pledger.health import parameters, state_keys
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposit_usage import TableUse
from p2pledger.health.key_release.deposits import DepositKey
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Epoch
from tests.support.health.charts import Chart
from tests.support.health.seats import active, run, seats_of, until_active
from tests.support.health.world import World
from tests.support.ledger.ledger import id16, key
from tests.support.ledger.members import NAMES, Members, admission, removal, validator
from tests.unit.execution.test_evidence import PREPARES, proof

pytestmark = pytest.mark.slow


@pytest.fixture
def three() -> Members:
    """Of four members, Wald was removed: this is epoch 1."""
    members = Members(*NAMES[:4])
    assert members.propose("Berg", removal("Wald")) == Code.OK
    assert [members.vote(name) for name in ("Tal", "See")] == [Code.OK, Code.OK]
    for name in NAMES[:3]:
        announced = DepositKey(BoxSecret(sha256(name.encode())).public)
        assert members.submit(key(f"node of {name}"), announced) == Code.OK
    assert members.submit(key("node of Wald"), DepositKey(BoxSecret(sha256(b"Wald")).public)) == Code.OK
    assert [members.ready(name) for name in ("Tal", "See")] == [Code.OK, Code.OK]
    members.enter()
    return members


def evidence(epoch: int, name: str) -> ValidatorEvidence:
    """That a member has said two things in an epoch."""
    pair: list[Statement] = []
    for one in PREPARES:
        assert isinstance(one, BlockStatement)
        pair.append(replace(one, epoch=Epoch(epoch)))
    return proof((pair[0], pair[1]), key(f"validator of {name}"))


def test_seats_follow_the_charter(three: Members) -> None:
    """Whoever has left has no duties, and its key is known for ever."""
    assert set(validator_set.members(three.state)) == {validator(name) for name in NAMES[:3]}
    assert validator_set.validator_of(AccountKey(key("node of Wald").public), three.state) is None
    assert epoch_configs.sat(validator("Wald"), three.state) is not None


def test_evidence_counts_for_the_epochs_in_which_its_author_sat(three: Members) -> None:
    """P14: also after it has left, and for who has stayed in any of them."""
    reporter = key("node of Berg")
    assert three.submit(reporter, evidence(1, "Wald")) == Code.E_NOT_FOUND
    assert three.submit(reporter, evidence(0, "Wald")) == Code.OK
    assert three.submit(reporter, evidence(1, "Tal")) == Code.OK


def test_writers_get_a_deposit_table_of_those_who_stay(three: Members) -> None:
    """Nobody seals to a key that has left."""
    table = deposits.newest_table(three.state)
    assert table is not None and table.is_usable
    assert set(table.holders) == {validator(name) for name in NAMES[:3]}


@pytest.mark.parametrize(("rules", "holders", "threshold"), [(2, 4, 3), (3, 5, 4)])
def test_an_admission_renews_the_deposit_table_from_version_3_on(rules: int, holders: int, threshold: int) -> None:
    members = Members(*NAMES[:4])
    members.application = KNOWN[rules]
    assert members.propose("Berg", admission("Feld")) == Code.OK
    assert [members.vote(name) for name in ("Tal", "See")] == [Code.OK, Code.OK]
    members.now_ms += limits.PROPOSAL_NOTICE_MS
    for name in (*NAMES[:4], "Feld"):
        assert members.submit(key(f"node of {name}"), DepositKey(BoxSecret(sha256(name.encode())).public)) == Code.OK
    for name in ("Feld", *NAMES[:4]):
        assert members.adopted is not None or members.ready(name) == Code.OK
    members.enter()
    table = deposits.newest_table(members.state)
    assert (len(table.holders), table.threshold) == (holders, threshold)


def test_contracts_read_the_parameters_of_the_epoch(three: Members) -> None:
    """From its first block on."""
    changed = ParametersChange(Parameters(refusals_max=7))
    assert three.propose("Berg", changed) == Code.OK
    assert three.vote("Tal") == Code.OK
    three.now_ms += limits.PROPOSAL_NOTICE_MS
    assert [three.ready(name) for name in ("Tal", "See")] == [Code.OK, Code.OK]
    assert parameters.of(three.state).refusals_max == limits.REFUSALS_MAX_DEFAULT
    three.enter()
    assert parameters.of(three.state).refusals_max == 7


def test_a_candidate_stays_one_while_another_change_comes_first(three: Members) -> None:
    """Its node may still say that it is ready."""
    assert three.propose("Berg", admission("Feld")) == Code.OK
    assert three.vote("Tal") == Code.OK
    assert three.propose("See", removal("See")) == Code.OK
    assert [three.ready(name, number=3) for name in ("Berg", "Tal")] == [Code.OK, Code.OK]
    three.enter()
    three.now_ms += limits.PROPOSAL_NOTICE_MS
    assert three.ready("Feld", number=2) == Code.OK


def test_the_last_shares_of_records_stay_unless_the_members_give_them_up(three: Members) -> None:
    """G5: one record needs a table of which Wald has left already."""
    three.state.apply({state_keys.table_use(id16("Berg")): encode(TableUse(((4, 1),)))})
    assert three.propose("See", removal("See")) == Code.OK
    assert three.ready("Berg") == Code.E_DEAL
    assert three.vote("See", agrees=False) == Code.OK
    three.now_ms += limits.OWN_SEAT_CHANGE_MS
    assert three.propose("See", replace(removal("See"), gives_up_records=True)) == Code.OK
    assert three.ready("Berg") == Code.OK


def test_nobody_waits_for_the_shares_of_those_who_have_left() -> None:
    """G5: not a moment passes until the others have new ones."""
    members = Members(*NAMES[:5])
    nodes = seats_of(members)
    until_active(members, nodes)
    assert members.propose("Feld", removal("Feld")) == Code.OK
    assert [members.ready(name) for name in ("Berg", "Tal", "See")] == [Code.OK] * 3
    members.enter()
    run(members, [node for node in nodes if node.validator in validator_set.members(members.state)])
    assert active(members).key.share_epoch == 1


def test_a_joint_key_is_shared_anew_before_the_next_holder_goes() -> None:
    """G5: four of five shares open it. After one holder has left, the others make new ones; then the next may go."""
    members = Members(*NAMES[:5])
    nodes = seats_of(members)
    until_active(members, nodes)
    assert members.propose("Feld", removal("Feld")) == Code.OK
    assert [members.ready(name) for name in ("Berg", "Tal", "See")] == [Code.OK] * 3
    members.enter()
    assert members.propose("See", removal("See")) == Code.OK
    assert members.ready("Berg") == Code.E_NO_SHARE
    staying = [node for node in nodes if node.validator in validator_set.members(members.state)]
    assert set(until_active(members, staying, 1, 1).holders) == {validator(name) for name in NAMES[:4]}
    assert members.ready("Berg") == Code.OK


class GovernedWorld(World):
    """The usual people, whose organisations decide on seats."""

    adopted, present, newest = Members.adopted, Members.present, Members.newest
    propose, vote, ready, enter = Members.propose, Members.vote, Members.ready, Members.enter


def test_the_people_of_a_member_without_a_seat_go_on() -> None:
    """An access that is open stays open, and a new one is allowed: only a suspension stops them."""
    world = GovernedWorld(rules=2)
    chart = Chart(world)
    assert world.grant() == Code.OK
    request = chart.allow(0)
    assert world.propose("Berg", removal("Tal")) == Code.OK
    assert [world.vote(name) for name in ("See", "Wald")] == [Code.OK, Code.OK]
    assert [world.ready(name) for name in ("See", "Wald")] == [Code.OK, Code.OK]
    world.enter()
    assert chart.code(request) == Code.OK
    assert chart.code(chart.allow(1, name="another")) == Code.OK
