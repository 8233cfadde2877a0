"""Every kind of message, sound or flawed, from staff and from a declared source, for open and for closed charts."""

import json
from collections.abc import Iterator
from dataclasses import replace
from random import Random
from typing import get_args

from tests.privacy.generators.scenes.filings import Filings
from tests.privacy.generators.scenes.messages import (
    FIRST,
    by_patient_number,
    delete,
    flawed_conditions,
    focus,
    limited_writers,
    numbered,
    of_a_duplicate,
    patch,
    post,
    preferring,
    put,
    repeats,
    unread,
)
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.queries import Message, Mishap, Search
from tests.privacy.oracle.records import NUMBERS, OURS, Link, Record

_OUTAGES = ("incomplete", "lookups", "quorum", "custodian", "disk")


def generate(random: Random, seed: int) -> Stage:
    stage = Stage(random, settings_for(random, has_source=seed % 4 != 2), ["ann", "bob", "eva", "fay", "twin"])
    merged = stage.add("Observation", "twin", "PSY")
    messages = {chart: _Messages(stage, chart) for chart in ("ann", "bob")}
    own, across = Filings(stage, "fay", "fay"), Filings(stage, *(("eva", "twin"), ("twin", "eva"))[seed // 2 % 2])
    for chart in ("ann", "fay"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.grant("bob", *random.choice([("objection",), ("block", OURS, ())]))
    stage.do(A_SECOND)
    table = {chart: [*one.all()] for chart, one in messages.items()}
    has_source = stage.start.settings.has_source
    turns = [(DOCTOR, "ann"), (NURSE, ("ann", "bob")[seed % 2]), (PROGRAM, ("bob", "ann")[seed % 2])]
    for writer, chart in (*turns, *[(PROGRAM, "ann")] * (not has_source)):
        sent = [*table[chart], *[messages[chart].misfiled()] * (writer is PROGRAM and has_source)]
        if writer is not PROGRAM:  # Another seed has the other half for the same writer and chart.
            sent = sent[(seed if writer is DOCTOR else seed // 2) % 2 :: 2]
        stage.ask(writer, *(_enveloped(stage, one) for one in sent), Search("Observation", chart))
    own.send(seed)
    stage.ask(NURSE, *messages["ann"].of_other_types())
    stage.ask((PROGRAM, DOCTOR)[seed % 2], *messages["ann"].of_other_types())
    sound = [one for one in table["ann"] if not one.flaw]
    for turn, writer in enumerate(limited_writers(), seed):
        sent = [*random.sample(sound, 2), *messages["ann"].of_each_action()]
        stage.ask(writer, *(sent[turn % 2 :: 2] if has_source or writer.subject != PROGRAM.subject else sent))
    for mishap in get_args(Mishap):
        for message in (sound[0], messages["ann"].correction()):
            stage.ask(random.choice([DOCTOR, PROGRAM]), replace(message, mishap=mishap))
        stage.ask(DOCTOR, replace(sound[0], mishap=mishap, beside=stage.new("Observation", "eva")))
    stage.ask(random.choice([DOCTOR, PROGRAM]), _admission(stage))
    across.merge("links" if seed % 2 else "desk")
    stage.ask(PROGRAM, *of_a_duplicate(merged, "eva"))
    across.send(seed)
    if seed % 2:
        stage.ask(PROGRAM, put(stage.all("Patient", "eva")[0], {"link": None}, flaw="a separation of its own"))
    for outage in (*_OUTAGES[:2], random.choice(_OUTAGES[2:])):
        stage.do(steps.Fail(outage), A_SECOND)
        for writer in (DOCTOR, PROGRAM):
            stage.ask(writer, *messages["ann"].needing_lookups())
        stage.ask((PROGRAM, DOCTOR)[seed % 2], *across.needing_lookups())
        stage.ask(NURSE, next(repeats(replace(stage.all("Condition", "ann")[0], label=None))))
    stage.do(steps.Fail(None), steps.Suspend(PROGRAM.subject), A_SECOND)
    stage.ask(PROGRAM, sound[0], messages["ann"].correction())
    stage.ask(DOCTOR, *_without_heirs(stage))
    return stage


def _without_heirs(stage: Stage) -> Iterator[Message]:
    """Yield updates of sensitive records that no longer name a record which inherits their label."""
    for kind, element, heir_kind in (
        ("DiagnosticReport", "result", "Observation"),
        ("Observation", "basedOn", "ServiceRequest"),
    ):
        heir = stage.add(heir_kind, "ann")
        old = stage.add(kind, "ann", "PSY", Link(element, heir.name))
        yield put(old, sent=replace(old, links=()), keeps=(heir.name,))


def _enveloped(stage: Stage, message: Message) -> Message:
    if message.method != "PATCH" and message.times == message.entries == 1 and stage.random.random() < 0.3:
        beside = replace(stage.all("Observation", "ann")[1], id="rec999x", chart="eva")
        return replace(message, beside=beside, is_last=stage.random.random() < 0.5)
    return preferring(message, stage.random.choice(["representation", None]))


def _admission(stage: Stage) -> Message:
    body = {"resourceType": "Patient", "id": "zoe", "meta": {}, "identifier": [{"system": NUMBERS, "value": "zoe"}]}
    result = replace(stage.new("Observation", "eva"), chart="zoe")
    return Message("PUT", "Patient/zoe", Record("Patient", "zoe", "zoe"), "c", json.dumps(body), beside=result)


class _Messages:
    """The messages about one chart, to which this adds the records."""

    def __init__(self, stage: Stage, chart: str) -> None:
        add, self._patient = stage.add, stage.all("Patient", chart)[0]
        self._reason = add("Condition", chart, "PSY", labelled_by="code")
        self._stay = add("Encounter", chart, None, Link("reasonReference", self._reason.name), is_stay=True)
        self._plain = add("Observation", chart, None, Link("encounter", self._stay.name), category="vital-signs")
        self._free, self._labelled = add("Observation", chart, category="laboratory"), add("Observation", chart, "PSY")
        self._coded = add("Observation", chart, "HIV", labelled_by="code")
        self._heir = add("Observation", chart, None, Link("focus", self._reason.name))
        self._file = add("Binary", chart)
        add("DocumentReference", chart, "PSY", Link("file", self._file.name))
        self._filed = add("DocumentReference", chart, None, Link("file", add("Binary", chart).name))
        self._place, self._secret = (add("Location", chart, one, chart=None) for one in (None, "PSY"))
        self._drug = add("Medication", chart, "HIV", chart=None, labelled_by="product")
        self._new = replace(stage.new("Observation", chart), category="vital-signs")
        self._letter = stage.new("DocumentReference", chart)

    def all(self) -> Iterator[Message]:
        yield from self._creates()
        yield from self._updates()
        yield from self._flawed()
        yield from flawed_conditions(self._plain, self._new)
        for old in (self._plain, self._labelled, self._patient):
            yield from repeats(old)
        by_range = f"date=ge2020&{numbered(self._labelled)}"
        yield replace(next(repeats(self._labelled)), headers=(("if-none-exist", by_range),))
        yield delete(self._free)
        yield from (
            delete(one, "a deletion that exposes others")
            for one in (self._labelled, self._heir, self._stay, self._filed)
        )

    def correction(self) -> Message:
        return put(self._plain)

    def of_each_action(self) -> Iterator[Message]:
        """Yield writes that a scope for laboratory results does not cover, before or after the change."""
        yield from (self._post(), patch(self._plain), delete(self._plain), *repeats(self._plain))
        yield put(self._plain, sent=replace(self._plain, category="laboratory"))
        yield put(self._free, sent=replace(self._free, category="vital-signs"))
        yield put(self._place)
        yield replace(self._post(), method="PUT", target=f"Observation?{numbered(self._new)}")

    def of_other_types(self) -> Iterator[Message]:
        """Yield writes of records that belong to a chart only by what they refer to, or to none."""
        hidden, other = self._labelled, {"reference": "Patient/eva"}
        trail = Record("Provenance", self._new.id, self._new.chart)
        yield from (post(replace(trail, links=(Link("target", one.name),))) for one in (hidden, self._free))
        yield post(trail, edits=json.dumps({"target": [{"reference": self._free.name}, other]}), flaw="two patients")
        about = {"extension": [{"url": "urn:example:related", "valueReference": {"reference": hidden.name}}]}
        yield put(self._place, about, flaw="a place that refers to a chart")

    def needing_lookups(self) -> Iterator[Message]:
        yield from repeats(self._plain)
        yield put(self._heir, sent=replace(self._heir, links=()), keeps=('"PSY"',))
        yield delete(self._heir, "a deletion that exposes others")

    def _post(self, *links: Link, **more: object) -> Message:
        new = replace(self._new, links=links)
        return Message("POST", new.type, new, "c", **{"touches": tuple(new.targets())} | more)

    def _creates(self) -> Iterator[Message]:
        hidden, condition = self._labelled, numbered(self._new)
        yield self._post()
        yield by_patient_number(self._post())
        yield self._post(edits=json.dumps({"id": hidden.id}))
        yield from (self._post(Link("focus", hidden.name, by)) for by in ("id", "number", "url", "version"))
        yield self._post(Link("extension", hidden.name))
        yield self._post(headers=(("if-none-exist", condition),), entries=2, touches=(self._free.name,))
        yield self._post(edits=focus(f"Observation?{numbered(hidden)}"), touches=(hidden.name,), keeps=(hidden.name,))
        yield self._post(headers=(("if-none-exist", condition),), times=2, touches=(self._free.name,))
        yield replace(self._post(touches=(self._free.name,)), method="PUT", target=f"Observation?{condition}")
        letter = replace(self._letter, links=(Link("file", self._file.name),))
        yield Message("POST", letter.type, letter, "c", touches=(self._file.name,), reads=True)

    def _updates(self) -> Iterator[Message]:
        plain, labelled, label = self._plain, self._labelled, ('"PSY"',)
        yield from (put(labelled, keeps=label, headers=one) for one in ((), FIRST))
        yield put(labelled, {"meta": {"versionId": "7"}}, keeps=label, headers=FIRST)
        yield replace(put(labelled, keeps=label), target=f"Observation?{numbered(labelled)}")
        yield put(labelled, {"meta": {"versionId": "1"}}, source_keeps=label)
        uncoded = put(self._coded, sent=replace(self._coded, label=None), keeps=('"HIV"',))
        for update in (uncoded, put(self._heir, sent=replace(self._heir, links=()), keeps=label)):
            yield from (update, *unread(update))
        yield put(plain, sent=replace(plain, links=()), source_keeps=(self._stay.name,))
        yield put(plain, sent=replace(plain, links=(*plain.links, Link("focus", labelled.name))))
        yield put(self._stay, {"text": None}, replace(self._stay, links=()), keeps=(self._reason.name,))
        yield patch(labelled, keeps=label)
        yield patch(labelled, {"op": "remove", "path": "/meta/security"}, source_keeps=label)
        yield patch(labelled, {"op": "test", "path": "/status", "value": "final"}, reads=True)

    def _flawed(self) -> Iterator[Message]:
        plain, other, stale = self._plain, {"reference": "Patient/eva"}, (("if-match", 'W/"0"'),)
        yield put(plain, {"subject": other}, flaw="another patient")
        yield patch(plain, {"op": "replace", "path": "/subject", "value": other}, flaw="another patient")
        yield from (one(plain, headers=stale, flaw="an old version") for one in (put, patch))
        yield put(plain, {"meta": {"versionId": "0"}}, flaw="an old version")
        yield put(plain, {"id": self._labelled.id}, flaw="another id")
        yield put(plain, {"meta": {"tag": [{"code": "SUBSETTED"}]}}, flaw="only a part of the record")
        yield put(self._patient, {"link": [{"type": "replaces", "other": other}]}, flaw="a merge of its own")
        yield self._post(edits='{"subject": {"reference": "Patient/nobody"}}', flaw="an unknown patient")
        for target in ("urn:uuid:none", "Observation/none", f"Observation?identifier={NUMBERS}|none"):
            yield self._post(edits=focus(target), flaw="a reference to nothing")
        yield put(plain, entries=2, flaw="two changes to one record")
        elsewhere = f"{numbered(self._new)}&patient=eva"
        yield self._post(headers=(("if-none-exist", elsewhere),), flaw="a condition for another chart")
        yield put(self._secret, {"meta": {"versionId": "1"}}, flaw="a labelled place")
        yield put(self._drug, {"code": {"text": "aspirin"}}, flaw="a medicine that loses its label")
        inner = {"contained": [{"resourceType": "Observation", "id": "inner", "subject": other}]}
        yield self._post(edits=json.dumps(inner), flaw="two patients")
        yield self._post(headers=(("if-none-exist", f"identifier={NUMBERS}|other"),), flaw="an unmet condition")
        yield replace(put(plain, {"id": None}, flaw="several matches"), target="Observation?status=final")

    def misfiled(self) -> Message:
        """Only for a source are other charts searched for the number."""
        plain = self._plain
        moved = put(plain, {"id": None}, replace(plain, chart="eva", links=()), flaw="a number from another chart")
        return replace(moved, target=f"Observation?{numbered(plain)}")
