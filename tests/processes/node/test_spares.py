"""A node and its spare, real processes with one signer: whichever runs speaks, and never both (P25)."""

import signal
import time
from pathlib import Path

import pytest
import trio

from p2pledger.primitives.errors import Unavailable
from tests.processes.node.health import height, hospital, load, until, votes_are_heard
from tests.processes.node.spared import SPARE, spared

pytestmark = pytest.mark.process
WITHIN_S = 30.0


@pytest.mark.extended("processes")
async def test_a_spare_votes_when_its_node_dies_and_the_node_when_its_spare_stands_still(consortium):
    """Who stands by follows the chain, and knows what the other has said; nobody sees one key contradict itself."""
    cluster = consortium(4)
    *friends, name = cluster.names

    async def follows(standby: str) -> None:
        reached = await height(cluster, friends[0])

        async def there() -> bool:
            return "ops" in cluster.member(standby).ports() and await height(cluster, standby) >= reached

        await until(there, f"height {reached} at {standby!r}, which stands by", WITHIN_S)

    await cluster.start()
    await cluster.wait_ready()
    await cluster.stop()  # a member that gets a spare has voted before
    with spared(cluster, name) as signer:
        await cluster.start(*friends, name)
        await cluster.wait_ready()
        await cluster.start(SPARE)
        async with hospital(cluster, friends) as at, load(at, 1) as running:
            for gone, follower in ((name, SPARE), (SPARE, name)):
                await running.more(5)
                await follows(follower)
                if gone == name:
                    cluster.kill(gone)
                else:
                    cluster.member(gone).process.send_signal(signal.SIGSTOP)
                began_s, above = (
                    time.monotonic(),
                    await height(cluster, friends[0]) + cluster.founding.parameters.window,
                )
                await cluster.wait_ready(follower, timeout_s=WITHIN_S)
                await votes_are_heard(at, above, WITHIN_S, friends)
                print(f"{follower!r} votes {time.monotonic() - began_s:.1f} s after {gone!r} was gone")
                if gone == name:
                    await cluster.start(gone)
            cluster.member(SPARE).process.send_signal(signal.SIGCONT)

            async def stands_by() -> bool:
                return any(event["event"] == "another_copy_speaks" for event in cluster.events(SPARE))

            await until(stands_by, "the end of the spare's voice", WITHIN_S)
            above = await height(cluster, friends[0]) + cluster.founding.parameters.window
            await votes_are_heard(at, above, WITHIN_S, friends)
        for one in (*friends, name):
            assert not await cluster.metric(one, "p2pledger_consensus_equivocations_total")
            assert not any(event["event"] == "rollback_seen" for event in cluster.events(one))
        signer.kill()

        async def says_so() -> bool:
            return "nobody signs this node's votes" in await cluster.ops(name, "/readyz?verbose")

        await until(says_so, "a word about the signer", WITHIN_S)


async def test_a_copy_that_waits_for_its_signer_stops_when_it_is_told_to(consortium):
    cluster = consortium(4)
    name = cluster.names[0]
    layout = cluster.member(name).layout
    layout.key("consensus").unlink()
    with layout.config.open("a") as config:
        config.write(f'[signer]\nat = "unix:{cluster.member(name).home}/nobody"\n')
    await cluster.start(name)

    async def waits() -> bool:
        return any(event["event"] == "standing_by" for event in cluster.events(name))

    await until(waits, "a word about the signer", WITHIN_S)
    await cluster.stop(name)


async def relay(listening: Path, to: Path, scope: trio.CancelScope) -> None:
    """A way to the signer that ends with the scope."""

    async def copy(source: trio.SocketStream, sink: trio.SocketStream) -> None:
        try:
            async for data in source:
                await sink.send_all(data)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        await sink.aclose()

    async def serve(caller: trio.SocketStream) -> None:
        try:
            signer = await trio.open_unix_socket(to)
        except FileNotFoundError, ConnectionRefusedError:  # the node may be up before its signer; it calls again
            return
        async with signer, trio.open_nursery() as nursery:
            nursery.start_soon(copy, caller, signer)
            nursery.start_soon(copy, signer, caller)

    with scope, trio.socket.socket(trio.socket.AF_UNIX) as bound:
        await bound.bind(str(listening))
        bound.listen()
        await trio.serve_listeners(serve, [trio.SocketListener(bound)])


@pytest.mark.extended("processes")
async def test_a_node_cut_off_from_its_signer_alone_makes_way_for_its_spare(consortium):
    """It still reaches the members, and they would keep their links to it."""
    cluster = consortium(4)
    *friends, name = cluster.names
    way = trio.CancelScope()
    with spared(cluster, name):
        first = cluster.member(name)
        signer = first.home.with_name("signer")
        config = first.layout.config
        config.write_text(config.read_text().replace(f"{signer}/socket", f"{signer}/way"))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(relay, signer / "way", signer / "socket", way)
            await cluster.start(*friends, name)
            await cluster.wait_ready()
            await cluster.start(SPARE)
            async with hospital(cluster, friends) as at, load(at, 1) as running:
                await running.more(5)
                way.cancel()
                began_s, above = (
                    time.monotonic(),
                    await height(cluster, friends[0]) + cluster.founding.parameters.window,
                )
                await cluster.wait_ready(SPARE, timeout_s=WITHIN_S)
                await votes_are_heard(at, above, WITHIN_S, friends)
                print(f"{SPARE!r} votes {time.monotonic() - began_s:.1f} s after {name!r} had lost the signer")

                async def says_so() -> bool:
                    try:
                        return "nobody signs this node's votes" in await cluster.ops(name, "/readyz?verbose")
                    except Unavailable:  # The ops port is closed while the node restarts as a standby.
                        return False

                await until(says_so, "a word about the signer", WITHIN_S)
