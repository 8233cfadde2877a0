"""Define what a bulk export needs from a source of records: the upstream server, or vaults."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

import trio

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page, Released
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import fault_of
from p2pledger.gateway.export_terms import ExportCriteria
from p2pledger.service.http.memory import separate_account

T = TypeVar("T")
NO_PATIENT = ""
"""Stands for the patient of a line that is in nobody's chart: a warning, or a directory record."""
_ATTEMPTS = 4
_WAIT_MAX_S = 120


@dataclass(frozen=True, slots=True)
class ExportLine:
    """One line of an export."""

    kind: str
    """A resource type, PROOFS or OUTCOMES."""
    data: bytes
    version: str = ""
    """What a download needs in order to check the line again. For a record in a vault and for its proof, this is the
    record's version id. For a labelled directory record, it is the `Type/id` of the record that refers to it.
    """


@dataclass(frozen=True, slots=True)
class Cohort:
    """The patients whose charts an export may include."""

    patients: Sequence[str]
    sensitive_groups: tuple[str, ...] = ()
    """Groups whose members must have consented to the group's labels, as JSON without the members."""


@dataclass(frozen=True, slots=True)
class ExportTask:
    """A running export, as its source sees it."""

    query: Callable[[], RecordQuery]
    """Returns the reader's request as if it had been sent just now, always with the same trail."""
    types: Sequence[str]
    criteria: ExportCriteria
    write: Callable[[str, Released], Awaitable[None]]
    """Adds one patient's records, and the warnings about them, to the export."""
    retried_statuses: Sequence[int]
    note_search_time: Callable[[int], None]
    """Receives the time at which a search ran, in milliseconds by the clock that timestamps the records."""
    labelled: set[tuple[str, str]] = field(default_factory=set)
    """The labelled directory records that have yet to be written beside a record that refers to them."""
    shared: set[str] = field(default_factory=set)
    """The records about several patients that have been written with one of them."""

    async def add(self, patient: str, page: Page, included: Sequence[GrantedRecord] = ()) -> None:
        """Log one patient's records, and write them into the export."""
        entry = LogEntry("operation", may_name_others=True)
        await self.write(patient, await gate.release(self.query(), entry, page, included))

    async def attempt(self, step: Callable[[], Awaitable[T]]) -> T:
        """Run a step with its own memory budget, and retry it after a temporary failure."""
        for _ in range(_ATTEMPTS - 1):
            try:
                with separate_account():
                    return await step()
            except Exception as error:
                fault = fault_of(error)
                if fault.status not in self.retried_statuses or fault.retry_s is None:
                    raise
            await trio.sleep(min(fault.retry_s, _WAIT_MAX_S))
        with separate_account():
            return await step()


class ExportSource(Protocol):
    """Reads records for exports. All methods raise RequestError."""

    async def cohort(self, task: ExportTask) -> Cohort:
        """Return the members of the task's group, or all patients if it has none."""

    async def includes(self, task: ExportTask, cohort: Cohort, patient: str) -> bool:
        """Return whether a member of the cohort has allowed the reader to see anything, without asking the chain."""

    async def write_directory(self, task: ExportTask) -> None:
        """Write the records of those of the task's types that belong to no patient. This comes before the charts."""

    async def write_chart(self, task: ExportTask, patient: str) -> Sequence[str]:
        """Write what the reader may see of one chart, each part after the chain has allowed it.

        Return the ids that the patient is merged with, whose charts belong in the export too.
        """

    async def still_allowed(
        self, query: RecordQuery, patient: str, lines: Sequence[ExportLine], sensitive_groups: Sequence[str]
    ) -> list[bool]:
        """Return for each line that was exported earlier whether the reader may see it now."""
