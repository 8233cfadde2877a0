"""Blocks, and the waiting time of a recovery at the desk, hold in worlds that crash, lie and partition."""

from types import SimpleNamespace

import pytest

from p2pledger.health.access import log
from p2pledger.health.consent import blocks
from p2pledger.health.consent import contracts as consents
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.enrolment import desk_recovery
from p2pledger.health.enrolment.desk_recovery import DeskRecoverySet, PatientReclaim, RecoveryOffer
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.sim import InvariantBroken, draw, run_plan
from p2pledger.sim.world import World
from p2pledger.state.view import StateView
from tests.simulation.admissions import HASH, PATIENT_KEYS, PIDS, STAFF, Admissions
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

PID = PIDS[0]


class Wary(Admissions):
    """A patient who blocks and unblocks staff, while the desk tries its recovery code at once.

    No run lasts as long as the waiting time, so the inherited check that her key never changes must hold.
    """

    def __init__(self) -> None:
        super().__init__()
        self._blocked: dict[bytes, bytes] = {}
        """The did that each block names, by consent id."""

    def submit(self, world: World, round_: int) -> None:
        at = world.random.randrange(world.n)
        if PID not in self._owners:
            self._set_up(world, at, round_ % 2)
            self._claim(world, at, PID)
            return
        world.random.choice([self._grant, self._grant, self._block, self._lift, self._take_over])(world, at, PID)
        self._ask(world, at, PID)

    def _block(self, world: World, at: int, pid: bytes) -> None:
        consent_id, did = world.random.randbytes(16), world.random.choice(STAFF).public[:16]
        self._blocked[consent_id] = did
        world.submit_signed(at, PATIENT_KEYS[pid], [ReaderBlock(consent_id, pid, "patient", "person", did, 2**50)])

    def _lift(self, world: World, at: int, pid: bytes) -> None:
        for consent_id in list(self._blocked)[-1:]:
            world.submit_signed(at, PATIENT_KEYS[pid], [ConsentRevoke(consent_id, "withdrawn")])

    def _take_over(self, world: World, at: int, pid: bytes) -> None:
        code = SigningKey(sha256(b"recovery code"))
        offer = RecoveryOffer(pid, code.public, STAFF[0].public[:16])
        world.submit_signed(at, SigningKey(world.random.randbytes(32)), [PatientReclaim(pid, HASH)], [code])
        world.submit_signed(at, world.consortium.accounts[0], [offer], [STAFF[0]])
        if world.random.random() < 0.5:
            world.submit_signed(at, PATIENT_KEYS[pid], [DeskRecoverySet(pid, is_allowed=True)])

    def check(self, state: StateView) -> None:
        fresh = log.check_lines(PID, log.lines(PID, state), log.head(PID, state))[self._judged[PID] :]
        for line in fresh:
            named = [consents.load(PID, one, state) for one, did in self._blocked.items() if did == line.actor]
            is_blocked = any(one and one.granted < line.height and one.revoked is None for one in named)
            assert line.decision != 0 or not is_blocked, "a blocked reader was allowed"
        super().check(state)


@pytest.mark.parametrize("seed", one_in(8, range(8)))
def test_the_invariants_hold_under_faults(seed: int) -> None:
    run_plan(draw(seed, 4, "nasty", 30), Wary())


@pytest.mark.parametrize(
    ("complaint", "module", "name", "broken"),
    [
        ("a blocked reader", blocks, "blocking", lambda *_: None),
        (
            "changed hands",
            desk_recovery,
            "parameters",
            SimpleNamespace(of=lambda _: SimpleNamespace(recovery_delay_min_ms=0)),
        ),
    ],
)
def test_a_contract_that_forgets_a_rule_is_caught(complaint, module, name, broken, monkeypatch) -> None:
    monkeypatch.setattr(module, name, broken)
    with pytest.raises(InvariantBroken, match=complaint):
        for seed in range(10):
            run_plan(draw(seed, 4, "calm", 60), Wary())
