"""Nothing that leaves tells of a record that the caller may not see, whatever is asked (F-38).

Two hospitals differ in one sensitive record of each type. Every interaction that the interface lists has the same
answer at both, writes the same into log and metrics, and asks server, office and chain for the same.
"""

import json
import re
from collections import Counter
from typing import Any

import pytest
from structlog.testing import capture_logs

from p2pledger.gateway.access import member_directory
from p2pledger.gateway.access.timing import DecisionTiming
from p2pledger.gateway.health import ops_app
from tests.unit.gateway.place import Place, about_ann, observation
from tests.unit.gateway.test_export import finished
from tests.unit.gateway.test_export import lines as lines_of
from tests.unit.gateway.test_overlay import HIV, shown

VERSION = {"meta": {"versionId": "1"}}


def record(kind: str, name: str, **more: Any) -> dict[str, Any]:
    return {"resourceType": kind, "id": name, **about_ann(kind), **more}


def requests(kind: str, deeds: set[str]) -> list[tuple[str, str, Any]]:
    """Each interaction of a type, about its hidden record."""
    there, own = f"{kind}/hidden", record(kind, "hidden", **VERSION)
    refers = record(kind, "new", basedOn=[{"reference": there}])
    every = {
        "read": [("GET", there, None)],
        "vread": [("GET", f"{there}/_history/1", None)],
        "history-instance": [("GET", f"{there}/_history", None)],
        "search-type": [("GET", f"{kind}?patient=ann", None), ("GET", f"{kind}?patient=ann&_id=hidden", None)],
        "create": [("POST", kind, refers)],
        "update": [("PUT", there, own)],
    }
    return [one for deed in sorted(deeds) for one in every[deed]]


@pytest.mark.slow
async def test_hidden_records_leave_no_trace_in_any_interaction(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_directory, "_KEPT_MS", 3_600_000)  # longer than the test takes on the chain's clock

    async def wait(_: DecisionTiming) -> None:
        place.node.asked["waited as long as a decision"] += 1

    monkeypatch.setattr(DecisionTiming, "wait", wait)  # the class of an answer's time is counted, not timed
    # The staff list is checked again by the clock, whatever is asked. That must not fall into one of the two worlds.
    monkeypatch.setattr("p2pledger.gateway.access.member_directory._KEPT_MS", 3_600_000)
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    stated = (await place.get("metadata")).json()["rest"][0]["resource"]
    chart = [one for one in stated if "patient" in {each["name"] for each in one.get("searchParam", ())}]
    kinds = {one["type"]: {each["code"] for each in one["interaction"]} for one in chart}
    del kinds["AuditEvent"], kinds["Consent"]
    del kinds["Provenance"]  # Its targets must be looked up to decide on it; `test_search.py` compares its answers.
    asked = [one for kind, deeds in kinds.items() for one in requests(kind, deeds)]
    await place.get("Patient/ann/$everything")  # what is kept for a while is kept from now on
    asked += [("GET", f"Patient/ann/$everything{more}", None) for more in ("", "?_count=1")]
    tricks = ("_summary=count", "_sort=-date", "_count=1", "_total=accurate", "_revinclude=Observation:has-member")
    asked += [("GET", f"Observation?patient=ann&{more}", None) for more in tricks]
    entries = [{"request": {"method": "GET", "url": "Observation/hidden"}}]
    asked += [("POST", "", {"resourceType": "Bundle", "type": "batch", "entry": entries})]
    asked += [("POST", "Observation/_search?patient=ann", None)]
    for kind in (*kinds, "Patient"):
        await place.running.desk.ordinary(place.people["ann"].did, kind)
    ops_app(place.running)  # which brings the gauges
    without, export = await answers(place, asked), await exported(place)
    for kind in kinds:
        place.behind.put(record(kind, "hidden", meta={**VERSION["meta"], **HIV["meta"]}))
    found = await answers(place, asked)
    for one, before, after in zip(asked, without[0], found[0], strict=True):
        assert after == before, one
    assert (found[1] - without[1], without[1] - found[1]) == (Counter(), Counter())
    assert found[2] == without[2]
    assert await exported(place) == export


async def exported(place: Place) -> object:
    """The files of an export, and its errors."""
    found = (await finished(place, await place.get("Patient/ann/$export"))).json()
    return [(one["type"], await lines_of(place, one)) for one in found["output"]], found["error"]


def metrics(place: Place) -> Counter[str]:
    """All but times."""
    samples = (one for family in place.running.registry.collect() for one in family.samples)
    times = ("_bucket", "_sum", "_created")
    return Counter({f"{one.name} {one.labels}": one.value for one in samples if not one.name.endswith(times)})


async def answers(place: Place, asked: list[tuple[str, str, Any]]) -> tuple[list[object], Counter[str], list[str]]:
    """(what came, who was asked how often for what, the lines of the log)."""
    before, found, headers = place.asked() + metrics(place), list[object](), place.token(scope="user/*.cruds")
    with capture_logs() as lines:
        for method, path, body in asked:  # one after the other: those that come together share an access
            content = None if body is None else json.dumps(body)
            answer = await place.http.request(method, f"{place.url}/{path}", headers=headers, content=content)
            found.append((answer.status_code, shown(answer)))
    told = sorted(re.sub(r"'ms': \d+", "", str(line)) for line in lines)
    assert not re.search("ann|hidden|Patient/[^{]", " ".join(told))
    cost = place.asked() + metrics(place) - before
    del cost["office: FindPerson"]  # asked for once a minute, whatever is there
    return found, cost, told
