"""Two vaults that differ in one record, which the caller may not see, give the same answer to everything (F-38)."""

import re
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.support.consents import consent, data, permit
from tests.unit.gateway.frozen_time import FrozenTime
from tests.unit.gateway.sources.test_overlay import HIV, shown
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow

VIRUS = {"reference": "Observation/virus"}
LABORATORYS = {"identifier": {"system": "urn:laboratory", "value": "7"}}
WARD = {"resourceType": "Encounter", "id": "ward", "subject": {"reference": "Patient/ann"}, "status": "finished"}

NUMBER = {"identifier": [LABORATORYS["identifier"]]}


def transaction(*resources: dict[str, Any]) -> dict[str, Any]:
    entries = [{"resource": one, "request": {"method": "POST", "url": one["resourceType"]}} for one in resources]
    return {"resourceType": "Bundle", "type": "transaction", "entry": entries}


CASES: list[tuple[str, str, str, Any, int]] = [
    ("dr-weber", "GET", "Observation?patient=ann&_id=x,virus", None, 200),
    ("dr-weber", "GET", "Observation/virus", None, 404),
    ("dr-weber", "GET", "Observation/virus/_history", None, 404),
    ("dr-weber", "GET", "Observation/virus/_history/1", None, 404),
    ("dr-weber", "GET", "Patient/ann/$accounting", None, 403),
    ("dr-weber", "POST", "Observation", finding("new"), 201),
    ("dr-weber", "POST", "Observation", finding("new", hasMember=[VIRUS]), 422),
    ("dr-weber", "POST", "Observation", finding("new", hasMember=[LABORATORYS]), 422),
    ("dr-weber", "POST", "Observation", finding("new", performer=[LABORATORYS]), 201),
    ("dr-weber", "POST", "", transaction(finding("new"), WARD), 200),
    ("dr-weber", "POST", "", transaction(finding("new", hasMember=[VIRUS]), WARD), 422),
    ("dr-weber", "PUT", "Observation/virus", finding("virus"), 404),
    ("dr-weber", "PUT", "Observation/x", finding("x", hasMember=[VIRUS]), 422),
    ("archive", "POST", "Consent", consent(permit(**data("instance", "Observation/virus"))), 422),
    ("archive", "POST", "Consent", consent(permit(**data("authoredby", "Practitioner/secret"))), 422),
    ("archive", "POST", "Consent", consent(permit()), 201),
    ("audit", "GET", "Consent?patient=ann", None, 200),
    ("audit", "GET", "Patient/ann/$accounting", None, 200),
]


async def test_a_hidden_record_in_a_vault_leaves_no_trace(tmp_path: Path, frozen_time: FrozenTime) -> None:
    """In no status, header or body, nor in what vault and chain are asked for.

    Clerks, who take consents down, and auditors see no records at all.
    """

    async def answers() -> tuple[list[tuple[str, str]], Counter[str]]:
        for who in ("archive", "audit", "dr-weber"):  # whom the chain knows from then on
            await place.ask("GET", "Observation?patient=ann&_id=x", who=who)
        before = cost()
        tag, found = (await place.ask("GET", "Observation/x")).headers["etag"], list[tuple[str, str]]()
        for who, method, path, body, status in CASES:
            answer = await place.ask(method, path, body, who, **{"If-Match": tag})
            assert answer.status_code == status, (who, method, path, answer.text)
            found.append((path, re.sub(r"[0-9a-f]{32}|[0-9]+", "…", str(shown(answer)))))  # new ids, and the time
        return found, cost() - before

    def cost() -> Counter[str]:
        return place.hospital.asked + Counter({"transactions": len(place.hospital.node.submitted)})

    hidden, worlds = finding("virus", performer=[{"reference": "Practitioner/secret"}], **NUMBER, **HIV), []
    for name, more in {"without": (), "with": (hidden,)}.items():
        (tmp_path / name).mkdir()
        async with vault_place(tmp_path / name) as place:
            await place.take(finding("x"), *more)
            worlds.append(await answers())
    assert worlds[0] == worlds[1]


async def test_counts_and_provenance_tell_of_no_hidden_record(tmp_path: Path) -> None:
    """Also for a token whose scope has a condition: each record that is shown has its Provenance, and no other."""
    order = {"resourceType": "ServiceRequest", "category": [{"coding": [{"code": "ours"}]}]}
    scope, found = "user/Patient.r user/ServiceRequest.rs?category=ours", list[object]()
    async with vault_place(tmp_path) as place:
        for record in (finding("x", **order), finding("virus", **order, **HIV)):
            await place.take(record)
            chart = (await place.ask("GET", "Patient/ann/$everything", scope=scope)).json()
            assert chart["total"] == 1, [entry["fullUrl"] for entry in chart["entry"]]
            one, provenance = (entry["resource"] for entry in chart["entry"])
            assert provenance["target"] == [{"reference": f"ServiceRequest/x/_history/{one['meta']['versionId']}"}]
            found.append((chart["total"], shown(await place.ask("GET", "ServiceRequest?patient=ann&_count=1"))))
    assert found[0] == found[1]
