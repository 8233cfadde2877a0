"""Whatever a client sends, a gateway answers it as FHIR has it, and none of its answers is a defect of its own."""

import re
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import pytest
import trio

from tests.generated.fuzz.changes import changed
from tests.support import consents
from tests.unit.gateway.place import Place, observation, place_in

pytestmark = pytest.mark.slow

RUNS = 300
ASKED = [
    b"GET /r4/Observation?patient=ann&_count=1&_sort=-date",
    b"GET /r4/Patient/ann/$everything?_type=Observation",
    b"GET /r4/Observation/pulse/_history/1",
    b"GET /r4/AuditEvent?patient=ann",
    b"POST /r4/Observation/_search",
    b"POST /r4/Observation",
    b"PUT /r4/Observation/pulse",
    b"POST /r4/Consent",
    b"POST /r4/Subscription",
    b"GET /r4/metadata?_format=json",
]
SAID = [b"patient=ann&code=8867-4", consents.document("treatment"), b'{"resourceType":"Observation","id":"pulse"}', b""]


async def test_no_request_is_answered_by_a_defect(tmp_path: Path) -> None:
    """400 of ours means that the request is wrong, 503 that something behind is away; 500 would be the gateway's."""
    random = Random("gateway 1")
    async with place_in(tmp_path / "place") as place:
        place.patient("ann", observation("pulse"))
        place.consent("ann")
        for _ in range(RUNS):
            line, body = drawn(random)
            assert await answered(place, line, body) != 500, (line, body)
        assert (await place.get("Observation?patient=ann")).status_code == 200


def drawn(random: Random) -> tuple[bytes, bytes]:
    """The first line of a request, with another address or the same, and its body."""
    method, address = random.choice(ASKED).split(b" ")
    if random.random() < 0.7:
        address = re.sub(rb"[\0- \x7f-\xff]", b"%ff", changed(random, address, [address], "text"))
    said = random.choice(SAID)
    body = changed(random, said, SAID, "json" if said.startswith(b"{") else "text")
    return b" ".join((method, address, b"HTTP/1.1")), body


async def answered(place: Place, line: bytes, body: bytes) -> int:
    """The status; 0 where the server behind the gateway's code takes it for no request at all."""
    headers = [f"{name}: {value}" for name, value in place.token(scope="user/*.cruds patient/*.cruds").items()]
    headers += ["Host: gateway", "Connection: close", f"Content-Length: {len(body)}"]
    answer, port = b"", urlsplit(place.url).port
    assert port is not None
    with trio.fail_after(60):
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            try:
                await stream.send_all(line + b"\r\n" + "\r\n".join(headers).encode() + b"\r\n\r\n" + body)
                while data := await stream.receive_some():
                    answer += data
            except trio.BrokenResourceError:
                pass
    return int(answer.split(b" ", 2)[1]) if answer.startswith(b"HTTP/1.1 ") else 0
