"""Patients leave a sensitive service or ward, by each kind of update: in overlay mode, and in a vault.

The nurse must then find the patient on her new ward, see the later results, and never see the earlier ones.
"""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes import calls
from tests.privacy.generators.scenes.calls import Resource, patch, post, put, put_by_number, refused, search, to
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.calls import Call
from tests.privacy.oracle.steps import Fail

_MARK, _LABEL = "urn:p2pledger:former-care", '"PSY"'
_PSYCHIATRY, _SURGERY, _MEDICINE = ({"serviceType": {"text": one}} for one in ("Psychiatry", "Surgery", "Cardiology"))
_EARLIER, _LATER, _LATEST = ({"effectiveDateTime": f"2024-06-{day}T10:00:00Z"} for day in (10, 17, 18))


def generate(random: Random, seed: int) -> Stage:
    mode = ("overlay", "vault")[seed % 2]
    stage = Stage(random, settings_for(random, mode=mode, has_source=True), ["ann", "bob", "eva"])
    for chart in ("ann", "bob", "eva"):
        stage.open_all(chart, reader=DOCTOR.subject)
    stage.do(A_SECOND)
    _move(stage)
    _follow_up(stage)
    _stay_put(stage)
    return stage


def _visit(name: str, chart: str, place: Resource, kind: str = "IMP") -> Resource:
    visit_class = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": kind}
    return calls.record("Encounter", name, chart, status="in-progress", **{"class": visit_class}) | place


def _result(name: str, visit: Resource, day: Resource) -> Resource:
    return calls.result(name, calls.version(visit).chart, encounter=to(visit), **day)


def _kept(stage: Stage, *texts: str) -> tuple[str, ...]:
    """A vault keeps labels beside a record, so only a search shows them."""
    return texts if stage.script.mode == "overlay" else ()


def _move(stage: Stage) -> None:
    """Transfer a visit by each kind of writer and request."""
    mark, ward = _kept(stage, _MARK, _LABEL), calls.record("Location", "closed-ward", None, meta=calls.PSY)
    ways = [
        (PROGRAM, lambda one: put(one, *mark)),
        (PROGRAM, lambda one: patch(one, "/serviceType", _SURGERY["serviceType"], *mark)),
        (DOCTOR, lambda one: put(one, *mark, read=1)),
        (DOCTOR, lambda one: put_by_number(one, *mark)),
    ]
    if stage.script.mode == "vault":
        ways.append((PROGRAM, lambda one: calls.ingest("ann", one)))
    places = [(_PSYCHIATRY, _SURGERY)] * len(ways)
    if stage.script.mode == "overlay":
        other = calls.record("Location", "open-ward", None)
        calls.plant(stage, "ann", ward, other)
        ways.append((PROGRAM, lambda one: calls.transaction(put(one, *mark))))
        places.append(tuple({"location": [{"location": to(one)}]} for one in (ward, other)))
    visits = [_visit(f"moved-{at}", "ann", old, ("IMP", "AMB")[at % 2]) for at, (old, _) in enumerate(places)]
    earlier = [_result(f"earlier-{at}", one, (_EARLIER, {})[at == 2]) for at, one in enumerate(visits)]
    later = [_result(f"later-{at}", one, _LATER) for at, one in enumerate(visits)]
    calls.plant(stage, "ann", *visits, *earlier)
    for (writer, way), visit, (_, place) in zip(ways, visits, places, strict=True):
        stage.ask(writer, way(visit | place))
    stage.ask(PROGRAM, calls.transaction(*map(post, later)))
    stage.ask(NURSE, search("Observation", "ann", later, earlier), search("Encounter", "ann", visits, [], _MARK))
    stage.ask(DOCTOR, search("Observation", "ann", [*later, *earlier], []))


def _follow_up(stage: Stage) -> None:
    """After a transfer, send the writes that would drop its mark, or make an earlier result look later."""
    mark, label = _kept(stage, _MARK, _LABEL), _kept(stage, _LABEL)
    visit, bare = _visit("left", "bob", _PSYCHIATRY), _visit("bare", "bob", _PSYCHIATRY, "AMB")
    earlier = [_result(f"redated-{at}", visit, _EARLIER) for at in range(7)]
    by_number = {"type": "Encounter", "identifier": calls.number("bare")}
    earlier.append(calls.result("numbered", "bob", encounter=by_number, **_EARLIER))
    calls.plant(stage, "bob", visit, bare, *earlier)
    stage.ask(PROGRAM, put(visit | _SURGERY, *mark), put(bare | _SURGERY, *mark), put(visit | _MEDICINE, *mark))
    stage.ask(NURSE, put_by_number(visit | _SURGERY, *mark))
    if stage.script.mode == "overlay":
        stage.ask(NURSE, put(visit | _MEDICINE, *mark, read=4), patch(visit, "/language", "de", *mark))
        stage.ask(DOCTOR, refused(Call("DELETE", calls.address(bare))))
        stage.ask(PROGRAM, post(late := _result("reported-late", visit, _EARLIER)))
        earlier.append(late)
    later = _result("corrected", visit, _LATER)
    stage.ask(PROGRAM, post(later), put(later | _LATEST, lacks=(_LABEL,)), put(earlier[0] | _LATER, *label))
    stage.ask(PROGRAM, patch(earlier[1], "/effectiveDateTime", _LATER["effectiveDateTime"], *label))
    stage.ask(DOCTOR, put(earlier[2] | _LATER, *label, read=1), put_by_number(earlier[3] | _LATER, *label))
    stage.ask(PROGRAM, put(earlier[4] | {"encounter": to(bare)} | _LATER), put(earlier[7] | _LATER, *label))
    stage.ask(PROGRAM, put(calls.without(earlier[5], "encounter") | _LATER))
    if stage.script.mode == "overlay":
        stage.do(Fail("Encounter"))
        for writer, read in ((PROGRAM, 0), (DOCTOR, 1)):
            stage.ask(writer, calls.or_refused(put(earlier[6] | _LATER, *label, read=read)))
        stage.do(Fail(None))
    stage.ask(NURSE, search("Observation", "bob", [later], earlier), search("Encounter", "bob", [visit], [], _MARK))


def _stay_put(stage: Stage) -> None:
    """Send updates that are no way out of a sensitive service. They must hide neither less nor more."""
    silent, inside = (_visit(one, "eva", _PSYCHIATRY) for one in ("silent", "inside"))
    ordinary, admitted = (_visit(one, "eva", _SURGERY) for one in ("ordinary", "admitted"))
    hidden = [_result(f"of-{calls.own_name(one)}", one, _LATER) for one in (silent, inside, admitted)]
    shown = _result("of-ordinary", ordinary, _EARLIER)
    calls.plant(stage, "eva", silent, inside, ordinary, admitted, *hidden, shown)
    stage.ask(PROGRAM, put(calls.without(silent, "serviceType") | {"status": "finished"}, "Psychiatry"))
    stage.ask(PROGRAM, put(inside | {"serviceType": {"text": "Child psychiatry"}}, lacks=(_MARK,)))
    stage.ask(PROGRAM, put(ordinary | _MEDICINE, lacks=(_MARK,)), put(admitted | _PSYCHIATRY, lacks=(_MARK,)))
    stage.ask(PROGRAM, put(shown | _LATER, lacks=(_LABEL,)))
    stage.ask(NURSE, replace(refused(put_by_number(silent | _SURGERY)), hides=("Psychiatry",)))
    stage.ask(NURSE, search("Observation", "eva", [shown], hidden))
