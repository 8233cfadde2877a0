"""A patch changes exactly what it names, or is refused."""

import json
from base64 import b64encode
from random import Random

import pytest

from p2pledger.demo.r4_server import sample
from p2pledger.gateway.formats.patches import Patch, require_no_new_flaws
from p2pledger.health.fhir.patching import exact_json
from p2pledger.health.fhir.patching.fhirpath_patch import apply
from p2pledger.health.fhir.patching.patch_work import PatchWork
from p2pledger.health.fhir.patching.validation import flaws
from p2pledger.service.http.errors import RequestError

MARK = {"extension": [{"url": "urn:mark", "valueBoolean": True}]}
HOME, WORK = {"use": "home", "value": "1", "rank": 1}, {"use": "work", "value": "2"}
NAME = {"given": ["A", "B"], "_given": [None, MARK]}
BEFORE = {
    "resourceType": "Patient",
    "extension": [{"url": "urn:a", "valueString": "a"}, {"url": "urn:b", "valueString": "b"}],
    "name": [NAME],
    "telecom": [HOME, WORK],
    "gender": "male",
    "_gender": MARK,
    "_birthDate": MARK,
    "deceasedBoolean": False,
    "maritalStatus": {"text": "single"},
}


def operation(kind, path, value=None, **others):
    parts = [{"name": "type", "valueCode": kind}, {"name": "path", "valueString": path}]
    parts += [{"name": name, "valueString" if name == "name" else "valueInteger": one} for name, one in others.items()]
    return {"name": "operation", "part": parts + ([] if value is None else [{"name": "value", **value}])}


def fhirpath_patch(*operations):
    return {"resourceType": "Parameters", "parameter": [*operations]}


def patched(patch, data=None):
    return Patch.parse(json.dumps(patch).encode()).applied_to(data or json.dumps(BEFORE).encode())


CONTACT = {"part": [{"name": "gender", "valueCode": "other"}, {"name": "telecom", "valueContactPoint": WORK}]}
SECOND_EXTENSION = {"extension": [BEFORE["extension"][0], {"url": "urn:b", "valueCode": "c"}]}


@pytest.mark.parametrize(
    ("asked", "changes"),
    [
        (operation("replace", "Patient.gender", {"valueString": "other"}), {"gender": "other", "_gender": None}),
        (
            operation("replace", "deceased", {"valueDateTime": "2020"}),
            {"deceasedBoolean": None, "deceasedDateTime": "2020"},
        ),
        (operation("replace", "(Patient.deceased as boolean)", {"valueBoolean": True}), {"deceasedBoolean": True}),
        (operation("replace", "Patient.extension('urn:b').value", {"valueCode": "c"}), SECOND_EXTENSION),
        (
            operation("replace", "extension.where(url = 'urn:b').value.ofType(string)", {"valueCode": "c"}),
            SECOND_EXTENSION,
        ),
        (operation("add", "Patient", {"valueBoolean": True}, name="active"), {"active": True}),
        (operation("add", "Patient", CONTACT, name="contact"), {"contact": [{"gender": "other", "telecom": [WORK]}]}),
        (
            operation("add", "Patient.deceased", {"valueExtension": MARK["extension"][0]}, name="extension"),
            {"_deceasedBoolean": MARK},
        ),
        (
            operation("insert", "Patient.name[0].given", {"valueString": "C"}, index=0),
            {"name": [{"given": ["C", "A", "B"], "_given": [None, None, MARK]}]},
        ),
        (operation("move", "Patient.telecom", source=1, destination=0), {"telecom": [WORK, HOME]}),
        (operation("delete", "Patient.name.given.last()"), {"name": [{"given": ["A"]}]}),
        (operation("delete", "Patient.telecom.where(use != 'work' and rank = 1)"), {"telecom": [WORK]}),
        (operation("delete", "Patient.telecom.where(use = 'old' or rank.exists().not())"), {"telecom": [HOME]}),
        (operation("delete", "Patient.maritalStatus.text"), {"maritalStatus": None}),
        (operation("delete", "Patient.gender.extension"), {"_gender": None}),
        (operation("delete", "Patient.birthDate.extension"), {"_birthDate": None}),
        (operation("delete", "Patient.active"), {}),
    ],
)
def test_a_fhirpath_patch_changes_what_it_names(asked, changes):
    expected = {name: value for name, value in (BEFORE | changes).items() if value is not None}
    assert json.loads(patched(fhirpath_patch(asked))) == expected


@pytest.mark.parametrize(
    "patch",
    [
        fhirpath_patch(operation("delete", "Patient.telecom")),
        fhirpath_patch(operation("delete", "Patient.gendre")),
        fhirpath_patch(operation("delete", "Observation.status")),
        fhirpath_patch(operation("delete", "Patient")),
        fhirpath_patch(operation("delete", "Patient.gender garbage")),
        fhirpath_patch(operation("delete", "Patient.link.other.resolve().gender")),
        fhirpath_patch(operation("delete", "(" * 400 + "gender" + ")" * 400)),
        fhirpath_patch(operation("replace", "Patient.active", {"valueBoolean": True})),
        fhirpath_patch(operation("replace", "Patient.deceased", {"valueString": "no"})),
        fhirpath_patch(operation("replace", "Patient.gender", {"valueCoding": {"code": "other"}})),
        fhirpath_patch(operation("add", "Patient", {"valueCode": "other"}, name="gender")),
        fhirpath_patch(operation("insert", "Patient.telecom", {"valueContactPoint": WORK}, index=3)),
        fhirpath_patch(operation("copy", "Patient.gender")),
        fhirpath_patch("text"),
        {"resourceType": "Parameters", "parameters": [operation("delete", "gender")]},
        [{"op": "test", "path": "/gender", "value": "female"}],
        [{"op": "remove", "path": "/active"}],
        [{"op": "replace", "path": "/resourceType", "value": "Person"}],
        [{"op": "replace", "path": "", "value": 7}],
        [{"op": "copy", "path": "/name"}],
        [{"op": "add", "path": "/id", "value": "x" * 200_000}]
        + [{"op": "copy", "from": "/id", "path": "/name/0/given/-"}] * 100,
        [7],
        {"op": "remove", "path": "/gender"},
    ],
)
def test_a_patch_that_cannot_be_applied_is_refused_without_quoting_the_record(patch):
    with pytest.raises(RequestError) as refusal:
        patched(patch)
    assert refusal.value.fault.status == 400 and "male" not in refusal.value.fault.text


def test_a_json_patch_keeps_the_text_of_numbers_and_may_come_in_a_binary():
    before = b'{"resourceType":"Observation","valueQuantity":{"value":1.50}}'
    patch = b"""[{"op":"test","path":"/valueQuantity/value","value":1.5},
        {"op":"copy","from":"/valueQuantity","path":"/a"},{"op":"add","path":"/b","value":1.0e2}]"""
    binary = {"resourceType": "Binary", "contentType": "application/json-patch+json", "data": b64encode(patch).decode()}
    expected = before[:-1] + b',"a":{"value":1.50},"b":1.0e2}'
    assert Patch.parse(patch).applied_to(before) == patched(binary, before) == expected


@pytest.mark.parametrize("patch", [[], {"resourceType": "Parameters"}])
def test_an_empty_patch_changes_nothing(patch):
    assert json.loads(patched(patch)) == BEFORE


@pytest.mark.parametrize(
    ("name", "value", "flaw"),
    [
        ("deceasedDateTime", "2020", "both 'deceasedBoolean' and 'deceasedDateTime'"),
        ("names", [NAME], "Patient has no element 'names'"),
        ("name", NAME, "Patient.name must be a list"),
        ("name", [{"family": ["A"]}], "HumanName.family cannot be a list"),
        ("name", ["A"], "not a valid HumanName"),
        ("active", "true", "not a valid boolean"),
        ("active", None, "not a valid boolean"),
        ("birthDate", "2021-02-30", "not a valid date"),
        ("multipleBirthInteger", 1.5, "not a valid integer"),
        ("gender", "m", "Patient.gender is not one of its allowed codes"),
        ("link", [{"type": "seealso"}], "Patient.link.other is required"),
        ("contained", [{"resourceType": "Device", "colour": "red"}], "Device has no element 'colour'"),
    ],
)
def test_a_patch_may_leave_a_flaw_in_a_record_but_not_add_one(name, value, flaw):
    flawed = patched([{"op": "add", "path": f"/{name}", "value": value}])
    with pytest.raises(RequestError) as refusal:
        require_no_new_flaws(json.dumps(BEFORE).encode(), flawed)
    assert flaw in refusal.value.fault.text
    require_no_new_flaws(flawed, patched([{"op": "add", "path": "/language", "value": "en"}], flawed))


def test_a_chart_from_synthea_has_no_flaws():
    assert [*flaws(exact_json.load(sample("Fidel_Bins")))] == []


def with_numbers(count):
    return {"resourceType": "Patient", "telecom": [{"use": "home", "value": str(one)} for one in range(count)]}


@pytest.mark.slow
@pytest.mark.parametrize("path", ["where(value = '{}')", "where(use = 'home' and value = '{}').use", "last()"])
def test_ten_times_the_operations_on_ten_times_the_list_take_about_ten_times_the_steps(path):
    def steps(count):
        resource, work = with_numbers(count), PatchWork(0)
        for number in range(count):
            apply(resource, operation("delete", f"telecom.{path.format(number)}"), work)
        assert "home" not in str(resource)
        return work.steps

    assert steps(1_000) < 12 * steps(100)


def test_a_patch_that_no_index_can_serve_is_refused_at_the_limit(monkeypatch):
    monkeypatch.setattr("p2pledger.health.fhir.patching.patch_work._STEPS_MIN", 0)
    search = operation("delete", "telecom.where(use != 'home')")
    with pytest.raises(RequestError) as refusal:
        patched(fhirpath_patch(*[search] * 100), json.dumps(with_numbers(100)).encode())
    assert "too often" in refusal.value.fault.text


def test_where_finds_what_earlier_operations_have_added_changed_or_moved():
    random, values, operations = Random(0), [*map(str, range(60))], []
    for new in map(str, range(60, 360)):
        place, other = random.randrange(len(values)), random.randrange(len(values))
        path, whole = f"telecom.where(value = '{values[place]}')", {"valueContactPoint": {"value": new}}
        choices = [
            (operation("delete", path), []),
            (operation("replace", path, whole), [new]),
            (operation("replace", f"{path}.value", {"valueString": new}), [new]),
            (operation("insert", "telecom", whole, index=place), [new, values[place]]),
        ]
        chosen, values[place : place + 1] = random.choice(choices)
        values.insert(0, values.pop(other // 2))
        operations += [chosen, operation("move", "telecom", source=other // 2, destination=0)]
    after = json.loads(patched(fhirpath_patch(*operations), json.dumps(with_numbers(60)).encode()))
    assert [one["value"] for one in after["telecom"]] == values
