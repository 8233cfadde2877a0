"""An update keeps every label of the stored version, unless it is an edited copy of that version."""

import pytest

from p2pledger.gateway.writes.next_version import next_version
from p2pledger.health.fhir.editing import edited
from p2pledger.health.fhir.sensitivity import coding_of, marks

HIV, PSY, NORMAL = map(coding_of, ("HIV", "PSY", "N"))
INLINE = "http://hl7.org/fhir/uv/security-label-ds4p/StructureDefinition/extension-inline-sec-label"
PLACES = {
    "security": {"meta": {"security": [HIV]}},
    "tag": {"meta": {"tag": [HIV]}},
    "securityLabel": {"securityLabel": [{"coding": [HIV]}, {"text": "ask first"}]},
    "confidentiality": {"confidentiality": "R"},
}
NESTED = {
    "contained": {"contained": [{"resourceType": "DocumentReference", "securityLabel": [{"coding": [HIV]}]}]},
    "text": {"contained": [{"resourceType": "DocumentReference", "securityLabel": [{"text": "ask first"}]}]},
    "composition": {"contained": [{"resourceType": "Composition", "confidentiality": "V"}]},
    "extension": {"section": [{"extension": [{"url": INLINE, "valueCoding": PSY}]}]},
}


def record(members, version=None):
    meta = members.get("meta", {}) | ({"versionId": version} if version else {})
    return edited({"resourceType": "Basic", **members, **({"meta": meta} if meta else {})})


def stored(earlier, sent):
    return next_version(record(earlier, "2"), record(sent)).resource


@pytest.mark.parametrize("place", PLACES)
def test_a_label_stays_in_its_element(place):
    assert stored(PLACES[place], {}) == record(PLACES[place]).resource


@pytest.mark.parametrize("place", NESTED)
def test_a_label_on_a_part_that_is_gone_moves_to_the_record(place):
    kept = stored(NESTED[place], {})
    assert marks({"meta": kept["meta"]}) == marks(NESTED[place]) != set()
    assert stored(kept, {}) == kept


@pytest.mark.parametrize("members", [*PLACES.values(), *NESTED.values()])
def test_a_body_with_the_label_or_the_stored_version_is_stored_as_it_is(members):
    for sent in (record(members), record({}, "2")):
        assert next_version(record(members, "2"), sent) is sent


def test_a_record_without_a_version_keeps_its_labels():
    assert marks(next_version(record(PLACES["security"]), record({})).resource) == {"HIV"}


@pytest.mark.parametrize(("earlier", "sent", "kept"), ["RNR", "VRV", "RVV", "NRR", "NLL", "?N?"])
def test_the_stricter_confidentiality_stays(earlier, sent, kept):
    assert stored({"confidentiality": earlier}, {"confidentiality": sent}) == record({"confidentiality": kept}).resource


def test_what_restricts_nothing_or_is_content_can_be_replaced():
    earlier = {"securityLabel": [{"coding": [NORMAL]}], "meta": {"tag": [{"code": "new"}]}, "code": {"coding": [HIV]}}
    sent = {"securityLabel": [{"coding": [PSY]}]}
    assert stored(earlier, sent) == record(sent).resource
