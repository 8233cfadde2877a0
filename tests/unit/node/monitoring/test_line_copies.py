"""A node knows which validators hold all log lines, and objects to giving up a disk too early."""

from types import SimpleNamespace

import pytest

from p2pledger.client.line_copies import objection, objection_to_wiping, summary
from p2pledger.engine.diagnosis import Problem
from p2pledger.engine.events import Now
from p2pledger.engine.messages import LinesHeld
from p2pledger.node.monitoring.gauges import MetricsCollector
from p2pledger.node.monitoring.line_copies import line_status
from p2pledger.node.monitoring.metrics import make_metrics
from tests.support.alerts import shows
from tests.support.ledger.line_keepers import CONSORTIUM, Keepers, made_up, rows_of

LOGS = made_up([3])
ALL, FETCHING, COUNTING, LOST = (
    LinesHeld(0, 0, True),
    LinesHeld(1_200, 0, True),
    LinesHeld(0, 0, False),
    LinesHeld(0, 1, True),
)
NODES = [key.public for key in CONSORTIUM.nodes]
NOW_MS = 60_000


def reports_of(*others, rows=None):
    """What node 0 knows. Another node is its `LinesHeld`, that with its age, an old release's troubles, or None."""
    keepers = Keepers(LOGS, rows_of(LOGS) if rows is None else rows)
    keepers.run(50)
    (own,), old = keepers.nodes, {}
    for node, said in zip(NODES[1:], others, strict=True):
        if isinstance(said, list):
            troubles = [Problem(kind, "", "") for kind in said]
            old[node] = SimpleNamespace(
                status=SimpleNamespace(version="0.3.0"), condition=SimpleNamespace(troubles=troubles)
            )
        elif said is not None:
            held, age_ms = said if isinstance(said, tuple) else (said, 0)
            own.lines.peers[node] = NOW_MS - age_ms, held
    engine = SimpleNamespace(
        lines=own.lines,
        executor=own.executor,
        router=own.router,
        me=NODES[0],
        replica=SimpleNamespace(validators=CONSORTIUM.founding.validators),
        charters=SimpleNamespace(name=lambda node: "ABCD"[NODES.index(node)]),
    )
    watch = SimpleNamespace(now=lambda: Now(NOW_MS, 0))
    return SimpleNamespace(own=SimpleNamespace(engine=engine, watch=watch), recent=lambda node, _: old.get(node))


@pytest.mark.parametrize(
    ("others", "holds_all", "may_leave"),
    [
        ((ALL, ALL, ALL), [True, True, True], True),
        ((ALL, ALL, None), [True, True, None], True),
        ((ALL, None, (ALL, 11_000)), [True, None, None], False),
        ((ALL, ALL, FETCHING), [True, True, False], False),
        ((ALL, ALL, COUNTING), [True, True, None], False),
        ((ALL, LOST, LOST), [True, False, False], False),
        (([], ["member_away"], ["behind"]), [True, True, None], True),
        (([], [], ["lines_missing"]), [True, True, False], False),
    ],
)
def test_a_copy_counts_only_on_a_validators_recent_word(others, holds_all, may_leave):
    status = line_status(reports_of(*others))
    assert [one.holds_all for one in status.validators] == [True, *holds_all] and status.copies_needed == 2
    assert (objection(status, [NODES[0]]) is None) == may_leave
    assert (objection_to_wiping(status, [NODES[0]]) is None) == all(holds_all)


def test_the_validator_that_lacks_lines_may_go_but_not_the_only_one():
    status = line_status(reports_of(ALL, ALL, FETCHING))
    assert summary(status) == "complete at 3 of 4 validators; D has 1,200 log lines left to fetch"
    assert objection(status, [NODES[3]]) is None and "no other validator" in objection(status, NODES)


def test_missing_lines_and_too_few_copies_raise_their_alerts():
    for rows, others, is_ill in ((None, (ALL, ALL, ALL), False), ({}, (ALL, FETCHING, None), True)):
        metrics, reports = make_metrics(), reports_of(*others, rows=rows)
        metrics.consensus_validators.set(4)
        MetricsCollector._read_lines(SimpleNamespace(metrics=metrics, engine=reports.own.engine, reports=reports))
        assert shows(metrics.registry, "LogLinesMissing") == shows(metrics.registry, "FewLogCopies") == is_ill
