"""Each known fault is still there, and its minimal case has nothing else that is unknown."""

import pytest

from tests.privacy.fault_cases import FAULT_CASES
from tests.privacy.oracle.known_faults import FAULTS
from tests.privacy.report import describe_case, explain
from tests.privacy.runner import run_case


def test_every_known_fault_has_one_minimal_case():
    assert sorted(FAULT_CASES) == sorted(one.name for one in FAULTS)


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_a_known_fault_is_still_there(fault):
    result = run_case(FAULT_CASES[fault.name])
    assert not result.new, f"{explain(result)}\n{describe_case(result)}"
    assert fault.name in result.known, "This fault is gone. Delete it from known_faults.py and fault_cases.py."
    pytest.xfail(f"until there is: {fault.fixed_by}")
