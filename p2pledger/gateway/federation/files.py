"""Fetch a file from another member's gateway, and write the reply in which that gateway sends it.

The steps are those for records (`federation_wire`), with an `AskChart` for the type Binary and one `_id`. The offer
covers every record that points to the file. A reply is a series of frames, each after its length: first
the offer or the sealed `FileHead`, and then the content in chunks, encrypted with the key in that head.
"""

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass

import httpx2
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.gateway.federation.exchange import NO_REMOTE_GATEWAY, Exchange, require_success
from p2pledger.gateway.files.binary import BinaryFile
from p2pledger.gateway.files.content import CHUNK_BYTES, PREPARATION_S, FileContent, FileSpace, FileTooLarge, Scratch
from p2pledger.health.fhir.spans import ExtractedResource, read
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes32
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import (
    CHART_REPLY,
    READ_FILE_PATH,
    ChartOffer,
    ReadChart,
    RecordsRequest,
)
from p2pledger.service.http.routing import advice_for
from p2pledger.service.http.transport import WAIT_S

FILE_PATH = "/$chart-file"
"""The route for a bare `AskChart`, which release 0.3.0 and earlier lack."""
_LENGTH_BYTES = 4
_FRAME_BYTES_MAX = 4 * 1024 * 1024


class FileHead(Record, frozen=True):
    """What precedes the content of a file."""

    binary: bytes | None
    """The Binary without its data. None if there is no such file, or the reader may not see it."""
    size: U64 | None
    """None if the Binary has no data, or too much."""
    is_too_large: bool
    key: Bytes32


def frame(data: bytes) -> bytes:
    """Return data after its length."""
    return len(data).to_bytes(_LENGTH_BYTES) + data


def content_frames(key: bytes, content: FileContent) -> Iterator[bytes]:
    """Yield the frames of a file's content. Each has its number as its nonce, so none can be moved or repeated."""
    box = SecretBox(key)
    for number, chunk in enumerate(content.chunks()):
        yield frame(box.encrypt(chunk, number.to_bytes(SecretBox.NONCE_SIZE)).ciphertext)


def content_frames_size(content: FileContent) -> int:
    """Return the length of all that `content_frames` yields."""
    return content.size + -(-content.size // CHUNK_BYTES) * (_LENGTH_BYTES + SecretBox.MACBYTES)


@dataclass(frozen=True, slots=True)
class _Answer:
    file: BinaryFile | None


@dataclass(frozen=True, slots=True)
class FileExchange:
    """One reader's request for one file."""

    exchange: Exchange
    space: FileSpace

    async def fetch(self, message: RecordsRequest) -> BinaryFile | None:
        """Return the file, or None if it is missing or hidden. Raises RequestError or OldRelease."""
        reply = await self._ask(message)
        answer = await self.exchange.accept(message, reply.offer, self._ask) if isinstance(reply, ChartOffer) else reply
        return None if answer is None else answer.file

    async def _ask(self, message: RecordsRequest) -> ChartOffer | _Answer:
        exchange, (headers, body) = self.exchange, self.exchange.signed(message)
        path = READ_FILE_PATH if isinstance(message, ReadChart) else FILE_PATH
        url, patience = exchange.base + path, {WAIT_S: PREPARATION_S}
        try:
            async with exchange.http.stream(
                "POST", url, content=body, headers=headers, extensions=patience
            ) as response:
                require_success(response.status_code, path)
                frames = _Frames(response.aiter_bytes())
                reply = decode(CHART_REPLY, await frames.next(), _FRAME_BYTES_MAX)
                if isinstance(reply, ChartOffer):
                    return reply
                head = decode(FileHead, exchange.secret.open(reply.data), _FRAME_BYTES_MAX)
                return _Answer(None if head.binary is None else await self._file(head, _binary(head.binary), frames))
        except (httpx2.HTTPError, OSError, InvalidInput, CryptoError, UnicodeDecodeError) as error:
            raise RequestError(NO_REMOTE_GATEWAY, advice_for(error)) from error

    async def _file(self, head: FileHead, binary: ExtractedResource, frames: "_Frames") -> BinaryFile:
        if head.size is None:
            return BinaryFile(binary, None, head.is_too_large)
        if head.size > self.space.bytes_max:
            raise FileTooLarge(self.space.too_large)
        content, box, number = FileContent(Scratch(self.space)), SecretBox(head.key), 0
        while content.size < head.size:
            content.append(box.decrypt(await frames.next(), number.to_bytes(SecretBox.NONCE_SIZE)))
            number += 1
        return await BinaryFile.of(binary.resource, content)


class _Frames:
    """Reads frames from a response."""

    def __init__(self, chunks: AsyncIterator[bytes]) -> None:
        self._chunks, self._received = chunks, bytearray()

    async def next(self) -> bytes:
        """Return the next frame. Raises InvalidInput."""
        while len(self._received) < (end := _LENGTH_BYTES + int.from_bytes(self._received[:_LENGTH_BYTES])):
            if end > _FRAME_BYTES_MAX or (chunk := await anext(self._chunks, None)) is None:
                raise InvalidInput("a frame is too long, or cut off")
            self._received += chunk
        data = bytes(self._received[_LENGTH_BYTES:end])
        del self._received[:end]
        return data


def _binary(data: bytes) -> ExtractedResource:
    match [*read([data.decode()])]:
        case [ExtractedResource() as item] if item.resource_type == "Binary":
            return item
    raise InvalidInput("the file is not a Binary")
