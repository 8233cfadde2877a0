"""Whatever a gateway serves has a generator. A new route, operation or resource type fails here until it has one."""

from dataclasses import replace
from functools import cache

import pytest

from tests.privacy.generators.cases import generate
from tests.privacy.harness.gateway import older_exchange
from tests.privacy.harness.play import play
from tests.privacy.oracle import queries
from tests.privacy.oracle.readers import SERVICE, Caller, Scope
from tests.privacy.oracle.records import DIRECTORY, FURTHER_DIRECTORY
from tests.privacy.oracle.resource_types import PATIENT_ELEMENTS
from tests.privacy.oracle.steps import Ask, Case, Store

pytestmark = pytest.mark.slow

_SEEDS = 120
_VARIANTS = {
    "overlay": {"lists_types": False},
    "vault": {},
    "at": {"other_is_old": True},
    "merged": {"other_is_old": False, "finds_by_identifier": True},
}
_INTERACTIONS = {
    "read": "GET /{type}/{id}",
    "vread": "GET /{type}/{id}/_history/{version}",
    "history-instance": "GET /{type}/{id}/_history",
    "search-type": "GET /{type}",
    "create": "POST /{type}",
    "update": "PUT /{type}/{id}",
    "patch": "PATCH /{type}/{id}",
    "delete": "DELETE /{type}/{id}",
    "batch": "POST (base)",
    "transaction": "POST /",
}


def _form(ask):
    """Return what decides which routes a request takes."""
    query = ask.query
    form = [getattr(query, name, None) for name in ("method", "level", "what", "deletes", "in_transaction")]
    form += [bool(getattr(query, name, None)) and repr(getattr(query, name)) for name in ("latest", "meta_by")]
    if isinstance(query, queries.Read):
        form += [query.name.startswith("Binary"), bool(query.version)]
    if isinstance(query, queries.Update) and not query.in_transaction:
        form += [query.how, query.is_conditional]
    if isinstance(query, queries.Create):
        form.append(query.record.type == "Binary")
    if isinstance(query, queries.Plain):
        form.append(query.path if "rec" not in query.path and "?" not in query.path else "")
    return type(query), ask.via == "batch" and isinstance(query, queries.Search), *form


def _reads_of_files(case):
    """Return the steps that store files and fetch them, which takes a search before the read."""
    stores = [one for one in case.steps if isinstance(one, Store) and one.records[-1].labelled_by == "document"]
    caller, patient = Caller(SERVICE, (Scope("system"),)), stores[-1].records[0].chart
    search = queries.Search("DocumentReference", patient if case.start.settings.mode == "at" else "ann")
    return [stores[-1], Ask(caller, search), Ask(caller, queries.Read(stores[-1].records[0].name))]


@cache
def _tour(mode):
    """Send one generated request of each form, to a gateway whose default policy lets it be answered."""
    cases = [generate(mode, seed) for seed in range(_SEEDS)]
    asks = (step for case in cases for step in case.steps if isinstance(step, Ask))
    forms = {_form(ask): ask for ask in asks if "twin" not in repr(ask)}
    asks = sorted(forms.values(), key=lambda ask: isinstance(ask.query, queries.Subscriptions))
    asks = [replace(one, caller=Caller(SERVICE, (Scope("system"),))) for one in asks if one.via != "portal"]
    asks += _reads_of_files(cases[0])
    settings = replace(cases[0].start.settings, policy="all-normal", limits=(), **_VARIANTS[mode])
    return play(Case(replace(cases[0].start, settings=settings), tuple(asks)))


def _tour_without_leases():
    case = generate("merged", 0)
    settings = replace(case.start.settings, policy="all-normal", limits=(), **_VARIANTS["merged"])
    with older_exchange():
        return play(Case(replace(case.start, settings=settings), tuple(_reads_of_files(case))))


def test_every_route_has_a_generator():
    tours = [*map(_tour, _VARIANTS), _tour_without_leases()]
    offered = set().union(*(one.offered_routes for one in tours))
    used = set().union(*(routes for one in tours for routes in one.routes.values()))
    assert len(offered) > 40
    assert sorted(offered - used) == []


@pytest.mark.parametrize("mode", ["overlay", "vault", "at"])
def test_everything_in_the_capability_statement_has_a_generator(mode):
    tour = _tour(mode)
    (statement,) = (x for one in tour.exchanges for x in one.resources if x["resourceType"] == "CapabilityStatement")
    (server,) = statement["rest"]
    used = {route.replace("/at/lake", "") for routes in tour.routes.values() for route in routes}
    known = {*PATIENT_ELEMENTS, *DIRECTORY, "Patient", "Binary", "AuditEvent", "Consent", "Subscription"}
    known.update(FURTHER_DIRECTORY)
    assert len(server["resource"]) > 20
    assert {one["type"] for one in server["resource"]} <= known
    for part in (server, *server["resource"]):
        assert {_INTERACTIONS[one["code"]] for one in part.get("interaction", ())} <= used
        for operation in part.get("operation", ()):
            if operation["name"] == "meta":
                assert "GET /{type}/{id}/$meta" in used
                continue
            if part.get("type") in FURTHER_DIRECTORY:  # These share a route, and return no patient's record.
                assert "GET /{type}/${operation}" in used
                continue
            assert any(f"/{part.get('type', '')}" in one and one.endswith(f"/${operation['name']}") for one in used)
