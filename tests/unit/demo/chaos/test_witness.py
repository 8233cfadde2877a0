"""What the clients of `make chaos` would notice."""

from p2pledger.demo.chaos.checks import differences


def test_lost_and_repeated_transactions_are_named() -> None:
    """Those that nobody acknowledged may be there, too: their clients never heard of it."""
    assert differences({b"a": 1, b"b": 1, b"c": 1}, [b"a", b"b"]) == ""
    assert differences({b"a": 1, b"c": 2}, [b"a", b"b"]) == "lost: 62; twice: 63"
