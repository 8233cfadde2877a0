"""A hospital with HAPI's FHIR server, and how our Java programs are run."""

import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from p2pledger.demo.r4_server import R4Server, sample
from tests.peers.jpa_server import Server, direct, jpa_server, overlay_gateway, vault_gateway
from tests.unit.gateway.place import Place, place_in

BUILT = Path(__file__).parents[2] / "build" / "peers"


def java(name: str, built: Path = BUILT) -> list[str]:
    """The command of one of our Java programs."""
    classpath = f"{built / 'classes'}:{(built / 'classpath').read_text()}"
    return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classpath, f"peers.{name}"]


@pytest.fixture
async def hospital(tmp_path: Path) -> AsyncIterator[tuple[Place, str]]:
    """A gateway in front of HAPI's server with one chart, whose patient has consented; and the patient's id."""
    async with hapi_server(tmp_path) as (upstream, patient), place_in(tmp_path, upstream) as place:
        place.enrol(patient)
        place.consent(patient)
        yield place, patient


@pytest.fixture(scope="session")
def jpa_url() -> Iterator[str]:
    with jpa_server(java("JpaServer", BUILT / "jpa")) as url:
        yield url


@pytest.fixture
async def hapi(jpa_url: str) -> AsyncIterator[Server]:
    async with direct(jpa_url) as server:
        yield server


@pytest.fixture
async def overlay(jpa_url: str, tmp_path: Path) -> AsyncIterator[Server]:
    async with overlay_gateway(tmp_path, jpa_url) as server:
        yield server


@pytest.fixture
async def vault(tmp_path: Path) -> AsyncIterator[Server]:
    async with vault_gateway(tmp_path) as server:
        yield server


@pytest.fixture(params=["overlay", "vault"])
async def gateway(request: pytest.FixtureRequest, jpa_url: str, tmp_path: Path) -> AsyncIterator[Server]:
    """A gateway in each mode."""
    async with vault_gateway(tmp_path) if request.param == "vault" else overlay_gateway(tmp_path, jpa_url) as server:
        yield server


@asynccontextmanager
async def hapi_server(folder: Path) -> AsyncIterator[tuple[str, str]]:
    """Its address, and the id of its one patient."""
    records = R4Server()
    patient = records.load(sample("Fidel_Bins"))
    assert patient is not None
    chart = folder / "chart.json"
    chart.write_bytes(records.collection())
    process = subprocess.Popen([*java("Hospital"), str(chart)], stdout=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None
        upstream = (await trio.to_thread.run_sync(process.stdout.readline)).strip()
        assert upstream, "HAPI's server has not started"
        yield upstream, patient
    finally:
        process.kill()
        process.wait()
