"""A node finds what its line store lacks, and fetches it from whoever has it, whatever its peers send."""

import zlib
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from p2pledger.engine.lines import check, fetch, table
from p2pledger.engine.lines.gaps import Gap, GapCount, recorded_gaps
from p2pledger.engine.lines.store import GAPS, PACK, SHARED, VERIFIED
from p2pledger.engine.lines.view import LinesMissing
from p2pledger.engine.messages import ChunksReply, ChunksRequest, LinesHeld, LinesReply
from p2pledger.execution.logs import line_key
from p2pledger.primitives.errors import InvalidInput
from p2pledger.state.ordered import OrderedMap
from tests.support.damage import with_last_byte_changed
from tests.support.ledger.line_keepers import LOGS, Keepers, made_up, rows_of

pytestmark = pytest.mark.slow

SOME = made_up([150, 64, 65, 1, 7])
LONG, *_ = SOME
WHOLE = rows_of(SOME)
TOTAL = sum(map(len, SOME.values()))


def fetches(keepers, within_ms=3_000):
    node = keepers.nodes[0]
    return keepers.run(within_ms, lambda: node.lines.checker.checked_ms and not node.lines.is_incomplete)


def but(logs, without):
    return {
        log: [None if (log, at) in without else line for at, line in enumerate(lines, 1)] for log, lines in logs.items()
    }


@pytest.mark.parametrize("is_packed", [True, False])
def test_an_empty_node_gets_every_line_and_says_so(is_packed):
    rows = rows_of(SOME, is_packed=is_packed)
    keepers = Keepers(SOME, {}, rows)
    node = keepers.nodes[0]
    assert not node.lines.held.is_counted and fetches(keepers)
    keepers.run(50)
    assert node.held(SOME) == SOME and node.lines.held == LinesHeld(0, 0, is_counted=True)
    assert node.notes == ["lines_missing", "lines_fetched"] and node.executor.line_rows.get(VERIFIED)
    assert not list(node.executor.line_rows.scan(GAPS)) and keepers.sent["ChunksReply"]


@pytest.mark.parametrize("kind", [PACK, SHARED])
def test_damage_is_found_without_a_reader_after_a_start_and_later(kind):
    key = next(key for key in WHOLE if key.startswith(kind))
    keepers = Keepers(SOME, WHOLE | {key: b"damaged"}, WHOLE)
    node = keepers.nodes[0]
    for _ in range(2):
        assert keepers.run(check.REST_MS_MIN + 5_000, lambda: node.lines.count.missing, tick_ms=500)
        assert fetches(keepers) and node.held(SOME) == SOME
        keepers.run(50)
        node.writing = {key: b"damaged"}
        node.executor.begin_line_write()


def test_a_node_counts_exactly_what_it_lacks_and_remembers_it():
    keepers = Keepers(SOME, rows_of(SOME, {(LONG, 3), (LONG, 4), (LONG, 150)}))
    (node,) = keepers.nodes
    keepers.run(500)
    assert node.lines.count == GapCount(missing=3, logs=1) and node.executor.line_rows.get(VERIFIED) is None
    node.start(keepers.now_ms)
    assert node.lines.count == GapCount(missing=3, logs=1)
    with pytest.raises(LinesMissing):
        node.executor.with_lines(node.executor.state).get(line_key(LONG, 4))


def test_a_damaged_record_of_gaps_does_not_keep_the_count_up():
    keepers = Keepers(SOME, rows_of(SOME, {(LONG, 3)}), WHOLE)
    node, peer = keepers.nodes
    peer.alter = lambda _: None
    keepers.run(500)
    node.writing, peer.alter = {GAPS + LONG: b"damaged"}, lambda message: message
    node.executor.begin_line_write()
    keepers.run(20)
    keepers.link()
    node.lines.checker.check_now()
    assert fetches(keepers) and node.held(SOME) == SOME


@pytest.mark.parametrize("old", [0, 1])
def test_lines_pass_between_this_release_and_the_last(old):
    logs = made_up([300, *[3] * 100])
    keepers = Keepers(logs, {}, rows_of(logs))
    keepers.nodes[old].is_old = True
    assert fetches(keepers) and keepers.nodes[0].held(logs) == logs
    assert keepers.sent["LinesReply"] <= 4 and not keepers.sent["ChunksRequest"]


@pytest.mark.parametrize("lengths", [[6_000], [10] * 600])
def test_twenty_thousand_lines_a_second_are_asked_for_and_served_in_bounded_memory(monkeypatch, lengths):
    monkeypatch.setattr(fetch, "WINDOW_LOGS", 256)
    logs, most = made_up(lengths), []
    keepers = Keepers(logs, {}, rows_of(logs))
    node = keepers.nodes[0]

    def is_complete():
        most.append((len(node.lines.fetcher._window), len(node.writing or ())))
        return not node.lines.is_incomplete

    assert keepers.run(1_000, lambda: keepers.sent["ChunksRequest"])
    assert keepers.run(300, is_complete) and node.held(logs) == logs
    assert max(logs for logs, _ in most) <= 256 and max(rows for _, rows in most) <= table.UNWRITTEN_ROWS_MAX


def with_chunks(change):
    def alter(message):
        if not isinstance(message, ChunksReply):
            return LinesReply(()) if isinstance(message, LinesReply) else message
        return replace(message, copies=replace(message.copies, chunks=tuple(map(change, message.copies.chunks))))

    return alter


BOMB = zlib.compress(bytes(10_000_000), wbits=-15)
LIES = {
    "another line": lambda chunk: replace(chunk, pack=b"", lines=((chunk.last, SOME[LONG][0] + b"!"),)),
    "an altered pack": lambda chunk: replace(chunk, pack=with_last_byte_changed(chunk.pack)),
    "a pack that inflates": lambda chunk: replace(chunk, pack=BOMB),
    "another chunk": lambda chunk: replace(chunk, last=chunk.last + 64),
}


@pytest.mark.parametrize("lie", LIES)
def test_a_lying_peer_is_named_and_gets_nothing_stored(lie):
    keepers = Keepers(SOME, {}, WHOLE)
    node, liar = keepers.nodes
    liar.alter = with_chunks(LIES[lie])
    assert keepers.run(30_000, lambda: "lines_refused" in node.notes, tick_ms=100)
    keepers.run(500, tick_ms=100)
    assert node.lines.count.missing == TOTAL and not list(node.executor.line_rows.scan(PACK))


@pytest.mark.parametrize("alter", [lambda _: None, *map(with_chunks, LIES.values())])
def test_a_faulty_and_an_empty_peer_only_delay_the_lines(alter):
    keepers = Keepers(SOME, {}, WHOLE, {}, WHOLE)
    keepers.nodes[1].alter = alter
    node = keepers.nodes[0]
    assert keepers.run(fetch.REPLY_MS, lambda: not node.lines.is_incomplete, tick_ms=20)
    assert node.held(SOME) == SOME


def test_a_bloated_pack_of_true_lines_is_not_stored_as_it_is():
    keepers = Keepers(SOME, {}, WHOLE)
    keepers.nodes[1].alter = with_chunks(lambda chunk: replace(chunk, pack=chunk.pack + bytes(50_000)))
    node = keepers.nodes[0]
    assert keepers.run(20_000, lambda: not node.lines.is_incomplete, tick_ms=100) and node.held(SOME) == SOME
    assert sum(len(row) for _, row in node.executor.line_rows.scan(b"")) < 50_000


@settings(max_examples=100)
@given(st.data())
def test_a_malformed_pack_is_refused_and_never_crashes(data):
    key = next(key for key in WHOLE if key.startswith(PACK + LONG))
    inflate = zlib.decompressobj(-15, zdict=bytes(1_000))
    outline = bytearray(inflate.decompress(WHOLE[key][:-4]))
    outline[data.draw(st.integers(0, 200))] = data.draw(st.integers(0, 255))
    pack = zlib.compress(outline, wbits=-15) + inflate.unused_data
    try:
        lines = LOGS.unpack(LONG, 1, pack, lambda _: data.draw(st.binary(max_size=4)))
    except InvalidInput:
        return
    assert lines != SOME[LONG][:64]


def test_a_flood_of_requests_is_served_at_the_common_rate_and_starves_nobody():
    keepers = Keepers(SOME, {}, WHOLE, WHOLE)
    node, server, flooder = keepers.nodes
    flooder.alter = lambda _: None
    flood = ChunksRequest(1, ((LONG, 1, 64),) * 128)

    def is_complete():
        for _ in range(20):
            list(server.lines.hear(flooder.router.me, flood))
        return not node.lines.is_incomplete

    assert keepers.run(2 * fetch.REPLY_MS, is_complete, tick_ms=100) and node.held(SOME) == SOME
    assert keepers.sent["ChunksReply"] <= keepers.now_ms // 100


LOST = {(LONG, 70), (LONG, 71), (LONG, 5), (list(SOME)[4], 7)}


def test_the_rest_of_a_log_outlives_a_line_that_is_lost_everywhere():
    keepers = Keepers(SOME, {}, *[rows_of(SOME, LOST)] * 3)
    node = keepers.nodes[0]
    assert keepers.run(15_000, lambda: node.lines.fetcher.is_exhausted, tick_ms=25)
    assert node.held(SOME) == but(SOME, LOST) and node.lines.count == GapCount(missing=4, logs=2)
    node.lines.accept_loss(SOME)
    node.lines.checker.check_now()
    assert fetches(keepers) and node.lines.held == LinesHeld(0, 4, is_counted=True)

    keepers.nodes[1].writing = WHOLE  # Somebody has found a backup.
    keepers.nodes[1].executor.begin_line_write()
    assert keepers.run(2 * fetch.REST_MS, lambda: not node.lines.count.lost, tick_ms=100)
    keepers.run(50)
    assert node.held(SOME) == SOME


def test_one_validator_cannot_invent_the_lines_before_a_gap():
    forged = {**SOME, LONG: [*next(iter(made_up([69], seed=2).values())), *SOME[LONG][69:]]}
    older = {(LONG, number) for number in range(1, 72)}
    keepers = Keepers(SOME, {}, rows_of(forged, {(LONG, 70), (LONG, 71)}, is_packed=False), *[rows_of(SOME, older)] * 2)
    node = keepers.nodes[0]
    keepers.run(3_000, tick_ms=25)
    assert node.held(SOME) == but(SOME, older) and node.lines.count.missing == 71


def test_a_loss_is_not_final_while_a_validator_has_not_answered():
    keepers = Keepers(SOME, *[rows_of(SOME, LOST)] * 3)
    assert not keepers.run(25_000, lambda: keepers.nodes[0].lines.fetcher.is_exhausted, tick_ms=100)


@pytest.mark.parametrize("seed", range(6))
def test_nodes_with_different_holes_complete_each_other_despite_restarts(seed):
    chance = Random(seed)
    every = [(log, number) for log, lines in SOME.items() for number in range(1, len(lines) + 1)]
    holder = {line: chance.randrange(4) for line in every}
    holes = [{line for line in every if holder[line] != index and chance.random() < 0.2} for index in range(4)]
    keepers = Keepers(SOME, *(rows_of(SOME, without) for without in holes))
    for node in chance.choices(keepers.nodes, k=3):
        keepers.run(chance.randrange(20, 300))
        node.start(keepers.now_ms)
        keepers.link()
    assert keepers.run(60_000, lambda: not any(one.lines.is_incomplete for one in keepers.nodes), tick_ms=25)
    assert all(node.held(SOME) == SOME for node in keepers.nodes)


def test_a_recorded_row_of_gaps_stays_readable():
    log, row = b"\x51" + bytes(16), "91940506c40168c3b34de7e5"
    assert list(recorded_gaps(OrderedMap({GAPS + log: bytes.fromhex(row)}))) == [
        (log, (Gap(5, 6, b"h", is_lost=True),))
    ]
