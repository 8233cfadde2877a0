"""The gateway labels a record by following its references, and treats a failed lookup as sensitive."""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import ge, le
from pathlib import Path
from typing import Any
from unittest.mock import patch

import httpx2
import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from trio.testing import MockClock

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.demo.r4_server import R4Server
from p2pledger.gateway.labels import lookup as chart_labels
from p2pledger.gateway.labels.lookup import EMERGENCY_S, Labeller
from p2pledger.gateway.labels.referrers import REFERRERS
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.traits import PROFILES, ServerTraits
from p2pledger.health.fhir.code_tables import codings
from p2pledger.health.fhir.inheritance import Step, identifiers_of, steps_from_referrer
from p2pledger.health.fhir.sensitivity import UNRESOLVED, restricted
from p2pledger.health.fhir.spans import ExtractedResource
from tests.support.health.samples import PATIENTS, bundle
from tests.unit.gateway.whole_chart_labels import whole_chart_labels
from tests.unit.health.fhir import test_inheritance as examples
from tests.unit.health.fhir.test_inheritance import IDENTIFIER, a, coded, to

BASE = "https://upstream.example/fhir"
NORMAL, HIV, DOUBTFUL = ("N",), ("HIV", "r"), ("R", UNRESOLVED)
_ELEMENTS = {
    "result": "result",
    "has-member": "hasMember",
    "derived-from": "derivedFrom",
    "focus": "focus",
    "encounter": "encounter",
    "media": "media",
    "evidence-detail": "evidence",
    "related": "context",
    "based-on": "basedOn",
    "specimen": "specimen",
    "appointment": "appointment",
}
"""The element that each search parameter for references looks at."""


def marked(label: str = "HIV") -> dict[str, Any]:
    return {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": label}]}


def _logical(resource: Mapping[str, Any], parameter: str) -> list[dict[str, Any]]:
    """Return the identifiers in the references that a search parameter covers, each as if it were a resource's."""
    references = resource.get(_ELEMENTS[parameter], [])
    references = references if isinstance(references, list) else [references]
    return [{"identifier": [one["identifier"]]} for one in references if "identifier" in one]


class ChartServer:
    """An upstream server with one patient's chart, called without a socket."""

    def __init__(self, *resources: Mapping[str, Any]) -> None:
        self.records = defaultdict[str, dict[str, Mapping[str, Any]]](dict)
        self.asked: list[httpx2.URL] = []
        self.failure: Callable[[httpx2.URL], int | None] = lambda _: None
        """Returns the status with which a request fails; 0 if it is never answered."""
        self.bundle: dict[str, Any] = {"resourceType": "Bundle", "type": "searchset"}
        self.outcomes: list[dict[str, Any]] = []
        self.listed_max = chart_labels.SHORT_LIST
        self.traits, self.now_s = ServerTraits(), 0.0
        self.put(*resources)

    def put(self, *resources: Mapping[str, Any]) -> None:
        for one in resources:
            self.records[one["resourceType"]][one["id"]] = one

    async def answer(self, request: httpx2.Request) -> httpx2.Response:
        self.asked.append(request.url)
        status = self.failure(request.url)
        if status == 0:
            await trio.sleep_forever()
        if status is not None:
            return httpx2.Response(status)
        kind, _, name = request.url.path.removeprefix("/fhir/").partition("/")
        if kind == "metadata":
            stated = [{"resource": [{"type": one} for one, records in self.records.items() if records]}]
            return httpx2.Response(200, json={"resourceType": "CapabilityStatement", "rest": stated})
        if name:
            record = self.records[kind].get(name)
            return httpx2.Response(404) if record is None else httpx2.Response(200, json=record)
        query = dict(request.url.params)
        start = int(query.get("start", 0))
        end = start + int(query["_count"])
        found = list(self.records[kind].values())
        for parameter in query.keys() & {"_id", "identifier", "category", "code", *_ELEMENTS}:
            found = [one for one in found if _matches(one, parameter, query[parameter].split(","))]
        for parameter in (one.removesuffix(":identifier") for one in query if one.endswith(":identifier")):
            wanted = query[f"{parameter}:identifier"].split(",")
            found = [one for one in found if any(_matches(to, "identifier", wanted) for to in _logical(one, parameter))]
        for bound in request.url.params.get_list("date"):
            is_within = {"ge": ge, "le": le}[bound[:2]]
            found = [one for one in found if is_within(one.get("effectiveDateTime", "")[:10], bound[2:])]
        link = [{"relation": "next", "url": str(request.url.copy_set_param("start", end))}] if end < len(found) else []
        entries = [{"resource": one} for one in (*found[start:end], *self.outcomes)]
        return httpx2.Response(200, json={**self.bundle, "link": link, "entry": entries})

    async def labels(
        self, *names: str, purpose: str = "TREAT", judges: LabellingPolicy | None = None
    ) -> dict[str, tuple[str, ...]]:
        """Return the labels of the records `Type/id`, as if one search had found them."""
        keys = [name.split("/") for name in names]
        items = [extracted(self.records[kind][name], self.bundle) for kind, name in keys]
        return dict(zip((name for _, name in keys), await self.labels_of(items, purpose, judges), strict=True))

    async def labels_of(
        self, items: Sequence[ExtractedResource], purpose: str = "TREAT", judges: LabellingPolicy | None = None
    ) -> list[tuple[str, ...]]:
        async with httpx2.AsyncClient(transport=httpx2.MockTransport(self.answer)) as http:
            upstream = Upstream(http, BASE, 5_000, traits=self.traits)
            labeller = Labeller(upstream, judges or LabellingPolicy(), 100, self.listed_max, lambda: self.now_s)
            lookup = await labeller.begin("ann", items, purpose)
            return await lookup.complete(range(len(items)))


def _matches(record: Mapping[str, Any], parameter: str, values: Sequence[str]) -> bool:
    if parameter == "_id":
        return record["id"] in values
    if parameter == "identifier":
        return any(name in values for name in identifiers_of(record))
    if parameter == "code":
        return any(f"{system}|{code}" in values for system, code in codings(record.get("code")))
    if parameter == "category":
        return "category" not in record or record["category"][0]["coding"][0]["code"] in values
    element = record.get(_ELEMENTS[parameter])
    return element is not None and any(f'"{value}"' in json.dumps(element) for value in values)


def extracted(resource: Mapping[str, Any], around: Mapping[str, Any] | None = None) -> ExtractedResource:
    return ExtractedResource(0, json.dumps(resource).encode(), resource, around=around or {})


def pulses(count: int) -> Iterable[dict[str, Any]]:
    return (a("Observation", f"pulse-{number}") for number in range(count))


def order(name: str, reason: Mapping[str, Any]) -> dict[str, Any]:
    return a("ServiceRequest", name, reasonReference=[reason])


async def test_a_prescription_has_the_labels_of_its_medication() -> None:
    drugs = [a("MedicationRequest", name, medicationReference=to(f"Medication/{name}")) for name in ("m", "n")]
    server = ChartServer(*drugs, a("Medication", "m", meta=marked()), a("Medication", "n"))
    assert await server.labels("MedicationRequest/m", "MedicationRequest/n") == {"m": HIV, "n": NORMAL}
    assert len(server.asked) == 1


@pytest.mark.parametrize("others", [0, pytest.param(600, marks=pytest.mark.slow)])
async def test_the_orders_and_bills_of_a_visit_have_the_labels_of_its_diagnosis(others: int) -> None:
    """Only the diagnosis names the visit, so it has to be searched for."""
    visit = to("Encounter/visit")
    server = ChartServer(
        *(a("Condition", f"cold-{number}") for number in range(others)),
        a("Encounter", "visit"),
        a("Condition", "virus", meta=marked(), encounter=visit),
        a("CarePlan", "plan", encounter=visit),
        a("Claim", "bill", item=[{"encounter": [visit]}]),
        a("Observation", "weight", encounter=visit),
    )
    found = await server.labels("CarePlan/plan", "Claim/bill", "Observation/weight")
    assert found == {"plan": HIV, "bill": HIV, "weight": NORMAL}


async def test_a_record_is_hidden_as_soon_as_its_reason_becomes_sensitive() -> None:
    server = ChartServer(order("test", to("Condition/c")), a("Condition", "c"))
    assert await server.labels("ServiceRequest/test") == {"test": NORMAL}
    server.put(a("Condition", "c", meta=marked()))
    assert await server.labels("ServiceRequest/test") == {"test": HIV}


async def test_a_record_read_by_id_has_the_labels_of_its_current_version_and_of_its_bundle() -> None:
    server, old = ChartServer(a("Condition", "c", meta=marked())), extracted(a("Condition", "c"))
    assert await server.labels_of([old]) == [HIV]
    server.put(a("Condition", "c"))
    assert await server.labels_of([old]) == [NORMAL]
    server.bundle["meta"] = marked()
    assert await server.labels_of([old]) == [HIV]


@pytest.mark.parametrize(
    "reason",
    [
        to("Condition/deleted"),
        to("urn:uuid:unknown"),
        to("Condition?code=B20"),
        to("Condition/.."),
        to("https://other.example/fhir/Condition/c"),
        {"type": "Condition", "identifier": IDENTIFIER},
        {"identifier": IDENTIFIER},
    ],
)
async def test_a_reference_that_names_no_record_passes_on_no_label(reason: Any) -> None:
    bill = a("Claim", "bill", referral=to("ServiceRequest/lost"))
    server = ChartServer(order("lost", reason), a("Condition", "c"), a("Condition", "other", meta=marked()), bill)
    assert await server.labels("Claim/bill") == {"bill": NORMAL}
    assert {url.host for url in server.asked} == {"upstream.example"}


@pytest.mark.parametrize(
    "reason", [to("urn:uuid:c"), {"identifier": IDENTIFIER}, to("https://alias.example/Condition/c")]
)
async def test_a_reference_without_a_type_is_looked_up_even_where_the_server_lacks_the_search(reason: Any) -> None:
    claim = a("Claim", "bill", extension=[{"valueReference": reason}])
    server = ChartServer(claim, a("Condition", "c", meta=marked(), identifier=[IDENTIFIER]))
    assert await server.labels("Claim/bill") == {"bill": HIV}
    server.failure = lambda url: 403 if url.path.endswith("/Goal") else 400 if "identifier" in url.params else None
    assert await server.labels("Claim/bill") == {"bill": HIV}
    server.failure = lambda url: 500 if "/Condition" in url.path else None
    assert await server.labels("Claim/bill") == {"bill": DOUBTFUL}


@pytest.mark.parametrize("status", [400, 403])
async def test_a_visit_without_a_type_is_in_doubt_if_the_server_has_visits_and_refuses_them(status: int) -> None:
    server = ChartServer(a("Immunization", "shot", encounter={"identifier": IDENTIFIER}))
    server.failure = lambda url: status if url.path.endswith("/Encounter") else None
    assert await server.labels("Immunization/shot") == {"shot": NORMAL}
    server.put(a("Encounter", "visit", meta=marked(), identifier=[IDENTIFIER]))
    assert await server.labels("Immunization/shot") == {"shot": DOUBTFUL}


async def test_ordinary_care_does_not_depend_on_the_diagnoses_of_its_visit() -> None:
    server = ChartServer(*examples.BY_DIAGNOSIS[1], *examples.ORDINARY, *examples.REVEALING)
    server.failure = lambda url: 500 if "/Condition" in url.path else None
    assert {*(await server.labels("Observation/potassium", "MedicationRequest/warfarin")).values()} == {NORMAL}
    assert not any("/Condition" in url.path for url in server.asked)
    assert await server.labels("Observation/potassium", "Claim/Claim") == {"potassium": NORMAL, "Claim": DOUBTFUL}
    server.failure = lambda url: 500 if "/Encounter" in url.path else None
    assert await server.labels("Observation/potassium") == {"potassium": DOUBTFUL}


async def test_a_type_that_may_not_be_listed_does_not_hide_every_order() -> None:
    server = ChartServer(a("ServiceRequest", "test"))
    for status, labels in ((403, NORMAL), (500, DOUBTFUL)):
        server.failure = lambda url, status=status: status if url.path.endswith("/Appointment") else None
        assert await server.labels("ServiceRequest/test") == {"test": labels}


def test_the_gateway_can_search_for_every_record_that_passes_labels_by_referring() -> None:
    for heir in PARAMETERS.keys() - {"Binary", "Media", "Medication", "Substance"}:
        passing = {kind for kind in PARAMETERS if steps_from_referrer(kind, heir, is_wide=True)}
        assert passing == {*REFERRERS.get(heir, ())}, heir
    for heir, referrers in REFERRERS.items():
        for kind, parameters in referrers.items():
            assert PARAMETERS[kind].keys() >= {*parameters}
            assert {*steps_from_referrer(kind, heir, is_wide=False)} & {*Step}


@pytest.mark.parametrize("data", ["d2VsbA==", "AAAA" * 70_000], ids=["short", "long"])
async def test_a_letter_has_the_labels_of_its_scan_even_if_the_server_cannot_search_files(data: str) -> None:
    letter = a(
        "DocumentReference", "letter", content=[{"attachment": {"contentType": "image/png", "url": "Binary/scan"}}]
    )
    server = ChartServer(letter, a("Binary", "scan", contentType="image/png", meta=marked(), data=data))
    for status in (None, 500, 400):
        server.failure = lambda url, status=status: status if url.path.endswith("/Binary") else None
        assert await server.labels("DocumentReference/letter") == {"letter": HIV}
    server.traits = PROFILES["medplum"]
    assert await server.labels("DocumentReference/letter") == {"letter": HIV}
    server.failure = lambda url: 403 if "/Binary" in url.path else None
    assert await server.labels("DocumentReference/letter") == {"letter": NORMAL}


async def test_a_new_result_is_held_back_while_its_report_may_be_missing_from_the_index() -> None:
    new = {"lastUpdated": "1970-01-01T00:01:00Z"}
    server = ChartServer(a("Observation", "count", meta=new), a("AllergyIntolerance", "nuts", meta=new))
    for lag_s, server.now_s, labels in ((10, 69, DOUBTFUL), (10, 70, NORMAL), (0, 60, NORMAL)):
        server.traits = ServerTraits(index_lag_s=lag_s)
        assert await server.labels("Observation/count", "AllergyIntolerance/nuts") == {"count": labels, "nuts": NORMAL}


def result(name: str, category: str, day: str, **members: Any) -> dict[str, Any]:
    return a("Observation", name, category=[coded("urn:c", category)], effectiveDateTime=day, **members)


@pytest.mark.slow
@pytest.mark.parametrize(("category", "requests"), [("vital-signs", 7), ("laboratory", 8)])
async def test_a_result_in_a_long_chart_costs_a_few_requests_without_reverse_search(category: str, requests: int):
    panel = result("panel", "laboratory", "2024-03-05", meta=marked(), hasMember=[to("Observation/count")])
    parts = [result(name, "laboratory", "2024-03-04T10:00:00Z") for name in ("count", "potassium")]
    server = ChartServer(*(result(str(one), category, "2020-01-01") for one in range(5_001)), panel, *parts)
    server.failure = lambda url: 400 if "has-member" in url.params else None
    assert (await server.labels("Observation/potassium"), len(server.asked)) == ({"potassium": NORMAL}, requests)
    assert await server.labels("Observation/count") == {"count": HIV}


@pytest.mark.parametrize(
    ("category", "day", "code"),
    [("survey", "2019-01-01", "1"), ("laboratory", "2024-03-30", "1"), ("vital-signs", "2019-01-01", "75622-1")],
)
async def test_without_reverse_search_a_panel_is_found_in_another_category_weeks_away_or_by_its_code(
    category: str, day: str, code: str
) -> None:
    panel = result("panel", category, day, code=coded("http://loinc.org", code), hasMember=[to("Observation/count")])
    others = (result(str(one), "laboratory", "2020-01-01") for one in range(5))
    server = ChartServer(*others, panel | {"meta": marked()}, result("count", "laboratory", "2024-03-04"))
    server.traits, server.listed_max = PROFILES["oracle-health"], 3
    assert await server.labels("Observation/count") == {"count": HIV}
    server.failure = lambda url: 500 if "code" in url.params else None
    assert await server.labels("Observation/count") == {"count": HIV}


async def test_what_only_resembles_a_reference_needs_no_target() -> None:
    server = ChartServer(
        a(
            "Immunization",
            "shot",
            education=[to("https://leaflets.example/Vaccines/flu")],
            performer=[{"actor": to("7")}],
        ),
        a("Claim", "bill", insurance=[{"sequence": 1, "identifier": IDENTIFIER}]),
        a("Observation", "weight", encounter={"identifier": IDENTIFIER}),
    )
    assert {*(await server.labels("Immunization/shot", "Claim/bill", "Observation/weight")).values()} == {NORMAL}


@pytest.mark.parametrize("status", [400, 403, 404, 410, 429, 500])
async def test_a_failed_search_does_not_mean_that_there_is_nothing(status: int) -> None:
    server = ChartServer(*pulses(1), a("DiagnosticReport", "report"), a("Procedure", "stitches"))
    server.failure = lambda url: status if url.path.endswith("/DiagnosticReport") else None
    assert await server.labels("Observation/pulse-0", "Procedure/stitches") == {"pulse-0": DOUBTFUL, "stitches": NORMAL}


async def test_a_type_that_the_server_does_not_have_holds_no_records() -> None:
    server = ChartServer(*pulses(1))
    server.failure = lambda url: 404 if url.path.endswith("/DiagnosticReport") else None
    assert await server.labels("Observation/pulse-0") == {"pulse-0": NORMAL}


async def test_a_search_that_the_server_calls_incomplete_has_failed() -> None:
    server = ChartServer(*pulses(1))
    server.outcomes = [{"resourceType": "OperationOutcome", "issue": [{"severity": "warning", "code": "incomplete"}]}]
    assert await server.labels("Observation/pulse-0") == {"pulse-0": DOUBTFUL}


async def test_one_unreadable_record_does_not_cost_the_others() -> None:
    names = ("broken", "cold")
    server = ChartServer(*(order(name, to(f"Condition/{name}")) for name in names), a("Condition", "cold"))
    server.failure = lambda url: 500 if "broken" in str(url) else None
    assert await server.labels("ServiceRequest/broken", "ServiceRequest/cold") == {"broken": DOUBTFUL, "cold": NORMAL}


async def test_a_server_that_insists_on_a_category_is_given_one() -> None:
    server = ChartServer(*pulses(2), a("Observation", "panel", meta=marked(), hasMember=[to("Observation/pulse-0")]))
    server.failure = lambda url: 400 if url.path.endswith("/Observation") and "category" not in url.params else None
    assert await server.labels("Observation/pulse-0", "Observation/pulse-1") == {"pulse-0": HIV, "pulse-1": NORMAL}


async def test_a_silent_server_delays_an_emergency_only_briefly(autojump_clock: MockClock) -> None:
    server = ChartServer(order("test", to("Condition/c")))
    server.failure = lambda _: 0
    assert await server.labels("ServiceRequest/test", purpose="BTG") == {"test": DOUBTFUL}
    assert autojump_clock.current_time() == EMERGENCY_S


async def test_the_labelling_program_is_asked_about_referenced_records_and_may_fail(tmp_path: Path) -> None:
    server, program = ChartServer(order("test", to("Condition/c")), a("Condition", "c", note="rash")), tmp_path / "ask"
    for script, labels in (("sed -e 's/.*rash.*/HIV/;t' -e 's/.*//'", HIV), ("exit 1", DOUBTFUL)):
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o700)
        assert await server.labels("ServiceRequest/test", judges=LabellingPolicy(program=program)) == {"test": labels}


@pytest.mark.slow
async def test_the_requests_for_a_result_do_not_grow_with_the_chart() -> None:
    report = a("DiagnosticReport", "report", meta=marked(), result=[to("Observation/pulse-7")])
    costs = []
    for count in (1_000, 100_000):
        server = ChartServer(*pulses(count), report)
        assert await server.labels("Observation/pulse-7", "Observation/pulse-8") == {"pulse-7": HIV, "pulse-8": NORMAL}
        costs.append(len(server.asked))
    assert costs == [6, 6], "two lists, a sample for controls, and three reverse searches"


@pytest.mark.slow
async def test_a_server_that_cannot_search_for_references_is_asked_for_the_full_list() -> None:
    server = ChartServer(*pulses(600), a("Observation", "panel", meta=marked(), hasMember=[to("Observation/pulse-0")]))
    server.failure = lambda url: 400 if "has-member" in url.params else None
    assert await server.labels("Observation/pulse-0", "Observation/pulse-1") == {"pulse-0": HIV, "pulse-1": NORMAL}


NUMBER = {"system": "urn:laboratory", "value": "7"}


async def test_an_identifier_beside_a_url_is_followed_unless_the_target_has_it() -> None:
    order = a("ServiceRequest", "test", reasonReference=[{**to("Condition/flu"), "identifier": NUMBER}])
    server = ChartServer(order, a("Condition", "flu"), a("Condition", "virus", identifier=[NUMBER], meta=marked()))
    assert await server.labels("ServiceRequest/test") == {"test": HIV}
    server = ChartServer(order, a("Condition", "flu", identifier=[NUMBER]))
    assert await server.labels("ServiceRequest/test") == {"test": NORMAL}
    assert not any("identifier" in url.params for url in server.asked)


@pytest.mark.slow
async def test_a_long_chart_is_searched_for_references_by_identifier() -> None:
    panel = a("Observation", "panel", meta=marked(), hasMember=[{"identifier": NUMBER}])
    server = ChartServer(*pulses(600), panel, a("Observation", "part", identifier=[NUMBER]))
    assert await server.labels("Observation/part", "Observation/pulse-1") == {"part": HIV, "pulse-1": NORMAL}
    server.failure = lambda url: 400 if any(":identifier" in name for name in url.params) else None
    assert await server.labels("Observation/part") == {"part": NORMAL}
    server.listed_max = 5_000
    assert await server.labels("Observation/part") == {"part": HIV}


@pytest.mark.slow
async def test_a_long_chart_is_listed_for_references_in_extensions_if_the_settings_say_so() -> None:
    extension = [{"url": "urn:related", "valueReference": to("Observation/pulse-0")}]
    server = ChartServer(*pulses(600), a("Observation", "panel", meta=marked(), extension=extension))
    server.listed_max = 5_000
    assert await server.labels("Observation/pulse-0", "Observation/pulse-1") == {"pulse-0": HIV, "pulse-1": NORMAL}


async def check_chart(
    resources: Sequence[Mapping[str, Any]], answers: Iterable[Sequence[Mapping[str, Any]]], *, is_wide: bool = False
) -> int:
    """Check each answer against ingest, and the wide rule against release 0.2.0. Return how many were sensitive."""
    server, items = ChartServer(*resources), [extracted(one) for one in resources]
    keys, policy = [(one["resourceType"], one["id"]) for one in resources], LabellingPolicy(is_wide=is_wide)
    ingested, before = dict(zip(keys, policy.label(items).by_reason, strict=True)), whole_chart_labels(items)
    wide, sensitive = dict(zip(keys, LabellingPolicy(is_wide=True).label(items).labels, strict=True)), 0
    for answer in answers:
        found = await server.labels_of([extracted(one, server.bundle) for one in answer], judges=policy)
        for one, labels in zip(answer, found, strict=True):
            key = one["resourceType"], one["id"]
            assert labels == ingested[key], key
            assert {*restricted(before.get(key, ()))} - {"N"} <= {*wide[key]}, key
            sensitive += labels != NORMAL
    return sensitive


@pytest.mark.slow
async def test_visits_and_orders_are_labelled_as_by_ingest() -> None:
    for stay, is_wide in ((examples.BY_DIAGNOSIS[0], True), *((one, False) for one in examples.BY_SERVICE[2:])):
        chart = [*stay, *examples.ORDINARY[::3], *examples.REVEALING[:3]]
        assert await check_chart(chart, _one_by_one(chart), is_wide=is_wide)
    chart = [*examples.MADE_FOR, *examples.BESIDE]
    assert await check_chart(chart, _one_by_one(chart)) == len(examples.MADE_FOR)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "sensitive"), [*zip(PATIENTS, (33, 0, 0, 0, 6, 27), strict=True)])
async def test_the_sample_charts_are_labelled_as_by_ingest_and_no_less_than_before(name: str, sensitive: int) -> None:
    resources = [item.resource for item in R4Server([bundle(name)]).records.values()]
    kinds = {one["resourceType"] for one in resources}
    by_type = [[one for one in resources if one["resourceType"] == kind] for kind in kinds]
    assert await check_chart(resources, by_type) == sensitive


_REFERRING = {
    "Observation": {
        "hasMember": "Observation",
        "derivedFrom": "Observation Media",
        "basedOn": "ServiceRequest",
        "encounter": "Encounter",
    },
    "DiagnosticReport": {"result": "Observation", "encounter": "Encounter", "media": "Media"},
    "Condition": {"encounter": "Encounter", "evidence": "Observation DiagnosticReport"},
    "Encounter": {
        "diagnosis": "Condition",
        "partOf": "Encounter",
        "episodeOfCare": "EpisodeOfCare",
        "basedOn": "ServiceRequest",
    },
    "EpisodeOfCare": {"diagnosis": "Condition"},
    "ServiceRequest": {"reasonReference": "Condition Observation", "encounter": "Encounter"},
    "MedicationRequest": {
        "medicationReference": "Medication",
        "reasonReference": "Condition",
        "encounter": "Encounter",
    },
    "Claim": {"prescription": "MedicationRequest", "encounter": "Encounter"},
    "DocumentReference": {"related": "Encounter Observation", "content": "Binary"},
    "Provenance": {"target": "Encounter Observation Claim"},
    "Media": {},
    "Medication": {},
    "Binary": {},
}
"""The types that some elements of each type can refer to."""
_SPELLINGS: Sequence[Callable[[str, str], dict[str, Any]]] = (
    lambda kind, name: to(f"{kind}/{name}"),
    lambda kind, name: to(f"{BASE}/{kind}/{name}/_history/1"),
    lambda kind, name: to(f"{kind}?identifier=urn:ids|{kind}{name}"),
    lambda kind, name: {"type": kind, "identifier": {"system": "urn:ids", "value": kind + name}},
    lambda kind, name: {"identifier": {"system": "urn:ids", "value": kind + name}} | _type_if_needed(kind),
)


def _type_if_needed(kind: str) -> dict[str, str]:
    """An identifier without a type is not looked up among these types, so it would pass on no label."""
    return {"type": kind} if kind in ("Media", "Medication", "Binary", "EpisodeOfCare") else {}


@st.composite
def charts(draw: st.DrawFn, spellings: Sequence[Callable[[str, str], dict[str, Any]]]) -> list[dict[str, Any]]:
    """Draw records that refer to each other in any pattern, cycles included, and sometimes to a missing record."""
    kinds = draw(st.lists(st.sampled_from([*_REFERRING, "Observation", "Encounter"]), min_size=6, max_size=14))
    chart = []
    for number, kind in enumerate(kinds):
        record = a(kind, str(number), identifier=[{"system": "urn:ids", "value": f"{kind}{number}"}])
        if label := draw(st.sampled_from(["", "", "", "HIV", "PSY"])):
            record["meta"] = marked(label)
        for element, allowed in _REFERRING[kind].items():
            targets = [(one, str(place)) for place, one in enumerate(kinds) if one in allowed.split()]
            chosen = draw(st.lists(st.sampled_from(targets), max_size=2)) if targets else []
            record[element] = [draw(st.sampled_from(spellings))(*target) for target in chosen]
        chart.append(record)
    return chart[: len(chart) - draw(st.integers(0, 1))]


def _one_by_one(chart: Sequence[dict[str, Any]]) -> list[list[dict[str, Any]]]:
    """Medications belong to no chart, and a Binary is shown only with the document that refers to it."""
    return [[one] for one in chart if one["resourceType"] not in ("Medication", "Binary")]


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(charts(_SPELLINGS))
def test_any_short_chart_is_labelled_as_by_ingest_and_no_less_than_before(chart: list[dict[str, Any]]) -> None:
    trio.run(check_chart, chart, _one_by_one(chart))


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(charts(_SPELLINGS[:1]))
def test_searching_for_references_finds_as_much_as_listing(chart: list[dict[str, Any]]) -> None:
    """With no room for a list, the gateway searches as it does in a long chart."""
    with patch.object(chart_labels, "SHORT_LIST", 0):
        trio.run(check_chart, chart, _one_by_one(chart))
