"""Who gets shares from a running node, when, and what is durable before they leave (F-04, I-1, I-2, I-5, I-9)."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from p2pledger.chain.epoch_config import first_epoch_config
from p2pledger.consensus.replica import Replica
from p2pledger.engine.events import Now
from p2pledger.engine.messages import Status
from p2pledger.engine.peer_activity import PeerActivity
from p2pledger.engine.timers import Timers
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.key_release.deposits import DepositTable, newest_table
from p2pledger.health.key_release.policy import ReleaseEntry, ReleaseRequest
from p2pledger.health.key_release.probe import probe_access, probe_label
from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.health.threshold.long_term import LongTerm, LongTermHolder
from p2pledger.health.threshold.one_time import OneTimeHolder
from p2pledger.health.threshold_key.contracts import ActiveKey, newest_key
from p2pledger.health.wire import api
from p2pledger.health.wire.dry_run_api import Foresee, JudgeAccess
from p2pledger.health.wire.share_api import CountShares, ProbeShare
from p2pledger.network.clients import Session
from p2pledger.node.keys import share_release
from p2pledger.node.keys.share_release import NEW_EPOCH_WAIT_MS, ShareReleaseHandler, is_current
from p2pledger.node.monitoring.metrics import make_metrics
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, Epoch, Height, NodeId, ValidatorId, View
from tests.support.health.ceremonies import hold
from tests.support.health.charts import READER, Chart
from tests.support.health.one_time import OneTimeChart
from tests.support.health.world import BERG, DOCTOR, NOTES, NURSE, PATIENT, TAL, World
from tests.support.ledger.ledger import id16, key

pytestmark = pytest.mark.slow


class Tip:
    """What a node's release needs of an engine, of a chain in memory."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.founding, self.chain = world.founding, world.chain
        self.is_at_tip = True
        self.epoch_began_ms = None
        self.me = NodeId(bytes(32))
        self.replica = Replica(first_epoch_config(world.founding), None)
        self.peer_activity = PeerActivity(self.replica, Timers(Now(0, 0)))

    @property
    def validator(self) -> ValidatorId | None:
        return self.founding.validators.of_node(self.me)

    @property
    def executor(self) -> Any:
        world = self._world
        last = SimpleNamespace(time_ms=world.now_ms - 1_000)
        return SimpleNamespace(state=world.state, executed=Height(world.height), last=last)


class Node:
    """One validator of a chart, asked as its client port asks."""

    def __init__(self, chart: Chart) -> None:
        self.chart = chart
        self.tip = Tip(chart.world)
        self.keeper = chart.keepers[0]
        self.durable: list[ReleaseEntry] = []
        self.meanwhile = lambda: None
        """Happens on the chain after the entries are durable."""
        self.new_block = trio.Event()
        self.metrics = make_metrics()
        self.releasing = ShareReleaseHandler(
            self.tip,  # type: ignore[arg-type]
            self.holder_of,
            self.one_time_holder_of,
            self.write_down,
            self.next_block,
            lambda: Now(0, chart.world.now_ms),
            chart.random,
            self.metrics,
            started_at=Height(0),
            threads=0,
        )

    def holder_of(self, active: ActiveKey) -> LongTermHolder | None:
        held = (active.key.key_epoch, active.key.share_epoch) in self.keeper.shares
        return self.keeper.holder(active.key.key_epoch) if held else None

    def one_time_holder_of(self, table: DepositTable) -> OneTimeHolder | None:
        return self.chart.holder(self.keeper) if isinstance(self.chart, OneTimeChart) else None

    async def write_down(self, entries: Sequence[ReleaseEntry]) -> None:
        await trio.lowlevel.checkpoint()
        self.durable += entries
        self.meanwhile()

    async def next_block(self) -> None:
        await self.new_block.wait()

    async def shares(self, request: ReleaseRequest, session: Session | None = None) -> api.SharesReply:
        return await self.releasing.shares(session or by(DOCTOR), api.GetShares(1, request))

    async def refusal(self, request: ReleaseRequest, session: Session | None = None) -> Code:
        with pytest.raises(Rejected) as refused:
            await self.shares(request, session)
        return refused.value.code

    def counted(self, code: Code) -> float:
        return self.metrics.release_refused[code]._value.get()


def by(asker: Any) -> Session:
    return Session(AccountKey(asker.public), "practitioner", "127.0.0.1")


@pytest.fixture
def chart() -> Chart:
    made = Chart()
    assert made.world.grant() == Code.OK
    return made


@pytest.fixture
def node(chart: Chart) -> Node:
    return Node(chart)


async def test_shares_of_all_openings_in_their_order(node: Node, chart: Chart) -> None:
    request = chart.allow(*range(7))
    reply = await node.shares(request)
    assert (reply.validator, reply.index) == (node.keeper.validator, 1)
    assert (reply.key_epoch, reply.share_epoch) == (1, 0)
    judged = chart.may_release(request)
    assert not isinstance(judged, Code)
    for entry, share, capsule, content in zip(judged, reply.shares, chart.capsules, chart.content_keys, strict=False):
        shares = {**chart.shares(entry, capsule), 1: share}
        opened = chart.release.open(capsule, entry.label, entry.access, READER, shares)
        assert (opened.content_key, opened.wrong) == (content, ())
    assert node.durable == list(judged)
    assert node.metrics.release_shares._value.get() == 7


@pytest.mark.parametrize("asker", [NURSE, PATIENT, BERG, key("stranger")])
async def test_only_the_key_of_the_access_may_ask(node: Node, chart: Chart, asker: Any) -> None:
    """The sealed shares would be of no use to it, but who asks is nobody else's to find out or to spend."""
    request = chart.allow(0)
    assert await node.refusal(request, by(asker)) == Code.E_ROLE
    assert node.durable == []
    assert node.counted(Code.E_ROLE) == 1


async def test_no_share_before_its_entry_is_durable(node: Node, chart: Chart, monkeypatch: pytest.MonkeyPatch) -> None:
    """I-9: nothing is even computed before."""
    request = chart.allow(0, 1)
    computed: list[int] = []
    share_of = share_release.policy.share_of

    def seen(*arguments: Any) -> bytes:
        computed.append(len(node.durable))
        return share_of(*arguments)

    monkeypatch.setattr(share_release.policy, "share_of", seen)
    await node.shares(request)
    assert computed == [2, 2]


async def test_a_revocation_that_overtakes_a_release_is_obeyed(node: Node, chart: Chart) -> None:
    """I-2: judged once more at the height at which the shares would leave. The entry stays: it may say too much."""
    request = chart.allow(0)
    node.meanwhile = lambda: chart.world.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn"))  # type: ignore[assignment]
    assert await node.refusal(request) == Code.E_REVOKED
    assert len(node.durable) == 1


async def test_a_block_that_changes_nothing_stops_no_release(node: Node, chart: Chart) -> None:
    request = chart.allow(0)
    node.meanwhile = lambda: chart.world.register("porter", "practitioner", TAL, "Tal")
    assert len((await node.shares(request)).shares) == 1


async def test_no_old_share_after_a_new_sharing_became_active(node: Node, chart: Chart) -> None:
    """I-10, also for a request that was under way."""
    request = chart.allow(0)
    node.meanwhile = lambda: hold(chart.world, CeremonyId(1, 1, 0), chart.keepers)  # type: ignore[assignment,return-value]
    assert await node.refusal(request) == Code.E_NO_SHARE


async def test_a_node_without_its_share_says_so(node: Node, chart: Chart) -> None:
    request = chart.allow(0)
    node.keeper.shares.clear()
    assert await node.refusal(request) == Code.E_NO_SHARE
    assert node.durable == []


async def test_what_the_rule_of_release_refuses_is_refused_and_counted(node: Node, chart: Chart) -> None:
    request = chart.allow(0)
    assert await node.refusal(replace(request, salt=id16("other") * 2)) == Code.E_SCOPE
    assert node.counted(Code.E_SCOPE) == 1
    assert node.durable == []


async def test_openings_of_one_key_epoch_at_a_time(node: Node, chart: Chart) -> None:
    request = chart.allow(0, 1)
    first, second = request.openings
    assert await node.refusal(replace(request, openings=(first, replace(second, key_epoch=2)))) == Code.E_KEY_EPOCH
    unknown = tuple(replace(opening, key_epoch=9) for opening in request.openings)
    assert await node.refusal(replace(request, openings=unknown)) == Code.E_NOT_FOUND


async def test_an_access_that_a_faster_node_has_executed_is_waited_for(node: Node, chart: Chart) -> None:
    chart.allow(0)
    asked = chart.asked(1, name="later")
    replies: list[api.SharesReply] = []
    async with trio.open_nursery() as nursery:

        async def ask() -> None:
            replies.append(await node.shares(chart.request(1, name="later")))

        nursery.start_soon(ask)
        await trio.testing.wait_all_tasks_blocked()
        assert not replies
        assert chart.world.decided(asked).is_allowed
        node.new_block.set()
    assert len(replies) == 1


async def test_an_access_that_does_not_come_is_not_found(
    node: Node, chart: Chart, autojump_clock: trio.testing.MockClock
) -> None:
    assert await node.refusal(chart.request(0)) == Code.E_NOT_FOUND
    assert trio.current_time() == pytest.approx(share_release.ACCESS_WAIT_S)


async def test_a_session_cannot_have_more_under_way_than_its_share(node: Node, chart: Chart) -> None:
    """What is beyond is told to come later; another session is not touched, and room comes back."""
    request, session = chart.allow(0), by(DOCTOR)
    node.releasing._under_way[session] = limits.RELEASE_RECORDS_MAX
    assert await node.refusal(request, session) == Code.E_BUSY
    assert len((await node.shares(request)).shares) == 1
    node.releasing._under_way[session] = share_release.RECORDS_WAITING_MAX
    assert await node.refusal(request) == Code.E_BUSY
    del node.releasing._under_way[session]
    assert len((await node.shares(request, session)).shares) == 1
    assert not node.releasing._under_way


def test_judging_releases_and_writes_nothing(node: Node, chart: Chart) -> None:
    request = chart.allow(0)
    assert node.releasing.judge(api.Judge(5, request)) == api.JudgeReply(5, Code.OK)
    by_doctor, by_nurse = (api.Judge(5, request, AccountKey(reader.public)) for reader in (DOCTOR, NURSE))
    assert node.releasing.judge(by_doctor) == api.JudgeReply(5, Code.OK)
    assert node.releasing.judge(by_nurse) == api.JudgeReply(5, Code.E_ROLE), "the access is the doctor's"
    assert chart.world.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
    assert node.releasing.judge(api.Judge(5, request)) == api.JudgeReply(5, Code.E_REVOKED)
    assert node.durable == []


async def test_an_access_is_judged_without_its_records(node: Node, chart: Chart) -> None:
    """For records that lie on a server of the house: allowed once is not allowed now."""
    access_id = chart.allow(0).access_id

    def judged(reader: SigningKey | None = None, access: bytes = access_id) -> int:
        asked = None if reader is None else AccountKey(reader.public)
        return node.releasing.judge_access(JudgeAccess(5, Bytes16(access), asked)).code

    assert (judged(), judged(DOCTOR), judged(NURSE)) == (Code.OK, Code.OK, Code.E_ROLE)
    assert await node.releasing.is_reader(by(DOCTOR), access_id)
    assert not await node.releasing.is_reader(by(NURSE), access_id)
    assert judged(access=id16("another")) == Code.E_NOT_FOUND
    assert chart.world.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
    assert judged() == Code.E_REVOKED
    node.tip.is_at_tip = False
    assert judged() == Code.E_STALE


async def test_what_is_foreseen_is_what_the_chain_then_decides(node: Node, chart: Chart) -> None:
    """One question about several requests; none of them is written down."""
    world = chart.world
    requests = [
        world.request("allergies"),
        world.request("notes", compartments=(NOTES,)),
        world.request("research", purpose="HRESCH"),
        world.request("nobody", pid=id16("nobody")),
    ]
    height, lines = world.height, world.log()

    async def foreseen(reader: SigningKey) -> list[int]:
        question = Foresee(5, AccountKey(reader.public), tuple(requests))
        return [one.code for one in (await node.releasing.foresee(question)).decisions]

    found = await foreseen(DOCTOR)
    assert found == [Code.OK, Code.E_SCOPE, Code.E_PURPOSE, Code.E_NOT_FOUND]
    assert (await foreseen(NURSE))[0] == Code.E_UNKNOWN_ACTOR
    assert (world.height, world.log()) == (height, lines)
    assert [world.decided(request).decision for request in requests[:3]] == found[:3]


# A node that does not know what the others have decided


def told(node: Node, *heights: int) -> None:
    for card, height in zip(node.tip.founding.genesis.cards[1:], heights, strict=False):
        node.tip.peer_activity.on_peer_message(card.node, Status(Epoch(0), View(0), True, Height(height)))


async def test_a_node_that_is_behind_releases_nothing(node: Node, chart: Chart) -> None:
    """E_STALE while it catches up, and while somebody honest says that the chain is further."""
    request = chart.allow(0)
    window, height = node.tip.founding.parameters.window, chart.world.height
    node.tip.is_at_tip = False
    assert await node.refusal(request) == Code.E_STALE
    node.tip.is_at_tip = True
    told(node, height + window + 1, height + window + 1)
    assert await node.refusal(request) == Code.E_STALE
    told(node, height + window, height + window)
    assert len((await node.shares(request)).shares) == 1


def begin_epoch(node, nursery, meanwhile=lambda: None):
    """Leave the tip for a moment, as every validator does when an epoch begins."""

    async def hear_peers():
        await trio.sleep(NEW_EPOCH_WAIT_MS / 2_000)
        meanwhile()
        node.tip.is_at_tip = True

    node.tip.is_at_tip, node.tip.epoch_began_ms = False, 0
    nursery.start_soon(hear_peers)


@pytest.mark.parametrize("during_release", [False, True])
@pytest.mark.parametrize("is_revoked", [False, True])
async def test_a_read_at_the_start_of_an_epoch_is_judged_once_the_node_is_current(
    node, chart, nursery, autojump_clock, during_release, is_revoked
):
    request = chart.allow(0)

    def missed_block():
        if is_revoked:
            assert chart.world.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK

    def start_epoch():
        chart.world.register("porter", "practitioner", TAL, "Tal")
        begin_epoch(node, nursery, missed_block)

    if during_release:
        node.meanwhile = start_epoch
    else:
        start_epoch()
    if is_revoked:
        assert await node.refusal(request) == Code.E_REVOKED
    else:
        assert len((await node.shares(request)).shares) == 1


async def test_previews_probes_and_counts_wait_at_the_start_of_an_epoch(node, chart, nursery, autojump_clock):
    question = Foresee(5, AccountKey(DOCTOR.public), (chart.world.request("allergies"),))
    begin_epoch(node, nursery)
    assert [one.code for one in (await node.releasing.foresee(question)).decisions] == [Code.OK]

    release, label = LongTerm(newest_key(chart.world.state).key), probe_label(chart.world.chain, 1)
    probe = ProbeShare(1, 1, release.wrap(b"s" * 32, label, chart.random), BoxSecret(bytes(range(32))).public)
    begin_epoch(node, nursery)
    assert len((await node.releasing.probe(by(BERG), probe)).shares) == 1

    async def is_at_tip(_):
        return node.tip.is_at_tip

    node.releasing.count_shares = is_at_tip
    begin_epoch(node, nursery)
    assert await node.releasing.count(by(BERG), CountShares(1)) is True


@pytest.mark.parametrize(("began_ms", "wait_s"), [(None, 0), (0, 1), (-700, 0.3), (-3_600_000, 0)])
async def test_a_node_that_stays_behind_holds_requests_only_in_an_epochs_first_second(
    node, chart, autojump_clock, began_ms, wait_s
):
    node.tip.is_at_tip, node.tip.epoch_began_ms = False, began_ms
    assert await node.refusal(chart.allow(0)) == Code.E_STALE
    assert trio.current_time() == pytest.approx(wait_s)
    assert node.durable == []


def test_one_liar_cannot_make_a_node_silent(node: Node, chart: Chart) -> None:
    told(node, 2**40, chart.world.height, chart.world.height)
    assert is_current(node.tip, Height(0))  # type: ignore[arg-type]


def test_a_restored_home_first_hears_or_executes_something(node: Node, chart: Chart) -> None:
    height = Height(chart.world.height)
    assert not is_current(node.tip, height)  # type: ignore[arg-type]
    chart.world.register("porter", "practitioner", TAL, "Tal")
    assert is_current(node.tip, height)  # type: ignore[arg-type]


def test_strangers_heights_do_not_count(node: Node, chart: Chart) -> None:
    for at in range(3):
        node.tip.peer_activity.on_peer_message(NodeId(bytes([at]) * 32), Status(Epoch(0), View(0), True, Height(2**40)))
    assert is_current(node.tip, Height(0))  # type: ignore[arg-type]


# Probes


@pytest.mark.parametrize("kind", [Chart, OneTimeChart])
async def test_a_probe_opens_nothing_but_itself(kind: type[Chart]) -> None:
    """I-1: a member gets shares without an access, but never for the capsule of a record."""
    chart = kind()
    node, opening, reader = Node(chart), chart.opening(0), BoxSecret(bytes(range(32)))
    state, epoch = chart.world.state, opening.key_epoch
    release = LongTerm(newest_key(state).key) if epoch else newest_table(state).release
    label = probe_label(chart.world.chain, epoch)
    probe = ProbeShare(1, epoch, release.wrap(b"s" * 32, label, chart.random), reader.public)
    shares = {}
    for node.keeper in chart.keepers[:3]:
        reply = await node.releasing.probe(by(BERG), probe)
        shares[reply.index] = reply.shares[0]
    assert release.open(probe.capsule, label, probe_access(reader.public), reader, shares).content_key == b"s" * 32
    assert node.durable == []
    for asker, question, code in (
        (BERG, replace(probe, capsule=opening.capsule), Code.E_CAPSULE),
        (BERG, replace(probe, capsule=b"junk"), Code.E_CAPSULE),
        (BERG, replace(probe, reader=bytes(32)), Code.E_CAPSULE),
        (DOCTOR, probe, Code.E_ROLE),
    ):
        with pytest.raises(Rejected) as refused:
            await node.releasing.probe(by(asker), question)
        assert refused.value.code == code
