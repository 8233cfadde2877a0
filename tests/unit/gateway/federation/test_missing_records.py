"""A merged chart has what a troubled partner can still serve, and says what it lacks. Time is virtual here."""

from datetime import date, timedelta
from urllib.parse import urlsplit

import pytest
import trio

from p2pledger.custodian.reads.chart_discovery import ChartDiscovery
from p2pledger.gateway.operations import summary, summary_results
from p2pledger.gateway.sources import overlay, page_fetch
from p2pledger.gateway.upstream import client, pace
from tests.privacy.harness import addresses
from tests.privacy.harness.play import play
from tests.privacy.oracle.consents import Consent, Merge, Selection
from tests.privacy.oracle.queries import Everything, Search, Summary
from tests.privacy.oracle.readers import Caller, Scope
from tests.privacy.oracle.records import OURS, THEIRS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Fail, Grant, Join, Part, Wait

pytestmark = pytest.mark.slow
DOCTOR, EMERGENCY = Caller("dr-weber"), Caller("dr-weber", purpose="BTG")
CHARTS = Chart("ann", OURS, "ann"), Chart("anna", THEIRS, "ann"), Chart("twin", THEIRS, "twin")
FIRST_PAGE = {"shape": (("_count", "6"),), "all_pages": False}
ALLERGIES, RESULTS = Search("AllergyIntolerance", "ann"), Search("Observation", "ann", **FIRST_PAGE)


def record(kind, number, chart="anna", day="2024-06-01"):
    return Record(kind, f"rec{number:03}x", chart, day=day, site=OURS if chart == "ann" else THEIRS)


def exchanges(settings, records, *steps):
    patients = (Record("Patient", one.id, one.id, site=one.site) for one in CHARTS)
    return play(Case(State(settings, CHARTS, (*patients, *records)), steps)).exchanges


def delay(monkeypatch, site, seconds_for):
    """Make a hospital's FHIR server take so long for a request of each type."""
    get = client.get_with_headers

    async def delayed(http, url, *more):
        if url.startswith(base := addresses.upstream(site)):
            kind = urlsplit(url.removeprefix(base)).path.strip("/").partition("/")[0]
            await trio.sleep(seconds_for(kind))
        return await get(http, url, *more)

    monkeypatch.setattr(client, "get_with_headers", delayed)


@pytest.mark.parametrize(
    ("mode", "by_identifier"), [("merged", True), ("merged", False), ("mixed", False), ("vaults", False)]
)
def test_a_chart_that_only_a_merge_has_closed_is_said_to_be_missing(mode, by_identifier):
    ours, theirs, visit = (
        record("AllergyIntolerance", 1, "ann"),
        record("AllergyIntolerance", 2),
        record("Encounter", 3, "twin"),
    )
    before, *closed, objected = exchanges(
        Settings(mode, "basic-normal", finds_by_identifier=by_identifier),
        (ours, theirs, visit),
        Grant(Consent(1, "twin", reader=OURS, excludes=Selection("visit", visit.name))),
        Ask(DOCTOR, ALLERGIES),
        Join(Merge(2, "anna", "twin")),
        Wait(2),
        *[Ask(DOCTOR, ALLERGIES)] * 2,
        Grant(Consent(3, "anna", "objection", purposes=())),
        Wait(2),
        Ask(DOCTOR, ALLERGIES),
    )
    assert {*before.shown} == {ours, theirs}
    assert [(one.shown, "a merge" in one.text) for one in closed] == [([ours], True)] * 2
    assert (objected.shown, "a merge" in objected.text) == ([ours], False), "her own choice stays concealed"


def test_a_vault_admits_to_a_chart_that_only_a_merge_has_closed(monkeypatch):
    """A console asks in the same way, and would otherwise say that the partner does not know her."""
    find, outcomes = ChartDiscovery.find, []

    async def noted(*request):
        outcomes.append(((found := await find(*request)).outcome, {level for _, level in found.coverage}))
        return found

    monkeypatch.setattr(ChartDiscovery, "find", noted)
    visit = record("Encounter", 1, "twin")
    hiding = Grant(Consent(1, "twin", reader=OURS, excludes=Selection("visit", visit.name)))
    steps = hiding, Join(Merge(2, "anna", "twin")), Wait(2), Ask(DOCTOR, ALLERGIES)
    exchanges(Settings("mixed", "basic-normal"), [visit], *steps)
    assert ("found", {"none"}) in outcomes


@pytest.mark.parametrize("kind", ["Observation", "Condition", "Patient"])
def test_a_type_that_hangs_at_the_partner_costs_an_emergency_only_that_type(monkeypatch, kind):
    others = record("AllergyIntolerance", 1), record("Procedure", 2)
    delay(monkeypatch, THEIRS, lambda asked: 3600 if asked == kind and trio.current_time() > 100 else 0.05)
    answers = exchanges(
        Settings("merged", "basic-normal", finds_by_identifier=True),
        (*others, record("Observation", 3), record("Condition", 4)),
        Ask(DOCTOR, ALLERGIES),
        Wait(100),
        Ask(EMERGENCY, Everything("ann", shape=(("_count", "50"),))),
        Wait(100),
        Ask(EMERGENCY, Summary("ann")),
    )
    for answer in answers[1:]:
        assert {*others} <= {*answer.shown}, (answer.end_s - answer.start_s, answer.query)
        assert "may be incomplete" in answer.text or "may be missing" in answer.text
    assert "did not answer" not in answers[1].text


def slow_chart(monkeypatch, site, *steps):
    """Return 300 results, for which the server would need 14 seconds, and the answers. All pages are scaled down."""
    for module in overlay, page_fetch, pace, summary, summary_results:
        monkeypatch.setattr(module, "PAGE_MAX", 12)
    chart, first_day = "ann" if site == OURS else "anna", date(2023, 1, 1)
    results = [record("Observation", at, chart, str(first_day + timedelta(at))) for at in range(300)]
    delay(monkeypatch, site, lambda kind: 0.14 if kind == "Observation" else 0.02)
    settings = Settings("merged", "basic-normal", finds_by_identifier=True, is_chart_long=True)
    return results, exchanges(settings, results, *steps)


@pytest.mark.parametrize("site", [OURS, THEIRS])
def test_a_long_chart_on_a_slow_server_loses_only_its_total(monkeypatch, site):
    asks = Ask(DOCTOR, RESULTS), Ask(EMERGENCY, Everything("ann", **FIRST_PAGE)), Ask(EMERGENCY, Summary("ann"))
    results, (search, everything, whole) = slow_chart(monkeypatch, site, *asks)
    assert {*search.shown} == {*results[-6:]}
    assert results[-1] in everything.shown and results[-1] in whole.shown
    for answer in search, everything:
        assert '"total"' not in answer.text and "may be missing" not in answer.text


def test_the_patient_herself_gets_a_page_of_it_too(monkeypatch):
    herself = Caller("ann", (Scope("patient"),), patient="ann", is_patient=True)
    _, (answer,) = slow_chart(monkeypatch, OURS, Ask(herself, RESULTS))
    assert (answer.status, len(answer.shown), '"total"' in answer.text) == (200, 6, False)


@pytest.mark.parametrize("site", [OURS, THEIRS])
def test_a_type_for_which_one_server_answers_404_is_said_to_be_missing(monkeypatch, site):
    get = client.get_with_headers

    async def misrouted(http, url, *more):
        path = addresses.upstream(site) + "/AllergyIntolerance"
        return await get(http, path + "/none" if url.startswith(path) else url, *more)

    monkeypatch.setattr(client, "get_with_headers", misrouted)
    ours, theirs = record("AllergyIntolerance", 1, "ann"), record("AllergyIntolerance", 2)
    for one in exchanges(
        Settings("merged", "basic-normal"), (ours, theirs), Ask(DOCTOR, ALLERGIES), Ask(EMERGENCY, ALLERGIES)
    ):
        assert (one.shown, "may be missing" in one.text) == ([theirs if site == OURS else ours], True)


@pytest.mark.parametrize("mode", ["merged", "mixed"])
def test_an_emergency_gets_the_partners_records_while_our_own_server_hangs(monkeypatch, mode):
    theirs = record("AllergyIntolerance", 2)
    delay(monkeypatch, OURS, lambda _: 3600 if trio.current_time() > 100 else 0.05)
    _, *answers = exchanges(
        Settings(mode, "basic-normal"),
        (record("AllergyIntolerance", 1, "ann"), theirs),
        Ask(DOCTOR, ALLERGIES),
        Wait(400),
        Ask(EMERGENCY, ALLERGIES),
        Wait(400),
        Ask(EMERGENCY, Everything("ann")),
    )
    for answer in answers:
        assert (answer.shown, "may be missing" in answer.text) == ([theirs], True), answer.text


def test_a_slow_capability_statement_does_not_delay_every_search(monkeypatch):
    refreshes = []

    def seconds_for(kind):
        if kind != "metadata" or trio.current_time() < 100:
            return 0.05
        refreshes.append(trio.current_time())
        return 4

    delay(monkeypatch, OURS, seconds_for)
    ours, ask = record("AllergyIntolerance", 1, "ann"), Ask(DOCTOR, Everything("ann"))
    answers = exchanges(Settings("merged", "basic-normal"), (ours,), ask, Wait(700), *[ask, Wait(15)] * 3)
    assert (all(ours in one.shown for one in answers), len(refreshes)) == (True, 1)


def test_a_partners_records_leave_a_duplicates_chart_with_the_separation():
    charts, theirs = (*CHARTS[:2], Chart("bob", OURS, "bob")), record("AllergyIntolerance", 1)
    patients = (Record("Patient", one.id, one.id, site=one.site) for one in charts)
    state = State(Settings("merged", "basic-normal", finds_by_identifier=True), charts, (*patients, theirs))
    ask = Ask(DOCTOR, Search("AllergyIntolerance", "bob"))
    steps = Join(Merge(1, "ann", "bob")), Wait(2), ask, Part(1), Wait(2), ask
    assert [one.shown for one in play(Case(state, steps)).exchanges] == [[theirs], []]


@pytest.mark.parametrize(("how", "is_separated"), [("desk", True), ("desk", False), ("links", False)])
def test_an_outage_of_the_vault_service_brings_back_no_number_of_a_former_duplicate(how, is_separated):
    charts, theirs = (*CHARTS[:2], Chart("bob", OURS, "bob")), record("AllergyIntolerance", 1)
    patients = (Record("Patient", one.id, one.id, site=one.site) for one in charts)
    state = State(Settings("merged", "basic-normal", finds_by_identifier=True), charts, (*patients, theirs))
    ask = Ask(DOCTOR, Search("AllergyIntolerance", "bob"))
    merged = Join(Merge(1, "ann", "bob", how)), Wait(2), ask
    steps = *merged, *[Part(1)] * is_separated, Wait(70), Fail("custodian"), ask
    assert [one.shown for one in play(Case(state, steps)).exchanges] == [[theirs], [] if is_separated else [theirs]]


def test_a_token_for_one_patient_finds_nothing_by_her_duplicates_number():
    charts, theirs = (*CHARTS[:2], Chart("bob", OURS, "bob")), record("AllergyIntolerance", 1)
    patients = (Record("Patient", one.id, one.id, site=one.site) for one in charts)
    state = State(Settings("merged", "basic-normal", finds_by_identifier=True), charts, (*patients, theirs))
    callers = (("bob", None), ("bob", "bob"), ("ann", "ann"))
    asks = (Ask(Caller("dr-weber", patient=limit), Search("AllergyIntolerance", one)) for one, limit in callers)
    answers = play(Case(state, (Join(Merge(1, "ann", "bob")), Wait(2), *asks))).exchanges
    assert [one.shown for one in answers] == [[theirs], [], [theirs]]
