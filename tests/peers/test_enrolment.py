"""A hospital switches the gateway on in front of HAPI's JPA server, which holds 1,000 patients without wallets."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from p2pledger.service.http.client import client
from tests.peers.conftest import BUILT, java
from tests.peers.jpa_server import jpa_server
from tests.unit.gateway.enrolling import MRN, first_day, hospital_in, link, peer_activity, person
from tests.unit.gateway.place import ids

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]


@pytest.fixture
def own_jpa_url() -> Iterator[str]:
    """A server for this test alone, because the other tests search and export all patients."""
    with jpa_server(java("JpaServer", BUILT / "jpa")) as url:
        yield url


async def test_the_first_day_with_a_thousand_patients(
    own_jpa_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with client(300) as http, hospital_in(tmp_path, monkeypatch, own_jpa_url) as hospital:

        async def store(resources: Sequence[dict[str, Any]]) -> None:
            entries = [
                {"resource": one, "request": {"method": "PUT", "url": f"{one['resourceType']}/{one['id']}"}}
                for one in resources
            ]
            bundle = {"resourceType": "Bundle", "type": "transaction", "entry": entries}
            answer = await http.post(own_jpa_url, json=bundle)
            assert answer.status_code == 200, answer.text

        await first_day(hospital, store, patients=1_000)

        await store([person("enrolled-998", link=[link("replaces", "enrolled-999")]), peer_activity("enrolled-999")])
        assert ids(await hospital.pulses("enrolled-998")) == ["pulse-enrolled-999"]
        condition = {"If-None-Exist": f"identifier={MRN}|newcomer"}
        twice = [await hospital.send("POST", "Patient", person("newcomer"), **condition) for _ in range(2)]
        assert [one.status_code for one in twice] == [201, 200]
        assert (await hospital.send("PUT", "Patient/chosen", person("chosen"))).status_code == 201
        assert hospital.status("chosen").is_unclaimed

        # Only HAPI's search shows this link to the survivor, and its answer must not count as partly failed.
        await store([person("enrolled-997", link=[link("replaced-by", "enrolled-999")]), peer_activity("enrolled-997")])
        merged = await hospital.in_emergency("Observation?patient=enrolled-998")
        assert (sorted(ids(merged)), merged.json()["total"]) == (["pulse-enrolled-997", "pulse-enrolled-999"], 2)
