"""Races that the privacy test has met by chance, and that are forced here."""

from dataclasses import replace

import pytest
import trio

from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.gateway.disclosure.journal import sender
from p2pledger.gateway.disclosure.nonces import ReaderNonces
from p2pledger.gateway.people.changed_links import ChangedLinks
from p2pledger.gateway.people.staff_readers import StaffReaders
from p2pledger.health.identity.credentials import CredentialRevoke
from p2pledger.records.wire.enrolment_wire import EnrolForRead
from p2pledger.records.wire.judge_wire import GetChartNames
from tests.privacy.harness import installation
from tests.privacy.harness.installation import Installation
from tests.privacy.harness.play import play
from tests.privacy.oracle.consents import Consent, Merge, Selection
from tests.privacy.oracle.queries import History, Read, Search, Summary
from tests.privacy.oracle.readers import Caller, Employee
from tests.privacy.oracle.records import OURS, Chart, Link, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Depart, Employ, Fail, Grant, Interrupted, Join, Part, Suspend, Wait

pytestmark = pytest.mark.slow
_RESULTS = (
    Record("Observation", "rec001x", "ann", day="2024-06-01"),
    Record("Observation", "rec002x", "ann", day="2024-06-01", label="PSY"),
)
_START = State(
    Settings(policy="basic-normal"), (Chart("ann", OURS, "ann"),), (Record("Patient", "ann", "ann"), *_RESULTS)
)
_SEARCH = Ask(Caller("dr-weber"), Search("Observation", "ann"))


def test_no_record_is_dropped_if_only_one_of_an_answers_two_nonces_was_used(monkeypatch):
    next_nonces, given = ReaderNonces.take, []

    async def with_one_used(*arguments, **options):
        given.append(await next_nonces(*arguments, **options))
        return [given[1][0], given[0][1]] if len(given) == 2 else given[-1]

    monkeypatch.setattr(ReaderNonces, "take", with_one_used)
    steps = Grant(Consent(1, "ann", reader=OURS, labels=None)), _SEARCH, _SEARCH
    assert [{*one.shown} for one in play(Case(_START, steps)).exchanges] == [{*_RESULTS}] * 2
    assert [*map(len, given)] == [2, 2, 1]


def test_a_departure_holds_if_the_journals_sender_is_the_first_to_hear_of_it(monkeypatch):
    member, apply, signed_in = StaffReaders.member, Installation.apply, []

    async def noting_caller(staff, caller):
        signed_in.append((staff, caller))
        return await member(staff, caller)

    async def asking_like_the_sender(running, change):
        await apply(running, change)
        if isinstance(change, Depart):
            await trio.sleep(1)
            await StaffReaders.is_waiting(*signed_in[0])

    monkeypatch.setattr(StaffReaders, "member", noting_caller)
    monkeypatch.setattr(Installation, "apply", asking_like_the_sender)
    steps = _SEARCH, Depart("dr-weber"), Wait(3), Fail("custodian"), Wait(2), _SEARCH
    assert [one.status for one in play(Case(_START, steps)).exchanges] == [200, 503]


@pytest.mark.parametrize("leases", ["none", "trusting"])
def test_a_chart_that_was_searched_once_stays_open_without_the_vault_service(leases):
    start = replace(_START, settings=replace(_START.settings, leases=leases))
    read, block = replace(_SEARCH, query=Read(_RESULTS[0].name)), Grant(Consent(1, "ann", "block", "dr-weber", ()))
    steps = _SEARCH, Fail("custodian"), Wait(400), _SEARCH, read, block, Wait(1.05), _SEARCH, read
    assert [one.status for one in play(Case(start, steps)).exchanges] == [200, 200, 200, 403, 503]


@pytest.mark.parametrize("is_cached", [True, False])
@pytest.mark.parametrize("mode", ["overlay", "vault"])
def test_without_the_vault_service_a_hidden_record_looks_like_a_missing_one(mode, is_cached):
    unseen = Record("Patient", "bob", "bob"), replace(_RESULTS[1], id="rec003x", chart="bob")
    charts = *_START.charts, Chart("bob", OURS, "bob")
    start = State(Settings(mode, "basic-normal"), charts, (*_START.records, *unseen))
    names = "Observation/rec999x", _RESULTS[1].name, unseen[1].name
    reads = [replace(_SEARCH, query=how(name)) for how in (Read, History) for name in names]
    steps = _SEARCH, reads[0 if is_cached else 1], Fail("custodian"), *reads, Fail(None), *reads
    answers = [(one.status, one.text) for one in play(Case(start, steps)).exchanges[2:]]
    assert answers == [(503, answers[0][1])] * 6 + [(404, answers[-1][1])] * 6


_WITHOUT_COPY = replace(_START, settings=replace(_START.settings, nodes_are_old=True))


@pytest.mark.parametrize("loss", ["suspension", "revoked role"])
def test_without_a_copy_a_reader_who_loses_their_rights_during_a_request_gets_nothing(monkeypatch, loss):
    if loss == "revoked role":
        monkeypatch.setattr(installation, "IdentitySuspend", lambda did: CredentialRevoke(did, "physician"))
    steps = _SEARCH, Interrupted(_SEARCH, Suspend("dr-weber"), Fail("quorum"))
    assert [one.status for one in play(Case(_WITHOUT_COPY, steps)).exchanges] == [200, 403]


def test_without_a_copy_or_a_quorum_a_list_has_a_patient_whom_the_chain_lacks():
    new = Record("Patient", "bob", "bob"), Record("Observation", "rec003x", "bob", day="2024-06-02")
    charts = *_START.charts, Chart("bob", OURS, "bob", has_wallet=False)
    start = State(replace(_WITHOUT_COPY.settings, is_enrolled=False), charts, (*_START.records, *new))
    steps = _SEARCH, Fail("quorum"), replace(_SEARCH, query=Search("Observation", None))
    assert play(Case(start, steps)).exchanges[-1].shown == [_RESULTS[0], new[1]]


def _fail_at(monkeypatch, request_type):
    answer = CustodianDispatcher.answer

    async def failing(service, caller, question):
        if isinstance(question, request_type):
            raise KeyError("a bug")
        return await answer(service, caller, question)

    monkeypatch.setattr(CustodianDispatcher, "answer", failing)


def test_an_internal_error_of_the_vault_service_does_not_look_like_a_refusal(monkeypatch):
    _fail_at(monkeypatch, GetChartNames)
    assert play(Case(_START, (_SEARCH,))).exchanges[0].status == 503


_WITH_TWIN = State(
    _START.settings,
    (Chart("ann", OURS, "ann", has_emergency_summary=True), Chart("twin", OURS, "twin")),
    (*_START.records, Record("Patient", "twin", "twin")),
)
_BAN, _MERGE = Grant(Consent(1, "twin", reader=OURS, forbids_glass=True)), Join(Merge(2, "ann", "twin", "links"))
_GLASS = Ask(Caller("dr-weber", purpose="BTG"), Summary("ann"))


@pytest.mark.parametrize(("outage", "status"), [(None, 403), ("quorum", 403), ("upstream", 200)])
def test_an_emergency_summary_respects_the_ban_of_a_duplicate_that_the_server_reveals(outage, status):
    assert play(Case(_WITH_TWIN, (_SEARCH, _BAN, Fail(outage), _MERGE, _GLASS))).exchanges[-1].status == status


def test_an_emergency_summary_respects_a_duplicates_ban_while_the_search_for_changed_patients_hangs(monkeypatch):
    monkeypatch.setattr(ChangedLinks, "_first_page", lambda *_: trio.sleep_forever())
    assert play(Case(_WITH_TWIN, (_SEARCH, _BAN, _MERGE, Wait(10), _GLASS))).exchanges[-1].status == 403


def test_an_emergency_summary_opens_if_the_vault_service_fails_to_follow_links(monkeypatch):
    _fail_at(monkeypatch, EnrolForRead)
    assert play(Case(_WITH_TWIN, (_GLASS,))).exchanges[-1].status == 200


def test_without_the_vault_service_a_chart_is_not_served_by_outdated_merges():
    start, merge = replace(_WITH_TWIN, settings=Settings("overlay", "basic-normal")), Join(Merge(1, "ann", "twin"))
    outage = Wait(2), Fail("custodian"), _SEARCH, Fail(None)
    steps = _SEARCH, merge, *outage, _SEARCH, *outage, Part(1), *outage
    answers = [(one.status, "merged chart may be missing" in one.text) for one in play(Case(start, steps)).exchanges]
    assert answers == [(200, False), (200, True), (200, False), (200, False), (503, False)]


def test_without_the_vault_service_a_list_of_named_patients_has_no_total_because_it_may_lack_their_duplicates():
    start = replace(_WITH_TWIN, settings=Settings("overlay", "basic-normal"))
    listed = Search("Observation", None, (("patient", "ann,nobody"),))
    asks = [Ask(_SEARCH.caller, one) for one in (listed, replace(listed, shape=(("_summary", "count"),)))]
    steps = _SEARCH, *asks, Join(Merge(1, "ann", "twin")), Wait(2), Fail("custodian"), *asks
    answers = [(one.status, "total" in one.replies[0].documents[0]) for one in play(Case(start, steps)).exchanges[1:]]
    assert answers == [(200, True), (200, True), (200, False), (503, False)]


@pytest.mark.parametrize(("outage", "purpose"), [("custodian", None), ("Patient", "BTG")])
def test_a_chart_that_may_lack_a_duplicate_has_no_total(outage, purpose):
    start = replace(_WITH_TWIN, settings=Settings("overlay", "basic-normal"))
    search = replace(_SEARCH, caller=replace(_SEARCH.caller, purpose=purpose))
    count = replace(search, query=replace(search.query, shape=(("_summary", "count"),)))
    steps = search, count, Join(Merge(1, "ann", "twin")), Wait(2), Fail(outage), search, count
    answers = [(one.status, "total" in one.replies[0].documents[0]) for one in play(Case(start, steps)).exchanges]
    assert answers == [(200, True), (200, True), (200, False), (503, False)]


def test_a_file_is_not_served_while_the_server_answers_404_for_a_type_of_report_that_it_lists():
    file = Record("Binary", "rec003x", "ann")
    letter = Record("DocumentReference", "rec004x", "ann", links=(Link("file", file.name),))
    report = replace(letter, type="DiagnosticReport", id="rec005x", label="PSY")
    start = replace(_START, records=(*_START.records, file, letter, report))
    steps = Fail("DiagnosticReport", ("with 404",)), Ask(_SEARCH.caller, Read(file.name))
    assert play(Case(start, steps)).exchanges[-1].status == 502


def test_a_duplicates_restriction_binds_only_its_own_reader_at_a_gateway_without_a_copy():
    block = Grant(Consent(1, "twin", reader=OURS, excludes=Selection("person", "dr-klein")))
    steps = _SEARCH, Join(Merge(2, "ann", "twin")), Fail("gateway's nodes"), block, Wait(2)
    asks = _SEARCH, replace(_SEARCH, caller=Caller("dr-klein"))
    assert [one.status for one in play(Case(_WITH_TWIN, (*asks, *steps, *asks))).exchanges[-2:]] == [200, 403]


@pytest.mark.parametrize(("outage", "status"), [("quorum", 403), ("all nodes", 503)])
def test_in_an_outage_a_vault_refuses_an_objector_like_an_unknown_patient(outage, status):
    start = replace(_START, settings=Settings("vault", "basic-normal"))
    unknown = replace(_SEARCH, query=Search("Observation", "nobody"))
    steps = _SEARCH, Grant(Consent(1, "ann", "objection")), Fail(outage), Wait(2), _SEARCH, unknown
    assert [one.status for one in play(Case(start, steps)).exchanges] == [200, status, status]


def test_an_access_to_a_vault_ends_when_its_readers_new_role_waits_for_a_quorum():
    start, flags = replace(_START, settings=Settings("vault", "basic-normal")), Search("Flag", "ann")
    steps = _SEARCH, Fail("quorum"), Employ("dr-weber", Employee("nurse")), Wait(5), replace(_SEARCH, query=flags)
    unknown = replace(_SEARCH, query=Search("Flag", "nobody"))
    assert [one.status for one in play(Case(start, (*steps, unknown))).exchanges] == [200, 503, 503]


def test_a_refused_search_does_not_wait_for_the_line_of_an_equal_refusal_by_id(monkeypatch):
    monkeypatch.setattr(sender, "SEND_AGAIN_S", 5)
    read = replace(_SEARCH, query=Read(_RESULTS[0].name))
    played = play(Case(_START, (Grant(Consent(1, "ann", "objection")), Wait(1.05), read, _SEARCH, Wait(6))))
    (line,) = played.lines["ann"]
    assert [one.status for one in played.exchanges] == [404, 403]
    assert not line.is_allowed and line.time_s <= played.exchanges[1].end_s
