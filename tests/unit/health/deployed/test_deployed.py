"""Members deploy, call, upgrade, close and retire programs on a chain in memory."""

import pytest
from msgspec.structs import replace

from p2pledger.contracts import limits as language
from p2pledger.contracts.parser import translate
from p2pledger.execution import readiness
from p2pledger.execution.chain_recovery import take_over
from p2pledger.execution.contract import Call
from p2pledger.execution.governance import CastVote, Ready
from p2pledger.health import queries
from p2pledger.health.deployed import calls, catalogue, changes, keys, proposals
from p2pledger.health.deployed.changes import Close, Deploy, Retire
from p2pledger.health.deployed.proposals import ContractAgree, ContractPropose, open_numbers
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.protocol_versions import three
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.generated.fuzz import contract_programs
from tests.support.health.deployed_world import AUTHORISATIONS, EXPENSIVE, Chain
from tests.support.health.world import BERG, DAY_MS, DOCTOR, PATIENT, SEE, TAL, WALD, account
from tests.support.ledger.ledger import codes, hash32, id16, key
from tests.unit.execution.test_chain_recovery import CONTINUED

SOURCE = AUTHORISATIONS.read_text()
CONTRACT = Deploy("contract", translate(SOURCE), 2**20)
POLICY = Deploy("policy", translate("@holds\ndef f(a: Access) -> None: return"), 0)
TEMPLATE = Deploy(
    "template", translate("@holds\ndef f(a: Access, n: int) -> None: return"), 0, "deny", (("en", "{n}"),)
)
CASE, NODE = id16("case"), key("node of Tal")
ASK = ("cases", "ask", CASE, id16("See"), 9, hash32("papers"))
FIXED_CALLER = "    call = Call(ZERO, 'hospital', ZERO, ('nurse',), 7)\n".replace(
    "ZERO", f"Id(bytes.fromhex('{0:032}'))"
)
ANSWERS = """
WORDS = ("yes", "no")
answers = Table[Id, str]()
@action
def answer(call: Call, word: str) -> None:
    answers[call.caller] = word
    require(word == "yes", "say yes")
@action
def forget(call: Call) -> None:
    del answers[call.caller]
"""


@pytest.fixture
def chain():
    return Chain()


def vote(chain, number, *voters, agrees=True):
    return {chain.submit(voter, CastVote(number, agrees)) for voter in voters}


def owed(chain):
    call = Call(chain.chain, chain.height + 1, chain.now_ms, bytes(32), NODE.public, ())
    return list(readiness.owed(chain.application, call, chain.state, 3))


def test_version_2_has_no_contracts():
    assert Chain(rules=2).submit(BERG, ContractPropose("cases", CONTRACT)) == Code.E_UNKNOWN_KIND


def test_a_quorum_waits_for_the_notice_and_then_a_node_adopts(chain):
    number = chain.propose("cases", CONTRACT)
    assert [vote(chain, number, voter) for voter in (DOCTOR, TAL, TAL)] == [{Code.E_ROLE}, {Code.OK}, {Code.E_DUP}]
    chain.now_ms += 2 * DAY_MS
    assert owed(chain) == [] and vote(chain, number, SEE) == {Code.OK}
    chain.now_ms += DAY_MS - 5_000
    assert owed(chain) == [] and chain.submit(NODE, Ready(number)) == Code.E_NOT_YET
    chain.now_ms += 5_000
    assert owed(chain) == [Ready(number)] and catalogue.names(chain.state) == ()
    assert [chain.submit(NODE, Ready(number)) for _ in range(2)] == [Code.OK, Code.E_STATE]
    assert chain.call(TAL, *ASK) == Code.OK and owed(chain) == []


@pytest.mark.parametrize("is_suspended", [False, True])
def test_a_vote_that_is_lost_during_the_notice_does_not_count(chain, is_suspended):
    number = chain.propose("cases", CONTRACT)
    assert vote(chain, number, TAL, SEE) == {Code.OK}
    if is_suspended:
        assert chain.submit(BERG, OrganisationSuspend(id16("See")), cosigners=[TAL, WALD]) == Code.OK
    else:
        assert vote(chain, number, SEE, agrees=False) == {Code.OK}
    chain.now_ms += 2 * DAY_MS
    chain.submit(NODE, Ready(number))
    assert vote(chain, number, WALD) == {Code.OK}
    assert catalogue.names(chain.state) == () and owed(chain) == [], "the notice starts again"


def test_a_vote_with_a_hash_counts_only_for_the_reviewed_terms(chain):
    number, digest = chain.propose("cases", CONTRACT), ContractPropose("cases", CONTRACT).digest
    other = chain.propose("cases", replace(CONTRACT, bytes_max=2**40))
    assert [chain.submit(TAL, ContractAgree(one, digest)) for one in (other, 9, number)] == [
        Code.E_STATE,
        Code.E_NOT_FOUND,
        Code.OK,
    ]
    assert vote(chain, number, SEE, WALD) == {Code.OK}
    assert vote(chain, other, TAL) == {Code.E_STATE}, "it was not checked against the version that is now deployed"


def test_proposals_are_limited_withdrawn_and_lapse(chain):
    chain.adopt("cases", CONTRACT)
    first, second, *_ = [chain.propose(name, POLICY) for name in "abcd"]
    assert [chain.submit(BERG, ContractPropose(name, POLICY)) for name in "ae"] == [Code.E_DUP, Code.E_QUOTA]
    chain.propose("cases", Retire())
    assert vote(chain, first, BERG, agrees=False) == {Code.OK} and first not in open_numbers(chain.state)
    chain.now_ms += limits.PROPOSAL_VOTE_MS + 1
    assert vote(chain, second, TAL) == {Code.E_EXPIRED}
    assert [chain.propose("e", POLICY)] == [one.number for one in proposals.open_proposals(chain.state)]


def test_what_does_not_suit_its_use_is_refused(chain):
    sentences = [
        (),
        (("de", "{n}"),),
        (("en", "no setting"),),
        (("en", "{n} {"),),
        (("en", "{n}\n"),),
        (("en", "{n}"),) * 2,
        (("en", "{n}"), ("x", "{n}")),
    ]
    for change in (
        replace(CONTRACT, program=b"junk"),
        replace(CONTRACT, use="policy"),
        replace(CONTRACT, outage="journal"),
        replace(POLICY, use="contract"),
        replace(TEMPLATE, use="policy", sentences=()),
        replace(TEMPLATE, program=translate("@holds\ndef f(a: Access, n: Id) -> None: return")),
        *(replace(TEMPLATE, sentences=one) for one in sentences),
    ):
        assert chain.submit(BERG, ContractPropose("a", change)) == Code.E_FORMAT
    assert chain.submit(BERG, ContractPropose("a", Retire())) == Code.E_NOT_FOUND


def test_the_limit_on_policies_holds_when_a_proposal_is_adopted(chain):
    early = chain.propose("early", POLICY)
    for number in range(catalogue.POLICIES_MAX):
        chain.adopt(f"p{number}", POLICY)
    assert chain.submit(BERG, ContractPropose("late", POLICY)) == Code.E_QUOTA
    assert (vote(chain, early, TAL, SEE), vote(chain, early, WALD)) == ({Code.OK}, {Code.E_QUOTA})
    chain.adopt("p0", Retire())
    assert vote(chain, early, WALD) == {Code.OK} and catalogue.policies(chain.state)[:2] == ("early", "p1")


def test_the_policies_in_force_share_one_limit_of_steps(chain):
    source = "t = Table[int, int]()\n@admits\ndef f(a: Access) -> None:\n" + "    t[0] = 0\n" * 16
    heavy = replace(POLICY, program=translate(source))
    chain.adopt("a", heavy)
    chain.adopt("b", POLICY)
    assert {chain.submit(BERG, ContractPropose(name, heavy)) for name in "bc"} == {Code.E_QUOTA}
    chain.adopt("a", replace(heavy, outage="journal"))
    assert chain.deployment("a").version == 2


def test_a_template_is_closed_and_retired_but_never_upgraded(chain):
    chain.adopt("a", TEMPLATE)
    assert chain.deployment("a").settings == ("n",)
    assert chain.submit(BERG, ContractPropose("a", replace(TEMPLATE, bytes_max=1))) == Code.E_STATE
    for change, status in ((Close(), "closed"), (Retire(), "retired")):
        assert vote(chain, chain.propose("a", change), TAL, SEE) == {Code.OK} and chain.deployment("a").status == status
        assert chain.submit(BERG, ContractPropose("a", change)) == Code.E_STATE


def test_no_unit_is_billed_twice(chain):
    chain.adopt("cases", CONTRACT)
    assert [chain.call(one, *ASK) for one in (PATIENT, DOCTOR)] == ["only hospitals and physicians can ask", Code.OK]
    assert chain.call(TAL, "cases", "grant", CASE, 6, 30) == "only the insurer can decide a case"
    assert chain.call(SEE, "cases", "grant", CASE, 6, 30) == Code.OK
    assert chain.call(TAL, "cases", "claim", CASE, hash32("1"), 4) == Code.OK
    assert chain.call(TAL, "cases", "claim", CASE, hash32("1"), 1) == "this invoice was billed before"
    assert "units that are left" in chain.call(TAL, "cases", "claim", CASE, hash32("2"), 3)
    assert chain.call(TAL, "cases", "claim", id16("none"), hash32("2"), 1) == "there is no such row"


def test_a_call_must_be_alone_and_state_its_true_steps(chain):
    chain.adopt("cases", CONTRACT)
    call = chain.operation(*ASK)
    assert chain.submit(TAL, call, CastVote(1, True)) == chain.submit(TAL, CastVote(1, True), call) == Code.E_ALONE
    for changed, code in (
        (replace(call, steps=call.steps - 1), Code.E_FORMAT),
        (replace(call, arguments=b"\x91" * 4_000), Code.E_FORMAT),
        (replace(call, action="acts_for"), Code.E_NOT_FOUND),
        (replace(call, name="other"), Code.E_NOT_FOUND),
    ):
        assert chain.submit(TAL, changed) == code
    assert chain.submit(TAL, IdentitySuspend(id16("doctor"))) == Code.OK
    assert chain.submit(DOCTOR, call) == Code.E_SUSPENDED


def test_rows_hold_no_free_text_and_a_refused_call_writes_none(chain):
    chain.deploy("a", ANSWERS)
    chain.deploy("b", ANSWERS)
    assert [chain.call(PATIENT, "a", "answer", word) for word in ("my illness", "no")] == [Code.E_FORMAT, "say yes"]
    assert not list(chain.state.scan(keys.ROW)) and chain.call(PATIENT, "a", "answer", "yes") == Code.OK
    assert [chain.call(PATIENT, name, "forget") for name in "ba"] == ["there is no such row", Code.OK]
    assert calls.size_of("a", chain.state) == 0


def test_people_read_only_the_rows_that_begin_with_their_id(chain):
    def readers(state_key):
        names = ("Tal", "patient", "doctor", "stranger")
        return [name for name in names if queries.may_read_state(account(name), state_key, chain.state)]

    table, me = keys.rows("a") + b"t\0", id16("patient")
    for index in (me, (me, id16("doctor"))):
        assert readers(table + encode(index)) == ["Tal", "patient"]
    for index in ((0, me), me + me, (bytes(16), me)):
        assert readers(table + encode(index)) == ["Tal"]
    assert readers(keys.proposal(1)) == ["Tal"] and "stranger" in readers(keys.program(bytes(32)))


def test_an_upgrade_keeps_the_rows_and_retirement_is_final(chain):
    chain.adopt("cases", replace(CONTRACT, bytes_max=200))
    second = ("cases", "ask", id16("second"), *ASK[3:])
    assert [chain.call(TAL, *one) for one in (ASK, second)] == [Code.OK, Code.E_QUOTA]
    swapped = translate(SOURCE.replace("units: int\n    until_ms: int", "until_ms: int\n    units: int"))
    for change, code in (
        (replace(CONTRACT, program=swapped), Code.E_STATE),
        (POLICY, Code.E_STATE),
        (replace(CONTRACT, bytes_max=200), Code.E_DUP),
    ):
        assert chain.submit(BERG, ContractPropose("cases", change)) == code
    old = chain.operation(*second)
    chain.deploy("cases", SOURCE.replace("MAX = 1000", "MAX = 50"))
    assert chain.submit(TAL, old) == Code.E_STATE and chain.deployment("cases").version == 2
    assert [chain.call(TAL, *one) for one in (ASK, second)] == ["this case already exists", Code.OK]
    rows = list(chain.state.scan(keys.rows("cases")))
    assert calls.size_of("cases", chain.state) == sum(len(index) + len(value) for index, value in rows)
    chain.adopt("cases", Retire())
    assert chain.call(TAL, *ASK) == chain.submit(BERG, ContractPropose("cases", CONTRACT)) == Code.E_STATE
    assert list(chain.state.scan(keys.rows("cases"))) == rows


def test_an_overfull_batch_runs_only_up_to_the_blocks_budget(chain):
    chain.deploy("a", EXPENSIVE)
    call = chain.operation("a", "work", ())
    fitting = limits.BLOCK_STEPS_MAX // call.steps
    effects = chain.run(*(chain.signed(TAL, call) for _ in range(fitting + 2)), chain.signed(PATIENT, chain.consent()))
    assert codes(effects) == [*[Code.OK] * fitting, Code.E_BUSY, Code.E_BUSY, Code.OK]


@pytest.mark.slow
def test_generated_programs_end_on_the_chain_as_they_do_in_cpython(chain):
    """This also puts the whole language into the recorded chains of tests/releases/protocol_versions."""
    sources = [contract_programs.generate(contract_programs.seed(number)) for number in range(40)]
    cheap = [source for source in sources if source.count("for y") == 0]
    assert len(cheap) > 15
    for number, generated in enumerate(cheap):
        source = generated.replace("    p = Pair(x, (y, 1))", FIXED_CALLER + "    p = Pair(x, (y, 1))", 1)
        chain.deploy(f"g{number}", source)
        expected = [one if isinstance(one, str) else Code.OK for one in contract_programs.by_cpython(source)]
        assert [chain.call(TAL, f"g{number}", "f", *one) for one in contract_programs.ARGUMENTS] == expected


def test_a_cold_cache_gives_the_same_block(chain):
    chain.adopt("cases", CONTRACT)
    call = chain.signed(TAL, chain.operation(*ASK))
    warm = chain.effects(call).receipts
    catalogue._cache_entry.cache_clear()
    assert chain.effects(call).receipts == warm and warm[0].events


def test_the_largest_things_fit_the_ledgers_limits():
    name, member = "n" * 32, bytes(16)
    sentences = (("abc-12345678", "x" * changes.SENTENCE_BYTES_MAX),) * changes.LANGUAGES_MAX
    operation = ContractPropose(
        name, Deploy("template", bytes(language.PROGRAM_BYTES_MAX), 2**62, "journal", sentences)
    )
    votes = (member,) * limits.VALIDATORS_MAX
    stored = proposals.ContractProposal(
        2**62, member, operation, bytes(32), changes.Checked((name,) * 4, 3_000), 2**62, votes, votes, 2**62
    )
    assert max(len(encode(stored)), len(encode([name] * catalogue.NAMES_MAX))) <= limits.STATE_VALUE_BYTES_MAX
    assert (
        len(keys.rows(name) + b"t" * 33 + encode((bytes(32),) * language.KEY_PARTS_MAX)) <= limits.STATE_KEY_BYTES_MAX
    )
    assert len(encode([encode(calls.ContractEmitted(name, bytes(32), name, bytes(300)))])) <= language.EMIT_STEPS + 300
    assert ContractPropose(name, Retire()).cost() == 0
    most = proposals.PROPOSAL_STEPS + proposals.NODE_STEPS * language.NODES_MAX
    assert limits.PENDING_STEPS_MAX + most <= limits.BLOCK_STEPS_MAX


def test_chain_recovery_keeps_contracts_and_rows_and_ends_proposals(chain):
    chain.adopt("cases", CONTRACT)
    assert chain.call(TAL, *ASK) == Code.OK
    number = chain.propose("cases", Retire())
    assert vote(chain, number, TAL) == {Code.OK}
    continued = replace(CONTINUED, tip=replace(CONTINUED.tip, version=3))
    rows = take_over(three.RULES, chain.founding, continued, list(chain.state.scan(b"")))
    chain.state = Overlay(NOTHING)
    chain.state.apply(rows)
    assert vote(chain, number, SEE) == {Code.E_NOT_FOUND} and open_numbers(chain.state) == ()
    assert chain.call(TAL, *ASK) == "this case already exists"
    chain.adopt("cases", Retire())
    assert chain.deployment("cases").status == "retired"
