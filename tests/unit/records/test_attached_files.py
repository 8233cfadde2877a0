"""What a patient decides about a record in a vault holds for its files, also for a reader who uses no gateway."""

import json

import pytest

from p2pledger.custodian.erasure.steps import further_copies
from p2pledger.custodian.ingest.chart_labels import ChartLabeller
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.seal import prepare_bundle
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.records.attached_files import attached_files
from p2pledger.records.vault import Vault
from tests.support.consents import ANN, data, deny, labels, permit
from tests.unit.custodian.ingest.test_ingest import CUSTODIAN, ORIGIN, PATIENT
from tests.unit.records.test_consent_reach import PID, Chart

LETTER = data("instance", "DocumentReference/letter")
BERG, TAL = "https://berg.example/fhir", "https://tal.example/fhir"


def file(name):
    return {"resourceType": "Binary", "id": name, "contentType": "text/plain", "data": "d2VsbA=="}


def letter(name, *urls):
    content = [{"attachment": {"url": one}} for one in urls]
    about = {"subject": {"reference": ANN}, "date": "2022-03-05T10:00:00Z"}
    return {"resourceType": "DocumentReference", "id": name, "content": content, **about}


@pytest.fixture(scope="module")
def chart():
    report = {"resourceType": "DiagnosticReport", "id": "report", "subject": {"reference": ANN}}
    report |= {"effectiveDateTime": "2021-07-01", "presentedForm": [{"url": "Binary/shared"}, {"url": "Binary/pdf"}]}
    own = letter("letter", "https://berg.example/fhir/Binary/own/_history/2", "Binary/shared", "Binary/late")
    return Chart([own, report, *map(file, ("own", "shared", "pdf"))], [file("unrelated")])


def opened(chart, provision):
    return {name for name in ("own", "shared", "pdf", "unrelated") if chart.opens(provision, f"Binary/{name}")}


def test_excluding_a_record_excludes_its_files(chart):
    assert opened(chart, permit(deny(**LETTER))) == {"pdf", "unrelated"}
    assert opened(chart, permit(deny(**data("instance", "DiagnosticReport/report")))) == {"own", "unrelated"}


def test_permitting_a_record_permits_the_files_that_no_other_record_has(chart):
    assert opened(chart, permit(**LETTER)) == {"own"}


def test_excluding_a_period_excludes_the_files_of_its_records(chart):
    assert opened(chart, permit(deny(dataPeriod={"start": "2021-01-01", "end": "2022-12-31"}))) == {"unrelated"}


@pytest.mark.parametrize(
    ("arriving", "name"), [([letter("letter", "Binary/new"), file("new")], "new"), ([file("late")], "late")]
)
def test_a_file_that_arrives_after_the_exclusion_is_excluded(chart, arriving, name):
    granted = chart.granted(permit(deny(**LETTER)))
    later = Chart([*arriving, file("other")], held=[granted])
    assert [later.decided(granted, *later.found(f"Binary/{one}")) for one in (name, "other")] == [False, True]


def test_the_first_file_of_a_chart_is_excluded_if_it_arrives_after_the_exclusion():
    granted = Chart([letter("letter", "Binary/late")]).granted(permit(deny(**LETTER)))
    later = Chart([file("late"), file("other")], held=[granted])
    assert [later.decided(granted, *later.found(f"Binary/{one}")) for one in ("late", "other")] == [False, True]


def test_a_file_is_found_by_its_place_in_a_bundle(tmp_path):
    url = "urn:uuid:00000000-0000-4000-8000-000000000001"
    entries = [{"resource": letter("letter", url)}, {"fullUrl": url, "resource": file("scan")}]
    bundle = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
    made, vault = prepare_bundle(bundle, ORIGIN, PATIENT), Vault(tmp_path / "vault", CUSTODIAN.box)
    vault.put_batch(made.manifest.batch_id, made.sealed_manifest, made.objects)
    found = attached_files(vault, [made.manifest])
    assert {ref: one.ids for ref, one in found.items()} == {made.manifest.ref(0): {"scan"}}


def test_the_files_of_an_erased_record_count_as_remaining_copies(chart):
    refs = [
        one.ref for name in ("DocumentReference/letter", "Binary/own", "Binary/shared") for one in chart.found(name)
    ]
    assert further_copies(chart.vault, PID, refs[:1]) == refs[1:]


# Two servers can give different files the same id.


def test_a_link_to_another_server_permits_no_file_here_but_still_excludes_it():
    """The other server may be this one under another name, so whatever restricts goes by the id."""
    chart = Chart([letter("letter", f"{TAL}/Binary/1"), file("1")], source=BERG)
    (held,) = chart.found("Binary/1")
    assert chart.manifests[0].entry(held.ref.index).labels == ("R",)
    assert chart.opens(permit(**labels("N", "R")), "Binary/1")
    assert not chart.opens(permit(**LETTER, **labels("N", "R")), "Binary/1")
    assert not chart.opens(permit(deny(**LETTER), **labels("N", "R")), "Binary/1")
    assert further_copies(chart.vault, PID, [one.ref for one in chart.found("DocumentReference/letter")]) == [held.ref]
    today = ChartLabeller(chart.vault, LabellingPolicy()).today(PID, keeps_unexplained=False)
    assert [found for (_, entry), found in today if entry.resource_type == "Binary"] == [{"R"}]


def test_a_file_is_filed_with_its_own_record_and_not_with_one_that_links_to_another_server():
    own = letter("own", f"{BERG}/Binary/1") | {"date": "2019-01-01T10:00:00Z"}
    chart = Chart([letter("letter", f"{TAL}/Binary/1"), own, file("1")], source=BERG)
    assert chart.opens(permit(**data("instance", "DocumentReference/own")), "DocumentReference/own")
    assert not chart.opens(permit(deny(dataPeriod={"start": "2019-01-01", "end": "2019-12-31"})), "Binary/1")


@pytest.mark.parametrize(("source", "bens"), [(BERG, f"{BERG}/Binary/1"), (BERG, "Binary/1"), ("", "Binary/1")])
def test_a_link_to_another_server_does_not_bring_another_patients_file_into_a_chart(source, bens):
    records = [letter("a", f"{TAL}/Binary/1"), letter("b", bens) | {"subject": {"reference": "Patient/ben"}}, file("1")]
    charts = Charts(**({"source": source} if source else {}))
    charts.read_data("\n".join(map(json.dumps, records)).encode(), "export")
    found = [[one.resource["id"] for part in charts.parts(name) for one in part.items] for name in ("ann", "ben")]
    assert found == [["a"], ["b", "1"]]
