"""Whatever gateways answer during an outage reaches the patients' logs, through kills, lost commits and expiry."""

from collections import Counter

import pytest

from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.access_records import Decision
from p2pledger.sim.checker.journal import Asked, check_logged
from p2pledger.sim.gateway import run_seed
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

STEM, PID, SHOWN_S = b"12345678", b"p" * 16, 1_750_000_000
PLAIN, MARKED = b"p2gw...." + STEM, b"p2go" + SHOWN_S.to_bytes(4, "big") + STEM
DENIED = 40


@pytest.mark.long
@pytest.mark.parametrize("seed", range(18))
def test_the_log_gets_every_access(seed: int) -> None:
    assert run_seed(seed).reached["gateway killed after healing"]


def test_outages_bring_answers_from_the_journal_and_contradictions() -> None:
    """Two validators are the cheapest consortium that stalls while the hospital's own node runs."""
    situations = ("showed from its journal", "refused from its journal", "access contradicted", "killed after a commit")
    situations += ("journalled in its spool", "lost the reply to a commit")
    reached = Counter[str]()
    for seed in range(12):
        reached += run_seed(seed, 2).reached
        if all(reached[f"gateway {situation}"] for situation in situations):
            return
    pytest.fail(f"not all of {situations} were reached")


@pytest.mark.parametrize(("n", "rules"), one_in(3, [(1, 2), (4, 1), (7, 3)]))
def test_a_seed_repeats_itself_with_any_size_and_version(n: int, rules: int) -> None:
    assert run_seed(1, n, rules=rules).trace == run_seed(1, n, rules=rules).trace


@pytest.mark.parametrize(
    ("lines", "contradicted", "problem"),
    [
        ([(PLAIN, 0)], [], None),
        ([(PLAIN, DENIED), (MARKED, DENIED)], [PLAIN], None),
        ([], [], "does not have it"),
        ([(PLAIN, DENIED)], [PLAIN], "only that it was denied"),
        ([(MARKED, DENIED)], [], "privacy officer"),
        ([(b"p2go" + (SHOWN_S + 3600).to_bytes(4, "big") + STEM, 0)], [], "but the log says"),
    ],
)
def test_the_checker_judges_an_access_that_showed_records(
    lines: list[tuple[bytes, int]], contradicted: list[bytes], problem: str | None
) -> None:
    asked = [Asked(PLAIN, PID, True, SHOWN_S * 1000, SHOWN_S * 1000 + 500)]
    decisions = [Decision(access_id, PID, code, "none", None, "TREAT", 1, b"") for access_id, code in lines]
    if problem is None:
        check_logged(asked, decisions, contradicted)
    else:
        with pytest.raises(InvariantBroken, match=problem):
            check_logged(asked, decisions, contradicted)
