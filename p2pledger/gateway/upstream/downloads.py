"""Download files from the upstream server: whole for a reader, or as far as their labels require.

A file is asked for as a resource, because only that has its security labels. The findings in a file are cached under
its version, which the server confirms each time.
"""

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from urllib.parse import quote, urljoin

import httpx2

from p2pledger.gateway.errors import NO_UPSTREAM, WRONG_PATIENT
from p2pledger.gateway.files.binary import BinaryFile, content_of, described, findings_of
from p2pledger.gateway.files.content import PREPARATION_S, FileTooLarge, Scratch
from p2pledger.gateway.files.large_json import FileSplitter
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.upstream.client import CONSISTENT, REDIRECTS, REDIRECTS_MAX, Upstream, upstream_fault
from p2pledger.health.fhir.file_contents import Findings, examine_start
from p2pledger.health.fhir.spans import ExtractedResource, Resource, read
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of
from p2pledger.service.http.errors import FHIR_JSON, RequestError
from p2pledger.service.http.routing import advice_for
from p2pledger.service.http.transport import WAIT_S

_HEADERS = {"Accept": FHIR_JSON, "Accept-Encoding": "identity", "Cache-Control": "no-cache", **CONSISTENT}
_RESOURCE_BYTES_MAX = 1024 * 1024
"""A Binary has little besides its data."""
_CACHED_BYTES_MAX = 1024 * 1024
_VERSION = re.compile(r"[A-Za-z0-9.-]{1,64}")


@dataclass(frozen=True, slots=True)
class FileDownload:
    """Fetches one file. All methods raise RequestError, with NOT_FOUND if the server has no such file."""

    upstream: Upstream
    identifier: str

    async def whole(self) -> BinaryFile:
        """Return the file. One that is too large comes without content, so that a refusal need not reveal it."""
        async with self._response({}) as response:
            found = await self._read(response, may_stop=False)
        return found if isinstance(found, BinaryFile) else BinaryFile(found, None, is_too_large=True)

    async def labelled(self, summary: ExtractedResource | None, *, needs_security_labels: bool) -> ExtractedResource:
        """Return the Binary with the findings in its content. `summary` is what a search has said about it.

        Unless its own security labels are needed, the download ends as soon as no more codes can follow.
        """
        known = self.upstream.examined_files.get(self.identifier)
        if known is not None and summary is not None and _version(summary.resource) == _version(known.resource):
            return described(summary.resource, findings_of(known), summary)
        condition = {} if known is None else {"If-None-Match": f'W/"{_version(known.resource)[0]}"'}
        async with self._response(condition) as response:
            if known is None or response.status_code != 304:
                found = await self._read(response, may_stop=not needs_security_labels)
                known = found.item if isinstance(found, BinaryFile) else found
        if summary is None:
            return known
        item = described(summary.resource, findings_of(known), summary)
        if "meta" not in known.resource:
            self._remember(item)
        return item

    def placeholder(self, findings: Findings | None = None) -> ExtractedResource:
        """Return a Binary that stands for this file if it is not downloaded to its end."""
        return described({"resourceType": "Binary", "id": self.identifier}, findings or Findings())

    async def _read(self, response: httpx2.Response, *, may_stop: bool) -> BinaryFile | ExtractedResource:
        """Return the file in a response, or only what is known of it if the download is given up."""
        if response.status_code != 200:
            raise RequestError(upstream_fault(response.status_code, response.headers))
        space, length = self.upstream.file_space, response.headers.get("content-length", "")
        if length.isdecimal() and int(length) > space.body_bytes_max and not may_stop:
            return self.placeholder()
        scratch = Scratch(space)
        splitter = FileSplitter(scratch)
        try:
            async for chunk in response.aiter_bytes():
                splitter.feed(chunk)
                if len(splitter.rest) > _RESOURCE_BYTES_MAX:
                    raise RequestError(NO_UPSTREAM, "the upstream server does not send a Binary as a FHIR resource")
                if may_stop and (first := next(iter(splitter.files.values()), None)) is not None:
                    if (findings := examine_start(next(first.chunks(), b""))) is not None:
                        return self._up_to_data(splitter, findings)
                    may_stop = False
            binary = self._parsed(bytes(splitter.rest))
            found = await BinaryFile.of(binary, content_of(binary, splitter.files, scratch))
        except FileTooLarge:
            return self.placeholder()
        except InvalidInput as error:
            raise RequestError(NO_UPSTREAM) from error
        self._remember(found.item)
        return found

    def _up_to_data(self, splitter: FileSplitter, findings: Findings) -> ExtractedResource:
        """Return the Binary as far as it precedes its data. Servers put its labels and its version there."""
        start = bytes(splitter.rest).partition(next(iter(splitter.files)).encode())[0]
        try:
            item = described(self._parsed(start + b'"}'), findings)
        except InvalidInput, RequestError:  # Its type or id comes later.
            return self.placeholder(findings)
        self._remember(item)
        return item

    def _parsed(self, data: bytes) -> Resource:
        items = [*read([text_of(self.upstream.with_own_base(data), "answer", len(data) + 4096)])]
        if len(items) != 1 or not isinstance(item := items[0], ExtractedResource):
            raise RequestError(NO_UPSTREAM)
        if (item.resource_type, item.resource.get("id")) != ("Binary", self.identifier):
            raise RequestError(WRONG_PATIENT)
        return item.resource

    def _remember(self, item: ExtractedResource) -> None:
        version = _version(item.resource)[0]
        if isinstance(version, str) and _VERSION.fullmatch(version) and len(item.data) <= _CACHED_BYTES_MAX:
            self.upstream.examined_files[self.identifier] = item
        else:
            self.upstream.examined_files.pop(self.identifier, None)

    @asynccontextmanager
    async def _response(self, more: Mapping[str, str]) -> AsyncIterator[httpx2.Response]:
        """Open the response. Redirects are followed only below the server's base URL."""
        base, headers = self.upstream.base, {**_HEADERS, **more}
        url = f"{base}/Binary/{quote(self.identifier)}"
        try:
            for _ in range(REDIRECTS_MAX + 1):
                opening = self.upstream.http.stream("GET", url, headers=headers, extensions={WAIT_S: PREPARATION_S})
                async with opening as response:
                    if response.status_code not in REDIRECTS:
                        yield response
                        return
                url = urljoin(url, response.headers.get("location", ""))
                if not url.startswith(f"{base}/"):
                    break
        except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
            raise RequestError(NO_UPSTREAM, advice_for(error)) from error
        raise RequestError(NO_UPSTREAM)


def _version(binary: Resource) -> tuple[object, ...]:
    return tuple(next(values_at(binary, ["meta", name]), None) for name in ("versionId", "lastUpdated"))
