"""A document of 120 MiB is submitted and retrieved in a fraction of that memory. With `-s`, the figures are printed.

Client, gateways, servers and validators share this process, so its growth is an upper bound for a gateway's.
"""

import hashlib
import json
import time
from base64 import b64encode
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest
from starlette.requests import Request
from starlette.responses import StreamingResponse

from tests.support.cda import cda
from tests.support.mhd import locations, provide
from tests.unit.gateway.place import HospitalServer, place_in
from tests.unit.gateway.two_hospitals import entries, lakeside, person
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.extended("privacy")
MIB = 2**20
STEP = 3 * MIB // 4


@pytest.fixture(scope="module")
def scanned_letter(tmp_path_factory):
    """A CDA document that embeds a scan, so that all of it has to be parsed."""
    path, random = tmp_path_factory.mktemp("large") / "letter.xml", Random(0)
    start, end = cda(body='<nonXMLBody><text representation="B64">SCAN</text></nonXMLBody>').split(b"SCAN")
    with path.open("wb") as file:
        file.write(start)
        file.writelines(b64encode(random.randbytes(STEP)) for _ in range(120))
        file.write(end)
    return path


def chunks_of(path):
    with path.open("rb") as file:
        yield from iter(lambda: file.read(STEP), b"")


def status(name):
    return int(Path("/proc/self/status").read_text().partition(f"{name}:")[2].split()[0]) // 1024


@contextmanager
def measured(what, mib_max):
    Path("/proc/self/clear_refs").write_text("5")  # This resets the peak.
    before, began = status("VmRSS"), time.process_time()
    yield
    growth = status("VmHWM") - before
    print(f"{what}: the peak is {growth} MiB above {before} MiB; {time.process_time() - began:.1f} s of CPU")
    assert growth <= mib_max


async def submit(http, url, headers, path):
    bundle = provide(b"FILE")
    attachment = bundle["entry"][1]["resource"]["content"][0]["attachment"]
    with path.open("rb") as file:
        attachment |= {
            "size": path.stat().st_size,
            "hash": b64encode(hashlib.file_digest(file, "sha1").digest()).decode(),
        }
    start, end = json.dumps(bundle).encode().split(b64encode(b"FILE"))

    async def body():
        yield start
        for chunk in chunks_of(path):
            yield b64encode(chunk)
        yield end

    length = len(start + end) + (path.stat().st_size + 2) // 3 * 4
    headers = headers | {"Content-Type": "application/fhir+json", "Content-Length": str(length)}
    return locations(await http.post(url, headers=headers, content=body(), extensions={"wait_s": 600}))[2]


async def is_retrieved(http, url, headers, path):
    received = hashlib.sha256()
    async with http.stream("GET", url, headers=headers, extensions={"wait_s": 600}) as answer:
        assert answer.status_code == 200, await answer.aread()
        async for chunk in answer.aiter_bytes():
            received.update(chunk)
    with path.open("rb") as file:
        return received.digest() == hashlib.file_digest(file, "sha256").digest()


def keeping_one_file_on_disk(app, server, path):
    """Wrap the upstream server, which would keep the file in memory."""

    async def answer(scope, receive, send):
        request = Request(scope, receive)
        if request.method == "POST":
            rest, is_data = b"", False
            with path.open("wb") as file:
                async for received in request.stream():
                    chunk = received
                    if not is_data and b'"data":"' not in rest:
                        rest, found, chunk = (rest + chunk).partition(b'"data":"')
                        rest, is_data = rest + found, bool(found)
                    if is_data:
                        data, quote, after = chunk.partition(b'"')
                        file.write(data)
                        chunk, is_data = (b"FILE" + quote + after if quote else b""), not quote
                    rest += chunk

            async def receive():
                return {"type": "http.request", "body": rest}

        elif "/Binary/" in scope["path"]:
            start, end = server.records["Binary", scope["path"].rpartition("/")[2]].data.split(b"FILE")
            return await StreamingResponse(x for part in ([start], chunks_of(path), [end]) for x in part)(
                scope, receive, send
            )
        return await app(scope, receive, send)

    return answer


async def test_in_overlay_mode_and_at_another_hospital(tmp_path, monkeypatch, scanned_letter):
    plain = HospitalServer.app
    monkeypatch.setattr(
        HospitalServer, "app", lambda self: keeping_one_file_on_disk(plain(self), self, tmp_path / "data")
    )
    async with place_in(tmp_path) as city, lakeside(city) as lake:
        for place in (city, lake):
            place.patient("ann")
            place.behind.put(person("ann", "1"))
            city.consent("ann", to=place.home)
        with measured("overlay, submit", 40):
            file = await submit(city.http, city.url, city.token(scope="user/*.cruds"), scanned_letter)
        with measured("overlay, retrieve", 40):
            assert await is_retrieved(city.http, f"{city.url}/{file}", city.token(), scanned_letter)
        with measured("another hospital, find and retrieve", 40):
            (found,) = entries(await lake.get("DocumentReference?patient=ann"))
            url = f"{lake.url}/{found['content'][0]['attachment']['url']}"
            assert await is_retrieved(lake.http, url, lake.token(), scanned_letter)


async def test_in_vault_mode(tmp_path, scanned_letter):
    async with vault_place(tmp_path, sample=False) as place:
        headers = {"Authorization": f"Bearer {place.issuer.token('dr-weber', 'user/*.cruds', for_s=3600)}"}
        with measured("vault, submit", 100):
            file = await submit(place.http, place.url, headers, scanned_letter)
        place.hospital.ward.chain.tick()
        with measured("vault, retrieve", 100):
            assert await is_retrieved(place.http, f"{place.url}/{file}", headers, scanned_letter)
