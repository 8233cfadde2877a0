"""Files and submissions of documents: sound, repeated, replacing another, or about somebody else. In both modes."""

import base64
import json
from dataclasses import replace
from itertools import count
from random import Random

from tests.privacy.generators.scenes import calls
from tests.privacy.generators.scenes.calls import Resource, post, put, refused, repeated, search, to, transaction
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.calls import Call, Version
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.readers import Scope, patient_herself
from tests.privacy.oracle.records import CHART_NUMBERS
from tests.privacy.oracle.steps import Fail, Join

_HERS, _ANOTHERS = "19800203", "19511224"
"""Dates of birth. Every patient of a case has the first."""
_DIAGNOSIS = '<value code="F20.0" codeSystem="2.16.840.1.113883.6.90"/>'
_LIST_TYPES = "https://profiles.ihe.net/ITI/MHD/CodeSystem/MHDlistTypes"


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    stage = Stage(random, settings_for(random, mode=mode, has_source=True), ["ann", "bob", "eva", "twin"])
    stage.add("List", "twin")
    for chart in ("ann", "bob", "eva"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.do(Join(Merge(next(stage.numbers), "eva", "twin")), A_SECOND)
    letters = _Letters(stage)
    letters.about_somebody_else()
    letters.submit_again()
    letters.replace()
    letters.in_other_forms()
    letters.protect()
    if mode == "overlay":
        letters.upload()
    return stage


def _cda(marker: str, born: str = _HERS, entry: str = "") -> Resource:
    text = f"""<?xml version="1.0"?><ClinicalDocument xmlns="urn:hl7-org:v3"><title>{marker}</title>
      <recordTarget><patientRole><id root="2.999.7" extension="1"/><patient><birthTime value="{born}"/></patient>
      </patientRole></recordTarget><component><structuredBody><component><section><entry><observation>{entry}
      </observation></entry></section></component></structuredBody></component></ClinicalDocument>"""
    return {"contentType": "text/xml", "data": base64.b64encode(text.encode()).decode()}


def _letter(name: str, chart: str, attachment: Resource, **elements: object) -> Resource:
    said = {"status": "current", "masterIdentifier": calls.number(name), "content": [{"attachment": attachment}]}
    return calls.record("DocumentReference", name, chart, **said | elements)


def _replacing(old: Resource) -> Resource:
    return {"relatesTo": [{"code": "replaces", "target": to(old)}]}


class _Letters:
    def __init__(self, stage: Stage) -> None:
        self._stage, self._ask, self._numbers = stage, stage.ask, count(900)
        self._is_vault = stage.script.mode == "vault"

    def _file(self, chart: str | None, born: str = _HERS, entry: str = "", **elements: object) -> Call:
        """Return the create of a Binary with a new CDA document."""
        name = f"rec{next(self._numbers)}x"
        content = _cda(f"MARK{name.upper()}", born, entry)
        stored = Version(f"Binary/{name}", chart, (content["data"],))
        return Call("POST", "Binary", json.dumps({"resourceType": "Binary", **content, **elements}), stores=(stored,))

    def _with_file(self, name: str, chart: str, file: Call, *more: Call, **elements: object) -> Call:
        letter = _letter(name, chart, {"contentType": "text/xml", "url": "urn:uuid:file"}, **elements)
        return transaction((post(letter), "urn:uuid:letter"), (file, "urn:uuid:file"), *more)

    def _submission(self, name: str, chart: str, file: Call, *more: Call, **elements: object) -> Call:
        return self._with_file(name, chart, file, post(self._list(f"set-of-{name}", chart)), *more, **elements)

    def _list(self, name: str, chart: str) -> Resource:
        code = {"coding": [{"system": _LIST_TYPES, "code": "submissionset"}]}
        entries = [{"item": {"reference": "urn:uuid:letter"}}]
        return calls.record("List", name, chart, status="current", mode="working", code=code, entry=entries)

    def _fhir_document(self, chart: str, born: str, holder: str) -> Call:
        name, numbers = f"rec{next(self._numbers)}x", [{"system": CHART_NUMBERS, "value": holder}]
        first = {"resourceType": "Composition", "title": f"MARK{name.upper()}", "subject": {"reference": "Patient/p"}}
        patient = {"resourceType": "Patient", "id": "p", "birthDate": born, "identifier": numbers}
        body = {"resourceType": "Bundle", "type": "document", "entry": [{"resource": first}, {"resource": patient}]}
        return Call("POST", "Bundle", json.dumps(body), stores=(Version(f"Binary/{name}", chart),))

    def about_somebody_else(self) -> None:
        """File a document that contradicts its patient, in each way that one can arrive."""
        right, wrong = (_letter("inline", "ann", _cda("letter", one)) for one in (_HERS, _ANOTHERS))
        both = right | {"content": right["content"] + wrong["content"]}
        beside = post(calls.result("beside", "bob"))
        for writer in (PROGRAM, DOCTOR):
            self._ask(writer, refused(post(wrong)), refused(self._with_file("x", "ann", self._file("ann", _ANOTHERS))))
        self._ask(PROGRAM, refused(transaction(beside, post(both))), refused(calls.put_by_number(wrong)), post(right))
        self._ask(PROGRAM, refused(put(wrong)), refused(calls.patch(right, "/content", both["content"])))
        self._ask(DOCTOR, refused(put(both, read=1)))
        report = calls.record("DiagnosticReport", "report", "ann", presentedForm=[_cda("report", _ANOTHERS)])
        self._ask(PROGRAM, refused(post(report)))
        for born, holder in (("1951-12-24", "ann"), ("1980-02-03", "bob")):
            self._ask(PROGRAM, refused(self._submission("x", "ann", self._fhir_document("ann", born, holder))))
        self._ask(PROGRAM, self._submission("summary", "ann", self._fhir_document("ann", "1980-02-03", "ann")))
        self._ask(PROGRAM, self._submission("of-twin", "eva", self._fhir_document("eva", "1980-02-03", "twin")))
        if not self._is_vault:  # A letter that was misfiled behind the gateway can still be withdrawn.
            calls.plant(self._stage, "ann", misfiled := _letter("misfiled", "ann", _cda("letter", _ANOTHERS)))
            self._ask(PROGRAM, put(misfiled | calls.RETRACTED))
        shared = post(_letter("shared", "bob", {"url": "urn:uuid:file"}))
        self._ask(PROGRAM, refused(self._with_file("x", "ann", self._file("ann"), shared)))
        self._ask(PROGRAM, refused(self._with_file("x", "ann", self._file("ann"), post(self._list("set", "bob")))))
        elsewhere = self._file("ann", securityContext={"reference": "Patient/bob"})
        self._ask(PROGRAM, refused(self._with_file("x", "ann", elsewhere)))
        for said in ({"size": 7}, {"hash": base64.b64encode(bytes(20)).decode()}):  # The file is not the one meant.
            letter = post(_letter("x", "ann", {"url": "urn:uuid:file", **said}))
            self._ask(PROGRAM, refused(transaction(letter, (self._file("ann"), "urn:uuid:file"))))

    def submit_again(self) -> None:
        """A repeated submission stores nothing, and one with the same number and other content is not confirmed."""
        file = self._file("ann")
        first = self._submission("sent", "ann", file)
        self._ask(PROGRAM, replace(first, times=2), repeated(first))
        self._ask(DOCTOR, repeated(first))
        self._ask(PROGRAM, refused(self._submission("sent", "ann", self._file("ann"))))
        for changed in ({"description": "corrected"}, {"meta": calls.PSY}):
            self._ask(PROGRAM, refused(self._submission("sent", "ann", file, **changed)))
        self._ask(PROGRAM, self._submission("of-bob", "bob", self._file("bob"), masterIdentifier=calls.number("sent")))
        if self._is_vault:
            return
        hidden = self._submission("sensitive", "ann", self._file("ann"), meta=calls.PSY)
        self._ask(PROGRAM, hidden, repeated(hidden, traced_in="ann"))
        self._ask(NURSE, refused(hidden, hides=("Binary/rec",), traced_in="ann"))
        self._stage.do(Fail("incomplete"))
        self._ask(PROGRAM, calls.or_refused(repeated(first, shows=())))
        self._stage.do(Fail(None))

    def replace(self) -> None:
        """A replaced letter is superseded with its labels, once, and only by a letter of the same patient."""
        old, labelled = (_letter(one, "bob", _cda(one)) for one in ("draft", "labelled"))
        calls.plant(self._stage, "bob", old, labelled | {"meta": calls.PSY})
        self._ask(DOCTOR, refused(self._submission("x", "ann", self._file("ann"), **_replacing(old))))
        astray = self._submission("astray", "ann", self._file("ann"), **_replacing(old))
        # A vault checks a source's update only in its second step. The answer must then say what is stored.
        self._ask(PROGRAM, replace(astray, outcome="refused") if self._is_vault else refused(astray))
        self._ask(NURSE, refused(self._submission("x", "bob", self._file("bob"), **_replacing(labelled))))
        for name, replaced, kept in (("final", old, ()), ("sequel", labelled, ('"PSY"',))):
            sent = self._submission(name, "bob", self._file("bob"), **_replacing(replaced))
            superseded = calls.version(replaced, "superseded", *kept)
            self._ask(PROGRAM, replace(sent, stores=(*sent.stores, superseded)), repeated(sent))
        self._ask(NURSE, search("DocumentReference", "bob", [old], [labelled], calls.note("sequel")))

    def in_other_forms(self) -> None:
        """Submissions as other senders write them, and a late retry of one that has been replaced or withdrawn."""
        first, old = self._submission("first", "eva", self._file("eva")), _letter("first", "eva", {})
        addendum = {"relatesTo": [{"code": "appends", "target": to(old)}]}
        self._ask(PROGRAM, first, self._submission("addendum", "eva", self._file("eva"), **addendum))
        second = self._submission("second", "eva", self._file("eva"), **_replacing(old))
        self._ask(PROGRAM, replace(second, stores=(*second.stores, Version("DocumentReference/first", "eva"))))
        self._ask(PROGRAM, repeated(first), calls.patch(_letter("addendum", "eva", {}), "/status", "entered-in-error"))
        self._ask(
            PROGRAM, self._submission("again", "eva", self._file("eva"), masterIdentifier=calls.number("addendum"))
        )
        abroad = "https://clinic.example/fhir/Encounter/7"
        sent = self._submission("abroad", "eva", self._file("eva"), context={"encounter": [{"reference": abroad}]})
        unlinked = replace(sent.stores[0], lacks=(f'"reference": "{abroad}"',))
        self._ask(PROGRAM, replace(sent, stores=(unlinked, *sent.stores[1:])))
        sent = self._submission("by-url", "eva", self._file("eva", entry=_DIAGNOSIS))
        self._ask(PROGRAM, replace(sent, body=sent.body.replace("urn:uuid:file", "https://clinic.example/Binary/1")))
        self._ask(PROGRAM, refused(replace(sent, body=sent.body.replace("urn:uuid:file", "urn:uuid:none", 1))))
        if self._is_vault:
            return
        sent = self._submission("by-id", "eva", self._file("eva"))
        subjects = ({"reference": "Patient/eva"}, {"identifier": {"system": CHART_NUMBERS, "value": "eva"}})
        body = sent.body.replace(*map(json.dumps, subjects))
        self._ask(PROGRAM, replace(sent, body=body), repeated(sent, body=body))
        patient = {"resourceType": "Patient", "identifier": [calls.number("zoe")], "birthDate": "1951-12-24"}
        admission = Call("POST", "Patient", json.dumps(patient)), "urn:uuid:new"
        letter = _letter("x", "eva", _cda("letter"), subject={"reference": "urn:uuid:new"})
        self._ask(PROGRAM, refused(transaction(admission, post(letter))))

    def protect(self) -> None:
        """A letter and its file are as sensitive as each other, and as their Bundle."""
        files = [self._file("eva", entry=_DIAGNOSIS), *(self._file("eva") for _ in range(3))]
        sent = [self._with_file("coded", "eva", files[0]), self._with_file("marked", "eva", files[1], meta=calls.PSY)]
        bundled = self._submission("bundled", "eva", files[2])
        sent.append(replace(bundled, body=json.dumps(json.loads(bundled.body) | {"meta": calls.PSY})))
        self._ask(PROGRAM, *sent, self._with_file("plain", "eva", files[3]))
        hidden = map(calls.note, ("coded", "marked", "bundled", "by-url"))
        self._ask(NURSE, replace(search("DocumentReference", "eva", [], [], *hidden), shows=(calls.note("plain"),)))
        self._ask(NURSE, *map(_hidden, files[:3]), _shown(files[3]))
        limited = replace(DOCTOR, scopes=(Scope("user", actions="rs"), Scope("user", "DocumentReference", "c")))
        self._ask(limited, refused(self._with_file("x", "eva", self._file("eva"))))

    def upload(self) -> None:
        """A file that is uploaded by itself is logged for its patient, and only its uploader can attach it."""
        visible, secret = calls.result("visible", "bob"), calls.result("secret", "bob", meta=calls.PSY)
        calls.plant(self._stage, "bob", visible, secret)
        bob, her = {"securityContext": {"reference": "Patient/bob"}}, patient_herself("ann")
        self._ask(NURSE, self._file("bob", **bob), self._file("bob", securityContext=to(visible)))
        self._ask(NURSE, refused(self._file("bob", securityContext=to(secret))))
        self._ask(NURSE, refused(self._file(None, securityContext={"reference": "Patient/nobody"})))
        for writer in (her, replace(DOCTOR, patient="ann")):
            self._ask(writer, refused(self._file("bob", **bob)))
            own = self._file("ann")
            self._ask(writer, replace(own, stores=(replace(own.stores[0], has=("Patient/ann",)),)))
        self._ask(replace(DOCTOR, scopes=(Scope("user", "Observation"),)), refused(self._file("bob", **bob)))
        loose, wrong, sensitive = self._file(None), self._file(None, _ANOTHERS), self._file(None, entry=_DIAGNOSIS)
        self._ask(DOCTOR, loose, wrong, sensitive, refused(post(_attaching("x", wrong))))
        for writer in (NURSE, PROGRAM, her):
            self._ask(writer, _hidden(loose), refused(post(_attaching("x", loose))))
        letter, coded = _attaching("attached", loose), _attaching("attached-too", sensitive)
        self._ask(DOCTOR, post(letter), post(coded), refused(put(_attaching("attached", wrong), read=1)))
        self._ask(NURSE, _shown(loose), _hidden(sensitive), search("DocumentReference", "ann", [letter], [coded]))
        self._ask(NURSE, refused(put(_attaching("attached", sensitive), read=1)))


def _attaching(name: str, file: Call) -> Resource:
    return _letter(name, "ann", {"contentType": "text/xml", "url": file.stores[0].name})


def _shown(file: Call) -> Call:
    (stored,) = file.stores
    target = f"Binary/~{stored.name.partition('/')[2]}~"
    return Call("GET", target, headers=(("accept", "application/fhir+json"),), shows=stored.has)


def _hidden(file: Call) -> Call:
    return refused(_shown(file), shows=(), hides=file.stores[0].has)
