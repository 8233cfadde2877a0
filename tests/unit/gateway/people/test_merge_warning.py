"""The warning that a merge has closed a chart tells only of records that the reader would otherwise see."""

from dataclasses import replace

import pytest

from tests.privacy.harness.play import play
from tests.privacy.oracle.consents import Consent, Merge, Selection
from tests.privacy.oracle.queries import Search
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Grant, Join, Wait

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_newest_protocol", [True, False])
def test_a_record_that_she_has_hidden_herself_causes_no_warning(is_newest_protocol):
    hidden = Record("Observation", "rec001x", "ann", day="2024-06-01")
    closed, visit = replace(hidden, id="rec002x"), Record("Encounter", "rec003x", "twin", day="2024-06-01")
    charts = Chart("ann", OURS, "ann"), Chart("twin", OURS, "twin")
    records = *(Record("Patient", one.id, one.id) for one in charts), hidden, closed, visit
    start = State(Settings("overlay", "basic-normal", is_newest_protocol=is_newest_protocol), charts, records)
    searches = (Search("Observation", None, (("_id", one.id),)) for one in (hidden, closed))
    steps = (
        Grant(Consent(1, "ann", reader=OURS, excludes=Selection("record", hidden.name))),
        Grant(Consent(2, "twin", reader=OURS, excludes=Selection("visit", visit.name))),
        Join(Merge(3, "ann", "twin")),
        Wait(2),
        *(Ask(Caller("dr-weber"), one) for one in searches),
    )
    answers = [(one.shown, "merged chart is closed" in one.text) for one in play(Case(start, steps)).exchanges]
    assert answers == [([], False), ([], True)]
