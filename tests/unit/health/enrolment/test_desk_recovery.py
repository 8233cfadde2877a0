"""The desk can replace a lost key only if the patient has allowed it, and only after she could have objected."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.consent.proxies import DeceasedMark
from p2pledger.health.enrolment.desk_recovery import USABLE_MS, DeskRecoverySet, PatientReclaim, RecoveryOffer
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import KeyRotate
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, Enrolled
from tests.support.health.world import BERG, DAY_MS, NURSE, TAL, account
from tests.support.ledger.ledger import hash32, id16, key

NEW_KEY = key("new phone")
OFFER = RecoveryOffer(ANN, account("code"), id16("clerk"))


def offered() -> Enrolled:
    world = Enrolled().claimed()
    assert world.submit(ANN_KEY, DeskRecoverySet(ANN, is_allowed=True)) == Code.OK
    assert world.submit(BERG, OFFER, cosigners=[CLERK]) == Code.OK
    world.now_ms += DAY_MS
    return world


def reclaim(world: Enrolled, sender: SigningKey = NEW_KEY, code: str = "code") -> Code:
    return world.submit(sender, PatientReclaim(ANN, hash32("new box")), cosigners=[key(code)])


def test_the_code_replaces_the_key_once_and_the_history_says_so() -> None:
    world = offered()
    assert (reclaim(world, code="guess"), reclaim(world, NURSE)) == (Code.E_COSIGNERS, Code.E_DUP)
    assert (reclaim(world), reclaim(world, key("third"))) == (Code.OK, Code.E_COSIGNERS)
    assert not directory.may_act(ANN_KEY.public, world.state)
    assert world.submit(NEW_KEY, world.terms("consent")) == Code.OK
    last = [(one.kind, one.clerk) for one in world.history()[-2:]]
    assert last == [("recovery-code", id16("clerk")), ("recovered", None)]


def test_a_code_needs_the_patients_leave_her_custodian_and_a_clerk() -> None:
    world = Enrolled().claimed()
    assert world.submit(BERG, DeskRecoverySet(ANN, is_allowed=True)) == Code.E_NOT_OWNER
    assert world.submit(BERG, OFFER, cosigners=[CLERK]) == Code.E_NOT_OWNER
    assert world.submit(ANN_KEY, DeskRecoverySet(ANN, is_allowed=True)) == Code.OK
    assert (world.submit(TAL, OFFER, cosigners=[CLERK]), world.submit(BERG, OFFER)) == (Code.E_ROLE, Code.E_COSIGNERS)


@pytest.mark.parametrize(
    ("wait_ms", "code"),
    [
        (DAY_MS - 1, Code.E_TIMELOCK),
        (DAY_MS, Code.OK),
        (DAY_MS + USABLE_MS - 1, Code.OK),
        (DAY_MS + USABLE_MS, Code.E_EXPIRED),
    ],
)
def test_a_code_works_neither_early_nor_late(wait_ms: int, code: Code) -> None:
    world = offered()
    world.now_ms = world.history()[-1].time_ms + wait_ms
    assert reclaim(world) == code


def test_a_pending_code_is_not_issued_again() -> None:
    assert offered().submit(BERG, OFFER, cosigners=[CLERK]) == Code.E_DUP


def test_a_code_does_not_work_after_a_death() -> None:
    world = offered()
    assert world.submit(BERG, DeceasedMark(ANN, True, hash32("certificate")), cosigners=[TAL]) == Code.OK
    assert reclaim(world) == Code.E_DECEASED


@pytest.mark.parametrize("is_allowed", [True, False])
def test_the_current_key_cancels_a_code_even_after_the_wait(is_allowed: bool) -> None:
    world = offered()
    assert world.submit(ANN_KEY, DeskRecoverySet(ANN, is_allowed)) == Code.OK
    assert reclaim(world) == Code.E_COSIGNERS
    assert world.state.get(state_keys.recovery_code(OFFER.code_key)) is None


def test_a_code_does_not_replace_a_later_key() -> None:
    world = offered()
    assert world.submit(ANN_KEY, KeyRotate(ANN, account("later"), hash32("box")), cosigners=[key("later")]) == Code.OK
    assert reclaim(world) == Code.E_STATE
