"""`$lastn` for one code reads only a recent period, and its answer is always that of the whole search."""

from datetime import date, timedelta
from random import Random

import httpx2
import pytest

from bench.gateway.indexed_server import IndexedServer
from p2pledger.gateway.operations.last_n import latest
from p2pledger.gateway.search.paging import Slice
from p2pledger.gateway.sources.page_fetch import PageFetch
from p2pledger.gateway.upstream.charts import ChartRecord
from p2pledger.gateway.upstream.client import Upstream
from tests.unit.gateway.ward import ref, resource

MISREADINGS = ({}, {"_sort": None}, {"_sort": "unknown"}, {"date": None}, {"date": "unknown"}, {"code:not": "code"})
"""How a server understands the names of parameters. It ignores None, and refuses `unknown`."""


def result(number, days_ago, *tokens):
    codings = [dict(zip(("system", "code"), one.split("|"), strict=True)) for one in tokens]
    when = {} if days_ago is None else {"effectiveDateTime": str(date(2020, 1, 1) - timedelta(days_ago))}
    return resource(f"Observation/{number}", subject=ref("Patient/ann"), code={"coding": codings}, **when)


async def records_sent(chart, code, most, hidden=(), misread=MISREADINGS[0]):
    """Check that the answer is that of the whole search, and return how many records the server has sent for it."""
    server, sent = httpx2.ASGITransport(IndexedServer(chart).app()), []

    async def answer(request):
        pairs = [(misread.get(name, name), value) for name, value in request.url.params.multi_items()]
        request.url = request.url.copy_with(params=[one for one in pairs if one[0]])
        response = await server.handle_async_request(request)
        await response.aread()
        sent.extend(response.json().get("entry", ()))
        return httpx2.Response(response.status_code, json=response.json())

    def visible(items):
        return [ChartRecord(one, "ann") for one in items if int(one.resource["id"]) not in hidden]

    async with httpx2.AsyncClient(transport=httpx2.MockTransport(answer)) as http:
        upstream = Upstream(http, "http://server.example/fhir", 1_000)
        whole = visible(await upstream.search(("Observation",), [("code", code)]))
        sent.clear()
        upstream = Upstream(http, upstream.base, 5)
        fetch = PageFetch(upstream, None, ["Observation"], ["ann"], [("code", code)], Slice(latest=most))
        while await fetch.widen(found := visible(await fetch.records_of("ann")), ()):
            pass
    assert [one.key for one in latest(found, most)] == [one.key for one in latest(whole, most)]
    return len(sent)


@pytest.mark.parametrize(("code", "hidden", "count"), [("k", 0, 14), ("urn:a|k", 0, 14), ("k", 10, 146)])
async def test_the_latest_result_of_one_code_costs_the_same_in_any_chart(code, hidden, count):
    for length in 80, 240:
        chart = [result(at, 7 * at, "urn:a|k") for at in reversed(range(length))]
        assert await records_sent(chart, code, 1, range(hidden)) == count


@pytest.mark.slow
@pytest.mark.parametrize("misread", MISREADINGS, ids=str)
async def test_hidden_tied_undated_and_translated_results_give_the_answer_of_the_whole_search(misread):
    rare = (["urn:b|k"], ["urn:a|k", "urn:b|k"], ["urn:a|k", "urn:a|na"], ["urn:a|na"])
    for seed in range(12):
        random = Random(seed)
        codes = [*[["urn:a|k"]] * 25, *random.choices(rare, k=random.randrange(4))]
        chart = [result(at, random.choice([None, *range(20)]), *some) for at, some in enumerate(codes)]
        hidden = random.sample(range(len(chart)), random.choice([0, 12, 24]))
        await records_sent(chart, ("k", "urn:a|k", "k,na")[seed % 3], random.choice([1, 3]), hidden, misread)
