"""doctor: what several nodes say becomes one finding for each trouble, about whom it concerns."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from p2pledger.client.doctor import CAUGHT_HEIGHTS, LAG_HEIGHTS, ConsortiumDiagnosis, DoctorFinding
from p2pledger.client.links import Node
from p2pledger.client.node_survey import NodeSurvey
from p2pledger.engine.diagnosis import Check, Problem, ProblemKind, ValidatorHealth
from p2pledger.hospital.diagnosis import member_rows
from p2pledger.network.status_api import ConditionReply, Equivocation, MachineFacts, StatusReply, ValidatorStatus
from p2pledger.primitives.ids import ChainId, Height, NodeId

NAMES = ("Agency", "City", "Lakeside", "Mutual")
KEYS = {name: NodeId(bytes([at]) * 32) for at, name in enumerate(NAMES, start=1)}
CUT_OFF = Problem(ProblemKind.QUORUM_MISSING, "1 of 4 can be reached", "mend the links", Check.QUORUM_LINKED)


def status(name: str) -> StatusReply:
    """All is well, and everybody is linked."""
    return StatusReply(
        id=0,
        chain=ChainId(bytes(32)),
        version="0.2.0",
        node=KEYS[name],
        is_ready=True,
        epoch=0,
        view=0,
        is_active=True,
        height=Height(100),
        executed=Height(100),
        block_time_ms=0,
        primary=NAMES[0],
        n=4,
        f=1,
        q=3,
        pending_transactions=0,
        view_changes=0,
        equivocations=(),
        peers=tuple(ValidatorStatus(one, KEYS[one], True, Height(100)) for one in NAMES if one != name),
    )


def visit(name: str, *troubles: Problem) -> NodeSurvey:
    seen = tuple(ValidatorHealth(KEYS[one], one, True, True, Height(100), 0, 0) for one in NAMES)
    return NodeSurvey(Node("localhost", 1, KEYS[name]), status(name), ConditionReply(0, seen, troubles))


def silent(name: str) -> NodeSurvey:
    return NodeSurvey(Node("localhost", 1, KEYS[name]), failure="Connection refused")


def only(visits: Sequence[NodeSurvey]) -> DoctorFinding:
    (found,) = ConsortiumDiagnosis(visits).findings
    return found


@pytest.mark.parametrize(
    ("own", "theirs"),
    [
        (ProblemKind.CLOCK_OFF, ProblemKind.MEMBER_CLOCK_OFF),
        *((kind, ProblemKind.MEMBER_SILENT) for kind in ("asking", "journal_old", "behind", "votes_missing")),
    ],
)
def test_who_is_concerned_has_the_best_words(own: str, theirs: str) -> None:
    """What the others see of it is the same trouble."""
    others = [visit(name, Problem(theirs, "something is wrong with City", "ask City", member="City")) for name in NAMES]
    others[1] = visit("City", Problem(own, "this node's clock, or this node", "mend it"))
    assert only(others) == DoctorFinding("City", "its clock, or its node", "mend it", NAMES)


def test_a_node_that_says_it_does_not_vote_is_not_listed_as_voting() -> None:
    """On an idle chain, the others see no vote missing."""
    silenced = Problem(ProblemKind.JOURNAL_OLD, "it will not vote yet", "wait", Check.VOTING)
    rows = member_rows(ConsortiumDiagnosis([visit("Agency"), visit("City", silenced)]))
    assert [row["member"] for row in rows if not row["votes"]] == ["City"]


def test_a_node_that_is_cut_off_does_not_speak_for_the_chain() -> None:
    """It moves as long as one node finds nothing in its way; where all say the same, it concerns everybody."""
    found = ConsortiumDiagnosis([visit("Agency"), visit("City", CUT_OFF)])
    assert found.moves and [one.member for one in found.findings] == ["City"]
    assert "advancing without this node" in found.findings[0].remedy
    found = ConsortiumDiagnosis([visit("Agency", CUT_OFF), visit("City", CUT_OFF)])
    assert not found.moves and [(one.member, one.told_by) for one in found.findings] == [(None, ("Agency", "City"))]


def test_a_chain_without_a_quorum_has_no_member_to_spare() -> None:
    """And not fewer than none."""
    alone = tuple(ValidatorHealth(KEYS[one], one, one == "Agency", one == "Agency", Height(100), 0, 0) for one in NAMES)
    node = Node("localhost", 1, KEYS["Agency"])
    found = ConsortiumDiagnosis([NodeSurvey(node, status("Agency"), ConditionReply(0, alone, (CUT_OFF,)))])
    assert (found.moves, found.spare) == (False, 0)


def test_which_of_its_ports_is_closed_shows_by_who_reaches_a_member() -> None:
    """Clients or other nodes; who reaches neither takes it to be away."""
    assert "reaches its peers, but does not answer this client" in only([visit("Agency"), silent("City")]).reason
    away = Problem(ProblemKind.MEMBER_AWAY, "City cannot be reached", "is its node running?", member="City")
    assert (
        only([visit("Agency", away), visit("City")]).reason
        == "its node answers this client, but Agency cannot reach it"
    )
    agency = visit("Agency", away)
    assert agency.condition is not None
    seen = tuple(replace(one, is_heard=one.organisation != "City") for one in agency.condition.validators)
    unheard = NodeSurvey(agency.node, agency.status, replace(agency.condition, validators=seen))
    assert only([unheard, silent("City")]).reason == "its node does not answer: Connection refused"


def test_an_older_program_is_named() -> None:
    """By its number, or because it does not know a question that others do; where all are old, nobody is."""
    old = NodeSurvey(Node("localhost", 1, KEYS["City"]), replace(status("City"), version="0.1.0"))
    assert "older release (0.1.0)" in only([visit("Agency"), old]).reason
    assert ConsortiumDiagnosis([old]).findings == []


def runs_on(name: str, rules: int, **settings: int) -> NodeSurvey:
    told = visit(name)
    assert told.condition is not None
    values = {"mempool.transactions_max": 20_000, "p2p.idle_s_max": 30} | {
        key.replace("__", "."): value for key, value in settings.items()
    }
    machine = MachineFacts(9_000, 70, rules, tuple((key, str(value)) for key, value in values.items()))
    return NodeSurvey(told.node, told.status, replace(told.condition, machine=machine))


def test_whose_settings_differ_is_told_and_no_fault() -> None:
    """Which ones, with what most have."""
    found = ConsortiumDiagnosis(
        [runs_on("Agency", 1), runs_on("City", 1, mempool__transactions_max=7), runs_on("Mutual", 1)]
    )
    (unlike,) = found.remarks
    assert (found.findings, unlike.member) == ([], "City")
    assert unlike.reason.endswith("from the majority's (in brackets): mempool.transactions_max = 7 (20000)")


def test_nodes_that_stand_still_are_missed_before_their_links_end() -> None:
    """Their votes counted a moment ago, so nobody else complains yet."""
    still = [
        NodeSurvey(Node("", 0, KEYS[name]), failure="it says nothing", is_still=True) for name in ("City", "Mutual")
    ]
    found = ConsortiumDiagnosis([visit("Agency"), still[0]])
    assert (found.moves, found.spare, [one.member for one in found.findings]) == (True, 0, ["City"])
    found = ConsortiumDiagnosis([visit("Agency"), *still])
    assert not found.moves and found.findings[0].member is None
    assert found.findings[0].reason == "only 2 of 4 validators are voting and the quorum is 3; missing: City, Mutual"


def test_two_nodes_without_a_direct_link_are_told_once() -> None:
    """By both, of whom one may know why; nothing fails by it."""

    def without_link(name: str, other: str, failure: str) -> NodeSurvey:
        told = visit(name)
        assert told.condition is not None
        seen = [
            replace(one, is_linked=False, failure=failure) if one.organisation == other else one
            for one in told.condition.validators
        ]
        return NodeSurvey(told.node, told.status, replace(told.condition, validators=tuple(seen)))

    found = ConsortiumDiagnosis(
        [without_link("City", "Agency", ""), without_link("Agency", "City", "Connection refused")]
    )
    (note,) = found.remarks
    assert (found.findings, note.member) == ([], "City")
    assert note.reason == (
        "its node has no direct connection to Agency's, so other nodes relay their messages: Connection refused"
    )


def test_a_program_that_does_not_know_the_newest_rules_is_named() -> None:
    """Of the same version, too: rules that are open are known on trial only."""
    assert "versions up to 1, but others support 2" in only([runs_on("Agency", 2), runs_on("City", 1)]).reason


def test_whose_key_contradicts_itself_is_named_for_a_while() -> None:
    """By whoever saw it; what the chain has known for long is history."""

    def caught(recorded: int | None) -> NodeSurvey:
        told = Equivocation("City", KEYS["City"], "prepare", 0, 3, 7, None if recorded is None else Height(recorded))
        height = Height(CAUGHT_HEIGHTS + 100)
        agency = visit("Agency")
        return NodeSurvey(
            agency.node, replace(status("Agency"), height=height, equivocations=(told,)), agency.condition
        )

    for recorded in (None, 101):
        assert (only([caught(recorded)]).member, only([caught(recorded)]).told_by) == ("City", ("Agency",))
    assert ConsortiumDiagnosis([caught(100)]).findings == []


def test_a_node_of_0_1_0_is_behind_where_others_are_far_ahead() -> None:
    old = NodeSurvey(Node("localhost", 1, KEYS["City"]), status("City"))
    ahead = NodeSurvey(
        Node("localhost", 1, KEYS["Agency"]), replace(status("Agency"), height=Height(101 + LAG_HEIGHTS))
    )
    assert only([old, ahead]).reason == f"its node is at height 100, others are at {101 + LAG_HEIGHTS}"
