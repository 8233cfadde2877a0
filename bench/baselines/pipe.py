"""The adapter's side of a `AdapterSession`, for asyncio clients: read and write JSON lines."""

import asyncio
import base64
import json
import sys
from collections.abc import AsyncIterator


def say(value: dict[str, object]) -> None:
    """Send one JSON line to the load process."""
    sys.stdout.write(json.dumps(value) + "\n")
    sys.stdout.flush()


def answer(number: int, ok: bool) -> None:
    """Report that a transaction is durable or was rejected."""
    say({"id": number, "ok": ok})


async def transactions() -> AsyncIterator[tuple[int, bytes]]:
    """Report readiness, then yield the id and payload of each incoming transaction."""
    reader = asyncio.StreamReader(limit=1024 * 1024)
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    say({"ready": True})
    while line := await reader.readline():
        value = json.loads(line)
        yield int(value["id"]), base64.b64decode(value["payload"])
