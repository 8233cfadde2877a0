"""Messages for both feeds whose outcome depends on other records, also on those of a merged chart."""

import json
from collections.abc import Iterator
from dataclasses import replace
from itertools import cycle

from tests.privacy.generators.scenes.messages import (
    by_number,
    delete,
    numbered,
    patch,
    post,
    put,
    refiled,
    renumbered,
    repeats,
    unread,
)
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.queries import Message
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import CHART_NUMBERS, NUMBERS, Link, Record
from tests.privacy.oracle.steps import Join

_PSY, _ETH = '"PSY"', '"ETH"'
_NORMAL = [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}]


class Filings:
    """The messages about a chart, to which this adds the records.

    What they inherit from is in the `other` chart. That is the same one, or one that must be merged with it first.
    """

    def __init__(self, stage: Stage, chart: str, other: str) -> None:
        self._stage, self._chart, self._other, add = stage, chart, other, stage.add
        self._is_vault = stage.script.mode == "vault"
        self._reason = add("Condition", other, "PSY", labelled_by="code")
        self._hidden, self._plain = add("Observation", other, "PSY"), add("Observation", chart)
        self._secret, self._visit = (add("Encounter", other, one, is_stay=False) for one in ("ETH", None))
        self._foreign = add("Encounter", "ann", is_stay=False)
        self._heir = add("Observation", chart, None, Link("focus", self._reason.name))
        self._of_visit = add("Observation", chart, None, Link("encounter", self._secret.name))
        self._changes = [*self._inheriting(), *(self._own() if chart == other else ())]

    def merge(self, how: str = "desk") -> None:
        """Merge the twin into Eva. The nurse may see all but the sensitive records of the `other` chart."""
        stage = self._stage
        for chart, reader in ((self._chart, NURSE), (self._chart, DOCTOR), (self._other, DOCTOR)):
            stage.open_all(chart, reader=reader.subject)
        stage.do(Join(Merge(next(stage.numbers), "eva", "twin", how), relabels=self._is_vault), A_SECOND)

    def send(self, seed: int) -> None:
        """Have each writer send half of the messages. The next seed has the other half."""
        turns = [*enumerate((PROGRAM, DOCTOR), seed)]
        for turn, writer in turns:
            self._stage.ask(writer, *[*self._updates(writer, seed // 2)][turn % 2 :: 2])
        self._stage.ask(NURSE, *self._near_hidden())
        if not self._is_vault:
            self._stage.ask(DOCTOR, delete((self._heir, self._of_visit)[seed % 2], "a deletion that exposes others"))
        for turn, writer in turns:  # These come last, because a vault keeps a visit that is filed again.
            self._stage.ask(writer, *[*self._creates()][turn % 2 :: 2])

    def needing_lookups(self) -> Iterator[Message]:
        """Yield writes that would lose a label, or copy a hidden record, if a failed lookup counted as empty."""
        yield refiled(self._new("Encounter"), self._secret, keeps=(_ETH,))
        yield by_number(self._changes[1])
        yield next(repeats(replace(self._hidden, chart=self._chart)))

    def _new(self, kind: str = "Observation", label: str | None = None, *links: Link) -> Record:
        return replace(self._stage.new(kind, self._chart, label, *links), is_stay=False)

    def _add(self, kind: str, label: str | None = None, *links: Link, **more: object) -> Record:
        return self._stage.add(kind, self._chart, label, *links, **more)

    def _inheriting(self) -> Iterator[Message]:
        """Yield updates that cut the way by which a label reaches a record, or passes on from it."""
        yield put(self._heir, sent=replace(self._heir, links=()), keeps=(_PSY,))
        moved = replace(self._of_visit, links=(Link("encounter", self._visit.name),))
        yield put(self._of_visit, sent=moved, keeps=(_ETH,))
        old = self._add("Observation", None, Link("focus", self._reason.name, "number"))
        yield put(old, sent=replace(old, links=()), keeps=(_PSY,))
        old = self._add("Encounter", None, Link("reasonReference", self._reason.name), is_stay=False)
        yield put(old, sent=replace(old, links=()), keeps=(self._reason.name,), lacks=("security",))

    def _own(self) -> Iterator[Message]:
        for kind, element, heir in (
            ("DiagnosticReport", "result", self._add("Observation")),
            ("Observation", "hasMember", self._add("Observation")),
            ("Observation", "specimen", self._add("Specimen")),
            ("Observation", "basedOn", self._add("ServiceRequest")),
            ("Condition", "encounter", self._add("Encounter", is_stay=False)),
        ):
            old = self._add(kind, "PSY", Link(element, heir.name))
            yield put(old, sent=replace(old, links=()), keeps=(_PSY, heir.name))
        for kind, way in (("Observation", "contained"), ("Observation", "text"), ("MedicationRequest", "product")):
            old = self._add(kind, "HIV", labelled_by=way)
            yield put(old, sent=replace(old, label=None), keeps=('"HIV"',))
        yield put(self._secret, keeps=(_ETH,))
        for kind, element in (("DocumentReference", "encounter"), ("Encounter", "partOf")):
            old = self._add(kind, None, Link(element, self._visit.name))
            yield put(old, sent=replace(old, links=()), source_keeps=(self._visit.name,), lacks=("security",))

    def _updates(self, writer: Caller, first_form: int) -> Iterator[Message]:
        """In a vault, only a source can name a record by its id without having read it."""
        needs_number = self._is_vault and not (writer is PROGRAM and self._stage.start.settings.has_source)
        for place, update in enumerate(self._changes, first_form):
            yield by_number(update) if needs_number else [update, *unread(update)][place // 2 % 4]
        if not needs_number:
            yield from map(renumbered, (self._hidden, self._heir, self._of_visit, self._secret))
        for update in self._misfiled(put(self._plain)):
            yield by_number(update)
        number = {"op": "add", "path": "/subject/identifier", "value": {"system": CHART_NUMBERS, "value": "bob"}}
        changed = patch(self._plain, number, flaw="another patient's number")
        yield replace(changed, target=f"{changed.target}?patient={self._chart}" if self._is_vault else changed.target)

    def _creates(self) -> Iterator[Message]:
        for visit, said in ((self._secret, {"keeps": (_ETH,)}), (self._visit, {"lacks": ("security",)})):
            yield refiled(self._new("Encounter"), visit, **said)
            yield refiled(self._new("Encounter"), visit, **said, beside=self._stage.new("Observation", "bob"))
        yield from self._misfiled(post(self._new()))
        yield from self._misfiled(post(self._new(), beside=self._stage.new("Observation", "bob"), is_last=True))
        yield post(self._new("Observation", None, Link("encounter", self._visit.name)))
        yield post(self._new(), edits=self._subject(self._other))
        if self._chart == self._other:
            yield from self._with_labels()

    def _with_labels(self) -> Iterator[Message]:
        """Yield records whose label is on their Bundle, or is one that nobody understands."""
        label = [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}]
        unknown = [{"system": "urn:example:local", "code": "X9"}]
        for kind in ("transaction", "batch"):
            bundle = json.dumps({"type": kind, "meta": {"security": label}})
            yield post(self._new(), bundle=bundle, keeps=(_PSY,), beside=self._new(), is_last=True)
        for own in (_NORMAL, [label[0] | {"code": "ETH"}]):  # A label of its own does not replace the Bundle's.
            edits, kept = json.dumps({"meta": {"security": own}}), (_PSY, f'"{own[0]["code"]}"')
            yield post(self._new(), edits=edits, bundle=bundle, keeps=kept, beside=self._new(), is_last=True)
        for more in ({}, {"beside": self._new(), "is_last": True}):
            edits = json.dumps({"meta": {"security": unknown}})
            yield post(self._new(), edits=edits, keeps=('"X9"',), warns=True, **more)
        for update in () if self._is_vault else (put(self._plain), by_number(put(self._plain))):
            yield replace(update, bundle=bundle, keeps=(_PSY,), beside=self._new(), is_last=True)

    def _misfiled(self, message: Message) -> Iterator[Message]:
        yield replace(message, edits=self._subject("bob"), flaw="another patient's number")
        if not self._is_vault:  # A vault knows a visit to be another's only by a globally unique id.
            by = "number" if message.beside else "id"
            record = replace(message.record, links=(Link("encounter", self._foreign.name, by),))
            yield replace(message, record=record, flaw="another patient's visit")

    def _subject(self, holder: str) -> str:
        number = {"system": CHART_NUMBERS, "value": holder}
        return json.dumps({"meta": {}, "subject": {"reference": f"Patient/{self._chart}", "identifier": number}})

    def _near_hidden(self) -> Iterator[Message]:
        """Yield writes that would copy, change or reveal a record that the nurse may not see."""
        hidden, beside = self._hidden, cycle([None, self._stage.new("Observation", "bob")])
        yield from repeats(replace(hidden, chart=self._chart, label=None))
        for by in ("id", "number"):
            yield post(
                self._new("Observation", None, Link("focus", hidden.name, by)), beside=next(beside), is_last=True
            )
        both = f"Observation?{numbered(self._plain)},{NUMBERS}|{hidden.number}"
        yield replace(put(self._plain, {"id": None}, flaw="a hidden twin"), target=both)
        yield replace(patch(hidden), target=f"Observation?{numbered(hidden)}&patient={self._chart}")
        if self._is_vault:
            return
        yield delete(self._plain)
        if self._chart == self._other:
            unreadable = self._new("Observation", "PSY")
            condition = (("if-none-exist", numbered(unreadable)),)
            yield replace(post(unreadable, headers=condition), touches=(hidden.name,))
