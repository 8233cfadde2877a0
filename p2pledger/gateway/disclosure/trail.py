"""Record what one request shows or writes, for each patient, before its answer leaves.

A backend reports what it has `opened`, because it knows the patient and the access on the chain. The route then reports
what is `shown`, because only it knows what the answer contains: a record may also be opened to be counted, or to check
a reference in a write.
"""

import secrets
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import structlog
from msgspec.structs import replace

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.leases.lease import Lease
from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.search.definitions import values_at
from p2pledger.http.errors import Fault, RequestError
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.vault.details_wire import RECORDS_MAX, TEXT_MAX, AccessDetail, Action, Requestor, Result

NOT_RECORDED = Fault(
    503, "transient", "The gateway cannot record this request in its log. Try again later.", retry_s=10
)
_NAME_MAX = 256
"""FHIR's ids and versions are far shorter. The limit keeps a full detail within one message."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Origin:
    """Who sent a request to which gateway, and where its details go."""

    queue: DetailQueue
    now_s: Callable[[], float]
    server: str
    requestor: Requestor


@dataclass(slots=True)
class Change:
    """One record that a request is about to create or update."""

    pid: bytes | None
    """None for a patient who is not on the ledger, and so has no log."""
    action: Action
    name: str
    """`Type/id`, or only the type while a new record has no id. The writer completes it."""
    id: bytes = field(default_factory=lambda: secrets.token_bytes(16))


@dataclass(slots=True)
class _Opened:
    """What a request has opened in one chart."""

    names: set[str] = field(default_factory=set)
    access_ids: set[bytes] = field(default_factory=set)
    is_journalled: bool = False


@dataclass(slots=True)
class Trail:
    """The trail of one request. Without an origin, as in a patient's own gateway, nothing is recorded."""

    origin: Origin | None = None
    request: str = ""
    """The method, path and query as they were sent."""
    purpose: str = ""
    leases: set[Lease] = field(default_factory=set)
    """The leases under which it has opened records."""
    _opened: dict[bytes, _Opened] = field(default_factory=dict)

    def fork(self) -> "Trail":
        """Return an empty trail of the same request, for work that runs beside other work, as in an export."""
        return Trail(self.origin, self.request, self.purpose)

    def opened(
        self,
        pid: bytes,
        items: Iterable[ExtractedResource],
        access_ids: Iterable[bytes] = (),
        *,
        is_journalled: bool = False,
    ) -> None:
        """Note that the reader was allowed to look into a chart, and to see these of its records."""
        chart = self._opened.setdefault(pid, _Opened())
        chart.names.update(map(_name, items))
        chart.access_ids.update(access_ids)
        chart.is_journalled |= is_journalled

    def opened_with(self, document: ExtractedResource, binary: ExtractedResource) -> None:
        """Note that a Binary was opened in the same chart as a document that points to it."""
        for chart in self._opened.values():
            if _name(document) in chart.names:
                chart.names.add(_name(binary))

    async def shown(
        self, action: Action, items: Iterable[ExtractedResource], search: str = "", *, may_name_others: bool = False
    ) -> None:
        """Durably record the answer for each chart that was opened, even if it has no records.

        Raises NOT_RECORDED, or DENIED if a lease was revoked while the answer was put together.
        """
        for lease in list(self.leases):
            if lease.trust_s and not await lease.confirm() and lease.is_denied:
                raise RequestError(DENIED)
        names = list(dict.fromkeys(map(_name, items)))
        details = [
            replace(self._detail(pid, action, part), search=cut(search), may_name_others=may_name_others)
            for pid, chart in (self._opened.items() if self.origin is not None else ())
            for part in _parts([name for name in names if name in chart.names])
        ]
        self._opened = {}
        await self._keep(details)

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
            result = "refused" if failure.fault.status < 500 else "unknown"
            raise
        finally:
            if result != "unknown":
                with suppress(RequestError):  # An error now would make the client repeat a write that has succeeded.
                    await self._changed(changes, result)
            self._opened = {}

    async def _changed(self, changes: Sequence[Change], result: Result) -> None:
        if self.origin is not None:
            details = [(one, self._detail(one.pid, one.action, (one.name[:_NAME_MAX],))) for one in changes if one.pid]
            await self._keep([replace(detail, id=Bytes16(one.id), result=result) for one, detail in details])

    def _detail(self, pid: bytes, action: Action, names: tuple[str, ...]) -> AccessDetail:
        assert self.origin is not None
        chart = self._opened.get(pid, _Opened())
        return AccessDetail(
            id=Bytes16(secrets.token_bytes(16)),
            pid=Bytes16(pid),
            time_ms=Millis(int(self.origin.now_s() * 1000)),
            action=action,
            result="done",
            requestor=self.origin.requestor,
            purpose=self.purpose,
            server=cut(self.origin.server),
            request=cut(self.request),
            search="",
            may_name_others=False,
            records=names,
            access_ids=tuple(map(Bytes16, sorted(chart.access_ids))),
            is_journalled=chart.is_journalled,
        )

    async def _keep(self, details: Sequence[AccessDetail]) -> None:
        if self.origin is not None and details:
            try:
                await self.origin.queue.keep(details)
            except StoreError as error:
                _log.error("access_details_not_kept", reason=str(error))
                for lease in self.leases:  # Its chain may be sealed, so the next request must not use it.
                    lease.is_over = True
                raise RequestError(NOT_RECORDED) from error


def cut(text: str, most: int = TEXT_MAX) -> str:
    """Return text from outside in a form that a detail can hold: valid Unicode, and not too long."""
    text = text.encode(errors="replace").decode()
    return text if len(text) <= most else f"{text[: most - 1]}…"


def versioned(name: str, version: object) -> str:
    """Return `Type/id` with the version, if there is one."""
    return f"{name}/_history/{version}" if isinstance(version, str) and version else name


def _name(item: ExtractedResource) -> str:
    return item.derived(_versioned_name)


def _versioned_name(item: ExtractedResource) -> str:
    version = next(values_at(item.resource, ["meta", "versionId"]), None)
    return cut(versioned(f"{item.resource_type}/{item.resource.get('id')}", version), _NAME_MAX)


def _parts(names: Sequence[str]) -> Iterator[tuple[str, ...]]:
    return (tuple(names[start : start + RECORDS_MAX]) for start in range(0, len(names) or 1, RECORDS_MAX))
