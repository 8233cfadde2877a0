"""No interaction reveals a record that the caller may not see (F-38).

Two hospitals differ only in one sensitive record of each type. Both get the same requests in the same order, and for
each request they must give the same answer, write the same log lines and metrics, and make the same requests to the
upstream server, the custodian service and the chain.

To cover a new interaction, add a `Step` to `steps`. The test is deterministic as long as nothing runs beside the
current step: trio's clock is frozen, and the chain's clock moves only with its blocks.
"""

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import httpx2
import pytest
from structlog.testing import capture_logs

from p2pledger.gateway.health import ops_app
from tests.unit.gateway.frozen_time import FrozenTime
from tests.unit.gateway.place import DEFAULT_LEASES, NO_LEASES, Place, about_ann, observation, place_in
from tests.unit.gateway.sources.test_overlay import HIV, shown

pytestmark = pytest.mark.slow

VERSION = {"meta": {"versionId": "1", "lastUpdated": "2024-01-01T00:00:00Z"}}


@dataclass(frozen=True)
class Step:
    """One request. If it starts an export, the step also fetches the manifest and all files."""

    method: str
    path: str
    body: Any = None
    who: str = "dr-weber"
    headers: Mapping[str, str] = field(default_factory=dict)
    may_look_up: bool = False
    """Whether the decision needs further records. Then the reads differ, which the manual names as a limit."""


@dataclass(frozen=True)
class Trace:
    """Everything that a step lets anybody observe."""

    answers: list[str]
    cost: Counter[str]
    """The requests to other services, and the changes of the metrics."""
    log: list[str]


def record(kind: str, name: str, **more: Any) -> dict[str, Any]:
    return {"resourceType": kind, "id": name, **about_ann(kind), **more}


def steps(kinds: Mapping[str, set[str]]) -> Iterator[Step]:
    """Yield the requests to compare. `kinds` has the interactions that the gateway offers for each type."""
    for kind, interactions in kinds.items():
        yield from steps_of_type(kind, interactions)
    for more in ("", "?_count=1"):
        yield Step("GET", f"Patient/ann/$everything{more}")
    for more in ("_summary=count", "_sort=-date", "_count=1", "_total=accurate", "_revinclude=Observation:has-member"):
        yield Step("GET", f"Observation?patient=ann&{more}")
    entries = [{"request": {"method": "GET", "url": "Observation/hidden"}}]
    yield Step("POST", "", {"resourceType": "Bundle", "type": "batch", "entry": entries})
    yield Step("POST", "Observation/_search?patient=ann")
    yield Step("GET", "Patient/ann/$export")
    yield Step("GET", "Group/ward/$export?_type=Observation,Condition,Group")
    yield Step("GET", "Group/ward/$export?_type=Observation&_since=2020-01-01T00:00:00Z")
    yield Step("GET", "Group/ward/$export?_type=Observation&_typeFilter=Observation?_id=hidden")
    yield Step("GET", "$export", who="payer")
    yield Step("GET", "Observation?patient=twin&_count=1")
    yield Step("GET", "Patient/twin/$everything")
    photo = {"resourceType": "Patient", "photo": [{"url": "Binary/hidden"}]}
    relative = {
        "resourceType": "Patient",
        "link": [{"type": "seealso", "other": {"reference": "RelatedPerson/hidden"}}],
    }
    yield from (Step("POST", "Patient", one) for one in (photo, relative))
    yield Step("PUT", "Patient/ann", relative | {"id": "ann", **VERSION})
    yield Step("POST", "Observation", record("Observation", "new", derivedFrom=[{"reference": "urn:uuid:hidden"}]))
    yield Step("POST", "Observation", record("Observation", "new"), headers={"If-None-Exist": "_id=hidden"})
    extension = [{"url": "urn:related", "valueReference": {"reference": "Observation/hidden"}}]
    yield Step("POST", "Patient", {"resourceType": "Patient", "extension": extension})
    for path in ("Observation?patient=survivor", "Patient/survivor/$everything", "Patient/ann/$summary"):
        yield Step("GET", path)
    yield Step("GET", "Observation/hidden-twin")
    yield Step("GET", "Observation?patient=survivor&_id=hidden-twin")
    yield Step("GET", "Patient/survivor/$export?_type=Observation")
    yield Step("GET", "DocumentReference/$docref?patient=ann")
    yield Step("GET", "Observation?_id=hidden", may_look_up=True)


def steps_with_lookups(interactions: set[str]) -> Iterator[Step]:
    """Yield the requests that meet a Provenance or an order which only a hidden record makes sensitive."""
    paths: tuple[str, ...] = ("Provenance?target=Observation/hidden", "Provenance/heir", "ServiceRequest/heir")
    paths += ("Observation?patient=ann&_revinclude=Provenance:target", "Patient/ann/$everything", "Patient/ann/$export")
    for step in (*steps_of_type("Provenance", interactions), *(Step("GET", path) for path in paths)):
        yield replace(step, may_look_up=True)


def steps_of_type(kind: str, interactions: set[str]) -> list[Step]:
    """Return each interaction of a type, aimed at its hidden record."""
    there = f"{kind}/hidden"
    every = {
        "read": [Step("GET", there)],
        "vread": [Step("GET", f"{there}/_history/1")],
        "history-instance": [Step("GET", f"{there}/_history")],
        "search-type": [Step("GET", f"{kind}?patient=ann"), Step("GET", f"{kind}?patient=ann&_id=hidden")],
        "create": [Step("POST", kind, record(kind, "new", basedOn=[{"reference": there}]))],
        "update": [Step("PUT", there, record(kind, "hidden", **VERSION))],
        "patch": [Step("PATCH", there, [{"op": "remove", "path": "/code"}])] * (kind == "Observation"),
    }
    return [step for name in sorted(interactions) for step in every[name]]


@pytest.mark.timeout(1_200)  # It needs a minute of CPU time, which a busy machine can stretch tenfold.
@pytest.mark.parametrize(
    "leases",
    [
        pytest.param(DEFAULT_LEASES, marks=pytest.mark.extended("exhaustive")),
        pytest.param(NO_LEASES, marks=pytest.mark.extended("hospital")),
    ],
    ids=["leases", "no-leases"],
)
async def test_hidden_records_leave_no_trace_in_any_interaction(
    tmp_path: Path, frozen_time: FrozenTime, leases: Mapping[str, float]
) -> None:
    without = await world(tmp_path / "without", frozen_time, leases, has_hidden_records=False)
    found = await world(tmp_path / "with", frozen_time, leases, has_hidden_records=True)
    assert len(found) > 400
    for (step, before), (_, after) in zip(without, found, strict=True):
        assert after.answers == before.answers, step
        assert (after.cost - before.cost, before.cost - after.cost) == (Counter(), Counter()), step
        assert after.log == before.log, step


async def world(
    folder: Path, time: FrozenTime, leases: Mapping[str, float], *, has_hidden_records: bool
) -> list[tuple[Step, Trace]]:
    """Run all steps in a new hospital."""
    folder.mkdir()
    async with place_in(folder, leases=leases) as place:
        place.patient("ann", observation("pulse"))
        place.consent("ann", purposes=("TREAT", "HPAYMT"))
        place.staff("dr-weber,physician,", "clerk,clerk,", "audit,auditor,", "payer,claims,")
        place.patient("twin", observation("twins"))
        place.consent("twin")
        replaced = [{"type": "replaced-by", "other": {"reference": "Patient/ann"}}]
        place.behind.put({"resourceType": "Patient", "id": "twin", "link": replaced})
        members = [{"entity": {"reference": f"Patient/{name}"}} for name in ("ann", "unknown")]
        place.behind.put({"resourceType": "Group", "id": "ward", "member": members})
        place.patient("survivor")
        place.consent("survivor")
        link = [{"type": "replaces", "other": {"reference": "Patient/duplicate"}}]
        place.behind.put({"resourceType": "Patient", "id": "survivor", "link": link})
        place.patient("duplicate", *([observation("hidden-twin", **HIV)] if has_hidden_records else []))
        place.consent("duplicate")
        link = [{"type": "replaced-by", "other": {"reference": "Patient/survivor"}}]
        place.behind.put({"resourceType": "Patient", "id": "duplicate", "link": link})
        kinds = await chart_types(place)
        of_provenance = kinds.pop("Provenance")
        for kind in kinds if has_hidden_records else ():
            place.behind.put(record(kind, "hidden", meta={**VERSION["meta"], **HIV["meta"]}))
        ops_app(place.running)  # Registers the gauges.
        await place.get("Patient/ann")  # The first access also asks the chain for the reader's nonce.
        traces = [(step, await trace(place, time, step)) for step in steps(kinds)]
        if has_hidden_records:  # Only now, or every `$everything` above would look up their targets.
            hidden = [{"reference": "Observation/hidden"}]
            place.behind.put(record("Provenance", "hidden", meta={**VERSION["meta"], **HIV["meta"]}))
            place.behind.put({"resourceType": "Provenance", "id": "heir", "target": hidden})
            place.behind.put(record("ServiceRequest", "heir", reasonReference=hidden))
        return traces + [(step, await trace(place, time, step)) for step in steps_with_lookups(of_provenance)]


async def chart_types(place: Place) -> dict[str, set[str]]:
    """Return the interactions of each type of a chart, from the gateway's CapabilityStatement."""
    stated = (await place.get("metadata")).json()["rest"][0]["resource"]
    chart = [one for one in stated if "patient" in {each["name"] for each in one.get("searchParam", ())}]
    kinds = {one["type"]: {each["code"] for each in one["interaction"]} for one in chart}
    del kinds["AuditEvent"], kinds["Consent"]
    return kinds


async def trace(place: Place, time: FrozenTime, step: Step) -> Trace:
    before = counters(place, time)
    headers = {**place.token(step.who, "user/*.cruds system/*.rs"), **step.headers}
    content = None if step.body is None else json.dumps(step.body)
    with capture_logs() as lines:
        answer = await place.http.request(step.method, f"{place.url}/{step.path}", headers=headers, content=content)
        answers = [answer]
        if answer.status_code == 202 and "content-location" in answer.headers:
            await time.exports_finished()
            answers += await exported(place, answer.headers["content-location"], headers)
    log = sorted(map(str, lines))
    assert not re.search("ann|hidden|Patient/[^{]", " ".join(log))
    texts = [re.sub(r"127\.0\.0\.1:\d+|[0-9a-f]{32}", "…", str((one.status_code, shown(one)))) for one in answers]
    cost = counters(place, time) - before
    for name in [name for name in cost if step.may_look_up and name.startswith(("behind:", "office:", "chain: Get"))]:
        del cost[name]
    return Trace(texts, cost, log)


async def exported(place: Place, status_url: str, headers: Mapping[str, str]) -> list[httpx2.Response]:
    """Return the manifest of a finished export, and its files."""
    headers = {**headers, "Accept": "application/fhir+ndjson, application/json"}
    manifest = await place.http.get(status_url, headers=headers)
    assert manifest.status_code == 200, manifest.text
    files = (*manifest.json()["output"], *manifest.json()["error"])
    return [manifest, *[await place.http.get(one["url"], headers=headers) for one in files]]


def counters(place: Place, time: FrozenTime) -> Counter[str]:
    """Return the requests made so far, the waits that hide a missing decision, and all metrics but durations."""
    samples = (one for family in place.running.registry.collect() for one in family.samples)
    durations = ("_bucket", "_sum", "_created")
    metrics = Counter({f"{one.name} {one.labels}": one.value for one in samples if not one.name.endswith(durations)})
    return place.asked() + metrics + Counter({"waited as long as a decision": time.decision_waits})
