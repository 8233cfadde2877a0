"""Answers with many resources: exact bytes in a Bundle, pages, and links that lead back here."""

import json
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import quote, urlencode

import msgspec
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.http.errors import Ended, Fault

PAGE, PAGE_MAX = 50, 200
CURSOR = "_page"
_BY_CONSENT = {
    "system": "urn:p2pledger:gateway",
    "code": "by-consent",
    "display": "The patient's consent decides what is shown",
}
"""On every Bundle alike: it says nothing about whether something was left out."""
_WRONG_PAGE = Fault(400, "invalid", "This page has ended, or belongs to somebody else: search again.")


class PageCursor(msgspec.Struct, frozen=True, array_like=True):
    """A search, and where in it somebody is."""

    path: tuple[str, ...]
    """By which it was asked for: `Observation`, or `Patient/7/$everything`."""
    types: tuple[str, ...]
    patient: str | None
    """None for what is about no patient."""
    parameters: tuple[tuple[str, str], ...]
    """For the server behind."""
    count: int
    """Records on a page; 0: only how many there are."""
    subject: str
    """Whose search it is."""
    ends_s: int
    start: int = 0

    @property
    def own(self) -> tuple[tuple[str, str], ...]:
        """What was understood of the search, for its link `self`."""
        if self.patient is None or len(self.path) > 1:
            return self.parameters
        return (("_id" if self.path == ("Patient",) else "patient", self.patient), *self.parameters)

    def after(self) -> "PageCursor":
        """The next page."""
        return msgspec.structs.replace(self, start=self.start + self.count)


@dataclass(frozen=True, slots=True)
class Cursors:
    """Sealed, so that a link tells nothing and nobody changes it; every gateway of the house opens it."""

    key: bytes

    def seal(self, cursor: PageCursor) -> str:
        return urlsafe_b64encode(SecretBox(self.key).encrypt(msgspec.json.encode(cursor))).decode()

    def open(self, text: str, subject: str, now_s: float) -> PageCursor:
        """Raises Ended for one that is over, or somebody else's."""
        try:
            cursor = msgspec.json.decode(SecretBox(self.key).decrypt(urlsafe_b64decode(text)), type=PageCursor)
        except (CryptoError, ValueError, msgspec.DecodeError) as error:
            raise Ended(_WRONG_PAGE) from error
        if cursor.subject != subject or cursor.ends_s < now_s:
            raise Ended(_WRONG_PAGE)
        return cursor


@dataclass(frozen=True, slots=True)
class Writer:
    """Writes answers of one gateway."""

    base: str
    """By which clients know it."""
    upstream: str | None
    """What stands in the resources instead."""

    def resource(self, item: ExtractedResource) -> bytes:
        """The bytes as they came, but with addresses of the server behind leading here."""
        data = item.data
        if self.upstream is None:
            return data
        for old, new in ((self.upstream, self.base), (_escaped(self.upstream), _escaped(self.base))):
            data = data.replace(f'"{old}/'.encode(), f'"{new}/'.encode())
        return data

    def url(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> str:
        query = f"?{urlencode(parameters)}" if parameters else ""
        return "/".join((self.base, *(quote(part, safe="$") for part in path))) + query

    def searchset(
        self,
        items: Sequence[ExtractedResource],
        total: int,
        own: str,
        following: str | None,
        beside: Sequence[ExtractedResource] = (),
    ) -> bytes:
        """What a search has found, of which `total` may be seen; `beside` was not searched for."""
        links = [{"relation": "self", "url": own}] + ([{"relation": "next", "url": following}] if following else [])
        head = {"type": "searchset", "total": total, "link": links}
        entries = [self._entry(item, {"search": {"mode": "match"}}) for item in items]
        for item in beside:
            mode = "outcome" if item.resource_type == "OperationOutcome" else "include"
            entries.append(self._entry(item, {"search": {"mode": mode}}))
        return self._bundle(head, entries)

    def history(self, items: Sequence[ExtractedResource], own: str) -> bytes:
        """The versions of one resource, the newest first as they came."""
        entries = []
        for item in items:
            request = {"method": "PUT", "url": f"{item.resource_type}/{item.resource.get('id')}"}
            entries.append(self._entry(item, {"request": request, "response": {"status": "200"}}))
        head = {"type": "history", "total": len(items), "link": [{"relation": "self", "url": own}]}
        return self._bundle(head, entries)

    def _entry(self, item: ExtractedResource, beside: dict[str, object]) -> bytes:
        address = self.url((item.resource_type, str(item.resource.get("id"))))
        rest = json.dumps(beside).encode()
        return b'{"fullUrl":' + json.dumps(address).encode() + b',"resource":' + self.resource(item) + b"," + rest[1:]

    @staticmethod
    def _bundle(head: dict[str, object], entries: Sequence[bytes]) -> bytes:
        found = json.dumps({"resourceType": "Bundle", "meta": {"tag": [_BY_CONSENT]}, **head}).encode()
        return found[:-1] + b',"entry":[' + b",".join(entries) + b"]}" if entries else found


def _escaped(address: str) -> str:
    """As some servers write it in JSON."""
    return address.replace("/", "\\/")
