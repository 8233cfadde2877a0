"""A Binary as the gateway handles it: its content apart from the resource, which has the findings in its place."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import TypeAlias, TypeVar

import trio

from p2pledger.gateway.files.content import CHUNK_BYTES, FileContent, Scratch
from p2pledger.gateway.files.large_json import Base64Decoder, TextWithFiles
from p2pledger.health.fhir.file_contents import Findings, examine, findings_in, with_findings
from p2pledger.health.fhir.spans import ExtractedResource, Resource

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class BinaryFile:
    """One file, which has been examined."""

    item: ExtractedResource
    """The Binary without its data. It has the same labels as it would have with them."""
    content: FileContent | None
    """None if the Binary has no data, or too much."""
    is_too_large: bool = False

    @staticmethod
    async def of(binary: Resource, content: FileContent | None) -> "BinaryFile":
        """Examine the content of a Binary. Whatever `binary` has as data is ignored."""
        findings = Findings() if content is None else await compute(lambda: examine(content.chunks()), content)
        return BinaryFile(described(binary, findings), content)

    @property
    def findings(self) -> Findings:
        """What the file says about its own sensitivity."""
        return findings_of(self.item)


Files: TypeAlias = Mapping[str, BinaryFile]
"""The files of a write, by the tokens that their Binary resources have as `data`."""
NO_FILES: Files = MappingProxyType({})


def with_files(text: bytes, files: Files) -> TextWithFiles:
    """Return JSON in which the files take the place of their tokens."""
    return TextWithFiles(text, {token: one.content for token, one in files.items() if one.content is not None})


def described(binary: Resource, findings: Findings, like: ExtractedResource | None = None) -> ExtractedResource:
    """Return a Binary that has findings in place of its data. It keeps the place of `like` in a Bundle."""
    resource = with_findings(binary, findings)
    data = json.dumps(resource).encode()
    return ExtractedResource(0, data, resource) if like is None else replace(like, data=data, resource=resource)


def findings_of(binary: ExtractedResource) -> Findings:
    """Return the findings in a Binary."""
    return binary.derived(findings_in)[0]


def content_of(binary: Resource, files: Mapping[str, FileContent], scratch: Scratch) -> FileContent | None:
    """Return the file whose token a Binary has, or else decode its data. Raises InvalidInput or RequestError."""
    data = binary.get("data")
    if not isinstance(data, str) or data in files:
        return files.get(str(data))
    decoder = Base64Decoder(FileContent(scratch))
    for start in range(0, len(data), CHUNK_BYTES):
        decoder.feed(json.dumps(data[start : start + CHUNK_BYTES])[1:-1].encode())
    return decoder.finish()


async def compute(function: Callable[[], T], content: FileContent) -> T:
    """Return the result of a computation over a file, in a thread if it would hold up other requests."""
    return function() if content.size < 32 * 1024 else await trio.to_thread.run_sync(function)
