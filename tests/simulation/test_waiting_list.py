"""The example of a waiting list at its full size."""

from random import Random

import pytest

from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from tests.generated.fuzz.contract_programs import CALL
from tests.unit.contracts.test_version_two import EXAMPLES, Metered

pytestmark = pytest.mark.slow


@pytest.mark.long
def test_a_waiting_list_holds_100000_and_no_call_costs_more_than_its_price():
    program, state, random = check(translate((EXAMPLES / "organs.py").read_text())), {}, Random(1)

    def call(action, caller, *arguments):
        run = Metered(state, b"")  # A dictionary has no `scan`.
        program.actions[action](run, caller, *arguments)
        assert run.steps <= program.actions[action].steps
        state.update(run.writes)
        return run

    entries = [(-random.randrange(10), number, random.randbytes(16)) for number in range(100_000)]
    size = sum(call("add", CALL._replace(time_ms=at), who, "A", -urgency).added_bytes for urgency, at, who in entries)
    assert size < 32 << 20
    for number, (_, _, expected) in enumerate(sorted(entries)[:2_000]):
        ((_, offered),) = call("offer", CALL._replace(kind="agency"), number.to_bytes(16), "O").events
        assert expected in offered
