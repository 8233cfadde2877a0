"""Several programs use the key of one account at the same time, and none of them notices."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import pytest
import trio
from msgspec import structs

from p2pledger.chain.transaction import parse, sign
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.nonce_proofs import Verdict
from p2pledger.client.nonces import LANES, Lane
from p2pledger.client.submission import Receipt, _UnstoredAttempts
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.wire.api import (
    AccountReply,
    AwaitReceipt,
    GetAccount,
    GetNonceUse,
    GetStatus,
    NonceUseReply,
    ReceiptReply,
    Submit,
)
from p2pledger.network.port import ClientSettings
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import Nonce
from tests.support.client.chain import Chain
from tests.support.client.nodes import QUICK, HonestNode, MisbehavingNode, client_of, status_of
from tests.support.health.world import BERG, TAL
from tests.support.ledger.ledger import key
from tests.unit.client.test_ledger import recorded

pytestmark = pytest.mark.slow

GATEWAY = key("gateway")


@pytest.fixture
def chain() -> Chain:
    chain = Chain()
    chain.tick()
    return chain


@asynccontextmanager
async def programs(chain: Chain, count: int, account: SigningKey = GATEWAY) -> AsyncIterator[list[LedgerClient]]:
    """Each with connections of its own."""
    async with client_of(chain, [HonestNode(chain) for _ in range(2)], account) as first, AsyncExitStack() as stack:
        others = [
            await stack.enter_async_context(open_ledger(chain.founding, first.nodes, account, QUICK, first.time.now_s))
            for _ in range(count - 1)
        ]
        yield [first, *others]


async def test_gateways_with_one_persons_key_submit_side_by_side(chain: Chain) -> None:
    """Each counts in a lane of its own; who meets another one tries again, and nothing is refused or done twice."""
    done: list[Receipt] = []

    async def work(client: LedgerClient, first: int) -> None:
        for number in range(8):
            done.append(await client.submit(recorded(first + number)))

    async with programs(chain, 3) as gateways, trio.open_nursery() as nursery:
        for place, gateway in enumerate(gateways):
            nursery.start_soon(work, gateway.as_account(BERG), 100 * place)
    assert len({receipt.executed.receipt.transaction for receipt in done}) == 24
    assert {receipt.code for receipt in done} == {Code.OK}


async def test_programs_that_know_of_no_others_give_way_too(chain: Chain) -> None:
    """The command line beside a gateway: a nonce that somebody was faster to use costs another question."""
    async with programs(chain, 2, BERG) as (one, other):
        await one.submit(recorded(1))
        await other.submit(recorded(2))
        outcomes = await one.submit_all([[recorded(number)] for number in range(10, 15)])
        assert [getattr(outcome, "code", outcome) for outcome in outcomes] == [Code.OK] * 5
        assert (await other.submit(recorded(3))).code == Code.OK


async def test_what_may_still_execute_is_not_signed_again(chain: Chain) -> None:
    """Two transactions that do the same must not both execute."""
    async with programs(chain, 1) as (program,):
        client = program.as_account(BERG)
        data = await client.sign(recorded(1))
        receipt = await client.send(data)
        assert (await client.look_up([data])).executed == receipt.executed
        rival = sign(chain.chain, BERG, parse(data).body.nonce, client.expiry(), [recorded(2)])
        assert await client.look_up([rival]) is Verdict.LOST
        assert (await client.look_up([rival, data])).executed == receipt.executed, "an earlier attempt is no rival"
        ahead = sign(chain.chain, BERG, Nonce(5_000), client.expiry(), [recorded(2)])
        assert await client.look_up([ahead]) is Verdict.OPEN, "its turn may come"


@pytest.mark.parametrize(("nodes", "verdict"), [(1, Verdict.OPEN), (2, Verdict.LOST)])
@pytest.mark.parametrize("cause", ["passed", "expired"])
async def test_that_a_nonce_was_never_used_needs_f_plus_1_nodes(chain, nodes, verdict, cause):
    async with client_of(chain, [HonestNode(chain) for _ in range(nodes)], BERG) as client:
        nonce = await client.next_nonce()
        waiting = sign(chain.chain, BERG, nonce, client.expiry(), [recorded(1)])
        assert await client.look_up([waiting]) is Verdict.OPEN
        if cause == "expired":
            chain.now_ms = client.expiry() + 1
        else:
            for step in (1, 2):
                await client.send(sign(chain.chain, BERG, nonce + 600 * step, client.expiry(), [recorded(10 + step)]))
        assert await client.look_up([waiting]) is verdict


async def test_nodes_that_have_archived_the_receipts_prove_nothing(chain):
    async def archived(node, request):
        if isinstance(request, GetNonceUse):
            return NonceUseReply(request.id, None, None, False, chain.now_ms, chain.now_ms)
        return None

    async with client_of(chain, [MisbehavingNode(chain, archived) for _ in range(4)], BERG) as client:
        assert await client.look_up([await client.sign(recorded(1))]) is Verdict.OPEN


async def test_one_node_can_prove_that_another_transaction_has_the_nonce(chain):
    async with client_of(chain, [HonestNode(chain)], BERG) as client:
        await client.submit(recorded(1))
        chain.run(sign(chain.chain, BERG, client._numbers._next, client.expiry(), [recorded(2)]))
        chain.tick()
        assert (await client.submit(recorded(3))).code == Code.OK


@pytest.mark.parametrize("lie", ["passed", "bare id", "other nonce", "unexecuted body", "own body"])
async def test_a_node_that_executes_a_transaction_and_denies_it_gets_no_second_one(chain, lie):
    chain.run(chain.signed(BERG, recorded(7)))
    chain.tick()
    earlier = chain.receipts[BERG.public, chain.nonces[BERG.public]]

    async def deny(node, request):
        if isinstance(request, Submit):
            with suppress(Rejected):
                node.take_in(request)
            raise Rejected(Code.E_NONCE, "used")
        if isinstance(request, AwaitReceipt):
            return ReceiptReply(request.id, earlier, chain.evidence(earlier))
        if isinstance(request, GetNonceUse):
            if next(lies) == 3:
                scope.cancel()
            body = {
                "other nonce": chain.bodies[earlier.receipt.transaction],
                "unexecuted body": parse(sign(chain.chain, BERG, request.nonce, 1, [recorded(8)])).envelope.body,
                "own body": parse(node.submitted[0]).envelope.body,
            }.get(lie)
            used_by = None if lie == "passed" else earlier.receipt.transaction
            return NonceUseReply(request.id, used_by, body, False, chain.now_ms, 0)
        return None

    liar, lies = MisbehavingNode(chain, deny), itertools.count(1)
    async with client_of(chain, [liar], BERG) as client:
        with trio.CancelScope() as scope:
            await client.submit(recorded(1))
    assert scope.cancelled_caught and len(set(liar.submitted)) == 1


@pytest.mark.parametrize(("nodes", "verdict"), [(1, Verdict.OPEN), (2, Verdict.LOST)])
async def test_nodes_of_an_earlier_release_are_asked_only_what_they_know(chain, nodes, verdict):
    async def released(node, request):
        assert not isinstance(request, GetNonceUse)
        if isinstance(request, GetStatus):
            return structs.replace(status_of(chain, request.id), version="0.3.0")
        return None

    async with client_of(chain, [MisbehavingNode(chain, released) for _ in range(nodes)], BERG) as client:
        data = await client.sign(recorded(1))
        await client.send(data)
        rival = sign(chain.chain, BERG, parse(data).body.nonce, client.expiry(), [recorded(2)])
        assert await client.look_up([rival]) is verdict


async def test_a_stored_transaction_of_another_key_is_never_signed_again(chain):
    """A program's wallet was replaced before it learned that its transaction had executed."""
    data = sign(chain.chain, TAL, Nonce(900), chain.now_ms + 10_000, [recorded(1)])
    chain.run(data)
    chain.now_ms += 20_000
    chain.tick()

    async def expired(node, request):
        if isinstance(request, Submit) and request.transaction == data:
            raise Rejected(Code.E_TX_EXPIRED, "expired")
        if isinstance(request, AwaitReceipt) and request.account != BERG.public:
            raise Rejected(Code.E_ROLE, "only your own receipts")

    node, attempts = MisbehavingNode(chain, expired), _UnstoredAttempts()
    attempts.signed = [data]
    async with client_of(chain, [node], BERG) as client:
        with pytest.raises(Unavailable, match="signed with another key"):
            await client.submit_once(attempts, recorded(1))
    assert not node.submitted


def pass_window(chain):
    """Move the window of BERG past all its nonces so far, without using the next one."""
    for step in (1, 2):
        chain.run(sign(chain.chain, BERG, Nonce(600 * step), chain.now_ms + 60_000, [recorded(10 + step)]))
    chain.tick()


async def test_a_transaction_that_leaves_the_window_before_it_is_ordered_is_signed_again(chain):
    async def overtaken(node, request):
        if isinstance(request, Submit) and not node.submitted:
            pass_window(chain)

    async with client_of(chain, [MisbehavingNode(chain, overtaken), HonestNode(chain)], BERG) as client:
        assert (await client.submit(recorded(1))).code == Code.OK


async def test_the_receipt_of_a_late_replay_does_not_hide_a_success(chain):
    """A transaction that is ordered again after its nonce has left the window gets a second receipt, with E_NONCE."""

    async def replaying(node, request):
        if isinstance(request, Submit) and not replays:
            accepted = node.take_in(request)
            pass_window(chain)
            replays.extend(chain.run(request.transaction).receipts)
            chain.tick()
            return accepted
        if isinstance(request, AwaitReceipt):
            return ReceiptReply(request.id, replays[0], chain.evidence(replays[0]))
        return None

    replays, honest = [], HonestNode(chain)
    async with client_of(chain, [MisbehavingNode(chain, replaying), honest], BERG) as client:
        receipt = await client.submit(recorded(1))
    assert replays[0].receipt.code == Code.E_NONCE
    assert (receipt.code, receipt.executed.receipt.transaction) == (Code.OK, replays[0].receipt.transaction)


@pytest.mark.parametrize(("is_archived", "verdict"), [(False, Verdict.LOST), (True, Verdict.OPEN)])
async def test_nodes_of_an_earlier_release_show_that_the_window_has_passed_a_nonce(chain, is_archived, verdict):
    async def released(node, request):
        if isinstance(request, GetStatus):
            return structs.replace(status_of(chain, request.id), version="0.3.0")
        if isinstance(request, AwaitReceipt) and is_archived:
            raise Rejected(Code.E_NOT_FOUND, "this node no longer has the receipt")
        return None

    async with client_of(chain, [MisbehavingNode(chain, released) for _ in range(2)], BERG) as client:
        waiting = await client.sign(recorded(1))
        assert await client.look_up([waiting]) is Verdict.OPEN
        pass_window(chain)
        assert await client.look_up([waiting]) is verdict


async def test_a_bulk_submission_catches_up_with_other_clients_first(chain, monkeypatch):
    """One node cannot prove that a passed nonce was never used, so the client must not sign with one."""
    monkeypatch.setattr("p2pledger.client.nonces._CURRENT_S", 0.0)
    async with client_of(chain, [HonestNode(chain)], BERG) as client:
        await client.submit_all([[recorded(1)]])
        pass_window(chain)
        assert [getattr(one, "code", one) for one in await client.submit_all([[recorded(2)]])] == [Code.OK]


async def test_a_nonce_beyond_the_window_from_one_node_is_outvoted(chain):
    async def high(node, request):
        return AccountReply(request.id, "organisation", Nonce(5_000), None) if isinstance(request, GetAccount) else None

    async with client_of(chain, [MisbehavingNode(chain, high), HonestNode(chain), HonestNode(chain)], BERG) as client:
        assert (await client.submit(recorded(1))).code == Code.OK


async def test_equal_calls_with_one_nonce_in_one_millisecond_are_two_transactions(chain):
    call = ContractCall("beds", bytes(32), "book", 1, b"\x90")
    async with programs(chain, 2, BERG) as clients:
        one, other = [parse(await client.sign(call)) for client in clients]
    assert (one.body.nonce, one.body.expires_ms) == (other.body.nonce, other.body.expires_ms)
    assert one.id != other.id


async def test_more_clients_than_lanes_and_sessions_share_a_key(chain):
    count, done = ClientSettings().sessions_per_account_max + 6, []

    async def work(client, first):
        done.extend([await client.submit(recorded(first + number)) for number in range(2)])

    async with client_of(chain, [HonestNode(chain)], BERG) as first, AsyncExitStack() as stack:
        opened = partial(open_ledger, chain.founding, first.nodes, BERG, ClientTimeouts(), first.time.now_s)
        clients = [await stack.enter_async_context(opened()) for _ in range(count)]
        async with trio.open_nursery() as nursery:
            for place, client in enumerate(clients):
                nursery.start_soon(work, client, 10 * place)
    assert len({receipt.executed.receipt.transaction for receipt in done}) == 2 * count


async def test_a_window_of_nonces_that_were_never_sent_is_used_again(chain):
    async with client_of(chain, [HonestNode(chain)], BERG) as client:
        await client.submit(recorded(1))
        for _ in range(2 * limits.NONCE_WINDOW):
            await client._numbers.lease(0)
            client._numbers.release(None)
        assert (await client.submit(recorded(2))).code == Code.OK


def test_under_asyncio_the_error_names_what_to_use(chain):
    async def main():
        async with open_ledger(chain.founding, [], BERG):
            pass

    with pytest.raises(RuntimeError, match=r"Under asyncio, use p2pledger\.aio\.connect\(\)"):
        asyncio.run(main())


def test_lanes_share_no_number_and_stay_in_the_window() -> None:
    lane = Lane()
    before = [lane.first_from(start) for start in range(1, 200)]
    assert {number % LANES for number in before} == {before[0] % LANES}
    assert all(start <= number < start + LANES for start, number in enumerate(before, 1))
    lane.leave()
    assert lane.first_from(1) % LANES != before[0] % LANES
    assert (lane.width + 1) * LANES <= limits.NONCE_WINDOW
