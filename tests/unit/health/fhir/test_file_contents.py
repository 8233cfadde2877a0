"""A record has the labels of what its files say, wherever a CDA or FHIR document says it."""

import json
from base64 import b64encode

import pytest

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.health.fhir.cda import read_cda
from p2pledger.health.fhir.file_contents import examine, examine_start, with_findings
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.xml_text import DEPTH_MAX
from tests.support.cda import ACT_CODE, HIV_TEST, ICD_10_CM, SCHIZOPHRENIA, cda, confidential

SCAN = b"%PDF-1.7 scan"
UNSTRUCTURED = cda(body='<nonXMLBody><text representation="B64" mediaType="application/pdf">AAAA</text></nonXMLBody>')
ENTITY = cda("&secret;").replace(b"<Clin", b'<!DOCTYPE x [<!ENTITY secret SYSTEM "secret.txt">]><Clin', 1)
UNREADABLE = {
    "mismatched tag": cda("<value>"),
    "no element found": cda()[:-19],
    "document type declaration": ENTITY,
    "encoding is unknown": cda().replace(b'"1.0"', b'"1.0" encoding="x-unknown"', 1),
    "its encoding is unknown": cda().replace(b'"1.0"', b'"1.0" encoding="zlib"', 1),
    "FHIR document cannot be read": b'<Bundle xmlns="http://hl7.org/fhir"><type>',
    "levels": cda("<a>" * DEPTH_MAX + "</a>" * DEPTH_MAX),
}


def labels_of(resource, policy=None):
    item = ExtractedResource(0, json.dumps(resource).encode(), resource)
    return (policy or LabellingPolicy()).own_labels(item, None)[0]


def letter(data):
    attachment = {"contentType": "application/pdf", "data": b64encode(data).decode()}
    return {"resourceType": "DocumentReference", "content": [{"attachment": attachment}]}


def fhir_document(**resource):
    entry = {"resource": {"resourceType": "Composition", **resource}}
    return json.dumps({"resourceType": "Bundle", "type": "document", "entry": [entry]}).encode()


def encoded(declared, actual, name="HIV antibody"):
    text = cda(f'<code code="L17" codeSystem="2.999" displayName="{name}"/>').decode()
    return text.replace('"1.0"', f'"1.0" encoding="{declared}"', 1).encode(actual)


def xml_document(inside):
    entry = f"<entry><resource><Composition>{inside}</Composition></resource></entry>"
    return f'<Bundle xmlns="http://hl7.org/fhir"><type value="document"/>{entry * 2}</Bundle>'.encode()


def coding(system, code):
    return f'<system value="{system}"/><code value="{code}"/>'


CASES = {
    "ordinary, by a psychiatrist": (cda(), ""),
    "document": (cda(header=confidential()), "R"),
    "section": (cda(section=confidential("V")), "R"),
    "entry": (cda(confidential().replace("<", "<sdtc:")), "R"),
    "unknown mark": (cda(header='<confidentialityCode code="VIP" codeSystem="2.999"/>'), "R"),
    "reason as mark": (cda(section=f'<confidentialityCode code="HIV" codeSystem="{ACT_CODE}"/>'), "HIV"),
    "security observation": (cda(f'<value code="ETH" codeSystem="{ACT_CODE}"/>'), "ETH"),
    "diagnosis": (cda(SCHIZOPHRENIA), "PSY"),
    "test": (cda(HIV_TEST), "HIV"),
    "translation": (cda(f'<value nullFlavor="OTH"><translation code="B20" codeSystem="{ICD_10_CM}"/></value>'), "HIV"),
    "national ICD-10": (cda('<value code="F20.0" codeSystem="1.2.276.0.76.5.518" codeSystemName="icd10gm"/>'), "PSY"),
    "local code": (cda('<code code="L17" codeSystem="2.999" displayName="HIV antibody"/>'), "HIV"),
    "original text": (
        cda(
            '<code nullFlavor="OTH"><originalText><reference value="#a"/></originalText></code>',
            narrative='<content ID="a">HIV antibody</content>',
        ),
        "HIV",
    ),
    "narrative alone": (cda(narrative="<paragraph>Avoid alcohol. No HIV.</paragraph>"), ""),
    "UTF-16": (cda(HIV_TEST).decode().encode("utf-16"), "HIV"),
    "UTF-16 without a byte order mark": (encoded("UTF-16", "utf-16-be"), "HIV"),
    "UTF-16 that declares UTF-8": (encoded("UTF-8", "utf-16"), "HIV"),
    "UTF-8 that declares UTF-16": (encoded("utf-16", "utf-8"), "HIV"),
    "UTF-32": (encoded("UTF-32", "utf-32"), "HIV"),
    "Windows-1252 that declares UTF-8": (encoded("UTF-8", "cp1252", "HIV-Antikörper"), "HIV"),
    "Shift JIS": (encoded("Shift_JIS", "shift_jis", "HIV 抗体"), "HIV"),
    "byte order mark and line break": (b"\xef\xbb\xbf\r\n" + cda(HIV_TEST), "HIV"),
    "qualifier": (cda(f'<value code="417662000"><qualifier>{SCHIZOPHRENIA}</qualifier></value>'), "PSY"),
    "leading line break": (b"\r\n" + cda(HIV_TEST), "HIV"),
    "envelope": (b"<signed>" + cda(HIV_TEST).partition(b"?>")[2] + b"</signed>", "HIV"),
    "other XML": (b"<!DOCTYPE html><html><p>HIV</html>", ""),
    "scan": (SCAN, ""),
    "FHIR mark": (fhir_document(confidentiality="R"), "R"),
    "FHIR code": (fhir_document(type={"coding": [{"system": "http://loinc.org", "code": "75622-1"}]}), "HIV"),
    "FHIR in UTF-16": (fhir_document(confidentiality="R").decode().encode("utf-16"), "R"),
    "ordinary FHIR XML": (xml_document('<confidentiality value="N"/><title value="Letter"/>'), ""),
    "FHIR XML mark": (xml_document('<confidentiality value="R"/>'), "R"),
    "FHIR XML made from CDA": (xml_document('<!-- from <ClinicalDocument> --><confidentiality value="R"/>'), "R"),
    "FHIR XML label": (
        xml_document(f"<meta><security>{coding(f'urn:oid:{ACT_CODE}', 'ETH')}</security></meta>"),
        "ETH",
    ),
    "FHIR XML code": (xml_document(f"<type><coding>{coding('http://loinc.org', '75622-1')}</coding></type>"), "HIV"),
    "CDA in FHIR": (fhir_document(contained=[letter(cda(SCHIZOPHRENIA))]), "PSY"),
}


@pytest.mark.parametrize(("data", "expected"), CASES.values(), ids=CASES)
def test_a_file_labels_its_record_whatever_its_stated_type(data, expected):
    assert labels_of(letter(data)) == {*expected.split()}
    streamed = examine(data[at : at + 100] for at in range(0, len(data), 100))
    assert labels_of(with_findings({"resourceType": "Binary"}, streamed)) == {*expected.split()}


@pytest.mark.parametrize(("problem", "data"), UNREADABLE.items(), ids=UNREADABLE)
def test_a_cda_document_that_cannot_be_read_is_restricted(problem, data):
    assert problem in examine([data]).problem
    assert labels_of(letter(data)) == {"R"}


@pytest.mark.parametrize(
    ("data", "is_examined"), [(cda(), True), (SCAN, False), (UNSTRUCTURED, False), (cda(body="<section/>"), False)]
)
def test_the_hospital_decides_how_unexamined_content_counts(tmp_path, data, is_examined):
    (tmp_path / "settings.toml").write_text('unexamined_files = "restricted"')
    assert labels_of(letter(data)) == set()
    assert labels_of(letter(data), LabellingPolicy.of_folder(tmp_path)) == (set() if is_examined else {"R"})


def test_the_start_of_a_file_is_enough_only_if_no_codes_can_follow():
    scanned = UNSTRUCTURED.replace(b'"N"', b'"R"')
    assert examine_start(scanned[: scanned.index(b"AAAA")]) == examine([scanned]) != examine([UNSTRUCTURED])
    assert examine_start(SCAN) == examine([SCAN])
    assert examine_start(cda(narrative="<!--<nonXMLBody>-->")[:-100]) is None


def test_a_portrait_is_not_an_unexamined_file():
    patient = {"resourceType": "Patient", "photo": [{"data": "AAAA"}]}
    assert labels_of(patient, LabellingPolicy(restricts_unexamined=True)) == set()


@pytest.mark.parametrize(
    ("value", "date"),
    [("2022", "2022"), ("202203051015", "2022-03-05"), ("2022030510-0500", "2022-03-05T10:00:00-05:00")],
)
def test_a_time_becomes_a_fhir_date(value, date):
    assert read_cda([cda().replace(b"20220305101500+0100", value.encode())]).date == date


@pytest.mark.parametrize("spaces", [0, 1, 2])
@pytest.mark.parametrize("rest", ["Q", "QQ", "QUI", "QUJD", "\r\nQQ=="])
def test_characters_after_the_padding_of_base64_do_not_hide_a_document(spaces, rest):
    document = cda(HIV_TEST) + b" " * spaces
    resource = letter(document + b" " * (len(document) % 3 == 0))
    labels = labels_of(resource)
    resource["content"][0]["attachment"]["data"] += rest
    assert labels_of(resource) == labels != labels_of(letter(SCAN))


@pytest.mark.parametrize("rest", ["Q", "Q=", "Q==="])
def test_a_stray_digit_after_base64_without_padding_does_not_hide_a_document(rest):
    document = cda(HIV_TEST)
    resource = letter(document + b" " * (-len(document) % 3))
    labels = labels_of(resource)
    resource["content"][0]["attachment"]["data"] += rest
    assert labels_of(resource) == labels != labels_of(letter(SCAN))


def test_a_tag_below_the_size_limit_is_read_however_the_file_is_cut():
    tag = f'<value a="{"a" * 4_150_000}"/>'
    document = cda(tag * 2 + " " * 4_200_000)
    for size in (1 << 18, 1 << 20):
        assert examine(document[at : at + size] for at in range(0, len(document), size)).problem == ""
