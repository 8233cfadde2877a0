"""What a node's client port answers about a patient's log, from a real engine on LMDB (F-08)."""

import secrets
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.transaction import Transaction, parse, sign
from p2pledger.client.drafts import Draft
from p2pledger.client.verify import check_line, check_log_page
from p2pledger.consensus.anchor import ReceiptEvidence, check_receipt
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.events import Submitted
from p2pledger.engine.lines.store import stored
from p2pledger.engine.ports import AppendBlock, KeepCharter
from p2pledger.execution.governance import ProposeParameters, Ready
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import AccessDecided, access_of
from p2pledger.health.access.log import EMPTY, LogHead, decode_line, line_hash
from p2pledger.health.identity.directory import Identity
from p2pledger.health.key_release.policy import ReleaseRequest
from p2pledger.health.pruning import Prune
from p2pledger.health.registry import decode_event
from p2pledger.health.wire import api
from p2pledger.health.wire.dry_run_api import Foresee, ForeseeReply, JudgeAccess
from p2pledger.health.wire.feed_api import Cursor, Subscribe
from p2pledger.health.wire.lease_api import LeasesChanged, WatchLeases
from p2pledger.home.home import Home
from p2pledger.network import epoch_api
from p2pledger.network.clients import Session
from p2pledger.network.epoch_api import GetPassages, PassagesReply
from p2pledger.node.client_port.server import Server
from p2pledger.node.keys.share_release import ShareReleaseHandler
from p2pledger.node.monitoring.metrics import make_metrics
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.node.storage.state_store import STATE
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, ProofError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Epoch, Height, Millis, Nonce
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.support.ledger.epochs import FIRST, FOUNDERS, FOUNDING, MIXED, NEWCOMERS, passage
from tests.support.node.lone import Lone, home_of_one, lone_node
from tests.support.node.pruned import approve
from tests.unit.node.counter import server_of

LINES = 5
Misdeed = Callable[[dict[bytes, bytes], bytes], None]
START = Cursor(Height(1), 0)
FILLERS = 60
"""Heights that are not the patient's: the horizon of a pruning stays 99 below the tip."""


def persona(home: Home, number: int) -> PersonKeys:
    return Wallet(number.to_bytes(32, "big")).at(home.card.organisation)


def patient_of(home: Home) -> PersonKeys:
    return persona(home, 2)


def registration(node: Lone, person: PersonKeys | None = None) -> Transaction:
    patient, organisation = person or patient_of(node.home), node.home.office().account
    draft = Draft.new(
        node.home.founding.chain,
        patient.account,
        Nonce(1),
        Millis(node.now.wall_ms + 60_000),
        [patient.registration("patient", bytes(32))],
        [AccountKey(organisation.public)],
    )
    return draft.signed(patient.signing).signed(organisation).transaction()


def ask(node: Lone, nonce: int) -> Height:
    """A physician without a credential asks: a denial, and a line."""
    reader, chain = persona(node.home, 1), node.home.founding.chain
    request = request_access(
        reader,
        chain,
        pid=patient_of(node.home).did,
        compartments=[secrets.token_bytes(16)],
        purpose="TREAT",
        not_after_ms=2**50,
    )
    return node.submit(parse(sign(chain, reader.signing, Nonce(nonce), Millis(node.now.wall_ms + 60_000), [request])))


@pytest.fixture(scope="module")
def lived(tmp_path_factory: pytest.TempPathFactory) -> Home:
    home = home_of_one(tmp_path_factory.mktemp("server") / "consortium")
    with lone_node(home) as node:
        node.perform(node.engine.start())
        node.register(1)
        node.submit(registration(node))
        for nonce in range(LINES):
            ask(node, nonce + 2)
    return home


def copy_of(home: Home, folder: Path) -> Home:
    shutil.copytree(home.layout.root, folder / "home")
    return Home.load(folder / "home", {})


@pytest.fixture
def node(lived: Home, tmp_path: Path) -> Iterator[Lone]:
    """A copy of the home, started again: what happened before is read from its stores."""
    with lone_node(copy_of(lived, tmp_path), 10_000_000) as node:
        node.perform(node.engine.start())
        yield node


@pytest.fixture
def server(node: Lone) -> Server:
    made = server_of(node.engine, node.ledger)
    made.feed.quiet_s = 0.01
    return made


def session(node: Lone) -> Session:
    return Session(patient_of(node.home).account, "patient", "127.0.0.1")


async def log_page(server: Server, node: Lone, first: int) -> api.LogReply:
    reply = await server.handle(session(node), api.GetLog(1, patient_of(node.home).did, first))
    assert isinstance(reply, api.LogReply)
    return reply


@pytest.mark.parametrize("size", [1, 1_000, 10**6])
async def test_a_log_comes_in_pages_that_verify_one_after_the_other(server: Server, node: Lone, size: int) -> None:
    """Of any size, a line at least; together all lines up to the proven head."""
    server.log_page_bytes = size
    founding, pid = node.home.founding, patient_of(node.home).did
    reached, lines, is_last = EMPTY, 0, False
    while not is_last:
        reply = await log_page(server, node, lines + 1)
        page = check_log_page(reply, founding, pid, reached)
        reached, is_last, lines = page.reached, page.is_last, lines + len(reply.lines)
        assert is_last or not reply.newer
    assert (lines, reached.count) == (LINES, LINES)


async def test_everybody_is_told_how_many_transactions_a_block_has(server: Server, node: Lone) -> None:
    """Whoever may not see their receipts, too; of blocks that are flushed and of those that are not."""
    for height in range(1, node.ledger.tip() + 1):
        reply = await server.handle(session(node), api.GetBlock(1, Height(height)))
        assert isinstance(reply, api.BlockReply) and reply.receipts == ()
        assert reply.transactions == len(node.engine.executor.receipts_at(Height(height)))


async def test_each_line_is_proven_by_its_receipt(server: Server, node: Lone) -> None:
    pid = patient_of(node.home).did
    for number in range(1, LINES + 1):
        reply = await server.handle(session(node), api.GetLine(1, pid, number))
        assert isinstance(reply, api.LineReply)
        line = check_line(node.home.founding, pid, number, reply.line, reply.evidence)
        assert line.decision == Code.E_CREDENTIAL
    with pytest.raises(Rejected, match="has no line 6"):
        await server.handle(session(node), api.GetLine(1, pid, LINES + 1))


def releasing_of(node: Lone) -> ShareReleaseHandler:
    return ShareReleaseHandler(
        node.engine,
        _nothing,
        _nothing,
        _nothing,
        trio.sleep_forever,
        lambda: node.now,
        secrets.token_bytes,
        make_metrics(),
        Height(0),
    )


@pytest.mark.slow
async def test_access_checks_and_lease_watches_wait_at_the_start_of_an_epoch(server, node, nursery, autojump_clock):
    server.releasing, parameters = releasing_of(node), node.home.founding.parameters.extended
    line = decode_line((await log_page(server, node, 1)).lines[0])
    assert node.engine.epoch_began_ms is None
    assert approve(node, ProposeParameters(replace(parameters, refusals_max=1_234))) == Code.OK
    node.wait_ms(parameters.notice_ms)
    expires = Millis(node.now.wall_ms + 60_000)
    node.submit(parse(sign(node.home.founding.chain, node.home.keys.node, Nonce(1), expires, [Ready(1)])))
    assert node.engine.replica.epoch == 1

    async def hear_peers():
        await trio.sleep(0.01)
        node.engine.is_paused = False

    async def ask_while_waiting(question):
        node.engine.is_paused = True  # A lone validator has no peers to wait for.
        nursery.start_soon(hear_peers)
        return await server.handle(Session(line.reader, "", ""), question)

    release = ReleaseRequest(line.access_id, bytes(32), (), ())
    for question in (api.Judge(1, release), JudgeAccess(1, line.access_id)):
        assert await ask_while_waiting(question) == api.JudgeReply(1, Code.E_CREDENTIAL)
    assert await ask_while_waiting(WatchLeases(1, (), 0)) == LeasesChanged(1, ())


@pytest.mark.slow
async def test_an_access_is_judged_for_its_reader_and_for_members_alone(server: Server, node: Lone) -> None:
    """Nobody else learns whether it stands; and only members ask what the chain would decide about others."""
    strange = Session(AccountKey(bytes(32)), "stranger", "127.0.0.1")
    server.releasing = releasing_of(node)
    line = decode_line((await log_page(server, node, 1)).lines[0])
    reader, member = (Session(key, "", "") for key in (line.reader, AccountKey(node.home.office().account.public)))
    for asker in (reader, member):
        reply = await server.handle(asker, JudgeAccess(1, line.access_id))
        assert reply == api.JudgeReply(1, Code.E_CREDENTIAL)
    decided = access_of(line.access_id, node.engine.executor.state)
    assert decided is not None
    foresee = Foresee(1, line.reader, (decided.request,))
    assert isinstance(await server.handle(member, foresee), ForeseeReply)
    for asker, question in ((strange, JudgeAccess(1, line.access_id)), (session(node), foresee), (reader, foresee)):
        with pytest.raises(Rejected) as refused:
            await server.handle(asker, question)
        assert refused.value.code is Code.E_ROLE


async def test_a_house_is_told_the_state_as_it_is_now(server: Server, node: Lone) -> None:
    """Also what no checkpoint has yet; with the rights that proven state has."""
    fresh = persona(node.home, 3)
    member = Session(AccountKey(node.home.office().account.public), "organisation", "127.0.0.1")
    question = api.GetCurrent(1, state_keys.identity(fresh.did))
    assert await server.handle(member, question) == api.CurrentReply(1, None)
    node.submit(registration(node, fresh))
    reply = await server.handle(member, question)
    assert isinstance(reply, api.CurrentReply) and reply.value is not None
    assert decode(Identity, reply.value, 4096).key == fresh.account
    with pytest.raises(Rejected) as refused:
        await server.handle(session(node), question)
    assert refused.value.code is Code.E_ROLE


def _nothing(*_: object) -> None:
    """Nobody is given a share here."""


async def told(server: Server, node: Lone, start: Cursor = START) -> tuple[list[int], Cursor]:
    """(the lines that the feed tells from a place to the tip, the place after them), every receipt proven."""
    founding, found = node.home.founding, list[int]()
    request = Subscribe(1, start, ("access",), None)
    while True:
        page = await server.next_page(session(node), request, start)
        for item in page.items:
            assert page.anchor is not None and item.is_whole
            evidence = ReceiptEvidence(item.executed, item.proof, page.anchor)
            events = map(decode_event, check_receipt(evidence, EpochConfigs(founding)).known)
            found += [event.sequence for event in events if isinstance(event, AccessDecided)]
        if not page.items:
            return found, page.next
        start = page.next


async def test_the_feed_of_a_restarted_node_tells_what_it_stored_and_what_comes(server: Server, node: Lone) -> None:
    """Nothing that the node remembers is needed: everything from the first block, and then from the place it ended."""
    found, place = await told(server, node)
    assert found == list(range(1, LINES + 1))
    assert place.height == node.ledger.tip() + 1
    for nonce in range(2):
        ask(node, LINES + 2 + nonce)
    assert (await told(server, node, place))[0] == [LINES + 1, LINES + 2]


@pytest.mark.slow
async def test_what_was_pruned_is_neither_told_nor_proven(server: Server, node: Lone) -> None:
    """Not from memory either, though it was told before; the log itself keeps its lines."""
    assert (await told(server, node))[0] == list(range(1, LINES + 1))
    for person in range(10, 10 + FILLERS):
        node.register(person)
    assert approve(node, Prune(Height(node.engine.executor.executed - 99), (), None)) == Code.OK
    node.register(99)
    assert (await told(server, node))[0] == []
    pid = patient_of(node.home).did
    with pytest.raises(Rejected, match="were pruned"):
        await server.handle(session(node), api.GetLine(1, pid, 1))
    assert len((await log_page(server, node, 1)).lines) == LINES


def _delete(rows: dict[bytes, bytes], pid: bytes) -> None:
    del rows[state_keys.log_line(pid, 3)]


def _edit(rows: dict[bytes, bytes], pid: bytes) -> None:
    line = decode_line(rows[state_keys.log_line(pid, 3)])
    rows[state_keys.log_line(pid, 3)] = encode(replace(line, decision=int(Code.OK)))


def _shorten(rows: dict[bytes, bytes], pid: bytes) -> None:
    del rows[state_keys.log_line(pid, LINES)]
    before = decode_line(rows[state_keys.log_line(pid, LINES - 1)])
    rows[state_keys.log_head(pid)] = encode(LogHead(before.sequence, line_hash(before)))


def _rewrite(rows: dict[bytes, bytes], pid: bytes) -> None:
    """All later lines and the head made to fit."""
    line = replace(decode_line(rows[state_keys.log_line(pid, 3)]), decision=int(Code.OK))
    for sequence in range(3, LINES + 1):
        rows[state_keys.log_line(pid, sequence)] = encode(line)
        head = LogHead(sequence, line_hash(line))
        if sequence < LINES:
            line = replace(decode_line(rows[state_keys.log_line(pid, sequence + 1)]), previous=head.hash)
    rows[state_keys.log_head(pid)] = encode(head)


@pytest.mark.safeguard("164.312(b)")
@pytest.mark.parametrize("misdeed", [_delete, _edit, _shorten, _rewrite])
async def test_an_entry_that_was_deleted_or_edited_on_a_node_s_disk_is_found_out(
    lived: Home, tmp_path: Path, misdeed: Misdeed
) -> None:
    """F-13, 164.312(b) and (c): whoever owns the disk changes the log as he likes; nobody believes what he serves."""
    home = copy_of(lived, tmp_path)
    pid = patient_of(home).did
    with lone_node(home) as node:
        node.perform(node.engine.start())
        state = node.engine.executor.with_lines(node.engine.executor.state)
        lines = dict(state.scan(state_keys.log_lines(pid)))
        before = {**dict(state.scan(b"")), **lines}
        rows = dict(before)
        misdeed(rows, pid)
        writes = {key: rows.get(key) for key in before | rows if rows.get(key) != before.get(key)}
        changed = {key: writes.pop(key) for key in lines if key in writes}
        node.state.write_lines({key: line and stored(key, line) for key, line in changed.items()})
        node.state.settle()
        with node.state._environment.writing() as txn:  # past everything that guards the store
            for key, value in writes.items():
                if value is None:
                    txn.delete(key, db=node.state._environment.tables[STATE])
                else:
                    txn.put(key, value, db=node.state._environment.tables[STATE])
    with lone_node(home) as node:
        node.perform(node.engine.start())
        error, reason = (Unavailable, "lacks line 3") if misdeed is _delete else (ProofError, "^(lines|state proof): ")
        with pytest.raises(error, match=reason):
            check_log_page(await log_page(server_of(node.engine, node.ledger), node, 1), home.founding, pid)


async def test_passages_come_from_the_ledger_page_by_page(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """From an epoch on, for strangers too: every client needs them. A reply has one at least, however long."""
    stranger = Session(AccountKey(bytes(32)), "stranger", "127.0.0.1")
    ledger, charter, there = MemoryLedgerStore(FOUNDING.chain, FOUNDING.header.hash), FIRST, list[EpochChangeProof]()
    for members in (NEWCOMERS, MIXED, FOUNDERS):
        there.append(passage(charter, members))
        last, certificate = there[-1].last, there[-1].certificate
        ledger.apply([AppendBlock(CommittedRecord(last, certificate)), KeepCharter(there[-1].charter)])
        charter = there[-1].charter.after(last)

    async def told(first: int) -> list[EpochChangeProof]:
        reply = await server.handle(stranger, GetPassages(1, Epoch(first)))
        assert isinstance(reply, PassagesReply)
        return list(reply.passages)

    assert await told(0) == []
    server.ledger = ledger
    assert [await told(first) for first in range(5)] == [there, there[1:], there[2:], [], []]
    monkeypatch.setattr(epoch_api, "PAGE_BYTES_MAX", len(encode(there[0])) + len(encode(there[1])))
    assert await told(0) == there[:2]
    monkeypatch.setattr(epoch_api, "PAGE_BYTES_MAX", 1)
    assert await told(1) == there[1:2]


async def test_a_log_is_proven_while_the_newest_checkpoint_cannot_be(server: Server, node: Lone) -> None:
    """A quorum may be lost just after a checkpoint: no header lists its root then, and the one before serves."""
    before, node.loses_quorum_at_flush = node.state.height(), True
    node.perform(node.engine.handle(Submitted(1, (node.registration(3),)), node.now))
    while node.state.height() == before:
        node.wait_ms(20)
    assert node.engine.executor.last.executed_height < node.state.height() == node.ledger.tip()
    reply = await log_page(server, node, 1)
    assert reply.height == before
    assert check_log_page(reply, node.home.founding, patient_of(node.home).did, EMPTY).is_last
