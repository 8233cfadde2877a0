"""Routes for Subscriptions. Whoever may search a patient's AuditEvents or Consents can subscribe to new ones.

A subscription with an unsupported element is refused with status 422, which names the element.
"""

import json
import re
from dataclasses import dataclass
from secrets import token_hex
from typing import Any

from msgspec.structs import replace
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.api.middleware import Handler, HttpReply, Middleware
from p2pledger.gateway.api.responses.bundles import Writer
from p2pledger.gateway.api.write import Authenticate, body_of
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_SCOPE
from p2pledger.gateway.operations.subscription_sender import SubscriptionSender
from p2pledger.gateway.operations.subscription_store import Subscription
from p2pledger.gateway.requests import unsupported
from p2pledger.http.errors import Fault, RequestError
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json

_BYTES_MAX = 16 * 1024
_TEXT_MAX = 1_000
_CRITERIA = re.compile(r"(AuditEvent|Consent)\?patient=(?:Patient/)?([A-Za-z0-9.-]{1,64})")
_NONE = Fault(400, "invalid", "This is not a FHIR R4 Subscription.")


@dataclass(frozen=True, slots=True)
class SubscriptionHandler:
    """Takes subscriptions down. They are their subscriber's alone."""

    subscription_sender: SubscriptionSender
    writer: Writer

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Beside those of the records."""

        async def create(request: Request) -> HttpReply:
            query = await authenticate(request, "Subscription", "c")
            made = await self._made(query, await body_of(request, _BYTES_MAX))
            where = {"Location": self.writer.url(("Subscription", made.id))}
            return HttpReply(self.writer.resource(_item(made)), where, status=201)

        async def read(request: Request) -> HttpReply:
            found = self.subscription_sender.folder.get(
                await authenticate(request, "Subscription", "r"), request.path_params["id"]
            )
            return HttpReply(self.writer.resource(_item(found)))

        async def search(request: Request) -> HttpReply:
            query = await authenticate(request, "Subscription", "s")
            for name in request.query_params.keys() - {"_format", "_pretty", "_total"}:
                raise unsupported(name)
            own = [_item(one) for one in self.subscription_sender.folder.all() if one.is_of(query)]
            return HttpReply(self.writer.searchset(own, len(own), self.writer.url(("Subscription",)), None))

        async def delete(request: Request) -> HttpReply:
            found = self.subscription_sender.folder.get(
                await authenticate(request, "Subscription", "d"), request.path_params["id"]
            )
            await self.subscription_sender.folder.delete(found.id)
            return HttpReply(b"", status=204)

        handlers: list[tuple[str, str, Handler]] = [
            ("POST", "/Subscription", create),
            ("POST", "/Subscription/_search", search),
            ("GET", "/Subscription", search),
            ("GET", "/Subscription/{id}", read),
            ("DELETE", "/Subscription/{id}", delete),
        ]
        return [Route(path + at, middleware.wrap(handler, at), methods=[method]) for method, at, handler in handlers]

    async def _made(self, query: RecordQuery, data: bytes) -> Subscription:
        """What has happened before is no news. Raises RequestError, DENIED for who may not see what it is about."""
        wanted = self._wanted(query, data)
        if not query.caller.scopes.cover(wanted.type, "s"):
            raise RequestError(NO_SCOPE)
        made = replace(wanted, told=await self.subscription_sender.news(wanted))
        await self.subscription_sender.folder.add(made)
        return made

    def _wanted(self, query: RecordQuery, data: bytes) -> Subscription:
        try:
            given = read_json(data.decode(), "a Subscription")
        except (UnicodeDecodeError, InvalidInput) as error:
            raise RequestError(_NONE) from error
        if not isinstance(given, dict) or given.get("resourceType") != "Subscription":
            raise RequestError(_NONE)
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
        if len(endpoint) > _TEXT_MAX or not self.subscription_sender.may_reach(endpoint):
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
    )


def _item(one: Subscription) -> ExtractedResource:
    resource: dict[str, Any] = one.resource()
    return ExtractedResource(0, json.dumps(resource, ensure_ascii=False).encode(), resource)


def _refusal(element: str, text: str) -> RequestError:
    return RequestError(Fault(422, "not-supported", text, element=f"Subscription.{element}"))
