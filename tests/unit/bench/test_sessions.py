"""A session at a node that is busy: the load itself must not make transactions fail."""

import time
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from bench import sessions
from bench.client import Client
from bench.load_plan import NEVER, ClientPlan, PlanItem, SessionPlan, TimingLog
from bench.sessions import LedgerSession
from p2pledger.execution.windows import EMPTY, WINDOW
from p2pledger.health.wire.api import AwaitReceipt, ReceiptReply, SubmitMany
from p2pledger.network.frame import FrameDecoder, encode_frame
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code

OUTCOMES, RECEIPT = 62, 32
BLOCK_S = 0.01


async def node(stream: trio.abc.Stream, busy: dict[int, int]) -> None:
    """Decides by the chain's window of nonces; a transaction is its nonce, `busy` says how often it finds no room."""
    used, decoder = EMPTY, FrameDecoder(limits.CLIENT_FRAME_BYTES_MAX)
    async for data in stream:
        for body in decoder.feed(bytes(data)):
            request, receipts, refusals = decode(SubmitMany, body, limits.CLIENT_FRAME_BYTES_MAX), [], []
            for place, nonce in enumerate(map(int, request.transactions)):
                if busy.get(nonce):
                    busy[nonce] -= 1
                    refusals.append((place, int(Code.E_BUSY), ""))
                elif after := used.use(nonce):
                    used = after
                    receipts.append((place, ((0, 0, 0, int(Code.OK)), ())))
                else:
                    refusals.append((place, int(Code.E_NONCE), ""))
            await trio.sleep(BLOCK_S)
            await stream.send_all(encode_frame(encode((OUTCOMES, request.id, receipts, refusals, True))))


@pytest.mark.parametrize("busy", [{1: 1}, {1: 8}, {7: 3, 900: 6, 2_000: 2}], ids=["once", "for long", "several"])
async def test_what_found_a_node_busy_stays_in_the_window_of_nonces(busy, autojump_clock) -> None:
    """However many of its sender are due behind it, and however long it waits."""
    count, all_done = 4 * WINDOW, trio.Event()
    timings = TimingLog([PlanItem(place, 0, 0, b"", place + 1, b"%d" % (place + 1), 0.0) for place in range(count)])

    def on_done() -> None:
        if timings.finished == count:
            all_done.set()

    session = LedgerSession(SessionPlan(0, bytes(32), ()), None, timings, trio.current_time, on_done, lambda _: False)
    for place in range(count):
        session.put(place)
    ours, theirs = trio.testing.memory_stream_pair()
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node, theirs, dict(busy))
            nursery.start_soon(session.exchange, ours)
            await all_done.wait()
            nursery.cancel_scope.cancel()
    assert set(timings.code) == {Code.OK}
    assert {place + 1: tried for place, tried in enumerate(timings.retries) if tried} == busy


async def slow_prover(stream: trio.abc.Stream, proof_s: float) -> None:
    """Answer all transactions with one block, and then take `proof_s` for each proof."""
    decoder = FrameDecoder(limits.CLIENT_FRAME_BYTES_MAX)
    async for data in stream:
        for body in decoder.feed(bytes(data)):
            request = decode(SubmitMany | AwaitReceipt, body, limits.CLIENT_FRAME_BYTES_MAX)
            if isinstance(request, SubmitMany):
                receipts = [(place, ((0, 0, 0, int(Code.OK)), ())) for place in range(len(request.transactions))]
                await stream.send_all(encode_frame(encode((OUTCOMES, request.id, receipts, [], True))))
            else:
                await trio.sleep(proof_s)
                await stream.send_all(encode_frame(encode((RECEIPT, request.id))))


@pytest.mark.parametrize(("proof_s", "proven", "ends_s"), [(1, [1, 2, 3], 3), (6, [6, 12, NEVER], 15)])
async def test_a_client_waits_for_its_proofs_and_counts_those_that_are_too_late(
    proof_s, proven, ends_s, autojump_clock, monkeypatch
) -> None:
    """All replies arrive before the first proof, as from a node that has a backlog."""
    monkeypatch.setattr("bench.client.load_founding", lambda layout: None)
    monkeypatch.setattr(Client, "now_s", lambda client: trio.current_time())
    monkeypatch.setattr(sessions, "decode", lambda *_: ReceiptReply(0, None, SimpleNamespace(anchor=None)))
    monkeypatch.setattr(sessions, "EpochConfigs", lambda founding: None)
    monkeypatch.setattr(sessions, "check_receipt", lambda *_: None)
    plan = ClientPlan(0, True, 1, 1.0, 15.0, 1.0, "", 1, sessions=(SessionPlan(0, bytes(32), ()),))
    client = Client(plan, [PlanItem(place, 0, 0, bytes(32), place + 1, b"signed", 0.0) for place in range(3)])
    ours, theirs = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(slow_prover, theirs, proof_s)
        nursery.start_soon(client.sessions[0].exchange, ours)
        await client._send_when_due()
        await client.drain()
        nursery.cancel_scope.cancel()
    assert (list(client.timings.proven), trio.current_time()) == (proven, ends_s)
    assert client.missing_proofs == proven.count(NEVER)


async def test_a_closed_loop_doubles_until_it_has_its_number_in_flight(autojump_clock) -> None:
    plan = ClientPlan(0, False, 3_000, 60.0, 1.0, 0.0, "", 1, command=("never-started",))
    client = Client(plan, [PlanItem(place, 0, 0, b"", place, b"", 0.0) for place in range(10_000)])
    client.start = time.monotonic()
    with trio.move_on_after(0.01):
        await client._keep_full()
    sizes = []
    for _ in range(4):
        sizes.append(client.in_flight)
        for _ in range(client.in_flight if len(sizes) < 4 else 0):
            client.on_done()
    assert sizes == [1_000, 2_000, 3_000, 3_000]
    assert all(client.timings.due[: client.next]), "latency counts from when a transaction joins the loop"
