"""Searches give the same results through the gateway as from HAPI's JPA server, in overlay mode and in vault mode.

The searches are derived from the records, so they cover every parameter for which these have a value.
"""

import subprocess
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import httpx2
import pytest

from p2pledger.gateway.http.client import client
from p2pledger.gateway.r4 import VAULT
from p2pledger.gateway.search.definitions import PARAMETERS, values_at
from tests.peers.conftest import BUILT, java
from tests.unit.gateway.place import place_in
from tests.unit.gateway.vaults import vault_place

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]

ANN = {"reference": "Patient/ann"}
TYPES = ("Specimen", "ServiceRequest", "RelatedPerson", "Flag")
"""The vault's sample chart has none of these, so both modes hold the same records."""
Get = Callable[[str], Awaitable[httpx2.Response]]


def records() -> Iterator[dict[str, Any]]:
    """Yield three records of each type, which differ in enough ways that an ignored filter changes the result."""
    for number, (year, family) in enumerate((("2022", "Müller"), ("2019", "Miller"), ("2025", "Stone"))):
        code = {"coding": [{"system": "urn:example:code", "code": f"c{number % 2}"}]}
        when, common = f"{year}-06-15T10:00:00Z", {"identifier": [{"system": "urn:example:id", "value": year}]}
        period = {"start": when, **({"end": f"{year}-12-01T00:00:00Z"} if number else {})}
        yield {
            "resourceType": "Specimen", "id": f"specimen-{number}", "subject": ANN, "type": code,
            "collection": {"collectedDateTime": when}, **common,
        }  # fmt: skip
        yield {
            "resourceType": "ServiceRequest", "id": f"order-{number}", "subject": ANN, "intent": "order",
            "status": ("active", "active", "revoked")[number], "code": code, "authoredOn": when,
            "occurrencePeriod": period, "specimen": [{"reference": f"Specimen/specimen-{number}"}], **common,
        }  # fmt: skip
        yield {
            "resourceType": "RelatedPerson", "id": f"relative-{number}", "patient": ANN, "active": number != 1,
            "name": [{"family": family}], "birthDate": f"{year}-03-04", **common,
        }  # fmt: skip
        yield {
            "resourceType": "Flag", "id": f"flag-{number}", "subject": ANN, "status": "active", "code": code,
            "period": period, **common,
        }  # fmt: skip


def filters(name: str, kind: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield searches by one parameter, given its value in one record."""
    if kind == "date":
        # Comparisons use whole dates: unlike R4, HAPI does not count June 2022 as `le2022`.
        yield from ((name, date) for date in ("2019", "2022", "gt2022-08-01", "le2022-08-01", "lt2020-01-01"))
        yield "_sort", name
    elif kind == "string":
        yield from ((name, "mul"), (f"{name}:exact", "Miller"))
    elif kind == "reference":
        yield name, value["reference"]
    elif isinstance(value, dict):
        token = next(values_at(value, ["coding"]), value)
        yield name, f"{token['system']}|{token.get('code') or token['value']}"
    else:
        yield from ((name + modifier, str(value).lower()) for modifier in ("", ":not"))


def searches() -> Iterator[str]:
    for resource_type in TYPES:
        first = next(one for one in records() if one["resourceType"] == resource_type)
        for name in sorted(VAULT.types[resource_type].parameters.keys() - {"patient", "subject"}):
            parameter = PARAMETERS[resource_type][name]
            for value in parameter.values(first)[:1]:
                for pair in filters(name, parameter.kind, value):
                    yield f"{resource_type}?patient=ann&{urlencode([pair])}"
    yield "ServiceRequest?patient=ann&_sort=code,-authored&_count=1"
    yield "ServiceRequest?patient=ann&status=active&_include=ServiceRequest:specimen"
    yield "Specimen?patient=ann&type=c1&_revinclude=ServiceRequest:specimen"


async def results(get: Get, base: str, search: str) -> list[str]:
    """Return the ids on all pages, in their order if the search asks for one."""
    found, path = list[str](), search
    while path:
        answer = await get(path)
        assert answer.status_code == 200, (search, answer.text)
        found += values_at(answer.json(), ["entry", "resource", "id"])
        following = [link["url"] for link in answer.json()["link"] if link["relation"] == "next"]
        path = following[0].removeprefix(base).lstrip("/") if following else ""
    return found if "_sort" in search else sorted(found)


@pytest.fixture(scope="module")
def hapi() -> Iterator[str]:
    """The URL of a JPA server that holds the records."""
    with subprocess.Popen(java("JpaServer", BUILT / "jpa"), stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            base = process.stdout.readline().strip()
            assert base, "HAPI's JPA server has not started"
            for one in ({"resourceType": "Patient", "id": "ann"}, *records()):
                url = f"{base}/{one['resourceType']}/{one['id']}"
                httpx2.put(url, json=one, timeout=100, trust_env=False).raise_for_status()
            yield base
        finally:
            process.kill()


async def compare(hapi: str, get: Get, base: str) -> None:
    async with client(100) as http:
        expected = {one: await results(lambda path: http.get(f"{hapi}/{path}"), hapi, one) for one in searches()}
    assert {len(found) for found in expected.values()} >= {1, 2, 3}, "the searches must tell the records apart"
    assert {search: await results(get, base, search) for search in expected} == expected


async def test_the_overlay_finds_what_hapi_finds(hapi: str, tmp_path: Path) -> None:
    async with place_in(tmp_path, hapi) as place:
        place.enrol("ann")
        place.consent("ann")
        await compare(hapi, place.get, place.url)


async def test_a_vault_finds_what_hapi_finds(hapi: str, tmp_path: Path) -> None:
    async with vault_place(tmp_path) as place:
        await place.take(*records())
        await compare(hapi, partial(place.ask, "GET"), place.url)
