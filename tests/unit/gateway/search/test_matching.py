"""Searches that the gateway evaluates itself follow the rules and examples of R4's search page."""

import json
from typing import Any
from urllib.parse import parse_qsl

import pytest

from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.subsets import subset
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import RequestError

RECORDS: list[dict[str, Any]] = [
    {
        "id": "a",
        "status": "final",
        "code": {"coding": [{"system": "urn:s", "code": "1,5"}]},
        "effectiveDateTime": "2013-01-14T10:00:00Z",
        "encounter": {"reference": "Encounter/e/_history/2"},
        "valueString": "Évelyne",
    },
    {
        "id": "b",
        "status": "amended",
        "code": {"coding": [{"code": "2"}]},
        "effectivePeriod": {"start": "2013-01-13", "end": "2013-01-15"},
        "encounter": {"reference": "urn:uuid:f"},
        "identifier": [{"system": "urn:lab", "value": "7"}],
    },
    {"id": "c", "status": "final", "effectivePeriod": {"start": "2013-03-15"}},
    {"id": "d"},
]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("status=final", "ac"),
        ("status=final,amended&status=amended", "b"),
        ("status:not=final", "bd"),
        (r"code=urn:s|1\,5", "a"),
        ("code=urn:s|", "a"),
        ("code=|2", "b"),
        ("code=urn:s|2", ""),
        ("code:missing=true", "cd"),
        ("identifier=urn:lab|7", "b"),
        ("date=2013-01-14", "a"),
        ("date=2013-01", "ab"),
        ("date=ne2013-01-14", "bc"),
        ("date=lt2013-01-14T10:00", "b"),
        ("date=gt2013-01-14T10:00", "bc"),
        ("date=ge2013-01-14T11:00:00 01:00", "abc"),
        ("date=le2013-01-14", "ab"),
        ("date=sa2013-03-14", "c"),
        ("date=eb2013-01-15", "a"),
        ("encounter=e", "a"),
        ("encounter=Encounter/f", "b"),
        ("encounter=EpisodeOfCare/e", ""),
        ("value-string=eve", "a"),
        ("value-string=lyn", ""),
        ("value-string:contains=lyn", "a"),
        ("value-string:exact=Evelyne", ""),
        ("_sort=date", "bacd"),
        ("_sort=-status,-date", "cabd"),
    ],
)
def test_a_search_finds_these_records_in_this_order(query: str, expected: str) -> None:
    found = LocalSearch.of("Observation", parse_qsl(query)).results(RECORDS, lambda one: one)
    assert "".join(one["id"] for one in found) == expected


@pytest.mark.parametrize("query", ["date=yesterday", "date=ap2013", "code:below=1", "value-quantity=5", "_sort=x"])
def test_what_cannot_be_evaluated_is_refused_without_any_record(query: str) -> None:
    with pytest.raises(RequestError, match="400"):
        LocalSearch.of("Observation", parse_qsl(query))


def test_a_subset_keeps_exact_numbers_and_is_tagged() -> None:
    data = b'{"resourceType":"Observation","id":"a","status":"final","note":[],"valueQuantity":{"value":1.50}}'
    item = ExtractedResource(0, data, json.loads(data))
    cut = subset(item, [("_elements", "value")])
    assert cut.resource.keys() == {"resourceType", "id", "meta", "valueQuantity"}
    assert (b"1.50" in cut.data, cut.resource["meta"]["tag"][0]["code"]) == (True, "SUBSETTED")
    assert item.resource.keys() - subset(item, [("_summary", "true")]).resource.keys() == {"note"}
