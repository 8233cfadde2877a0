"""Describe what `chart_costs` measures: each case's charts, and the requests that it sends."""

import json
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count

from bench.gateway.charts import copies
from bench.gateway.clients import Answer, client
from bench.gateway.openings import open_chart, search
from bench.gateway.weekly_charts import LONG_AGO, Resource, on_ward, weekly_chart
from p2pledger.demo.r4_server import R4Server

NATIONAL = "urn:example:national"
PLAIN, HIDDEN, VAULT, WARD, REFRESH = "overlay", "hidden visit", "vault", "ward", "ward, refreshed"
WARD_LOCATION: Resource = {"resourceType": "Location", "id": "ward", "meta": LONG_AGO}
_WARD_LIST = "Encounter?location=Location/ward&status=in-progress&_include=Encounter:patient&_count=200"
_SAMPLES = 6
_serials = count()
Work = Callable[[str, str, str], Awaitable[list[Answer]]]
"""Sends requests, given a base URL, a token and a patient's id."""


@dataclass(frozen=True, eq=False)
class Person:
    """A patient with a chart at each of the first hospitals. A chart begins with its Patient."""

    charts: Sequence[list[Resource]]
    mode: str = "overlay"
    hides_visit: bool = False

    def __post_init__(self) -> None:
        for chart in self.charts:
            chart[0]["identifier"] = [{"system": NATIONAL, "value": self.id}]

    @property
    def id(self) -> str:
        """Her id at the first hospital."""
        return str(self.charts[0][0]["id"])

    @property
    def gateway(self) -> tuple[str, int]:
        """The mode and the number of hospitals of the gateway through which she is read."""
        return self.mode, len(self.charts)

    @property
    def first_visit(self) -> str:
        return next(str(one["id"]) for one in self.charts[0] if one["resourceType"] == "Encounter")


@dataclass(frozen=True, eq=False)
class Case:
    """One row of the table. Its work is done for each of its people, by two physicians."""

    name: str
    people: Sequence[Person]
    work: Work = open_chart
    bystanders: Sequence[Person] = ()
    """Further patients who have to exist."""
    needs_hapi: bool = False
    """Whether the demo's FHIR server could not answer this by itself."""
    records: int | None = None
    """How many different records must be shown, if that is known without asking the FHIR server."""


def sample_cases(charts: int, hospitals: Sequence[int]) -> Iterator[Case]:
    """Yield the openings of sample charts, which have the same content in each case."""
    yield Case(PLAIN, [Person([_sample(at)]) for at in range(charts)])
    yield Case(HIDDEN, [Person([_sample(at)], hides_visit=True) for at in range(charts)])
    yield Case(VAULT, [Person([_sample(at)], "vault") for at in range(charts)])
    for number in hospitals:
        yield Case(f"{number} hospitals", [Person([_sample(at) for _ in range(number)]) for at in range(charts)])


def long_cases(mode: str, records: int, *, reads_all: bool) -> Iterator[Case]:
    """Yield the requests for one long chart. The first of them finds the caches empty."""
    name, people = f"{mode} {records:,}", [Person([weekly_chart(f"{mode} {records}", records)], mode)]
    yield Case(f"{name}, no totals", people, partial(open_chart, more="&_total=none"))
    yield Case(name, people)
    latest = partial(_all_pages, "Observation/$lastn?patient={}&category=laboratory")
    yield Case(f"{name}, $lastn", people, latest, records=14)
    if reads_all:
        everything = partial(_all_pages, "Patient/{}/$everything?_count=200")
        yield Case(f"{name}, $everything", people, everything, needs_hapi=True, records=len(people[0].charts[0]))


def ward_cases(patients: int) -> Iterator[Case]:
    """Yield a physician's first look at a ward's stays and patients, and her next one."""
    first, *others = (Person([on_ward(weekly_chart(f"ward {at}", 50), "ward")]) for at in range(patients))
    for name in WARD, REFRESH:
        yield Case(name, [first], partial(_all_pages, _WARD_LIST), others, needs_hapi=True, records=2 * patients)


def warm_up_person(mode: str, hospitals: int) -> Person:
    """Return a patient whose chart is opened only to sign everybody in."""
    return Person([_sample(0) for _ in range(hospitals)], mode)


def _sample(number: int) -> list[Resource]:
    ((_, bundle),) = copies(1, start=next(_serials) * _SAMPLES + number % _SAMPLES)
    chart = [{**one.resource, "meta": LONG_AGO} for one in R4Server([bundle]).records.values()]
    return sorted(chart, key=lambda one: one["resourceType"] != "Patient")


async def _all_pages(template: str, base: str, token: str, patient: str) -> list[Answer]:
    answers, paths = list[Answer](), [template.format(patient)]
    async with client(base) as connection:
        while paths:
            answers.append(await search(connection, paths[0], token))
            links = (one["url"] for one in json.loads(answers[-1].body)["link"] if one["relation"] == "next")
            paths = [url.partition("/" + base.rpartition("/")[2])[2].removeprefix("/") for url in links]
    return answers
