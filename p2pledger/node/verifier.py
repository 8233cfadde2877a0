"""Verify signatures: votes first, then peers' batches, then clients' transactions.

A few signatures are verified inline, within the driver's turn; more go to worker threads. Verification releases the
GIL, so the workers really run in parallel with the driver. The queues are bounded by what the engine requests (votes
and batches) and by the client port's admission limits (submissions).
"""

import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, Literal, TypeAlias, TypeVar

import trio

from p2pledger.chain.batch import batch_id
from p2pledger.chain.transaction import Transaction
from p2pledger.engine.events import BatchVerified, EngineEvent, MessageBad, VerifyBatch, VerifyMessage
from p2pledger.engine.signature_checks import SignatureChecker
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import NodeId

R = TypeVar("R")
SignedKind = Literal["vote", "batch", "transaction", "submission"]
"""What a signature is on: a consensus message, a batch, a transaction in a batch, or a client's submission."""
_Job: TypeAlias = tuple[str, Callable[[], Any], int, Callable[[Any], None]]
"""(kind, the check, which any thread may run, the number of signatures, the callback for the result)."""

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
"""The number of votes, client signatures or transaction batches in one verification job. It is large enough to be worth
a thread, and small enough not to delay a vote.
"""
CHUNK_BYTES = 16 * 1024
"""The size limit for a verification job that has several transaction batches: about forty transactions."""


class Submission(Value, frozen=True):
    """A client's transactions whose signatures are not verified yet. `groups` splits them to a suitable size."""

    transactions: Sequence[Transaction]
    done: Callable[[Sequence[Rejected | None]], None]
    """Called on the driver's thread with the result for each transaction: None, or the refusal."""


def groups(transactions: Iterable[Transaction]) -> Iterator[list[Transaction]]:
    """Split transactions, in order, into groups of at most CHUNK signatures. Each group becomes one job."""
    group: list[Transaction] = []
    signatures = 0
    for transaction in transactions:
        signatures += len(transaction.envelope.signatures)
        if group and signatures > CHUNK:
            yield group
            group, signatures = [], len(transaction.envelope.signatures)
        group.append(transaction)
    if group:
        yield group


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
    cpu_s: dict[str, float] = field(default_factory=lambda: dict.fromkeys(("vote", "batch", "submission"), 0.0))
    """CPU time by kind of job (`vote`, `batch`, `submission`), including parsing."""
    _votes: deque[VerifyMessage] = field(default_factory=deque)
    _batches: deque[VerifyBatch] = field(default_factory=deque)
    _queued: Counter[NodeId] = field(default_factory=Counter)
    _batches_queued: Counter[NodeId] = field(default_factory=Counter)
    _batch_bytes: int = 0
    _submissions: deque[Submission] = field(default_factory=deque)
    _signatures_submitted: int = 0
    submissions_waiting: int = 0
    """The number of transactions in queued submissions."""
    _idle: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    """Idle workers. A new job wakes one of them."""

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
        self._batches_queued[job.node] += 1
        self._batches.append(job)
        self._batch_bytes += len(job.data)
        self._wake_worker()

    def ask_submission(self, job: Submission) -> None:
        """Queue a client's transactions for signature verification."""
        self._submissions.append(job)
        self.submissions_waiting += len(job.transactions)
        self._signatures_submitted += _signatures([job])
        self._wake_worker()

    @property
    def has_few(self) -> bool:
        """Whether there is queued work for which no worker was woken. `check_few` must handle it."""
        return bool(self._votes or self._batches or self._submissions) and self._all_idle()

    def _all_idle(self) -> bool:
        return len(self._idle) == max(1, self.threads)

    def _wake_worker(self) -> None:
        """Wake a worker if there is much to do, or if one is already busy: inline checks would overtake its work."""
        most = max(len(self._votes), self._batch_bytes // TRANSACTION_BYTES_LEAST, self._signatures_submitted)
        if self._idle and (most > (INLINE if self.threads else CHUNK) or not self._all_idle()):
            self._idle.unpark()

    def check_few(self) -> None:
        """Verify the queued work inline, if there was too little to wake a worker."""
        while self.has_few:
            for kind, check, _, done in self._jobs():
                self._finish(kind, done, *_timed(check))

    async def run(self) -> None:
        """Run the workers until cancelled."""
        limiter = trio.CapacityLimiter(max(1, self.threads))
        async with trio.open_nursery() as nursery:
            for _ in range(max(1, self.threads)):
                nursery.start_soon(self._work, limiter)

    async def _work(self, limiter: trio.CapacityLimiter) -> None:
        while True:
            if not (self._votes or self._batches or self._submissions):
                await self._idle.park()
            for kind, check, signatures, done in self._jobs():
                if self.threads == 0 or signatures <= INLINE:
                    await trio.lowlevel.checkpoint()
                    self._finish(kind, done, *_timed(check))
                else:
                    self._finish(kind, done, *await trio.to_thread.run_sync(_timed, check, limiter=limiter))

    def _jobs(self) -> Iterator[_Job]:
        """Yield one job of each kind, votes first, so that a flood of one kind cannot starve the others."""
        if self._votes:
            votes = [self._votes.popleft() for _ in range(min(CHUNK, len(self._votes)))]
            self._queued.subtract(job.node for job in votes)
            yield "vote", partial(self._check_votes, votes), len(votes), self._on_votes
        if self._batches:
            batches = self._next_batches()
            signatures = sum(len(job.data) for job in batches) // TRANSACTION_BYTES_LEAST
            yield "batch", partial(self._check_batches, batches), signatures, self._tell
        if self._submissions:
            jobs = self._next_submissions()
            signatures = _signatures(jobs)
            self._signatures_submitted -= signatures
            yield "submission", partial(self._check_all, jobs), signatures, partial(self._answer, jobs, signatures)

    def _finish(self, kind: str, done: Callable[[R], None], spent_s: float, found: R) -> None:
        self.cpu_s[kind] += spent_s
        done(found)

    def _on_votes(self, events: list[EngineEvent]) -> None:
        self.checked["vote"] += len(events)
        self._tell(events)

    def _answer(self, jobs: list[Submission], signatures: int, verdicts: list[list[Rejected | None]]) -> None:
        self.checked["submission"] += signatures
        for job, refusals in zip(jobs, verdicts, strict=True):
            self.bad += len(refusals) - refusals.count(None)
            job.done(refusals)

    def _next_submissions(self) -> list[Submission]:
        """Take the next job's submissions: one bulk group, or several single transactions."""
        chosen: list[Submission] = []
        room = CHUNK
        while self._submissions and (not chosen or len(self._submissions[0].transactions) <= room):
            chosen.append(self._submissions.popleft())
            room -= len(chosen[-1].transactions)
        self.submissions_waiting -= CHUNK - room
        return chosen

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
                self.checked["transaction"] += sum(len(item.envelope.signatures) for item in event.transactions)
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


def _signatures(jobs: Iterable[Submission]) -> int:
    return sum(len(one.envelope.signatures) for job in jobs for one in job.transactions)


def _timed(check: Callable[[], R]) -> tuple[float, R]:
    """Run a check, and return (CPU seconds of this thread, result)."""
    started = time.thread_time()
    result = check()
    return time.thread_time() - started, result
