"""What a node sends to clients of earlier releases. `tests/releases` runs those releases themselves."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio

from p2pledger.client import LedgerClient, Node, open_ledger
from p2pledger.client.members import membership
from p2pledger.execution import keys
from p2pledger.execution.governance import CastVote, Propose, Ready
from p2pledger.execution.proposals import RulesChange
from p2pledger.health import event_versions, state_keys
from p2pledger.health.access.log import decode_line
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.key_release import release_log
from p2pledger.health.registry import decode_event
from p2pledger.health.wire import api
from p2pledger.health.wire.api import NODE
from p2pledger.health.wire.bulk_read_api import GetAffairs
from p2pledger.health.wire.feed_api import Cursor, Subscribe
from p2pledger.health.wire.patient_api import GetMergedConsents
from p2pledger.home.home import Home
from p2pledger.network import connection
from p2pledger.network.client_version import ClientProgram
from p2pledger.network.clients import ClientServer, Session
from p2pledger.network.epoch_api import GetPassages
from p2pledger.network.fork import PROBE, Fork
from p2pledger.node.client_port.released_clients import CHART_S
from p2pledger.node.client_port.server import Server
from p2pledger.primitives.errors import Code, Rejected
from tests.releases import scenario
from tests.releases.chain import DAY_MS, Chain
from tests.releases.steps.enrolment import PAPER_PATIENT
from tests.releases.steps.records import RELEASED_ACCESS
from tests.support.node.lone import lone_node
from tests.unit.node.counter import server_of

pytestmark = pytest.mark.slow


@dataclass
class Served:
    chain: Chain
    home: Home
    server: Server

    def session(self, declared: int | None = None) -> Session:
        """Return a new connection of the first member, by default from a program that declares nothing."""
        return Session(self.chain.city.card.account, "organisation", "127.0.0.1", program=ClientProgram(declared))

    async def answer(self, request: api.Query, session: Session | None = None):
        return await self.server.released.answer(session or self.session(), request)

    def pid(self, name: str) -> bytes:
        return PAPER_PATIENT if name == "paper" else self.chain.people[name].did

    @asynccontextmanager
    async def client(self) -> AsyncIterator[LedgerClient]:
        home, server = self.home, self.server
        port = ClientServer(
            home.keys.node, home.card.certificate, self.chain.id, server.released.answer, server.role_of, dialect=NODE
        )
        async with trio.open_nursery() as nursery:
            node = Node("127.0.0.1", await nursery.start(port.serve, "127.0.0.1", 0), home.node)
            async with open_ledger(home.founding, [node], self.chain.city.account) as ledger:
                yield ledger
            nursery.cancel_scope.cancel()


@contextmanager
def served(folder: Path, *parts: Callable[[Chain], None]) -> Iterator[Served]:
    created = scenario.create_members(folder)
    chain = Chain(created)
    for part in parts:
        part(chain)
    chain.write_into(created[0].home)
    with lone_node(Home.load(created[0].home, {})) as node:
        node.perform(node.engine.start())
        yield Served(chain, node.home, server_of(node.engine, node.ledger))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    with served(tmp_path_factory.mktemp("open"), scenario.play) as made:
        yield made


@pytest.fixture(scope="module")
def locked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    with served(tmp_path_factory.mktemp("locked"), scenario.play, scenario.lock_out_second_release) as made:
        yield made


def names_in(events) -> list[str]:
    return [type(decode_event(data)).__name__ for data in events]


def height_of(chain: Chain, operation: str) -> int:
    return next(one.executed.receipt.height for one in chain.done if type(one.operations[0]).__name__ == operation)


# Requests


async def test_a_reply_that_both_releases_can_read_is_sent_as_it_is(node: Served) -> None:
    assert isinstance(await node.answer(api.GetLog(1, node.pid("ann"))), api.LogReply)
    assert isinstance(await node.answer(api.GetState(1, keys.CHARTER)), api.StateReply)


async def test_only_the_first_unreadable_reply_of_an_undeclared_connection_is_forked(node: Served) -> None:
    request, session = api.GetLog(1, PAPER_PATIENT), node.session()
    fork = await node.answer(request, session)
    assert "upgrade this program" in fork.older.detail
    assert fork.newer == await node.answer(request, session) == await node.answer(request, node.session(4))
    assert await node.answer(request, node.session(2)) == fork.older


async def test_the_portal_never_gets_a_fork(node: Served) -> None:
    session = node.session()
    await node.answer(GetAffairs(1, PAPER_PATIENT), session)
    assert isinstance(await node.answer(api.GetLog(2, PAPER_PATIENT), session), api.LogReply)


async def test_an_expired_access_is_not_shown_as_absent_to_the_old_audit(node: Served) -> None:
    fork = await node.answer(api.GetState(1, state_keys.released(RELEASED_ACCESS, node.home.validator)))
    assert (fork.older.code, fork.newer.value) == (Code.E_UNKNOWN_KIND, None)
    recent = node.chain.done[-1].events[0].access_id
    assert (await node.answer(api.GetState(1, state_keys.released(recent, node.home.validator)))).value is None


async def test_a_block_has_the_events_of_the_clients_version(node: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    request = api.GetBlock(1, height_of(node.chain, "PaperConsent"))
    fork = await node.answer(request)
    assert names_in(fork.older.receipts[0].events) == ["ConsentGranted"]
    assert names_in(fork.newer.receipts[0].events) == ["ConsentGranted", "PaperRecorded"]
    monkeypatch.setitem(event_versions.EVENT_TAGS, 3, event_versions.EVENT_TAGS[2])  # as if version 4 had added it
    assert await node.answer(request) == fork.older
    assert await node.answer(request, node.session(4)) == fork.newer


@pytest.mark.parametrize("ask", [api.GetState, api.GetCurrent])
async def test_the_third_release_is_told_to_upgrade_for_a_program_of_the_second_language(node: Served, ask) -> None:
    older, newer = (
        ask(1, deployed_keys.program(catalogue.deployment_of(name, node.chain.state).program))
        for name in ("authorisations", "organs")
    )
    assert (await node.answer(older)).value and (await node.answer(newer, node.session(4))).value
    with pytest.raises(Rejected, match=r"E_UNKNOWN_KIND.*upgrade this program"):
        await node.answer(newer)


async def test_a_deeper_proof_is_refused_to_the_second_release_alone(locked: Served) -> None:
    fork = await locked.answer(api.GetLog(1, locked.pid("ann")))
    assert "deeper state tree" in fork.older.detail and isinstance(fork.newer, api.LogReply)


async def test_a_receipt_that_the_second_release_cannot_verify_is_not_called_rejected(locked: Served) -> None:
    doctor = locked.chain.people["doctor"].account
    nonce = keys.window_at(keys.nonces(keys.account_number(doctor, locked.chain.state)), locked.chain.state).highest
    fork = await locked.answer(api.AwaitReceipt(1, doctor, nonce, True, 10_000))
    assert (fork.older.code, "upgrade this program" in fork.older.detail) == (Code.E_BUSY, True)
    assert await locked.answer(api.AwaitReceipt(1, doctor, nonce, True, 30_000)) == fork.newer  # as the portal asks


async def test_epoch_changes_that_the_second_release_can_read_come_in_a_page_of_their_own(locked: Served) -> None:
    everything = (await locked.answer(GetPassages(1, 0), locked.session(4))).passages
    first = (await locked.answer(GetPassages(1, 0))).passages
    assert (first, (await locked.answer(GetPassages(1, len(first)))).passages) == (everything[:-2], everything[-2:])


@pytest.mark.parametrize("patient", ["carol", "bob"])
async def test_bare_consents_go_to_a_command_but_not_to_an_old_gateway(
    node: Served, patient: str, autojump_clock
) -> None:
    """Carol has a condition, and Bob a block. The vault service reads the identity first, on any connection."""
    request = api.GetConsents(1, node.pid(patient))

    async def for_the_second_release():
        reply = await node.answer(request)
        return reply.older if isinstance(reply, Fork) else reply

    consents = (await for_the_second_release()).consents
    await node.answer(api.GetCurrent(1, state_keys.identity(request.pid)))
    with pytest.raises(Rejected, match=r"E_POLICY.*upgrade"):
        await node.answer(request)
    await trio.sleep(CHART_S)
    assert consents and (await for_the_second_release()).consents == consents


async def test_the_third_release_is_still_refused_bare_consents_under_a_policy(node: Served, autojump_clock) -> None:
    """Its vault service takes this refusal as the sign that policies apply."""
    node.server.released._looked_up.clear()
    assert (await node.answer(api.GetConsents(1, node.pid("carol")))).newer.code == Code.E_POLICY


@pytest.mark.parametrize(("patient", "rule"), [("bob", "deny"), ("dora", None), ("ann", None)])
async def test_an_old_gateway_must_ask_its_node_about_a_block_that_may_name_a_group(
    node: Served, patient, rule
) -> None:
    """Bob's block has a single name, which could be a group's. Dora blocks an organisation."""
    request = GetMergedConsents(1, node.pid(patient))
    assert (await node.answer(request)).outage_rule == rule
    assert (await node.answer(request, node.session(4))).outage_rule is None
    if rule:  # The vault service falls back on this request.
        with pytest.raises(Rejected, match="E_POLICY"):
            await node.answer(api.GetConsents(1, request.pid), node.session(3))


async def test_a_library_that_declares_nothing_takes_the_newer_reply(node: Served, monkeypatch) -> None:
    """This is how release 0.3.0 reads. Without the declaration, today's library does the same."""
    async with node.client() as ledger:
        expected = await ledger.log(PAPER_PATIENT)
    monkeypatch.setattr(connection, "declaring_nonce", lambda random: random)
    forks, frames = [], Fork.frames
    monkeypatch.setattr(Fork, "frames", lambda fork: forks.append(fork) or frames(fork))
    async with node.client() as ledger:
        assert await ledger.log(PAPER_PATIENT) == expected
    assert len(forks) == 1


# The feed


class Subscriber:
    """One connection that subscribes to a paper patient's events, from the paper consent on."""

    def __init__(self, node: Served, declared: int | None = None) -> None:
        self._server, self._session = node.server, node.session(declared)
        self._place = Cursor(height_of(node.chain, "PaperConsent"), 0)
        self._request = Subscribe(1, self._place, ("consent", "access"), PAPER_PATIENT)

    async def next(self):
        """Return PROBE, or the first item of the next page."""
        reply = await self._server.next_page(self._session, self._request, self._place)
        if reply is PROBE:
            return reply
        self._place = reply.next
        return reply.items[0]

    async def hang_up(self, after_s: float = 0.0) -> None:
        await trio.sleep(after_s)
        self._session.program.left_s = trio.current_time()


@pytest.fixture
def feeds(node: Served) -> Served:
    node.server.subscribers._attempts.clear()
    return node


async def test_a_subscriber_that_hangs_up_at_a_new_event_and_at_the_probe_gets_what_it_knows(
    feeds: Served, autojump_clock
) -> None:
    first, second, third = (Subscriber(feeds) for _ in range(3))
    assert (await first.next()).is_whole
    await first.hang_up()
    assert await second.next() is PROBE
    await second.hang_up()
    granted, decided = await third.next(), await third.next()
    assert (names_in(granted.executed.events), granted.is_whole) == (["ConsentGranted"], False)
    assert (decode_event(decided.executed.events[0]).basis, decided.is_whole) == ("consent", False)
    assert (await Subscriber(feeds).next()).is_whole


async def test_a_subscriber_that_takes_one_event_again_and_again_loses_none(feeds: Served, autojump_clock) -> None:
    for _ in range(5):
        subscriber = Subscriber(feeds)
        while (item := await subscriber.next()) is PROBE:
            pass
        assert item.is_whole
        await subscriber.hang_up()


@pytest.mark.parametrize("timeout_s", [0.5, 1.5, 2.5])
async def test_a_subscriber_that_polls_with_a_timeout_is_never_taken_for_the_older(
    feeds: Served, timeout_s, autojump_clock
) -> None:
    items = []
    for _ in range(6):
        subscriber = Subscriber(feeds)
        with trio.move_on_after(timeout_s):
            while (item := await subscriber.next()) is PROBE:
                pass
            items.append(item)
            await trio.sleep_forever()
        await subscriber.hang_up()
    assert len(items) >= 3 and all(item.is_whole for item in items)


async def test_a_subscriber_that_declares_its_version_is_never_probed(feeds: Served, autojump_clock) -> None:
    for version in (4, 4, 4, 2):
        subscriber = Subscriber(feeds, version)
        assert (await subscriber.next()).is_whole == (version == 4)
        await subscriber.hang_up()


# The library


async def test_state_proves_a_line_that_the_tree_no_longer_has(node: Served) -> None:
    ann = node.pid("ann")
    async with node.client() as ledger:
        log = await ledger.log(ann)
        for line in (log.lines[0], log.lines[-1]):  # The first was written under protocol version 2.
            height, data = await ledger.state(state_keys.log_line(ann, line.sequence))
            assert (height, decode_line(data)) == (log.height, line)
        _, report = await ledger.state(state_keys.release_line(ann, 1))
        assert release_log.decode_line(report).access_id == RELEASED_ACCESS
        for key in (state_keys.log_line(ann, 0), state_keys.log_line(ann, 10**6), state_keys.release_line(ann, 2)):
            assert await ledger.state(key) == (log.height, None)


@pytest.mark.parametrize("heartbeats", [0, 1])
async def test_an_idle_chain_does_not_deny_its_upgrade(tmp_path: Path, heartbeats: int) -> None:
    def upgrade(chain: Chain) -> None:
        chain.run(chain.city.account, Propose(RulesChange(3)))
        for member in chain.members[1:3]:
            chain.run(member.account, CastVote(1, True))
        chain.wait(DAY_MS)
        for member in chain.members[:3]:
            chain.run(member.node, Ready(1))
        while chain.charter.rules < 3:
            chain.wait()
        for _ in range(heartbeats):
            chain.wait()

    with served(tmp_path, upgrade) as idle:
        async with idle.client() as ledger:
            assert await ledger.can(ContractCall)
        async with idle.client() as ledger:
            found = await membership(ledger)
            assert (found.present.rules, found.following) == (3, None)
            # Release 0.3.0 knows no more than this header.
            assert (await ledger.proven(keys.CHARTER)).anchor.headers[-1].version == 2 + heartbeats
