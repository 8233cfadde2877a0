"""F-35, F-36: the exact received bytes of each resource; a bad file is refused with the entry and the rule."""

import json
from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pledger.health.fhir.spans import (
    REMARK,
    BundleEnd,
    ExtractedResource,
    LeftOut,
    extract_bundle,
    extract_ndjson,
    read,
)
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, Rejected
from tests.support.health.samples import BULK_KINDS, PATIENTS, bundle, ndjson

CRAFTED = (
    b' {"resource": {"resourceType":"Decoy"}, "entry" :[ {"fullUrl":"urn:uuid:1",\n'
    b'"resource" : {"resourceType": "Observation", "valueQuantity": {"value": 1.50},\n'
    b'   "note": [{"text": "\\u00e9 \xc3\xa9 \\"resource\\": {"}], "contained":[{"resource": {"x": 1e2}}] } },\n'
    b'{"resource":{"resourceType":"Patient","id":"\xf0\x9f\x98\x80\\ud83d\\ude00"}}\t], "resourceType":"Bundle"}\r\n'
)


def test_spans_are_the_received_bytes_and_not_a_re_serialisation() -> None:
    """1.50 stays 1.50, escapes stay escapes, spaces stay; nested keys named `resource` do not confuse."""
    first, second = extract_bundle(CRAFTED)
    assert first.data in CRAFTED
    assert first.data.startswith(b'{"resourceType": "Observation"') and first.data.endswith(b"}] }")
    assert b"1.50" in first.data and b"\\u00e9 \xc3\xa9" in first.data
    assert json.dumps(json.loads(first.data)).encode() != first.data
    assert second.data == b'{"resourceType":"Patient","id":"\xf0\x9f\x98\x80\\ud83d\\ude00"}'
    assert (first.index, first.full_url, second.full_url) == (0, "urn:uuid:1", None)


@pytest.mark.parametrize("name", [*PATIENTS, "hospitalInformation", "practitionerInformation"])
def test_every_resource_of_every_sample_bundle_is_found(name: str) -> None:
    """The spans parse to exactly what parsing the whole bundle finds."""
    data = bundle(name)
    expected = [entry["resource"] for entry in json.loads(data)["entry"]]
    found = extract_bundle(data)
    assert [json.loads(item.data) for item in found] == expected
    assert all(item.data in data for item in found)


@pytest.mark.parametrize("kind", BULK_KINDS)
def test_every_line_of_every_sample_file_is_found(kind: str) -> None:
    data = ndjson(kind)
    assert [item.data for item in extract_ndjson(data)] == data.splitlines()


_JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=10,
)


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(st.lists(_JSON, min_size=1, max_size=4), st.sampled_from([None, 1, "\t"]), st.booleans(), _JSON)
def test_spans_agree_with_the_parser(
    contents: list[object], indent: int | str | None, ascii_: bool, rest: object
) -> None:
    """Whatever a resource holds and however it is written, its span parses to it."""
    resources = [{"resourceType": "Basic", "content": content} for content in contents]
    document = {"x": rest, "resourceType": "Bundle", "entry": [{"y": rest, "resource": r} for r in resources]}
    data = json.dumps(document, indent=indent, ensure_ascii=ascii_).encode()
    found = extract_bundle(data)
    assert [json.loads(item.data) for item in found] == resources
    assert all(item.data in data for item in found)
    lines = b"\r\n".join(json.dumps(r, ensure_ascii=ascii_).encode() for r in resources)
    assert [json.loads(item.data) for item in extract_ndjson(lines)] == resources


_GOOD = '{"resource":{"resourceType":"Basic"}}'


def _bundle(*entries: str) -> bytes:
    return ('{"resourceType":"Bundle","entry":[' + ",".join(entries) + "]}").encode()


_DEEP = '{"resource":{"resourceType":"Basic","x":' + "[" * limits.FHIR_DEPTH_MAX + "]" * limits.FHIR_DEPTH_MAX + "}}"


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"", "line 1: it has no resource"),
        (b"<Bundle/>", "line 1: this is XML"),
        (b"[7]", "line 1: expected a FHIR resource"),
        (b'{"resourceType":"Patient","entry":[]}', "the file is a Patient, not a Bundle"),
        (_GOOD.encode() * 2, "no resourceType"),
        (_bundle(_GOOD) * 2, "the file is several things, not a Bundle"),
        (b'{"resourceType":"Bundle"}', "no entry with a resource"),
        (b'{"resourceType":"Bundle","entry":{}}', "entry is not an array"),
        (_bundle(), "no entry with a resource"),
        (_bundle(_GOOD, "7"), "entry 1: it is not an object"),
        (_bundle(_GOOD, '{"fullUrl":"x"}'), "entry 1: it has no resource"),
        (_bundle(_GOOD, _GOOD, '{"resource":{}}'), "entry 2: its resource has no resourceType"),
        (_bundle('{"resource":{"resourceType":7}}'), "entry 0: its resource has no resourceType"),
        (_bundle('{"resource":{"resourceType":"A","id":{"value":"7"}}}'), "the id of its resource is a JSON dict"),
        (_bundle('{"resource":[1]}'), "entry 0: its resource is not an object"),
        (_bundle('{"resource":{"resourceType":"A","a":{"b":1,"b":2}}}'), "entry 0: not valid JSON: key 'b' appears"),
        (_bundle('{"resource":{"resourceType":"A"},"resource":{"resourceType":"B"}}'), "entry 0: key 'resource'"),
        (b'{"resourceType":"Bundle","entry":[],"entry":[]}', "key 'entry' appears twice"),
        (_bundle(_DEEP), "nested deeper"),
        (_bundle('{"resource":{"resourceType":"A","x":' + "[" * 100_000), "nested deeper"),
        (_bundle(_GOOD)[:-4] + b"\xff}]}", "line 1: not text in UTF-8"),
        (_bundle('{"resource":{"resourceType":"A","x":"') + b"\xed\xa0\x80", "line 1: not text in UTF-8"),
        (_bundle('{"resource":{"resourceType":"A","x":"\\ud800"}}'), "entry 0: a string contains half a character"),
        (_bundle('{"resource":{"resourceType":"A","x":NaN}}'), "NaN is not a JSON number"),
        (_bundle('{"resource":{"resourceType":"A"},"request":{"method":"DELETE"}}'), "request.method 'DELETE'"),
        (_bundle(_GOOD) + b"x", "expected a FHIR resource"),
        (_bundle(_GOOD)[:-1], "a comma is missing"),
        (b'{"resourceType":"Bundle","entry":[' + _GOOD.encode() + b",]}", "entry 1: it is not an object"),
        (b'{"a" 1}', "a colon is missing"),
        (b'{"a":1,}', "a key is missing"),
        (b'{"a":"' + b'\\"' * 100_000, "not valid JSON"),
    ],
)  # fmt: skip
def test_a_bad_bundle_is_refused_with_its_entry_and_the_rule(data: bytes, words: str) -> None:
    with pytest.raises(Rejected) as refused:
        extract_bundle(data)
    assert refused.value.code is Code.E_FHIR_INVALID
    assert words in refused.value.detail


def test_sizes_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each limit lets its last value pass and refuses the next."""
    data = _bundle(_GOOD, _GOOD)
    monkeypatch.setattr(limits, "FHIR_FILE_BYTES_MAX", len(data))
    monkeypatch.setattr(limits, "FHIR_ENTRIES_MAX", 2)
    monkeypatch.setattr(limits, "FHIR_RESOURCE_BYTES_MAX", 24)
    assert len(extract_bundle(data)) == 2
    with pytest.raises(Rejected, match=f"{len(data) + 1} bytes, the limit is {len(data)}"):
        extract_bundle(data + b" ")
    with pytest.raises(Rejected, match="more than 1 entries"):
        monkeypatch.setattr(limits, "FHIR_ENTRIES_MAX", 1)
        extract_bundle(data)
    monkeypatch.setattr(limits, "FHIR_ENTRIES_MAX", 2)
    monkeypatch.setattr(limits, "FHIR_RESOURCE_BYTES_MAX", 23)
    with pytest.raises(Rejected, match="entry 0: resource of 24 bytes, the limit is 23"):
        extract_bundle(data)


def test_lines_as_servers_write_them() -> None:
    """Empty lines, either line break and none at the end; what other programs take for a line break is text."""
    first, second = b'{"resourceType":"Basic","x":"a\xe2\x80\xa8b\xc2\x85c"}', b'{"resourceType":"Basic","x":1e400}'
    found = extract_ndjson(b"\r\n" + first + b"\r\n\r\n" + second + b"\n" + first)
    assert [item.data for item in found] == [first, second, first]


def test_bad_lines_are_refused_with_their_number() -> None:
    good = b'{"resourceType":"Basic"}'
    for data, words in (
        (b"\n \n", "no resource"),
        (good + b"\n{}", "line 2: its resource has no resourceType"),
        (good + b"\n\n" + good + b" 7", "line 3: expected a FHIR resource"),
        (good + b"\n{", "line 2: a key is missing"),
        (good + b'\n{"resourceType":"Basic","x"', "line 2: not valid JSON"),
    ):
        with pytest.raises(Rejected, match=words):
            extract_ndjson(data)


ANSWER = """{"entry": [
 {"resource": {"id": "a", "resourceType": "Basic", "x": 12345}},
 {"resource": {"resourceType": "OperationOutcome"}, "search": {"mode": "outcome"}},
 {"response": {"status": "404 Not Found"}},
 {"request": {"method": "DELETE", "url": "Basic/b"}},
 {"resource": {"resourceType": "Bundle", "type": "searchset", "meta": {"security": [{"code": "R"}]},
  "entry": [{"resource": {"resourceType": "Basic", "id": "c"}}]}},
 {"resource": {"resourceType": "Bundle", "type": "document"}}],
 "total": 7, "link": [{"relation": "next", "url": "page2"}], "type": "batch-response", "resourceType": "Bundle"}
{"resourceType": "Basic"}
"""


@pytest.mark.parametrize("size", [1, 7, 100, 10_000])
def test_a_file_in_pieces_gives_all_that_stands_in_it(size: int) -> None:
    """Wherever the pieces are cut, and wherever a Bundle says that it is one."""
    seen = list(read(ANSWER[at : at + size] for at in range(0, len(ANSWER), size)))
    found = [one for one in seen if isinstance(one, ExtractedResource)]
    assert [(one.place, one.resource_type) for one in found] == [
        ("line 2, entry 0", "Basic"),
        ("line 6, entry 4, entry 0", "Basic"),
        ("line 8, entry 5", "Bundle"),
        ("line 10", "Basic"),
    ]
    assert found[0].data.endswith(b"12345}")
    assert [(one.place, one.reason) for one in seen if isinstance(one, LeftOut)] == [
        ("line 3, entry 1", REMARK),
        ("line 4, entry 2", "a request that failed with status 404"),
        ("line 5, entry 3", "request.method 'DELETE', which brings no record"),
    ]
    inner, outer = (one for one in seen if isinstance(one, BundleEnd))
    assert (outer.place, outer.matches, outer.head["total"], outer.link("next")) == ("line 1", 5, 7, "page2")
    assert (inner.place, outer.head["meta"]) == ("line 6, entry 4, line 1", {"security": [{"code": "R"}]})


def test_an_array_of_resources_is_read_as_they_are() -> None:
    array = b'[{"resourceType":"A"},\n{"resourceType":"B"}]'
    assert [(one.place, one.resource_type) for one in extract_ndjson(array)] == [("line 1", "A"), ("line 2", "B")]


def test_a_bundle_larger_than_any_resource_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """Even where its type comes last: only a Bundle can be so large."""
    monkeypatch.setattr(limits, "FHIR_RESOURCE_BYTES_MAX", 100)
    data = '{"entry":[' + ",".join([_GOOD] * 50) + '],"resourceType":"Bundle"}'
    assert len([one for one in read(iter(data)) if isinstance(one, ExtractedResource)]) == 50
    with pytest.raises(Rejected, match="resourceType is 'List', and only a Bundle may be this large"):
        list(read(iter(data.replace('"Bundle"', '"List"'))))


def test_a_file_is_read_no_further_than_its_next_resource() -> None:
    """So memory holds a piece of it, however long it is."""
    taken = 0

    def pieces() -> Iterator[str]:
        nonlocal taken
        yield '{"resourceType":"Bundle","entry":[' + _GOOD
        while taken < 999:
            taken += 1
            yield "," + _GOOD
        yield "]}"

    ahead = [taken - number for number, one in enumerate(read(pieces())) if isinstance(one, ExtractedResource)]
    assert len(ahead) == 1_000
    assert max(ahead) <= 20
