"""The library's FHIR readers refuse part of a search, and report whatever does not become a record."""

import json
import warnings

import pytest

from p2pledger.custodian.ingest.seal import LeftOutWarning, prepare_bundle, prepare_ndjson
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.primitives.errors import Rejected
from tests.unit.custodian.erasure.test_erasure import ORIGIN, WHO

HIV = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}


def finding(name="a", about="p", **more):
    subject = {"reference": f"Patient/{about}"}
    return {"resourceType": "Observation", "id": name, "code": {"text": "weight"}, "subject": subject, **more}


def page(*resources, kind="searchset", links=(), **more):
    link = [{"relation": relation, "url": url} for relation, url in dict(links).items()]
    entries = [{"resource": one} for one in resources or (finding(),)]
    return {"resourceType": "Bundle", "type": kind, **({"link": link} if link else {}), **more, "entry": entries}


def saved(*things):
    return "\n".join(map(json.dumps, things)).encode()


PARTIAL = {
    "first page": page(links={"self": "1", "next": "2"}),
    "next page at the same address": page(links={"self": "1", "next": "1"}),
    "last page": page(links={"self": "2", "previous": "1"}),
    "last page, with IANA's name": page(links={"prev": "1"}),
    "total alone": page(total=2),
    "total as a string": page(total="2"),
    "history": page(kind="history", links={"next": "2"}),
    "collection": page(kind="collection", links={"next": "2"}),
    "inside a batch response": page(page(links={"next": "2"}), kind="batch-response"),
}


@pytest.mark.parametrize("bundle", PARTIAL.values(), ids=PARTIAL)
def test_no_reader_takes_one_page_for_the_whole(bundle):
    with pytest.raises(Rejected, match="the Bundle is one page of a search"):
        prepare_bundle(saved(bundle), ORIGIN, WHO)
    with pytest.raises(Rejected, match="file 0 is one page of a search"):
        prepare_ndjson([saved(bundle)], ORIGIN, lambda _: WHO)
    with pytest.warns(LeftOutWarning, match="the other pages of a search"):
        assert prepare_bundle(saved(bundle), ORIGIN, WHO, allow_partial=True).operation.n == 1
    charts = Charts()
    charts.read_data(saved(bundle), "request")
    charts.leave_missing_pages()
    assert list(charts.left_out) == ["the other pages of a search"]


def test_all_pages_together_are_whole_but_one_page_twice_is_not():
    first = page(total=2, links={"self": "1", "next": "2"})
    second = page(finding("b"), total=2, links={"self": "2", "previous": "0"})
    with warnings.catch_warnings(action="error"):
        assert prepare_ndjson([saved(second), saved(first)], ORIGIN, lambda _: WHO)["p"].operation.n == 2
    with pytest.raises(Rejected, match="1 of its 2 results"):
        prepare_ndjson([saved(second), saved(second)], ORIGIN, lambda _: WHO)


def test_a_server_s_warning_reaches_the_caller():
    outcome = {"resourceType": "OperationOutcome", "issue": [{"severity": "warning", "code": "incomplete"}]}
    with pytest.warns(LeftOutWarning, match="OperationOutcome.*entry 1") as caught:
        prepare_bundle(saved(page(finding(), outcome)), ORIGIN, WHO)
    assert caught[0].filename == __file__


def test_everything_that_a_bulk_export_leaves_out_is_reported():
    deletion = {"resourceType": "Bundle", "entry": [{"request": {"method": "DELETE", "url": "Observation/a"}}]}
    data, places = saved(finding(), {"resourceType": "Organization"}, finding("b", "q"), deletion), []
    batches = prepare_ndjson([data], ORIGIN, {"p": WHO}.get, on_left_out=lambda _, place: places.append(place))
    assert list(batches) == ["p"]
    assert sorted(places) == ["file 0, line 2", "file 0, line 3", "file 0, line 4, entry 0"]


def test_a_bundle_s_label_reaches_its_entries_in_a_bulk_export():
    batch = prepare_ndjson([saved(finding("b"), page(meta=HIV), finding("c"))], ORIGIN, lambda _: WHO)["p"]
    assert ["HIV" in entry.labels for entry in batch.manifest.entries] == [False, True, False]


def test_a_bulk_export_cannot_carry_another_patient_s_record_inside():
    with pytest.raises(Rejected, match="file 0, line 1: it contains a record about somebody else"):
        prepare_ndjson([saved(finding(contained=[finding("b", "q")]))], ORIGIN, lambda _: WHO)
