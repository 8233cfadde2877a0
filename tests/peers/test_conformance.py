"""With a consent for everything, a request gets the same answer from the gateway as from HAPI's JPA server.

The exceptions are listed here, and the manual explains them: each must be refused with an OperationOutcome.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Any
from urllib.parse import urlencode
from uuid import uuid4

import pytest

from p2pledger.gateway.r4 import VAULT
from p2pledger.gateway.search.definitions import PARAMETERS, values_at
from tests.peers import chart
from tests.peers.chart import ANN
from tests.peers.jpa_server import Server

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]

FIRST = {one["resourceType"]: one for one in chart.records() if one["id"].endswith("-0")}
COMBINED = (
    "CarePlan?patient=ann&category=k0&status=active",
    "CareTeam?patient=ann&status=active,proposed",
    "Condition?patient=ann&category=k0&clinical-status=active&_sort=-onset-date",
    "DiagnosticReport?patient=ann&category=k0&date=ge2020-01-01",
    "DiagnosticReport?patient=ann&code=c1&_include=DiagnosticReport:result",
    "DocumentReference?patient=ann&category=k0&date=lt2020-01-01",
    "Encounter?patient=ann&class=AMB&_revinclude=Observation:encounter",
    "MedicationRequest?patient=ann&intent=order,plan&status=active",
    "Observation?patient=ann&date=ge2020-01-01&date=lt2023-01-01",
    "Observation?patient=ann&_summary=count",
    "Observation?patient=ann&_elements=status,code",
    "Observation?patient=ann&date=tomorrow",
    "Observation?subject=Patient/ann&encounter:missing=false",
    "ServiceRequest?patient=ann&_sort=code,-authored&_count=1",
    "Specimen?patient=ann&type=c1&_revinclude=ServiceRequest:specimen",
    "Patient?_id=ann",
    "Patient/ann",
    "Binary/letter",
    "Observation/unknown",
)
OVERLAY_ONLY = (
    "Patient?name=Lindqvist",
    "Patient?family=Lindqvist&birthdate=1961-02-03&gender=female",
    "Patient?identifier=urn:example:chart-number|4711",
    "Observation?patient.identifier=urn:example:chart-number|4711",
    "Observation?patient=ann&value-quantity=gt50",
    "Observation?patient=ann&_lastUpdated=lt2001-01-01",
    "Observation/ann-observation-0/_history/1",
    "Patient?_has:Observation:patient:_id=ann-observation-0",
    "Provenance/of-ann",
    "Organization?name=Harbour",
    "Location?address-city=Lund",
    "Practitioner?name=Orchard",
    *(f"{kind}?_id={one['id']}" for kind, one in FIRST.items()),
    *(f"{kind}?patient=ann&_revinclude=Provenance:target" for kind in FIRST),
)
REFUSED = (
    ("GET", "Observation?patient=ann&_content=pulse", 400),
    ("GET", "Patient?identifier=urn:example:chart-number|none", 403),
    ("GET", "Patient/ann?_format=ttl", 406),
    ("DELETE", "Flag/ann-flag-0", 405),
)


def filters(name: str, kind: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield searches by one parameter, given its value in one record."""
    if kind == "date":
        # Comparisons use whole dates: unlike R4, HAPI does not count June 2022 as `le2022`.
        yield from ((name, date) for date in ("2019", "gt2022-08-01", "le2022-08-01"))
        yield "_sort", name
    elif kind == "string":
        yield from ((name, "mul"), (f"{name}:exact", "Miller"))
    elif kind == "uri":
        yield name, value
    elif kind == "reference":
        yield from ((name, reference) for reference in values_at(value, ["reference"]))
    elif isinstance(value, dict):
        token = next(values_at(value, ["coding"]), value)
        yield name, f"{token['system']}|{token.get('code') or token['value']}"
    else:
        yield from ((name + modifier, str(value).lower()) for modifier in ("", ":not"))


def requests() -> Iterator[str]:
    """Yield a read of each type, and a search by every parameter for which the chart has a value."""
    for resource_type, first in FIRST.items():
        yield f"{resource_type}?patient=ann"
        yield f"{resource_type}/{first['id']}"
        for name in sorted(VAULT.types[resource_type].parameters.keys() - {"patient", "subject"}):
            parameter = PARAMETERS[resource_type][name]
            for value in parameter.values(first)[:1]:
                for pair in filters(name, parameter.kind, value):
                    yield f"{resource_type}?patient=ann&{urlencode([pair])}"
    yield from COMBINED


async def compare(hapi: Server, gateway: Server, paths: Iterable[str]) -> None:
    expected = {path: await hapi.get(path) for path in paths}
    assert {len(one) for one in expected.values() if isinstance(one, list)} >= {1, 2}, "filters must have an effect"
    found = {path: await gateway.get(path) for path in expected}
    different = [path for path in expected if found[path] != expected[path]]
    assert {path: found[path] for path in different} == {path: expected[path] for path in different}


async def test_reads_and_searches_find_what_hapi_finds(hapi: Server, gateway: Server) -> None:
    await compare(hapi, gateway, requests())


async def test_the_overlay_also_finds_names_and_provenance(hapi: Server, overlay: Server) -> None:
    await compare(hapi, overlay, OVERLAY_ONLY)


async def test_browsers_may_call_the_gateway_as_they_may_call_hapi(hapi: Server, overlay: Server) -> None:
    origin = "https://app.example"
    asked = {"Access-Control-Request-Method": "GET", "Access-Control-Request-Headers": "authorization"}
    for server in (hapi, overlay):
        preflight = await server.http.options(f"{server.url}/Patient/ann", headers={"Origin": origin, **asked})
        for answer in (preflight, await server.send("GET", "Patient/ann", Origin=origin)):
            assert answer.is_success and answer.headers["access-control-allow-origin"] in ("*", origin)


async def test_what_is_not_supported_is_refused(gateway: Server) -> None:
    for method, path, status in REFUSED:
        answer = await gateway.send(method, path)
        assert (answer.status_code, answer.json()["resourceType"]) == (status, "OperationOutcome"), path


async def test_a_vault_refuses_what_only_an_upstream_server_can_answer(vault: Server) -> None:
    for path in (*OVERLAY_ONLY[:2], "Observation?patient=ann&value-quantity=gt50"):
        assert await vault.get(path) in (400, 404), path


def message(key: str, **more: Any) -> dict[str, Any]:
    """Return a new record, of a type that the searches above do not look at."""
    identifier = [{"system": "urn:example:message", "value": key}]
    return {"resourceType": "Communication", "status": "preparation", "subject": ANN, "identifier": identifier, **more}


async def stored(server: Server, key: str) -> list[str]:
    found = await server.get(f"Communication?patient=ann&identifier={key}")
    assert isinstance(found, list), found
    return sorted(one["status"] for one in found)


async def create_and_update(server: Server, key: str) -> object:
    before, created = await stored(server, key), await server.send("POST", "Communication", message(key))
    path, tag = f"Communication/{created.json()['id']}", created.headers["etag"]
    unchanged = await server.send("GET", path, If_None_Match=tag)
    updated = await server.send("PUT", path, created.json() | {"status": "completed"}, If_Match=tag)
    stale = await server.send("PUT", path, created.json() | {"status": "stopped"}, If_Match=tag)
    statuses = created.status_code, unchanged.status_code, updated.status_code, stale.status_code in (409, 412)
    return before, statuses, updated.json()["status"], await stored(server, key)


async def preferences(server: Server, key: str) -> object:
    wishes = ("minimal", "representation", "OperationOutcome")
    answers = [await server.send("POST", "Communication", message(key + one), Prefer=f"return={one}") for one in wishes]
    return [(one.status_code, one.content and one.json()["resourceType"]) for one in answers]


async def transaction(server: Server, key: str) -> object:
    first, request = f"urn:uuid:{uuid4()}", {"method": "POST", "url": "Communication"}
    reply = message(key, status="completed", inResponseTo=[{"reference": first}])
    entries = [
        {"fullUrl": first, "resource": message(key), "request": request},
        {"resource": reply, "request": request},
    ]
    answer = await server.send("POST", "", {"resourceType": "Bundle", "type": "transaction", "entry": entries})
    places = [where.partition("/_history")[0] for where in values_at(answer.json(), ["entry", "response", "location"])]
    is_linked = (await server.send("GET", places[1])).json()["inResponseTo"] == [{"reference": places[0]}]
    return answer.status_code, is_linked, await stored(server, key)


async def conditional_create(server: Server, key: str) -> object:
    answers = [
        await server.send("POST", "Communication", message(key), If_None_Exist=f"identifier={key}") for _ in "12"
    ]
    return [(one.status_code, one.json()["status"]) for one in answers], await stored(server, key)


Write = Callable[[Server, str], Awaitable[object]]


@pytest.mark.parametrize("write", [create_and_update, preferences, transaction])
async def test_writes_have_the_effect_that_they_have_at_hapi(hapi: Server, gateway: Server, write: Write) -> None:
    assert await write(gateway, uuid4().hex) == await write(hapi, uuid4().hex)


@pytest.mark.parametrize("write", [conditional_create])
async def test_conditional_writes_have_the_effect_that_they_have_at_hapi(
    hapi: Server, overlay: Server, write: Write
) -> None:
    assert await write(overlay, uuid4().hex) == await write(hapi, uuid4().hex)
