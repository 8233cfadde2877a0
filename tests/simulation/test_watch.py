"""Faults of whole nodes in virtual time: each is named by all who can see it, and forgotten when it is over."""

from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from structlog.testing import capture_logs

from p2pledger.chain.transaction import parse, sign
from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.health.key_release.policy import ReleaseEntry
from p2pledger.health.threshold.capsule import Label
from p2pledger.health.threshold.key_release import AccessContext
from p2pledger.node.verifier import Submission
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Bytes16, Bytes32, Millis, Nonce, Signature
from p2pledger.sim.application import Put
from p2pledger.sim.whole.machine import Hazards
from tests.simulation.ward import HEALED_S, HOUR_MS, NAMED_S, Ward, running, troubles
from tests.support.alerts import shows

pytestmark = pytest.mark.slow

CLOCKS = {ProblemKind.CLOCK_OFF, ProblemKind.CLOCK_SET, ProblemKind.MEMBER_CLOCK_OFF, ProblemKind.CHAIN_TIME_AHEAD}


def test_a_clock_that_was_set_wrong_is_named_by_everybody(tmp_path: Path) -> None:
    """On one node by an hour, either way, and on all; half a minute after the clock is right, so is everything."""
    ward = Ward(tmp_path)

    async def story() -> None:
        await ward.is_well()
        for hour_ms in (HOUR_MS, -HOUR_MS):
            own, *others = await ward.sets_clocks(hour_ms, 0, 0, 0)
            assert own & CLOCKS == {ProblemKind.CLOCK_OFF, ProblemKind.CLOCK_SET}
            assert [seen & CLOCKS for seen in others] == [{ProblemKind.MEMBER_CLOCK_OFF}] * 3
            assert {trouble.member for trouble in troubles(ward.machines[1])} == {ward.machines[0].home.card.name}
            assert shows(ward.metrics(0), "ClockOff") and not shows(ward.metrics(1), "ClockOff")
            assert not set().union(*await ward.sets_clocks(0, 0, 0, 0)) & CLOCKS
            await trio.sleep(HEALED_S - 2 * NAMED_S)
            await ward.is_well()
        for offset_ms, kind in ((HOUR_MS, ProblemKind.CLOCK_SET), (0, ProblemKind.CHAIN_TIME_AHEAD)):
            assert [seen & CLOCKS for seen in await ward.sets_clocks(*[offset_ms] * 4)] == [{kind}] * 4

    ward.lives(story)


def test_a_member_that_is_away_is_named_and_the_rest_is_ready(tmp_path: Path) -> None:
    """As many as the consortium tolerates: worth an alert and a line in the log, but nobody's readiness."""
    ward = Ward(tmp_path)

    async def story() -> None:
        await ward.is_well()
        ward.loses(ward.machines[3], for_s=NAMED_S + 1)
        await trio.sleep(NAMED_S)
        assert ward.seen()[:3] == [{ProblemKind.MEMBER_AWAY}] * 3
        assert shows(ward.metrics(0), "FaultBudgetUsed") and not shows(ward.metrics(0), "NotReady")
        await ward.is_well()

    with capture_logs() as lines:
        ward.lives(story)
    about = {"trouble": ProblemKind.MEMBER_AWAY, "member": ward.machines[3].home.card.name}
    for event, level in (("trouble_seen", "warning"), ("trouble_over", "info")):
        found = [line for line in lines if line["event"] == event]
        assert [(line | about, line["log_level"]) for line in found] == [(line, level) for line in found]
        assert len(found) == 3, "once at each of the others"


@pytest.mark.long
def test_a_chain_that_stands_in_a_ceremony_says_why(tmp_path: Path) -> None:
    """Two of four stop for good while the first joint key is made: neither it nor any report gets through."""
    ward = Ward(tmp_path)

    async def story() -> None:
        while ward.machines[0].node is None or not shows(ward.metrics(0), "CeremonyStuck"):
            await trio.sleep(0.001)
        ward.loses(*ward.machines[2:])
        node = running(ward.machines[0])
        label = Label("record", node.engine.chain, bytes(16), bytes(32), bytes(32), 0, 1)
        await node.health.sharing.write_down(
            [ReleaseEntry(AccessContext(Bytes16(bytes(16)), Bytes32(bytes(32))), label, bytes(32))]
        )
        await trio.sleep(70)
        assert {ProblemKind.QUORUM_MISSING, ProblemKind.CHAIN_STANDS, ProblemKind.MEMBER_AWAY} <= ward.seen()[0]
        metrics = ward.metrics(0)
        assert shows(metrics, "NotReady") and shows(metrics, "Stalled")
        assert shows(metrics, "CeremonyStuck") and shows(metrics, "ReleasesUnreported")
        (standing,) = [trouble for trouble in troubles(ward.machines[0]) if trouble.kind == ProblemKind.CHAIN_STANDS]
        assert "2 validators can be reached, 3 are needed" in standing.reason

    ward.lives(story)


def test_dying_primaries_and_forged_signatures_are_counted(tmp_path: Path) -> None:
    """Each costs something, and many of them are worth an alert."""
    ward = Ward(tmp_path)

    async def story() -> None:
        await ward.is_well()
        for _ in range(2):
            primary = next(machine for machine in ward.machines if running(machine).engine.replica.is_primary)
            ward.loses(primary, for_s=5)
            await trio.sleep(NAMED_S)
        assert any(shows(ward.metrics(number), "ViewChanges") for number in range(4))
        good = parse(sign(running(primary).engine.chain, SigningKey(bytes(32)), Nonce(1), Millis(1), [Put(b"k", b"v")]))
        forged = replace(good, envelope=replace(good.envelope, signatures=(Signature(bytes(64)),)))
        running(primary).driver.submit(Submission([forged] * 100, lambda refusals: None))
        await trio.sleep(1)
        assert shows(running(primary).metrics.registry, "BadSignatures")

    ward.lives(story)


def test_a_renewed_disk_is_named_until_the_node_votes_again(tmp_path: Path) -> None:
    """P20: neither a young chain nor a restart amid the silence ends it early."""
    ward = Ward(tmp_path, seed=4)
    (machine,) = ward.losers

    async def story() -> None:
        await ward.is_well()
        machine.hazards = Hazards(loses_disk=True, down_s=(0.5, 0.5))
        while machine.node is None or not machine.node.engine.replica.recovery.is_silent:
            machine.kill("until it has a new disk")
            await trio.sleep(1)
        machine.hazards = Hazards(down_s=(0.5, 0.5))
        while running(machine).engine.replica.committed < 66:
            await trio.sleep(0.01)
        machine.kill("amid its silence")
        await trio.sleep(1)
        assert running(machine).engine.replica.recovery.is_silent
        await trio.sleep(HEALED_S)
        assert ward.seen() == [set()] * 4
        assert (
            max(running(machine).engine.peer_activity.members[machine.home.node].voted for machine in ward.machines)
            > 66
        )

    ward.lives(story)
