"""Read log lines from backups, snapshots and archives, for `node lines import`. No source is changed.

Backups and snapshots hold lines as such. Archives hold the blocks that wrote them, which are executed again in a
temporary store. Memory use does not depend on the size of any source.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from p2pledger.chain.block import Header
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.executor import Executor, parse_bodies
from p2pledger.engine.lines.store import LineStore, loose_rows
from p2pledger.engine.ports import LedgerStore
from p2pledger.execution.logs import LogFormat
from p2pledger.home.home import Home
from p2pledger.home.paths import glob, is_dir, is_file
from p2pledger.node.application import rules_of
from p2pledger.node.chain_recovery.state_handover import first_flush
from p2pledger.node.home.damage import described, page_damage
from p2pledger.node.home.ledger import open_ledger
from p2pledger.node.maintenance import snapshot as snapshots
from p2pledger.node.maintenance.archives import opened_archive
from p2pledger.node.maintenance.line_files import LogLines
from p2pledger.node.maintenance.line_repair import ROWS_EACH, OtherLines, scratch_store
from p2pledger.node.maintenance.resync import Progress
from p2pledger.node.storage.archives import archive_named, archives_in
from p2pledger.node.storage.environment import copied
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import Height

_GZIP = b"\x1f\x8b"


@dataclass(slots=True)
class LineSources:
    """What the operator's paths hold."""

    stores: list[Path] = field(default_factory=list)
    """State stores. Those of one backup folder come newest first."""
    snapshots: list[Path] = field(default_factory=list)
    archives: list[Path] = field(default_factory=list)

    def add(self, path: Path) -> None:
        """Add a file, or all that a folder holds. Raises InvalidInput if that is nothing."""
        try:
            if not is_dir(path):
                with path.open("rb") as file:
                    (self.archives if file.read(len(_GZIP)) == _GZIP else self.snapshots).append(path)
                return
            places = [path, path / "state", path / "data/state", path / "home/data/state"]
            places += sorted(glob(path, "*Z/home/data/state"), reverse=True)
            stores = [one for one in places if is_file(one / "data.mdb")]
            archives = [one.path for folder in (path, path / "archives") for one in archives_in(folder)]
        except OSError as error:
            raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
        if not stores and not archives:
            raise InvalidInput(f"{path} holds no backup, no state store and no archives")
        self.stores += stores
        self.archives += archives


@contextmanager
def snapshot_lines(file: Path, logs: LogFormat, home: Home, scratch: Path | None) -> Iterator[OtherLines]:
    """Copy the lines of a snapshot into a temporary store, unverified. Raises ProofError or StoreError."""
    with scratch_store(home.founding.chain, scratch) as store, file.open("rb") as source:
        lines: dict[bytes, bytes] = {}
        for _, part in snapshots.parts(source):
            if isinstance(part, LogLines):
                lines.update(part.lines)
            elif isinstance(part, snapshots.Rows):  # before protocol version 3
                lines.update(row for row in part.rows if row[0].startswith(logs.prefixes))
            if len(lines) >= ROWS_EACH:
                store.write_lines(loose_rows(lines))
                lines = {}
        store.write_lines(loose_rows(lines))
        with store.snapshot() as snapshot:
            yield OtherLines(LineStore(logs, snapshot.lines))


@contextmanager
def executed_lines(
    home: Home, logs: LogFormat, base: Path | None, archives: Sequence[Path], scratch: Path | None, progress: Progress
) -> Iterator[tuple[OtherLines, Height | None]]:
    """Execute blocks from a copy of the state store `base`, or from the genesis, and yield the lines.

    The blocks come from the archives and this node's ledger. If neither has some block whole, execution ends there, and
    its height is yielded too. Raises Divergence, InvalidInput, ProofError or StoreError.
    """
    rules, chain = rules_of(home), home.founding.chain
    with ExitStack() as stack:
        path = Path(stack.enter_context(TemporaryDirectory(prefix="lines-", dir=scratch))) / "state"
        if base is not None:
            if damage := page_damage(base):
                raise UnusableStore(described(base, damage))
            copied(base, path, lambda _: None)
        store = stack.enter_context(closing(LmdbStateStore(path, chain, home.map_size)))
        if store.is_new:
            store.flush(first_flush(rules, home))
        ledger = stack.enter_context(closing(open_ledger(home, may_create=False)))
        executor = stack.enter_context(
            closing(Executor(load_epoch_configs(home.founding, ledger), rules, ledger, store))
        )
        executor.recover(store.height())
        tip = ledger.tip()
        for header, bodies in _whole_blocks(ledger, archives, Height(executor.executed + 1)):
            executor.apply(header, parse_bodies(bodies))
            if (flush := executor.take_flush()) is not None:
                store.flush(flush)
                executor.flushed(flush.height)
            progress("executing blocks", header.height, tip)
        lacked = Height(executor.executed + 1) if executor.executed < tip else None
        yield OtherLines(LineStore(logs, executor.line_rows), executor.line_source()), lacked


def _whole_blocks(ledger: LedgerStore, archives: Sequence[Path], first: Height) -> Iterator[tuple[Header, list[bytes]]]:
    """Yield this node's headers from `first` on, each with its batches."""
    unread = sorted(((_first_of(path), path) for path in archives), reverse=True)
    archived: dict[bytes, bytes] = {}
    for height in range(first, ledger.tip() + 1):
        record = ledger.block(Height(height))
        assert record is not None, "a ledger has all headers"
        bodies = []
        for key in record.header.batches:
            while (body := ledger.body(key) or archived.get(key)) is None:
                if not unread or unread[-1][0] > height:
                    return
                archived = _batches_in(unread.pop()[1], height) or archived
            bodies.append(body)
        yield record.header, bodies


def _first_of(path: Path) -> Height:
    with opened_archive(path) as archive:
        return archive.first


def _batches_in(path: Path, first: int) -> dict[bytes, bytes]:
    """Return the whole batches in an archive from the height `first` on, by id. An archive has about 16 MiB."""
    if (named := archive_named(path)) is not None and named.last < first:
        return {}
    with opened_archive(path) as archive:
        blocks = (block for block in archive.blocks() if block.header.height >= first)
        batches = (pair for block in blocks for pair in zip(block.header.batches, block.batches, strict=False))
        return {key: batch for key, batch in batches if isinstance(batch, bytes)}
