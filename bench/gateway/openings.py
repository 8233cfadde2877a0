"""The load of a clinical application that opens a chart: twelve searches, four at a time, and then eight in turn."""

import json
from collections.abc import Iterable, Sequence, Set

import trio

from bench.gateway.clients import Answer, Ask, Client, client
from p2pledger.primitives.errors import Unavailable

SMALL_SEARCH = "AllergyIntolerance?patient="
"""A search with small results, so that the gateway dominates the measurement."""
_AT_ONCE = (
    "Patient?_id=",
    *(f"{kind}?patient=" for kind in ("AllergyIntolerance", "Condition", "MedicationRequest", "Encounter")),
    *(f"Observation?category={category}&patient=" for category in ("vital-signs", "laboratory")),
    *(f"{kind}?patient=" for kind in ("Immunization", "Procedure", "CarePlan", "CareTeam", "DiagnosticReport")),
)
_IN_TURN = (
    *(f"Observation?code={code}&patient=" for code in ("29463-7", "55284-4", "8302-2")),
    "Observation?category=survey&patient=",
    *(f"{kind}?patient=" for kind in ("Goal", "DocumentReference", "ImagingStudy", "Device")),
)
SEARCHES = len(_AT_ONCE) + len(_IN_TURN)
_SEARCH_S_MAX = 400.0
"""On a slow machine, counting the results of the longest chart can take minutes."""


async def open_chart(base: str, token: str, patient: str, more: str = "") -> list[Answer]:
    """Return the answers to the twenty searches. The page size is stated, because servers' defaults differ."""
    waiting, answers = iter(_AT_ONCE), list[Answer]()

    async def ask(connection: Client, paths: Iterable[str]) -> None:
        for path in paths:
            answers.append(await search(connection, f"{path}{patient}&_count=50{more}", token))

    async with client(base) as a, client(base) as b, client(base) as c, client(base) as d:
        async with trio.open_nursery() as nursery:
            for connection in (a, b, c, d):
                nursery.start_soon(ask, connection, waiting)
        await ask(a, _IN_TURN)
    return answers


async def search(connection: Client, path: str, token: str) -> Answer:
    """Send a search. Raise Unavailable if it fails or bypasses the chain, since that would falsify a measurement."""
    answer = await connection.ask(Ask(path, token, timeout_s=_SEARCH_S_MAX))
    if answer.status != 200 or "warning" in answer.headers:
        raise Unavailable(f"{path} got {answer.status}: {answer.headers.get('warning') or answer.body[:300]!r}")
    return answer


def records_in(answers: Sequence[Answer]) -> list[str]:
    """Return `Type/id` for each entry of these Bundles, sorted."""
    resources = (entry["resource"] for one in answers for entry in json.loads(one.body).get("entry", ()))
    return sorted(f"{one['resourceType']}/{one.get('id')}" for one in resources)


def require_complete(shown: Sequence[Answer], alone: Sequence[Answer], sensitive: Set[str]) -> None:
    """Raise Unavailable if a gateway has shown less than the FHIR server alone, apart from sensitive records.

    Where a search has several pages, their first ones may have other records, but not fewer.
    """
    records, paged = records_in(shown), [one for one in alone if _has_next_page(one)]
    if missing := {*records_in([one for one in alone if one not in paged])} - sensitive - {*records}:
        raise Unavailable(f"it lacks {len(missing)} records that the FHIR server shows, such as {min(missing)}")
    if len(records) < (least := sum(name not in sensitive for name in records_in(alone))):
        raise Unavailable(f"it shows {len(records)} records, but the FHIR server has {least} that are not sensitive")


def _has_next_page(answer: Answer) -> bool:
    return any(link["relation"] == "next" for link in json.loads(answer.body).get("link", ()))
