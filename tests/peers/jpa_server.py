"""HAPI's JPA server as the oracle, and gateways that hold the same chart in overlay mode and in vault mode."""

import os
import subprocess
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2

from p2pledger.gateway.search.definitions import values_at
from p2pledger.service.http.client import client
from p2pledger.wallet.consents import Scope
from tests.peers import chart
from tests.unit.gateway.place import place_in
from tests.unit.gateway.vaults import vault_place

FHIR_JSON = "application/fhir+json"


@dataclass(frozen=True)
class Server:
    """A FHIR server as an application sees it: HAPI, or a gateway."""

    http: httpx2.AsyncClient
    url: str
    token: str

    async def send(self, method: str, path: str, body: Any = None, **headers: str) -> httpx2.Response:
        """Send a request. An underscore in the name of a header stands for a hyphen."""
        url = path if path.startswith("http") else f"{self.url}/{path}".rstrip("/")
        sent = {"Authorization": f"Bearer {self.token}", "Accept": FHIR_JSON, "Content-Type": FHIR_JSON}
        sent |= {name.replace("_", "-"): value for name, value in headers.items()}
        return await self.http.request(method, url, json=body, headers=sent, timeout=None)

    async def get(self, path: str) -> object:
        """Return the status of a refusal, a resource, or the resources on all pages, each without its `meta`."""
        found, url = list[dict[str, Any]](), path
        while url:
            answer = await self.send("GET", url, Cache_Control="no-cache")
            if answer.status_code != 200:
                return answer.status_code
            page = answer.json()
            if page["resourceType"] != "Bundle":
                return _content(page)
            found += map(_content, values_at(page, ["entry", "resource"]))
            url = next((link["url"] for link in page.get("link", ()) if link["relation"] == "next"), "")
        if "_summary=count" in path:
            return {"total": page["total"]}
        return found if "_sort" in path or "_history" in path else sorted(found, key=_name)


def _name(resource: dict[str, Any]) -> tuple[str, str]:
    return str(resource["id"]), resource["resourceType"]


def _content(resource: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in resource.items() if name != "meta"}


@contextmanager
def jpa_server(command: list[str]) -> Iterator[str]:
    """Yield the URL of a JPA server with the chart. `PEERS_JPA_URL` names one that is already running."""
    if running := os.environ.get("PEERS_JPA_URL"):
        yield _loaded(running)
        return
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            url = process.stdout.readline().strip()
            assert url, "HAPI's JPA server has not started"
            yield _loaded(url)
        finally:
            process.kill()


def _loaded(url: str) -> str:
    load(url, (chart.patient(), *chart.records(), *chart.upstream_only()))
    return url


def load(url: str, records: Iterable[chart.Resource]) -> None:
    """Store records on a JPA server, under their own ids."""
    entries = [
        {"resource": one, "request": {"method": "PUT", "url": f"{one['resourceType']}/{one['id']}"}} for one in records
    ]
    bundle = {"resourceType": "Bundle", "type": "transaction", "entry": entries}
    answer = httpx2.post(url, json=bundle, timeout=300, trust_env=False)
    assert answer.status_code == 200, answer.text


@asynccontextmanager
async def direct(url: str) -> AsyncIterator[Server]:
    async with client(100) as http:
        yield Server(http, url, "unused")


@asynccontextmanager
async def overlay_gateway(folder: Path, upstream: str) -> AsyncIterator[Server]:
    """Yield a gateway in front of the JPA server, with a consent for everything."""
    async with place_in(folder, upstream) as place:
        place.enrol(chart.PATIENT)
        place.consent(chart.PATIENT, scope=Scope(labels=None))
        yield Server(place.http, place.url, place.issuer.token("dr-weber", "user/*.cruds", for_s=3_600))


@asynccontextmanager
async def vault_gateway(folder: Path) -> AsyncIterator[Server]:
    """Yield a gateway in vault mode, whose vault holds the chart and nothing else."""
    async with vault_place(folder, sample=False) as place:
        await place.take(chart.patient(), *chart.records(), chart.letter())
        place.hospital.ward.chain.tick()
        yield Server(place.http, place.url, place.issuer.token("dr-weber", "user/*.cruds", for_s=3_600))
