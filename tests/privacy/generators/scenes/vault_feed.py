"""The messages that a vault takes, sound or flawed, from staff and from a source, for an open and a closed chart."""

import json
from collections.abc import Iterator
from dataclasses import replace
from random import Random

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
    preferring,
    put,
    repeats,
    unread,
)
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.queries import Message
from tests.privacy.oracle.records import NUMBERS, OURS, Link, Record


def generate(random: Random, seed: int) -> Stage:
    settings = settings_for(random, mode="vault", has_source=seed != 3, is_newest_protocol=seed % 3 != 2)
    stage = Stage(random, settings, ["ann", "bob", "eva", "fay", "twin"])
    merged = stage.add("Observation", "twin", "PSY")
    ann, bob = _Messages(stage, "ann"), _Messages(stage, "bob")
    own = Filings(stage, "fay", "fay") if seed % 4 < 2 else None  # Two seeds send the whole table.
    across = Filings(stage, *(("eva", "twin"), ("twin", "eva"))[seed // 2 % 2])
    for chart in ("ann", "fay"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.grant("bob", *random.choice([("objection",), ("block", OURS, ())]))
    stage.do(A_SECOND)
    for turn, writer in enumerate(limited_writers(), seed):  # The next seed has the other half of each table.
        sent = [*ann.of_each_action()]
        stage.ask(writer, *(sent[turn % 2 :: 2] if settings.has_source or writer.subject != PROGRAM.subject else sent))
    stage.ask(NURSE, *[*ann.about_hidden(), *bob.of_each_action()][seed % 2 :: 2])
    stage.ask(DOCTOR, *[*ann.flawed(), *ann.needing_a_source(), *ann.about_hidden(), *ann.ordinary()][seed % 2 :: 2])
    fed = (bob, ann)[seed % 2]
    prefer = (None, "representation")[seed // 2 % 2]
    stage.ask(PROGRAM, *fed.flawed(), *(preferring(one, prefer) for one in fed.about_hidden()), *fed.ordinary())
    if own:
        own.send(seed)
    across.merge()
    stage.ask(PROGRAM, *of_a_duplicate(merged, "eva"))
    across.send(seed)
    stage.do(steps.Fail("disk"), A_SECOND)
    stage.ask(PROGRAM, ann.post(), ann.correction())
    stage.do(steps.Fail(None), steps.Suspend(PROGRAM.subject), A_SECOND)
    stage.ask(PROGRAM, *[*ann.of_each_action()][seed % 2 :: 2])
    return stage


def _put(old: Record, *said: object, **more: object) -> Message:
    return put(old, *said, **{"headers": FIRST} | more)


def _patch(old: Record, *operations: dict, **more: object) -> Message:
    return replace(patch(old, *operations, **more), target=f"{old.name}?patient={old.chart}")


class _Messages:
    """The messages about one chart, to which this adds the records."""

    def __init__(self, stage: Stage, chart: str) -> None:
        self._stage, self._chart, add = stage, chart, stage.add
        self._visit = add("Encounter", chart, is_stay=False)
        self._plain = add("Observation", chart, None, Link("encounter", self._visit.name), category="vital-signs")
        self._free, self._labelled = add("Observation", chart, category="laboratory"), add("Observation", chart, "PSY")
        self._coded = add("Observation", chart, "HIV", labelled_by="code")
        self._reason = add("Condition", chart, "PSY", labelled_by="code")
        self._heir = add("Observation", chart, None, Link("focus", self._reason.name))

    def post(self, *links: Link, **more: object) -> Message:
        new = replace(self._stage.new("Observation", self._chart, None, *links), category="vital-signs")
        return Message("POST", new.type, new, "c", touches=tuple(new.targets()), **more)

    def correction(self) -> Message:
        return _put(self._plain)

    def of_each_action(self) -> Iterator[Message]:
        """Yield writes that a scope for laboratory results does not cover, before or after the change."""
        yield from (self.post(), _patch(self._plain), *repeats(self._plain))
        yield _put(self._plain, sent=replace(self._plain, category="laboratory"))
        yield _put(self._free, sent=replace(self._free, category="vital-signs"))

    def ordinary(self) -> Iterator[Message]:
        plain, posted, by_put = self._plain, self.post(times=2), self.post()
        yield from repeats(plain)
        yield by_patient_number(self.post())
        yield self.post(times=2)
        twice = self.post(entries=2)
        yield replace(twice, headers=(("if-none-exist", numbered(twice.record)),))
        yield _put(plain, sent=replace(plain, links=()), source_keeps=(self._visit.name,))
        yield self.post(edits=json.dumps({"id": self._labelled.id}), beside=self._stage.new("Observation", "eva"))
        yield replace(posted, headers=(("if-none-exist", numbered(posted.record)),))
        yield replace(by_put, method="PUT", target=f"Observation?{numbered(by_put.record)}")

    def about_hidden(self) -> Iterator[Message]:
        plain, labelled, label = self._plain, self._labelled, ('"PSY"',)
        yield from repeats(labelled)
        yield replace(next(repeats(labelled)), beside=self._stage.new("Observation", "eva"))
        yield self.post(Link("focus", self._reason.name), beside=self._stage.new("Observation", "eva"))
        yield _put(plain, sent=replace(plain, links=(*plain.links, Link("focus", self._reason.name))))
        yield _put(labelled, {"meta": {"versionId": "7"}}, keeps=label)
        yield replace(put(labelled, keeps=label), target=f"Observation?{numbered(labelled)}")
        yield put(labelled, {"meta": {"versionId": "1"}}, source_keeps=label)
        yield _put(self._coded, sent=replace(self._coded, label=None), source_keeps=('"HIV"',))
        yield _put(self._heir, sent=replace(self._heir, links=()), source_keeps=label)
        for old, kept in ((self._coded, ('"HIV"',)), (self._heir, label)):
            yield next(unread(put(old, sent=replace(old, label=None, links=()), keeps=kept)))
        yield _patch(labelled, {"op": "remove", "path": "/meta/security"}, source_keeps=label)
        yield _patch(labelled, {"op": "test", "path": "/status", "value": "final"}, reads=True, keeps=label)

    def needing_a_source(self) -> Iterator[Message]:
        yield put(self._plain, flaw="no version")
        yield self.post(edits=focus("Observation/none"), flaw="a reference to nothing")

    def flawed(self) -> Iterator[Message]:
        plain, other, stale = self._plain, {"reference": "Patient/eva"}, (("if-match", 'W/"0"'),)
        yield _put(plain, {"subject": other}, flaw="another patient")
        yield _patch(plain, {"op": "replace", "path": "/subject", "value": other}, flaw="another patient")
        yield from (one(plain, headers=stale, flaw="an old version") for one in (put, _patch))
        yield put(plain, {"meta": {"versionId": "0"}}, flaw="an old version")
        yield replace(put(plain, headers=stale, flaw="an old version"), target=f"Observation?{numbered(plain)}")
        yield put(plain, {"id": self._free.id}, flaw="another id")
        yield _patch(plain, {"op": "replace", "path": "/id", "value": self._free.id}, flaw="another id")
        yield _put(plain, {"meta": {"tag": [{"code": "SUBSETTED"}]}}, flaw="only a part of the record")
        yield from flawed_conditions(plain, self.post().record)
        yield delete(plain, "a deletion that is no erasure")
        beside = self._stage.new("Observation", "eva")
        yield self.post(edits='{"subject": {"reference": "Patient/nobody"}}', flaw="an unknown patient", beside=beside)
        inner = {"contained": [{"resourceType": "Observation", "id": "inner", "subject": other}]}
        yield self.post(edits=json.dumps(inner), flaw="two patients")
        yield self.post(headers=(("if-none-exist", f"identifier={NUMBERS}|other"),), flaw="an unmet condition")
        new = self.post(flaw="a condition for another chart")
        yield replace(new, headers=(("if-none-exist", f"{numbered(new.record)}&patient=eva"),))
        both = f"Observation?{numbered(plain)},{NUMBERS}|{self._free.number}"
        yield replace(put(plain, {"id": None}, flaw="several matches"), target=both)
