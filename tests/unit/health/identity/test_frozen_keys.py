"""From protocol version 4 on, a frozen key cannot widen access."""

import pytest

from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException, actor_commit
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.restrictions import PermissionGrant, Restrict
from p2pledger.health.enrolment.desk_recovery import DeskRecoverySet, RecoveryOffer, desk_recovery_of
from p2pledger.health.identity.guardian_state import Freeze, GuardianSet, freeze_bytes, guardian_commit, sorted_commits
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, TWIN, Enrolled
from tests.support.health.guarded import AUNT, BROTHER, approvals, salt
from tests.support.health.world import BERG, DAY_MS, DOCTOR, FOREVER_MS, account, opening
from tests.support.ledger.ledger import HOUR_MS, hash32, id16, key
from tests.unit.health.consent.test_restrictions import upgraded

OK, NOTES = Code.OK, (id16("notes"),)
BLOCK = ReaderBlock(id16("hers"), ANN, "patient", "person", id16("nurse"), FOREVER_MS)
LIFT = ConsentRevoke(id16("hers"), "withdrawn")


class Robbed(Enrolled):
    """Ann's key is about to be stolen. By default, the nurse may read."""

    def __init__(self):
        super().__init__("basic-normal")

    def freeze(self):
        guardians, until_ms = (AUNT, BROTHER), self.now_ms + HOUR_MS
        commits = sorted_commits([guardian_commit(ANN, salt(name), account(name)) for name in guardians])
        assert self.submit(ANN_KEY, GuardianSet(ANN, 2, commits, 7 * DAY_MS, None, 0)) == OK
        approved = approvals(guardians, freeze_bytes(self.chain, ANN, until_ms))
        assert self.submit(BERG, Freeze(ANN, until_ms, approved)) == OK
        return self

    def appoint(self, name):
        self.register(name, "patient", BERG, "Berg")
        grant = ProxyGrant(ANN, id16(name), "attorney", ("consent",), 0, FOREVER_MS, hash32("deed"))
        assert self.submit(ANN_KEY, grant) == OK


@pytest.fixture
def world():
    return upgraded(Robbed().claimed())


PROTECTIONS = {
    "block": lambda _: BLOCK,
    "restriction": lambda _: Restrict(id16("hers"), ANN, "patient", 0, FOREVER_MS),
    "future restriction": lambda world: Restrict(id16("hers"), ANN, "patient", world.now_ms + DAY_MS, FOREVER_MS),
    "objection": lambda world: world.terms("hers", base="deny"),
    "exclusion": lambda world: world.terms("hers", exceptions=(PolicyException(compartments=NOTES),)),
    "default turned off": lambda world: world.terms("hers", compartments=NOTES),
    "emergency ban": lambda world: PermissionGrant(world.terms("hers", btg="never")),
    "emergency list": lambda world: PermissionGrant(world.terms("hers", btg="named", btg_commits=(hash32("GP"),))),
}


@pytest.mark.parametrize("kind", PROTECTIONS)
def test_a_frozen_key_lifts_nothing_until_the_freeze_ends(world, kind):
    """F-25."""
    assert world.submit(ANN_KEY, PROTECTIONS[kind](world)) == OK
    assert world.freeze().submit(ANN_KEY, LIFT) == Code.E_FROZEN
    assert world.submit(DOCTOR, LIFT) == Code.E_NOT_OWNER, "a stranger learns nothing"
    world.now_ms += HOUR_MS
    assert world.submit(ANN_KEY, LIFT) == OK


def test_a_proxy_whom_the_thief_has_appointed_lifts_nothing(world):
    world.appoint("accomplice")
    assert world.submit(ANN_KEY, BLOCK) == OK
    assert world.freeze().submit(key("accomplice"), LIFT) == Code.E_FROZEN
    assert world.code() == Code.E_OBJECTION


def test_a_frozen_key_still_ends_permissions_and_proxies(world):
    world.appoint("accomplice")
    listing = world.terms("listing", base="deny", exceptions=(PolicyException(compartments=NOTES),))
    limited = world.terms("limited", compartments=NOTES)
    assert world.submit(ANN_KEY, world.terms("all"), PermissionGrant(listing), PermissionGrant(limited)) == OK
    ending = [ConsentRevoke(id16(name), "withdrawn") for name in ("all", "listing", "limited")]
    assert world.freeze().submit(ANN_KEY, *ending, ProxyRevoke(ANN, id16("accomplice"))) == OK


def test_a_frozen_key_does_not_restore_the_default_by_calling_an_earlier_form_an_error():
    world = Robbed()
    assert world.paper("hers", purposes=("HRESCH",)) == OK
    upgraded(world.claimed()).freeze()
    assert world.submit(ANN_KEY, ConsentRevoke(id16("hers"), "error")) == Code.E_FROZEN
    assert world.submit(ANN_KEY, LIFT) == OK
    assert world.code() != OK


def test_a_frozen_key_does_not_restore_the_default_for_an_unclaimed_duplicate():
    world = upgraded(Robbed())
    assert world.paper("hers", TWIN, compartments=NOTES) == OK
    assert world.merged().claimed().freeze().submit(ANN_KEY, LIFT) == Code.E_FROZEN
    assert world.code(pid=TWIN) != OK


def test_a_frozen_key_grants_nothing_for_a_claimed_duplicate():
    """The freeze is reported before any other reason, such as a used id, and a receipt's code must never change."""
    world = upgraded(Robbed().merged().claimed().claimed(TWIN))
    used, new = (PermissionGrant(world.terms(name, TWIN, capacity="proxy")) for name in ("hers", "thief's"))
    assert [world.submit(ANN_KEY, used) for _ in range(2)] == [OK, Code.E_DUP]
    world.freeze()
    assert world.submit(ANN_KEY, new) == world.submit(ANN_KEY, used) == Code.E_FROZEN


def test_a_frozen_key_does_not_revive_an_emergency_list_by_limiting_a_proxy(world):
    """A limited proxy's list counts only while nobody else has one."""
    doctor = opening("person", id16("doctor"))
    for name, named in (("son", actor_commit(doctor)), ("daughter", hash32("GP"))):
        world.appoint(name)
        assert world.submit(key(name), world.terms(name, capacity="proxy", btg="named", btg_commits=(named,))) == OK
    assert world.submit(ANN_KEY, ProxyLimit(ANN, id16("son"), "withheld")) == OK
    code = world.freeze().submit(ANN_KEY, ProxyLimit(ANN, id16("daughter"), "withheld"))
    emergency = world.code(DOCTOR, purpose="BTG", reason_commit=hash32("reason"), actor_opening=doctor)
    assert (code, emergency) == (Code.E_FROZEN, Code.E_BTG_FORBIDDEN)


def test_a_frozen_key_can_cancel_and_forbid_recovery_at_the_desk_but_not_allow_it(world):
    allow, forbid = DeskRecoverySet(ANN, is_allowed=True), DeskRecoverySet(ANN, is_allowed=False)
    assert world.submit(ANN_KEY, allow) == OK
    assert world.submit(BERG, RecoveryOffer(ANN, account("recovery code"), id16("clerk")), cosigners=[CLERK]) == OK
    assert world.freeze().submit(ANN_KEY, allow) == OK
    assert desk_recovery_of(ANN, world.state).pending is None
    assert [world.submit(ANN_KEY, one) for one in (forbid, forbid, allow)] == [OK, OK, Code.E_FROZEN]


def test_version_3_still_lets_a_frozen_key_do_so():
    world = Robbed().claimed()
    assert world.submit(ANN_KEY, BLOCK) == OK
    assert world.freeze().submit(ANN_KEY, LIFT, DeskRecoverySet(ANN, is_allowed=True)) == OK
