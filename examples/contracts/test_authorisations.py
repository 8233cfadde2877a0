"""Test the prior authorisation contract: call by call in a sandbox, and on simulated nodes that crash and lie."""

from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import pytest

from p2pledger.contracts import Call, Id, Unmet
from p2pledger.contracts.testing import Sandbox
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.sim import Plan, Result, Workload
from p2pledger.sim.contracts import ContractWorkload
from p2pledger.state.view import StateView

SOURCE = Path(__file__).with_name("authorisations.py").read_text()
HOSPITAL = Call(Id(b"h" * 16), "hospital", Id(b"h" * 16), roles=(), time_ms=0)
INSURER = Call(Id(b"i" * 16), "insurer", Id(b"i" * 16), roles=(), time_ms=0)
CASE, PAPERS, INVOICE = b"c" * 16, b"p" * 32, b"1" * 32
GRANTED = 6


@pytest.fixture
def granted() -> Sandbox:
    """Return the contract with a case that is granted for one day."""
    contract = Sandbox(SOURCE)
    contract.call("ask", HOSPITAL, case=CASE, insurer=INSURER.caller, units=10, papers=PAPERS)
    contract.call("grant", INSURER, case=CASE, units=GRANTED, days=1)
    return contract


def test_an_invoice_is_billed_once(granted: Sandbox) -> None:
    """The refused call changes nothing."""
    assert granted.call("claim", HOSPITAL, CASE, INVOICE, 4) == [("Claimed", {"case": CASE, "units": 4, "left": 2})]
    with pytest.raises(Unmet, match="billed before"):
        granted.call("claim", HOSPITAL, CASE, INVOICE, 1)
    assert granted.row("cases", CASE)["units"] == 2


def test_an_authorisation_expires(granted: Sandbox) -> None:
    """A test chooses the time through `Call`."""
    with pytest.raises(Unmet, match="expired"):
        granted.call("claim", HOSPITAL._replace(time_ms=24 * 3600 * 1000), CASE, INVOICE, 1)


class Billing(ContractWorkload):
    """Member 0 asks and bills, and member 1 grants. The calls repeat, and reach the chain in any order."""

    def __init__(self, source: str = SOURCE) -> None:
        # A call can overtake the `ask` of its case, and the contract reads `cases[case]` without testing for it.
        super().__init__(source, expected_faults={"grant": "there is no such row", "claim": "there is no such row"})

    def calls(self, random: Random, round_: int) -> Iterator[tuple[int, ContractCall]]:
        """Work on one of three cases."""
        case, invoice = bytes([random.randrange(3)]) * 16, bytes([random.randrange(3)]) * 32
        yield 0, self.call("ask", case, self.member(1), 10, PAPERS)
        yield 1, self.call("grant", case, GRANTED, 30)
        yield 0, self.call("claim", case, invoice, random.randint(1, 3))

    def check(self, state: StateView) -> None:
        """Assert that every granted unit is either left or on exactly one invoice."""
        invoices = self.rows("invoices", state)
        for case, row in self.rows("cases", state).items():
            billed = sum(units for (of, _), units in invoices.items() if of == case)
            assert row["stage"] == "asked" or billed + row["units"] == GRANTED >= billed, "the units do not add up"


def test_no_unit_is_billed_twice_amid_faults(fault_plan: Plan, run_world: Callable[[Plan, Workload], Result]) -> None:
    """The simulator calls `check` after every block on every honest node."""
    assert max(run_world(fault_plan, Billing()).heights) >= 20
