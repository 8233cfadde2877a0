"""Checks signatures: votes first, then peers' batches, then clients' transactions.

A few are checked within the driver's turn, more by workers. Checks release the interpreter lock, so worker threads
really run beside the driver. Queues are bounded by what the engine asks for (votes, wanted batches) and by the client
port's intake control (submissions).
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
from p2pledger.engine.signature_checks import Checker
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import NodeId

R = TypeVar("R")
SignedKind = Literal["vote", "batch", "transaction", "submission"]
"""What a signature stands under: an agreement message, a batch, a transaction in a batch, one a client hands in."""
_Job: TypeAlias = tuple[str, Callable[[], Any], int, Callable[[Any], None]]
"""Its kind, the check, which any thread may run, how many signatures that is, and what takes the result."""

VOTES_PER_NODE = 4_096
"""Two votes for each of W heights in 8 views of 50 validators, carried on for others, are 3,200 at the very most."""
TRANSACTION_BYTES_LEAST = 200
"""About: a body, a signature and an operation. What is shorter is not worth counting."""
BATCHES_PER_NODE = 64
"""64 MiB of one node's batches at most."""
INLINE = 4
"""Signatures that are checked on the spot, of batches by their bytes: a thread's coming and going costs as much."""
CHUNK = 64
"""Votes, signatures of submissions or batches in a job: enough to pay for the thread, too few to delay a vote."""
CHUNK_BYTES = 16 * 1024
"""Of the batches in one job, if it has more than one: some forty transactions."""


class Submission(Value, frozen=True):
    """Transactions of a client whose signatures nobody has checked yet; `groups` makes them of a good size."""

    transactions: Sequence[Transaction]
    done: Callable[[Sequence[Rejected | None]], None]
    """Called on the driver's thread with what was found of each: None, or whose signature does not hold."""


def groups(transactions: Iterable[Transaction]) -> Iterator[list[Transaction]]:
    """All of them in order, in groups of at most CHUNK signatures: each is one job."""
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
    """`threads` workers; with 0, everything is checked on the spot."""

    checker: Checker
    post: Callable[[EngineEvent], None]
    threads: int
    checked: Counter[SignedKind] = field(default_factory=Counter)
    """Signatures of finished jobs, for the metrics; counted on the driver's thread, so none is lost."""
    bad: int = 0
    cpu_s: dict[str, float] = field(default_factory=lambda: dict.fromkeys(("vote", "batch", "submission"), 0.0))
    """Processor time of jobs by what they checked (`vote`, `batch`, `submission`), parsing included."""
    _votes: deque[VerifyMessage] = field(default_factory=deque)
    _batches: deque[VerifyBatch] = field(default_factory=deque)
    _queued: Counter[NodeId] = field(default_factory=Counter)
    _batches_queued: Counter[NodeId] = field(default_factory=Counter)
    _batch_bytes: int = 0
    _submissions: deque[Submission] = field(default_factory=deque)
    _signatures_submitted: int = 0
    submissions_waiting: int = 0
    """Transactions in them."""
    _idle: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    """Workers without work: each new job wakes one of them."""

    @property
    def votes_waiting(self) -> int:
        return len(self._votes)

    @property
    def batches_waiting(self) -> int:
        return len(self._batches)

    def ask_message(self, job: VerifyMessage) -> None:
        """Queue an agreement message; one too many of a node is not looked at, it will be sent again."""
        if self._queued[job.node] >= VOTES_PER_NODE:
            self.post(MessageBad(job.node, "too many messages wait to be checked", is_forged=False))
            return
        self._queued[job.node] += 1
        self._votes.append(job)
        self._share_out()

    def ask_batch(self, job: VerifyBatch) -> None:
        """Queue a batch; one too many of a node is not looked at, it is pulled again when a block names it."""
        if self._batches_queued[job.node] >= BATCHES_PER_NODE:
            reason = "too many batches wait to be checked"
            self.post(MessageBad(job.node, reason, batch_id(job.data), is_forged=False))
            return
        self._batches_queued[job.node] += 1
        self._batches.append(job)
        self._batch_bytes += len(job.data)
        self._share_out()

    def ask_submission(self, job: Submission) -> None:
        """Queue a client's transactions."""
        self._submissions.append(job)
        self.submissions_waiting += len(job.transactions)
        self._signatures_submitted += _signatures([job])
        self._share_out()

    @property
    def has_few(self) -> bool:
        """Whether something waits for which no worker was woken: it is left to `check_few`."""
        return bool(self._votes or self._batches or self._submissions) and self._all_rest()

    def _all_rest(self) -> bool:
        return len(self._idle) == max(1, self.threads)

    def _share_out(self) -> None:
        """While a worker is busy nothing is checked on the spot, or it would overtake what that one has."""
        most = max(len(self._votes), self._batch_bytes // TRANSACTION_BYTES_LEAST, self._signatures_submitted)
        if self._idle and (most > (INLINE if self.threads else CHUNK) or not self._all_rest()):
            self._idle.unpark()

    def check_few(self) -> None:
        """Check on the spot all that waits, if that is little."""
        while self.has_few:
            for kind, check, _, done in self._jobs():
                self._finish(kind, done, *_timed(check))

    async def run(self) -> None:
        """The workers, until cancelled."""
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
        """Votes first, but one job of each kind in turn: a flood of one kind delays the others, and starves none."""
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
        """What came in bulk is a job by itself; what came one by one is gathered, each with a signature or two."""
        chosen: list[Submission] = []
        room = CHUNK
        while self._submissions and (not chosen or len(self._submissions[0].transactions) <= room):
            chosen.append(self._submissions.popleft())
            room -= len(chosen[-1].transactions)
        self.submissions_waiting -= CHUNK - room
        return chosen

    def _next_batches(self) -> list[VerifyBatch]:
        """One large batch, or several small ones: at low load every transaction is a batch, and a job costs more."""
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
        """What was found of each transaction of each job."""
        found = iter(self.checker.submitted([one for job in jobs for one in job.transactions]))
        return [list(islice(found, len(job.transactions))) for job in jobs]


def _signatures(jobs: Iterable[Submission]) -> int:
    return sum(len(one.envelope.signatures) for job in jobs for one in job.transactions)


def _timed(check: Callable[[], R]) -> tuple[float, R]:
    """(processor seconds of this thread, the result)."""
    started = time.thread_time()
    result = check()
    return time.thread_time() - started, result
