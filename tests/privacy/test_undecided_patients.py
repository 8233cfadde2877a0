"""A patient who cannot be decided is left out of every kind of list, which then has a warning and no total."""

from dataclasses import replace

import pytest

from tests.privacy.harness.play import play
from tests.privacy.harness.upstream import UpstreamServer
from tests.privacy.harness.web import Response
from tests.privacy.oracle.queries import Plain, Search
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Fail, Wait

pytestmark = pytest.mark.slow
_STAY, _ANN = Record("Encounter", "rec001x", "ann", day="2024-06-01"), Record("Patient", "ann", "ann")
_START = State(
    Settings("overlay", "basic-normal", "trusting"),
    (Chart("ann", OURS, "ann"), Chart("bob", OURS, "bob")),
    (_ANN, _STAY, Record("Patient", "bob", "bob"), replace(_STAY, id="rec002x", chart="bob")),
)
_LISTS = {
    "Encounter?date=ge2020": _STAY,
    "Encounter?patient.family=Example": _STAY,
    "Encounter?_sort=patient.family": _STAY,
    "Patient?_has:Encounter:patient:date=ge2020": _ANN,
}
_UNANSWERABLE = [*(f"{one}&_summary=count" for one in _LISTS), "Patient?_has:Encounter:patient:_id=rec002x"]


def _check_lists_after(*failure):
    doctor, paths = Caller("dr-weber"), [*_LISTS, *_UNANSWERABLE]
    opening = [Ask(doctor, Search(kind, "ann")) for kind in ("Patient", "Encounter")]
    case = Case(_START, (*opening, *failure, *(Ask(doctor, Plain("GET", one)) for one in paths)))
    answers = dict(zip(paths, play(case).exchanges[len(opening) :], strict=True))
    for path, record in _LISTS.items():
        assert (answers[path].status, [*answers[path].shown]) == (200, [record]), path
        assert "cannot be decided" in answers[path].text, path
        assert "total" not in answers[path].replies[0].documents[0], path
    for path in _UNANSWERABLE:
        assert answers[path].status in (502, 503), path


def test_a_chart_that_needs_the_stopped_vault_service_fails_no_list():
    _check_lists_after(Fail("custodian"), Wait(2))


def test_a_patient_whose_links_the_server_cannot_look_up_fails_no_list(monkeypatch):
    working = UpstreamServer.answer

    async def answer(server, request):
        return Response(500) if request.target.startswith("/fhir/Patient?_id=bob") else await working(server, request)

    monkeypatch.setattr(UpstreamServer, "answer", answer)
    _check_lists_after()
