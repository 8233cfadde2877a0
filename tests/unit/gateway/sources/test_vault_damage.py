"""A lost or altered vault file is reported as that, never as the patient's refusal, and a repair counts at once."""

import pytest

from tests.privacy.harness.play import play
from tests.privacy.oracle.queries import Search
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Fail, Relabel

pytestmark = pytest.mark.slow
_RESULT = Record("Observation", "rec001x", "ann", day="2024-06-01")
_SEARCH = Ask(Caller("dr-weber"), Search("Observation", "ann"))


def _answers(damaged_version, *steps):
    settings = Settings("vault", "basic-normal", fragile=((_RESULT.id, damaged_version),))
    start = State(settings, (Chart("ann", OURS, "ann"),), (Record("Patient", "ann", "ann"), _RESULT))
    return play(Case(start, steps)).exchanges


@pytest.mark.parametrize("damage", ["lost files", "altered files", "altered manifests"])
def test_a_damaged_record_is_an_outage_that_ends_with_its_repair(damage):
    during, after = _answers(1, Fail(damage), _SEARCH, Fail(None), _SEARCH)
    assert during.status == 503
    assert "lost or damaged" in during.text
    assert after.shown == [_RESULT]


def test_a_lost_correction_is_an_outage_until_the_vault_has_been_compared_with_the_chain():
    (during,) = _answers(2, Relabel(_RESULT.name, "PSY"), Fail("unchecked restore"), _SEARCH)
    assert (during.status, during.shown) == (503, [])
