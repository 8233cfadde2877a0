"""One pass through the programs of others (F-38); `make gateway-peers` has the rest."""

import time
from pathlib import Path

import pytest
import trio
from joserfc.jwk import ECKey

from tests.peers.conftest import hapi_server, java
from tests.peers.test_peers import OBSERVATIONS, provided
from tests.peers.test_valid import body, faults

pytestmark = pytest.mark.system


async def test_hapis_client_reads_hapis_server_with_a_real_providers_token(tmp_path: Path) -> None:
    """The patient's log has it, and HAPI's validator accepts what leaves."""
    key = ECKey.generate_key("P-384", auto_kid=True)
    async with hapi_server(tmp_path) as (upstream, patient), provided(tmp_path, key, upstream) as place:
        asked = {"grant_type": "client_credentials", "scope": "user/*.rs"}
        answer = await place.http.post(
            f"{place.issuer.url}/token", data=asked, auth=("dr-weber", "secret"), timeout=None
        )
        token = answer.json()["access_token"]
        place.chain.now_ms = max(place.chain.now_ms, time.time_ns() // 1_000_000)  # the provider has a real clock
        place.enrol(patient)
        place.consent(patient)
        found, headers = {}, {"Authorization": f"Bearer {token}"}
        for name, path in {"metadata": "metadata", "allergies": f"AllergyIntolerance?patient={patient}"}.items():
            found[name] = body(await place.http.get(f"{place.url}/{path}", headers=headers, timeout=None))
        assert [line.purpose for line in place.log(patient)] == ["TREAT"]
        done = await trio.run_process([*java("Reader"), place.url, patient, token], capture_stdout=True)
        assert done.stdout.decode().split() == [patient, str(OBSERVATIONS)]
    assert await faults(found, tmp_path) == ""
