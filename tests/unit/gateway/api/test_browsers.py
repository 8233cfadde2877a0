"""What a SMART application in a browser needs: CORS, launch capabilities, and many requests at once."""

from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from p2pledger.gateway.api.admission import WAITING_PER_CALLER_MAX, Admission
from p2pledger.gateway.api.responses.metadata import configuration
from p2pledger.gateway.config import LimitsSection, validate_config
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.place import Place, observation

OURS, STRANGE = {"Origin": "https://app.example"}, {"Origin": "https://else.example"}
ALLOWED = "access-control-allow-origin"


@pytest.mark.slow
async def test_discovery_is_open_to_every_origin(place: Place) -> None:
    for path in (".well-known/smart-configuration", "metadata"):
        answer = await place.http.get(f"{place.url}/{path}", headers=STRANGE)
        assert (answer.status_code, answer.headers[ALLOWED]) == (200, "*")
    assert answer.json()["rest"][0]["security"]["cors"] is True


@pytest.mark.slow
async def test_records_are_open_to_the_configured_origins_only(place: Place) -> None:
    place.patient("ann")
    place.consent("ann")
    url = f"{place.url}/Patient/ann"
    asks = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "authorization,purpose-of-use"}
    for origin, allowed in ((OURS, OURS["Origin"]), (STRANGE, None)):
        preflight = await place.http.options(url, headers=origin | asks)
        read, refused = [await place.http.get(url, headers=origin | one) for one in (place.token(), {})]
        assert (preflight.status_code == 200, read.status_code, refused.status_code) == (bool(allowed), 200, 401)
        for answer in (preflight, read, refused):
            assert answer.headers.get(ALLOWED) == allowed
            assert "access-control-allow-credentials" not in answer.headers
    assert "ETag" in (await place.get("Patient/ann", **OURS)).headers["access-control-expose-headers"]


@pytest.mark.parametrize("origin", ["https://app.example/", "app.example", "https://App.example", "https://a:443"])
def test_an_origin_that_no_browser_sends_is_refused(origin: str) -> None:
    settings: dict[str, Any] = {
        "base": "https://fhir.example",
        "mode": "vault",
        "ledger": {"nodes": [""], "office": ""},
    }
    settings["tokens"] = {"issuer": "https://login.example", "audience": "fhir"}
    validate_config(settings | {"cors_origins": ["*", "http://localhost:3000"]}, "test")
    with pytest.raises(ConfigError, match="as browsers send it"):
        validate_config(settings | {"cors_origins": [origin]}, "test")


def test_launch_capabilities_come_from_the_provider_and_the_settings() -> None:
    """What the gateway itself would have to implement is not taken over."""
    described = {"capabilities": ["launch-ehr", "smart-app-state", "permission-offline"]}
    found = configuration(described, ["launch-standalone", "launch-ehr"])["capabilities"]
    assert found == [*configuration({})["capabilities"], "launch-ehr", "permission-offline", "launch-standalone"]


@pytest.mark.slow
async def test_a_dozen_parallel_requests_of_a_new_user_are_all_answered(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    headers, statuses = place.token(), []

    async def ask() -> None:
        statuses.append((await place.http.get(f"{place.url}/Observation?patient=ann", headers=headers)).status_code)

    async with trio.open_nursery() as nursery:
        for _ in range(12):
            nursery.start_soon(ask)
    assert statuses == [200] * 12


async def finished(admission: Admission, callers: list[bytes], takes_s: float) -> list[tuple[float, str]]:
    """Send one request for each caller, in order. Return when and how each ended, in the order of ending."""
    ends = []

    async def request(caller: bytes) -> None:
        try:
            async with admission.admit(caller):
                await trio.sleep(takes_s)
            ends.append((trio.current_time(), "ok"))
        except RequestError:
            ends.append((trio.current_time(), "busy"))

    async with trio.open_nursery() as nursery:
        for caller in callers:
            nursery.start_soon(request, caller)
            await wait_all_tasks_blocked()
    return ends


async def test_requests_wait_for_their_turn_and_delay_no_other_caller(autojump_clock: MockClock) -> None:
    ends = await finished(Admission(LimitsSection()), [b"ann"] * 12 + [b"ben"], 1)
    assert ends == [(1, "ok")] * 9 + [(2, "ok")] * 4


async def test_the_wait_and_the_queue_are_bounded(autojump_clock: MockClock) -> None:
    ends = await finished(Admission(LimitsSection()), [b"ann"] * (8 + WAITING_PER_CALLER_MAX + 1), 11)
    assert ends == [(0, "busy")] + [(10, "busy")] * WAITING_PER_CALLER_MAX + [(11, "ok")] * 8


async def test_all_callers_together_are_bounded(autojump_clock: MockClock) -> None:
    admission = Admission(LimitsSection(requests=2, requests_of_one=1))
    ends = await finished(admission, [b"ann", b"ben", b"cem", b"ann", b"ann", b"ben"], 1)
    assert ends == [(0, "busy")] * 2 + [(1, "ok")] * 2 + [(2, "ok"), (3, "ok")]


async def test_the_entries_of_a_batch_do_not_queue_behind_it(autojump_clock: MockClock) -> None:
    admission = Admission(LimitsSection(requests_of_one=1))
    async with admission.admit(b"ann"):
        assert await finished(admission, [b"ann"] * 2, 1) == [(1, "ok")] * 2
