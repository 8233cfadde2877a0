"""Who waits for the receipt of its own without a task: answered in time, told when it took too long, or forgotten."""

import trio
import trio.testing

from p2pledger.engine.events import BlockExecuted, Now
from p2pledger.health.wire import api
from p2pledger.node.client_port.receipts import LULL_S
from p2pledger.node.client_port.server import Server
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Height, Nonce
from tests.support.health.world import DOCTOR, PATIENT
from tests.unit.node.client_port.test_server_attacks import by, server

__all__ = ["server"]


def asks(nonce: int, account: AccountKey, proven: bool = False) -> api.AwaitReceipt:
    return api.AwaitReceipt(1, account, Nonce(nonce), proven, 5_000)


def at(server: Server, monotonic_ms: int) -> None:
    server.receipts.now = lambda: Now(monotonic_ms, 0)


def test_who_waits_is_answered_told_or_forgotten(server: Server) -> None:
    """A receipt that is there comes at once; a time that is over is said; a session that is gone leaves nothing."""
    at(server, 0)
    replies: list[api.Reply | Rejected] = []
    session, gone = by(PATIENT), by(PATIENT)
    own = AccountKey(PATIENT.public)
    assert server.take(session, asks(9, own), replies.append)
    assert server.take(gone, asks(9, own), replies.append)
    server.receipts.expire({session})
    assert not replies
    at(server, 5_000)
    server.receipts.expire({session})
    [told] = replies
    assert isinstance(told, api.Failure) and told.code == Code.E_BUSY
    assert not (server.receipts.waiting or server.receipts._awaited)


def test_proofs_and_receipts_of_others_are_the_handlers_business(server: Server) -> None:
    """It knows who may see them."""
    at(server, 0)
    assert not server.take(by(DOCTOR), asks(7, AccountKey(PATIENT.public)), print)
    assert not server.take(by(PATIENT), asks(7, AccountKey(PATIENT.public), proven=True), print)
    assert not server.take(by(PATIENT), api.GetStatus(1), print)


async def test_who_looks_at_the_state_on_a_busy_chain_looks_now_and_then_and_after_the_last_block(
    server: Server, autojump_clock: trio.testing.MockClock
) -> None:
    """A look after each of a hundred blocks a second would cost as much as the blocks."""
    looks: list[int] = []
    height = 0

    async def look() -> None:
        while True:
            looks.append(height)
            await server.receipts.news()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(look)
        for height in range(1, 101):
            await trio.sleep(0.01)
            server.receipts.on_executed(BlockExecuted(Height(height), (), (), b"", ()))
        await trio.sleep(LULL_S)
        nursery.cancel_scope.cancel()
    assert looks[-1] == 100
    assert len(looks) <= 3 + 1 / LULL_S
