"""Several programs use the key of one account at the same time, and none of them notices."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from p2pledger.chain.transaction import parse, sign
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.nonces import LANES, Lane
from p2pledger.client.submission import Receipt
from p2pledger.network.api import AccountReply, GetAccount, Reply, Request
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Nonce
from tests.unit.client.chain import Chain
from tests.unit.client.nodes import QUICK, HonestNode, MisbehavingNode, client_of
from tests.unit.client.test_ledger import recorded
from tests.unit.execution.ledger import key
from tests.unit.health.world import BERG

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
        await client.send(data)
        assert not await client._numbers.is_lost(parse(data)), "it is this very one that was executed"
        rival = sign(chain.chain, BERG, parse(data).body.nonce, client.expiry(), [recorded(2)])
        assert await client._numbers.is_lost(parse(rival))
        ahead = sign(chain.chain, BERG, Nonce(5_000), client.expiry(), [recorded(2)])
        assert not await client._numbers.is_lost(parse(ahead)), "its turn may come"


async def test_one_liar_makes_nobody_sign_again(chain: Chain) -> None:
    """It says that the number is long gone, while the others answer nothing."""

    async def lie(node: HonestNode, request: Request) -> Reply | None:
        return AccountReply(request.id, "patient", Nonce(5_000), None) if isinstance(request, GetAccount) else None

    async def refuse(node: HonestNode, request: Request) -> Reply | None:
        raise Rejected(Code.E_INTERNAL, "out of order")

    async with client_of(chain, [MisbehavingNode(chain, lie), MisbehavingNode(chain, refuse)], BERG) as client:
        waiting = sign(chain.chain, BERG, Nonce(1), client.expiry(), [recorded(1)])
        assert not await client._numbers.is_lost(parse(waiting))


def test_lanes_share_no_number_and_stay_in_the_window() -> None:
    lane = Lane()
    before = [lane.first_from(start) for start in range(1, 200)]
    assert {number % LANES for number in before} == {before[0] % LANES}
    assert all(start <= number < start + LANES for start, number in enumerate(before, 1))
    lane.leave()
    assert lane.first_from(1) % LANES != before[0] % LANES
    assert (lane.width + 1) * LANES <= limits.NONCE_WINDOW
