"""Generated cases keep the five properties in front of each vendor's mock."""

from dataclasses import replace

import pytest

from tests.peers.vendors.mocks import MOCKS
from tests.privacy.campaign import VENDOR_RUN, run_seed
from tests.privacy.generators.cases import generate
from tests.privacy.report import explain
from tests.privacy.runner import run_case
from tests.privacy.vendors import with_vendor

pytestmark = pytest.mark.slow


def test_the_beginning_of_one_case_keeps_the_properties():
    case = with_vendor(generate("overlay", 0), "epic")
    result = run_case(replace(case, steps=case.steps[:8]))
    assert any(one.shown for one in result.judge.transcript.exchanges)
    assert not result.new, explain(result)


@pytest.mark.extended("privacy")
@pytest.mark.parametrize("vendor", MOCKS)
@pytest.mark.parametrize(("mode", "seed"), VENDOR_RUN)
def test_a_generated_case_keeps_the_properties(vendor, mode, seed):
    result = run_seed(mode, seed, vendor)
    assert not result.new, explain(result)
