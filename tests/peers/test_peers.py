"""The gateway among programs of others: HAPI's FHIR server and validator, three clients, an identity provider.

`make gateway-peers` fetches and builds them.
"""

import json
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet, RSAKey

from p2pledger.demo.gateway import free_port
from tests.peers.conftest import BUILT, java
from tests.unit.gateway.place import AUDIENCE, Place, ids, observation, place_in

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]

HERE = Path(__file__).parent
OBSERVATIONS = 71


async def said(place: Place, patient: str, *command: str) -> list[str]:
    """The lines that a client prints, which gets URL, patient and token."""
    arguments = [*command, place.url, patient, place.issuer.token("dr-weber")]
    done = await trio.run_process(arguments, capture_stdout=True, capture_stderr=True, check=False, cwd=BUILT)
    assert done.returncode == 0, done.stderr.decode()[-2000:]
    return done.stdout.decode().split()


async def test_hapis_client_reads_and_turns_pages(hospital: tuple[Place, str]) -> None:
    """It asks for the CapabilityStatement before anything else."""
    place, patient = hospital
    assert await said(place, patient, *java("Reader")) == [patient, str(OBSERVATIONS)]


async def test_fhirpy_reads_counts_and_takes_whole_charts(hospital: tuple[Place, str]) -> None:
    """It counts by asking for no entries."""
    place, patient = hospital
    command = (str(BUILT / "venv" / "bin" / "python"), str(HERE / "with_fhirpy.py"))
    found = await said(place, patient, *command)
    assert found == [patient, str(OBSERVATIONS), str(OBSERVATIONS), "searchset"]


async def test_fhir_kit_client_reads_and_turns_pages(hospital: tuple[Place, str]) -> None:
    """From its own folder, where its packages are."""
    place, patient = hospital
    assert await said(place, patient, "node", "with_fhir_kit.mjs") == ["4.0.1", patient, "20"]


@asynccontextmanager
async def provided(folder: Path, key: ECKey | RSAKey, upstream: str | None = None) -> AsyncIterator[Place]:
    """A gateway for whom oidc-provider is the house's identity provider; the program `payer` has this key."""
    port = await free_port()
    issuer, jwks = f"http://127.0.0.1:{port}", json.dumps(KeySet([key]).as_dict(private=False))
    process = subprocess.Popen(
        ["node", "provider.mjs", str(port), AUDIENCE, jwks],
        cwd=BUILT,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    )
    try:
        assert process.stdout is not None
        await trio.to_thread.run_sync(process.stdout.readline)
        async with place_in(folder, upstream, provider=issuer) as place:
            place.chain.now_ms = time.time_ns() // 1_000_000
            yield place
    finally:
        process.kill()
        process.wait()


async def test_tokens_of_a_certified_provider_are_understood(tmp_path: Path) -> None:
    """oidc-provider: its discovery document, its keys, and access tokens as RFC 9068 has them."""
    async with provided(tmp_path, ECKey.generate_key("P-384", auto_kid=True)) as place:
        issuer = place.issuer.url
        place.patient("ann", observation("pulse"))
        place.consent("ann")
        asked = {"grant_type": "client_credentials", "scope": "user/*.rs"}
        answer = await place.http.post(f"{issuer}/token", data=asked, auth=("dr-weber", "secret"))
        headers = {"Authorization": f"Bearer {answer.json()['access_token']}"}
        assert ids(await place.http.get(f"{place.url}/Observation?patient=ann", headers=headers)) == ["pulse"]


async def test_a_program_signs_in_by_its_own_key(tmp_path: Path) -> None:
    """As SMART's backend services do: it finds the token endpoint through the gateway, and shows no secret."""
    key = ECKey.generate_key("P-384", auto_kid=True)
    async with provided(tmp_path, key) as place:
        place.patient("ann", {"resourceType": "Claim", "id": "bill", "patient": {"reference": "Patient/ann"}})
        place.consent("ann", purposes=("HPAYMT",))
        place.staff("payer,claims,")
        found = (await place.http.get(f"{place.url}/.well-known/smart-configuration")).json()
        assert "client-confidential-asymmetric" in found["capabilities"]
        assert "ES384" in found["token_endpoint_auth_signing_alg_values_supported"]
        claims = {
            "iss": "payer",
            "sub": "payer",
            "aud": found["token_endpoint"],
            "jti": "1",
            "exp": int(time.time()) + 60,
        }
        asked = {
            "grant_type": "client_credentials",
            "scope": "system/*.rs",
            "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
            "client_assertion": jwt.encode({"alg": "ES384", "kid": key.kid}, claims, key, algorithms=["ES384"]),
        }
        answer = (await place.http.post(found["token_endpoint"], data=asked)).json()
        headers = {"Authorization": f"Bearer {answer['access_token']}"}
        assert ids(await place.http.get(f"{place.url}/Claim?patient=ann", headers=headers)) == ["bill"]
        assert [line.purpose for line in place.log("ann")] == ["HPAYMT"]
