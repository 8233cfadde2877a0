"""From protocol version 4 on, execution itself stops suspended and replaced keys, which their own node can let in."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from p2pledger.chain.transaction import parse
from p2pledger.engine.admission import Admission
from p2pledger.engine.events import Now
from p2pledger.engine.mempool import Mempool
from p2pledger.execution.governance import Ready
from p2pledger.health.access.leases import LEASE
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.consent.restrictions import DefaultRestore, PermissionGrant, Restrict
from p2pledger.health.identity.directory import IdentitySuspend, KeyRotate
from p2pledger.health.identity.membership import (
    OrganisationKeyRotate,
    OrganisationRekey,
    OrganisationResume,
    OrganisationSuspend,
)
from p2pledger.health.identity.stolen_keys import KeyRevoke
from p2pledger.health.medicines.contracts import UnitsEnd
from p2pledger.health.medicines.trade_keys import TradeKeyStop
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.health.protocol_versions import four, three
from p2pledger.health.records.erasure import EraseRequest
from p2pledger.health.records.integrity import IntegrityAlert
from p2pledger.primitives.errors import Code, Rejected
from tests.generated.fuzz.records import sample_of
from tests.support.health.medicines import AGENCY, MAKER, PHARMACIES, TRADER, Trade, units
from tests.support.health.world import (
    BERG,
    DOCTOR,
    FOREVER_MS,
    PID,
    SEE,
    TAL,
    WALD,
    World,
    account,
    batch,
    registration,
)
from tests.support.ledger.ledger import codes, hash32, id16, key
from tests.unit.health.access.test_leases import CLOSING, GATEWAY
from tests.unit.health.identity.test_key_changes import NEW, rotate_person, with_lease

MEMBER, STAFF, SUSPENDED = "Tal", "doctor", "nurse"
RETIRED = ("Wald", "rotated", "revoked")
STOPPED = (MEMBER, STAFF, SUSPENDED, *RETIRED)

DUTIES = "LtsInit LtsDeal LtsComplaint LtsJustify LtsActivate ReleaseReceipt DepositKey DepositAck ShareReport Ready"
LEFT_TO_THE_CONTRACT = {
    (): """
        OrganisationRegister OrganisationSuspend OrganisationResume OrganisationKeyRotate OrganisationRekey
        OrganisationPropose Propose ProposeParameters CastVote AddressesPublish Prune
        KeyRotate KeyRevoke IdentitySuspend IdentityResume CredentialIssue CredentialRevoke GuardianSet RecoveryVeto
        RecordBatch RecordSupersede IntegrityAlert EraseDecision EraseCertificate HolderRegister
        ProxyGrant ProxyLimit ProxyRuleVote DeceasedMark BtgReview EmergencyAnchor EmergencySequenceAnchor
        PatientEnrol PatientConvert PatientMerge PatientSeparate PaperConsent PaperWithdraw PaperConsentVote
        ClaimOffer DeskRecoverySet RecoveryOffer
        TradeKeyStop TradeKeyTakeOver ProductRegister UnitsCommission UnitsMove PackPut PackShip PackShipVoid
        PackReceive UnitsDispense UnitsEnd UnitsHold UnitSuspect LotRecall
        StudyRegister StudyAmend StudyAdvance DataCut AnalysisRun VitalsAnchor
        ContractPropose ContractAgree ContractCall ContractReadersSet
    """,
    (STAFF, SUSPENDED): """
        ConsentGrant ConsentGrantIf PermissionGrant Restrict ReaderBlock ConsentRevoke DefaultRestore EraseRequest
        ProxyRevoke AccessRequest
    """,
    (MEMBER, STAFF, SUSPENDED): "LeaseClose",
    STOPPED: f"""
        IdentityRegister IdentityRekey PatientClaim PatientReclaim TradeKeyOpen
        RecoveryStart RecoveryFinalize Freeze Unfreeze {DUTIES}
    """,
}
"""Every operation, under the stopped senders for whom something else than their standing decides it."""
EXCEPTIONS = {name: senders for senders, names in LEFT_TO_THE_CONTRACT.items() for name in names.split()}


def suspend_tal(world):
    assert world.submit(BERG, OrganisationSuspend(id16("Tal")), cosigners=[SEE, WALD]) == Code.OK


def with_stopped_senders():
    world = World(rules=4)
    for name in (SUSPENDED, "rotated", "revoked"):
        world.register(name, "practitioner", BERG, "Berg")
    suspend_tal(world)
    world.events(BERG, IdentitySuspend(id16(SUSPENDED)), KeyRevoke(id16("revoked"), account("revoked")))
    world.events(key("rotated"), KeyRotate(id16("rotated"), account("new"), hash32("box")), cosigners=[key("new")])
    world.events(WALD, OrganisationKeyRotate(account("Wald 2"), hash32("box")), cosigners=[key("Wald 2")])
    return world


def test_every_operation_is_listed():
    """Decide who may send a new operation: in health/standing.py if it is an exception, and in the table above."""
    assert sorted(EXCEPTIONS) == sorted(kind.__name__ for kind in four.CONTRACTS)


@pytest.mark.parametrize("sender", STOPPED)
def test_a_stopped_sender_reaches_only_the_contracts_that_are_meant_for_it(sender):
    world, kinds = with_stopped_senders(), list(four.CONTRACTS)
    effects = world.run(*(world.signed(key(sender), sample_of(kind)) for kind in kinds))
    found = {kind.__name__: code for kind, code in zip(kinds, codes(effects), strict=True)}
    assert not effects.alarms and {Code.OK, Code.E_NONCE}.isdisjoint(found.values())
    reached = {name for name, code in found.items() if code != Code.E_SUSPENDED}
    assert reached == {name for name, senders in EXCEPTIONS.items() if sender in senders}


def test_the_node_of_a_suspended_member_goes_on_with_its_duties():
    world = World(rules=4)
    suspend_tal(world)
    assert world.submit(key("node of Tal"), Ready(1)) == Code.E_NOT_FOUND


def test_an_active_custodian_sends_what_is_otherwise_personal():
    assert World(rules=4).submit(BERG, EraseRequest(id16("erasure"), PID, "custodian", hash32("scope"), 1)) == Code.OK


def test_a_suspended_member_gets_back_through_the_others():
    world = World(rules=4)
    suspend_tal(world)
    repair = OrganisationRekey(id16("Tal"), account("new"), hash32("box")), OrganisationResume(id16("Tal"))
    world.events(BERG, *repair, cosigners=[SEE, key("new")])
    assert [world.credential("doctor", one, role="nurse") for one in (TAL, key("new"))] == [Code.E_SUSPENDED, Code.OK]


def test_a_key_cannot_get_around_its_stop_by_being_both_a_trade_key_and_an_identity():
    trade, twin = Trade(), key("twin")
    trade.application = four.RULES
    assert trade.open_key("Corner", twin, trade.terms(PHARMACIES)) == Code.OK
    trade.hand_over("case", MAKER, twin)
    assert trade.submit(twin, registration("twin", "service", "Corner"), cosigners=[key("Corner")]) == Code.OK
    trade.does(key("Corner"), IdentitySuspend(id16("twin")))
    assert trade.submit(twin, KeyRotate(id16("twin"), account("new"), hash32("box"))) == Code.E_ROLE

    other = key("other")
    assert trade.open_key("Corner", other, trade.terms(PHARMACIES, number=1)) == Code.OK
    trade.hand_over("case", twin, other)
    assert trade.submit(MAKER, TradeKeyStop(account("other")), cosigners=[TRADER, AGENCY]) == Code.OK
    assert trade.submit(other, registration("other", "service", "Corner"), cosigners=[key("Corner")]) == Code.OK
    assert trade.submit(other, UnitsEnd(units(0), "destroyed")) == Code.E_ROLE


def with_doctor_as_proxy():
    world = World(rules=4)
    terms = ProxyGrant(PID, id16("doctor"), "guardian", ("consent", "read", "erase"), 0, FOREVER_MS, hash32("order"))
    world.events(BERG, terms, cosigners=[SEE])
    world.events(DOCTOR, world.consent(capacity="guardian"))
    return world


def reads_as_proxy(world):
    return world.ask(purpose="FAMRQT", basis=None, actor_opening=None)


def test_a_proxy_keeps_her_powers_while_her_employer_is_suspended():
    world = with_doctor_as_proxy()
    suspend_tal(world)
    assert [rules.may_send(account("doctor"), world.state) for rules in (three.RULES, four.RULES)] == [False, True]
    assert reads_as_proxy(world) == Code.OK
    assert world.ask("as a doctor") == Code.E_SUSPENDED
    world.events(DOCTOR, ConsentRevoke(id16("consent"), "withdrawn"), ProxyRevoke(PID, id16("doctor")))
    assert not four.RULES.may_send(account("doctor"), world.state)


def test_admission_lets_in_no_other_stopped_sender():
    world = with_stopped_senders()
    let_in = [name for name in (*STOPPED, "Berg", "new") if four.RULES.may_send(account(name), world.state)]
    assert let_in == ["Berg", "new"]


def admitted(world, sender, operation):
    executor = SimpleNamespace(application=world.application, last=world.header(), executed=0, state=world.state)
    transaction = parse(world.signed(sender, operation))
    try:
        Admission(world.founding, executor, Mempool()).precheck(transaction, Now(0, world.now_ms))
    except Rejected as refusal:
        return refusal.code
    return Code.OK


@pytest.mark.parametrize(("rules", "code"), [(3, Code.E_SUSPENDED), (4, Code.OK)])
def test_admission_lets_a_suspended_members_gateway_close_its_open_lease(rules, code):
    world = with_lease(rules)
    suspend_tal(world)
    assert admitted(world, GATEWAY, CLOSING) == code
    unknown, other = replace(CLOSING, access_id=LEASE + bytes(12)), world.request()
    attempts = [(GATEWAY, unknown), (GATEWAY, replace(other, access_id=CLOSING.access_id)), (DOCTOR, CLOSING)]
    assert [admitted(world, *one) for one in (*attempts, (TAL, CLOSING))] == [Code.E_SUSPENDED] * 4
    assert world.submit(GATEWAY, CLOSING) == Code.OK
    assert admitted(world, GATEWAY, CLOSING) == Code.E_SUSPENDED


def test_admission_takes_a_close_only_from_the_current_key_of_a_gateway_that_is_not_suspended_itself():
    world = with_lease(4)
    rotate_person(world, "gateway")
    suspend_tal(world)
    assert [admitted(world, one, CLOSING) for one in (GATEWAY, NEW)] == [Code.E_SUSPENDED, Code.OK]
    world.events(BERG, OrganisationResume(id16("Tal")), cosigners=[SEE, WALD])
    world.events(TAL, IdentitySuspend(id16("gateway")))
    assert admitted(world, NEW, CLOSING) == Code.E_SUSPENDED


def test_a_proxy_reports_an_altered_record_while_her_employer_is_suspended():
    world = with_doctor_as_proxy()
    world.events(BERG, batch())
    suspend_tal(world)
    assert reads_as_proxy(world) == Code.OK
    alert = IntegrityAlert(id16("batch"), 0, id16("access"), hash32("committed"), hash32("given"))
    assert world.submit(DOCTOR, alert) == Code.OK
    world.events(DOCTOR, ProxyRevoke(PID, id16("doctor")))
    assert world.submit(DOCTOR, replace(alert, index=1)) == Code.E_SUSPENDED
    assert world.submit(BERG, replace(alert, access_id=None)) == Code.OK


def test_a_proxy_who_is_suspended_herself_can_only_resign():
    world = with_doctor_as_proxy()
    world.events(TAL, IdentitySuspend(id16("doctor")))
    assert not four.RULES.may_send(account("doctor"), world.state)
    terms = world.consent(capacity="guardian", consent_id=id16("another"))
    by_capacity = [
        terms,
        ConsentGrantIf(terms, Condition("template")),
        PermissionGrant(terms),
        Restrict(id16("another"), PID, "guardian", 0, FOREVER_MS, against="default"),
        replace(sample_of(ReaderBlock), pid=PID, capacity="guardian", kind="organisation", handle=id16("See")),
        EraseRequest(id16("erasure"), PID, "proxy", hash32("scope"), 1),
    ]
    assert [world.submit(DOCTOR, one) for one in by_capacity] == [Code.E_CAPACITY] * len(by_capacity)
    undoing = ConsentRevoke(id16("consent"), "withdrawn"), DefaultRestore(id16("consent"), "guardian")
    assert [world.submit(DOCTOR, one) for one in undoing] == [Code.E_NOT_OWNER, Code.E_CAPACITY]
    assert reads_as_proxy(world) == Code.E_SUSPENDED
    assert world.submit(DOCTOR, ProxyRevoke(PID, id16("doctor"))) == Code.OK
