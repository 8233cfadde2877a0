"""Create, read and delete Subscriptions.

Whoever may search a patient's AuditEvents or Consents can subscribe to new ones.
A subscription with an unsupported element is refused with status 422, which names the element.
"""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from secrets import token_hex
from typing import Any

from msgspec.structs import replace

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import NO_SCOPE
from p2pledger.gateway.operations.search import ReleasedPage
from p2pledger.gateway.operations.subscription_sender import SubscriptionSender
from p2pledger.gateway.operations.subscription_store import Subscription
from p2pledger.gateway.urls import BaseUrls
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.service.http.errors import Fault, RequestError

_TEXT_MAX = 1_000
_CRITERIA = re.compile(r"(AuditEvent|Consent)\?patient=(?:Patient/)?([A-Za-z0-9.-]{1,64})")
_NOT_A_SUBSCRIPTION = Fault(400, "invalid", "This is not a FHIR R4 Subscription.")


@dataclass(frozen=True, slots=True)
class Subscriptions:
    """Only its subscriber can see a subscription. All methods raise RequestError or StoreError."""

    sender: SubscriptionSender
    urls: BaseUrls

    async def create(self, query: RecordQuery, data: bytes) -> Released:
        """Store a new subscription."""
        return await _release(query, [await self._store(query, data)])

    async def read(self, query: RecordQuery, identifier: str) -> Released:
        """Return one of the caller's subscriptions."""
        return await _release(query, [await self.sender.subscriptions.get(query, identifier)])

    async def search(self, query: RecordQuery) -> ReleasedPage:
        """Return all of the caller's subscriptions."""
        own = [one for one in await self.sender.subscriptions.all() if one.belongs_to_caller(query)]
        return ReleasedPage(await _release(query, own), self.urls.url(("Subscription",)))

    async def delete(self, query: RecordQuery, identifier: str) -> None:
        """Delete one of the caller's subscriptions."""
        found = await self.sender.subscriptions.get(query, identifier)
        await self.sender.subscriptions.delete(found.id)

    async def _store(self, query: RecordQuery, data: bytes) -> Subscription:
        """Store a subscription that starts at the current state, so that past events cause no notification.

        Raise DENIED if the caller may not see what it watches, or another RequestError if it is invalid.
        """
        wanted = self._parse(query, data)
        if not query.caller.scopes.cover(wanted.type, "s"):
            raise RequestError(NO_SCOPE)
        stored = replace(wanted, told=await self.sender.current_state(wanted))
        await self.sender.subscriptions.add(stored)
        return stored

    def _parse(self, query: RecordQuery, data: bytes) -> Subscription:
        try:
            given = read_json(data.decode(), "a Subscription")
        except (UnicodeDecodeError, InvalidInput) as error:
            raise RequestError(_NOT_A_SUBSCRIPTION) from error
        if not isinstance(given, dict) or given.get("resourceType") != "Subscription":
            raise RequestError(_NOT_A_SUBSCRIPTION)
        channel = given.get("channel")
        if not isinstance(channel, dict) or channel.get("type") != "rest-hook":
            raise _refusal("channel.type", "Only the channel type rest-hook is supported.")
        if channel.get("payload") or channel.get("header"):
            raise _refusal("channel", "Notifications cannot have a payload or custom headers.")
        if "end" in given:
            raise _refusal("end", "A subscription lasts until it is deleted.")
        criteria, endpoint = _CRITERIA.fullmatch(str(given.get("criteria"))), str(channel.get("endpoint"))
        if criteria is None or not query.is_about(criteria[2]):
            raise _refusal("criteria", "The criteria must be AuditEvent?patient=ID or Consent?patient=ID.")
        if len(endpoint) > _TEXT_MAX or not self.sender.is_allowed_endpoint(endpoint):
            raise _refusal("channel.endpoint", "The gateway's settings do not allow this host.")
        return _subscription(query, criteria, endpoint, str(given.get("reason", ""))[:_TEXT_MAX])


def _subscription(query: RecordQuery, criteria: re.Match[str], endpoint: str, reason: str) -> Subscription:
    caller = query.caller
    return Subscription(
        id=token_hex(16),
        issuer=caller.issuer,
        subject=caller.subject,
        is_patient=caller.is_patient,
        about=criteria[2],
        type="Consent" if criteria[1] == "Consent" else "AuditEvent",
        endpoint=endpoint,
        reason=reason,
        holder=caller.holder,
    )


def _item(one: Subscription) -> ExtractedResource:
    resource: dict[str, Any] = one.resource()
    return ExtractedResource(0, json.dumps(resource, ensure_ascii=False).encode(), resource)


def _refusal(element: str, text: str) -> RequestError:
    return RequestError(Fault(422, "not-supported", text, element=f"Subscription.{element}"))


async def _release(query: RecordQuery, own: Sequence[Subscription]) -> Released:
    page = gate.select_granted(query, Grant(Basis.AUTHOR).for_records([_item(one) for one in own]))
    return await gate.release(query, LogEntry("read"), page)
