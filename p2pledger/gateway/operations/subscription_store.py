"""Store subscriptions, one file for each.

Each file records the last notification, so a restarted gateway continues from there. It may repeat a notification but
never loses one.
"""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from secrets import token_hex
from typing import Any, Literal

import httpx2
import msgspec
import structlog
import trio

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.http.errors import Fault, RequestError
from p2pledger.node.home.home import read_bounded, write_new
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_members
from p2pledger.storage.files import make_folder

SUBSCRIPTIONS_MAX, PER_SUBSCRIBER_MAX = 1_000, 20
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

    def belongs_to_caller(self, query: RecordQuery) -> bool:
        """Return whether the caller is the subscriber, and has a token that covers this patient."""
        caller = query.caller
        return (caller.issuer, caller.subject) == (self.issuer, self.subject) and query.is_about(self.about)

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


class SubscriptionFolder:
    """All subscriptions of a gateway, in memory and on disk."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = trio.Lock()
        self._subscriptions = {one.id: one for one in map(_read, folder.glob("*.json")) if one is not None}

    def all(self) -> Sequence[Subscription]:
        return list(self._subscriptions.values())

    async def add(self, one: Subscription) -> None:
        """Store a new subscription. Raise RequestError if the gateway or the subscriber has too many."""
        async with self._lock:
            same = [known for known in self.all() if (known.issuer, known.subject) == (one.issuer, one.subject)]
            if len(self._subscriptions) >= SUBSCRIPTIONS_MAX or len(same) >= PER_SUBSCRIBER_MAX:
                raise RequestError(_TOO_MANY)
            await self._write(one)

    async def change(self, one: Subscription) -> None:
        """Update a subscription, unless it was deleted meanwhile.

        If the disk is full, the change lasts until a restart.
        """
        async with self._lock:
            if one.id in self._subscriptions:
                self._subscriptions[one.id] = one
                await self._write(one)

    async def delete(self, identifier: str) -> None:
        async with self._lock:
            self._subscriptions.pop(identifier, None)
            await trio.to_thread.run_sync(partial(self._path(identifier).unlink, missing_ok=True))

    def get(self, query: RecordQuery, identifier: str) -> Subscription:
        """Return one of the caller's subscriptions.

        Raise NOT_FOUND whether it is missing or belongs to somebody else.
        """
        found = self._subscriptions.get(identifier)
        if found is None or not found.belongs_to_caller(query):
            raise RequestError(NOT_FOUND)
        return found

    async def _write(self, one: Subscription) -> None:
        await trio.to_thread.run_sync(_replace, self._path(one.id), msgspec.json.encode(one))
        self._subscriptions[one.id] = one

    def _path(self, identifier: str) -> Path:
        return self._folder / f"{identifier}.json"


def _read(path: Path) -> Subscription | None:
    """Read a subscription file. Return None if it is unreadable, which must not keep the gateway from starting."""
    try:
        return read_members(Subscription, read_bounded(path, _FILE_BYTES_MAX), "a subscription")
    except (OSError, InvalidInput) as error:
        _log.warning("subscription_unreadable", reason=type(error).__name__)
        return None


def _replace(path: Path, data: bytes) -> None:
    """Replace a file atomically."""
    make_folder(path.parent)
    fresh = path.with_suffix(f".{token_hex(4)}")
    write_new(fresh, data, 0o600)
    fresh.replace(path)


EndpointCheck = Callable[[str], bool]
"""Returns whether the settings allow notifications to a URL."""


def allowed_by(origins: Sequence[str]) -> EndpointCheck:
    """Return a check that accepts the URLs at these origins, which come from the setting `subscriptions`."""
    known = {origin_of(one) for one in origins}
    return lambda url: origin_of(url) in known - {None}
