"""An identity cannot take an organisation's id, nor keep that organisation's replaced key alive."""

import pytest
from msgspec.structs import replace

from p2pledger.health.identity import directory
from p2pledger.health.identity.membership import OrganisationRekey, OrganisationResume, OrganisationSuspend
from p2pledger.primitives.errors import Code
from tests.unit.execution.ledger import hash32, id16, key
from tests.unit.health.test_restrictions import upgraded
from tests.unit.health.world import BERG, SEE, TAL, WALD, World, account, registration

WALD_ID = id16("Wald")


def register_as_wald(world):
    sham = replace(registration("sham", "practitioner", "Wald"), did=WALD_ID)
    return world.submit(key("sham"), sham, cosigners=[WALD])


@pytest.mark.parametrize(("rules", "code", "first_key"), [(3, Code.OK, "sham"), (4, Code.E_DUP, "Wald")])
def test_from_version_4_no_identity_takes_an_organisations_id(rules, code, first_key):
    world = World(rules=rules)
    assert register_as_wald(world) == code
    assert directory.key_period(WALD_ID, 1, world.state).key == account(first_key)


def test_version_4_ends_a_stolen_key_that_outlived_its_replacement():
    world = World(rules=3)
    assert register_as_wald(world) == Code.OK
    rekey = OrganisationRekey(WALD_ID, account("new"), hash32("box"))
    repair = (OrganisationSuspend(WALD_ID), rekey, OrganisationResume(WALD_ID))
    assert world.submit(BERG, *repair, cosigners=[TAL, SEE, key("new")]) == Code.OK
    assert directory.may_act(account("Wald"), world.state)
    upgraded(world)
    assert [directory.may_act(account(name), world.state) for name in ("Wald", "new")] == [False, True]
    assert [world.credential("Wald", signer) for signer in (WALD, key("new"))] == [Code.E_ROLE, Code.OK]
