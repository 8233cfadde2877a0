"""A ward with its patients, for the tests of searches across patients."""

from tests.unit.gateway.disclosure.test_access_details import details

WARD = "Encounter?location=Location/ward&status=in-progress"


def ref(name):
    return {"reference": name}


def resource(name, /, **elements):
    kind, identifier = name.split("/")
    return {"resourceType": kind, "id": identifier, **elements}


def put(place, *resources):
    for one in resources:
        place.behind.put(one)


def admit(place, name, /, *records, ward="ward", consents=True, **stay):
    """Add a patient with a stay on a ward, and return her consent's card if she gives one."""
    location = [{"location": ref(f"Location/{ward}")}]
    place.patient(name, resource(f"Encounter/stay-{name}", status="in-progress", location=location, **stay), *records)
    put(place, resource(f"Patient/{name}", name=[{"family": name.title()}]))
    return place.consent(name) if consents else None


def entries(answer, mode="match"):
    assert answer.status_code == 200, answer.text
    return [one["resource"] for one in answer.json().get("entry", ()) if one["search"]["mode"] == mode]


def found(answer, mode="match"):
    return [one["id"] for one in entries(answer, mode)]


def warnings(answer):
    return [issue["details"]["text"] for one in entries(answer, "outcome") for issue in one["issue"]]


def rounds(place):
    """Return how often the gateway has submitted anything to the chain."""
    return place.node.asked["chain: SubmitMany"] + place.node.asked["chain: Submit"]


async def logged(place, name):
    """Return the records that a patient's log names."""
    return {one.partition("/_history")[0] for detail in await details(place, name) for one in detail.records}


async def all_pages(place, path):
    pages = [await place.get(path)]
    while links := [one["url"] for one in pages[-1].json()["link"] if one["relation"] == "next"]:
        pages.append(await place.get(links[0].removeprefix(f"{place.url}/")))
    return pages
