"""Verify signatures: votes first, then peers' batches, then clients' transactions.

A few signatures are verified inline, within the driver's turn; more go to worker threads. Verification releases the
GIL, and a thread takes its next job from the queues itself, so it keeps working while the engine executes a block.
Results reach the driver's thread in the order in which their jobs were queued. The queues are bounded by what the
engine requests (votes and batches) and by the client port's admission limits (submissions).
"""

import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from threading import Lock
from typing import Any, Literal

import trio

from p2pledger.chain.batch import batch_id
from p2pledger.chain.transaction import Transaction
from p2pledger.engine.events import BatchVerified, EngineEvent, MessageBad, VerifyBatch, VerifyMessage
from p2pledger.engine.signature_checks import SignatureChecker
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import NodeId

SignedKind = Literal["vote", "batch", "transaction", "submission"]
"""What a signature is on: a consensus message, a batch, a transaction in a batch, or a client's submission."""
_JOB_KINDS = ("vote", "batch", "submission")
"""Workers take one job of each kind in turn, so that a flood of one kind cannot starve the others."""

VOTES_PER_NODE = 4_096
"""The maximum number of queued votes per peer. An honest peer needs at most 3,200: two votes for each height that is
open for voting, in 8 views, relayed for 50 validators.
"""
TRANSACTION_BYTES_LEAST = 200
"""The approximate size of a small transaction, used to estimate a batch's signatures from its size."""
BATCHES_PER_NODE = 64
"""The maximum number of queued transaction batches per peer. They take at most 64 MiB."""
INLINE = 4
"""Up to this many signatures are verified inline, because handing them to a thread would cost as much."""
CHUNK = 64
"""The number of votes or transaction batches in one verification job. It is large enough to be worth a thread, and
small enough not to delay a vote.
"""
CHUNK_SIGNATURES = 256
"""The number of clients' signatures in one job. A vote waits no longer for it than for a peer's batch."""
CHUNK_BYTES = 16 * 1024
"""The size limit for a verification job that has several transaction batches: about forty transactions."""


class Submission(Value, frozen=True):
    """A client's transactions whose signatures are not verified yet. `groups` splits them to a suitable size."""

    transactions: Sequence[Transaction]
    done: Callable[[Sequence[Rejected | None]], None]
    """Called on the driver's thread with the result for each transaction: None, or the refusal."""


def groups(transactions: Iterable[Transaction]) -> Iterator[list[Transaction]]:
    """Split transactions, in order, into groups of at most CHUNK_SIGNATURES signatures, which fit in one job."""
    group: list[Transaction] = []
    signatures = 0
    for transaction in transactions:
        signatures += len(transaction.envelope.signatures)
        if group and signatures > CHUNK_SIGNATURES:
            yield group
            group, signatures = [], len(transaction.envelope.signatures)
        group.append(transaction)
    if group:
        yield group


@dataclass(slots=True)
class _Job:
    """A check that any thread may run, and the callback that gets its result on the driver's thread."""

    check: Callable[[], list[Any]]
    done: Callable[[list[Any]], None]
    cpu_s: float = 0.0
    result: list[Any] | None = None

    def run(self) -> None:
        started = time.thread_time()
        result = self.check()
        self.cpu_s = time.thread_time() - started
        self.result = result


@dataclass
class Verifier:
    """The queues of signatures to verify, and their worker threads.

    With `threads` set to 0, everything is verified on the driver's thread.
    """

    checker: SignatureChecker
    post: Callable[[EngineEvent], None]
    threads: int
    checked: Counter[SignedKind] = field(default_factory=Counter)
    """Signatures verified so far, for the metrics. They are counted on the driver's thread, so there is no race."""
    bad: int = 0
    cpu_s: dict[str, float] = field(default_factory=lambda: dict.fromkeys(_JOB_KINDS, 0.0))
    """CPU time by kind of job (`vote`, `batch`, `submission`), including parsing."""
    _votes: deque[VerifyMessage] = field(default_factory=deque)
    _batches: deque[VerifyBatch] = field(default_factory=deque)
    _queued: Counter[NodeId] = field(default_factory=Counter)
    _batches_queued: Counter[NodeId] = field(default_factory=Counter)
    _batch_bytes: int = 0
    _submissions: deque[tuple[Submission, int]] = field(default_factory=deque)
    """Each submission with its number of signatures."""
    _signatures_submitted: int = 0
    submissions_waiting: int = 0
    """The number of transactions in queued submissions."""
    _idle: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    """Idle workers. A new job wakes one of them."""
    _lock: Lock = field(default_factory=Lock)
    """Held while the queues and their counts change."""
    _taken: dict[str, deque[_Job]] = field(default_factory=lambda: {kind: deque() for kind in _JOB_KINDS})
    """The jobs that have left the queues, and whose results have not been delivered yet."""
    _reporter: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    """The task that delivers the results of threads that are still working."""

    @property
    def votes_waiting(self) -> int:
        return len(self._votes)

    @property
    def batches_waiting(self) -> int:
        return len(self._batches)

    def ask_message(self, job: VerifyMessage) -> None:
        """Queue a consensus message for verification. If the peer's queue is full, drop it; it will be
        retransmitted.
        """
        if self._queued[job.node] >= VOTES_PER_NODE:
            self.post(MessageBad(job.node, "too many messages are waiting to be verified", is_forged=False))
            return
        with self._lock:
            self._queued[job.node] += 1
            self._votes.append(job)
        self._wake_worker()

    def ask_batch(self, job: VerifyBatch) -> None:
        """Queue a transaction batch for verification.

        If the peer's queue is full, the batch is dropped, and fetched again when a block refers to it.
        """
        if self._batches_queued[job.node] >= BATCHES_PER_NODE:
            reason = "too many batches are waiting to be verified"
            self.post(MessageBad(job.node, reason, batch_id(job.data), is_forged=False))
            return
        with self._lock:
            self._batches_queued[job.node] += 1
            self._batches.append(job)
            self._batch_bytes += len(job.data)
        self._wake_worker()

    def ask_submission(self, job: Submission) -> None:
        """Queue a client's transactions for signature verification."""
        signatures = _signatures(job.transactions)
        with self._lock:
            self._submissions.append((job, signatures))
            self.submissions_waiting += len(job.transactions)
            self._signatures_submitted += signatures
        self._wake_worker()

    @property
    def has_few(self) -> bool:
        """Whether there is queued work for which no worker was woken. `check_few` must handle it."""
        return self._has_work() and self._all_idle()

    def _has_work(self) -> bool:
        return bool(self._votes or self._batches or self._submissions)

    def _longest_queue(self) -> int:
        """Estimate the number of signatures in the longest queue."""
        return max(len(self._votes), self._batch_bytes // TRANSACTION_BYTES_LEAST, self._signatures_submitted)

    def _all_idle(self) -> bool:
        return len(self._idle) == max(1, self.threads)

    def _wake_worker(self) -> None:
        """Wake a worker if there is much to do, or if one is already busy: inline checks would overtake its work."""
        if self._idle and (self._longest_queue() > (INLINE if self.threads else CHUNK) or not self._all_idle()):
            self._idle.unpark()

    def check_few(self) -> None:
        """Verify the queued work inline, if there was too little to wake a worker."""
        while self.has_few:
            for job in self._jobs():
                job.run()
                self._deliver()

    async def run(self) -> None:
        """Run the workers until cancelled."""
        limiter = trio.CapacityLimiter(max(1, self.threads))
        async with trio.open_nursery() as nursery:
            if self.threads:
                nursery.start_soon(self._report)
            for _ in range(max(1, self.threads)):
                nursery.start_soon(self._work, limiter)

    async def _work(self, limiter: trio.CapacityLimiter) -> None:
        while True:
            if not self._has_work():
                await self._idle.park()
            if self.threads and self._longest_queue() > INLINE:
                await trio.to_thread.run_sync(self._drain, trio.lowlevel.current_trio_token(), limiter=limiter)
                self._deliver()
                continue
            for job in self._jobs():
                await trio.lowlevel.checkpoint()
                job.run()
                self._deliver()
                if self.threads and self._longest_queue() > INLINE:
                    break

    def _drain(self, token: trio.lowlevel.TrioToken) -> None:
        """Run jobs in a worker thread until the queues are empty."""
        has_results = False
        while self._has_work():
            for job in self._jobs():
                trio.from_thread.check_cancelled()
                if has_results:
                    token.run_sync_soon(self._reporter.unpark)
                job.run()
                has_results = True

    async def _report(self) -> None:
        while True:
            self._deliver()
            await self._reporter.park()

    def _deliver(self) -> None:
        """Pass on the finished jobs' results, in order: a client's transactions may depend on its earlier ones."""
        for kind, jobs in self._taken.items():
            while jobs and (result := jobs[0].result) is not None:
                job = jobs.popleft()
                self.cpu_s[kind] += job.cpu_s
                job.done(result)

    def _jobs(self) -> Iterator[_Job]:
        """Take and yield one job of each kind that has work, votes first."""
        for kind in _JOB_KINDS:
            with self._lock:
                job = self._next_job(kind)
                if job is None:
                    continue
                self._taken[kind].append(job)
            yield job

    def _next_job(self, kind: str) -> _Job | None:
        if kind == "vote" and self._votes:
            votes = [self._votes.popleft() for _ in range(min(CHUNK, len(self._votes)))]
            self._queued.subtract(job.node for job in votes)
            return _Job(partial(self._check_votes, votes), self._on_votes)
        if kind == "batch" and self._batches:
            return _Job(partial(self._check_batches, self._next_batches()), self._tell)
        if kind == "submission" and self._submissions:
            jobs, signatures = self._next_submissions()
            return _Job(partial(self._check_all, jobs), partial(self._answer, jobs, signatures))
        return None

    def _on_votes(self, events: list[EngineEvent]) -> None:
        self.checked["vote"] += len(events)
        self._tell(events)

    def _answer(self, jobs: list[Submission], signatures: int, verdicts: list[list[Rejected | None]]) -> None:
        self.checked["submission"] += signatures
        for job, refusals in zip(jobs, verdicts, strict=True):
            self.bad += len(refusals) - refusals.count(None)
            job.done(refusals)

    def _next_submissions(self) -> tuple[list[Submission], int]:
        """Take as many submissions as fit in one job, and return them with their number of signatures."""
        chosen: list[Submission] = []
        total = 0
        while self._submissions and (not chosen or total + self._submissions[0][1] <= CHUNK_SIGNATURES):
            submission, signatures = self._submissions.popleft()
            chosen.append(submission)
            total += signatures
            self.submissions_waiting -= len(submission.transactions)
        self._signatures_submitted -= total
        return chosen, total

    def _next_batches(self) -> list[VerifyBatch]:
        """Take one large batch or several small ones. At low load each batch is one transaction, too little
        for a job.
        """
        chosen = [self._batches.popleft()]
        size = len(chosen[0].data)
        while self._batches and len(chosen) < CHUNK and size + len(self._batches[0].data) <= CHUNK_BYTES:
            chosen.append(self._batches.popleft())
            size += len(chosen[-1].data)
        self._batches_queued.subtract(job.node for job in chosen)
        self._batch_bytes -= size
        return chosen

    def _tell(self, events: list[EngineEvent]) -> None:
        for event in events:
            if isinstance(event, BatchVerified):
                self.checked["batch"] += 1
                self.checked["transaction"] += _signatures(event.transactions)
            elif isinstance(event, MessageBad):
                self.bad += 1
            self.post(event)

    def _check_votes(self, jobs: list[VerifyMessage]) -> list[EngineEvent]:
        return [self.checker.message(job) for job in jobs]

    def _check_batches(self, jobs: list[VerifyBatch]) -> list[EngineEvent]:
        return [self.checker.batch(job) for job in jobs]

    def _check_all(self, jobs: list[Submission]) -> list[list[Rejected | None]]:
        """Return the result for each transaction of each submission."""
        found = iter(self.checker.submitted([one for job in jobs for one in job.transactions]))
        return [list(islice(found, len(job.transactions))) for job in jobs]


def _signatures(transactions: Iterable[Transaction]) -> int:
    return sum([len(one.envelope.signatures) for one in transactions])
