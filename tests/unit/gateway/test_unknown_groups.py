"""A reader whose groups the chain cannot tell may be in the one that a patient has excluded."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio
from msgspec.structs import replace
from structlog.testing import capture_logs

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.service import staff
from p2pledger.custodian.service.external_readers import ReaderDirectory
from p2pledger.custodian.service.staff_credentials import personal_group
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.people import staff_enrolment
from p2pledger.gateway.people.reader_groups import KEPT_MS, GroupLookup, ReaderGroups
from p2pledger.health.consent.contracts import PolicyException, role_handle
from p2pledger.health.consent.restrictions import ChartPart, NamedReader
from p2pledger.health.identity.credentials import Group
from p2pledger.health.identity.directory import IdentityResume, IdentitySuspend
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.vault.custodian_wire import EnrolledReply
from p2pledger.vault.links import CONNECTIONS_MAX, VaultConnectionPool
from p2pledger.vault.staff_wire import GetStaffEntry, StaffGroups
from p2pledger.wallet.consents import grant_consent, issue_credential
from tests.consents import consent, permit
from tests.unit.gateway.place import HOUR_MS, NO_LEASES, ids, observation, place_in
from tests.unit.gateway.test_hidden_records import transaction
from tests.unit.gateway.test_restrictions import Restrict, restrict

pytestmark = pytest.mark.slow
NEW = observation("new", subject={"reference": "Patient/ann"})


async def statuses(place):
    return [(await place.get(f"Observation?patient={name}")).status_code for name in ("ann", "bo", "cy")]


async def fail(*_):
    raise Unavailable("down")


def restart(place):
    directory = place.running.directory
    directory._enrolments.clear()
    directory._staff._values.clear()
    directory._groups._known.clear()


async def name_group(place, name, group, *, is_excluded):
    patient, now_ms = place.people[name], place.chain.now_ms
    terms, card = grant_consent(patient, group, (), ["TREAT"], now_ms, now_ms + HOUR_MS, kind="group")
    if is_excluded:
        terms = replace(terms, actor_commits=(), exceptions=(PolicyException(actor_commits=terms.actor_commits),))
    place.submit(patient, terms)
    await place.running.directory.custodian.keep_card(card)


async def exclude_from_one_chart(place):
    """Exclude the reader by a card, which the chain cannot read. A second patient consents, and a third does not."""
    for name in ("ann", "bo", "cy"):
        place.patient(name, observation(f"pulse-{name}"))
    place.consent("ann")
    place.consent("bo")
    await name_group(place, "ann", personal_group(place.organisation.custodian, "dr-weber"), is_excluded=True)
    assert await statuses(place) == [403, 200, 403]


async def test_an_exclusion_holds_for_a_reader_whose_new_role_is_deferred(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        restart(place)
        place.staff("dr-weber,nurse,")
        monkeypatch.setattr(staff, "REGISTER_WAIT_S", 0.3)
        place.node.is_stuck = True
        assert await statuses(place) == [403, 200, 403]


async def test_a_reader_with_no_known_groups_learns_nothing_about_any_patient(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        with monkeypatch.context() as patch:
            patch.setattr(CustodianClient, "reader", fail)
            patch.setattr(CustodianClient, "staff_groups", fail)
            place.running.directory._staff._values.clear()
            assert await statuses(place) == [403, 200, 403], "the groups from the last lookup"
            restart(place)
            assert await statuses(place) == [503, 503, 503]
            assert [(await place.get(f"Observation/{one}")).status_code for one in ("pulse-ann", "none")] == [503, 503]
        place.chain.now_ms += 6_000
        place.chain.tick()
        assert await statuses(place) == [403, 200, 403]


async def test_a_total_leaves_out_what_a_restriction_forbids_to_a_group_from_the_staff_list(tmp_path, monkeypatch):
    """The chain is asked only about the records on the page."""
    async with place_in(tmp_path, rules=4, leases=NO_LEASES) as place:
        place.patient("ann", *(observation(f"y{year}", effectiveDateTime=f"{year}-03-01") for year in (2020, 2021)))
        place.consent("ann")
        group = NamedReader("group", personal_group(place.organisation.custodian, "dr-weber"))
        restrict(place, 1, readers=(group,), parts=(ChartPart(months=(202101, 202112)),))
        monkeypatch.setattr(CustodianClient, "reader", fail)
        page = await place.get("Observation?patient=ann&_count=1")
        assert (ids(page), page.json()["total"]) == (["y2020"], 1)


async def join_ward(place):
    """Give the reader a second credential by hand, and return its group."""
    directory, now_ms, ward = place.running.directory, place.chain.now_ms, Group(b"w" * 16, False)
    did = directory._enrolments["dr-weber"].did
    credential = issue_credential(did, "nurse", now_ms - 1000, now_ms + HOUR_MS, groups=(ward,))
    await place.running.ledger.as_account(place.organisation.account).submit(credential)
    directory._staff._values.clear()
    return ward.handle


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_a_group_that_was_issued_by_hand_counts_or_else_the_reader_is_refused(tmp_path, monkeypatch, has_quorum):
    """The first patient excludes the ward by a card, and the third permits only the ward."""
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        for name in ("ann", "bo", "cy"):
            place.patient(name, observation(f"pulse-{name}"))
        place.consent("ann")
        place.consent("bo")
        assert await statuses(place) == [200, 200, 403]
        ward = await join_ward(place)
        await name_group(place, "ann", ward, is_excluded=True)
        await name_group(place, "cy", ward, is_excluded=False)
        assert await statuses(place) == [403, 200, 200]
        place.node.is_stuck = not has_quorum
        monkeypatch.setattr(CustodianClient, "reader", fail)
        restart(place)
        assert await statuses(place) == [403, 200, 200], "the staff list, and the other credential"
        monkeypatch.setattr(ReaderDirectory, "credentials", fail)
        place.running.directory._staff._values.clear()
        assert await statuses(place) == [403, 200, 200], "the groups from the last lookup"
        restart(place)
        assert await statuses(place) == [503, 503, 503]


async def test_a_reply_without_the_readers_role_does_not_count_as_their_groups(tmp_path, monkeypatch):
    """That is how a node answers until it shows a new credential."""
    describe = CustodianClient.reader

    async def lag(*arguments):
        return replace(await describe(*arguments), roles=(), groups=())

    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        monkeypatch.setattr(CustodianClient, "reader", lag)
        await exclude_from_one_chart(place)


async def test_a_node_that_hangs_does_not_shorten_the_list_of_groups(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        custodian, ward = place.running.directory.custodian, await join_ward(place)
        personal = personal_group(place.organisation.custodian, "dr-weber")
        assert (await custodian.staff_groups("dr-weber")).groups == (personal, ward)
        monkeypatch.setattr(ReaderDirectory, "credentials", lambda *_: trio.sleep_forever())
        monkeypatch.setattr(staff, "_CREDENTIALS_WAIT_S", 0.01)
        with pytest.raises(Unavailable):
            await custodian.staff_groups("dr-weber")


async def test_a_suspended_reader_sees_nothing_without_a_quorum(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        await suspend(place, "dr-weber")
        restart(place)
        assert await statuses(place) == [403, 403, 403]
        place.node.is_stuck = True
        assert await statuses(place) == [403, 503, 403]
        restart(place)
        place.staff("dr-weber,nurse,")
        monkeypatch.setattr(staff, "REGISTER_WAIT_S", 0.3)
        assert await statuses(place) == [403, 503, 403], "with a new role that has to be deferred"


async def test_a_suspension_is_noticed_while_a_known_readers_new_role_waits_for_a_quorum(tmp_path):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        await suspend(place, "dr-weber")
        place.staff("dr-weber,nurse,")
        place.node.is_stuck = True
        assert await statuses(place) == [403, 503, 403]


async def test_a_suspended_reader_cannot_break_the_glass_until_they_are_resumed(tmp_path):
    async with place_in(tmp_path, rules=4, leases=NO_LEASES) as place:
        rows = "subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,er\n"
        (place.folder / "staff.csv").write_text(rows)
        place.patient("ann", observation("pulse"))

        assert ids(await break_glass(place)) == ["pulse"]
        await suspend(place, "dr-weber")
        assert (await break_glass(place)).status_code == 403
        place.node.is_stuck = True
        assert ((await break_glass(place)).status_code, place.running.journal.shown) == (503, 0)
        place.node.is_stuck = False
        resumption = IdentityResume(place.running.directory._enrolments["dr-weber"].did)
        await place.running.ledger.as_account(place.organisation.account).submit(resumption)
        place.chain.now_ms += 6_000
        place.chain.tick()
        place.node.is_stuck = True
        assert ids(await break_glass(place)) == ["pulse"]


async def test_a_known_reader_who_is_listed_again_reads_once_their_resumption_is_deferred(tmp_path, monkeypatch):
    """Any earlier, the chain would later deny what the gateway has shown."""
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        await unlist(place)
        monkeypatch.setattr(staff, "REGISTER_WAIT_S", 0.3)
        place.node.is_stuck = True
        place.staff("dr-weber,physician,")
        reply = await place.get("Observation?patient=bo")
        assert (reply.status_code, place.tables.count(staff.WAITING)) == (200, 1)


def emergency_group(place, name):
    return place.organisation.custodian.derived(encode(("group", name)))


def list_reader(place, row):
    """Change the reader's row, and let the gateway's cache of the list's revision expire."""
    (place.folder / "staff.csv").write_text(f"subject,role,until,emergency\ngateway,clerk,,\n{row}\n")
    place.chain.now_ms += 3_000
    place.chain.tick()


@pytest.mark.parametrize(
    ("row", "expected"), [("dr-weber,physician,,icu", [200, 403, 200]), ("dr-weber,nurse,,er", [403, 200, 403])]
)
async def test_a_change_in_the_list_counts_at_once_without_a_quorum(tmp_path, monkeypatch, row, expected):
    """The patients exclude the old group, the new group and the new role. The chain later agrees with the gateway."""
    async with place_in(tmp_path, rules=4, leases=NO_LEASES) as place:
        list_reader(place, "dr-weber,physician,,er")
        excluded = [NamedReader("group", emergency_group(place, name)) for name in ("er", "icu")]
        for name, reader in zip(
            ("ann", "bo", "cy"), (*excluded, NamedReader("role", role_handle("nurse"))), strict=True
        ):
            patient, until_ms = place.patient(name, observation(f"pulse-{name}")), place.chain.now_ms + HOUR_MS
            place.consent(name)
            place.submit(patient, Restrict(patient.did, patient.did, "patient", 0, until_ms, readers=(reader,)))
        assert await statuses(place) == [403, 200, 200]
        with monkeypatch.context() as patch:
            patch.setattr(staff, "REGISTER_WAIT_S", 0.3)
            place.node.is_stuck = True
            list_reader(place, row)
            assert await statuses(place) == expected
        place.node.is_stuck = False
        running, service = place.running, staff_service(place)
        await send_once(running.directory.custodian, running.ledger, running.journal)
        assert len(running.journal) == 3, "held back until the chain has the change"
        await service.load_deferred()
        await service.submit_deferred()
        await send_once(running.directory.custodian, running.ledger, running.journal)
        logged = [[line.decision for line in place.log(name)][1:] for name in ("ann", "bo", "cy")]
        assert logged == [[Code.OK if status == 200 else Code.E_OBJECTION] for status in expected]


async def break_glass(place, path="Observation?patient=ann"):
    token = place.token(amr=["pwd", "otp"], auth_time=place.chain.now_ms // 1000)
    return await place.get(path, **token, **{"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "coma"})


@pytest.mark.parametrize("is_on_chain", [False, True])
@pytest.mark.parametrize("row", ["dr-weber,nurse,,er", "dr-weber,physician,,icu"])
async def test_a_change_that_cannot_be_enrolled_leaves_only_emergency_access(tmp_path, monkeypatch, row, is_on_chain):
    """As while the service's database is down. The old entry does not return if the service stops answering."""
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        list_reader(place, "dr-weber,physician,,er")
        await exclude_from_one_chart(place)
        list_reader(place, row)
        if is_on_chain:
            await staff_service(place).check()
        with monkeypatch.context() as patch:
            for failing in (("enrol", "enrolled", "reader", "staff_groups"), ("staff_entry",)):
                for request in failing:
                    patch.setattr(CustodianClient, request, fail)
                assert await statuses(place) == [503, 503, 503]
                assert ids(await break_glass(place)) == ["pulse-ann"]
                place.running.directory._staff._values.clear()
        assert await statuses(place) == [403, 200, 403]


async def test_a_service_of_release_0_4_0_still_reveals_a_move_to_another_group(tmp_path, monkeypatch):
    ask = VaultConnectionPool.ask

    async def as_released(self, address, question, *rest):
        if isinstance(question, GetStaffEntry):
            raise Rejected(Code.E_FORMAT, "unknown request")
        return await ask(self, address, question, *rest)

    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        monkeypatch.setattr(VaultConnectionPool, "ask", as_released)
        await exclude_from_one_chart(place)
        monkeypatch.setattr(CustodianClient, "enrolled", fail)
        for row, expected in (("dr-weber,physician,,", [403, 200, 403]), ("dr-weber,physician,,er", [503] * 3)):
            list_reader(place, row)
            assert await statuses(place) == expected


async def test_enrolments_that_wait_for_a_quorum_keep_nobody_from_breaking_the_glass(tmp_path, monkeypatch):
    """They hold only some of the connections, and neither an unchanged nor a changed reader queues behind them."""
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        newcomers = [f"newcomer-{number}" for number in range(CONNECTIONS_MAX)]
        rows = "".join(f"{one},nurse,,\n" for one in newcomers)
        list_reader(place, f"{rows}dr-weber,physician,,er")
        await exclude_from_one_chart(place)
        enrol, waiting = CustodianClient.enrol, []

        async def hang(self, subject, *rest):
            if subject in newcomers:
                waiting.append(subject)
                await trio.sleep_forever()
            return await enrol(self, subject, *rest)

        monkeypatch.setattr(CustodianClient, "enrol", hang)
        monkeypatch.setattr(staff_enrolment, "_QUEUE_WAIT_S", 0.01)
        async with trio.open_nursery() as nursery:
            for one in newcomers:
                nursery.start_soon(place.get, "Observation?patient=bo", one)
            while len(waiting) + place.running.directory._check._changing.statistics().tasks_waiting < len(newcomers):
                await trio.sleep(0.01)
            restart(place)
            assert await statuses(place) == [403, 200, 403]
            list_reader(place, f"{rows}dr-weber,physician,,icu")
            assert (await statuses(place), ids(await break_glass(place))) == ([503] * 3, ["pulse-ann"])
            assert len(waiting) == staff_enrolment.CHANGES_AT_ONCE < CONNECTIONS_MAX
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("has_expired", [False, True])
async def test_the_old_groups_do_not_outlive_a_move_although_the_new_ones_are_unknown(
    tmp_path, monkeypatch, has_expired
):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        list_reader(place, "dr-weber,physician,,er")
        await exclude_from_one_chart(place)
        if has_expired:
            enrolments = place.running.directory._enrolments
            enrolments["dr-weber"] = replace(enrolments["dr-weber"], until_ms=0)
        list_reader(place, "dr-weber,physician,,icu")
        for request in ("reader", "staff_groups"):
            monkeypatch.setattr(CustodianClient, request, fail)
        assert await statuses(place) == [503, 503, 503]


async def test_a_reader_is_served_again_when_a_change_that_could_not_be_enrolled_is_taken_back(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        with monkeypatch.context() as patch:
            patch.setattr(CustodianClient, "enrol", fail)
            list_reader(place, "dr-weber,nurse,,")
            assert await statuses(place) == [503, 503, 503]
        list_reader(place, "dr-weber,physician,,")
        assert await statuses(place) == [403, 200, 403]


async def test_a_resumed_reader_keeps_reading_while_the_service_confirms_nothing(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        await suspend(place, "dr-weber")
        with monkeypatch.context() as patch:
            patch.setattr(CustodianClient, "enrolled", fail)
            assert await statuses(place) == [403, 403, 403]
        resumption = IdentityResume(place.running.directory._enrolments["dr-weber"].did)
        await place.running.ledger.as_account(place.organisation.account).submit(resumption)
        for request in ("enrol", "enrolled", "reader", "staff_groups"):
            monkeypatch.setattr(CustodianClient, request, fail)
        for _ in range(2):
            place.running.directory._staff._values.clear()
            assert await statuses(place) == [403, 200, 403]
        assert ids(await place.get("Patient")) == ["bo"]


def staff_service(place):
    ledger = place.running.ledger.as_account(place.organisation.account)
    return staff.Staff(lambda: ledger, lambda: place.organisation, place.tables, place.folder / "staff.csv")


async def unlist(place):
    """Take the one registered reader off the staff list, and have the service suspend them."""
    place.staff("other,nurse,")
    assert await staff_service(place).check() == 1
    place.running.directory._staff._values.clear()


async def suspend(place, who):
    directory = place.running.directory
    suspension = IdentitySuspend(directory._enrolments[who].did)
    await place.running.ledger.as_account(place.organisation.account).submit(suspension)
    directory._staff._values.clear()


async def test_a_suspension_stops_the_download_of_a_finished_export(tmp_path):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        place.patient("ann", observation("pulse"))
        place.consent("ann")
        job = (await place.get("Patient/ann/$export?_type=Observation", Prefer="respond-async")).headers
        while (status := await place.http.get(job["content-location"], headers=place.token())).status_code == 202:
            await trio.sleep(0.05)
        file = status.json()["output"][0]["url"]
        assert "pulse" in (await place.http.get(file, headers=place.token())).text
        await suspend(place, "dr-weber")
        assert (await place.http.get(file, headers=place.token())).status_code == 403


async def test_a_suspension_ends_an_auditors_subscription(tmp_path):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        place.patient("ann")
        channel = {"type": "rest-hook", "endpoint": f"http://127.0.0.1:{place.told_at}/x"}
        wanted = {"status": "requested", "reason": "x", "criteria": "AuditEvent?patient=ann", "channel": channel}
        body, headers = {"resourceType": "Subscription", **wanted}, place.token("audit", "user/*.cruds")
        assert (await place.http.post(f"{place.url}/Subscription", json=body, headers=headers)).status_code == 201
        await suspend(place, "audit")
        await place.running.subscription_sender.notify_once()
        assert (await place.get("Subscription", "audit")).json()["entry"][0]["resource"]["status"] == "off"


@pytest.mark.parametrize(
    ("who", "method", "path", "body", "status"),
    [
        ("dr-weber", "POST", "Observation", NEW, 201),
        ("dr-weber", "POST", "", transaction(NEW), 200),
        ("dr-weber", "GET", "Patient", None, 200),
        ("audit", "GET", "AuditEvent?patient=ann", None, 200),
        ("clerk", "POST", "Consent", consent(permit()), 201),
    ],
)
async def test_a_suspension_stops_writes_lists_and_privileged_roles(tmp_path, who, method, path, body, status):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        place.patient("ann")
        place.consent("ann")

        async def send():
            headers = place.token(who, "user/*.cruds")
            return await place.http.request(method, f"{place.url}/{path}", json=body, headers=headers)

        assert (await send()).status_code == status
        await suspend(place, who)
        refused = await send()
        assert (refused.status_code, "suspended" in refused.text) == (403, True)


async def test_fresh_groups_from_the_staff_list_replace_older_ones_from_the_chain():
    """An old group could still satisfy a permission."""
    keys = SimpleNamespace(did=b"did", account=b"key")

    async def reader(_):
        return SimpleNamespace(roles=("nurse",), groups=(b"person", b"ward"))

    async def staff_groups(_):
        return StaffGroups((b"person",))

    lookup = GroupLookup(SimpleNamespace(reader=reader, staff_groups=staff_groups), 1, 2.0)
    first = EnrolledReply(bytes(16), "nurse", 1)
    assert await lookup.of("nina", keys, first, None, 0) == ReaderGroups((b"person", b"ward"))
    deferred = replace(first, is_waiting=True)
    assert await lookup.of("nina", keys, deferred, first, 0) == ReaderGroups((b"person",))


@pytest.mark.parametrize(
    ("may_break", "change", "age_ms", "handles"),
    [
        (False, {}, KEPT_MS - 1, (b"ward",)),
        (False, {}, KEPT_MS, None),
        (False, {"is_waiting": True}, 1, (b"ward",)),
        (True, {"is_waiting": True}, 1, None),
        (False, {"may_break_glass": True}, 1, None),
        (False, {"role": "physician"}, 1, None),
    ],
)
async def test_the_last_groups_count_for_a_day_unless_they_may_have_changed(may_break, change, age_ms, handles):
    keys, first = SimpleNamespace(did=b"did", account=b"key"), EnrolledReply(bytes(16), "nurse", 1, may_break)

    async def reader(_):
        return SimpleNamespace(roles=("nurse",), groups=(b"ward",))

    custodian = SimpleNamespace(reader=reader, staff_groups=fail)
    lookup = GroupLookup(custodian, 1, 2.0)
    await lookup.of("nina", keys, first, None, 5)
    custodian.reader = fail
    with capture_logs() as logs:
        assert (await lookup.of("nina", keys, replace(first, **change), first, 5 + age_ms)).handles == handles
    assert [(one["event"], one["is_refused"]) for one in logs] == [("groups_not_looked_up", handles is None)]


async def test_a_suspension_is_noticed_although_the_enrolment_has_not_changed():
    """As on the last day of a contract."""
    keys, replies = SimpleNamespace(did=b"did", account=b"key"), [Code.OK, Code.E_SUSPENDED, Code.OK]

    async def reader(_):
        if code := replies.pop(0):
            raise Rejected(code, "suspended")
        return SimpleNamespace(roles=("nurse",), groups=(b"person",))

    lookup = GroupLookup(SimpleNamespace(reader=reader, staff_groups=fail), 1, 2.0)
    found = EnrolledReply(bytes(16), "nurse", 1)
    seen = [(await lookup.of("nina", keys, replace(found), found, 0)).is_suspended for _ in range(3)]
    assert seen == [False, True, False]


@pytest.mark.parametrize("is_service_down", [False, True])
async def test_a_failed_lookup_is_logged_while_the_enrolment_is_unconfirmed(is_service_down):
    keys, found = SimpleNamespace(did=b"did", account=b"key"), EnrolledReply(bytes(16), "nurse", 1)

    async def reader(_):
        return SimpleNamespace(roles=("nurse",), groups=(b"ward",))

    custodian = SimpleNamespace(reader=reader, staff_groups=AsyncMock(return_value=StaffGroups((b"ward",))))
    lookup = GroupLookup(custodian, 1, 2.0)
    with capture_logs() as logs:
        await lookup.of("nina", keys, found, None, 0)
        await lookup.of("nina", keys, found, found, 1)
        assert logs == []
        custodian.reader, lookup.is_service_down = fail, is_service_down
        assert await lookup.of("nina", keys, found, found, 2) == ReaderGroups((b"ward",), 1)
    assert [(one["event"], one["is_refused"]) for one in logs] == [("groups_not_looked_up", False)]


IN_WARD, IS_SUSPENDED = SimpleNamespace(roles=("nurse",), groups=(b"ward",)), Rejected(Code.E_SUSPENDED, "suspended")


async def test_the_staff_list_ends_a_suspension_once_the_resumption_is_deferred():
    keys, first = SimpleNamespace(did=b"did", account=b"key"), EnrolledReply(bytes(16), "nurse", 1)
    custodian = SimpleNamespace(reader=AsyncMock(side_effect=IS_SUSPENDED), staff_groups=fail)
    lookup = GroupLookup(custodian, 1, 2.0)
    await lookup.of("nina", keys, first, None, 0)
    custodian.staff_groups = AsyncMock(return_value=StaffGroups((b"icu",)))
    assert await lookup.of("nina", keys, replace(first, is_waiting=True), first, 1) == ReaderGroups((b"icu",), 1)


async def test_a_late_reply_does_not_erase_a_suspension():
    keys, found = SimpleNamespace(did=b"did", account=b"key"), EnrolledReply(bytes(16), "nurse", 1)

    async def overtaken(_):
        custodian.reader = AsyncMock(side_effect=[IS_SUSPENDED, IN_WARD])
        await lookup.of("nina", keys, found, None, 1)
        return IN_WARD

    custodian = SimpleNamespace(reader=overtaken, staff_groups=fail)
    lookup = GroupLookup(custodian, 1, 2.0)
    assert [(await lookup.of("nina", keys, found, None, now_ms)).is_suspended for now_ms in (0, 2)] == [True, False]
