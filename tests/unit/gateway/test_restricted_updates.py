"""No update takes a record out of the patient's restriction, on a FHIR server or in a vault."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest

from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.health.consent.restrictions import ChartPart
from tests.consents import data, deny, permit
from tests.unit.gateway.place import Place
from tests.unit.gateway.test_belonging import OLD, TODAY, record, restrict, restrict_part, shown
from tests.unit.gateway.test_feeds import program
from tests.unit.gateway.test_overlay_write import FIRST, send
from tests.unit.gateway.test_upstream_consents import grant, to
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.slow
Ask = Callable[..., Awaitable[httpx2.Response]]
_HIDDEN = {"encounter": OLD, "performer": [to("Practitioner/klein")], "effectiveDateTime": "2019-03-04"}
_OPEN = {"encounter": to("Encounter/other"), "performer": [to("Practitioner/roth")], "effectiveDateTime": "2022-01-02"}
_CORRECT = {"encounter": TODAY, "effectiveDateTime": "2024-05-06"}
_CHART = [
    *(record(f"Encounter/{one}") for one in ("old", "other", "today")),
    record("Observation/put", **_HIDDEN, hasMember=[to("Observation/part")]),
    record("Observation/part", performer=_HIDDEN["performer"], effectiveDateTime="2019-03-04"),
    record("Observation/patched", **_HIDDEN),
    record("Observation/open", **_OPEN),
]
_EXCLUSIONS = {
    "Encounter/old": data("related", "Encounter/old"),
    "Practitioner/klein": data("authoredby", "Practitioner/klein"),
    "2019": {"dataPeriod": {"start": "2019-01-01", "end": "2019-12-31"}},
}


async def _check(write: Ask, read: Ask, excluded: str) -> None:
    changes: dict[str, Any] = _OPEN | _CORRECT
    patch = [{"op": "replace", "path": f"/{name}", "value": value} for name, value in changes.items()]
    for status in ("final", "amended"):  # The second update must not drop what the first has kept.
        for name in ("Observation/put", "Observation/open"):
            assert (await write("PUT", name, record(name, status=status, **_CORRECT))).status_code == 200
        assert (await write("PATCH", "Observation/patched?patient=ann", patch)).status_code == 200
        answer = await read("Observation?patient=ann")
        assert shown(answer) == {"open"} and "urn:p2pledger:corrected" not in answer.text
        assert (IN_DOUBT in answer.text) == (excluded != "2019")


@pytest.mark.parametrize("excluded", _EXCLUSIONS)
async def test_on_a_fhir_server(place: Place, excluded: str) -> None:
    place.patient("ann", *(one | FIRST for one in _CHART))
    place.behind.put({"resourceType": "Practitioner", "id": "klein"})
    await grant(place, permit(deny(**_EXCLUSIONS[excluded])))
    await _check(partial(send, place, **program(place)), place.get, excluded)


@pytest.mark.parametrize("excluded", _EXCLUSIONS)
async def test_in_a_vault(tmp_path: Path, excluded: str) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await place.take(*_CHART)
        if excluded == "2019":
            restrict_part(place, ChartPart(months=(201901, 201912)))
        else:
            restrict(place, excluded)
        await _check(partial(place.ask, who="feed", scope="system/*.cu"), partial(place.ask, "GET"), excluded)
