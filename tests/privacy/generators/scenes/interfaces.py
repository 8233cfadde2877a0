"""A laboratory's program that is no declared source, and conditions that depend on other entries or records."""

import json
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes import calls
from tests.privacy.generators.scenes.calls import (
    PSY,
    Resource,
    condition,
    number,
    plant,
    post,
    post_unless_stored,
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
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.readers import Scope
from tests.privacy.oracle.records import CHART_NUMBERS, NUMBERS
from tests.privacy.oracle.steps import Fail, Join

_WRITE_ONLY = replace(PROGRAM, scopes=(Scope("system", actions="cu"),))
_AMENDED = {"status": "amended"}


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    stage = Stage(random, settings_for(random, mode=mode), ["ann", "bob", "eva", "twin"])
    stage.add("ServiceRequest", "eva")  # The FHIR server then has the type.
    for chart in ("ann", "bob"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.do(Join(Merge(next(stage.numbers), "eva", "twin")), A_SECOND)
    _copy_numbers(stage)
    _name_the_patient(stage)
    if mode == "overlay":
        _depend_on_entries(stage)
        _ask_loosely(stage)
    return stage


def _unless(resource: Resource, query: str) -> Call:
    return replace(post(resource), headers=(("if-none-exist", query),))


def _copy_numbers(stage: Stage) -> None:
    """A program that cannot read may name a hidden order by its number, and its record is then hidden too."""
    plant(stage, "ann", record("ServiceRequest", "order", "ann", meta=PSY))
    named = [{"identifier": number("order")}]
    sent = [record("DocumentReference", "scan", "ann", context={"related": named})]
    sent += [result("ordered", "ann", basedOn=named)] * (stage.script.mode == "overlay")
    for writer in (PROGRAM, NURSE, replace(NURSE, scopes=(Scope("user", actions="cu"),))):
        stage.ask(writer, *(refused(post(one)) for one in sent))
    stage.ask(_WRITE_ONLY, *map(post, sent), refused(post(result("focused", "ann", focus=named))))
    stage.ask(_WRITE_ONLY, refused(post_unless_stored(result("unseen", "ann"))))
    stage.ask(NURSE, *(search(one["resourceType"], "ann", [], [one]) for one in sent))
    # An entry inherits from another, whatever kind of name that has.
    visit, heirs = record("Encounter", "visit", "ann", meta=PSY), []
    for at, url in enumerate(("urn:oid:2.999.1", "https://lab.example/fhir/Encounter/7")):
        heirs.append(result(f"heir-{at}", "ann", encounter={"reference": url}))
        own = visit | {"identifier": [number(f"visit-{at}")]}
        stage.ask(DOCTOR, transaction((post(own), url), post(heirs[-1], lacks=(url,))))
    stage.ask(NURSE, search("Observation", "ann", [], heirs))


def _name_the_patient(stage: Stage) -> None:
    """A condition or a reference that names the patient by a number leads to her chart, or to none."""
    plant(stage, "bob", old := result("old", "bob"), other := result("other", "bob"))
    by_number = f"patient.identifier={CHART_NUMBERS}|"
    for holder in ("ann", "nobody"):
        stage.ask(DOCTOR, refused(_unless(old, f"{condition(old)}&{by_number}{holder}")))
    stage.ask(DOCTOR, repeated(_unless(old, f"{condition(old)}&{by_number}bob")))
    change = calls.patch(old, "/language", "de")
    stage.ask(DOCTOR, refused(replace(change, target=f"Observation?{condition(old)}&{by_number}ann")))
    stage.ask(DOCTOR, replace(change, target=f"Observation?{condition(old)}&{by_number}bob"))
    for query in (f"identifier={CHART_NUMBERS}|nobody", f"identifier={CHART_NUMBERS}|bob&family=Other"):
        stage.ask(DOCTOR, refused(post(result("astray", "bob", subject={"reference": f"Patient?{query}"}))))
    # A filter is never ignored: this record does not match, and must not be overwritten.
    stage.ask(DOCTOR, refused(replace(put_by_number(other), target=f"Observation?{condition(other)}&status=amended")))
    stage.ask(DOCTOR, refused(replace(put_by_number(result("new", "bob")), target="Observation?patient=bob")))
    plant(stage, "twin", merged := result("merged", "twin"))
    again = merged | {"subject": {"reference": "Patient/eva"}}
    stage.ask(NURSE, calls.or_refused(repeated(post_unless_stored(again), shows=())))


def _depend_on_entries(stage: Stage) -> None:
    """Conditions and references may name other entries, whether these are new or found."""
    visit = record("Encounter", "admission", "bob")
    first = result("first", "bob", encounter={"reference": "urn:uuid:a"})
    second = result("second", "bob", encounter={"reference": f"Encounter?{condition(visit)}"})
    entries = [_unless(first, f"{condition(first)}&encounter=urn:uuid:a"), put_by_number(second, "Encounter/admission")]
    sent = transaction(*entries, (post_unless_stored(visit), "urn:uuid:a"))
    stage.ask(DOCTOR, sent, repeated(sent))
    unchanged, third = replace(entries[1], stores=()), result("third", "ann")
    mixed = transaction(unchanged, post(third), (replace(post_unless_stored(visit), stores=()), "urn:uuid:a"))
    stage.ask(DOCTOR, replace(mixed, shows=("Observation/second", "Observation/third", "Encounter/admission")))
    for charts in (("ann",), ("ann", "bob")):
        results = [
            (post(result(f"signed-{len(charts)}-{one}", one)), f"urn:uuid:{at}") for at, one in enumerate(charts)
        ]
        trail = record("Provenance", f"trail-{len(charts)}", None, target=[{"reference": url} for _, url in results])
        signed = transaction(replace(post(trail), stores=(calls.version(trail, chart="ann"),)), *results)
        stage.ask(DOCTOR, signed if len(charts) == 1 else refused(signed))
    removal = Call("DELETE", "Observation/third", stores=(Version("Observation/third", "ann"),))
    stage.ask(replace(DOCTOR, purpose="BTG"), refused(removal))
    stage.ask(DOCTOR, transaction(removal, post(result("fourth", "bob"))))
    place = post(record("Location", "room", None), lacks=("PSY",))
    patient = {"resourceType": "Patient", "meta": {}, "identifier": [{"system": CHART_NUMBERS, "value": "zoe"}]}
    admission = Call("POST", "Patient", json.dumps(patient), stores=(Version("Patient/zoe", "zoe", lacks=("PSY",)),))
    stage.ask(DOCTOR, transaction(place, admission, post(result("fifth", "bob"), '"PSY"'), meta=PSY))


def _ask_loosely(stage: Stage) -> None:
    """A condition with further filters copies no hidden record, and a failed lookup makes no reference valid."""

    def coded(name: str, shared: str, code: str, **more: object) -> Resource:
        said = {"identifier": [number(name), number(shared)], "code": {"coding": [{"system": NUMBERS, "code": code}]}}
        return result(name, "ann", **said | more)

    hidden, shown = coded("hidden", "a", "x", meta=PSY), coded("shown", "b", "x")
    plant(stage, "ann", hidden, shown)
    for codes in ("x,y", "y,z"):  # The answer is the same, whatever the hidden record's code is.
        stage.ask(NURSE, refused(_unless(coded("copy", "a", "y"), f"identifier={NUMBERS}|a&code={codes}")))
    stage.ask(NURSE, _unless(coded("sibling", "b", "y"), f"identifier={NUMBERS}|b&code=y,z"))
    stage.ask(NURSE, refused(post(result("probe", "ann", focus=[{"reference": f"Observation?{condition(hidden)}"}]))))
    stage.ask(NURSE, refused(calls.patch(shown, "/focus", [{"reference": f"Observation?{condition(hidden)}"}])))
    stage.ask(NURSE, refused(calls.patch(shown, "/focus", [to(hidden)])))
    stage.ask(
        NURSE, refused(post(result("abroad", "ann", focus=[{"reference": "https://x.example/Observation/hidden"}])))
    )
    stage.ask(NURSE, refused(post_unless_stored(record("Location", "secret", None, meta=PSY))))
    stage.do(Fail("Observation"))  # A sender drops a message that gets a 4xx.
    by_number = [{"type": "Observation", "identifier": number("shown")}]
    for reasons in (by_number, [to(shown)]):
        stage.ask(
            NURSE, replace(post(record("Procedure", "later", "ann", reasonReference=reasons)), outcome="in doubt")
        )
    stage.do(Fail(None))
