"""What the members' nodes say together about faults of whole nodes, in virtual time, asked through one client port."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from p2pledger.client.doctor import ConsortiumDiagnosis
from p2pledger.client.node_survey import VISIT_S_MAX, survey_nodes
from p2pledger.sim.whole.machine import Hazards, Machine
from tests.simulation.ward import HOUR_MS, NAMED_S, Ward, running

pytestmark = pytest.mark.slow


async def diagnosis(ward: Ward, *asked: int) -> ConsortiumDiagnosis:
    async with ward.ledger(*(asked or (0,))) as ledger:
        return ConsortiumDiagnosis(await survey_nodes(ledger))


def names(ward: Ward) -> list[str]:
    return [machine.home.card.name for machine in ward.machines]


def test_one_client_port_is_enough_to_hear_all_members(tmp_path: Path) -> None:
    """Each tells of itself through the node that is asked; nothing is wrong, and one more could stop."""
    ward = Ward(tmp_path)

    async def story() -> None:
        await ward.is_well()
        well = await diagnosis(ward)
        assert {name for name, _, _ in well.answers} == set(names(ward))
        assert (well.moves, well.spare, well.findings, well.remarks) == (True, 1, [], [])

    ward.lives(story)


async def _clock_off(ward: Ward, sick: Machine) -> None:
    sick.wall_offset_ms = HOUR_MS
    await trio.sleep(NAMED_S)


async def _stopped(ward: Ward, sick: Machine) -> None:
    ward.loses(sick)
    await trio.sleep(NAMED_S)


async def _frozen(ward: Ward, sick: Machine) -> None:
    ward.freezes(sick)


async def _cut_off(ward: Ward, sick: Machine) -> None:
    ward.freezes(sick)
    await trio.sleep(4 * NAMED_S)


async def _disk_full(ward: Ward, sick: Machine) -> None:
    running(sick).watch.scarce_mib = lambda: 9
    await trio.sleep(1)


async def _disk_renewed(ward: Ward, sick: Machine) -> None:
    sick.hazards = Hazards(loses_disk=True, down_s=(0.5, 0.5))
    while sick.node is None or not sick.node.engine.replica.recovery.is_silent:
        sick.kill("until it has a new disk")
        await trio.sleep(2)
    while len(running(sick).links.up()) < len(ward.machines) - 1:  # Each peer dials again after its own backoff.
        await trio.sleep(0.1)


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (_clock_off, "its clock is 1 h 0 min ahead of that of the other members"),
        (_stopped, "cannot be reached: "),
        (_frozen, "its node does not report its status: it is linked, but did not answer within 2 s"),
        (_cut_off, "cannot be reached"),
        (_disk_full, "its disk has 9 MiB left"),
        (_disk_renewed, "its key may have signed votes that are missing from its journal"),
    ],
)
def test_each_fault_of_one_member_is_named(
    tmp_path: Path, fault: Callable[[Ward, Machine], Awaitable[None]], words: str
) -> None:
    """By asking another one, and soon: a node that stands still costs no more than three seconds."""
    ward = Ward(tmp_path, seed=4)
    (sick,) = ward.losers

    async def story() -> None:
        await ward.is_well()
        await fault(ward, sick)
        began_s = trio.current_time()
        found = await diagnosis(ward, next(at for at, one in enumerate(ward.machines) if one is not sick))
        assert trio.current_time() - began_s < VISIT_S_MAX
        assert {one.member for one in found.findings} == {sick.home.card.name}
        assert found.moves and any(words in one.reason for one in found.findings), found.findings

    ward.lives(story)


def test_a_lost_quorum_is_everybodys_trouble(tmp_path: Path) -> None:
    """With the members that are missing; also by what nodes of 0.1.0 tell."""
    ward = Ward(tmp_path)

    async def story() -> None:
        await ward.is_well()
        ward.loses(*ward.machines[2:])
        await trio.sleep(NAMED_S)
        standing = await diagnosis(ward, 0, 1, 2, 3)
        everybody, *others = standing.findings
        assert not standing.moves and everybody.member is None and "2 of 4 validators" in everybody.reason
        assert "p2pledger chain recover" in everybody.remedy
        assert {one.member for one in others} == set(names(ward)[2:])
        old = ConsortiumDiagnosis([replace(one, condition=None) for one in standing.visits])
        assert (old.moves, old.findings) == (False, standing.findings)

    ward.lives(story)


def test_a_closed_client_port_is_told_from_a_node_that_is_away(tmp_path: Path) -> None:
    """The node is heard through another one, so only its port or its address can be wrong."""
    ward = Ward(tmp_path)

    async def story() -> None:
        await ward.is_well()
        ward.shuts_client_port(ward.machines[1])
        found = await diagnosis(ward, 1, 0)
        (finding,) = found.findings
        assert (found.moves, found.spare, finding.member) == (True, 1, names(ward)[1])
        assert "reaches its peers, but does not answer this client: no answer in time" in finding.reason

    ward.lives(story)


def test_a_clock_that_takes_the_last_vote_is_why_the_chain_stands(tmp_path: Path) -> None:
    """One member is away, which the others bear, and then one more clock is off: all nodes run and are linked."""
    ward = Ward(tmp_path)
    away, late = ward.machines[3], ward.machines[1]

    async def story() -> None:
        await ward.is_well()
        ward.loses(away)
        late.wall_offset_ms = -HOUR_MS
        await trio.sleep(60)
        found = await diagnosis(ward)
        everybody, *others = found.findings
        assert not found.moves and everybody.member is None
        assert f"clocks that are off: {late.home.card.name}" in everybody.reason
        assert {one.member for one in others} == {away.home.card.name, late.home.card.name}

    ward.lives(story)
