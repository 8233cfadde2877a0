"""Write what one request shows or changes into each patient's log, before its answer leaves.

Only the gate records what is shown. Writes record themselves, with `Trail.writing`.
"""

import secrets
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import structlog
from msgspec.structs import replace

from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.grants import NAME_MAX, Basis, Grant, GrantedRecord, truncate
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import Millis
from p2pledger.records.wire.details_wire import RECORDS_MAX, AccessDetail, Action, Requestor, Result
from p2pledger.service.http.errors import Fault, RequestError

NOT_RECORDED = Fault(
    503, "transient", "The gateway cannot record this request in its log. Try again later.", retry_s=10
)
STORE_SWITCHED = Fault(
    503, "transient", "The gateway's database has failed during this request. Send it again.", retry_s=1
)
"""The request's lease is in the database, which has failed. A new attempt opens a lease in the spool."""
_log = structlog.get_logger()


class Origin(Value, frozen=True):
    """The sender of a request, the gateway that received it, and the queue for its access details."""

    queue: DetailQueue
    now_s: Callable[[], float]
    server: str
    requestor: Requestor


class LogEntry(Value, frozen=True):
    """How the patient's log describes an answer."""

    action: Action
    search: str = ""
    may_name_others: bool = False
    """Whether the request can name other patients, so that its text is not shown to this one."""


@dataclass(slots=True)
class Change:
    """One record that a request is about to create, update or delete."""

    pid: bytes | None
    """None for a patient who is not on the ledger, and so has no log."""
    action: Action
    name: str
    """`Type/id`, or only the type while a new record has no id. The writer completes it."""
    id: bytes = field(default_factory=lambda: secrets.token_bytes(16))
    result: Result | None = None
    """What became of this record, if the writer knows that separately from the rest of the request."""
    is_deletion: bool = False


def result_of(fault: Fault) -> Result:
    """Return what a failed write has done. After a server error, the record may have been stored."""
    return "refused" if fault.status < 500 else "unknown"


@dataclass(slots=True)
class Trail:
    """Collects one request's grants and logs them.

    Without an origin, as in a patient's own gateway, it logs nothing.
    """

    origin: Origin | None = None
    request: str = ""
    """The method, path and query as they were sent."""
    grants: dict[Grant, None] = field(default_factory=dict)
    """The grants that the gate has seen since the last log entry. The next entry is written to each of their charts."""

    def fork(self) -> "Trail":
        """Return an empty trail of the same request, for work that runs concurrently, as in an export."""
        return Trail(self.origin, self.request)

    async def shown(self, entry: LogEntry, records: Sequence[GrantedRecord]) -> None:
        """Durably record an answer for each chart that was opened, even one without records. Raise NOT_RECORDED."""
        names: dict[bytes, dict[str, None]] = {one.pid: {} for one in self.grants if one.pid and one.is_logged_here}
        for record in records:
            for grant in record.grants:
                if grant.pid and grant.is_logged_here and grant.basis is not Basis.AUDIT:
                    names[grant.pid][record.name] = None
        search = truncate(entry.search)
        among_others = {one.pid for one in self.grants if entry.may_name_others or one.may_name_others}
        details = [
            replace(self._detail(pid, entry.action, part), search=search, may_name_others=pid in among_others)
            for pid, shown in (names.items() if self.origin is not None else ())
            for part in _parts([*shown])
        ]
        try:
            await self._keep(details)
        finally:
            self.grants = {}

    @asynccontextmanager
    async def writing(self, changes: Sequence[Change]) -> AsyncIterator[None]:
        """Record changes before the block attempts them, and their result afterwards. Raises NOT_RECORDED beforehand.

        After a crash, a timeout or a server error, the result stays unknown, because the records may have been stored.
        """
        await self._changed(changes, "unknown")
        result: Result = "unknown"
        try:
            yield
            result = "done"
        except RequestError as failure:
            result = result_of(failure.fault)
            raise
        finally:
            if result != "unknown":
                with suppress(RequestError):  # An error now would make the client repeat a write that has succeeded.
                    await self._changed(changes, result)
            self.grants = {}

    async def _changed(self, changes: Sequence[Change], result: Result) -> None:
        if self.origin is not None:
            await self._keep([self._change_detail(one.pid, one, result) for one in changes if one.pid])

    def _change_detail(self, pid: bytes, change: Change, result: Result) -> AccessDetail:
        detail = self._detail(pid, change.action, (change.name[:NAME_MAX],))
        if change.is_deletion and not self.request.startswith("DELETE "):  # It is an entry of a transaction.
            detail = replace(detail, request=truncate(f"DELETE {change.name.partition('/_history/')[0]}"))
        return replace(detail, id=change.id, result=change.result or result)

    def _detail(self, pid: bytes, action: Action, names: tuple[str, ...]) -> AccessDetail:
        assert self.origin is not None
        grants = [one for one in self.grants if one.pid == pid and one.is_logged_here]
        return AccessDetail(
            id=secrets.token_bytes(16),
            pid=pid,
            time_ms=Millis(int(self.origin.now_s() * 1000)),
            action=action,
            result="done",
            requestor=self.origin.requestor,
            purpose=next((one.purpose for one in grants if one.purpose), ""),
            server=truncate(self.origin.server),
            request=truncate(self.request),
            search="",
            may_name_others=False,
            records=names,
            access_ids=tuple(sorted({access for one in grants for access in one.access_ids})),
            is_journalled=any(one.basis is Basis.JOURNAL for one in grants),
        )

    async def _keep(self, details: Sequence[AccessDetail]) -> None:
        if self.origin is not None and details:
            try:
                await self.origin.queue.keep(details)
            except StoreError as error:
                _log.error("access_details_not_kept", reason=str(error))
                leases = [lease for one in self.grants for lease in one.leases]
                for lease in leases:
                    lease.is_over = True  # Its chain may be sealed, so the next request must not use it.
                has_switched = any(one.owner != self.origin.queue.chains.stores.owner for one in leases)
                raise RequestError(STORE_SWITCHED if has_switched else NOT_RECORDED) from error


def _parts(names: Sequence[str]) -> Iterator[tuple[str, ...]]:
    return (tuple(names[start : start + RECORDS_MAX]) for start in range(0, len(names) or 1, RECORDS_MAX))
