"""A copy follows real client ports on virtual time, and is used only while nothing suggests that it lacks a change."""

import sqlite3
from contextlib import asynccontextmanager, closing, nullcontext
from functools import partial
from pathlib import Path
from secrets import token_bytes
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
import trio
from msgspec.structs import replace
from structlog.testing import capture_logs

from p2pledger.client.links import Links
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.checks.state_copies import CopyCheck
from p2pledger.custodian.emergency.last_known import LastKnownState
from p2pledger.custodian.service.database import Tables, custodian_of
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.health import deciding_rows, state_keys
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.deciding_rows import MemberRows
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.health.wire.copy_api import FeedPlace, FollowRows, RowChanges
from p2pledger.home import change_mark
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.node.change_marker import ChangeMarker
from p2pledger.node.client_port import row_feed
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, Rejected, StoreError
from p2pledger.records.judge.copy_file import CopiedState, CopyFile, CopyProgress
from p2pledger.records.judge.node_feeds import UPGRADE_S, agreed
from p2pledger.records.judge.sampling import differing_rows
from p2pledger.records.judge.state_copy import AGE_MS_MAX, FOLDER, PASS_MS, REOPEN_S, StateCopy, copy_keys, issue_pass
from p2pledger.records.wire.judge_wire import CopyStatus
from p2pledger.wallet.consents import grant_consent
from p2pledger.wallet.keyring import Wallet
from tests.privacy.harness import machine
from tests.privacy.harness.addresses import NODE_PORTS
from tests.privacy.harness.chain import Chain, founded, start_nodes
from tests.support.health.world import FOREVER_MS

pytestmark = pytest.mark.slow

KEYS = copy_keys(bytes(32), bytes(32))


class Member:
    """The first of four members, with a service that keeps a copy."""

    def __init__(self, network, nursery, path, homes=None):
        self.network, self.nursery, self.path = network, nursery, path
        self.chain = Chain(homes or founded("deny", True)[0])
        self.accounts, self.layout = self.chain.members, Layout(path.parent)

    async def connect(self):
        chain, account = self.chain, self.accounts[0]
        links = Links(
            self.nursery, chain.chain, await start_nodes(self.nursery, chain, with_threshold_key=False), account
        )
        self.ledger = TrustedLedger(chain.founding, links, account, ClientTimeouts(), machine.now_s)

    async def start(self):
        mark, self._running = partial(change_mark.last_change, self.layout), trio.CancelScope()
        self.copy = StateCopy(self.path, KEYS, self.ledger.connections, last_change=mark)
        self.nursery.start_soon(self._follow)
        await trio.sleep(1)

    async def _follow(self):
        with self._running:
            await self.copy.follow()

    async def stop(self):
        self._running.cancel()
        await trio.sleep(0.1)

    @asynccontextmanager
    async def node_marking(self):
        """Keep the mark as the own node does, until it stops at the end of the block."""
        self.layout.change_mark.parent.mkdir(exist_ok=True)
        self.layout.ports.touch()
        marker = ChangeMarker(self.layout, self.chain.homes[0].card.organisation, self.chain.validators[0].rows)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(marker.run)
            await trio.sleep(1)
            yield
            nursery.cancel_scope.cancel()

    async def lose(self, ports):
        for port in ports:
            self.network.cut_off(port)
        await trio.sleep(1)

    def patient(self, name, member=0):
        keys = Wallet(sha256(name.encode())).at(self.chain.homes[member].card.organisation)
        self.chain.sign_and_commit(keys.signing, keys.registration("patient", bytes(32)), self.accounts[member])
        return keys

    def restrict(self, patient):
        """Return the state key of a new restriction."""
        made = token_bytes(16)
        self.chain.sign_and_commit(patient.signing, Restrict(made, patient.did, "patient", 0, FOREVER_MS))
        return state_keys.consent(patient.did, made)

    def has(self, key):
        return self.copy.view().get(key) == self.chain.state.get(key) is not None

    def rows(self):
        with closing(CopyFile(self.path, KEYS, "ro")) as file:
            return {key: value for rows in file.sample(10_000) for key, value in rows.items()}


def at_a_member(test):
    def run(tmp_path, monkeypatch):
        async def main(network):
            async with trio.open_nursery() as nursery:
                member = Member(network, nursery, tmp_path / "copy.db")
                await member.connect()
                member.ann, member.patch = member.patient("ann"), monkeypatch
                await test(member)
                nursery.cancel_scope.cancel()

        machine.run(1, main)

    return run


@at_a_member
async def test_a_copy_has_every_deciding_row_but_those_of_other_members_patients(member):
    member.patch.setattr(row_feed, "PAGE_ROWS", 3)
    others = [member.patient("bob", 1)]
    for one in (member.ann, *others):
        member.restrict(one)
    await member.start()
    others.append(member.patient("cem", 1))
    for one in (member.patient("dan"), *others):
        member.restrict(one)
    await trio.sleep(0.01)
    every = (row for prefix in deciding_rows.prefixes(()) for row in member.chain.state.scan(prefix))
    assert member.rows() == {key: value for key, value in every if all(x.did not in key + value for x in others)}
    assert all(
        member.ann.did not in path.read_bytes() for path in member.path.parent.glob("copy.db*") if path.is_file()
    )
    with pytest.raises(AssertionError, match="not copied"):
        member.copy.view().get(state_keys.log_head(member.ann.did))


@at_a_member
async def test_changes_during_a_fill_are_not_lost(member):
    member.patch.setattr(row_feed, "PAGE_ROWS", 4)
    node, made = member.chain.validators[0], []
    answer = node.rows.answer

    async def answer_and_change(account, request):
        reply = await answer(account, request)
        if request.fill_from is not None and len(made) < 12:
            assert member.copy.view() is None
            made.append(member.restrict(member.ann))
        return reply

    node.rows.answer = answer_and_change
    await member.start()
    assert len(made) > 3 and all(map(member.has, made))


@at_a_member
async def test_a_policys_rows_about_other_members_patients_are_left_out(member):
    bob = member.patient("bob", 1)
    row = {one.did: deployed_keys.rows("once") + b"seen\0" + encode((bytes(16), one.did)) for one in (member.ann, bob)}
    for can_reach_all in (False, True):
        selection = MemberRows(member.ann.organisation, {"once": can_reach_all}, member.chain.state)
        assert [selection.include(key, b"") for key in row.values()] == [True, can_reach_all]


@at_a_member
async def test_a_gap_is_noticed_and_the_copy_is_filled_again(member):
    await member.start()
    await member.lose(NODE_PORTS[1:])
    for forget in (member.chain.validators[0].restart, lambda: member.restrict(member.ann)):
        await member.stop()
        missed = member.restrict(member.ann)
        member.patch.setattr(row_feed, "KEPT_BYTES_MAX", 1_500)
        forget()
        with capture_logs() as logs:
            await member.start()
        assert [one["event"] for one in logs if "copy" in one["event"]] == ["state_copy_has_gap", "state_copy_filled"]
        assert member.has(missed)


@pytest.mark.parametrize("members", [1, 2])
def test_a_copy_drops_the_blocks_that_the_only_validator_has_abandoned(tmp_path, monkeypatch, members):
    """One of several validators is merely behind, so its copy keeps the later rows."""
    monkeypatch.setattr("tests.privacy.harness.chain.NODE_PORTS", NODE_PORTS[:members])
    names = [(f"Hospital {number}", "hospital") for number in range(members)]
    made = create_consortium(tmp_path / "homes", names, name="Few", created_ms=int(machine.START_S * 1000) - 1000)

    async def main(network):
        async with trio.open_nursery() as nursery:
            member = Member(network, nursery, tmp_path / "copy.db", [Home.load(one.home, {}) for one in made])
            await member.connect()
            await member.start()
            await member.stop()
            later = state_keys.identity(bytes(16))
            with closing(CopyFile(member.path, KEYS)) as file:
                file.write([(later, b"row")], replace(file.progress, place=FeedPlace(1_000, 0)))
            await member.start()
            assert (later in member.rows()) == (members > 1)
            if members == 1:
                key = member.restrict(member.patient("ann"))
                await trio.sleep(1)
                assert member.has(key)
            nursery.cancel_scope.cancel()

    machine.run(1, main)


@at_a_member
async def test_other_nodes_feed_the_copy_if_two_agree(member):
    await member.start()
    await member.lose(NODE_PORTS[:1])
    liar = member.chain.validators[1].rows
    liar._own = lambda *_: ()
    key = member.restrict(member.ann)
    await trio.sleep(1)
    assert member.has(key)
    await member.lose(NODE_PORTS[3:])
    member.restrict(member.ann)
    await trio.sleep(1)
    assert member.copy.view() is None, "two nodes have got further, but they differ in how"


def test_nodes_agree_up_to_the_lower_of_their_heights():
    def reply(height, *blocks):
        return RowChanges(0, None, FeedPlace(height, height), tuple((one, ((b"k", b"v"),)) for one in blocks), True)

    assert agreed([reply(9, 5, 8), reply(7, 5), reply(99)], 2) == reply(7, 5)
    assert agreed([reply(9, 5, 8), reply(7)], 2) is None


@at_a_member
async def test_a_copy_outlasts_its_nodes_and_a_restart_for_a_day(member):
    async with member.node_marking():
        await member.start()
        key = member.restrict(member.ann)
        await trio.sleep(0.1)
        member.restrict(member.patient("bob", member=1))  # The copy lacks these blocks, and needs none of their rows.
    await member.lose(NODE_PORTS)
    await member.stop()
    trio.lowlevel.current_clock().jump(AGE_MS_MAX / 1000 - 10)
    await member.start()
    assert member.has(key)
    await trio.sleep(10)
    assert member.copy.view() is None


@at_a_member
async def test_a_copy_is_not_used_in_a_second_outage_if_its_node_has_executed_a_change_in_between(member):
    async with member.node_marking():
        await member.start()
    await member.lose(NODE_PORTS)
    await member.stop()
    async with member.node_marking():
        key = member.restrict(member.ann)
    for _ in range(2):
        await member.start()
        assert member.copy.view() is None and member.copy.status.age_ms is None
        await member.stop()
    member.network.unreachable.clear()
    await member.start()
    assert member.has(key)


@at_a_member
async def test_the_mark_covers_a_snapshot_that_no_block_has_followed(member):
    async with member.node_marking():
        member.patch.setattr(member.chain, "on_written", [])
        member.restrict(member.ann)
    assert change_mark.last_change(member.layout) == member.chain.executed


@at_a_member
async def test_a_copy_needs_a_confirmation_if_its_node_keeps_no_mark_in_this_home(member):
    await member.start()
    await member.lose(NODE_PORTS)
    assert member.copy.view() is not None
    await member.stop()
    await member.start()
    assert member.copy.view() is None


@at_a_member
async def test_a_service_that_was_paused_does_not_take_its_node_for_down(member):
    await member.start()
    await member.lose(NODE_PORTS[1:])
    key = member.restrict(member.ann)
    trio.lowlevel.current_clock().jump(60)
    await trio.sleep(0.01)
    await member.copy.catch_up()
    assert member.has(key)


@at_a_member
async def test_a_copy_that_may_have_slept_through_a_block_needs_a_confirmation(member):
    await member.start()
    await member.stop()
    await member.lose(NODE_PORTS)
    await member.start()
    assert member.copy.view() is None
    member.copy.compare_with(CopyStatus(member.chain.executed, 0))
    assert member.copy.view() is not None
    member.copy.compare_with(CopyStatus(member.chain.executed + 1, 0))
    await member.stop()
    await member.start()
    assert member.copy.view() is None


@at_a_member
async def test_a_copy_is_not_used_once_a_node_without_the_feed_has_got_further(member):
    await member.start()
    for one in member.chain.validators:
        one.has_feed = False
    member.network.disconnect(NODE_PORTS[0])
    key = member.restrict(member.ann)
    await trio.sleep(1)
    assert member.copy.view() is None
    member.chain.validators[0].has_feed = True
    trio.lowlevel.current_clock().jump(UPGRADE_S)
    await trio.sleep(1)
    assert member.has(key)


@at_a_member
async def test_a_damaged_file_is_replaced(member):
    key = member.restrict(member.ann)
    await member.start()
    with closing(sqlite3.connect(member.path)) as file, file:
        file.execute("UPDATE subjects SET sealed = zeroblob(80)")
    with pytest.raises(StoreError):
        member.has(key)
    assert member.copy.view() is None
    await trio.sleep(3 * REOPEN_S)
    assert member.has(key)


@at_a_member
async def test_only_a_member_and_the_holder_of_its_pass_get_the_feed(member):
    chain, ann, gateway = member.chain, member.ann, bytes(range(32))
    ask = chain.validators[1].rows.answer
    valid, expired, forged = (
        issue_pass(ann.organisation, member.accounts[signer], chain.chain, gateway, chain.now_ms - age_ms)
        for signer, age_ms in ((0, 0), (0, PASS_MS), (1, 0))
    )
    assert state_keys.identity(ann.did) in dict((await ask(gateway, FollowRows(0, None, b"", 0, valid))).page)
    for account, shown in ((ann.account, None), (ann.account, valid), (gateway, expired), (gateway, forged)):
        with pytest.raises(Rejected, match="valid pass"):
            await ask(account, FollowRows(0, None, b"", 0, shown))


@at_a_member
async def test_a_sample_reveals_a_restriction_that_the_feed_has_left_out(member):
    await member.start()
    member.restrict(member.ann)
    assert (await differing_rows(member.path, KEYS, member.ledger))[0] == []
    member.chain.validators[0].rows._own = lambda *_: ()
    member.restrict(member.ann)
    assert (await differing_rows(member.path, KEYS, member.ledger))[0] == [state_keys.consent_count(member.ann.did)]


@at_a_member
async def test_doctor_fails_for_a_copy_that_differs_or_is_cut_off(member):
    async def findings():
        health = Checkup("city")
        await CopyCheck(health, member.chain.homes[0], member.ledger, member.chain.now_ms).folder(root, KEYS)
        return str(health.findings)

    root = member.path.parent
    member.path = root / FOLDER / "vault.db"
    await member.start()
    member.restrict(member.ann)
    assert await findings() == "[]"
    member.chain.validators[0].rows._own = lambda *_: ()
    member.restrict(member.ann)
    assert "differ from the proven state" in await findings()
    await member.lose(one.port for one in member.ledger.nodes)
    assert "no node feeds" in await findings()
    with patch.object(CopyFile, "_prepare", side_effect=StoreError("the disk is full")):
        member.path.unlink()
        await trio.sleep(2.5 * REOPEN_S)
        assert "is missing, so its service stops reading" in await findings()


@at_a_member
async def test_the_last_resort_obeys_a_ban_and_a_suspension_in_a_stopped_services_copy(member):
    def answer(patient, reader):
        try:
            return known.check_opening(patient.did, reader, chain.now_ms + 10 * AGE_MS_MAX)
        except Rejected as error:
            return error.code

    chain, root, ann, ben = member.chain, member.path.parent, member.ann, member.patient("ben")
    member.path, guest = root / FOLDER / "vault.db", member.patient("cem", member=1)
    known = LastKnownState(root / FOLDER, KEYS, Tables(root / "office.db", custodian_of(chain.homes[0])))
    doctor, suspended = (Wallet(sha256(name)).at(ann.organisation) for name in (b"weber", b"klein"))
    for one in (doctor, suspended):
        chain.sign_and_commit(one.signing, one.registration("practitioner", bytes(32)), member.accounts[0])
    chain.sign_and_commit(member.accounts[0], IdentitySuspend(suspended.did))
    chain.sign_and_commit(ann.signing, grant_consent(ann, doctor.did, (), ["TREAT"], 0, FOREVER_MS, btg="never")[0])
    assert answer(ann, doctor) is False
    await member.start()
    await member.stop()
    (root / FOLDER / "damaged.db").write_bytes(b"x" * 4096)
    assert [answer(one, doctor) for one in (ann, ben, guest)] == [Code.E_BTG_FORBIDDEN, True, False]
    assert answer(ben, suspended) is Code.E_SUSPENDED
    (root / "office.db").write_bytes(b"x" * 4096)
    with pytest.raises(StoreError):
        answer(ann, doctor)


@at_a_member
async def test_the_last_resort_obeys_a_ban_that_only_the_nodes_store_has(member):
    def opens(patient, stored_height):
        state = SimpleNamespace(get=chain.state.get, scan=chain.state.scan, height=stored_height)
        store = Mock(side_effect=StoreError("damaged")) if stored_height is None else partial(nullcontext, state)
        known = LastKnownState(root / FOLDER, KEYS, tables, change_mark.last_change(member.layout), store)
        return known.check_opening(patient.did, doctor, chain.now_ms)

    chain, root, ann, ben = member.chain, member.path.parent, member.ann, member.patient("ben")
    member.path, tables = root / FOLDER / "vault.db", Tables(root / "office.db", custodian_of(chain.homes[0]))
    doctor = Wallet(sha256(b"weber")).at(ann.organisation)
    async with member.node_marking():
        await member.start()
        await member.stop()
        assert opens(ann, None), "a copy that lacks nothing needs no store"
        chain.sign_and_commit(ann.signing, grant_consent(ann, doctor.did, (), ["TREAT"], 0, FOREVER_MS, btg="never")[0])
    with pytest.raises(Rejected, match="emergency access"):
        opens(ann, chain.executed)
    mark = change_mark.last_change(member.layout)
    assert [opens(ben, height) for height in (mark, mark - 1, 0, None)] == [True, False, False, False]


def test_a_recorded_file_of_format_1_opens(tmp_path):
    with closing(sqlite3.connect(tmp_path / "copy.db")) as database:
        database.executescript(Path(__file__).with_name("copy-format-1.sql").read_text())
    with closing(CopyFile(tmp_path / "copy.db", KEYS)) as file:
        assert file.progress == CopyProgress(fill_from=None, changed=7, confirmed_ms=1_000, is_cut_off=True)
        assert CopiedState(file).get(state_keys.identity(bytes(16))) == b"a row"
