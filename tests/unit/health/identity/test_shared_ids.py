"""Identities and organisations cannot take each other's ids, and an id shared earlier keeps no replaced key alive."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters
from p2pledger.execution.governance import CastVote, Propose
from p2pledger.execution.proposals import ParametersChange
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.identity import directory
from p2pledger.health.identity.membership import OrganisationRekey, OrganisationResume, OrganisationSuspend
from p2pledger.health.identity.organisation_proposals import OrganisationPropose
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.errors import Code, InvalidInput
from tests.support.health.world import BERG, SEE, TAL, WALD, World, account, registration
from tests.support.ledger.ledger import founding_of, hash32, id16, key
from tests.support.ledger.members import admission, new_key
from tests.unit.health.consent.test_restrictions import upgraded
from tests.unit.health.identity.test_organisation_proposals import clinic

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
    assert [world.credential("Wald", signer) for signer in (WALD, key("new"))] == [Code.E_SUSPENDED, Code.OK]


PROPOSALS = [OrganisationPropose(clinic("Feld")), Propose(admission("Feld"))]


def register_as_feld(world):
    sham = replace(registration("sham", "practitioner", "Wald"), did=id16("Feld"))
    return world.submit(key("sham"), sham, cosigners=[WALD])


def enrol(world, *names):
    return world.submit(WALD, PatientEnrol(tuple((id16(name), hash32("box")) for name in names)))


@pytest.mark.parametrize("proposal", PROPOSALS)
def test_an_id_is_reserved_while_its_organisation_is_proposed(proposal):
    world = World(rules=4)
    world.events(BERG, proposal)
    world.events(TAL, OrganisationPropose(clinic("Moor")))
    assert [register_as_feld(world), enrol(world, "Ann", "Feld"), enrol(world, "Ann")] == [Code.E_DUP] * 2 + [Code.OK]
    world.events(BERG, CastVote(1, False))
    assert register_as_feld(world) == Code.OK


@pytest.mark.parametrize(("rules", "code"), [(3, Code.OK), (4, Code.E_DUP)])
@pytest.mark.parametrize("operation", [*PROPOSALS, clinic("Feld"), Propose(admission("Moor", "Feld"))])
def test_from_version_4_no_organisation_comes_in_under_an_identitys_id(operation, rules, code):
    world = World(rules=rules)
    assert register_as_feld(world) == Code.OK
    assert world.submit(BERG, operation, cosigners=[TAL, SEE, key("Feld")]) == code


def test_an_organisation_with_an_id_of_its_own_is_registered():
    world = World(rules=4)
    world.events(BERG, clinic("Feld"), cosigners=[TAL, SEE, key("Feld")])
    assert directory.may_act(account("Feld"), world.state)


def test_an_id_that_was_shared_before_the_upgrade_holds_up_no_proposal():
    world = World(rules=3)
    assert register_as_wald(world) == Code.OK
    upgraded(world).events(WALD, Propose(new_key("Wald")))
    world.events(BERG, OrganisationPropose(OrganisationSuspend(WALD_ID)))
    world.events(TAL, Propose(ParametersChange(Parameters(refusals_max=3))))
    world.register("nurse", "practitioner", TAL, "Tal")


def test_a_recovered_chain_adds_no_member_under_an_identitys_id():
    world, founding = World(rules=4), founding_of(["Berg", "Feld"], rules=4)
    assert four.RULES.continuing_writes(founding, world.state)
    assert register_as_feld(world) == Code.OK
    with pytest.raises(InvalidInput, match="has the id of 'Feld'"):
        four.RULES.continuing_writes(founding, world.state)
