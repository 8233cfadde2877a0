"""The FHIR server behind: what it answers, as exact bytes, and whose records they are.

Its content is trusted and its addressing is not: a record that is about somebody else than was asked for ends the
request. The caller's token is never sent there.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import quote, urlencode, urljoin, urlsplit

import httpx2
import trio

from p2pledger.fhir.spans import End, Extracted, read
from p2pledger.fhir.subjects import subjects_inside, subjects_of
from p2pledger.gateway.http.client import get
from p2pledger.gateway.http.errors import FHIR_JSON, NO_UPSTREAM, NOT_FOUND, TOO_MANY, Ended
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of

_PAGE = 500
_SEARCHES_AT_ONCE = 4
_BYTES_MAX = 256 * 1024 * 1024
_SHORT = 256 * 1024
"""An answer that is read in milliseconds."""
_GONE = (404, 410)
_STATED_S, _SILENT_S = 600.0, 10.0


@dataclass(slots=True)
class _Stated:
    """What a server says that it can do, asked anew now and then."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    known: Mapping[str, Any] = field(default_factory=dict)
    until_s: float = float("-inf")


@dataclass(frozen=True, slots=True)
class Upstream:
    """One server."""

    http: httpx2.AsyncClient
    base: str
    """Without a slash at its end."""
    authorization: str | None
    records_max: int
    _stated: _Stated = field(default_factory=_Stated)

    async def stated(self) -> Mapping[str, Any]:
        """Its CapabilityStatement, or the last one while it does not answer. Raises NO_UPSTREAM before the first."""
        stated = self._stated
        async with stated.lock:
            if trio.current_time() >= stated.until_s:
                try:
                    stated.known, kept_s = (await self.read("metadata")).resource, _STATED_S
                except Ended:
                    kept_s = _SILENT_S
                stated.until_s = trio.current_time() + kept_s
        if not stated.known:
            raise Ended(NO_UPSTREAM)
        return stated.known

    async def read(self, *path: str) -> Extracted:
        """A resource, or a version of it; raises NOT_FOUND, NO_UPSTREAM."""
        found, _ = await _parsed(await self._get(self._address(path)))
        if len(found) != 1:
            raise Ended(NO_UPSTREAM)
        return found[0]

    async def search(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> list[Extracted]:
        """Everything that it finds, through all of its pages. Raises TOO_MANY, NO_UPSTREAM, NOT_FOUND."""
        found, seen, size = list[Extracted](), set[str](), 0
        url: str | None = f"{self._address(path)}?{urlencode([*parameters, ('_count', str(_PAGE))])}"
        while url is not None:
            if url in seen or not self._is_ours(url):
                raise Ended(NO_UPSTREAM)
            seen.add(url)
            data = await self._get(url)
            size += len(data)
            records, following = await _parsed(data)
            found += records
            if len(found) > self.records_max or size > _BYTES_MAX:
                raise Ended(TOO_MANY)
            url = None if following is None else urljoin(url, following)
        return found

    async def chart(
        self, resource_types: Sequence[str], patient: str, parameters: Sequence[tuple[str, str]] = ()
    ) -> list[Extracted]:
        """A patient's records of some types, in their order. Raises what `search` does."""
        found, failures = dict[str, list[Extracted]](), list[Ended]()
        limit = trio.Semaphore(_SEARCHES_AT_ONCE)

        async def of_type(name: str) -> None:
            whose = ("_id" if name == "Patient" else "patient", patient)
            async with limit:
                try:
                    found[name] = await self.search((name,), [whose, *parameters])
                except Ended as ended:
                    found[name] = []
                    if ended.fault is not NOT_FOUND:  # the server behind may have no such type
                        failures.append(ended)
                        nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for name in resource_types:
                nursery.start_soon(of_type, name)
        if failures:
            raise failures[0]
        return [item for name in resource_types for item in found[name]]

    def owners(self, item: Extracted) -> frozenset[str]:
        """The ids of the patients whom a record, or anything inside it, is about; other names as they stand."""
        address = f"{self.base}/{item.resource_type}/{item.resource.get('id')}"
        about = (subjects_of(item.resource, address), *subjects_inside(item.resource, address))
        return frozenset(self._person(name) for subjects in about for name in subjects.names)

    def _person(self, names: str) -> str:
        """The id by which this server knows somebody of whom a record has several names."""
        first = names.split("\n", 1)[0]
        return first.removeprefix(f"{self.base}/Patient/")

    def _address(self, path: Sequence[str]) -> str:
        return "/".join((self.base, *(quote(part, safe="$") for part in path)))

    def _is_ours(self, url: str) -> bool:
        """A page that lies elsewhere is not fetched, whoever names it."""
        ours, there = urlsplit(self.base), urlsplit(url)
        return (there.scheme, there.netloc) == (ours.scheme, ours.netloc)

    async def _get(self, url: str) -> bytes:
        headers = {"Accept": FHIR_JSON} | ({"Authorization": self.authorization} if self.authorization else {})
        status, body = await get(self.http, url, headers, NO_UPSTREAM)
        if status in _GONE:
            raise Ended(NOT_FOUND)
        if status != 200:
            raise Ended(NO_UPSTREAM)
        return body


async def _parsed(data: bytes) -> tuple[list[Extracted], str | None]:
    """The resources in an answer, and where its next page is. Others go on while a long one is read."""
    return _read(data) if len(data) < _SHORT else await trio.to_thread.run_sync(_read, data)


def _read(data: bytes) -> tuple[list[Extracted], str | None]:
    try:
        seen = list(read([text_of(data, "answer", _BYTES_MAX)]))
    except InvalidInput as error:
        raise Ended(NO_UPSTREAM) from error
    end = next((one for one in seen if isinstance(one, End)), None)
    found = [one for one in seen if isinstance(one, Extracted)]
    if end is None:
        return found, None
    return [replace(one, around=end.head) for one in found], end.link("next")
