"""The requests that one lab value costs the upstream server. docs/reference/upstream-servers.md quotes these counts."""

from datetime import date, timedelta

import pytest

from p2pledger.service.http.client import client
from tests.peers.vendors.hosting import vendor_place
from tests.unit.gateway.place import observation

pytestmark = pytest.mark.slow

_LONG = pytest.mark.extended("privacy")


def dated(name, code, category, day):
    effective = str(date(2020, 1, 1) + timedelta(day))
    return observation(name, code, category=[{"coding": [{"code": category}]}], effectiveDateTime=effective)


@pytest.mark.parametrize(
    ("vendor", "others", "category", "requests"),
    [
        pytest.param("epic", 20, "vital-signs", 17, marks=pytest.mark.slow),
        pytest.param("epic", 20_000, "vital-signs", 11, marks=_LONG),
        pytest.param("epic", 20_000, "laboratory", 12, marks=_LONG),
        pytest.param("oracle-health", 20, "vital-signs", 5, marks=pytest.mark.slow),
        pytest.param("oracle-health", 20_000, "vital-signs", 8, marks=_LONG),
        pytest.param("oracle-health", 20_000, "laboratory", 10, marks=_LONG),
    ],
)
async def test_one_lab_value_costs_a_bounded_number_of_requests(tmp_path, vendor, others, category, requests):
    async with vendor_place(tmp_path, vendor) as (place, mock):
        chart = [dated(f"other-{number}", "8867-4", category, number // 20) for number in range(others)]
        place.patient("ann", dated("potassium", "2823-3", "laboratory", 500), *chart)
        place.consent("ann")
        place.behind.is_meant = lambda one, request: one.resource_type == request.path_params["type"]  # For speed.
        await place.get("Patient/ann")  # The first request also fetches the CapabilityStatement.
        mock.asked.clear()
        async with client(300) as place.http:  # The mock scans the whole chart for each search, in this process.
            answer = await place.get("Observation?patient=ann&code=2823-3")
        found = [one["resource"] for one in answer.json()["entry"]]
        assert [one["id"] for one in found if one["resourceType"] == "Observation"] == ["potassium"]
        assert len(mock.asked) == requests, "\n".join(mock.asked)
