"""Keep the status and the order of capture jobs in the store, where every EPCIS server finds them."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from p2pledger.applications.medicines.server.problems import problem_of
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Unavailable

Job: TypeAlias = dict[str, Any]
"""A capture job, as the EPCIS standard reports it."""
JOBS_MAX, ERRORS_MAX = 1_000, 100
REPORT_EVERY_S, SILENCE_MS = 2.0, 30_000
"""How often a server stores its unfinished jobs, and after how long without that they count as interrupted."""
JOBS, ORDER = "medicine capture jobs", "medicine capture order"
_COUNT, _UNFINISHED = b"count", b"unfinished"
"""Rows of `ORDER`. The others give the id of each job that is kept, by its number."""


class _Stored(Record, frozen=True):
    number: int
    reported_ms: int
    job: str


def fail(job: Job, problem: Mapping[str, Any]) -> None:
    """Mark a job as failed. It keeps its first errors and its last one."""
    job["success"] = False
    job["errors"][ERRORS_MAX - 1 :] = [problem]


def interrupt(job: Job, error: Exception) -> None:
    """Mark a job as failed before all of its events were tried."""
    fail(job, problem_of(error).body | {"title": "The job was interrupted: send the document again"})


@dataclass(frozen=True, slots=True)
class CaptureJobs:
    """The newest jobs of all servers. All calls block, and raise StoreError."""

    tables: Tables

    def add(self, job: Job) -> None:
        """Store a new job behind the unfinished ones, and forget the oldest job if there are too many."""
        name = job["captureID"].encode()
        with self.tables.transaction() as rows:
            number = rows.increment(ORDER, _COUNT)
            rows.put(ORDER, {_UNFINISHED: encode([*self._unfinished(rows), name]), encode(number): name})
            rows.put(JOBS, {name: encode(_Stored(number, self.tables.now_ms(), json.dumps(job)))})
            if (oldest := rows.get(ORDER, encode(number - JOBS_MAX))) is not None:
                rows.delete(JOBS, [oldest])
                rows.delete(ORDER, [encode(number - JOBS_MAX)])

    def update(self, jobs: Iterable[Job]) -> None:
        """Store the present state of jobs, which also shows that their server is alive."""
        texts = {job["captureID"].encode(): json.dumps(job) for job in jobs}
        with self.tables.transaction() as rows:
            for name, data in rows.get_many(JOBS, texts).items():
                rows.put(JOBS, {name: encode(_Stored(_decoded(data).number, self.tables.now_ms(), texts[name]))})

    def is_next(self, name: str) -> bool:
        """Return whether all jobs that were accepted before this one have ended."""
        with self.tables.reading() as rows:
            return name.encode() not in self._unfinished(rows)[1:]

    def get(self, name: str) -> Job | None:
        """Return a job, or None if it is unknown."""
        data = self.tables.get(JOBS, name.encode())
        return None if data is None else self._job(_decoded(data))

    def all(self) -> list[Job]:
        """Return the jobs, oldest first."""
        stored = (_decoded(data) for _, data in self.tables.all(JOBS))
        return [self._job(one) for one in sorted(stored, key=lambda one: one.number)]

    def _unfinished(self, rows: Rows) -> list[bytes]:
        names = decode(tuple[bytes, ...], rows.get(ORDER, _UNFINISHED) or encode(()), ROW_BYTES_MAX)
        return [name for name, data in rows.get_many(JOBS, names).items() if self._job(_decoded(data))["running"]]

    def _job(self, stored: _Stored) -> Job:
        job: Job = json.loads(stored.job)
        if job["running"] and self.tables.now_ms() - stored.reported_ms >= SILENCE_MS:
            interrupt(job, Unavailable("the server that accepted the document has stopped"))
            job["running"] = False
        return job


def _decoded(data: bytes) -> _Stored:
    return decode(_Stored, data, ROW_BYTES_MAX)
