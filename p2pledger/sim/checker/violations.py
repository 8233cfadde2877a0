"""The exception for a violated invariant, and the time and memory bounds that a run must keep."""

VIEWS_KEPT = 8
"""The number of views above and below its own for which a replica keeps votes (P23)."""
VOTES_AGAIN_MS = 30_000
"""How soon after a machine fault an honest, running and connected validator must vote on new heights again (I9)."""


class InvariantBroken(AssertionError):
    """A run violated an invariant. The message starts with its number; `p2pledger.sim.checker` has the list."""


def liveness_bound_ms(f: int, timeout_ms: int, delay_max_ms: int, slack_ms: int = 0) -> int:
    """Return the time after healing within which every honest node must execute a new transaction (I9).

    At most f + 2 views are needed, each of which may take a full timeout plus six message delays. `timeout_ms` is the
    longest timeout of any node at the moment of healing, because that one must expire first. `slack_ms` covers the
    harness's own delays, such as messages still in flight and nodes that have just started.
    """
    return (f + 2) * (timeout_ms + 6 * delay_max_ms) + slack_ms


def statements_kept_max(n: int, window: int) -> int:
    """Return the maximum number of its peers' consensus messages that a replica may hold in memory (I10, P23).

    That is two PREPAREs and two COMMITs for each author, each height that is open for voting and each view that is
    kept; one PRE-PREPARE per height and view from the current view on; and one VIEW-CHANGE per author.
    """
    views = 2 * VIEWS_KEPT + 1
    return 2 * 2 * n * window * views + window * (VIEWS_KEPT + 1) + n


def views_bound(f: int, heights: int) -> int:
    """Return the maximum number of views that a healed network may take to commit this many heights (I13).

    At most f + 1 consecutive primaries fail, which gives f + 2 views per height. The same again is allowed for the
    height in progress, and for the view changes that nodes had already requested when the network healed.
    """
    return (f + 2) * (heights + 2)
