"""A forked worker can pass the library's errors to its parent. `multiprocessing.Pool` hangs on one that it cannot."""

import pickle

import pytest

from p2pledger import ContractUpgraded, Declined, OutcomeUnknown, Refused, Rejected
from p2pledger.client.contracts import ContractFault
from p2pledger.contracts.faults import Fault
from p2pledger.primitives.errors import Code


@pytest.mark.parametrize(
    "error",
    [
        Refused(Code.E_ROLE),
        Rejected(Code.E_QUOTA, "too many refusals"),
        Declined(7, "beds: this ward has no free bed"),
        ContractFault(1, "beds: no such row", Fault("no such row", ())),
        ContractUpgraded("beds has been retired"),
        OutcomeUnknown("order-17", "no node answers"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_survives_pickling(error):
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
