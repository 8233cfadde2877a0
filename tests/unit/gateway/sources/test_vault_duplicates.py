"""A search of a vault is logged for each merged identity whose records it goes through."""

import pytest

from tests.privacy.harness.play import play
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.queries import Search
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Join, Wait

pytestmark = pytest.mark.slow
_CHARTS = Chart("ann", OURS, "ann"), Chart("twin", OURS, "twin")
_RECORDS = (
    *(Record("Patient", one.id, one.id) for one in _CHARTS),
    Record("Observation", "rec001x", "ann", day="2024-06-01"),
    Record("Observation", "rec002x", "twin", day="2020-06-01"),
)


@pytest.mark.parametrize("shape", [("_summary", "count"), ("_count", "1")])
def test_a_total_is_logged_for_a_duplicate_whose_records_it_only_counts(shape: tuple[str, str]) -> None:
    search = Ask(Caller("dr-weber"), Search("Observation", "ann", shape=(shape,), all_pages=False))
    steps = Join(Merge(1, "ann", "twin")), Wait(2), search
    transcript = play(Case(State(Settings("vault", "basic-normal"), _CHARTS, _RECORDS), steps))
    assert transcript.exchanges[-1].replies[0].documents[0]["total"] == 2
    (detail,) = (one for one in transcript.details.get("twin", ()) if one.reader == "dr-weber")
    assert not detail.records and detail.accesses
    assert detail.accesses <= {one.access for one in transcript.lines["twin"] if one.is_allowed}
