"""Carry log lines into a stopped node's state store, from the store that it replaces or from a snapshot.

The old store may hold the last copy of a line, and is often being replaced because it is damaged.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from p2pledger.engine.lines.copies import GapFiller, copy_chunks
from p2pledger.engine.lines.gaps import GapCount, Gaps, find_gaps, gaps_of, put_gaps, spans, with_losses
from p2pledger.engine.lines.store import PACK, SHARED, LineSource, LineStore, Rows, unchecked, verified_row
from p2pledger.engine.messages import ChunkCopies
from p2pledger.execution.logs import LogFormat
from p2pledger.home.home import Home
from p2pledger.home.paths import is_file
from p2pledger.node.home.damage import page_damage
from p2pledger.node.storage.pages import salvaged_rows
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.primitives.ids import ChainId
from p2pledger.state.view import NOTHING

ROWS_EACH = 8_192
"""The number of rows in one write."""


class OtherLines(NamedTuple):
    """The lines of another store or of a file."""

    store: LineStore
    elsewhere: LineSource = NOTHING.get
    """Finds the lines that are not in `store`."""


@contextmanager
def lines_in(path: Path, logs: LogFormat, chain: ChainId, scratch: Path | None) -> Iterator[OtherLines]:
    """Read the lines of the state store in `path`, without changing them. Raises StoreError.

    If LMDB cannot safely open the store, because it is damaged, read-only or of another chain, every row with a right
    checksum is salvaged into a temporary store in `scratch`.
    """
    with ExitStack() as stack:
        data = path / "data.mdb"
        if not (is_file(data) and data.stat().st_size):
            yield OtherLines(LineStore(logs, NOTHING))
            return
        recent: Rows = {}
        try:
            damage = page_damage(path)
            if damage.keys().isdisjoint(("header", "list of tables", "meta", "log")):
                snapshot = stack.enter_context(stack.enter_context(closing(LmdbStateStore(path, chain))).snapshot())
                recent = snapshot.buffered_lines()
                lines = OtherLines(LineStore(logs, snapshot.lines), NOTHING.get if "state" in damage else snapshot.get)
            else:
                damage["lines"] = "out of reach"
        except ConfigError, StoreError:
            damage = {"lines": "out of reach"}
        if "lines" in damage:
            store = stack.enter_context(scratch_store(chain, scratch))
            _salvage(path, logs, store)
            store.write_lines({key: row for key, row in recent.items() if row is not None})
            lines = OtherLines(LineStore(logs, stack.enter_context(store.snapshot()).lines))
        yield lines


@contextmanager
def scratch_store(chain: ChainId, scratch: Path | None) -> Iterator[LmdbStateStore]:
    """Yield an empty state store in a temporary folder."""
    with (
        TemporaryDirectory(prefix="lines-", dir=scratch) as folder,
        closing(LmdbStateStore(Path(folder) / "state", chain)) as store,
    ):
        yield store


def _salvage(path: Path, logs: LogFormat, store: LmdbStateStore) -> None:
    """Of two versions of a pack, keep the longer one: free pages still hold rows that were replaced."""
    kinds = (PACK, SHARED, *logs.prefixes)
    found = (row for row in salvaged_rows(path) if row[0].startswith(kinds) and unchecked(*row) is not None)
    while some := sorted(islice(found, ROWS_EACH), key=lambda row: len(row[1])):
        with store.snapshot() as snapshot:
            rows: Rows = {key: value for key, value in some if len(value) > len(snapshot.lines.get(key) or b"")}
        store.write_lines(rows)


def keep_own_lines(home: Home, logs: LogFormat | None, fresh: LmdbStateStore) -> GapCount:
    """Complete a store with the lines of the home's store, which it is about to replace. Return what it still lacks."""
    if logs is None:
        return GapCount()
    with lines_in(home.state, logs, home.founding.chain, home.data) as own:
        return carry_lines(logs, fresh, own)[1]


def carry_lines(logs: LogFormat, target: LmdbStateStore, source: OtherLines) -> tuple[int, GapCount]:
    """Fill a store's gaps with trusted lines. Return how many were taken, and what is still lacking."""
    taken, left = 0, GapCount()
    with target.snapshot() as snapshot:
        store = LineStore(logs, snapshot.lines)
        for log, gaps in find_gaps(logs, snapshot, store):
            rest = gaps
            for span in ((log, *span) for gap in gaps for span in spans(gap.first, gap.last)):
                copies, _ = copy_chunks(source.store, source.elsewhere, [span])
                filler = GapFiller(logs, store, copies, block_ms=0)
                rest, taken = _filled(filler, rest, copies), taken + filler.taken
                _write(target, store, ROWS_EACH)
            rest = with_losses(rest, gaps_of(source.store, log))
            if rest != gaps:
                put_gaps(store, log, rest)
            left = left.changed((), rest)
        if taken and not left.missing:
            store.changes |= verified_row()
        _write(target, store, 1)
    return taken, left


def _filled(filler: GapFiller, gaps: Gaps, copies: ChunkCopies) -> Gaps:
    try:
        return filler.fill(gaps, copies.chunks[0], lambda *_: True)
    except InvalidInput:  # The source's lines are wrong, so they stay missing.
        return gaps


def _write(target: LmdbStateStore, store: LineStore, least: int) -> None:
    if len(store.changes) >= least:
        target.write_lines(store.changes)
        store.changes = {}


def count_lacking(logs: LogFormat, store: LmdbStateStore) -> GapCount:
    """Check all logs of a store against their heads, and return what it lacks."""
    count = GapCount()
    with store.snapshot() as snapshot:
        for _, gaps in find_gaps(logs, snapshot, LineStore(logs, snapshot.lines)):
            count = count.changed((), gaps)
    return count
