"""The upstream client works around each lasting trait, and the probe finds it."""

import tomllib
from dataclasses import replace

import pytest
import trio
from msgspec import convert

from p2pledger.demo.r4_server import R4Server
from p2pledger.gateway.config import OverlaySection
from p2pledger.gateway.upstream.charts import fetch_by_id
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.notices import BY_CATEGORY, WITHHELD, failures_among
from p2pledger.gateway.upstream.traits import ServerSection
from p2pledger.gateway.upstream_probe import probe
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.errors import TOO_MANY, RequestError
from tests.peers.vendors.hosting import client_of, mock_over
from tests.peers.vendors.layer import Refusal
from tests.peers.vendors.mocks import MOCKS
from tests.privacy.harness.web import Response
from tests.unit.gateway.place import observation

ANN = ("patient", "ann")


def result(name, category, year, **more):
    about = {"subject": {"reference": "Patient/ann"}, "effectiveDateTime": str(year)}
    return observation(name, category=[{"coding": [{"code": category}]}], **about, **more)


def connect(vendor, **settings):
    """Return a client with these settings, and the mock. Ann has three observations."""
    server = R4Server()
    types = ("Patient", "Observation", "DiagnosticReport", "Condition", "CarePlan")
    server.statement["rest"][0]["resource"] = [{"type": one} for one in types]
    server.put({"resourceType": "Patient", "id": "ann"})
    server.put(result("potassium", "laboratory", 2021))
    server.put(result("pulse", "vital-signs", 2022, meta={"versionId": "2"}))
    server.put(result("sodium", "laboratory", 2023, status="amended"))
    mock = mock_over(server, vendor, "http://127.0.0.1")
    mock.server = server
    return Upstream(client_of(mock), mock.base, 100, traits=convert(settings, ServerSection).traits()), mock


def names(items):
    return [one.resource["id"] for one in items]


@pytest.mark.parametrize("vendor", MOCKS)
async def test_with_its_profile_each_vendor_finds_filters_and_sorts_a_chart(vendor):
    upstream, mock = connect(vendor, profile=vendor)
    mock.page_max = 1
    assert names(await upstream.search(["Observation"], [ANN, ("_sort", "-date")])) == ["sodium", "pulse", "potassium"]
    assert names(await upstream.search(["Observation"], [ANN, ("status", "amended")])) == ["sodium"]
    assert names(await upstream.search(["Observation"], [("_id", "pulse,none")])) == ["pulse"]


async def test_a_standing_notice_is_a_warning_and_any_other_a_failure():
    upstream, _ = connect("epic", profile="epic")
    found = await upstream.find(["Observation"], [ANN])
    assert (len(found.items), {*found.warnings}) == (3, {BY_CATEGORY, WITHHELD})
    strict, _ = connect("epic", standing_notices=["4119"])
    assert await strict.search(["Flag"], [ANN]) == []
    with pytest.raises(RequestError, match="502"):
        await strict.search(["Condition"], [ANN])


@pytest.mark.parametrize(
    "issue", [{"severity": "error", "details": {"coding": [{"code": "4119"}]}}, {"code": "timeout"}]
)
async def test_a_standing_notice_does_not_excuse_a_failure_beside_it(issue):
    upstream, mock = connect("epic")
    mock.admit = lambda search: search.issues.append({"severity": "warning", **issue})
    with pytest.raises(RequestError, match="502"):
        await upstream.search(["Condition"], [ANN])


async def test_without_settings_a_refused_search_is_repeated_with_the_usual_categories():
    upstream, mock = connect("epic")
    mock.server.put(result("line", "lda", 2020))
    assert len(await upstream.search(["Observation"], [ANN])) == 3
    assert len(await upstream.including(["lda"]).search(["Observation"], [ANN])) == 4
    assert failures_among((await upstream.find(["CarePlan"], [ANN])).warnings), "no decision may rest on a guess"


async def test_categories_are_asked_for_one_at_a_time_and_a_refused_one_is_a_failure():
    upstream, mock = connect("epic", required_categories={"Observation": ["laboratory", "odd", "vital-signs"]})
    assert len(await upstream.search(["Observation"], [ANN, ("category", "laboratory,vital-signs")])) == 3
    assert len(mock.asked) == 2

    def admit(search):
        if search.get("category") == "odd":
            raise Refusal("too many results")

    mock.admit = admit
    found = await upstream.find(["Observation"], [ANN])
    assert (len(found.items), len(failures_among(found.warnings))) == (3, 1)


async def test_categories_are_searched_at_once_and_keep_their_order(autojump_clock):
    upstream, mock = connect("epic", profile="epic")
    mock.server.put(result("score", "survey", 2020))
    mock.server.put(result("smoking", "social-history", 2020))
    answer = mock.answer

    async def slowly(request):
        await trio.sleep(1.5 if "social-history" in request.target else 1)
        return await answer(request)

    mock.answer = slowly
    found = await upstream.search(["Observation"], [ANN])
    assert names(found) == ["potassium", "sodium", "pulse", "smoking", "score"]
    assert (len(mock.asked), trio.current_time()) == (12, 5)
    with pytest.raises(RequestError) as raised:
        await replace(upstream, records_max=4).search(["Observation"], [ANN])
    assert raised.value.fault is TOO_MANY


@pytest.mark.parametrize(
    ("overlay", "lag_s", "page_size"),
    [
        ({}, 0, 500),
        ({"google": {}}, 10, 500),
        ({"aws": {}}, 10, 100),
        ({"aws": {}, "server": {"index_lag_s": 3}}, 3, 100),
    ],
)
def test_a_clouds_credentials_bring_its_profile(overlay, lag_s, page_size):
    traits = convert({"upstream": "https://fhir.cloud.test", **overlay}, OverlaySection).server_settings().traits()
    assert (traits.index_lag_s, traits.page_size) == (lag_s, page_size)


async def test_the_probe_names_what_is_withheld_and_has_the_hospital_accept_the_notices():
    upstream, _ = connect("epic")
    report = await probe(upstream, ServerSection(profile="epic"), "ann")
    assert report.proposed.standing_notices == ("4119", "59022", "59204")
    assert "DiagnosticReport (4119, 59204)" in report.findings[0] and "category smartdata" in report.findings[0]


async def test_the_probe_does_not_take_a_busy_server_for_one_that_lacks_a_search():
    upstream, mock = connect("generic")
    answer = mock.answer

    async def busy(request):
        return Response(503) if "/Binary" in request.target else await answer(request)

    mock.answer = busy
    with pytest.raises(RequestError, match="503"):
        await probe(upstream, ServerSection(), "ann")


@pytest.mark.parametrize(("settings", "requests"), [({}, 6), ({"offset_limit": True}, 3)])
async def test_a_search_goes_past_an_offset_limit(settings, requests):
    upstream, mock = connect("medplum", **settings)
    mock.page_max = mock.offset_max = 1
    assert (len(await upstream.search(["Observation"], [ANN])), len(mock.asked)) == (3, requests)


@pytest.mark.parametrize("order", ["_id", "-_id"])
async def test_a_sorted_search_goes_past_an_offset_limit_in_its_order(order):
    upstream, mock = connect("medplum")
    mock.page_max = mock.offset_max = 1
    ids = [one.resource["id"] for one in await upstream.search(["Observation"], [ANN, ("_sort", order)])]
    assert len(ids) == 3
    assert ids == sorted(ids, reverse=order == "-_id")


async def test_records_are_read_one_by_one_if_the_server_refuses_a_search_by_id():
    upstream, _ = connect("oracle-health")
    assert [*await fetch_by_id(upstream, [("Observation", "pulse"), ("Observation", "x")])] == [
        ("Observation", "pulse")
    ]


@pytest.mark.parametrize(
    ("vendor", "expected", "says"),
    [
        ("epic", {"required_categories"}, "does not list all patients"),
        ("oracle-health", {"missing_searches"}, "Observation._id, Observation._sort"),
        ("medplum", {"missing_searches", "offset_limit"}, "limits the offset"),
    ],
)
async def test_the_probe_only_reads_and_is_satisfied_with_what_it_proposes(vendor, expected, says):
    upstream, mock = connect(vendor)
    mock.server.put({"resourceType": "Binary", "id": "letter"})
    before = dict(mock.server.records)
    report = await probe(upstream, ServerSection(), "ann")
    settings = tomllib.loads(report.proposed_toml)["overlay"]["server"]
    assert settings.keys() >= expected and says in " ".join(report.findings)
    section = convert(settings, ServerSection)
    section.check()
    assert (await probe(upstream, section, "ann")).proposed is None
    assert mock.server.records == before


async def test_the_probe_recognises_a_product_an_ignored_parameter_and_a_notice_that_is_not_accepted():
    upstream, mock = connect("epic")
    mock.server.statement["software"] = {"name": "Epic"}
    admit = mock.admit

    def ignoring(search):
        admit(search)
        search.parameters = [one for one in search.parameters if one[0] != "specimen"]

    mock.admit = ignoring
    proposed = (await probe(upstream, ServerSection(standing_notices=("4119", "59022")), "ann")).proposed
    assert (proposed.profile, proposed.standing_notices) == ("epic", ("4119", "59022", "59204"))
    assert (
        "Observation.specimen" in proposed.missing_searches and "Observation.based-on" not in proposed.missing_searches
    )


@pytest.mark.parametrize(
    "settings",
    [
        {"required_categories": {"Patient": ["x"]}},
        {"missing_searches": ["Observation.hasMember"]},
        {"missing_searches": ["Observations"]},
        {"missing_searches": ["Observation.patient"]},
    ],
)
def test_a_mistaken_setting_is_refused(settings):
    with pytest.raises(ConfigError, match=r"overlay\.server"):
        convert(settings, ServerSection).check()
