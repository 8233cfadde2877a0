"""A record of no patient is the directory's, and one of several needs the consent of each."""

import json

import pytest

from p2pledger.gateway.sources.withheld import SHARED_WITHHELD, UNIDENTIFIED_WITHHELD
from p2pledger.gateway.upstream.charts import place as place_records
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.records.audit.access_details import for_patient
from tests.unit.gateway.disclosure.test_access_details import details
from tests.unit.gateway.place import observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.ward import admit, found, logged, put, ref, resource, warnings


def booking(name, *actors):
    named = (ref(one) if isinstance(one, str) else one for one in actors)
    return resource(f"Appointment/{name}", status="booked", participant=[{"actor": one} for one in named])


CLASS = booking("class", "Patient/ann", "Patient/ben", "Location/gym")
KNOWN = (
    resource("Encounter/stay", subject=ref("Patient/ann")),
    resource("Device/monitor"),
    resource("Device/implant", patient=ref("Patient/ben")),
    resource("Group/circle", member=[{"entity": ref(f"Patient/{one}")} for one in ("ann", "ben")]),
)


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (resource("Task/x", owner=ref("Practitioner/doc"), requester={"display": "Ward"}), "directory"),
        (resource("Schedule/x", actor=[{"type": "Practitioner", "display": "Dr Weber"}]), "directory"),
        (observation("x", subject=ref("Device/monitor")), "directory"),
        (observation("x", subject=ref("Device/implant")), ["ben"]),
        (resource("Task/x", focus=ref("Encounter/stay")), ["ann"]),
        (resource("Task/x", extension=[{"valueReference": ref("Patient/ben")}]), ["ben"]),
        (resource("List/x", entry=[{"item": ref("Encounter/stay")}, {"item": ref("Patient/ben")}]), ["ann", "ben"]),
        (resource("Encounter/x", subject=ref("Group/circle")), ["ann", "ben"]),
        (CLASS, ["ann", "ben"]),
        (observation("x"), "unidentified"),
        (resource("DocumentReference/x", subject=ref("Practitioner/doc")), "unidentified"),
        (booking("x", {"display": "Jane Doe"}, "Location/gym"), "unidentified"),
        (resource("Task/x", **{"for": {"display": "Jane Doe"}}), "unidentified"),
        (resource("Task/x", basedOn=[{"identifier": {"value": "order-7"}}]), "unidentified"),
        (resource("List/x", entry=[{"item": ref("https://elsewhere.example/Patient/1")}]), "unidentified"),
        (resource("List/x", entry=[{"item": ref("#1")}], contained=[resource("Patient/1")]), "unidentified"),
        (resource("Task/x", requester={"type": "Patient", "display": "Jane Doe"}), "unidentified"),
        (resource("Provenance/x", target=[ref("Medication/drug")]), "unidentified"),
    ],
)
async def test_a_record_is_the_directorys_only_if_it_is_known_to_concern_no_patient(record, expected):
    item, *others = (ExtractedResource(0, json.dumps(one).encode(), one) for one in (record, *KNOWN))
    placed = await place_records(Upstream(None, "http://server", 10), [item, *others])
    patients = [one.patient for one in placed.in_charts if one.item is item]
    kinds = ["directory"] * (item in placed.in_directory) + ["unidentified"] * (item in placed.unidentified)
    assert (patients, kinds) == ((expected, []) if isinstance(expected, list) else ([], [expected]))


@pytest.mark.slow
async def test_a_shared_record_needs_every_consent_and_is_logged_for_every_patient(place):
    admit(place, "ann")
    admit(place, "ben", consents=False)
    put(place, CLASS)
    searches = ("Appointment?patient=ann", "Appointment?location=Location/gym", "Patient/ann/$everything")
    for path in searches:
        answer = await place.get(path)
        assert ("class" in found(answer), warnings(answer)) == (False, [SHARED_WITHHELD]), path
    assert ((await place.get("Appointment/class")).status_code, place.log("ben")) == (404, [])
    card = place.consent("ben")
    for path in searches:
        answer = await place.get(path)
        assert ("class" in found(answer), warnings(answer)) == (True, []), path
    assert (await place.get("Appointment/class")).status_code == 200
    assert "Appointment/class" in await logged(place, "ann") & await logged(place, "ben")
    assert not any("ann" in one.request + one.search for one in map(for_patient, await details(place, "ben")))
    assert found(await place.get(f"{searches[0]}&_include=Appointment:patient"), "include") == ["ann", "ben"]
    for token in (place.token("ann", "patient/*.rs", fhirUser="Patient/ann"), place.token(patient="ann")):
        answer = await place.get(searches[0], **token)
        assert (found(answer), warnings(answer)) == ([], [SHARED_WITHHELD])
        assert (await place.get("Appointment/class", **token)).status_code == 404
    place.revoke("ben", card)
    assert (await place.get("Appointment/class")).status_code == 404


@pytest.mark.extended("privacy")
async def test_the_warning_does_not_tell_who_else_a_record_is_about(place):
    admit(place, "ann")
    admit(place, "ben", consents=False)
    put(place, CLASS, {**CLASS, "id": "therapy", **HIV})
    queries = ("patient=ann&actor=Patient/ben", "patient=ann&actor=ben,cem", "patient=ben,cem", "_id=therapy")
    for query in (*queries, "actor:Patient=gym,ben", "actor=x\\,Patient/ann,Patient/ben"):
        assert warnings(await place.get(f"Appointment?{query}")) == [], query
    assert warnings(await place.get("Appointment?patient=ann,ben")) == [SHARED_WITHHELD]


@pytest.mark.slow
async def test_equipment_slots_and_forms_are_served_without_a_consent_or_a_log(place):
    admit(place, "ann", observation("pulse", device=ref("Device/monitor")))
    schedules = (
        resource(f"Schedule/{one}", actor=[ref(actor)])
        for one, actor in (("clinic", "Location/gym"), ("hers", "Patient/ben"))
    )
    slots = (resource(f"Slot/in-{one}", schedule=ref(f"Schedule/{one}")) for one in ("clinic", "hers"))
    put(place, *KNOWN[1:3], resource("Device/secret", **HIV), *schedules, *slots, resource("Questionnaire/form"))
    put(place, resource("Task/restock", status="ready"), booking("walk-in", {"display": "Jane Doe"}))
    own = place.token("ann", "patient/*.rs", fhirUser="Patient/ann")
    for token in (place.token(), own):
        for name, status in {
            "Device/monitor": 200,
            "Questionnaire/form": 200,
            "Device/implant": 404,
            "Device/secret": 404,
            "Slot/in-hers": 404,
        }.items():
            assert (await place.get(name, **token)).status_code == status, name
        slots = await place.get("Slot?schedule.actor=Location/gym&_include=Slot:schedule", **token)
        assert (found(slots), found(slots, "include"), warnings(slots)) == (["in-clinic"], ["clinic"], [])
        assert found(await place.get("Schedule", **token)) == ["clinic"]
    assert [found(await place.get(path)) for path in ("Device", "Slot", "Task?status=ready")] == [
        ["monitor"],
        ["in-clinic"],
        ["restock"],
    ]
    assert (await place.get("Task/restock", **own)).status_code == 404
    assert warnings(await place.get("Appointment?status=booked")) == [UNIDENTIFIED_WITHHELD]
    assert place.log("ann") == []
    for path in ("Observation?patient=ann&_include=Observation:device", "Patient/ann/$everything"):
        assert found(await place.get(path), "include") == ["monitor"], path


@pytest.mark.extended("privacy")
async def test_terminology_is_passed_on_unless_it_is_labelled(place, monkeypatch):
    put(place, resource("ValueSet/open", url="urn:open"), resource("ValueSet/secret", url="urn:secret", **HIV))
    original, asked = Upstream.operation, []

    async def operation(upstream, path, arguments):
        if not path[-1].startswith("$"):
            return await original(upstream, path, arguments)
        asked.append((path, arguments))
        return ExtractedResource(0, b'{"resourceType":"Parameters"}', {"resourceType": "Parameters"})

    monkeypatch.setattr(Upstream, "operation", operation)
    coding = {"name": "coding", "valueCoding": {"system": "urn:codes", "code": "1"}}
    body = {"resourceType": "Parameters", "parameter": [coding]}
    answer = await place.http.post(f"{place.url}/ValueSet/open/$validate-code", json=body, headers=place.token())
    assert answer.json() == {"resourceType": "Parameters"}
    assert asked == [(("ValueSet", "open", "$validate-code"), [("system", "urn:codes"), ("code", "1")])]
    for path in ("ValueSet/secret/$expand", "ValueSet/$validate-code?url=urn:secret&code=1"):
        assert (await place.get(path)).status_code == 404, path
    assert (await place.get("ValueSet/open/$expand", who="stranger")).status_code == 403


@pytest.mark.slow
async def test_a_directory_record_that_names_a_patient_is_shown_only_beside_her_own_record(place):
    def bed(name, occupant):
        return resource(f"Location/{name}", extension=[{"url": "urn:example:occupant", "valueReference": occupant}])

    admit(place, "ann", ward="hers")
    admit(place, "cem", ward="his")
    admit(place, "dia", ward="hers")
    admit(place, "ben", consents=False)
    beds = {
        "hers": ref("Patient/ann"),
        "his": ref("Patient/ben"),
        "by-stay": ref("Encounter/stay-ben"),
        "by-number": {"type": "Encounter", "identifier": {"system": "urn:example:visits", "value": "77"}},
        "by-other-stay": ref("https://elsewhere.example/Encounter/1"),
        "by-name": {"type": "Patient", "display": "Ben"},
        "by-url": ref("https://elsewhere.example/Patient/1"),
        "free": ref("Organization/city"),
    }
    put(place, *(bed(*one) for one in beds.items()), resource("Location/inside", contained=[resource("Patient/1")]))
    assert found(await place.get("Location")) == ["free"]
    assert (await place.get("Location/his")).status_code == 404
    assert found(await place.get("Encounter?_include=Encounter:location"), "include") == ["hers"]
    assert "Location/hers" in await logged(place, "ann")
