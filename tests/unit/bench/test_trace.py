"""Moments of several validators become the steps of each transaction."""

from bench.pauses import Pause, pauses_table
from bench.trace import slowest, steps, table


def test_a_transaction_is_timed_where_it_came_in_and_its_block_where_it_was_proposed() -> None:
    """One whose way is not known whole is left out: it was under way when the trace began."""
    own = [
        (1.0, "port", "aa"),
        (1.1, "checked", "aa"),
        (1.2, "sealed", "aa"),
        (1.5, "prepared", "7"),
        (1.6, "committed", "7"),
        (1.8, "executed", "aa 7"),
        (1.8, "executed", "bb 7"),
    ]
    primary = [(1.4, "proposed", "7"), (1.7, "executed", "aa 7")]
    ways = steps([own, primary])
    assert ways == [[1.0, 1.1, 1.2, 1.4, 1.5, 1.6, 1.8]]
    assert table(ways).splitlines()[-1].split() == ["port", "to", "executed", "800.0", "800.0", "800.0"]


def test_a_long_job_is_charged_to_the_transactions_that_were_under_way() -> None:
    ways = [[second, second + 0.1] for second in range(9)] + [[9.0, 9.5]]
    pauses = [Pause("state flush", 9.1, 9.4, 0.02, False), Pause("state flush", 20.0, 21.0, 0.9, False)]
    assert pauses_table(pauses, ways, slowest(ways))[1] == [
        ("state flush", "other", "1", "300.0", "20.0", "20.0", "10%", "100%")
    ]
