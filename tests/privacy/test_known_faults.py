"""Each known fault is still there, and the minimal case of each fixed one finds nothing new."""

import pytest

from tests.privacy.fault_cases import FAULT_CASES
from tests.privacy.oracle.known_faults import FAULTS
from tests.privacy.report import describe_case, explain
from tests.privacy.runner import run_case


def test_every_known_fault_has_one_minimal_case():
    assert {one.name for one in FAULTS} <= set(FAULT_CASES)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(FAULT_CASES))
def test_a_known_fault_is_still_there_and_a_fixed_one_stays_fixed(name):
    result = run_case(FAULT_CASES[name])
    assert not result.new, f"{explain(result)}\n{describe_case(result)}"
    for fault in (one for one in FAULTS if one.name == name):
        assert name in result.known, "This fault is gone. Delete it from known_faults.py, and keep its case."
        pytest.xfail(f"until there is: {fault.fixed_by}")
