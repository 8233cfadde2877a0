"""What readers get when the labels of a record cannot be resolved, and what labelling costs them."""

from collections.abc import Iterator
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response

from p2pledger.custodian.access_log.explanations import classes_in
from p2pledger.health.fhir.compartments import class_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.wallet.consents import Scope
from tests.support.consents import data, deny, permit
from tests.unit.gateway.disclosure.test_upstream_consents import grant, to
from tests.unit.gateway.frozen_time import FrozenTime
from tests.unit.gateway.operations.test_export import finished, lines
from tests.unit.gateway.place import HospitalServer, Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow
ORDERS = "ServiceRequest?patient=ann"


def order(name: str, reason: str) -> dict[str, Any]:
    return {"resourceType": "ServiceRequest", "id": name, "reasonReference": [{"reference": f"Condition/{reason}"}]}


@pytest.fixture(autouse=True)
def _broken_record(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the upstream server fail every request for the record `broken`."""
    app = HospitalServer.app

    def failing(server: HospitalServer) -> Any:
        inner = app(server)

        async def answer(scope: Any, receive: Any, send: Any) -> None:
            is_broken = scope["type"] == "http" and "broken" in str(Request(scope).url)
            await (Response(status_code=500) if is_broken else inner)(scope, receive, send)

        return answer

    monkeypatch.setattr(HospitalServer, "app", failing)


def chart() -> Iterator[dict[str, Any]]:
    yield from ({"resourceType": "Condition", "id": "cold"}, order("swab", "cold"), order("lost", "deleted"))


async def label_handles(place: Place, *labels: str) -> tuple[bytes, ...]:
    return await place.running.directory.custodian.handles(place.people["ann"].did, [("label", one) for one in labels])


@pytest.mark.parametrize("excluded", ["all", "all but PSY", "HIV", "nothing"])
async def test_only_a_consent_that_excludes_nothing_shows_an_unresolved_record(place: Place, excluded: str) -> None:
    place.patient("ann", *chart(), order("scan", "broken"))
    scopes = {
        "all": Scope(labels=()),
        "all but PSY": Scope(labels=tuple(sorted(await label_handles(place, "PSY", "R")))),
        "HIV": Scope(denied_labels=await label_handles(place, "HIV")),
        "nothing": Scope(),
    }
    place.consent("ann", scope=scopes[excluded])
    is_shown = excluded == "nothing"
    assert ids(await place.get(ORDERS)) == ["swab", "lost", "scan" if is_shown else "incomplete"]
    assert (await place.get("ServiceRequest/scan")).status_code == (200 if is_shown else 502)


async def test_an_answer_says_that_it_is_incomplete_if_a_lookup_has_failed(place: Place) -> None:
    place.patient("ann", *chart(), order("scan", "broken"))
    place.consent("ann")
    found = [entry["resource"] for entry in (await place.get(ORDERS)).json()["entry"]]
    assert [one["id"] for one in found if one["resourceType"] == "ServiceRequest"] == ["swab", "lost"]
    assert [issue["code"] for one in found for issue in one.get("issue", ())] == ["incomplete"]
    (errors,) = (await finished(place, await place.get("Patient/ann/$export"))).json()["error"]
    assert "incomplete" in str(await lines(place, errors))


async def test_nothing_that_labelling_needs_blocks_breaking_the_glass(place: Place) -> None:
    rows = ["subject,role,until,emergency", "gateway,clerk,,", "dr-weber,physician,,er"]
    (place.folder / "staff.csv").write_text("\n".join(rows) + "\n")
    place.patient("ann", order("lost", "deleted"), order("scan", "broken") | {"authoredOn": "0001-01-01"})
    place.consent("ann", scope=Scope(labels=(), months=(202001, 202012)))
    headers = place.token(amr=["pwd", "otp"], auth_time=place.chain.now_ms // 1000)
    headers |= {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}
    assert ids(await place.get(ORDERS, **headers)) == ["lost", "scan"]
    assert (await place.get("ServiceRequest/scan", **headers)).status_code == 200


@pytest.mark.parametrize(("reason", "marks"), [("cold", {}), ("broken", {}), ("cold", HIV), ("broken", HIV)])
async def test_the_log_names_the_class_of_a_record_whatever_its_labels(place: Place, reason: str, marks: Any) -> None:
    place.patient("ann", *chart(), order("scan", reason) | marks)
    (place.folder / "staff.csv").write_text("subject,role,until,emergency\ngateway,clerk,,\ndr-er,physician,,er\n")
    headers = place.token("dr-er", amr=["pwd", "otp"], auth_time=place.chain.now_ms // 1000)
    headers |= {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}
    assert (await place.get("ServiceRequest/scan", **headers)).status_code == 200
    (line,) = place.log("ann")
    assert classes_in(line, place.organisation.custodian) == (class_of(order("scan", reason)),)


@pytest.mark.parametrize(("months", "shown"), [(None, ["pulse", "odd"]), ((200001, 299912), ["pulse"])])
async def test_an_unreadable_date_hides_its_record_only_if_dates_matter(place: Place, months: Any, shown: Any) -> None:
    place.patient("ann", observation("pulse"), observation("odd", effectiveDateTime="1899-12-30"))
    place.consent("ann", scope=Scope(labels=(), months=months))
    assert ids(await place.get("Observation?patient=ann")) == shown
    assert (await place.get("Observation/odd")).status_code == (200 if "odd" in shown else 404)


async def test_nothing_is_looked_up_for_a_record_that_hides_itself(place: Place) -> None:
    """Otherwise the time that the answer takes would reveal the record."""
    place.patient("ann", order("test", "virus") | HIV)
    place.consent("ann")
    assert ids(await place.get(ORDERS)) == []
    assert (await place.get("ServiceRequest/test")).status_code == 404
    assert not [asked for asked in place.behind.asked if "Condition" in asked]


async def test_allergies_cost_the_same_requests_with_ten_observations_and_with_a_hundred_thousand(
    place: Place, frozen_time: FrozenTime
) -> None:
    allergy = {"resourceType": "AllergyIntolerance", "id": "nuts", "patient": {"reference": "Patient/ann"}}
    stay = {"resourceType": "Encounter", "id": "stay"}
    place.patient("ann", stay, allergy | {"encounter": {"reference": "Encounter/stay"}})
    place.consent("ann")
    await place.get("metadata")
    costs, peer_activity = [], observation("pulse", subject={"reference": "Patient/ann"})
    for count in (10, 100_000):
        for name in map(str, range(count)):
            place.behind.records["Observation", name] = ExtractedResource(0, b"ann", peer_activity | {"id": name})
        place.behind.asked.clear()
        assert ids(await place.get("AllergyIntolerance?patient=ann")) == ["nuts"]
        costs.append(len(place.behind.asked))
    assert costs == [5, 5]  # The Patient, those that link to it or have changed, the allergies, and their visit.


async def test_a_failed_lookup_does_not_reveal_a_record_that_its_class_hides(place: Place) -> None:
    ann = place.patient("ann", order("scan", "broken"))
    place.consent(
        "ann", scope=Scope(classes=await place.running.directory.custodian.handles(ann.did, [("class", "allergy")]))
    )
    assert ids(await place.get(ORDERS)) == []
    assert (await place.get("ServiceRequest/scan")).status_code == 404


async def test_a_record_whose_visit_cannot_be_looked_up_is_not_said_to_be_missing(place: Place) -> None:
    results = (observation(name, encounter=to(f"Encounter/{x}")) for name, x in (("new", "broken"), ("hidden", "old")))
    place.patient("ann", {"resourceType": "Encounter", "id": "old"}, *results)
    await grant(place, permit(deny(**data("related", "Encounter/old"))))
    assert [(await place.get(f"Observation/{one}")).status_code for one in ("new", "hidden")] == [502, 404]


async def test_every_answer_says_that_sensitive_records_are_left_out_unless_the_permission_covers_them(place: Place):
    """The patient has none, so the notice reveals nothing."""
    place.patient("ann", observation("pulse"))
    paths = ("Observation?patient=ann", "Flag?patient=ann", "Patient/ann/$everything", "Patient/ann/$summary")
    batch = {"resourceType": "Bundle", "type": "batch", "entry": [{"request": {"method": "GET", "url": "Patient/ann"}}]}
    for scope, is_limited in ((Scope(labels=()), True), (Scope(), False)):
        place.consent("ann", scope=scope)
        for path in (*paths, "Observation/pulse"):
            answer = await place.get(path)
            assert (answer.status_code, "sensitive-records" in answer.headers) == (200, is_limited), path
            assert ("sensitive-left-out" in answer.text) == (is_limited and path in paths), path
        answer = await place.http.post(place.url, json=batch, headers=place.token())
        assert (answer.status_code, "sensitive-left-out" in answer.text) == (200, is_limited)
    assert "sensitive-left-out" in (await place.get("Observation?_id=unknown")).text
