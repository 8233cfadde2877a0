"""Write Bundles around the exact bytes of resources, and seal the links to their further pages."""

import json
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote, urlencode

import msgspec
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.http.errors import Fault, RequestError

PAGE, PAGE_MAX = 50, 200
CURSOR = "_page"
_BY_CONSENT = {
    "system": "urn:p2pledger:gateway",
    "code": "by-consent",
    "display": "The patient's consent decides what is shown",
}
"""Every Bundle has this tag, so it does not reveal whether anything was left out."""
_MODES = {mode: json.dumps({"search": {"mode": mode}}).encode() for mode in ("match", "include", "outcome")}
_WRONG_PAGE = Fault(400, "invalid", "This page link has expired or belongs to another user. Search again.")


class PageCursor(msgspec.Struct, frozen=True, array_like=True):
    """A search, and a reader's position in its results."""

    path: tuple[str, ...]
    """The path that was requested, such as `Observation` or `Patient/7/$everything`."""
    types: tuple[str, ...]
    patient: str | None
    """None if the search names no patient."""
    parameters: tuple[tuple[str, str], ...]
    """The filters and `_sort`."""
    count: int
    """The page size; 0 asks only for the total."""
    subject: str
    """The reader who started the search."""
    ends_s: int
    start: int = 0
    order: bytes = b""
    """The fingerprint of the results when the first page was served."""
    includes: tuple[tuple[str, str], ...] = ()
    subset: tuple[tuple[str, str], ...] = ()
    directory: tuple[str, ...] = ()
    """The directory types that `$everything` includes."""
    included: tuple[bytes, ...] = ()
    """Short hashes of the directory records on earlier pages."""

    @property
    def own(self) -> tuple[tuple[str, str], ...]:
        """The parameters that were used, for the `self` link."""
        used = (*self.parameters, *self.includes, *self.subset)
        if self.path[-1] == "$everything":
            return (*(("_since", value.removeprefix("ge")) for _, value in self.parameters), *self.subset)
        if self.patient is None:
            return used
        return (("_id" if self.path == ("Patient",) else "patient", self.patient), *used)

    def after(self) -> "PageCursor":
        """Return the cursor of the next page."""
        return msgspec.structs.replace(self, start=self.start + self.count)


def incomplete(texts: Iterable[str], code: str = "incomplete") -> ExtractedResource:
    """Return an OperationOutcome that warns the reader about what a result lacks."""
    return outcome([{"severity": "warning", "code": code, "details": {"text": text}} for text in texts])


def remarks_of(warnings: Sequence[str]) -> tuple[ExtractedResource, ...]:
    """Return one OperationOutcome with these warnings, or none if there are none."""
    return (incomplete(warnings),) if warnings else ()


def outcome(issues: Sequence[Mapping[str, object]]) -> ExtractedResource:
    """Return an OperationOutcome that can be an entry of a search result."""
    resource = {"resourceType": "OperationOutcome", "id": "incomplete", "issue": issues}
    return ExtractedResource(0, json.dumps(resource, ensure_ascii=False).encode(), resource)


@dataclass(frozen=True, slots=True)
class Cursors:
    """Encrypts cursors, so that links cannot be read or altered. All of an organisation's gateways share the key."""

    key: bytes

    def seal(self, cursor: PageCursor) -> str:
        return urlsafe_b64encode(SecretBox(self.key).encrypt(msgspec.json.encode(cursor))).decode()

    def open(self, text: str, subject: str, now_s: float) -> PageCursor:
        """Decrypt a cursor. Raises RequestError if it has expired or belongs to another reader."""
        try:
            cursor = msgspec.json.decode(SecretBox(self.key).decrypt(urlsafe_b64decode(text)), type=PageCursor)
        except (CryptoError, ValueError, msgspec.DecodeError) as error:
            raise RequestError(_WRONG_PAGE) from error
        if cursor.subject != subject or cursor.ends_s < now_s:
            raise RequestError(_WRONG_PAGE)
        return cursor


@dataclass(frozen=True, slots=True)
class Writer:
    """Writes the responses of one gateway."""

    base: str
    """The gateway's public base URL."""
    upstream: str | None
    """The base URL that the resources contain, which is replaced with `base`."""

    def resource(self, item: ExtractedResource) -> bytes:
        """Return the resource's original bytes, with upstream URLs pointing to the gateway."""
        data = item.data
        for old, new in () if self.upstream is None else _rewrites(self.upstream, self.base):
            data = data.replace(old, new)
        return data

    def url(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> str:
        query = f"?{urlencode(parameters)}" if parameters else ""
        return "/".join((self.base, *(quote(part, safe="$") for part in path))) + query

    def searchset(
        self,
        items: Sequence[ExtractedResource],
        total: int | None,
        own: str,
        following: str | None,
        beside: Sequence[ExtractedResource] = (),
    ) -> bytes:
        """Return a page of search results. `beside` holds included records and OperationOutcomes."""
        head = {"type": "searchset", **({} if total is None else {"total": total}), "link": _links(own, following)}
        entries = [self._entry(item, _MODES["match"]) for item in items]
        for item in beside:
            mode = "outcome" if item.resource_type == "OperationOutcome" else "include"
            entries.append(self._entry(item, _MODES[mode]))
        return self._bundle(head, entries)

    def history(self, items: Sequence[ExtractedResource], total: int, own: str, following: str | None) -> bytes:
        """Return a page of one resource's versions, in the order given."""
        entries = []
        for item in items:
            request = {"method": "PUT", "url": f"{item.resource_type}/{item.resource.get('id')}"}
            entries.append(self._entry(item, json.dumps({"request": request, "response": {"status": "200"}}).encode()))
        head = {"type": "history", "total": total, "link": _links(own, following)}
        return self._bundle(head, entries)

    def _entry(self, item: ExtractedResource, beside: bytes) -> bytes:
        """Return an entry that also has the members of the JSON object `beside`."""
        return b'{"fullUrl":%s,"resource":%s,%s' % (item.derived(_full_url, self.base), self.resource(item), beside[1:])

    @staticmethod
    def _bundle(head: dict[str, object], entries: Sequence[bytes]) -> bytes:
        found = json.dumps({"resourceType": "Bundle", "meta": {"tag": [_BY_CONSENT]}, **head}).encode()
        return found[:-1] + b',"entry":[' + b",".join(entries) + b"]}" if entries else found


def _full_url(item: ExtractedResource, base: str) -> bytes:
    return json.dumps(Writer(base, None).url((item.resource_type, str(item.resource.get("id"))))).encode()


@lru_cache
def _rewrites(upstream: str, base: str) -> list[tuple[bytes, bytes]]:
    return [
        (f'"{old}/'.encode(), f'"{new}/'.encode())
        for old, new in ((upstream, base), (_escaped(upstream), _escaped(base)))
    ]


def _links(own: str, following: str | None) -> list[dict[str, str]]:
    return [{"relation": "self", "url": own}] + ([{"relation": "next", "url": following}] if following else [])


def _escaped(address: str) -> str:
    """Return a URL with its slashes escaped, as some servers write it in JSON."""
    return address.replace("/", "\\/")
