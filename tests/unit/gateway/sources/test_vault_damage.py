"""A lost or altered vault file is reported as that, never as the patient's refusal, and a repair counts at once."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest
import trio

from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.primitives.errors import Rejected
from p2pledger.records.vault_service import RecordService
from tests.privacy.harness.play import play
from tests.privacy.oracle.consents import Consent, Selection
from tests.privacy.oracle.queries import Everything, Export, Read, Search, Summary, Update
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Fail, Grant, Relabel, Restart, Wait

pytestmark = pytest.mark.slow
_RESULT = Record("Observation", "rec001x", "ann", day="2024-06-01")
_INTACT = Record("Observation", "rec002x", "ann", day="2024-05-01")
_DOCTOR = Caller("dr-weber")
_SEARCH = Ask(_DOCTOR, Search("Observation", "ann"))
_FILE_DAMAGE = ["lost files", "altered files"]


def _answers(damaged_version, *steps, others=(), policy="basic-normal"):
    settings = Settings("vault", policy, fragile=((_RESULT.id, damaged_version),))
    start = State(settings, (Chart("ann", OURS, "ann"),), (Record("Patient", "ann", "ann"), _RESULT, *others))
    return play(Case(start, steps)).exchanges


@pytest.mark.parametrize("damage", ["lost files", "altered files", "altered manifests"])
def test_a_damaged_record_is_an_outage_that_ends_with_its_repair(damage):
    during, after = _answers(1, Fail(damage), _SEARCH, Fail(None), _SEARCH)
    assert during.status == 503
    assert "lost or damaged" in during.text
    assert after.shown == [_RESULT]


@pytest.fixture
def restored_index(monkeypatch):
    """Let the index lack the lost batches too, as after a restore of the database, so that no listing reveals them."""
    monkeypatch.setattr(LostRecords, "_unnoted", lambda *_: [])


def test_a_lost_correction_that_the_index_lists_is_reported_at_once():
    (during,) = _answers(2, Relabel(_RESULT.name, "PSY"), Fail("unchecked restore"), _SEARCH, others=[_INTACT])
    assert during.shown == [_INTACT]
    assert "has lost records" in during.text


@pytest.mark.usefixtures("restored_index")
def test_a_lost_correction_is_an_outage_until_the_vault_has_been_compared_with_the_chain():
    (during,) = _answers(2, Relabel(_RESULT.name, "PSY"), Fail("unchecked restore"), _SEARCH)
    assert (during.status, during.shown) == (503, [])


@pytest.mark.parametrize("damage", _FILE_DAMAGE)
@pytest.mark.parametrize("purpose", [None, "BTG"])
def test_the_intact_records_are_served_at_once_with_a_warning_and_no_total(damage, purpose):
    queries = Search("Observation", "ann"), Everything("ann"), Summary("ann")
    asks = (Ask(replace(_DOCTOR, purpose=purpose), one) for one in queries)
    for answer in _answers(1, Fail(damage), *asks, others=[_INTACT]):
        assert answer.status == 200
        assert "lost or damaged" in answer.text
        assert "total" not in answer.replies[0].documents[0]
        assert _INTACT in answer.shown or isinstance(answer.query, Summary)
        assert answer.end_s - answer.start_s < 3


@pytest.mark.parametrize("damage", _FILE_DAMAGE)
def test_an_export_has_the_intact_records_and_a_warning(damage):
    export = Ask(_DOCTOR, Export("patient", ("ann",), types=("Observation",)))
    (answer,) = _answers(1, Fail(damage), export, others=[_INTACT])
    assert answer.shown == [_INTACT]
    assert "lost or damaged" in answer.text


@pytest.mark.parametrize("damage", _FILE_DAMAGE)
def test_whatever_needs_the_damaged_record_itself_still_fails(damage):
    update = Update(replace(_RESULT, version=2))
    count = Search("Observation", "ann", shape=(("_summary", "count"),))
    asks = (Ask(_DOCTOR, one) for one in (Read(_RESULT.name), count, update, replace(update, is_conditional=True)))
    _, *answers = _answers(1, Fail(damage), _SEARCH, *asks, others=[_INTACT])
    assert [one.status for one in answers] == [503] * 4


@pytest.mark.usefixtures("restored_index")
def test_a_lost_correction_hides_only_the_version_that_it_has_replaced():
    (during,) = _answers(2, Relabel(_RESULT.name, "PSY"), Fail("unchecked restore"), _SEARCH, others=[_INTACT])
    assert during.shown == [_INTACT]
    assert "lost or damaged" in during.text


@pytest.mark.parametrize("damage", [*_FILE_DAMAGE, "altered manifests"])
def test_damage_does_not_tell_a_closed_chart_from_a_strangers(damage):
    block = Grant(Consent(1, "ann", "block", _DOCTOR.subject, (), forbids_glass=True))
    stranger = Ask(_DOCTOR, Search("Observation", "nobody"))
    closed, unknown = _answers(1, block, Fail(damage), Restart(), Wait(1), _SEARCH, stranger)
    assert (closed.status, closed.replies[0].body) == (403, unknown.replies[0].body)


@pytest.mark.parametrize("purpose", [None, "BTG"])
def test_a_chart_that_cannot_be_listed_is_an_outage_for_a_reader_who_may_open_it(purpose):
    search = replace(_SEARCH, caller=replace(_DOCTOR, purpose=purpose))
    (during,) = _answers(1, Fail("altered manifests"), Restart(), Wait(1), search)
    assert during.status == 503
    assert "lost or damaged" in during.text


@pytest.mark.parametrize("only", [Selection("year", str(datetime.now(UTC).year)), Selection("record", _RESULT.name)])
def test_a_permission_for_a_part_makes_an_unlisted_chart_neither_empty_nor_closed(only):
    permission, block = Consent(1, "ann", only=only), Consent(2, "ann", "block", _DOCTOR.subject, ())
    damage = Fail("altered manifests"), Restart(), Wait(1), _SEARCH
    (permitted,) = _answers(1, Grant(permission), *damage, policy="deny")
    (blocked,) = _answers(1, Grant(permission), Grant(block), *damage, policy="deny")
    assert (permitted.status, blocked.status) == (503, 403)


def test_a_reader_is_told_of_a_loss_that_may_have_taken_all_that_her_permission_covers():
    permission = Grant(Consent(1, "ann", only=Selection("year", "2024")))
    block, stranger = Grant(Consent(2, "ann", "block", _DOCTOR.subject, ())), Search("Observation", "nobody")
    steps = permission, Fail("lost batches"), Wait(1), _SEARCH, block, Wait(1), _SEARCH, Ask(_DOCTOR, stranger)
    permitted, blocked, unknown = _answers(1, *steps, policy="deny")
    assert permitted.status == 403 and "has lost records" in permitted.text
    assert (blocked.status, blocked.replies[0].body) == (403, unknown.replies[0].body)


@pytest.mark.parametrize("damage", _FILE_DAMAGE)
def test_a_file_that_no_replica_has_is_damage_and_no_outage(damage, monkeypatch):
    async def fetch_without_copies(service, refs):
        try:
            return await trio.to_thread.run_sync(service._vault.sealed_records, refs)
        except Rejected:
            return await service._from_copies(refs)

    monkeypatch.setattr(RecordService, "_sealed", fetch_without_copies)  # The harness names no replica holders.
    (during,) = _answers(1, Fail(damage), _SEARCH, others=[_INTACT])
    assert during.shown == [_INTACT]
    assert "lost or damaged" in during.text
