"""Keep subscriptions in the gateway's store, one row for each.

Each row records the last notification, so whichever gateway sends next continues from there. It may repeat a
notification but never loses one.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import httpx2
import msgspec
import structlog
import trio

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.imported import is_first_import, remove_imported
from p2pledger.home.files import read_bounded
from p2pledger.home.paths import glob
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_members
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import Fault, RequestError

SUBSCRIPTIONS_MAX, PER_SUBSCRIBER_MAX = 1_000, 20
_TABLE = "subscriptions"
_FILE_BYTES_MAX = 16 * 1024
_TOO_MANY = Fault(429, "throttled", "There are too many subscriptions: delete one.", retry_s=3600)
_log = structlog.get_logger()
WatchedType = Literal["AuditEvent", "Consent"]


class Subscription(msgspec.Struct, frozen=True):
    """A stored subscription, with the state of its notifications."""

    id: str
    issuer: str
    subject: str
    is_patient: bool
    about: str
    """The id of the patient whose log or consents are watched."""
    type: WatchedType
    endpoint: str
    reason: str
    told: str = ""
    """The log's length or the consents' hash at the last notification (see `SubscriptionSender.current_state`)."""
    failures: int = 0
    """The number of failed attempts since the last successful notification."""
    next_ms: int = 0
    """The earliest time for the next attempt."""
    is_over: bool = False
    holder: tuple[str, str] | msgspec.UnsetType | None = msgspec.UNSET
    """As in `Bearer`. Release 0.4.0 stored none, but nobody could be renamed then."""

    @property
    def owner(self) -> tuple[str, str]:
        return self.holder if isinstance(self.holder, tuple) else (self.issuer, self.subject)

    def belongs_to_caller(self, query: RecordQuery) -> bool:
        """Return whether the caller is the subscriber, and has a token that covers this patient."""
        return query.caller.owner == self.owner and query.is_about(self.about)

    def resource(self) -> dict[str, Any]:
        """Return the subscription as a FHIR resource."""
        return {
            "resourceType": "Subscription",
            "id": self.id,
            "status": "off" if self.is_over else "error" if self.failures else "active",
            "reason": self.reason,
            "criteria": f"{self.type}?patient={self.about}",
            "channel": {"type": "rest-hook", "endpoint": self.endpoint},
        }


def origin_of(url: str) -> tuple[str, str, int | None] | None:
    """Return a URL's scheme, host and port as the HTTP client parses them, or None if it is not a plain URL."""
    try:
        parts = httpx2.URL(url)
    except httpx2.InvalidURL:
        return None
    if not parts.host or parts.userinfo or parts.fragment:
        return None
    return parts.scheme, parts.host, parts.port


@dataclass(frozen=True, slots=True)
class SubscriptionStore:
    """The subscriptions of all gateways that share a store. All methods raise StoreError."""

    store: Store

    async def all(self) -> list[Subscription]:
        """Return all subscriptions, ordered by id."""
        found = await trio.to_thread.run_sync(lambda: [_decoded(data) for _, data in self.store.all(_TABLE)])
        return sorted(found, key=lambda one: one.id)

    async def get(self, query: RecordQuery, identifier: str) -> Subscription:
        """Return one of the caller's subscriptions. Raise NOT_FOUND whether it is missing or somebody else's."""
        data = await trio.to_thread.run_sync(self.store.get, _TABLE, identifier.encode())
        if data is None or not (found := _decoded(data)).belongs_to_caller(query):
            raise RequestError(NOT_FOUND)
        return found

    async def add(self, one: Subscription) -> None:
        """Store a new subscription. Raise RequestError if there are too many, in all or of its subscriber."""
        await trio.to_thread.run_sync(self._add, one)

    async def change(self, one: Subscription) -> None:
        """Update a subscription, unless it was deleted meanwhile."""
        await trio.to_thread.run_sync(self._change, one)

    async def delete(self, identifier: str) -> None:
        await trio.to_thread.run_sync(self.store.delete, _TABLE, [identifier.encode()])

    def _add(self, one: Subscription) -> None:
        with self.store.transaction() as rows:
            known = [_decoded(data) for _, data in rows.all(_TABLE)]
            same = [other for other in known if other.owner == one.owner]
            if len(known) >= SUBSCRIPTIONS_MAX or len(same) >= PER_SUBSCRIBER_MAX:
                raise RequestError(_TOO_MANY)
            rows.put(_TABLE, _row(one))

    def _change(self, one: Subscription) -> None:
        with self.store.transaction() as rows:
            if rows.get(_TABLE, one.id.encode()) is not None:
                rows.put(_TABLE, _row(one))


def import_subscriptions(folder: Path, store: Store) -> None:
    """Move the files in `subscriptions/` into the store. An unreadable one stays, and does not stop the gateway."""
    old = folder / "subscriptions"
    found = {path: one for path in glob(old, "*.json") if (one := _read(path)) is not None}
    if found:
        with store.transaction() as rows:
            for one in found.values():
                if is_first_import(rows, f"subscription {one.id}"):
                    rows.put(_TABLE, _row(one))
    remove_imported(*found, *glob(old, f"*.{'[0-9a-f]' * 8}"))  # A crash may have left temporary files.
    with suppress(OSError):
        old.rmdir()


def _read(path: Path) -> Subscription | None:
    try:
        return read_members(Subscription, read_bounded(path, _FILE_BYTES_MAX), "a subscription")
    except (OSError, InvalidInput) as error:
        _log.warning("subscription_unreadable", reason=type(error).__name__)
        return None


def _row(one: Subscription) -> dict[bytes, bytes]:
    return {one.id.encode(): msgspec.json.encode(one)}


def _decoded(data: bytes) -> Subscription:
    found: Subscription = msgspec.json.decode(data, type=prepared(Subscription))
    return found


EndpointCheck = Callable[[str], bool]
"""Returns whether the settings allow notifications to a URL."""


def allowed_by(origins: Sequence[str]) -> EndpointCheck:
    """Return a check that accepts the URLs at these origins, which come from the setting `subscriptions`."""
    known = {origin_of(one) for one in origins}
    return lambda url: origin_of(url) in known - {None}
