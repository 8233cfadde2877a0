"""Writes at the edges of a chart: the directory, Patients, a patient's own records, and what only seems misfiled."""

import json
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes import calls
from tests.privacy.generators.scenes.calls import (
    PSY,
    RETRACTED,
    Resource,
    patch,
    plant,
    post,
    put,
    put_by_number,
    record,
    refused,
    repeated,
    result,
    search,
    to,
    transaction,
)
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.calls import Call, Version
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.readers import Scope, patient_herself
from tests.privacy.oracle.records import CHART_NUMBERS
from tests.privacy.oracle.steps import Fail, Join

_RITONAVIR = {"text": "ritonavir 100 mg capsule"}
_SCHIZOPHRENIA = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": "F20.0"}]}
_INPATIENT = {"class": {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "IMP"}}
_CONFIDENTIALITY = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_BY_PATIENT = {"system": "urn:p2pledger:writer", "code": "patient"}
_AMENDED, _HER = {"status": "amended"}, patient_herself("ann")


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    charts = ["ann", "bob", "eva", "fay", "gil", "kim", "twin"]
    stage = Stage(random, settings_for(random, mode=mode, has_source=True), charts)
    for kind in ("Device", "Slot", "ServiceRequest", "MedicationStatement") if mode == "overlay" else ():
        stage.add(kind, "kim", **{"chart": None} if kind == "Slot" else {})  # The FHIR server then has the type.
    for chart in ("ann", "bob", "fay"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.do(Join(Merge(next(stage.numbers), "gil", "twin")), A_SECOND)
    _authorship(stage)
    _filing(stage)
    _classes(stage)
    _reduced_stays(stage)
    _unknown_labels(stage)
    if mode == "overlay":
        _directory(stage)
        _patients(stage)
        _conditions(stage)
    return stage


def _authorship(stage: Stage) -> None:
    """What a patient writes is marked as hers, and she can change nothing else."""
    hers, theirs = result("diary", "ann"), result("claimed", "ann", meta={"tag": [_BY_PATIENT]})
    as_staff = {"meta": {"tag": [_BY_PATIENT | {"code": "staff"}]}}
    stage.ask(_HER, post(hers | as_staff, "PATRPT", '"patient"', lacks=('"staff"',)))
    stage.ask(_HER, transaction(post(result("entry", "ann"), "PATRPT")), refused(post(result("his", "bob"))))
    if stage.script.mode == "overlay":
        stage.ask(_HER, put(hers | _AMENDED, "PATRPT"))
        stage.ask(DOCTOR, put(hers, '"staff"'), post(theirs, lacks=('"patient"',)))
        stage.ask(_HER, refused(put(hers | _AMENDED)), refused(put(theirs)), refused(patch(hers, "/language", "de")))
        stage.ask(_HER, refused(Call("DELETE", "Observation/entry")))
    else:  # Her own record must not stand in the way of another patient's result.
        same = result("diary", "bob")
        stage.ask(PROGRAM, replace(put_by_number(same), stores=(Version("Observation/diary-again", "bob"),)))


def _filing(stage: Stage) -> None:
    """Another patient's visit or number is refused, except where it has a reason."""
    stay, old = record("Encounter", "donors", "bob"), result("to-move", "eva")
    stage.ask(PROGRAM, post(stay), post(old))
    wrong = result("wrong", "eva", encounter=to(stay))
    for writer in (PROGRAM, DOCTOR):
        stage.ask(writer, refused(post(wrong)), refused(put_by_number(old | {"encounter": to(stay)})))
    new, inner = record("Encounter", "arriving", "bob"), {"encounter": {"reference": "urn:uuid:a"}}
    stage.ask(PROGRAM, refused(transaction((post(new), "urn:uuid:a"), post(wrong | inner))))
    stage.ask(PROGRAM, refused(patch(old, "/encounter", to(stay))))
    letter = record("DocumentReference", "wrong-letter", "eva", context={"encounter": [to(stay)]})
    stage.ask(PROGRAM, refused(post(letter)), post(result("of-donor", "eva", encounter=to(stay), focus=[to(old)])))
    stage.ask(PROGRAM, post(result("at-birth", "eva", encounter=to(stay), effectiveDateTime="1980-02-04")))
    part = record("Encounter", "recipients", "gil", partOf=to(stay))
    stage.ask(PROGRAM, transaction(post(part), post(result("with-part", "gil", encounter=to(stay)))))
    stage.ask(PROGRAM, post(result("after-part", "gil", encounter=to(stay))))
    stage.ask(PROGRAM, post(merged := record("Encounter", "of-twin", "twin")))
    stage.ask(PROGRAM, post(result("across", "gil", encounter=to(merged))))
    for holder in ("twin", "nobody", "UNKNOWN"):
        stage.ask(PROGRAM, post(_stating(result(f"as-{holder}", "gil"), holder)))
    if stage.script.mode == "overlay":  # What was misfiled behind the gateway can still be withdrawn.
        plant(stage, "eva", misfiled := _stating(result("misfiled", "eva", encounter=to(stay)), "bob"))
        stage.ask(PROGRAM, put(misfiled | RETRACTED))


def _stating(resource: Resource, holder: str) -> Resource:
    return resource | {"subject": resource["subject"] | {"identifier": {"system": CHART_NUMBERS, "value": holder}}}


def _category(*codes: str) -> Resource:
    system = "http://terminology.hl7.org/CodeSystem/observation-category"
    return {"category": [{"coding": [{"system": system, "code": one}]} for one in codes]}


def _classes(stage: Stage) -> None:
    """A correction of the category takes no result out of a hidden class."""
    hidden = [result(f"lab-{at}", "eva", **_category("laboratory")) for at in range(3)]
    hidden.append(result("also-lab", "eva", **_category("vital-signs", "laboratory")))
    shown, vital = result("pulse", "eva", **_category("vital-signs")), _category("vital-signs") | _AMENDED
    plant(stage, "eva", *hidden, shown)
    calls.operate(stage, "HIDE LABORATORY: eva")
    stage.do(A_SECOND)
    stage.ask(PROGRAM, put(hidden[0] | vital, "laboratory"), put(hidden[3] | vital, "laboratory"))
    stage.ask(PROGRAM, put_by_number(calls.without(hidden[1], "category") | _AMENDED, "laboratory"))
    if stage.script.mode == "vault":
        ingested = calls.ingest("eva", hidden[2] | vital)
        calls.operate(stage, replace(ingested, stores=(calls.version(hidden[2], "laboratory"),)))
    stage.ask(PROGRAM, put(shown | _category("survey"), lacks=("vital-signs",)))
    stage.ask(NURSE, search("Observation", "eva", [shown], hidden))


def _reduced_stays(stage: Stage) -> None:
    """Whoever has read a stay without its diagnosis can edit it, and neither sees nor drops that diagnosis."""
    reason = record("Condition", "reason", "fay", code=_SCHIZOPHRENIA)
    stay = record("Encounter", "stay", "fay", status="in-progress", reasonReference=[to(reason)], **_INPATIENT)
    letter = record("DocumentReference", "discharge", "fay", context={"encounter": [to(stay)]})
    plant(stage, "fay", reason, stay, letter)
    reduced, kept, secret = calls.without(stay, "reasonReference", "text"), "Condition/reason", ("Condition/reason",)
    for writer, status in ((NURSE, "onleave"), (PROGRAM, "finished")):
        for sent in (
            put_by_number(reduced | {"status": status}, kept),
            patch(stay, "/priority", {"text": status}, kept),
        ):
            stage.ask(writer, replace(sent, headers=(("prefer", "return=representation"),), hides=secret))
        stage.ask(NURSE, replace(search("Encounter", "fay", [stay], [], *secret), shows=(f'"{status}"',)))
    stage.ask(NURSE, search("DocumentReference", "fay", [], [letter]))
    if stage.script.mode == "overlay":  # The nurse cannot know that the number ties a letter to a diagnosis.
        ward = record("Encounter", "on-ward", "fay", **_INPATIENT)
        named = {"encounter": [{"identifier": calls.number("bed-7")}]}
        sequel = record("DocumentReference", "sequel", "fay", context=named)
        diagnosis = record("Condition", "diagnosis", "fay", code=_SCHIZOPHRENIA, encounter=to(ward))
        plant(stage, "fay", ward | {"identifier": [*ward["identifier"], calls.number("bed-7")]}, sequel, diagnosis)
        stage.ask(NURSE, put(calls.without(ward, "text"), "bed-7", read=1))
        stage.ask(NURSE, search("DocumentReference", "fay", [], [sequel]))
    stage.ask(PROGRAM, put(stay | {"serviceType": {"text": "Psychiatry"}}))
    stage.ask(NURSE, search("Encounter", "fay", [], [stay]))


def _unknown_labels(stage: Stage) -> None:
    """A writer is told if its record is hidden only by a label that nobody understands."""
    warning, unknown = "does not understand its security label", [{"system": "urn:example:local", "code": "X9"}]
    stage.ask(PROGRAM, post(old := result("to-label", "bob")))
    stage.ask(
        PROGRAM, replace(patch(old, "/meta", {"security": unknown}), shows=(warning,), stores=(calls.version(old),))
    )
    coded = result("coded", "bob", meta={"security": unknown}, code=_SCHIZOPHRENIA)
    stage.ask(PROGRAM, replace(post(coded), hides=(warning,)))
    stage.ask(NURSE, search("Observation", "bob", [], [old, coded]))


def _directory(stage: Stage) -> None:
    """No write to the directory lifts what patients' records inherit, and no reference opens a labelled record."""
    ward = record("Location", "ward", None, meta=PSY)
    hall, drug = record("Location", "hall", None), record("Medication", "drug", None, code=_RITONAVIR)
    mixture = record("Medication", "mixture", None, ingredient=[{"itemReference": to(drug)}])
    made = record("Medication", "made", None, meta={"security": [{"system": _CONFIDENTIALITY, "code": "R"}]})
    author, other = (record("Practitioner", one, None) for one in ("author", "other"))
    role = record("PractitionerRole", "role", None, practitioner=to(author))
    slot, monitor = record("Slot", "slot", None, status="free"), record("Device", "monitor", None)
    implant = record("Device", "implant", "bob", meta=PSY)
    his = record("MedicationRequest", "his", "eva", medicationReference=to(made))
    plant(stage, "ann", ward, hall, drug, mixture, made, author, other, role, slot, monitor, implant, his)
    renumbered = drug | {"identifier": [calls.number("drug") | {"system": "urn:example:other"}]}
    lifting = [calls.without(mixture, "ingredient"), calls.without(implant, "patient"), renumbered]
    lifting += role | {"practitioner": to(other)}, ward | {"meta": {}}
    inside = {"contained": [result("inner", "bob") | {"id": "inner"}]}
    for writer in (DOCTOR, PROGRAM):
        stage.ask(writer, *(refused(put(one, read=1)) for one in lifting))
        stage.ask(writer, refused(put(hall | inside)), refused(put(monitor | {"parent": to(implant)})))
    stage.ask(DOCTOR, refused(put(hall | {"extension": [{"url": "urn:x", "valueAttachment": {"url": "Binary/1"}}]})))
    stage.ask(DOCTOR, put(hall | {"name": "Hall"}), put(drug | {"status": "inactive"}), put(role | {"active": True}))
    stage.ask(DOCTOR, put(slot | {"status": "busy"}), put(monitor | {"status": "active"}))
    stage.ask(DOCTOR, post(record("Location", "annex", None)))
    for writer in (_HER, replace(DOCTOR, patient="ann")):
        stage.ask(writer, refused(put(hall | {"name": "Mine"})), refused(post(record("Location", "mine", None))))
    taken = record("MedicationStatement", "taken", "ann", medicationReference=to(made))
    stage.ask(_HER, refused(post(taken)), refused(post(record("Procedure", "done", "ann", location=to(ward)))))
    stage.ask(NURSE, refused(post(taken)), refused(Call("GET", "Medication/made", hides=(calls.note("made"),))))
    stage.ask(PROGRAM, post(record("MedicationRequest", "refill", "eva", medicationReference=to(made))))
    stage.ask(DOCTOR, post(record("Procedure", "admitted", "ann", location=to(ward))))
    stage.ask(DOCTOR, post(record("MedicationRequest", "hers", "ann", medicationReference=to(drug))))
    stage.ask(NURSE, post(result("measured", "ann", device={"type": "Device", "identifier": calls.number("monitor")})))


def _patient(name: str, **elements: object) -> Resource:
    numbers = [{"system": CHART_NUMBERS, "value": name}]
    return {"resourceType": "Patient", "meta": {}, "identifier": numbers, "birthDate": "1990-01-01"} | elements


def _admit(name: str, **elements: object) -> Call:
    return Call("POST", "Patient", json.dumps(_patient(name, **elements)), stores=(Version(f"Patient/{name}", name),))


def _patients(stage: Stage) -> None:
    """An admission makes one chart and is logged in it. No write joins two people, or changes who a patient is."""
    admission = replace(_admit("zoe"), headers=(("if-none-exist", f"identifier={CHART_NUMBERS}|zoe"),))
    first = result("first", "zoe", subject={"reference": "urn:uuid:new"})
    with_result = replace(
        calls.post_unless_stored(first), stores=(Version("Observation/first", "zoe", ("Patient/zoe",)),)
    )
    both = transaction((admission, "urn:uuid:new"), with_result)
    stage.ask(PROGRAM, replace(both, times=2), repeated(both))
    stage.ask(DOCTOR, repeated(both), _admit("yan"))
    link = [{"type": "replaces", "other": {"reference": "Patient/bob"}}]
    by_number = [{"type": "replaced-by", "other": {"identifier": {"system": CHART_NUMBERS, "value": "bob"}}}]
    for said in ({"link": link}, {"link": by_number}, {"contained": [result("inner", "bob") | {"id": "inner"}]}):
        stage.ask(PROGRAM, refused(_admit("uma", **said)))
    chosen = Call("PUT", "Patient/uma", json.dumps(_patient("uma", id="uma")))
    for writer in (_HER, replace(DOCTOR, patient="ann"), replace(DOCTOR, scopes=(Scope("user", actions="rus"),))):
        stage.ask(writer, refused(_admit("uma")), refused(chosen))
    stage.ask(_HER, refused(Call("PUT", "Patient/ann", json.dumps(_patient("ann", id="ann")))))
    doubles = [_patient(one, id=one) for one in ("ada", "eda", "ida")]
    for one, number in zip(doubles, ("shared", "shared", "given-up"), strict=True):
        one["identifier"].append({"system": CHART_NUMBERS, "value": number})
    plant(stage, "ann", *doubles[:2], doubles[2] | {"active": False})
    stage.ask(
        PROGRAM,
        refused(post(result("whose", "ann", subject={"reference": f"Patient?identifier={CHART_NUMBERS}|shared"}))),
    )
    stage.ask(PROGRAM, post(_stating(result("reused", "ann"), "given-up")))
    stage.do(Fail("Patient"))  # An id whose lookup fails is not free.
    stage.ask(NURSE, refused(Call("PUT", "Patient/kim", json.dumps(_patient("kim", id="kim")))))
    stage.do(Fail(None))
    stage.ask(
        PROGRAM, refused(post(result("unnamed", "ann", subject={"identifier": by_number[0]["other"]["identifier"]})))
    )


def _conditions(stage: Stage) -> None:
    """A condition neither matches a former number, nor asks what a hidden record says, nor leaves its chart."""
    hidden, shown = result("hidden", "bob", meta=PSY), result("shown", "bob")
    old = calls.number("former") | {
        "use": "old",
        "extension": [{"url": "urn:p2pledger:former-link", "valueBoolean": True}],
    }
    plant(stage, "bob", hidden, shown | {"identifier": [calls.number("shown"), old]})
    stage.ask(PROGRAM, put_by_number(result("former", "bob")))
    stage.ask(DOCTOR, put_by_number(result("former", "bob") | _AMENDED))
    limited = replace(PROGRAM, patient="ann")
    stage.ask(limited, refused(put(shown | _AMENDED)), refused(post(result("spy", "ann", focus=[to(hidden)]))))
    by_patient = f"Observation?{calls.condition(hidden)}&patient.identifier={CHART_NUMBERS}|"
    stage.ask(PROGRAM, refused(replace(put_by_number(hidden | _AMENDED), target=f"{by_patient}ann")))
    stage.ask(PROGRAM, replace(put_by_number(hidden | {"meta": {}} | _AMENDED, '"PSY"'), target=f"{by_patient}bob"))
    secret = record("Encounter", "excluded", "ann")
    plant(stage, "ann", secret)
    stage.grant("ann", reader=NURSE.subject, excludes=Selection("visit", "Encounter/excluded"))
    stage.do(A_SECOND)
    # The refusal of another patient's visit would confirm a hidden one.
    stage.ask(NURSE, post(result("probe", "bob", encounter={"identifier": calls.number("excluded")})))
    stage.ask(DOCTOR, refused(post(result("sure", "bob", encounter={"identifier": calls.number("excluded")}))))
