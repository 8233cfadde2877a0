"""A patient's log survives whatever an operator does to a node, and a node that lacks lines says so."""

from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.continuation import SignedNextGenesis
from p2pledger.chain.genesis import combine, parse_genesis
from p2pledger.client.verify import check_line, check_log_reply
from p2pledger.engine.lines.packing import PACK_AFTER_MS
from p2pledger.engine.lines.store import PACK, SHARED
from p2pledger.health import state_keys
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.wire import api
from p2pledger.health.wire.bulk_read_api import GetValues
from p2pledger.home.home import Home
from p2pledger.network.clients import Session
from p2pledger.node.chain_recovery import new_chain, state_handover
from p2pledger.node.chain_recovery.closing_statement import close
from p2pledger.node.home.backup import copy_home
from p2pledger.node.maintenance import resync, snapshot
from p2pledger.node.maintenance.compaction import compact_stores
from p2pledger.node.maintenance.line_files import LogLines
from p2pledger.node.maintenance.part_files import write_part
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, ProofError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from tests.support.node.lone import START_MS, Lone, home_of_one, lone_node
from tests.unit.node.client_port.test_server import ask, copy_of, log_page, patient_of, registration
from tests.unit.node.counter import server_of

pytestmark = pytest.mark.slow

LINES = 5
LATER_MS = PACK_AFTER_MS + 3_600_000


@pytest.fixture(scope="module")
def lived(tmp_path_factory: pytest.TempPathFactory) -> Home:
    """A home with three packed lines and two loose ones."""
    home = home_of_one(tmp_path_factory.mktemp("lines") / "consortium")
    with lone_node(home) as node:
        node.perform(node.engine.start())
        node.register(1)
        node.submit(registration(node))
        for number in range(LINES):
            node.wait_ms(PACK_AFTER_MS if number == 3 else 100)
            ask(node, number + 2)
        rows = node.engine.executor.line_rows
        assert [len(list(rows.scan(kind))) for kind in (PACK, state_keys.LOG_LINE)] == [1, 2]
        SignFloor(home.layout.sign_floor).adopt(node.ledger.identity, node.ledger.tip())
    return home


@pytest.fixture
def home(lived: Home, tmp_path: Path) -> Home:
    return copy_of(lived, tmp_path)


@contextmanager
def started(home: Home, now_ms: int = LATER_MS) -> Iterator[Lone]:
    with lone_node(home, now_ms) as node:
        node.perform(node.engine.start())
        yield node


async def proven_lines(home: Home, now_ms: int = LATER_MS) -> int:
    with started(home, now_ms) as node:
        node.register(9)
        reply = await log_page(server_of(node.engine, node.ledger), node, 1)
        return len(check_log_reply(reply, home.founding, patient_of(home).did).lines)


def damage(home: Home, kind: bytes = PACK) -> None:
    with lone_node(home) as node:
        key, value = next(node.engine.executor.line_rows.scan(kind))
        node.state.write_lines({key: value[:-9] + bytes([value[-9] ^ 1]) + value[-8:]})


def saved(home: Home) -> BytesIO:
    file = BytesIO()
    snapshot.save(home, file)
    return BytesIO(file.getvalue())


def member(home: Home) -> Session:
    return Session(AccountKey(home.office().account.public), "organisation", "127.0.0.1")


async def test_a_packed_line_is_read_singly_but_never_proven_absent(home: Home) -> None:
    pid = patient_of(home).did
    key = state_keys.log_line(pid, 2)
    with started(home) as node:
        server = server_of(node.engine, node.ledger)
        line = await server.handle(member(home), api.GetLine(1, pid, 2))
        assert (
            isinstance(line, api.LineReply)
            and check_line(home.founding, pid, 2, line.line, line.evidence).sequence == 2
        )
        for name, value in ((key, line.line), (state_keys.log_line(pid, LINES + 1), None), (key[:9], None)):
            assert await server.handle(member(home), api.GetCurrent(1, name)) == api.CurrentReply(1, value)
        for request in (api.GetState(1, key), GetValues(1, (key,))):
            with pytest.raises(Rejected, match="no state proof of its own"):
                await server.handle(member(home), request)


@pytest.mark.parametrize("kind", [PACK, SHARED, state_keys.LOG_LINE])
async def test_a_damaged_row_gives_an_error_and_never_a_short_log(home: Home, kind: bytes) -> None:
    damage(home, kind)
    with started(home) as node:
        with pytest.raises(Unavailable, match="this node lacks line"):
            await log_page(server_of(node.engine, node.ledger), node, 1)
        ask(node, LINES + 2)  # Contracts do not need the lines.
    with started(home) as node:
        node.wait_ms(100)
        assert node.engine.lines.count.logs == 1, "a restart does not forget it"


async def test_lines_survive_a_crash_a_compaction_and_a_backup(home: Home, tmp_path: Path) -> None:
    with started(home) as node:
        node.holds_flushes = True
        ask(node, LINES + 2)
    compact_stores(home)
    copy = copy_home(home, tmp_path / "backup", lambda _: None, lambda *_: None)
    assert copy.proven.missing_lines == 0
    assert await proven_lines(Home.load(copy.folder, {}), 2 * LATER_MS) == LINES + 1


async def test_a_resync_finds_and_repairs_damaged_lines(home: Home) -> None:
    damage(home)
    with resync.stopped(home, KNOWN) as node:
        assert node.damage() == "3 log lines do not match the heads of their logs"
        assert node.rebuild(lambda *_: None).missing_lines == 0
    assert await proven_lines(home) == LINES


async def test_a_snapshot_brings_its_lines_and_destroys_none(home: Home, tmp_path: Path) -> None:
    other = copy_of(home, tmp_path / "other")
    damage(other)
    whole, lacking = saved(home), saved(other)
    assert snapshot.check(home.founding, saved(other)).saved.missing_lines == LINES
    for target, file in ((home, lacking), (other, whole)):
        assert snapshot.install(target, file).missing_lines == 0
        assert await proven_lines(target) == LINES


def test_a_snapshot_with_a_forged_line_is_refused(home: Home) -> None:
    forged = BytesIO()
    for _, part in snapshot.parts(saved(home)):
        is_lines = isinstance(part, LogLines)
        write_part(forged, replace(part, lines=(*part.lines[1:], (part.lines[0][0], b"x"))) if is_lines else part)
    with pytest.raises(ProofError, match="do not match the heads"):
        snapshot.check(home.founding, BytesIO(forged.getvalue()))


async def test_a_recovered_chain_has_the_lines_and_nobody_signs_them_away(home: Home, tmp_path: Path) -> None:
    root, file, after_ms = home.layout.root, tmp_path / "inheritance", 2 * limits.PUBLICITY_MS
    made = new_chain.prepare(home, [close(home)], [new_chain.member_card(home)], "Again", START_MS + after_ms)
    for lines, reason in (((), "lacks 5 log lines"), (made.end.lines[1:], "do not match the heads")):
        with (tmp_path / "short").open("wb") as target:
            state_handover.write(target, home.founding.chain, made.end.last_blocks, made.end.rows, lines)
        with pytest.raises(InvalidInput, match=reason):
            new_chain.sign(root, made.genesis, tmp_path / "short", START_MS)
    made.write_inheritance(file)
    signature = new_chain.sign(root, made.genesis, file, START_MS)
    signed = parse_genesis(encode(combine(made.genesis, {signature.account: signature.signature})))
    assert isinstance(signed, SignedNextGenesis)
    new_chain.install(root, signed, file, START_MS + after_ms)
    assert await proven_lines(Home.load(root, {}), after_ms) == LINES
