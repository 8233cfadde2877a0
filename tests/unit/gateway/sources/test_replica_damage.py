"""A failover replica's lost or altered files are reported as such, and not only as "may come from a copy"."""

from dataclasses import replace

import pytest
import trio

from p2pledger.primitives.errors import Rejected
from p2pledger.records.vault_service import RecordService
from tests.privacy.harness.play import play
from tests.privacy.oracle.consents import Consent, Selection
from tests.privacy.oracle.queries import Everything, Export, Read, Search, Summary
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, THEIRS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Fail, Grant, Relabel, Wait

pytestmark = pytest.mark.slow
_CHARTS = (Chart("ann", OURS, "ann"), Chart("ann-there", THEIRS, "ann"))
_RESULT = Record("Observation", "rec001x", "ann-there", THEIRS, day="2024-06-01", arrival=1)
_ALLERGY = Record("AllergyIntolerance", "rec002x", "ann-there", THEIRS, day="2024-06-01", arrival=1)
_INTACT = Record("Observation", "rec003x", "ann-there", THEIRS, day="2024-05-01")
_DOCTOR = Caller("dr-weber")
_SEARCH = Ask(_DOCTOR, Search("Observation", "ann"))
_BRIEFING = Wait(6)
_FILE_DAMAGE = ["lost files", "altered files"]


def _answers(*steps, fragile=(_RESULT, _ALLERGY)):
    settings = Settings("vaults", "basic-normal", has_replica=True, fragile=tuple((one.id, 1) for one in fragile))
    patients = (Record("Patient", one.id, one.id, one.site) for one in _CHARTS)
    return play(Case(State(settings, _CHARTS, (*patients, _RESULT, _ALLERGY, _INTACT)), steps)).exchanges


def _failover(*damage):
    return _BRIEFING, Fail("other member", damage), Wait(1)


def _allergy_section(summary):
    composition = summary.replies[0].documents[0]["entry"][0]["resource"]
    return str(next(one for one in composition["section"] if "Allerg" in one["title"]))


@pytest.mark.parametrize("damage", _FILE_DAMAGE)
@pytest.mark.parametrize("purpose", [None, "BTG"])
def test_every_answer_that_lacks_a_damaged_record_says_so(damage, purpose):
    by_id = Read(_RESULT.name, shape=(("patient", "ann"),))
    queries = _SEARCH.query, Everything("ann"), Summary("ann"), Search("AllergyIntolerance", "ann"), by_id
    asks = (Ask(replace(_DOCTOR, purpose=purpose), one) for one in queries)
    export = Ask(_DOCTOR, Export("patient", ("ann",), types=("Observation",)))
    answers = search, everything, summary, allergies, read, exported = _answers(*_failover(damage), *asks, export)
    assert ["lost or damaged" in one.text for one in answers] == [True] * len(answers)
    assert all(_INTACT in one.shown for one in (search, everything, exported))
    assert "total" not in search.replies[0].documents[0]
    assert "lost or damaged" in _allergy_section(summary)
    assert (allergies.status, read.status) == (503, 503)


@pytest.mark.parametrize("damage", _FILE_DAMAGE)
def test_damage_to_a_hidden_record_is_not_mentioned(damage):
    hide = Grant(Consent(1, "ann-there", excludes=Selection("class", "AllergyIntolerance")))
    asks = Ask(_DOCTOR, Everything("ann")), Ask(_DOCTOR, Search("AllergyIntolerance", "ann"))
    everything, allergies = _answers(hide, *_failover(damage), *asks, fragile=[_ALLERGY])
    assert _INTACT in everything.shown and allergies.status == 200
    assert "damaged" not in everything.text + allergies.text


def test_a_file_that_is_lost_everywhere_causes_no_failover(monkeypatch):
    async def fetch_without_copies(service, refs):
        try:
            return await trio.to_thread.run_sync(service._vault.sealed_records, refs)
        except Rejected:
            return await service._from_copies(refs)

    monkeypatch.setattr(RecordService, "_sealed", fetch_without_copies)  # The harness names no replica holders.
    for answer in _answers(_BRIEFING, Fail("lost files"), _SEARCH, _SEARCH):
        assert answer.shown == [_INTACT]
        assert "lost or damaged" in answer.text and "from a copy" not in answer.text


def test_a_correction_that_the_replica_lacks_is_no_damage():
    """The correction may have hidden the record, as this one has."""
    (answer,) = _answers(_BRIEFING, Relabel(_RESULT.name, "PSY"), Fail("other member"), Wait(1), _SEARCH)
    assert answer.shown == [_INTACT]
    assert "from a copy" in answer.text and "damaged" not in answer.text


@pytest.mark.parametrize("damage", ["lost batches", "altered manifests"])
def test_a_batch_that_the_replica_can_no_longer_list_is_reported(damage):
    steps = *_failover(), _SEARCH, Fail("other member", (damage,))
    asks = (
        Ask(who, one) for who in (replace(_DOCTOR, purpose="BTG"), _DOCTOR) for one in (_SEARCH.query, Summary("ann"))
    )
    before, *during, after = _answers(*steps, *asks, Fail("other member"), _SEARCH)
    for answer in during:
        assert answer.status == 200 and "has lost records" in answer.text
    for answer in (before, after):
        assert {*answer.shown} == {_RESULT, _INTACT} and "has lost" not in answer.text


def test_a_lost_batch_does_not_reveal_a_closed_chart():
    block = Grant(Consent(1, "ann-there", "block", _DOCTOR.subject, ()))
    (answer,) = _answers(block, *_failover("altered manifests"), _SEARCH)
    assert not answer.shown and "lost" not in answer.text


def _unlisted_chart(*consents):
    """Return the answers to an emergency, while the replica can read no manifest of the chart."""
    asks = (Ask(replace(_DOCTOR, purpose="BTG"), one) for one in (_SEARCH.query, Summary("ann")))
    return _answers(*consents, *_failover("altered manifests"), *asks, fragile=(_RESULT, _INTACT))


def test_an_emergency_is_told_of_a_chart_of_which_the_replica_can_list_nothing():
    for answer in _unlisted_chart():
        assert _INTACT not in answer.shown and "has lost records" in answer.text


def test_a_chart_that_the_replica_cannot_list_stays_concealed_if_she_has_banned_the_glass():
    for answer in _unlisted_chart(Grant(Consent(1, "ann-there", forbids_glass=True))):
        assert "lost" not in answer.text
