"""What long charts and a ward cost the upstream server. `python -m bench.gateway.chart_costs` has the full sizes."""

from contextlib import asynccontextmanager
from math import inf

import httpx2
import pytest

from bench.gateway.indexed_server import IndexedServer
from bench.gateway.weekly_charts import on_ward, weekly_chart
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.labels.lookup import Labeller
from p2pledger.gateway.upstream import bundles
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.traits import ServerTraits
from tests.peers.vendors.hosting import vendor_place
from tests.unit.gateway.labels.test_chart_labels import marked
from tests.unit.gateway.place import observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.ward import found, put, ref, resource

REVERSE = ("has-member", "derived-from", "focus")
ANN = {"subject": ref("Patient/ann")}


@asynccontextmanager
async def long_chart(rewrite=lambda name: name):
    """Yield a server with 100 results, of which a sensitive panel has the last, and what finds the sensitive ones.

    `rewrite` says how the server understands a parameter's name. It ignores those for which that returns None.
    """
    panel = observation("panel", hasMember=[ref("Observation/99")], **HIV, **ANN)
    server = IndexedServer([*(observation(str(number), **ANN) for number in range(100)), panel])

    async def misread(request):
        pairs = [(rewrite(name), value) for name, value in request.url.params.multi_items() if rewrite(name)]
        request.url = request.url.copy_with(params=pairs)

    async with httpx2.AsyncClient(
        transport=httpx2.ASGITransport(server.app()), event_hooks={"request": [misread]}
    ) as http:
        upstream = Upstream(http, "http://server.example/fhir", 95)
        items = (await upstream.first_page(("Observation",))).items[55:100]

        async def sensitive():
            server.asked.clear()
            lookup = await Labeller(upstream, LabellingPolicy(), inf, 10).begin("ann", items, "TREAT")
            labels = zip(items, await lookup.complete(range(len(items))), strict=True)
            return {item.resource["id"]: own[0] for item, own in labels if own != ("N",)}

        yield server, sensitive


async def test_a_later_answer_searches_once_for_each_kind_of_reference_and_lists_nothing_long():
    async with long_chart() as (server, sensitive):
        assert await sensitive() == await sensitive() == {"99": "HIV"}
        searches = [one.split("&")[1] for one in server.asked if one.startswith("/Observation")]
        assert searches == [f"{name}%3Amissing=false" for name in REVERSE]


@pytest.mark.parametrize(
    "rewrite",
    [
        pytest.param(lambda name: name.partition(":")[0], id="ignores modifiers"),
        pytest.param(lambda name: name.replace(":missing", ":unknown"), id="refuses modifiers"),
        pytest.param(lambda name: None if name.startswith(REVERSE) else name, id="ignores reverse searches"),
    ],
)
async def test_no_label_is_lost_and_nothing_is_in_doubt_at_a_server_that(rewrite):
    async with long_chart(rewrite) as (_, sensitive):
        assert await sensitive() == await sensitive() == {"99": "HIV"}


def report(name, result, patient="Patient/ann", **more):
    return resource(f"DiagnosticReport/{name}", subject=ref(patient), result=[ref(f"Observation/{result}")], **more)


def changed(bundle, **members):
    return httpx2.Response(200, json=bundle | members)


WITHOUT_PATIENT = {
    "answers": changed,
    "refuses": lambda _: httpx2.Response(403),
    "leaves Ann out": lambda bundle: changed(
        bundle, entry=[x for x in bundle.get("entry", ()) if "/ann" not in str(x)]
    ),
    "fails on Ben's record": lambda bundle: httpx2.Response(500) if "Patient/ben" in str(bundle) else changed(bundle),
    "labels the Bundle": lambda bundle: changed(bundle, meta=marked("PSY")),
}
"""What a server may make of the right answer to a search that names no patient."""


@pytest.mark.parametrize("other", ["nobody", "ben", "twin"])
@pytest.mark.parametrize("behaviour", WITHOUT_PATIENT)
async def test_reports_are_found_without_naming_the_patient_and_only_hers_pass_labels_on(behaviour, other):
    """The server has merged the twin into Ann. Ben is somebody else."""
    reports = [*(report(at, 0) for at in range(11)), report("own", 1, **HIV)]
    reports.append(report("other", "unrelated" if other == "nobody" else 2, f"Patient/{other}", **HIV))
    server = IndexedServer([*(observation(str(at), **ANN) for at in range(3)), *reports])

    async def answer(request):
        if "patient" in request.url.params:
            request.url = request.url.copy_set_param("patient", "ann,twin")
        response = await httpx2.ASGITransport(server.app()).handle_async_request(request)
        await response.aread()
        return (changed if "patient" in request.url.params else WITHOUT_PATIENT[behaviour])(response.json())

    async with httpx2.AsyncClient(transport=httpx2.MockTransport(answer)) as http:
        upstream = Upstream(http, "http://server.example/fhir", 95)
        items = await upstream.search(("Observation",), [("patient", "ann")])
        for _ in range(2):
            server.asked.clear()
            lookup = await Labeller(upstream, LabellingPolicy(), inf, 10).begin("ann", items, "TREAT")
            assert await lookup.complete(range(3)) == [
                ("N",),
                ("HIV", "r"),
                ("HIV", "r") if other == "twin" else ("N",),
            ]
    asked = [one.partition("=")[0] for one in server.asked if one.startswith("/DiagnosticReport")]
    if (behaviour, other) == ("answers", "nobody"):
        assert asked == ["/DiagnosticReport?result"]


async def test_a_read_by_id_scans_a_long_chart_once_if_the_server_has_no_reverse_searches():
    vital_signs = [{"coding": [{"code": "vital-signs"}]}]
    server = IndexedServer(observation(str(number), category=vital_signs, **ANN) for number in range(100))
    traits = ServerTraits(missing_searches=frozenset(f"Observation.{name}" for name in REVERSE))
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(server.app())) as http:
        upstream = Upstream(http, "http://server.example/fhir", 95, traits=traits)
        item = await upstream.read("Observation", "7")
        lookup = await Labeller(upstream, LabellingPolicy(), inf, 10).begin("ann", [item], "TREAT")
        assert await lookup.complete([0]) == [("N",)]
    lists = [one for one in server.asked if one.startswith("/Observation?patient=ann&_count") and "_start" not in one]
    assert len(lists) == 2, "the attempt at a short list, and the scan"


@pytest.mark.slow
async def test_a_ward_takes_one_lookup_of_each_kind_although_each_patient_has_her_own_bed(place, monkeypatch):
    monkeypatch.setattr(bundles, "_WAIT_S", inf)
    for number in range(8):
        chart = on_ward(weekly_chart(str(number), 50), f"bed-{number}")
        put(place, resource(f"Location/bed-{number}"), *chart)
        place.enrol(chart[0]["id"])
        place.consent(chart[0]["id"])
    assert len(found(await place.get("Encounter?status=in-progress"))) == 8
    asked = sorted(one.partition("=")[0] for one in place.behind.asked if "_lastUpdated" not in one)
    assert asked == ["/Condition?patient", "/Encounter?status", "/Location?_id", "/Patient?_id", "/Patient?link"]


@pytest.mark.slow
async def test_without_a_total_hardly_more_files_are_examined_than_the_page_has(tmp_path):
    async with vendor_place(tmp_path, "medplum") as (place, mock):
        numbers = range(30)
        place.patient(
            "ann", *(resource(f"DiagnosticReport/{x}", presentedForm=[{"url": f"Binary/{x}"}]) for x in numbers)
        )
        put(place, *(resource(f"Binary/{x}", contentType="application/pdf", data="QUJD") for x in numbers))
        place.consent("ann")
        assert len(found(await place.get("DiagnosticReport?patient=ann&_count=5&_total=none"))) == 5
        assert sum("/Binary/" in one for one in mock.asked) == 7
