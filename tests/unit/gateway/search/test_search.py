"""The gateway answers the question that was asked or refuses it, and no interaction reveals a hidden record."""

from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import httpx2
import pytest
import trio

from p2pledger.gateway.r4 import OVERLAY, REMOTE, VAULT, Interface
from p2pledger.gateway.requests import parse
from p2pledger.gateway.search import page_orders
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV, shown
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_overlay_write import ANN, send

FHIR = {"Accept": "application/fhir+json"}


def ref(name: str) -> dict[str, str]:
    return {"reference": name}


def dated(day: int) -> dict[str, Any]:
    return observation(f"day-{day}", effectiveDateTime=f"2026-03-0{day}")


def provenance(name: str, *targets: str) -> dict[str, Any]:
    return {"resourceType": "Provenance", "id": name, "target": [ref(one) for one in targets]}


def document(name: str, binary: str, **more: Any) -> dict[str, Any]:
    content = [{"attachment": {"url": f"Binary/{binary}"}}]
    return {"resourceType": "DocumentReference", "id": name, "status": "current", "content": content, **ANN, **more}


def binary(name: str, **more: Any) -> dict[str, Any]:
    return {"resourceType": "Binary", "id": name, "contentType": "text/html", "data": "d2VsbA==", **more}


async def next_page(place: Place, answer: httpx2.Response) -> httpx2.Response:
    (link,) = [one["url"] for one in answer.json()["link"] if one["relation"] == "next"]
    return await place.get(link.removeprefix(f"{place.url}/"))


@pytest.mark.parametrize(
    ("interface", "query"),
    [
        (OVERLAY, "patient=ann&colour=red"),
        (OVERLAY, "patient=ann&status:exact=final"),
        (OVERLAY, "patient=ann&has-member:below=x"),
        (OVERLAY, "patient=ann&encounter.colour=red"),
        (OVERLAY, "patient=ann&encounter.status:exact=finished"),
        (OVERLAY, "patient=ann&status.name=x"),
        (OVERLAY, "patient=ann&encounter:Patient.name=x"),
        (OVERLAY, "patient=ann&focus.status=final"),
        (OVERLAY, "patient=ann&has-member.has-member.has-member.has-member.has-member.code=1"),
        (OVERLAY, "patient=ann&_has:AuditEvent:entity:agent=x"),
        (OVERLAY, "patient=ann&_has:Condition:encounter:code=1"),
        (OVERLAY, "patient=ann&_has:DiagnosticReport=1"),
        (OVERLAY, "patient=ann&_list=$current-results"),
        (OVERLAY, "patient=ann&_filter=code eq 1"),
        (OVERLAY, "patient=ann&_sort=encounter.location.name"),
        (OVERLAY, "patient=ann&_include:deep=Observation:has-member"),
        (OVERLAY, "patient=ann&_include=Condition:encounter"),
        (OVERLAY, "patient=ann&_revinclude=AuditEvent:entity"),
        (OVERLAY, "patient=ann&_offset=-2"),
        (VAULT, "patient=ann,ben"),
        (VAULT, "patient.name=Smith"),
        (VAULT, "_id=x"),
        (VAULT, "patient=ann&value-quantity=gt5"),
        (VAULT, "patient=ann&_lastUpdated=gt2020"),
        (REMOTE, "patient=ann&_sort=-date,code"),
    ],
)
def test_a_search_that_cannot_be_honoured_is_refused(interface: Interface, query: str) -> None:
    with pytest.raises(RequestError, match="400"):
        parse(interface, "Observation", parse_qsl(query), is_strict=True, allows_joins=True)


def test_a_caller_that_does_not_evaluate_chains_never_gets_one() -> None:
    with pytest.raises(RequestError, match="400"):
        parse(OVERLAY, "Observation", [("patient", "ann"), ("encounter.status", "finished")], is_strict=False)


@pytest.mark.slow
async def test_filters_modifiers_and_sorting_reach_the_upstream_server(place: Place) -> None:
    """An unknown parameter is ignored only if the client asks for that, and then with a warning."""
    place.patient("ann", dated(1), dated(2), {**dated(3), "status": "entered-in-error"})
    place.consent("ann")
    query = "Observation?patient=ann&status:not=entered-in-error&_sort=-date,code"
    assert ids(await place.get(query)) == ["day-2", "day-1"]
    lenient = await place.get(f"{query}&colour=red", prefer="handling=lenient")
    assert ids(lenient) == ["day-2", "day-1", "incomplete"]
    assert "colour" not in lenient.json()["link"][0]["url"]
    for path in (f"{query}&colour=red", f"{query}&date=yesterday", "Patient/ann/$everything?start=soon"):
        assert (await place.get(path)).status_code == 400, path


@pytest.mark.slow
async def test_pages_neither_lose_nor_repeat_a_record(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    """A gateway that does not know the first page's order continues only while the results are unchanged."""
    place.patient("ann", *map(dated, (1, 2, 3, 4)))
    place.consent("ann")
    query = "Observation?patient=ann&_sort=-date&_count=2"
    first = await place.get(query)
    del place.behind.records["Observation", "day-4"]
    assert (ids(first), ids(await next_page(place, first))) == (["day-4", "day-3"], ["day-2", "day-1"])
    for day in (5, 6):
        place.behind.put({**dated(day), **ANN})
    place.behind.put({**dated(1), **ANN, **HIV})
    assert ids(await next_page(place, first)) == ["day-2"]
    monkeypatch.setattr(page_orders.PageOrders, "get", lambda *_: trio.sleep(0))
    again = await place.get(query)
    assert ids(await next_page(place, again)) == ["day-3", "day-2"]
    assert (await next_page(place, first)).status_code == 410


@pytest.mark.slow
async def test_hidden_records_and_patients_leave_no_trace_in_the_new_interactions(place: Place) -> None:
    """Two worlds give the same answers and write the same entries to the patients' logs."""
    members = {"performer": [ref("Practitioner/weber")], "hasMember": [ref("Observation/part")]}
    place.patient("ann", observation("pulse", **members), observation("part"), document("note", "text"))
    place.consent("ann")
    place.enrol("ben")
    place.behind.put({"resourceType": "Patient", "id": "ann", "name": [{"family": "Smith"}]})
    for one in ({"resourceType": "Practitioner", "id": "weber"}, provenance("by", "Observation/pulse"), binary("text")):
        place.behind.put(one)
    expected: dict[str, list[str] | int] = {
        "Observation?patient=ann&_id=pulse&_include=*": ["pulse", "part", "ann", "weber"],
        "Observation?patient=ann&_id=part&_revinclude=Observation:has-member": ["part", "pulse"],
        "Observation?patient=ann&_id=part&_revinclude=Procedure:reason-reference": ["part"],
        "Observation?patient=ann&_revinclude=Provenance:target": ["pulse", "part", "by"],
        "Observation?_id=pulse,virus,bens": ["pulse"],
        "Observation?_id=virus": [],
        "Observation?patient=ann&_count=1&_sort=-_id": ["pulse"],
        "Provenance?target=Observation/pulse": ["by"],
        "Provenance?target=Observation/virus": [],
        "Provenance/by": 200,
        "Provenance/by-both": 404,
        "Provenance/by-ben": 404,
        "Patient?name=smith": ["ann"],
        "Patient?name=smith&_summary=count": [],
        "Patient/ann/$everything": ["ann", "note", "pulse", "part", "weber"],
        "DocumentReference/$docref?patient=ann": ["note"],
        "Binary/text": 200,
        "Binary/letter": 404,
        "Binary/orphan": 404,
        "Observation/virus?_elements=status": 404,
        "Observation/virus/_history?_since=2020": 404,
    }

    async def world() -> list[object]:
        place.chain.now_ms += 300_000  # Each world begins without a lease.
        found = list[object]()
        for path, wanted in expected.items():
            before = len(place.log("ann"))
            answer = await place.get(path, **FHIR)
            assert (answer.status_code if isinstance(wanted, int) else ids(answer)) == wanted, path
            found.append((path, shown(answer), [(one.decision, one.n_records) for one in place.log("ann")[before:]]))
        conditional = await place.get("Observation/virus", **{"If-None-Match": "*"})
        return [*found, conditional.status_code, place.log("ben")]

    without = await world()
    for one in (
        {**observation("virus", **HIV), **ANN},
        {"resourceType": "Procedure", "id": "test", "reasonReference": [ref("Observation/part")], **HIV, **ANN},
        {"resourceType": "Patient", "id": "ben", "name": [{"family": "Smith"}]},
        {**observation("bens"), "subject": ref("Patient/ben")},
        provenance("by-both", "Observation/pulse", "Observation/virus", "Patient/ann"),
        provenance("by-ben", "Observation/pulse", "Observation/bens"),
        document("secret", "letter", **HIV),
        binary("letter"),
        binary("orphan", securityContext=ref("Patient/ann")),
    ):
        place.behind.put(one)
    assert await world() == without


@pytest.mark.slow
async def test_a_provenance_is_hidden_with_its_target_whatever_hides_that(place: Place) -> None:
    """Here the token's scopes hide the target, so no label gives it away."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    place.behind.put(provenance("by", "Observation/pulse"))
    answer = await place.get("Provenance/by", **place.token(scope="user/Provenance.rs"))
    assert (answer.status_code, (await place.get("Provenance/by")).status_code) == (404, 200)


@pytest.mark.slow
async def test_a_binary_is_served_under_the_decision_on_its_documents(place: Place) -> None:
    """Its own labels count too, and nobody can open one by writing a document that points to it."""
    place.patient("ann", document("a", "text"), document("b", "marked"), document("c", "both"))
    place.consent("ann")
    for one in (binary("text"), binary("marked", **HIV), binary("both"), document("d", "both", **HIV), binary("bens")):
        place.behind.put(one)
    content = await place.get("Binary/text", accept="text/html")
    assert (content.content, content.headers["content-type"]) == (b"well", "text/html")
    assert "sandbox" in content.headers["content-security-policy"]
    assert [(await place.get(f"Binary/{name}")).status_code for name in ("marked", "both", "bens")] == [404] * 3
    made = [await send(place, "POST", "DocumentReference", document("x", name)) for name in ("bens", "none", "text")]
    assert [one.status_code for one in made] == [422, 422, 201]


@pytest.mark.slow
async def test_the_glass_cannot_be_broken_for_everybody_with_a_name(place: Place) -> None:
    (place.folder / "staff.csv").write_text("subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,ward\n")
    place.patient("ann")
    token = place.token(amr=["otp"], auth_time=place.chain.now_ms // 1000)
    headers = {**token, "Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}
    assert (await place.get("Patient?name=smith", **headers)).status_code == 400
    assert ids(await place.get("Patient?_id=ann", **headers)) == ["ann"]


@pytest.mark.slow
async def test_conditional_requests_are_obeyed(place: Place) -> None:
    """A conditional create is refused if it matches only a hidden record, or if its retry would."""
    place.patient("ann")
    result = {**observation("x", identifier=[{"system": "urn:lab", "value": "7"}]), **ANN}
    once = {"If-None-Exist": "identifier=urn:lab|7", "Prefer": "return=representation"}
    assert (await send(place, "POST", "Observation", result, **once)).status_code == 403
    place.consent("ann")
    assert (await send(place, "POST", "Observation", {**result, **HIV}, **once)).status_code == 403
    place.behind.put({**result, "id": "virus", **HIV})
    assert (await send(place, "POST", "Observation", result, **once)).status_code == 409
    result["identifier"], once["If-None-Exist"] = [{"system": "urn:lab", "value": "8"}], "identifier=urn:lab|8"
    first, second = [await send(place, "POST", "Observation", result, **once) for _ in range(2)]
    assert (first.status_code, second.status_code, first.json()) == (201, 200, second.json())
    entry = {"resource": result, "request": {"method": "POST", "url": "Observation", "ifNoneExist": "identifier=8"}}
    batch = await send(place, "POST", "", {"resourceType": "Bundle", "type": "batch", "entry": [entry]})
    assert batch.json()["entry"][0]["response"]["status"] == "200"
    assert sum(kind == "Observation" for kind, _ in place.behind.records) == 2
    path = f"Observation/{first.json()['id']}"
    assert [(await place.get(path, **{"If-None-Match": f'W/"{n}"'})).status_code for n in (1, 2)] == [304, 200]
    assert (await send(place, "PUT", path, first.json(), **{"If-None-Match": "*"})).status_code == 400


@pytest.mark.slow
async def test_a_vault_evaluates_a_search_or_refuses_it(tmp_path: Path) -> None:
    async with vault_place(tmp_path) as place:
        flag = {"resourceType": "Flag", "code": {"text": "falls"}, **ANN}
        await place.take(
            {**flag, "id": "old", "period": {"start": "2020"}, "encounter": ref("Encounter/visit")},
            {**flag, "id": "new", "period": {"start": "2024"}},
            {**flag, "id": "older", "period": {"start": "2010", "end": "2011"}},
            {**flag, "id": "virus", "period": {"start": "2021"}, **HIV},
            {"resourceType": "Encounter", "id": "visit", "status": "finished", **ANN},
        )
        found = await place.ask("GET", "Flag?patient=ann&date=gt2015&_sort=date&_include=Flag:encounter")
        assert (ids(found), found.json()["total"]) == (["old", "new", "visit"], 2)
        found = await place.ask("GET", "Encounter?patient=ann&_id=visit&_revinclude=Flag:encounter")
        assert ids(found) == ["visit", "old"]
        for path in ("Observation?patient=ann&code:below=1", "Patient/ann/$everything?_since=2020"):
            assert (await place.ask("GET", path)).status_code == 400, path
        once = await place.ask("POST", "Observation", finding("x"), **{"If-None-Exist": "code=1"})
        assert once.status_code == 400
