"""The verifier: what it counts, what it checks on the spot, and in which order."""

from collections.abc import Sequence
from pathlib import Path
from threading import Event
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.engine.signature_checks import SignatureChecker
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.node.verifier import CHUNK, CHUNK_SIGNATURES, Submission, Verifier
from p2pledger.primitives.errors import Rejected
from tests.support.node.lone import home_of_one, lone_node


async def test_each_signature_of_a_submission_is_counted_once(tmp_path: Path) -> None:
    """A registration carries two signatures; both are counted as a submission's, and the thread's time with them."""
    home = home_of_one(tmp_path / "lone")
    verdicts: list[Rejected | None] = []
    done = trio.Event()

    def note(refusals: Sequence[Rejected | None]) -> None:
        verdicts.extend(refusals)
        if len(verdicts) == 3:
            done.set()

    with lone_node(home) as lone:
        verifier = Verifier(SignatureChecker(EpochConfigs(home.founding), KNOWN), lambda _: None, threads=1)
        verifier.ask_submission(Submission([lone.registration(1)], note))
        verifier.ask_submission(Submission([lone.registration(2), lone.registration(3)], note))
        assert verifier.submissions_waiting == 3
        async with trio.open_nursery() as nursery:
            nursery.start_soon(verifier.run)
            await done.wait()
            nursery.cancel_scope.cancel()
    assert verdicts == [None] * 3
    assert verifier.checked == {"submission": 6}
    assert verifier.bad == verifier.submissions_waiting == 0
    assert verifier.cpu_s["submission"] > 0
    assert verifier.cpu_s["vote"] == verifier.cpu_s["batch"] == 0


@pytest.mark.parametrize("threads", [0, 1])
async def test_a_few_are_checked_on_the_spot_but_overtake_nothing(
    tmp_path: Path, nursery: trio.Nursery, threads: int
) -> None:
    """A client's transactions may depend on those that it has sent before."""
    home = home_of_one(tmp_path / "lone")
    order: list[str] = []
    done = trio.Event()
    with lone_node(home) as lone:
        verifier = Verifier(SignatureChecker(EpochConfigs(home.founding), KNOWN), lambda _: None, threads)
        one = lone.registration(1)
        nursery.start_soon(verifier.run)
        await wait_all_tasks_blocked()
        verifier.ask_submission(Submission([one], lambda _: order.append("alone")))
        verifier.check_few()
        assert order == ["alone"]
        verifier.ask_submission(Submission([one] * CHUNK, lambda _: order.append("many")))
        while verifier.submissions_waiting:  # until the worker has taken them
            await trio.lowlevel.checkpoint()
        verifier.ask_submission(Submission([one], lambda _: (order.append("later"), done.set())))
        verifier.check_few()
        await done.wait()
    assert order == ["alone", "many", "later"]


class GatedJobs:
    """Three full jobs for a verifier. Each blocks its thread until the test lets it end."""

    def __init__(self, folder: Path, threads: int) -> None:
        self.started = [Event() for _ in range(3)]
        self.may_end = [Event() for _ in range(3)]
        self.send, self.delivered = trio.open_memory_channel[int](3)
        self.verifier = Verifier(self, lambda _: None, threads)  # type: ignore[arg-type]
        with lone_node(home_of_one(folder / "lone")) as lone:
            self._transactions = [lone.registration(number + 1) for number in range(3)]
        for number, one in enumerate(self._transactions):
            job = Submission([one] * CHUNK_SIGNATURES, lambda _, number=number: self.send.send_nowait(number))
            self.verifier.ask_submission(job)

    def submitted(self, transactions: Sequence[Any]) -> list[None]:
        number = self._transactions.index(transactions[0])
        self.started[number].set()
        assert self.may_end[number].wait(60)
        return [None] * len(transactions)


async def test_a_thread_takes_its_next_job_while_the_engine_is_busy(tmp_path: Path, nursery: trio.Nursery) -> None:
    """It also reports each result without waiting for its queue to empty."""
    jobs = GatedJobs(tmp_path, threads=1)
    nursery.start_soon(jobs.verifier.run)
    assert await trio.to_thread.run_sync(jobs.started[0].wait, 60)
    jobs.may_end[0].set()
    jobs.may_end[1].set()
    assert jobs.started[2].wait(60)  # This blocks the event loop, as executing a block does.
    assert [await jobs.delivered.receive() for _ in range(2)] == [0, 1]
    jobs.may_end[2].set()
    assert await jobs.delivered.receive() == 2


async def test_results_keep_their_order_when_a_later_job_ends_first(tmp_path: Path, nursery: trio.Nursery) -> None:
    jobs = GatedJobs(tmp_path, threads=2)
    nursery.start_soon(jobs.verifier.run)
    jobs.may_end[1].set()
    assert await trio.to_thread.run_sync(jobs.started[2].wait, 60)
    await wait_all_tasks_blocked()
    jobs.may_end[2].set()
    jobs.may_end[0].set()
    assert [await jobs.delivered.receive() for _ in range(3)] == [0, 1, 2]
