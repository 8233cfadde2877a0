"""Chains for `record_two.py` that take ways through rules 2 which no test of a contract takes on an untouched state."""

from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.execution.proposals import RulesChange, SeatsChange
from p2pledger.health.medicines.contracts import LotRecall, PackPut, PackReceive, PackShip, PackShipVoid, UnitsMove
from p2pledger.health.medicines.trade_keys import TradeKeyStop, sign_terms
from p2pledger.health.protocol_versions import two
from p2pledger.health.records.versions import RecordSupersede, Revision
from p2pledger.health.threshold.participant import seeded
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Epoch, Height
from tests.support.health.medicines import CORNER, MAKER, MARKET, PHARMACIES, TRADER, Trade, account, short, units
from tests.support.health.one_time import OneTimeChart
from tests.support.health.world import World
from tests.support.ledger.ledger import hash32, id16, key
from tests.support.ledger.members import Members, newcomer, removal
from tests.unit.execution.test_following_seats import GovernedWorld
from tests.unit.health.records.test_versions import erase


def trade() -> None:
    """Packs that are not there, not where the sender says, or miscounted."""
    chain, case, unknown = Trade(), short("case"), short("unknown")
    chain.does(MAKER, UnitsMove(case, short("box"), units(0)))
    for operation, code in (
        (UnitsMove(case, short("box"), units(0)), Code.E_SCOPE),
        (PackPut(case, None), Code.E_STATE),
        (PackPut(unknown, None), Code.E_NOT_FOUND),
        (PackShipVoid(unknown), Code.E_NOT_FOUND),
        (PackShipVoid(case), Code.E_STATE),
        (PackReceive(unknown, 1, ()), Code.E_NOT_FOUND),
    ):
        assert chain.submit(MAKER, operation) == code
    chain.does(MAKER, PackShip(case, account(TRADER), False))
    counted = [chain.submit(TRADER, PackReceive(case, number, ())) for number in (8, 10, 9)]
    assert counted == [Code.E_QUANTITY, Code.E_QUANTITY, Code.OK]


def trade_keys() -> None:
    """A key may dispense but not recall; a proof fits one key only; an unknown key cannot be stopped."""
    chain, till = Trade(), key("till")
    assert chain.open_key("Corner", till, chain.terms(PHARMACIES, may_dispense=True)) == Code.OK
    chain.hand_over("case", MAKER, till)
    assert chain.dispense(till, 0) == Code.OK
    assert chain.submit(till, LotRecall(short("lot"), True)) == Code.E_ROLE
    terms = chain.terms(PHARMACIES, 1)
    ring = tuple(account(key(name)) for name in sorted(PHARMACIES, key=id16))
    opening = sign_terms(CORNER, ring, terms, chain.chain, account(key("other")), seeded(hash32("ring")))
    assert chain.submit(key("thief"), opening) == Code.E_POP
    stop = TradeKeyStop(account(key("other")))
    assert chain.submit(MAKER, stop, cosigners=[TRADER, CORNER, MARKET]) == Code.E_NOT_FOUND


def seats() -> None:
    """What cannot be proposed; and of four holders of a record's shares one may leave, but no second (G5)."""
    world = GovernedWorld(rules=2)
    OneTimeChart(world).deposit()
    assert world.propose("Berg", RulesChange(world.founding.genesis.version + 2)) == Code.E_FORMAT
    assert world.propose("Berg", SeatsChange((), ())) != Code.OK
    assert world.propose("Wald", removal("Wald")) == Code.OK
    for name in ("Berg", "Tal", "See"):
        world.ready(name)
    world.enter()
    assert world.propose("See", removal("See")) == Code.OK
    assert world.ready("Berg") == Code.E_DEAL

    members = Members("Berg", "Tal", "See", "node of Feld")
    assert members.propose("Berg", SeatsChange((), (newcomer("Feld"),))) == Code.E_DUP
    assert members.propose("Berg", RulesChange(members.founding.genesis.version + 1)) == Code.OK
    assert [members.vote(name) for name in ("Tal", "See")] == [Code.OK, Code.OK]
    members.now_ms += limits.PROPOSAL_NOTICE_MS
    assert [members.ready(name) for name in ("Berg", "Tal", "See")] == [Code.OK] * 3


def erased_versions() -> None:
    """The newer version of a record is erased, alone or with its batch."""
    for whole in (False, True):
        chart = OneTimeChart(World(rules=2))
        chart.deposit()
        old, chart.batch_id = chart.batch_id, id16("new")
        chart.commit(RecordSupersede(chart.batch_id, "relabelled", (Revision(old, 0, 0),), ()))
        erase(chart.world, (chart.batch_id, 0), chart.n if whole else 1)


def adoption() -> None:
    """A chain of rules 1 with records goes on by rules 2, whose first block counts them."""
    world = World()
    chart = OneTimeChart(world)
    chart.deposit()
    founding = world.founding
    world.present = NextEpochConfig(1, Epoch(0), Height(1), founding.validators.members, founding.parameters)
    world.adopted = replace(world.present, rules=2, epoch=Epoch(1), first=Height(world.height + 10))
    world.application = two.RULES
    Members.enter(world)
    assert world.grant() == Code.OK
    assert world.ask() == Code.OK
    erase(world, (chart.batch_id, 1))
    assert Members.propose(world, "Wald", removal("Wald")) == Code.OK
