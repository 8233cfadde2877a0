"""Programs of language version 2 on a chain: which protocol version takes them, and how contracts read each other."""

import pytest

from p2pledger.contracts.parser import translate
from p2pledger.health.deployed import calls, changes, keys
from p2pledger.health.deployed.changes import Deploy, Retire
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.primitives.errors import Code, Rejected
from tests.support.health.deployed_world import Chain
from tests.support.health.policy_world import Governed
from tests.support.health.world import BERG
from tests.support.ledger.ledger import id16
from tests.unit.health.consent.test_restrictions import upgraded

OLD = """class Licence(NamedTuple):
    valid: bool
licences = Table[Id, Licence]()
@action
def put(call: Call, who: Id, valid: bool) -> None:
    licences[who] = Licence(valid)
"""
PUBLIC = OLD.replace("]()", "](public=True)")
WIDER = PUBLIC.replace("valid: bool\nlic", "valid: bool\n    region: Code = Code('CA')\nlic")
DECLARED = """class Licence(NamedTuple):
    valid: bool
licences = ForeignTable[Id, Licence]("licensing", "licences")
"""
READER = DECLARED + "@action\ndef bill(call: Call, who: Id) -> None: require(licences[who].valid, 'revoked')"
POLICY = DECLARED + "@holds\ndef f(a: Access) -> None: require(licences[a.reader].valid, 'revoked')"
DOCTOR = id16("doctor")


def proposed(chain, name, source):
    return chain.submit(BERG, ContractPropose(name, Deploy("contract", translate(source), 2**20)))


def test_protocol_version_three_refuses_the_new_language_and_a_renamed_row_as_before():
    chain = Chain(rules=3)
    chain.deploy("licensing", OLD)
    assert proposed(chain, "other", PUBLIC) == Code.E_FORMAT
    assert proposed(chain, "licensing", OLD.replace("Licence", "Permit")) == Code.E_STATE
    with pytest.raises(Rejected, match=r"(?s)Licence has ok where it had valid.* must keep the table licences"):
        changes.check_change("licensing", Deploy("contract", translate(OLD.replace("valid", "ok")), 0), chain.state)


def test_a_contract_reads_another_through_its_upgrades_until_it_is_retired():
    chain = Chain(rules=4)
    assert proposed(chain, "claims", READER) == Code.E_NOT_FOUND
    chain.deploy("licensing", OLD)
    assert chain.call(BERG, "licensing", "put", DOCTOR, True) == Code.OK
    assert proposed(chain, "claims", READER) == Code.E_STATE, "the table is not public yet"
    chain.deploy("licensing", PUBLIC)
    chain.deploy("claims", READER)
    assert proposed(chain, "licensing", OLD) == Code.E_STATE
    assert proposed(chain, "licensing", READER) == Code.E_FORMAT
    chain.deploy("licensing", WIDER)
    assert [chain.call(BERG, "claims", "bill", who) for who in (DOCTOR, bytes(16))] == [Code.OK, "there is no such row"]
    assert chain.call(BERG, "licensing", "put", DOCTOR, False) == Code.OK
    assert chain.call(BERG, "claims", "bill", DOCTOR) == "revoked"
    assert chain.call(BERG, "licensing", "put", DOCTOR, True) == Code.OK
    chain.adopt("licensing", Retire())
    assert chain.call(BERG, "claims", "bill", DOCTOR) == "the table's contract is retired"
    assert proposed(chain, "more-claims", READER) == Code.E_STATE


def test_a_policy_reads_a_contract_and_denies_once_that_is_retired():
    chain = Chain(rules=4)
    chain.deploy("licensing", PUBLIC)
    chain.deploy("licensed", POLICY, "policy")
    assert chain.grant() == Code.OK
    decisions = []
    for is_valid in (False, True):
        assert chain.call(BERG, "licensing", "put", DOCTOR, is_valid) == Code.OK
        decisions.append(chain.ask(f"access {is_valid}"))
    chain.adopt("licensing", Retire())
    assert [*decisions, chain.ask("retired")] == [Code.E_POLICY, Code.OK, Code.E_POLICY]


def test_an_access_is_held_to_the_policy_that_admitted_it_after_an_upgrade_has_added_a_field():
    source = OLD + f"@holds\ndef f(a: Access) -> None: require(licences[Id(bytes.fromhex('{DOCTOR.hex()}'))].valid, '')"
    world = upgraded(Governed())
    world.policy("licensed", source)
    assert world.call(BERG, "licensed", "put", DOCTOR, True) == Code.OK
    access = world.read()
    world.policy("licensed", source.replace("valid: bool\nlic", "valid: bool\n    reviews: int = 0\nlic"))
    for is_valid, code in [(True, Code.OK), (False, Code.E_POLICY)]:
        assert world.call(BERG, "licensed", "put", DOCTOR, is_valid) == Code.OK
        assert world.release(access) == code


def test_indexes_and_trees_count_against_the_quota_and_leave_nothing_behind():
    chain = Chain(rules=4)
    source = """class Entry(NamedTuple): owner: Id
queue = OrderedTable[int, Entry]()
by_owner = Index(queue, "owner")
@action
def put(call: Call, n: int) -> None: queue[n] = Entry(call.caller)
@action
def pop(call: Call) -> None: del queue[queue.first(1)[0]]"""
    chain.deploy("queue", source, bytes_max=350)
    assert [chain.call(BERG, "queue", "put", n) for n in range(4)] == [Code.OK] * 3 + [Code.E_QUOTA]
    stored = list(chain.state.scan(keys.rows("queue")))
    assert calls.size_of("queue", chain.state) == sum(len(key) + len(value) for key, value in stored)
    assert [chain.call(BERG, "queue", "pop") for _ in range(4)] == [Code.OK] * 3 + ["there is no such item"]
    assert (list(chain.state.scan(keys.rows("queue"))), calls.size_of("queue", chain.state)) == ([], 0)


def test_nobody_owns_an_index_entry_that_looks_like_a_row():
    assert keys.owner(keys.rows("c") + b"table\0\xc4\x10" + DOCTOR) == DOCTOR
    assert keys.owner(keys.rows("c") + b"index\1word\0\xc4\x10" + DOCTOR) is None
