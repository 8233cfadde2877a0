"""Stores subscriptions, one file for each.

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

SUBSCRIPTIONS_MAX, OF_ONE_MAX = 1_000, 20
_FILE_BYTES_MAX = 16 * 1024
_TOO_MANY = Fault(429, "throttled", "There are too many subscriptions: delete one.", retry_s=3600)
_log = structlog.get_logger()
Told = Literal["AuditEvent", "Consent"]


class Subscription(msgspec.Struct, frozen=True):
    """One subscriber's wish, and how far it was met."""

    id: str
    issuer: str
    subject: str
    is_patient: bool
    about: str
    """The patient's id."""
    type: Told
    endpoint: str
    reason: str
    told: str = ""
    """What there was when the subscriber last heard; see `telling`."""
    failures: int = 0
    """Attempts since then."""
    next_ms: int = 0
    """Before it nothing is tried."""
    is_over: bool = False

    def is_of(self, query: RecordQuery) -> bool:
        """Whether its subscriber asks, with a token that lets them ask about this patient."""
        caller = query.caller
        return (caller.issuer, caller.subject) == (self.issuer, self.subject) and query.is_about(self.about)

    def resource(self) -> dict[str, Any]:
        """As FHIR has it."""
        return {
            "resourceType": "Subscription",
            "id": self.id,
            "status": "off" if self.is_over else "error" if self.failures else "active",
            "reason": self.reason,
            "criteria": f"{self.type}?patient={self.about}",
            "channel": {"type": "rest-hook", "endpoint": self.endpoint},
        }


def origin_of(url: str) -> tuple[str, str, int | None] | None:
    """Scheme, host and port, as the client that connects reads them; None for what is no plain address."""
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
        self._found = {one.id: one for one in map(_read, folder.glob("*.json")) if one is not None}

    def all(self) -> Sequence[Subscription]:
        return list(self._found.values())

    async def add(self, one: Subscription) -> None:
        """Raises RequestError where there are too many."""
        async with self._lock:
            same = [known for known in self.all() if (known.issuer, known.subject) == (one.issuer, one.subject)]
            if len(self._found) >= SUBSCRIPTIONS_MAX or len(same) >= OF_ONE_MAX:
                raise RequestError(_TOO_MANY)
            await self._write(one)

    async def change(self, one: Subscription) -> None:
        """Unless it was deleted meanwhile. With a full disk it holds until the gateway stops."""
        async with self._lock:
            if one.id in self._found:
                self._found[one.id] = one
                await self._write(one)

    async def delete(self, identifier: str) -> None:
        async with self._lock:
            self._found.pop(identifier, None)
            await trio.to_thread.run_sync(partial(self._path(identifier).unlink, missing_ok=True))

    def get(self, query: RecordQuery, identifier: str) -> Subscription:
        """Raises NOT_FOUND alike for one that is not there and for somebody else's."""
        found = self._found.get(identifier)
        if found is None or not found.is_of(query):
            raise RequestError(NOT_FOUND)
        return found

    async def _write(self, one: Subscription) -> None:
        await trio.to_thread.run_sync(_replace, self._path(one.id), msgspec.json.encode(one))
        self._found[one.id] = one

    def _path(self, identifier: str) -> Path:
        return self._folder / f"{identifier}.json"


def _read(path: Path) -> Subscription | None:
    """None for a file that is none of ours: it does not keep a gateway from starting."""
    try:
        return read_members(Subscription, read_bounded(path, _FILE_BYTES_MAX), "a subscription")
    except (OSError, InvalidInput) as error:
        _log.warning("subscription_unreadable", reason=type(error).__name__)
        return None


def _replace(path: Path, data: bytes) -> None:
    """Whole, or as it was before."""
    make_folder(path.parent)
    fresh = path.with_suffix(f".{token_hex(4)}")
    write_new(fresh, data, 0o600)
    fresh.replace(path)


Allowed = Callable[[str], bool]
"""Whether the settings allow an address."""


def allowed_by(origins: Sequence[str]) -> Allowed:
    """By the setting `subscriptions`."""
    known = {origin_of(one) for one in origins}
    return lambda url: origin_of(url) in known - {None}
