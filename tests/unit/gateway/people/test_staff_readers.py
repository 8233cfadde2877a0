"""A reader's role, groups and suspension count with and without a quorum, and with and without a copy of the state."""

import pytest
import trio
from msgspec.structs import replace

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.reads.external_readers import ReaderDirectory
from p2pledger.custodian.staff import registration as staff
from p2pledger.custodian.staff.credentials import personal_group
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.people import staff_readers
from p2pledger.health.consent.contracts import PolicyException, role_handle
from p2pledger.health.consent.restrictions import ChartPart, NamedReader
from p2pledger.health.identity.credentials import Group
from p2pledger.health.identity.directory import IdentityResume, IdentitySuspend
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.wire.judge_wire import JudgeRequest
from p2pledger.records.wire.links import CONNECTIONS_MAX, VaultConnectionPool
from p2pledger.records.wire.staff_wire import GetStaffGroups, StaffGroups
from p2pledger.wallet.consents import grant_consent, issue_credential
from tests.support.consents import consent, permit
from tests.unit.gateway.disclosure.test_hidden_records import transaction
from tests.unit.gateway.disclosure.test_restrictions import Restrict, restrict
from tests.unit.gateway.place import HOUR_MS, NO_LEASES, ids, observation, place_in

pytestmark = pytest.mark.slow
NEW = observation("new", subject={"reference": "Patient/ann"})


async def statuses(place):
    return [(await place.get(f"Observation?patient={name}")).status_code for name in ("ann", "bo", "cy")]


async def fail(*_):
    raise Unavailable("down")


def restart(place):
    forget_listings(place)
    place.running.directory.staff._last_listings.clear()


def forget_listings(place):
    place.running.directory.staff._listings._values.clear()


def did_of(place, who="dr-weber"):
    return place.setup.staff_keys().of(place.issuer.url, who).did


async def as_hospital(place, operation):
    await place.running.ledger.as_account(place.organisation.account).submit(operation)
    await place.running.directory.copy.catch_up()


def lose_quorum(place, patch):
    patch.setattr(staff, "REGISTER_WAIT_S", 0.3)
    patch.setattr(staff, "_CHANGE_WAIT_S", 0.3)
    place.node.is_stuck = True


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
        lose_quorum(place, monkeypatch)
        assert await statuses(place) == [403, 200, 403]


async def test_without_a_copy_a_reader_with_no_known_groups_learns_nothing(tmp_path, monkeypatch):
    describe = CustodianClient.reader

    async def lag(*arguments):
        return replace(await describe(*arguments), roles=(), groups=())

    async with place_in(tmp_path, node_rules=2, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        with monkeypatch.context() as patch:
            patch.setattr(CustodianClient, "reader", fail)
            assert await statuses(place) == [503, 503, 503]
            assert [(await place.get(f"Observation/{one}")).status_code for one in ("pulse-ann", "none")] == [503, 503]
            patch.setattr(CustodianClient, "reader", lag)
            assert await statuses(place) == [403, 403, 403], "from a node that does not show the credential yet"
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
    now_ms, ward = place.chain.now_ms, Group(b"w" * 16, False)
    await as_hospital(place, issue_credential(did_of(place), "nurse", now_ms - 1000, now_ms + HOUR_MS, groups=(ward,)))
    return ward.handle


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_a_group_that_was_issued_by_hand_counts(tmp_path, monkeypatch, has_quorum):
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
        assert await statuses(place) == [403, 200, 200]


async def test_a_node_that_hangs_does_not_shorten_an_older_gateways_list_of_groups(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        custodian, ward = place.running.directory.custodian, await join_ward(place)
        personal = personal_group(place.organisation.custodian, "dr-weber")
        assert (await custodian.links.ask(custodian.address, GetStaffGroups("dr-weber"), StaffGroups)).groups == (
            personal,
            ward,
        )
        monkeypatch.setattr(ReaderDirectory, "credentials", lambda *_: trio.sleep_forever())
        monkeypatch.setattr(staff, "_CREDENTIALS_WAIT_S", 0.01)
        with pytest.raises(Unavailable):
            await custodian.links.ask(custodian.address, GetStaffGroups("dr-weber"), StaffGroups)


async def test_a_suspended_reader_sees_nothing_without_a_quorum(tmp_path, monkeypatch):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        await suspend(place, "dr-weber")
        restart(place)
        assert await statuses(place) == [403, 403, 403]
        place.node.is_stuck = True
        assert await statuses(place) == [403, 403, 403]
        restart(place)
        place.staff("dr-weber,nurse,")
        lose_quorum(place, monkeypatch)
        assert await statuses(place) == [403, 403, 403], "with a new role that has to be deferred"


async def test_a_suspension_is_noticed_while_a_known_readers_new_role_waits_for_a_quorum(tmp_path):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        await suspend(place, "dr-weber")
        place.staff("dr-weber,nurse,")
        place.node.is_stuck = True
        assert await statuses(place) == [403, 403, 403]


async def test_a_suspended_reader_cannot_break_the_glass_until_they_are_resumed(tmp_path):
    async with place_in(tmp_path, rules=4, leases=NO_LEASES) as place:
        rows = "subject,role,until,emergency\ngateway,clerk,,\ndr-weber,physician,,er\n"
        (place.folder / "staff.csv").write_text(rows)
        place.patient("ann", observation("pulse"))

        assert ids(await break_glass(place)) == ["pulse"]
        await suspend(place, "dr-weber")
        assert (await break_glass(place)).status_code == 403
        place.node.is_stuck = True
        assert ((await break_glass(place)).status_code, place.running.journal.shown) == (403, 0)
        place.node.is_stuck = False
        await as_hospital(place, IdentityResume(did_of(place)))
        place.node.is_stuck = True
        assert ids(await break_glass(place)) == ["pulse"]


async def test_a_known_reader_who_is_listed_again_reads_once_their_resumption_is_deferred(tmp_path, monkeypatch):
    """Any earlier, the chain would later deny what the gateway has shown."""
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        await unlist(place)
        lose_quorum(place, monkeypatch)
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
        place.running.decisions._denied.clear()  # An equal refusal would not be logged again.
        with monkeypatch.context() as patch:
            lose_quorum(place, patch)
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
async def test_a_change_that_cannot_be_enrolled_counts_all_the_same(tmp_path, monkeypatch, row, is_on_chain):
    """As while the service's database is down. The old entry does not return if the service stops answering."""
    async with place_in(tmp_path, rules=4, leases=NO_LEASES) as place:
        list_reader(place, "dr-weber,physician,,er")
        for name in ("ann", "bo", "cy"):
            place.patient(name, observation(f"pulse-{name}"))
        place.consent("bo")
        place.consent("cy")
        assert await statuses(place) == [403, 200, 200]
        new = NamedReader("role", role_handle("nurse")), NamedReader("group", emergency_group(place, "icu"))
        cy = place.people["cy"]
        place.submit(cy, Restrict(cy.did, cy.did, "patient", 0, place.chain.now_ms + HOUR_MS, readers=new))
        list_reader(place, row)
        if is_on_chain:
            await staff_service(place).check()
        for failing in ("enrol", "listed_reader"):
            monkeypatch.setattr(CustodianClient, failing, fail)
            assert await statuses(place) == [403, 200, 403]
            assert ids(await break_glass(place)) == ["pulse-ann"]
            forget_listings(place)


@pytest.mark.parametrize(("is_by_hand", "expected"), [(True, [403] * 3), (False, [403, 200, 403])])
async def test_listing_somebody_again_lifts_only_the_suspension_for_leaving(tmp_path, is_by_hand, expected):
    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        await exclude_from_one_chart(place)
        if is_by_hand:
            await suspend(place, "dr-weber")
        list_reader(place, "other,nurse,,")
        await staff_service(place).check()
        list_reader(place, "dr-weber,physician,,")
        assert await statuses(place) == expected


async def test_a_service_of_release_0_4_0_still_reveals_a_move_to_another_group(tmp_path, monkeypatch):
    ask = VaultConnectionPool.ask

    async def as_released(self, address, question, *rest):
        if isinstance(question, JudgeRequest):
            raise Rejected(Code.E_FORMAT, "unknown request")
        return await ask(self, address, question, *rest)

    async with place_in(tmp_path, rules=3, leases=NO_LEASES) as place:
        monkeypatch.setattr(VaultConnectionPool, "ask", as_released)
        await exclude_from_one_chart(place)
        lose_quorum(place, monkeypatch)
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
        monkeypatch.setattr(staff_readers, "_QUEUE_WAIT_S", 0.01)
        async with trio.open_nursery() as nursery:
            for one in newcomers:
                nursery.start_soon(place.get, "Observation?patient=bo", one)
            while len(waiting) + place.running.directory.staff._enrolling.statistics().tasks_waiting < len(newcomers):
                await trio.sleep(0.01)
            restart(place)
            assert await statuses(place) == [403, 200, 403]
            list_reader(place, f"{rows}dr-weber,physician,,icu")
            assert (await statuses(place), ids(await break_glass(place))) == ([403, 200, 403], ["pulse-ann"])
            assert len(waiting) == staff_readers.CHANGES_AT_ONCE < CONNECTIONS_MAX
            nursery.cancel_scope.cancel()


def staff_service(place):
    ledger = place.running.ledger.as_account(place.organisation.account)
    return staff.Staff(lambda: ledger, lambda: place.organisation, place.tables, place.folder / "staff.csv")


async def unlist(place):
    """Take the one registered reader off the staff list, and have the service suspend them."""
    place.staff("other,nurse,")
    assert await staff_service(place).check() == 1
    forget_listings(place)


async def suspend(place, who):
    await as_hospital(place, IdentitySuspend(did_of(place, who)))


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
        await as_hospital(place, IdentityResume(did_of(place, "audit")))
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
