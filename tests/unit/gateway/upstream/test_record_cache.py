"""The cache reads every response as the strict reader does, and never confuses two versions of a record."""

from dataclasses import replace

import pytest

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.demo.r4_server import sample
from p2pledger.gateway.upstream.record_cache import RecordCache
from p2pledger.health.fhir.code_tables import CodeTable
from p2pledger.health.fhir.spans import BundleEnd, ExtractedResource, FileItem, read
from p2pledger.primitives.errors import InvalidInput

RECORD = '{"resourceType": "Observation", "id": "é", "code": {"system": "s", "code": "1"}, "value": 1.50}'
ENTRY = f'{{"fullUrl": "urn:uuid:1", "resource": {RECORD} }}'
HIV = '"meta": {"security": [{"code": "HIV"}]},'


def bundle(*entries: str, head: str = "") -> str:
    return f'{{"resourceType": "Bundle", "type": "searchset", {head} "entry": [ {", ".join(entries)} ]}}'


def first(cache: RecordCache, text: str) -> ExtractedResource:
    item = cache.read(text.encode())[0]
    assert isinstance(item, ExtractedResource)
    return item


def content(one: FileItem) -> object:
    if isinstance(one, ExtractedResource):
        return one.index, one.data, one.resource, one.full_url
    return (one.head, one.matches) if isinstance(one, BundleEnd) else (one.reason, one.outcome)


@pytest.mark.parametrize(
    "text",
    [
        RECORD,
        '{"resourceType": "Bundle", "total": 0}',
        bundle(),
        bundle(ENTRY, ENTRY, head=HIV),
        bundle(ENTRY, head=f'"decoy": [ {ENTRY} ],'),
        bundle('{"resource": {"resourceType": "OperationOutcome"}, "search": {"mode": "outcome"}}', ENTRY),
        bundle('{"request": {"method": "DELETE"}}', ENTRY),
        bundle(f'{{"resource": {RECORD}, "response": {{"status": "403"}}}}'),
        bundle(f'{{"resource": {bundle(ENTRY, head=HIV)}}}'),
        pytest.param(sample("").decode(), id="sample"),
    ],
)
def test_responses_are_read_as_the_strict_reader_reads_them(text: str) -> None:
    cache, expected = RecordCache(), [*map(content, read([text]))]
    for _ in range(2):
        assert [*map(content, cache.read(text.encode()))] == expected


@pytest.mark.parametrize(
    "text",
    [
        ENTRY,
        bundle(RECORD),
        bundle(ENTRY)[:-1],
        bundle(ENTRY, "7"),
        bundle(ENTRY, head='"entry": [],'),
        bundle(ENTRY, head=HIV + '"meta": {},'),
        bundle(ENTRY.replace('"id"', '"id": "2", "id"')),
        bundle(ENTRY.replace('"fullUrl"', '"resource"')),
        bundle(ENTRY.replace("1.50", "NaN")),
        bundle(ENTRY.replace("1.50", '"\\ud800"')),
        bundle(ENTRY.replace("1.50", "[" * 70 + "]" * 70)),
    ],
)
def test_a_malformed_response_is_refused_even_if_its_records_are_known(text: str) -> None:
    cache = RecordCache()
    first(cache, bundle(ENTRY))
    first(cache, RECORD)
    with pytest.raises(InvalidInput):
        cache.read(text.encode())


def test_a_record_is_parsed_once_until_others_displace_it() -> None:
    cache = RecordCache(16 * 512)
    parsed = first(cache, bundle(ENTRY)).resource
    assert first(cache, bundle(ENTRY, head='"total": 1,')).resource is parsed
    first(cache, bundle(*(ENTRY.replace("é", str(number)) for number in range(16))))
    assert first(cache, bundle(ENTRY)).resource is not parsed


def test_no_label_outlives_the_bytes_bundle_or_table_that_it_came_from() -> None:
    cache, policy = RecordCache(), LabellingPolicy()
    plain, marked = (first(cache, bundle(one)) for one in (ENTRY, ENTRY.replace('"id"', HIV + '"id"')))
    assert policy.own_labels(plain, None)[0] == set()
    for item in marked, first(cache, bundle(ENTRY, head=HIV)), replace(plain, resource=marked.resource):
        assert policy.own_labels(item, None)[0] == {"HIV"}
    assert LabellingPolicy((CodeTable.of("own", [("s", "1", ("PSY",))]),)).own_labels(plain, None)[0] == {"PSY"}
    assert policy.own_labels(first(cache, bundle(ENTRY)), None)[0] == set()


def test_a_list_is_recognised_in_a_later_search_but_its_paging_is_read_anew() -> None:
    cache = RecordCache()
    heads = [f'"id": "{year}", "meta": {{"lastUpdated": "{year}"}}, "total": {year},' for year in (2026, 2027)]
    (item, _), (again, end) = (cache.read(bundle(ENTRY, head=head).encode()) for head in heads)
    assert again is item and end.head["total"] == 2027
