"""The upstream server's statuses, warnings, links and redirects keep their meaning."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import httpx2
import pytest

from p2pledger.gateway.upstream.client import Upstream
from p2pledger.service.http.errors import RequestError

BASE = "http://fhir.internal/r4"


def upstream(answer: Callable[[httpx2.Request], httpx2.Response]) -> Upstream:
    return Upstream(httpx2.AsyncClient(transport=httpx2.MockTransport(answer)), BASE, 100)


def page(*resources: dict[str, Any], following: str | None = None) -> httpx2.Response:
    links = [{"relation": "next", "url": following}] if following else []
    entries = [{"resource": one} for one in resources]
    return httpx2.Response(200, json={"resourceType": "Bundle", "type": "searchset", "link": links, "entry": entries})


def flag(name: str) -> dict[str, Any]:
    return {"resourceType": "Flag", "id": name}


@pytest.mark.parametrize(
    ("status", "expected"),
    [(400, (400, None)), (403, (403, None)), (429, (429, 55)), (503, (503, 55)), (500, (502, 10))],
)
async def test_a_status_keeps_its_meaning_but_not_its_text(status: int, expected: tuple[int, int | None]) -> None:
    server = upstream(lambda _: httpx2.Response(status, text="Ann has HIV", headers={"Retry-After": "55"}))
    with pytest.raises(RequestError) as caught:
        await server.records_of(["Flag"], "ann")
    assert (caught.value.fault.status, caught.value.fault.retry_s) == expected
    assert b"HIV" not in caught.value.fault.body


@pytest.mark.parametrize("status", [400, 403, 404, 410])
async def test_a_lost_second_page_is_an_error_and_not_an_empty_result(status: int) -> None:
    first = page(flag("a"), following=f"{BASE}?page=2")
    server = upstream(lambda request: httpx2.Response(status) if "page" in request.url.params else first)
    with pytest.raises(RequestError, match="502"):
        await server.records_of(["Flag", "Task"], "ann")


def hapi(offset: int, total: int, count_status: int = 200) -> Upstream:
    """Return a server whose last page has one record at this offset."""
    bundle = {"resourceType": "Bundle", "type": "searchset", "meta": {"lastUpdated": "2026-01-01T00:00:00Z"}}

    def answer(request: httpx2.Request) -> httpx2.Response:
        given = dict(request.url.params)
        if "_summary" in given:
            assert given == {"patient": "ann", "_lastUpdated": "le2026-01-01T00:00:00Z", "_summary": "count"}
            return httpx2.Response(count_status, json={**bundle, "total": total})
        if "_getpages" in given:
            return httpx2.Response(200, json={**bundle, "entry": [{"resource": flag("b")}]})
        return page(flag("a"), following=f"{BASE}?_getpages=1&_getpagesoffset={offset}")

    return upstream(answer)


@pytest.mark.parametrize("server", [hapi(2_000, 2_002), hapi(2_000, 0, 500)], ids=["cut", "count fails"])
async def test_no_decision_rests_on_a_search_that_hapi_may_have_cut(server: Upstream) -> None:
    with pytest.raises(RequestError, match="502"):
        await server.search(["Flag"], [("patient", "ann")])


@pytest.mark.parametrize(
    "server", [hapi(2_000, 2_001), hapi(2_000, 0, 400), hapi(50, 0, 500)], ids=["complete", "never counts", "short"]
)
async def test_other_searches_of_hapi_are_accepted(server: Upstream) -> None:
    assert len(await server.search(["Flag"], [("patient", "ann")])) == 2


@pytest.mark.parametrize(
    ("limit", "counts", "is_cut"),
    [
        ("lt2030", {"lt2030": 2_002, "le2026-01-01": 2_001}, False),
        ("2026", {"2026": 2_002, "ge2026 le2026-01-01": 2_001}, False),
        ("lt2020", {"lt2020": 2_001, "le2026-01-01": 3_000}, False),
        ("lt2020", {"lt2020": 2_002, "le2026-01-01": 3_000}, True),
    ],
)
async def test_records_after_a_search_or_its_time_limit_are_not_missing(
    limit: str, counts: dict[str, int], is_cut: bool
) -> None:
    bundle = {"resourceType": "Bundle", "type": "searchset", "meta": {"lastUpdated": "2026-01-01"}}

    def answer(request: httpx2.Request) -> httpx2.Response:
        given = request.url.params
        if "_summary" in given:
            return httpx2.Response(200, json={**bundle, "total": counts[" ".join(given.get_list("_lastUpdated"))]})
        if "_getpages" in given:
            return httpx2.Response(200, json={**bundle, "entry": [{"resource": flag("b")}]})
        return page(flag("a"), following=f"{BASE}?_getpages=1&_getpagesoffset=2000")

    assert bool((await upstream(answer).find(["Flag"], [("_lastUpdated", limit)])).warnings) == is_cut


async def test_links_with_another_host_name_are_fetched_from_the_configured_host() -> None:
    """A record that the server repeats on its next page is returned once."""
    hosts = []

    def answer(request: httpx2.Request) -> httpx2.Response:
        hosts.append(request.url.host)
        if "page" in request.url.params:
            return page(flag("a"), flag("b"))
        return page(flag("a"), following="https://public.example/r4?page=2")

    assert [one.resource["id"] for one in await upstream(answer).search(["Flag"])] == ["a", "b"]
    assert hosts == ["fhir.internal"] * 2


async def test_redirects_are_followed_only_within_the_server() -> None:
    def answer(request: httpx2.Request) -> httpx2.Response:
        moved = {"old": f"{BASE}/Flag/new", "away": "http://other.example/r4/Flag/new", "loop": "loop"}
        name = request.url.path.rpartition("/")[2]
        assert request.url.host == "fhir.internal"
        if name in moved:
            return httpx2.Response(301, headers={"Location": moved[name]})
        return httpx2.Response(200, json=flag(name))

    assert (await upstream(answer).read("Flag", "old")).resource["id"] == "new"
    for name in ("away", "loop"):
        with pytest.raises(RequestError, match="502"):
            await upstream(answer).read("Flag", name)


@pytest.mark.parametrize(
    ("issue", "is_incomplete"),
    [
        ({"severity": "warning", "code": "incomplete"}, True),
        ({"severity": "warning", "code": "processing", "details": {"coding": [{"code": "4119"}]}}, True),
        ({"severity": "warning", "code": "processing", "details": {"text": "No results."}}, False),
    ],
)
async def test_only_warnings_about_missing_records_are_passed_on(issue: dict[str, Any], is_incomplete: bool) -> None:
    """A warning that nothing was found would reveal hidden records by its absence."""
    server = upstream(lambda _: page({"resourceType": "OperationOutcome", "issue": [issue]}))
    assert bool((await server.records_of(["Flag"], "ann")).warnings) is is_incomplete


async def test_a_forbidden_type_does_not_cost_the_others() -> None:
    server = upstream(lambda request: httpx2.Response(403) if "Claim" in request.url.path else page(flag("a")))
    found = await server.records_of(["Claim", "Flag"], "ann")
    assert (len(found.items), found.warnings) == (1, ("The upstream server refuses to list Claim records.",))


@pytest.mark.parametrize("slash", ["/", "\\/"])
@pytest.mark.parametrize("public", ["https://fhir.example/r4", "http://fhir.internal"])
async def test_references_under_the_gateways_address_are_the_servers_own(public: str, slash: str) -> None:
    """Code systems and extensions keep their names, and other servers' records stay theirs."""

    def record(base: str) -> dict[str, Any]:
        return flag("a") | {
            "subject": {"reference": f"{base}/Patient/ann/_history/1"},
            "encounter": {"reference": f"{BASE}/Encounter/e"},
            "author": {"reference": f"{public}/other/Practitioner/p"},
            "code": {"coding": [{"system": f"{public}/CodeSystem/flags"}], "text": f'"reference":"{public}/Flag/b"'},
            "extension": [{"url": f"{public}/StructureDefinition/x", "valueAttachment": {"url": f"{base}/Binary/b"}}],
        }

    sent = httpx2.Response(200, text=page(record(public)).text.replace("/", slash))
    server = replace(upstream(lambda _: sent), public_base=public)
    (found,) = await server.search(["Flag"])
    assert (found.resource, server.owners(found)) == (record(BASE), {"ann"})
