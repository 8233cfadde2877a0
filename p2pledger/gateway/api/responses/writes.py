"""Write the responses to writes. They hold a released record, the client's own body, or no record at all."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from p2pledger.gateway.api.responses.reply import UNKNOWN_LABEL_WARNING, HttpReply, with_unknown_label
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.urls import BaseUrls
from p2pledger.gateway.writes.stored import ETAG, Stored
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.primitives.json_text import read_members

_STORED = "The record is stored."
_DELETED = "The record is deleted."
_WAITS = "This takes effect once the patient signs it. Only an unsigned proposal is deleted at once."


@dataclass(frozen=True, slots=True)
class WriteReply:
    """The response to a create or an update, apart from its body."""

    urls: BaseUrls
    resource_type: str
    stored: Stored
    is_create: bool
    has_versioned_location: bool = False
    has_unknown_label: bool = False
    """Whether the record is hidden only by a security label that is not understood."""

    def minimal(self) -> HttpReply:
        """Return the response without a body."""
        return self._with(b"")

    def outcome(self, said: Mapping[str, object] | None = None) -> HttpReply:
        """Return the response with an OperationOutcome as its body."""
        said = with_unknown_label(said) if self.has_unknown_label else said
        return self._with(_information(_STORED) if said is None else json.dumps(said).encode())

    def echo(self, sent: bytes) -> HttpReply:
        """Return the response with the resource that the client sent as its body."""
        return self._with(_as_sent(sent, self.stored))

    def representation(self, released: Released) -> HttpReply:
        """Return the response with the record as it was read back after the write."""
        return self._with(self.urls.rewritten(released.matches[0].item.data))

    def _with(self, body: bytes) -> HttpReply:
        stored, has_location = self.stored, self.is_create or self.stored.is_created_by_put
        headers = {} if stored.tag is None else {"ETag": stored.tag}
        if self.has_unknown_label:
            headers["Warning"] = UNKNOWN_LABEL_WARNING
        if has_location and stored.identifier is not None:
            headers["Location"] = self.urls.url((self.resource_type, stored.identifier))
        if stored.identifier is not None and (version := ETAG.fullmatch(stored.tag or "")):
            headers["Content-Location"] = self.urls.url((self.resource_type, stored.identifier, "_history", version[1]))
            if has_location and self.has_versioned_location:
                headers["Location"] = headers["Content-Location"]
        return HttpReply(body, headers, status=201 if has_location and stored.is_new else 200)


def with_versioned_location(response: Mapping[str, str]) -> Mapping[str, str]:
    """Add the version to the location in the response to one write of a transaction, if both are known."""
    version = ETAG.fullmatch(response.get("etag", ""))
    if version is None or "location" not in response:
        return response
    return {**response, "location": f"{response['location']}/_history/{version[1]}"}


def deleted_reply() -> HttpReply:
    """Return the response to a deletion."""
    return HttpReply(_information(_DELETED))


def waiting_reply() -> HttpReply:
    """Return the 202 response for a change that is waiting for the patient's signature."""
    return HttpReply(_information(_WAITS), status=202)


def _information(text: str) -> bytes:
    issue = {"severity": "information", "code": "informational", "details": {"text": text}}
    return json.dumps({"resourceType": "OperationOutcome", "issue": [issue]}).encode()


def _as_sent(data: bytes, stored: Stored) -> bytes:
    """Return the resource that a client has written, with its new id and version."""
    with suppress(P2PLedgerError):
        resource = read_members(dict[str, msgspec.Raw], data, "a resource")
        sent = read_members(dict[str, msgspec.Raw], resource.pop("meta", b"{}"), "an object")
        meta: dict[str, object] = {name: sent[name] for name in sent if name not in ("versionId", "lastUpdated")}
        if stored.tag is not None and not stored.has_kept_labels:  # Sent again with it, the body would remove them.
            meta["versionId"] = stored.tag.removeprefix("W/").strip('"')
        return msgspec.json.encode({**resource, "id": stored.identifier, **({"meta": meta} if meta else {})})
    return b""
