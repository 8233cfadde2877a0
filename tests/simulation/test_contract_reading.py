"""Whole nodes in virtual time list rows, serve readers and explain faults, whichever store their rows are in."""

import io
from contextlib import aclosing, asynccontextmanager
from functools import partial

import pytest
from msgspec.structs import replace

from p2pledger.client import contracts
from p2pledger.client.contracts import ContractFault, open_contract
from p2pledger.client.feed import START, open_feed
from p2pledger.client.links import Node
from p2pledger.client.rows import check_page
from p2pledger.contracts.faults import Source
from p2pledger.contracts.listing import Listing
from p2pledger.contracts.parser import translate
from p2pledger.execution.governance import CastVote
from p2pledger.health.deployed.changes import Deploy, Retire
from p2pledger.health.deployed.readers import ContractReadersSet, OneReader
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.wire.contract_api import FollowContract, GetRows, RowsReply
from p2pledger.health.wire.feed_api import Cursor, FeedReply
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.maintenance import snapshot
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, ProofError, Rejected, Unavailable
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.whole.memory_network import MemoryTransport
from p2pledger.wallet.keyring import Wallet
from tests.simulation.test_own_code import live, loaded

pytestmark = pytest.mark.slow

QUEUE = """# The chain keeps neither this comment nor the line numbers.
class Place(NamedTuple):
    owner: Id
    rank: int
class Entry(NamedTuple):
    parity: int
class Taken(NamedTuple):
    rank: int
queue = OrderedTable[Place, Entry](per="owner")
by_parity = Index(queue, "parity")
limits = Table[int, int]()
@action
def put(call: Call, owner: Id, rank: int) -> None:
    queue[Place(owner, rank)] = Entry(rank % 2)
@action
def take(call: Call, owner: Id) -> None:
    place = queue.first(1, owner)[0]
    del queue[place]
    emit(Taken(place.rank))
@action
def check(call: Call, rank: int) -> None:
    entry = queue[Place(call.caller, rank)]
    require("nurse" not in call.roles or limits[entry.parity] > 0, "closed")
"""
POLICY = """class Flagged(NamedTuple): patient: Id
@action
def flag(call: Call, patient: Id) -> None: emit(Flagged(patient))
@holds
def judge(access: Access) -> None: return
"""
OWNER = b"o" * 16
RANKS = range(-10, 30)


def founded(folder, names):
    members = [(name, "hospital") for name in names]
    made = create_consortium(folder, members, name="New", created_ms=WALL_START_MS - 1, rules=4)
    return loaded({one.name: one.home for one in made}, "")


async def filled(ledger):
    contract = await open_contract(ledger, "queue")
    await ledger.submit_all([[contract.operation("put", OWNER, rank)] for rank in reversed(RANKS)])
    return contract


async def deploy(ledger, name="queue"):
    await contracts.propose(ledger, name, Deploy("contract", translate(QUEUE), 2**20))


async def ranks(contract, *source):
    return [row.key["rank"] async for row in contract.rows(*source)]


async def joined(running, home, number, kind):
    person = Wallet(number.to_bytes(32, "big")).at(home.card.organisation)
    async with running.ledger(person.signing) as ledger:
        await ledger.submit(person.registration(kind, bytes(32)), cosigners=[home.office().account])
    return person


@asynccontextmanager
async def followed(running, person, contract):
    home = running.homes[0]
    nodes, transport = [Node(home.card.name, 7421, home.node)], MemoryTransport(running.network, "feed")
    async with (
        running.ledger(person.signing) as ledger,
        open_feed(home.founding, nodes, person.signing, ["contract"], transport=transport, contract=contract) as feed,
        aclosing(contracts.follow_events(ledger, contract or "queue", feed)) as events,
    ):
        yield events


def test_pages_are_proven_and_a_page_of_an_ordered_list_is_complete(tmp_path):
    async def story(running, ledger):
        await deploy(ledger)
        contract = await filled(ledger)
        for source, expected in [(("queue", OWNER), [*RANKS]), (("by_parity", 1), [*RANKS[1::2]]), (("queue",), None)]:
            pages = [await contract.page(*source, limit=7)]
            while pages[-1].next is not None:
                pages.append(await contract.page(*source, limit=7, after=pages[-1].next))
            found = [row.key["rank"] for page in pages for row in page.rows]
            assert found == await ranks(contract, *source) and (found == expected or sorted(found) == [*RANKS] != found)
            assert {page.is_complete for page in pages} == {source == ("queue", OWNER)}
        empty = await contract.page("queue", bytes(16))
        assert (empty.rows, empty.next, empty.is_complete) == ((), None, True)
        with pytest.raises(InvalidInput, match="another listing"):
            await contract.page("by_parity", 0, after=pages[0].next)
        for bad in (
            GetRows(0, "queue", "queue", b"\xc1", b"", 1),
            GetRows(0, "queue", "by_parity", b"\x91\xc3", b"", 1),
        ):
            with pytest.raises(Rejected, match="E_FORMAT"):
                await ledger.ask_unverified(bad, RowsReply)

        async def forgeries(source, equal):
            request = GetRows(0, "queue", source, encode([equal]), b"", 5)
            reply = await ledger.ask_unverified(request, RowsReply)
            listing, (first, second, *rest) = Listing(contract.program, source, [equal]), reply.rows
            with pytest.raises(Unavailable):
                check_page(ledger.epochs.charters, request, listing, reply.height + 1, reply)
            for changes in (
                {"rows": (second, first, *rest)},
                {"rows": (first, first, *rest)},
                {"rows": (replace(first, value=encode([7])), second, *rest)},
                {"next": reply.next + b"\xff"},
                *([{"rows": (first, *rest)}, {"next": None}, {"order": reply.order[1:]}] if reply.order else []),
            ):
                with pytest.raises(ProofError):
                    check_page(ledger.epochs.charters, request, listing, 0, replace(reply, **changes))
            return request, reply

        await forgeries("queue", OWNER)
        request, odd = await forgeries("by_parity", 1)
        with pytest.raises(ProofError, match="not in the listing"):
            check_page(ledger.epochs.charters, request, Listing(contract.program, "by_parity", [0]), 0, odd)
        await contracts.propose(ledger, "queue", Retire())
        assert await ranks(contract, "queue", OWNER) == [*RANKS]

    live(founded(tmp_path, ["North"]), WALL_START_MS, story)


def test_a_reader_gets_the_rows_events_and_faults_of_its_contract_until_the_grant_is_withdrawn(tmp_path):
    (home,) = founded(tmp_path, ["North"])

    async def story(running, ledger):
        await deploy(ledger, "secret")
        await deploy(ledger)
        contract, nurse = await filled(ledger), await joined(running, home, 1, "practitioner")
        await ledger.submit(CredentialIssue(nurse.did, "nurse", bytes(32), 0, 2**50))
        await contract.call("put", nurse.did, 3)
        await contract.call("take", OWNER)
        async with running.ledger(nurse.signing) as own:
            hers = await open_contract(own, "queue", Source(QUEUE, "queue.py"))
            assert await ranks(hers, "queue", nurse.did) == [3]
            for source in (("queue",), ("queue", OWNER), ("by_parity", 1)):
                with pytest.raises(Rejected, match="contract readers grant"):
                    await hers.page(*source)
            with pytest.raises(ContractFault) as unsure:
                await hers.call("check", 3)
            assert ([place.line for place in unsure.value.fault.places], unsure.value.fault.key) == ([22, 23], None)

            await ledger.submit(ContractReadersSet(OneReader(nurse.did), "queue", True))
            assert await ranks(hers, "queue", OWNER) == [*RANKS[1:]]
            assert (await hers.row("queue", {"owner": OWNER, "rank": 5}))[1] == {"parity": 1}
            with pytest.raises(ContractFault, match=r"queue.py:23, in check: .*\n +table limits, key 1"):
                await hers.call("check", 3)
            with pytest.raises(Rejected, match="E_ROLE"):
                await (await open_contract(own, "secret")).row("limits", 1)
            with pytest.raises(InvalidInput, match="not the source"):
                await open_contract(own, "queue", Source(QUEUE.replace("closed", "shut")))
        for other in ("secret", None):
            with pytest.raises(Rejected, match="E_ROLE"):
                async with followed(running, nurse, other) as events:
                    await anext(events)
        with pytest.raises(Rejected, match="E_ROLE"):
            async with followed(running, nurse, "queue") as events:
                assert [(await anext(events))[1] for _ in range(2)] == ["contract-changed", "Taken"]
                await ledger.submit(ContractReadersSet(OneReader(nurse.did), "queue", False))
                await contract.call("take", OWNER)
                await anext(events)

    live([home], WALL_START_MS, story)


def test_a_reader_of_all_contracts_learns_of_every_change_but_gets_no_event_about_people_or_from_a_policy(tmp_path):
    north, south = founded(tmp_path, ["North", "South"])

    async def story(running, ledger):
        service, member = await joined(running, north, 1, "service"), ledger.as_account(north.office().account)
        await deploy(ledger)
        mixed = await member.submit(CastVote(1, True), CredentialIssue(service.did, "claims", bytes(32), 0, 2**50))
        await contracts.propose(ledger, "vip", Deploy("policy", translate(POLICY), 0))
        await deploy(ledger, "other")
        await member.submit(CastVote(2, True), CastVote(3, True))
        await (await open_contract(ledger, "vip")).call("flag", OWNER)
        await (await filled(ledger)).call("take", OWNER)
        transport = MemoryTransport(running.network, "feed")
        nodes = [Node("North", 7421, north.node)]
        follow = partial(open_feed, north.founding, nodes, service.signing, ["contract"], transport=transport)
        after = Cursor(mixed.executed.receipt.height, mixed.executed.receipt.index + 1)
        with pytest.raises(Rejected, match=f"a contract has changed .* resume from {after}"):
            async with follow() as feed:
                await anext(feed)
        async with follow(after) as feed:
            assert [(await anext(feed)).event.version for _ in ("vip", "other")] == [1, 1]
            assert (await anext(feed)).event.row == "Taken"

    live([north, south], WALL_START_MS, story)


def test_a_subscription_to_a_contract_that_could_never_deliver_is_refused(tmp_path):
    (home,) = founded(tmp_path, ["North"])

    async def story(running, ledger):
        await deploy(ledger)
        patient = await joined(running, home, 1, "patient")
        for contract in ("queue", None):
            with pytest.raises(Rejected, match="contract readers grant"):
                async with followed(running, patient, contract) as events:
                    await anext(events)
        with pytest.raises(Rejected, match="ask for the topic"):
            await ledger.ask_unverified(FollowContract(0, START, ("access",), None, "queue"), FeedReply)

    live([home], WALL_START_MS, story)


def test_nodes_take_the_same_first_entry_from_memory_from_disk_and_from_a_snapshot(tmp_path):
    north, south = founded(tmp_path, ["North", "South"])

    async def take(ledger, left):
        """With two validators, a proven listing shows that both have computed the same state."""
        contract = await open_contract(ledger, "queue")
        for _ in range(3):
            await contract.call("take", OWNER)
        assert await ranks(contract, "queue", OWNER) == [*RANKS[-left:]]
        assert await ranks(contract, "by_parity", 0) == [rank for rank in RANKS[-left:] if rank % 2 == 0]

    async def begin(running, ledger):
        await deploy(ledger)
        await ledger.as_account(north.office().account).submit(CastVote(1, True))
        await filled(ledger)
        await take(ledger, 37)

    live([north, south], WALL_START_MS, begin)
    snapshot.save(south, saved := io.BytesIO())
    snapshot.install(north, io.BytesIO(saved.getvalue()))
    live([north, south], WALL_START_MS + 100_000, lambda _, ledger: take(ledger, 34))
