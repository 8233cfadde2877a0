"""The parts of a run on several machines that need no second machine. tests/processes/remote_bench has the rest."""

import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from bench.remote import rpc
from bench.remote.hosts import load_hosts
from bench.remote.kubernetes import Deployment, manifests
from bench.remote.shaper import Shaper
from bench.scenario import load, parse
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.sim.wan import Wan

COUNTERS = Path(__file__).parents[3] / "examples" / "application" / "counters.toml"
DEFAULTS = '\n[defaults]\nknown_hosts = "known"\n'


def hosts_of(folder: Path, text: str):
    (folder / "known").touch()
    (folder / "hosts.toml").write_text(text + DEFAULTS)
    return load_hosts(folder / "hosts.toml")


def test_a_host_is_a_login_or_a_table(tmp_path: Path) -> None:
    hosts = hosts_of(
        tmp_path, 'hosts = ["ann@one:2222", "[fd00::2]", { ssh = "three", user = "bo", role = "clients" }]'
    )
    assert [host.login for host in hosts] == [("ann", "one", 2222), ("", "fd00::2", None), ("bo", "three", None)]
    assert {host.known_hosts for host in hosts} == {str(tmp_path / "known")}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("one.example", "is not TOML"),
        ("hosts = []", "must list 1 to 100"),
        ('host = ["one"]', "'host' is misplaced"),
        ('hosts = ["-oOption=1"]', "must have the form"),
        ('hosts = ["one:70000"]', "must have the form"),
        ('hosts = ["one", "one"]', "listed 2 times"),
        ('hosts = [{ ssh = "one", rol = "clients" }]', "host 1: .*`rol`"),
        ('hosts = [{ ssh = "one", role = "clients" }]', "no place for the validators"),
        ('hosts = [{ ssh = "one", known_hosts = "" }]', "host keys are always checked"),
        ('hosts = [{ ssh = "one", identity = "missing" }]', "private key"),
        ('hosts = [{ ssh = "one", agent = "one:1" }]', "either `ssh` or `agent`"),
    ],
)
def test_a_mistake_in_a_hosts_file_is_named(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        hosts_of(tmp_path, text)


class Far:
    was_cancelled = False

    async def double(self, values: tuple[int, ...]) -> tuple[int, ...]:
        if not values:
            raise InvalidInput("nothing to double")
        return tuple(2 * value for value in values)

    async def wait(self) -> None:
        try:
            await trio.sleep_forever()
        finally:
            self.was_cancelled = True


@asynccontextmanager
async def linked(far: Far) -> AsyncIterator[rpc.Link]:
    ours, theirs = memory_stream_pair()
    link = rpc.Link("host", ours)
    await theirs.send_all(b"Welcome, says a login script")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rpc.serve, far, theirs)
        assert await link.await_greeting()
        nursery.start_soon(link.run)
        yield link
        nursery.cancel_scope.cancel()


async def test_results_errors_and_cancellation_cross_a_link(autojump_clock) -> None:
    async with linked(far := Far()) as link:
        assert await link.call(Far.double, (1, 2)) == (2, 4)
        with pytest.raises(Unavailable, match=r"^host: nothing to double$"):
            await link.call(Far.double, ())
        with trio.move_on_after(1):
            await link.call(Far.wait)
        await wait_all_tasks_blocked()
        assert far.was_cancelled
        link.fail("lost")
        with pytest.raises(Unavailable, match="host: lost"):
            await link.call(Far.double, (1,))


async def test_an_agent_gives_up_on_a_silent_controller(autojump_clock) -> None:
    await rpc.serve(Far(), memory_stream_pair()[0])
    assert trio.current_time() == rpc.SILENCE_S_MAX


async def test_a_validators_links_share_its_uplink_and_only_its_own_data_is_delayed(autojump_clock) -> None:
    shaper = Shaper(Wan(rtt_ms=((0, 100, 200), (100, 0, 0), (200, 0, 0)), bandwidth_mbit=0.008), 1)
    async with trio.open_nursery() as nursery:
        ends = []
        for other in (1, 2):
            (node, local), (remote, peer) = memory_stream_pair(), memory_stream_pair()
            nursery.start_soon(shaper.join, local, remote, 0, other)
            await node.send_all(bytes(1_000))  # One second of the uplink.
            await wait_all_tasks_blocked()
            ends.append((node, peer))
        for (_, peer), due_s in zip(ends, (1.05, 2.1), strict=True):
            assert len(await peer.receive_some()) == 1_000
            assert trio.current_time() == pytest.approx(due_s)
        await peer.send_all(b"reply")
        assert await node.receive_some() == b"reply" and trio.current_time() == pytest.approx(2.1)
        shaper.cut(0)  # This ends both tasks, and with them the nursery.


def test_the_manifests_carry_the_scenario_and_its_application() -> None:
    objects = {one["kind"]: one for one in manifests(load(COUNTERS), Deployment("run", "image", 4, 1))}
    items = objects["Pod"]["spec"]["volumes"][-1]["configMap"]["items"]
    files = {item["path"]: base64.b64decode(objects["ConfigMap"]["binaryData"][item["key"]]) for item in items}
    source, _, _ = json.loads(files["scenario.json"])["stages"][0]["workload"].partition(":")
    assert files[source] == COUNTERS.with_suffix(".py").read_bytes()
    assert files["hosts.toml"].count(b"[[hosts]]") == objects["StatefulSet"]["spec"]["replicas"] == 5


@pytest.mark.parametrize(
    ("stage", "words"),
    [
        ('workload = "helth"', "unknown workload 'helth'"),
        ('workload = "missing.py:Moves"', "stage own: cannot load"),
        ('workload = "examples.application.counters:Counters"', "not a p2pledger.sim.Workload"),
        ('workload = "examples.application.counters:Moves"\nzipf = 1.0', "would have no effect"),
    ],
)
def test_a_mistake_in_a_stages_workload_is_named(stage: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        parse(f'name = "a"\n[[stages]]\nname = "own"\n{stage}\n[[stages.points]]\nname = "p"', "a.toml")
