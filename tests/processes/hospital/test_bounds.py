"""Clients that send too much, take nothing or only sit there: the gateway stays small, and others are served."""

import json
import math
from pathlib import Path

import pytest
import trio

from bench.gateway.clients import Ask, client
from bench.gateway.day import Chart, Day
from tests.processes.hospital.readers import running

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]

MIB = 1024 * 1024
RESIDENT_MAX = 600 * MIB
IDLE, RUDE, SENDERS = 1_200, 8, 2


def long_chart(patient: str) -> Chart:
    """One whose observations take 16 MiB."""
    text, subject = "x" * (MIB // 2), {"reference": f"Patient/{patient}"}
    code = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
    rest = {
        "resourceType": "Observation",
        "status": "final",
        "subject": subject,
        "code": code,
        "note": [{"text": text}],
    }
    records = [{**rest, "id": f"long-{number}"} for number in range(32)]
    return Chart(patient, ({"resourceType": "Patient", "id": patient}, *records))


async def test_bad_manners_take_no_memory(tmp_path: Path) -> None:
    """All at once: bodies of 64 MiB, long answers that nobody takes, and connections without a request."""
    day = Day(7, RUDE, 2, 0)
    day.charts["p1"] = long_chart("p1")
    async with running(tmp_path, day, ("overlay",)) as (hospital, _), trio.open_nursery() as nursery:
        (gateway,), tokens = hospital.gateways, [hospital.token(who) for who in day.staff]
        base, most, answers = f"{gateway.url}/r4", 0, list[int]()

        async def watch() -> None:
            nonlocal most
            while True:
                most = max(most, gateway.usage.rss_bytes)
                await trio.sleep(0.05)

        async def sit() -> None:
            async with await trio.open_tcp_stream("127.0.0.1", gateway.port) as stream:
                await stream.receive_some(1)

        async def take_nothing(token: str) -> None:
            async with await trio.open_tcp_stream("127.0.0.1", gateway.port) as stream:
                head = (
                    "GET /r4/Observation?patient=p1&_count=200 HTTP/1.1",
                    "Host: x",
                    f"Authorization: Bearer {token}",
                )
                await stream.send_all("\r\n".join((*head, "", "")).encode())
                await trio.sleep(math.inf)

        async def send_much(token: str) -> None:
            async with client(base) as one:
                answer = await one.ask(Ask("Observation", token, "POST", b"x" * (64 * MIB)))
                answers.append(answer.status)

        async with client(base) as one:
            for token in tokens:  # staff signs in
                assert (await one.ask(Ask("Observation?patient=p0", token))).status == 200
        nursery.start_soon(watch)
        for _ in range(IDLE):
            nursery.start_soon(sit)
        for token in tokens:
            nursery.start_soon(take_nothing, token)
        for token in tokens[:SENDERS]:
            nursery.start_soon(send_much, token)
        with trio.fail_after(120):
            while len(answers) < SENDERS:
                await trio.sleep(0.1)
            assert set(answers) <= {413, 429, 503}, answers
            async with client(base) as one:
                while (answer := await one.ask(Ask("Observation?patient=p0", tokens[0]))).status in (429, 503):
                    await trio.sleep(1)
        assert answer.status == 200 and json.loads(answer.body)["total"] > 0
        assert most < RESIDENT_MAX, most
        nursery.cancel_scope.cancel()
