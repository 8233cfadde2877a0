"""Report what uses disk space in a home, under names that an operator recognises."""

from collections.abc import Iterator
from pathlib import Path

from p2pledger.execution import keys as ledger_keys
from p2pledger.health import state_keys as health_keys
from p2pledger.home.home import Home
from p2pledger.home.paths import glob, is_dir
from p2pledger.node.home.damage import require_sound_stores
from p2pledger.node.storage.log_file import LOG_BYTES
from p2pledger.node.storage.sizes import Size, opened, sizes_by_kind, table_sizes
from p2pledger.node.storage.state_store import STATE
from p2pledger.node.storage.write_ahead_log import reading_with_log

KINDS = {
    value[0]: name.lower().replace("_", " ")
    for module in (ledger_keys, health_keys)
    for name, value in vars(module).items()
    if name.isupper() and isinstance(value, bytes) and len(value) == 1
}
"""Names for the kinds of state, by the first byte of their keys."""
WORDS = {
    "bodies": "batches",
    "loose": "batches without a block",
    "journal": "votes",
    "meta": "labels",
    "index": "receipts by account",
    "effects": "hashes of receipts",
    "lines": "line store",
    "log": "latest changes",
}
"""Display names for tables whose own names would mean little to an operator."""


def home_sizes(home: Home) -> Iterator[tuple[str, Size]]:
    """Yield (location, size) for each table, kind of state and folder. Raises ConfigError or StoreError."""
    require_sound_stores(home)
    for size in _ledger_sizes(home.ledger):
        yield "ledger", _named(size)
    for size in table_sizes(home.state):
        if size.part != STATE:
            yield "state", _named(size)
            continue
        for kind, one in sizes_by_kind(home.state, size).items():
            yield "state", one._replace(part=KINDS.get(kind, f"kind {kind:#04x}"))
    for folder, left_out in ((home.data, {home.ledger, home.state}), (home.layout.root, {home.data})):
        for path in sorted(folder.iterdir()):
            if is_dir(path) and path not in left_out:
                yield "home", Size(path.name, _disk_use(path))


def _ledger_sizes(path: Path) -> list[Size]:
    """Return the sizes of the ledger's tables and log. A table's entries include those that are still in the log."""
    sizes = {size.part: size for size in table_sizes(path)}
    with opened(path) as environment, reading_with_log(environment) as (txn, logged):
        for name in {name for name, _ in logged.rows}:
            table = environment.open_db(name.encode(), txn, create=False)
            added = sum(
                (new is not None) - (txn.get(key, db=table) is not None) for key, new in logged.of(name).items()
            )
            sizes[name] = sizes[name]._replace(entries=txn.stat(table)["entries"] + added)
    return [*sizes.values(), *([Size("write-ahead log", LOG_BYTES)] if logged.mark else [])]


def _named(table: Size) -> Size:
    return table._replace(part=WORDS.get(table.part, table.part))


def _disk_use(folder: Path) -> int:
    """Return the disk space of all files in a folder tree, ignoring files that are deleted meanwhile."""
    total = 0
    for path in glob(folder, "**/*"):
        try:
            total += path.lstat().st_blocks * 512
        except FileNotFoundError:
            continue
    return total
