"""What is wrong, in words: the judgement that status, /readyz, metrics, alerts and log have in common."""

from dataclasses import replace

import msgspec
import pytest

from p2pledger.engine.diagnosis import (
    MISSED_MS_MAX,
    Check,
    Condition,
    Problem,
    ProblemKind,
    ValidatorHealth,
    failed,
    judge,
)
from p2pledger.primitives.ids import Height, NodeId, View

NAMES = ("Agency", "City", "Lakeside", "Mutual")
HOUR_MS = 3_600_000
WELL = Condition(
    node=NodeId(bytes(32)),
    quorum=3,
    drift_ms=10_000,
    patience_ms=16_000,
    height=Height(9),
    view=View(2),
    is_active=True,
    primary="Lakeside",
    is_asking=False,
    silent_up_to=None,
    fetching=None,
    still_ms=0,
    ahead_ms=-500,
    set_ms=0,
    seen=tuple(
        ValidatorHealth(NodeId(bytes([at]) * 32), name, True, True, Height(9), 0, 20 * at)
        for at, name in enumerate(NAMES)
    ),
)
"""As the Agency's node sees itself and the others."""
VOTING = replace(WELL, seen=tuple(msgspec.structs.replace(one, voted=Height(10)) for one in WELL.seen))
"""All have voted for the next height."""
OBSERVING = replace(WELL, seen=(), sources=2)
"""As a node without a vote sees itself."""


def but(condition: Condition, who: str, **changes: object) -> Condition:
    """One validator differs."""
    seen = (msgspec.structs.replace(one, **changes) if one.organisation == who else one for one in condition.seen)
    return replace(condition, seen=tuple(seen))


def only(condition: Condition) -> Problem:
    (trouble,) = judge(condition)
    return trouble


def test_a_newcomer_reports_its_own_state_and_does_not_blame_the_members() -> None:
    unheard = tuple(msgspec.structs.replace(one, is_linked=False, is_heard=False) for one in WELL.seen)
    waiting = replace(WELL, node=NodeId(b"n" * 32), seen=unheard)
    problem = only(waiting)
    assert problem.kind == ProblemKind.NOT_ADMITTED and "member admit" in problem.remedy and problem.breaks
    catching_up = replace(but(waiting, "City", is_heard=True), fetching=Height(500))
    assert [one.kind for one in judge(catching_up)] == [ProblemKind.NO_SEAT, ProblemKind.BEHIND]


def test_a_newcomer_that_only_some_have_let_in_does_not_report_a_lost_quorum() -> None:
    unheard = tuple(msgspec.structs.replace(one, is_linked=False, is_heard=False) for one in WELL.seen)
    problem = only(but(replace(WELL, node=NodeId(b"n" * 32), seen=unheard), "City", is_heard=True))
    assert problem.kind == ProblemKind.NOT_ADMITTED and "1 of the 4" in problem.reason
    assert "recover" not in problem.remedy


def test_a_former_member_is_ready_while_it_follows_the_chain() -> None:
    former = replace(WELL, node=NodeId(b"n" * 32), has_left=True)
    assert judge(former) == []
    cut_off = but(but(former, "City", is_heard=False), "Mutual", is_heard=False)
    assert only(cut_off).breaks == Check.QUORUM_LINKED and "member admit" not in only(cut_off).remedy


def test_a_node_with_a_new_consensus_key_says_how_to_get_it_adopted() -> None:
    problem = only(replace(WELL, is_key_waiting=True))
    assert (problem.kind, problem.breaks) == (ProblemKind.NO_SEAT, Check.VOTING) and "member replace" in problem.remedy


def test_a_node_is_ready_while_nothing_breaks_a_check() -> None:
    assert judge(WELL) == judge(OBSERVING) == []
    assert failed(judge(but(WELL, "City", is_linked=False, is_heard=False))) == set(), "one of four may be away"


@pytest.mark.parametrize(
    ("condition", "kind", "check"),
    [
        (replace(WELL, unsigned="Connection refused"), ProblemKind.SIGNER_AWAY, Check.VOTING),
        (replace(WELL, is_asking=True), ProblemKind.ASKING, Check.VOTING),
        (replace(WELL, silent_up_to=(80, 4)), ProblemKind.JOURNAL_OLD, Check.VOTING),
        (but(WELL, "Agency", missed_ms=MISSED_MS_MAX + 1), ProblemKind.VOTES_MISSING, Check.VOTING),
        (replace(WELL, fetching=Height(500)), ProblemKind.BEHIND, Check.CAUGHT_UP),
        (replace(WELL, still_ms=16_001), ProblemKind.CHAIN_STANDS, Check.CHAIN_MOVES),
        (replace(OBSERVING, sources=0, unserved="full"), ProblemKind.NO_SOURCE, Check.CHAIN_MOVES),
        (replace(OBSERVING, is_stale=True), ProblemKind.KEPT_BEHIND, Check.CHAIN_MOVES),
        (replace(OBSERVING, fetching=Height(500)), ProblemKind.BEHIND, Check.CAUGHT_UP),
    ],
)
def test_what_keeps_a_node_from_being_ready_is_named(condition: Condition, kind: ProblemKind, check: Check) -> None:
    """It takes part, its votes count, a quorum can be reached, and the chain moves while there is work."""
    assert (only(condition).kind, failed(judge(condition))) == (kind, {check})


def test_a_disk_that_fills_up_is_named_while_the_node_is_ready() -> None:
    scarce = replace(WELL, scarce_mib=700)
    assert only(scarce).kind == ProblemKind.DISK_FULL and "700 MiB left" in only(scarce).reason
    stuck = replace(WELL, unarchived="no such folder")
    assert only(stuck).kind == ProblemKind.ARCHIVE_FAILED and "no such folder" in only(stuck).reason
    assert failed(judge(scarce)) == set()


def test_a_node_that_cannot_take_the_blocks_it_gets_says_why() -> None:
    """As behind a pruning, where waiting does not help."""
    trouble = only(replace(WELL, fetching=Height(500), refused="block 10 was pruned by its sender"))
    assert (
        "cannot use the blocks that it receives: block 10 was pruned" in trouble.reason and "snapshot" in trouble.remedy
    )


def test_a_member_that_cannot_be_reached_is_named_with_the_reason() -> None:
    away = but(WELL, "City", is_linked=False, is_heard=False, failure="Connection refused")
    assert only(away).reason == "City cannot be reached: Connection refused"


def test_without_a_quorum_the_missing_are_named() -> None:
    alone = but(but(WELL, "City", is_heard=False), "Mutual", is_heard=False)
    found = {trouble.kind: trouble for trouble in judge(replace(alone, still_ms=60_000))}
    assert found[ProblemKind.QUORUM_MISSING].breaks == Check.QUORUM_LINKED
    assert (
        "2 of 4" in found[ProblemKind.QUORUM_MISSING].reason
        and "City, Mutual" in found[ProblemKind.QUORUM_MISSING].reason
    )
    assert "2 validators can be reached, 3 are needed" in found[ProblemKind.CHAIN_STANDS].reason


def test_a_member_that_does_not_vote_is_named_though_it_is_linked() -> None:
    trouble = only(but(WELL, "Mutual", missed_ms=90_000, voted=Height(4)))
    assert (trouble.kind, trouble.member, trouble.breaks) == (ProblemKind.MEMBER_SILENT, "Mutual", None)
    assert trouble.reason == "Mutual has not voted for 1 min 30 s, last at height 4"


@pytest.mark.parametrize(("hour_ms", "how"), [(HOUR_MS, "ahead of"), (-HOUR_MS, "behind")])
def test_whose_clock_is_off_is_decided_by_the_others(hour_ms: int, how: str) -> None:
    """The others' clocks are the measure: of one member's, and of our own."""
    theirs = only(but(WELL, "City", clock_ms=hour_ms))
    assert (theirs.kind, theirs.member, theirs.breaks) == (ProblemKind.MEMBER_CLOCK_OFF, "City", None)
    assert how in theirs.reason
    ours = replace(WELL, seen=tuple(msgspec.structs.replace(one, clock_ms=-hour_ms) for one in WELL.seen))
    trouble = only(but(ours, "Agency", clock_ms=0))
    assert (trouble.kind, trouble.breaks) == (ProblemKind.CLOCK_OFF, Check.VOTING)
    assert f"1 h 0 min {how}" in trouble.reason


def test_a_small_offset_is_told_before_it_costs_votes() -> None:
    """Between a quarter of the drift and the drift the node is ready all the same."""
    ours = replace(WELL, seen=tuple(msgspec.structs.replace(one, clock_ms=4_000) for one in WELL.seen))
    trouble = only(but(ours, "Agency", clock_ms=0))
    assert (trouble.kind, trouble.breaks) == (ProblemKind.CLOCK_OFF, None)


def test_clocks_that_were_all_ahead_are_told_by_the_last_block() -> None:
    """And only then: a block is ahead of a clock that is itself behind, too."""
    assert only(replace(WELL, ahead_ms=HOUR_MS)).kind == ProblemKind.CHAIN_TIME_AHEAD
    behind = replace(WELL, seen=tuple(msgspec.structs.replace(one, clock_ms=HOUR_MS) for one in WELL.seen))
    assert only(replace(but(behind, "Agency", clock_ms=0), ahead_ms=HOUR_MS)).kind == ProblemKind.CLOCK_OFF


@pytest.mark.parametrize(
    ("condition", "words"),
    [
        (but(but(WELL, "City", clock_ms=HOUR_MS), "Mutual", clock_ms=-HOUR_MS), "clocks that are off: City, Mutual"),
        (
            replace(but(but(WELL, "City", clock_ms=None), "Mutual", clock_ms=None), ahead_ms=HOUR_MS),
            "the chain's time is ahead of the clocks, and these members run release 0.1.0, which waits until its "
            "clock has caught up: City, Mutual",
        ),
        (replace(WELL, fetching=Height(500)), "this node has not received the blocks up to 500 yet"),
        (
            but(but(WELL, "City", voted=Height(10)), "Agency", voted=Height(10)),
            "votes are missing from Lakeside, Mutual",
        ),
        (WELL, "nobody has voted for height 10; the primary is Lakeside"),
        (VOTING, "votes for height 10 do not make a quorum; the primary is Lakeside"),
        (replace(VOTING, is_active=False), "view 2 has not begun; its primary is Lakeside"),
    ],
)
def test_a_chain_that_stands_says_what_it_waits_for(condition: Condition, words: str) -> None:
    standing = replace(condition, still_ms=3 * HOUR_MS)
    (trouble,) = [one for one in judge(standing) if one.kind == ProblemKind.CHAIN_STANDS]
    assert trouble.reason.startswith("no block for 3 h 0 min although work is waiting") and words in trouble.reason


@pytest.mark.parametrize(
    "condition",
    [
        replace(WELL, ahead_ms=HOUR_MS),
        replace(but(WELL, "City", clock_ms=None), ahead_ms=HOUR_MS),
        but(WELL, "City", clock_ms=HOUR_MS),
        but(but(but(WELL, "City", clock_ms=9_000), "Lakeside", clock_ms=18_000), "Mutual", clock_ms=27_000),
    ],
)
def test_clocks_are_not_blamed_where_blocks_can_go_on(condition: Condition) -> None:
    """P3: time that is ahead goes on by a millisecond, and one primary whose time suits a quorum is enough."""
    (trouble,) = [one for one in judge(replace(condition, still_ms=HOUR_MS)) if one.kind == ProblemKind.CHAIN_STANDS]
    assert trouble.reason.endswith("nobody has voted for height 10; the primary is Lakeside")


@pytest.mark.parametrize("condition", [but(WELL, "City", is_heard=False), replace(OBSERVING, is_stale=True)])
def test_a_node_that_waits_for_its_disk_is_not_ready_and_blames_nobody_else(condition: Condition) -> None:
    trouble = only(replace(condition, still_ms=HOUR_MS, is_paused=True))
    assert (trouble.kind, trouble.breaks) == (ProblemKind.DISK_SLOW, Check.CAUGHT_UP)


@pytest.mark.parametrize(("count", "quorum", "must_act"), [(1, 1, True), (2, 2, True), (3, 2, False), (4, 3, False)])
def test_a_silent_node_is_told_to_wait_only_if_the_others_are_a_quorum(count: int, quorum: int, must_act: bool) -> None:
    seen = sorted(WELL.seen, key=lambda one: one.node != WELL.node)[:count]
    remedy = only(replace(WELL, silent_up_to=(80, 4), seen=tuple(seen), quorum=quorum)).remedy
    assert ("node rebuild-journal" in remedy, "and wait" in remedy) == (must_act, not must_act)
