"""Generated cases keep the five properties, apart from the known faults."""

import pytest

from tests.privacy.__main__ import main
from tests.privacy.campaign import SHORT_RUN, run_seed
from tests.privacy.harness.gateway import older_exchange
from tests.privacy.report import explain

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("mode", "seed"), [(mode, seed) for mode, cases in SHORT_RUN.items() for seed in range(cases)])
def test_a_generated_case_keeps_the_properties(mode, seed):
    result = run_seed(mode, seed)
    assert not result.new, explain(result)


def test_an_export_says_whose_chart_has_only_a_partners_records():
    result = run_seed("vaults", 6)
    assert not result.new, explain(result)
    issues = [issue for one in result.judge.transcript.exchanges for issue in one.issues]
    assert ("warning", "Patient/bob") in {(one["severity"], one.get("diagnostics")) for one in issues}


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(one, marks=pytest.mark.extended("privacy")) for one in range(1, 10))]
)
def test_a_reader_from_another_member_keeps_the_properties_without_leases(seed):
    with older_exchange():
        result = run_seed("merged", seed)
    assert not result.new, explain(result)


@pytest.mark.extended("privacy")
@pytest.mark.timeout(4 * 3600)
def test_the_long_run_keeps_the_properties_and_every_route_meets_a_hidden_record():
    assert main([]) == 0, "the output above has the failed case, or the routes"
