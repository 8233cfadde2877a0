"""How long it is known which records of a chart are sensitive."""

import json
from collections.abc import Sequence

import trio
from trio.testing import MockClock

from p2pledger.custodian.ingest.labelling import Judges
from p2pledger.fhir.spans import Extracted
from p2pledger.gateway.access.chart_labels import KEPT_S, ChartContext


class Server:
    """Has one sensitive record more each time."""

    asked = 0

    async def chart(self, types: Sequence[str], patient: str) -> list[Extracted]:
        if "Condition" not in types:
            return []
        self.asked += 1
        await trio.sleep(1)
        security = [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]
        return [
            Extracted(0, b"", {"resourceType": "Condition", "id": str(number), "meta": {"security": security}})
            for number in range(self.asked)
        ]


async def test_only_who_begins_to_read_a_chart_waits_for_it(autojump_clock: MockClock) -> None:
    """It is looked up again while others go on, and never older than it may be."""
    server = Server()
    async with trio.open_nursery() as nursery:
        context = ChartContext(server, Judges(), nursery)  # type: ignore[arg-type]

        async def known() -> tuple[int, float]:
            began = trio.current_time()
            return len(await context.of("ann")), trio.current_time() - began

        assert await known() == (1, 1.0)
        assert await known() == (1, 0.0)
        await trio.sleep(KEPT_S * 0.6)
        assert [await known() for _ in range(3)] == [(1, 0.0)] * 3
        await trio.sleep(KEPT_S * 0.3)
        while await known() != (2, 0.0):  # it is judged in a thread, for which the clock does not wait
            await trio.lowlevel.checkpoint()
        await trio.sleep(KEPT_S)
        assert await known() == (3, 1.0)


async def test_a_chart_is_judged_again_when_only_its_bundle_is_marked(nursery: trio.Nursery) -> None:
    """The same bytes are not judged twice, but a mark around them counts."""
    record, around, clock = {"resourceType": "Condition", "id": "1"}, dict[str, object](), [0.0]

    class Unchanged:
        async def chart(self, types: Sequence[str], patient: str) -> list[Extracted]:
            return [Extracted(0, json.dumps(record).encode(), record, around=around)]

    context = ChartContext(Unchanged(), Judges(), nursery, lambda: clock[0])  # type: ignore[arg-type]
    first = await context.of("ann")
    clock[0] += KEPT_S
    assert await context.of("ann") is first and not first
    clock[0] += KEPT_S
    around["meta"] = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}
    assert "HIV" in (await context.of("ann"))["Condition", "1"]
