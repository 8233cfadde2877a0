"""Store the files of a transaction in the vault, where no record may exceed 16 MiB.

A file that fits stays in its Binary. A larger one is stored first, in parts that are records of their own and have its
labels. Its Binary lists them, and is committed last, with the other records. So nobody finds half a file, and a request
that is repeated after a failure stores only the parts that are missing.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.files.binary import Files, compute, with_files
from p2pledger.gateway.files.content import CHUNK_BYTES, FileContent
from p2pledger.gateway.writes.documents import NEEDS_DOCUMENT
from p2pledger.health.fhir.file_contents import with_findings
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import attached_to
from p2pledger.records.wire.custodian_wire import DATA_BYTES_MAX, FILE_PART_BYTES_MAX
from p2pledger.service.http.errors import RequestError

_CHUNKS_IN_PART = FILE_PART_BYTES_MAX // CHUNK_BYTES
_ROOM = DATA_BYTES_MAX - 1024 * 1024
"""What the records of one request may take with the files in them, leaving some for the lists of parts."""


async def fingerprint(data: bytes, files: Files) -> bytes:
    """Return a request's text with hashes in place of its tokens, so that it is the same if the request is repeated."""
    for token, file in files.items():
        assert file.content is not None
        digest = await compute(partial(file.content.digest, "sha256"), file.content)
        data = data.replace(token.encode(), digest.hex().encode())
    return data


@dataclass(frozen=True, slots=True)
class VaultUpload:
    """The records of one transaction, with their ids, and its files."""

    items: Sequence[ExtractedResource]
    files: Files

    def record_of(self, item: ExtractedResource) -> ExtractedResource:
        """Return the record that a Binary belongs to, or any other record itself. Raises NEEDS_DOCUMENT."""
        if item.resource_type != "Binary":
            return item
        context = next(attached_to(item.resource), None)
        found = [one for one in self.items if f"{one.resource_type}/{one.resource.get('id')}" == context]
        if not found or found[0].resource_type == "Binary" or item.resource.get("data") not in self.files:
            raise RequestError(NEEDS_DOCUMENT)
        if item in self._large() and found[0].resource_type != "DocumentReference":
            raise RequestError(NEEDS_DOCUMENT)
        return found[0]

    async def store_parts(self, custodian: CustodianClient, patients: Sequence[tuple[str, bytes]]) -> None:
        """Store the parts of the large files. Raises as `CustodianClient.take_in` does."""
        large = self._large()
        binaries = [one for one in self.items if one.resource_type == "Binary"]
        records = self._bundle({id(one): self._described(one, is_large=one in large) for one in binaries})
        for binary in large:
            for name, part in zip(self._part_ids(binary), _parts(self._content(binary)), strict=True):
                await custodian.take_file_part(part, name, records, patients)

    def bundle(self) -> bytes:
        """Return the records for the vault: each small file in its Binary, and each large one as a list of parts."""
        text = self._bundle({id(one): self._described(one, is_large=True) for one in self._large()})
        return b"".join(with_files(text, self.files).chunks())

    def _large(self) -> list[ExtractedResource]:
        """Return the Binary resources whose files do not fit into the request, once the smaller ones are in it."""
        binaries = [x for x in self.items if x.resource_type == "Binary" and x.resource.get("data") in self.files]
        room, large = _ROOM - sum(len(one.data) for one in self.items), []
        for one in sorted(binaries, key=lambda one: self._content(one).size):
            room -= (self._content(one).size + 2) // 3 * 4
            large += [one] if room < 0 else []
        return large

    def _content(self, binary: ExtractedResource) -> FileContent:
        content = self.files[binary.resource["data"]].content
        assert content is not None
        return content

    def _part_ids(self, binary: ExtractedResource) -> list[str]:
        count = -(-self._content(binary).size // (_CHUNKS_IN_PART * CHUNK_BYTES))
        return [f"{binary.resource['id']}.{number}" for number in range(count)]

    def _described(self, binary: ExtractedResource, *, is_large: bool) -> bytes:
        findings = self.files[binary.resource["data"]].findings
        return json.dumps(with_findings(binary.resource, findings, self._part_ids(binary) if is_large else ())).encode()

    def _bundle(self, instead: Mapping[int, bytes]) -> bytes:
        entries = (b'{"resource":%s}' % instead.get(id(one), one.data) for one in self.items)
        return b'{"resourceType":"Bundle","type":"collection","entry":[%s]}' % b",".join(entries)


def _parts(content: FileContent) -> Iterator[bytes]:
    chunks = content.chunks()
    while part := b"".join(islice(chunks, _CHUNKS_IN_PART)):
        yield part
