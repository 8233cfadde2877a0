"""Consents can name encounters, authors and records of the upstream server by their FHIR ids (IHE PCF)."""

from typing import Any

import pytest

from tests.support.consents import consent, data, deny, permit
from tests.unit.gateway.operations.test_consents import asked, sign
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.search.test_search import next_page

pytestmark = pytest.mark.slow


def to(reference: str) -> dict[str, str]:
    return {"reference": reference}


def encounter(name: str, **more: Any) -> dict[str, Any]:
    return {"resourceType": "Encounter", "id": name, "status": "finished", **more}


def hospital(place: Place) -> None:
    place.patient(
        "ann",
        *(encounter("stay"), encounter("ward", partOf=to("Encounter/stay")), encounter("visit")),
        observation("at-stay", encounter=to("Encounter/stay"), performer=[to("Practitioner/weber")]),
        observation("at-ward", encounter=to("Encounter/ward"), performer=[to("PractitionerRole/surgeon")]),
        observation("at-visit", encounter=to("Encounter/visit"), performer=[to("Practitioner/klein")]),
        observation("at-home", performer=[to("Patient/ann")]),
    )
    role = {"practitioner": to("Practitioner/weber"), "organization": to("Organization/clinic")}
    place.behind.put({"resourceType": "PractitionerRole", "id": "surgeon", **role})
    for kind, name in (("Practitioner", "weber"), ("Practitioner", "klein"), ("Organization", "clinic")):
        place.behind.put({"resourceType": kind, "id": name})


async def grant(place: Place, provision: dict[str, Any]) -> None:
    made = await asked(place, "POST", "Consent", consent(provision))
    assert made.status_code == 201, made.text
    await sign(place, "ann", made.json()["id"])


EVERY = {"at-stay", "at-ward", "at-visit", "at-home"}


@pytest.mark.parametrize("is_excluded", [True, False])
@pytest.mark.parametrize(
    ("meaning", "reference", "meant"),
    [
        ("related", "Encounter/stay", {"at-stay", "at-ward"}),
        ("related", "Encounter/ward", {"at-ward"}),
        ("authoredby", "Practitioner/weber", {"at-stay", "at-ward"}),
        ("instance", "Observation/at-visit", {"at-visit"}),
    ],
)
async def test_a_consent_permits_or_excludes_exactly_what_it_names(
    place: Place, meaning: str, reference: str, meant: set[str], is_excluded: bool
) -> None:
    """A stay includes its wards and a person their roles. A record is meant in its later versions too."""
    hospital(place)
    named = data(meaning, reference)
    await grant(place, permit(deny(**named)) if is_excluded else permit(**named))
    place.behind.put({**place.behind.records["Observation", "at-visit"].resource, "status": "amended"})
    shown = EVERY - meant if is_excluded else meant
    assert set(ids(await place.get("Observation?patient=ann"))) == shown
    assert {name for name in EVERY if (await place.get(f"Observation/{name}")).status_code == 200} == shown


async def test_excluding_an_organisation_excludes_those_who_wrote_for_it(place: Place) -> None:
    hospital(place)
    await grant(place, permit(deny(**data("authoredby", "Organization/clinic"))))
    assert set(ids(await place.get("Observation?patient=ann"))) == EVERY - {"at-ward"}


@pytest.mark.parametrize(("meaning", "reference"), [("related", "Encounter/e0"), ("instance", "Observation/o0")])
async def test_an_exclusion_costs_no_other_record_of_a_long_chart(place: Place, meaning: str, reference: str) -> None:
    """One access request can declare only 64 encounters and 256 records."""
    results = [observation(f"o{n}", encounter=to(f"Encounter/e{n % 100}")) for n in range(300)]
    place.patient("ann", *(encounter(f"e{n}") for n in range(100)), *results)
    await grant(place, permit(deny(**data(meaning, reference))))
    first = await place.get("Observation?patient=ann&_count=150")
    hidden = {one["id"] for one in results} - {*ids(first), *ids(await next_page(place, first))}
    assert hidden == ({"o0", "o100", "o200"} if meaning == "related" else {"o0"})


async def test_what_is_not_in_the_patients_chart_is_refused_alike(place: Place) -> None:
    hospital(place)
    place.patient("ben", encounter("bens"))
    answers = [
        await asked(place, "POST", "Consent", consent(permit(deny(**data("related", f"Encounter/{name}")))))
        for name in ("bens", "none")
    ]
    assert [(one.status_code, one.text) for one in answers] == [(422, answers[0].text)] * 2
    assert answers[0].json()["issue"][0]["expression"][0].startswith("Consent.provision.provision[0].data[0]")
