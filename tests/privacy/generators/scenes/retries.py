"""Writes that are sent again.

On a FHIR server they come after replies that confirm nothing, or twice in one transaction. In a vault they come after
the records were corrected, retracted, erased, damaged or lost, through the gateway or as an ingest.
"""

import json
from collections.abc import Iterator
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes import calls
from tests.privacy.generators.scenes.calls import (
    PSY,
    RETRACTED,
    ingest,
    operate,
    or_refused,
    post,
    post_unless_stored,
    put,
    put_by_number,
    refused,
    repeated,
    result,
    search,
    to,
    transaction,
    version,
)
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.calls import Call, Garbled
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.readers import patient_herself
from tests.privacy.oracle.records import NUMBERS
from tests.privacy.oracle.steps import Join

_AMENDED = {"status": "amended"}


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    charts = ["ann", "bob", "eva", "fay", "gil", "twin"]
    stage = Stage(random, settings_for(random, mode=mode, has_source=True), charts)
    for chart in ("ann", "eva"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.do(A_SECOND)
    _within_bundles(stage)
    _in_another_chart(stage)
    if mode == "overlay":
        stage.ask(PROGRAM, *_unconfirmed(stage))
    else:
        _after_changes(stage)
        _ingest_again(stage)
        _ingest_namesakes(stage)
        _after_losses(stage)
    return stage


def _within_bundles(stage: Stage) -> None:
    """Entries that find their record, or repeat another entry, keep their references and their places in the answer."""
    visit, hidden = calls.record("Encounter", "visit", "ann", meta=PSY), calls.record("Encounter", "e", "ann", meta=PSY)
    calls.plant(stage, "ann", hidden)
    found, heirs = (post_unless_stored(visit), "urn:uuid:a"), []
    for name, entries, target in (
        ("first", [found, (replace(found[0], stores=()), "urn:uuid:b")], "urn:uuid:b"),
        ("second", [(replace(found[0], stores=()), "urn:uuid:a")], "urn:uuid:a"),
    ):
        heirs.append(result(name, "ann", encounter={"reference": target}))
        sent = transaction(*entries, post_unless_stored(heirs[-1]))
        shows = (*["Encounter/visit"] * len(entries), f"Observation/{name}")
        stage.ask(PROGRAM, replace(sent, shows=shows), repeated(sent, shows=shows, traced_in="ann"))
    # A new entry that has a stored record's id stands for itself.
    namesake = calls.record("Encounter", "namesake", "ann", id="e")
    plain = result("plain", "ann", encounter=to(hidden))
    stage.ask(PROGRAM, transaction(post(namesake), post(plain, lacks=('"Encounter/e"',))))
    alike = [result(f"of-{one}", one) for one in ("ann", "bob")]
    for one in alike:
        one["identifier"].append(calls.number("order"))
    by_order = (("if-none-exist", f"identifier={NUMBERS}|order"),)
    stage.ask(DOCTOR, or_refused(transaction(*(replace(post(one), headers=by_order) for one in alike))))
    read = Call("GET", "Patient/ann")
    mixed = transaction(read, post(result("third", "ann")), post(result("fourth", "bob")))
    stage.ask(DOCTOR, replace(mixed, shows=("birthDate", "Observation/third", "Observation/fourth")))
    stale = replace(put(plain | _AMENDED), headers=(("if-match", 'W/"0"'),), stores=())
    batch = transaction(
        stale, replace(post_unless_stored(plain), stores=()), post(result("fifth", "bob")), type="batch"
    )
    stage.ask(PROGRAM, replace(batch, shows=('"412', '"200', '"201')))
    stage.ask(PROGRAM, refused(transaction(calls.patch(plain, "/language", "de"), type="batch", meta=PSY)))
    tagged = result("tagged", "ann")
    stage.ask(PROGRAM, transaction(post(tagged, '"PSY"'), meta={"tag": PSY["security"]}))
    stage.ask(NURSE, search("Observation", "ann", [plain], [*heirs, tagged]))
    with_id = replace(put_by_number(own := result("own-id", "bob")), body=json.dumps(own | {"id": "lab-17"}))
    stage.ask(PROGRAM, with_id, repeated(with_id, shows=()))


def _in_another_chart(stage: Stage) -> None:
    """A result moves to another patient only after it was retracted, and a merge makes two charts one."""
    wrong, right = result("swapped", "bob"), result("swapped", "fay")
    stage.ask(PROGRAM, put_by_number(wrong), refused(put_by_number(right), traced_in="bob"))
    stage.ask(PROGRAM, refused(transaction(post_unless_stored(right)), traced_in="bob"), put(wrong | RETRACTED))
    refiled = result("refiled", "fay", identifier=[calls.number("refiled"), calls.number("swapped")])
    stage.ask(PROGRAM, replace(put_by_number(refiled), target=put_by_number(right).target))
    twins = [result(f"of-{one}", one) for one in ("gil", "twin")]
    for one in twins:
        one["identifier"].append(calls.number("both"))
        calls.plant(stage, version(one).chart, one)
    stage.do(Join(Merge(next(stage.numbers), "gil", "twin")), A_SECOND)
    ambiguous = replace(post(twins[0] | _AMENDED), method="PUT", target=f"Observation?identifier={NUMBERS}|both")
    stage.ask(PROGRAM, refused(ambiguous, traced_in="twin"))
    stage.ask(NURSE, refused(ambiguous))


def _unconfirmed(stage: Stage) -> Iterator[Call]:
    """Yield writes whose reply does not say that all is stored. None may be confirmed, or be said to have failed."""

    def response(*entries: dict[str, object]) -> str:
        return json.dumps({"resourceType": "Bundle", "entry": [{"response": one} for one in entries]})

    fatal = {"resourceType": "OperationOutcome", "issue": [{"severity": "fatal"}]}
    calls.plant(stage, "eva", old := result("old", "eva"))
    for at, status in enumerate((401, 408, 502, 503, 504, None, None)):
        sent = post(result(f"lost-{at}", "eva"))
        yield replace((sent, transaction(sent))[at % 2], outcome="in doubt", reply=Garbled(status, stores=True))
    new, other = post(result("new", "eva")), json.dumps({"resourceType": "Observation", "id": "other"})
    for sent, reply in (
        (new, Garbled(200)),
        (new, Garbled(302, location="https://login.example/")),
        (new, Garbled(201, location="Task/1")),
        (new, Garbled(201, json.dumps(fatal), "Observation/new")),
        (put(old), Garbled(200, location="Observation/other/_history/2")),
        (put(old), Garbled(200, other)),
        (put(old), Garbled(200, "<html>Sign in</html>")),
        (put(old), Garbled(409)),
        (transaction(new), Garbled(202, response({"status": "201", "location": "Observation/new"}))),
        (transaction(new), Garbled(200, response({"location": "Observation/new"}))),
        (transaction(new), Garbled(200, response({"status": "202", "location": "Observation/new"}))),
        (transaction(new), Garbled(200, response({"status": "201", "outcome": fatal}))),
        (transaction(new, put(old)), Garbled(200, response({"status": "201", "location": "Observation/new"}))),
    ):
        yield refused(sent, reply=reply)
    pair = transaction(*(post(result(f"pair-{at}", "eva")) for at in range(2)))
    timeouts = Garbled(200, response({"status": "504"}, {"status": "408"}), stores=True)
    yield replace(pair, outcome="in doubt", reply=timeouts)


def _after_changes(stage: Stage) -> None:
    """A late retry must neither undo a correction or an erasure, nor be confirmed while its record is not there."""
    names = "same", "amended", "retracted", "erased", "relabelled"
    same, amended, retracted, erased, heir = sent = [result(one, "bob") for one in names]
    stage.ask(PROGRAM, *map(post, sent), put(amended | _AMENDED), put(retracted | RETRACTED))
    stage.ask(PROGRAM, post(calls.record("DiagnosticReport", "report", "bob", meta=PSY, result=[to(heir)])))
    operate(stage, "ERASE: erased")
    again = replace(post(retracted), stores=(version(retracted, name="Observation/retracted-again"),))
    stage.ask(PROGRAM, repeated(post(same)), repeated(post(heir)), refused(post(amended)), refused(post(erased)))
    stage.ask(PROGRAM, again, repeated(again), put(amended), repeated(post(amended)))
    hers = replace(post(same), stores=(version(same, "PATRPT", name="Observation/same-again"),))
    stage.ask(patient_herself("bob"), hers)
    for change in ("retracted", "amended", "erased"):
        one, other = (result(f"{change}-{at}", chart) for at, chart in enumerate(("bob", "fay")))
        stage.ask(PROGRAM, pair := transaction(post(one), post(other)))
        if change == "erased":
            operate(stage, "ERASE: erased-1")
        else:
            stage.ask(PROGRAM, put(one | RETRACTED), *[put(other | _AMENDED)] * (change == "amended"))
        stage.ask(PROGRAM, refused(pair))
    stage.ask(NURSE, search("Observation", "bob", [same], [heir, erased]))


def _ingest_again(stage: Stage) -> None:
    """An export that arrives again stores only what is newer, and lifts no label that a record has inherited."""

    def dated(resource: calls.Resource, day: int, **elements: object) -> calls.Resource:
        return resource | {"meta": resource["meta"] | {"lastUpdated": f"2024-06-0{day}T10:00:00Z"}} | elements

    reason = calls.record("Condition", "reason", "eva", meta=PSY)
    heir, lowered = result("heir", "eva", focus=[to(reason)]), result("lowered", "eva", meta=PSY)
    fixed, later, gone, bundled = (result(one, "eva") for one in ("fixed", "later", "gone", "bundled"))
    counted, visit = result("counted", "eva", meta={"versionId": "3"}), calls.record("Encounter", "in-bundle", "eva")
    first = ingest("eva", reason, heir, lowered, dated(fixed, 2), later, counted)
    operate(stage, first, repeated(first, shows=()), ingest("eva", bundled, visit, meta=PSY), ingest("eva", gone))
    older = ingest("eva", dated(fixed, 1, status="preliminary"), counted | {"meta": {"versionId": "2"}}, reason)
    operate(stage, repeated(older, shows=()), ingest("eva", dated(fixed, 3, **_AMENDED)), refused(first))
    operate(stage, refused(ingest("eva", dated(fixed, 4), dated(fixed, 5, **_AMENDED))))
    operate(stage, "ERASE: gone", refused(ingest("eva", gone)), ingest("eva", later, meta=PSY))
    corrected = (one | {"language": "de"} for one in (calls.without(heir, "focus"), bundled, visit))
    operate(stage, ingest("eva", *corrected, lowered | {"meta": {}}))
    stage.ask(NURSE, search("Observation", "eva", [fixed, lowered], [heir, bundled, later, gone], "preliminary"))
    stage.ask(NURSE, search("Encounter", "eva", [], [visit]))
    stage.ask(DOCTOR, put_by_number(bundled | _AMENDED))
    stage.ask(NURSE, search("Observation", "eva", [], [bundled]))


def _ingest_namesakes(stage: Stage) -> None:
    """A result replaces no other that has only the same id on another server, or the same order's number."""

    def export(base: str, *resources: calls.Resource) -> Call:
        urls = ({"fullUrl": f"{base}/Observation/{one['id']}"} if "id" in one else {} for one in resources)
        entries = [url | {"resource": one} for url, one in zip(urls, resources, strict=True)]
        return ingest("ann", *resources, entry=entries)

    ours, theirs = (result(one, "ann", id="7") for one in ("from-lab", "from-clinic"))
    operate(stage, export("https://lab.example/fhir", ours), export("https://clinic.example/fhir", theirs))
    panel = [result("panel", "ann", code={"text": one}) for one in ("sodium", "potassium")]
    operate(
        stage,
        export("", panel[0]),
        replace(export("", panel[1]), stores=(version(panel[1], name="Observation/panel"),)),
    )
    found = search("Observation", "ann", [ours, theirs], [])
    stage.ask(NURSE, replace(found, shows=(*found.shows, "sodium", "potassium")))


def _after_losses(stage: Stage) -> None:
    """What is lost must not be confirmed, get a twin, or lose its protection. Results can still be filed."""
    lost, damaged, labelled, plain = (result(one, "fay") for one in ("lost", "damaged", "labelled", "ordinary"))
    stage.ask(PROGRAM, post(lost), post(damaged | {"meta": PSY}), post(labelled), post(plain))
    stage.ask(PROGRAM, put(labelled | {"meta": PSY}), put(plain | _AMENDED))
    operate(stage, "DAMAGE: damaged")
    stage.ask(PROGRAM, refused(post_unless_stored(damaged)), or_refused(put(damaged | _AMENDED, '"PSY"')))
    operate(stage, "RESTORE", "LOSE: lost", "LOSE: labelled", "LOSE: ordinary")
    stage.ask(PROGRAM, refused(post(lost)), refused(post(lost)))
    operate(stage, "NOTICE LOSSES")
    stage.ask(PROGRAM, refused(post_unless_stored(lost)), refused(put_by_number(lost)), post(result("new", "fay")))
    stage.ask(PROGRAM, post_unless_stored(result("unaffected", "ann")), refused(calls.patch(plain, "/language", "de")))
    stage.ask(PROGRAM, put(labelled | _AMENDED, '"PSY"'), put(plain, lacks=("security",)))
    stage.ask(NURSE, search("Observation", "fay", [plain], [labelled, damaged]))
    operate(stage, "RESTORE")
    stage.ask(PROGRAM, repeated(post(lost)), repeated(post_unless_stored(lost)))
    together = [result(f"together-{at}", "gil") for at in range(2)]
    operate(stage, ingest("gil", *together), ingest("gil", together[0] | {"meta": PSY}, together[1] | _AMENDED))
    operate(stage, "LOSE: together-0")
    stage.ask(PROGRAM, or_refused(put(together[0] | _AMENDED, '"PSY"')))
    operate(stage, "RESTORE")
    # An heir that cannot be opened cannot get a new version, and must be withheld all the same.
    stage.ask(PROGRAM, post(heir := result("unreadable", "gil")))
    operate(stage, "DAMAGE: unreadable")
    report = post(calls.record("DiagnosticReport", "of-unreadable", "gil", meta=PSY, result=[to(heir)]))
    stage.ask(PROGRAM, report)
    operate(stage, "RESTORE")
    stage.ask(NURSE, search("Observation", "gil", [], [heir]))
