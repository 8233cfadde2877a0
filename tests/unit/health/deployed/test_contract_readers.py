"""An organisation lets its own services and staff read contracts, and nobody else."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.deployed import keys, readers
from p2pledger.health.deployed.readers import ContractReadersSet, OneReader, ReaderGrant, ReaderGroup
from p2pledger.health.identity.credentials import CredentialRevoke
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.deployed_world import EXPENSIVE, Chain
from tests.support.health.world import BERG, DOCTOR, FOREVER_MS, PID, SEE, TAL, WALD
from tests.support.ledger.ledger import id16, key

PEOPLE = ("doctor", "billing", "monitor", "patient", "stranger")
THE_DOCTOR = OneReader(id16("doctor"))


def staffed(rules):
    chain = Chain(rules=rules)
    for name in "ab":
        chain.deploy(name, EXPENSIVE)
    for name in ("billing", "monitor"):
        chain.register(name, "service", TAL, "Tal")
    assert chain.credential("billing", TAL, role="claims") == Code.OK
    return chain


@pytest.fixture
def chain():
    return staffed(4)


def who_reads(chain, contract="a", time_ms=None):
    now_ms = time_ms or chain.now_ms
    return {name for name in PEOPLE if readers.may_read(key(name).public, contract, now_ms, chain.state)}


def test_only_claims_services_read_by_default_until_that_is_withdrawn(chain):
    assert who_reads(chain) == who_reads(staffed(3)) == {"billing"}
    assert chain.submit(TAL, ContractReadersSet(ReaderGroup("service", "claims"), None, False)) == Code.OK
    assert who_reads(chain) == set()


def test_a_policys_rows_need_a_grant_that_names_it(chain):
    chain.deploy("vip", "@holds\ndef f(access: Access) -> None: return", "policy")
    assert who_reads(chain, "vip") == who_reads(chain, "undeployed") == set()
    assert chain.submit(TAL, ContractReadersSet(THE_DOCTOR, "vip", True)) == Code.OK
    assert who_reads(chain, "vip") == {"doctor"}


@pytest.mark.parametrize(
    ("whom", "more"),
    [
        (THE_DOCTOR, {"doctor"}),
        (ReaderGroup("service", None), {"monitor"}),
        (ReaderGroup(None, "physician"), {"doctor"}),
        (ReaderGroup("service", "physician"), set()),
    ],
)
def test_a_grant_covers_its_readers_and_its_contract_until_it_is_withdrawn(chain, whom, more):
    assert chain.submit(TAL, ContractReadersSet(whom, "a", True)) == Code.OK
    assert (who_reads(chain), who_reads(chain, "b"), who_reads(chain, None)) == (
        {"billing"} | more,
        {"billing"},
        {"billing"},
    )
    assert chain.submit(TAL, ContractReadersSet(whom, "a", False)) == Code.OK
    assert who_reads(chain) == {"billing"}


def test_a_grant_does_not_reach_another_members_staff(chain):
    assert chain.submit(BERG, ContractReadersSet(ReaderGroup(None, "physician"), None, True)) == Code.OK
    assert who_reads(chain) == {"billing"}


def test_a_grant_opens_only_the_rows_and_the_size_of_its_contract(chain):
    def readable(name):
        return [one for one in asked if readers.may_read_key(key(name).public, one, chain.now_ms, chain.state)]

    of_a, of_b = ([keys.rows(name) + b"table\0key", keys.size(name)] for name in "ab")
    asked = [*of_a, *of_b, keys.rows("ab"), keys.ROW + b"a\xff", keys.PROPOSAL + b"a", state_keys.identity(PID), b""]
    assert chain.submit(TAL, ContractReadersSet(THE_DOCTOR, "a", True)) == Code.OK
    assert [readable(name) for name in ("doctor", "billing", "monitor")] == [of_a, of_a + of_b, []]


def test_a_patient_reads_nothing_even_if_the_state_has_a_grant_for_her(chain):
    chain.state.apply({keys.readers(id16("Berg")): encode([ReaderGrant(OneReader(PID), None)])})
    assert who_reads(chain) == {"billing"}


def test_a_suspended_organisation_cannot_grant_and_its_readers_are_stopped(chain):
    assert chain.submit(BERG, OrganisationSuspend(id16("Tal")), cosigners=[SEE, WALD]) == Code.OK
    assert chain.submit(TAL, ContractReadersSet(THE_DOCTOR, None, True)) == Code.E_SUSPENDED
    assert who_reads(chain) == set()


def test_reading_ends_with_the_role_and_with_suspension(chain):
    assert chain.submit(TAL, ContractReadersSet(THE_DOCTOR, None, True)) == Code.OK
    assert who_reads(chain, time_ms=FOREVER_MS) == {"doctor"}
    assert chain.submit(TAL, CredentialRevoke(id16("billing"), "claims"), IdentitySuspend(id16("doctor"))) == Code.OK
    assert who_reads(chain) == set()


@pytest.mark.parametrize(
    ("sender", "operation", "code"),
    [
        (DOCTOR, ContractReadersSet(THE_DOCTOR, None, True), Code.E_ROLE),
        (BERG, ContractReadersSet(THE_DOCTOR, None, True), Code.E_ROLE),
        (BERG, ContractReadersSet(OneReader(PID), None, True), Code.E_ROLE),
        (TAL, ContractReadersSet(ReaderGroup(None, None), None, True), Code.E_FORMAT),
        (TAL, ContractReadersSet(OneReader(id16("nobody")), None, True), Code.E_NOT_FOUND),
        (TAL, ContractReadersSet(THE_DOCTOR, "misspelt", True), Code.E_NOT_FOUND),
        (TAL, ContractReadersSet(ReaderGroup("service", "claims"), "a", False), Code.E_NOT_FOUND),
        (TAL, ContractReadersSet(ReaderGroup("service", "claims"), None, True), Code.E_DUP),
    ],
)
def test_an_impossible_grant_is_refused(chain, sender, operation, code):
    assert chain.submit(sender, operation) == code


def test_the_most_grants_fit_in_a_state_value_and_one_more_is_refused(chain, monkeypatch):
    longest = max(
        len(encode(ReaderGrant(whom, "a" * 32))) for whom in (THE_DOCTOR, ReaderGroup("practitioner", "pharmacist"))
    )
    assert 3 + readers.GRANTS_MAX * longest <= limits.STATE_VALUE_BYTES_MAX
    monkeypatch.setattr(readers, "GRANTS_MAX", 1)
    assert chain.submit(TAL, ContractReadersSet(THE_DOCTOR, None, True)) == Code.E_QUOTA
