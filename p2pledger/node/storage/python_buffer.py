"""The reference implementation of `buffers.Buffer`: log entries, patches and tables on top of `write_buffer.py`."""

from collections.abc import Sequence
from operator import itemgetter

import lmdb

from p2pledger.node.storage.buffers import LINE_ROW, MARKS, STATE_ROW, TREE_ROW, Changes, Evicted, Slice, StoredTable
from p2pledger.node.storage.patches import PATCHED_MIN, Patch, patch_between
from p2pledger.node.storage.state_log import StateLogEntry
from p2pledger.node.storage.write_buffer import ABSENT, SHARD, WriteBuffer, WriteBufferVersion
from p2pledger.primitives.codec import encode
from p2pledger.state.memory import Get

_CLOSED = WriteBuffer({}).newest


class PythonBuffer:
    """A write buffer that needs no Rust extension."""

    def __init__(self, number: int) -> None:
        self._rows = WriteBuffer({})
        self._versions = {number: self._rows.newest}
        """The recent versions, by the number of their last log entry."""

    @property
    def size(self) -> int:
        return self._rows.size

    def is_due(self, room: int) -> bool:
        """Return whether more rows must be moved to the tables before the next flush."""
        return self._rows.is_due(room)

    def __contains__(self, key: bytes) -> bool:
        return self._rows.get(key) is not ABSENT

    def replay(self, rows: Changes, patches: dict[bytes, bytes], left: list[bytes]) -> None:
        """Apply an entry of the log."""
        patched = Changes()
        for key, patch in patches.items():
            before = self._rows.get(key)
            if before is ABSENT:
                patched[key] = Patch(patch)
            elif isinstance(before, Patch):
                patched[key] = Patch(before + patch)
            else:
                patched[key] = Patch(patch).applied(before or b"")
        self._rows.repeat(rows | patched, left)

    def write(
        self, number: int, changes: Sequence[Changes], room: int, tree: StoredTable
    ) -> tuple[bytes, list[Evicted], bool]:
        """Buffer changes and take out the rows that are due, as `Buffer.write` describes."""
        (state, records, lines), before = changes, self._rows.newest
        entry = StateLogEntry({STATE_ROW + key: row for key, row in state.items()}, {}, [])
        entry.rows.update({LINE_ROW + key: row for key, row in lines.items()})
        patched = self._add_tree(entry, records, tree)
        leaving, left, ends_pass = self._rows.follow(entry.rows | patched, room)
        entry.left.extend(left)
        # Update this before the commit, because a snapshot may see the new entry from that moment on.
        before.left.update(dict.fromkeys(left, number))
        recent = {one: rows for one, rows in self._versions.items() if before in (rows, rows.next)}
        self._versions = recent | {number: self._rows.newest}
        ordered = sorted(leaving.items(), key=itemgetter(0))
        return encode(tuple(entry)) if any(entry) else b"", [_evicted(ordered, mark, tree) for mark in MARKS], ends_pass

    def _add_tree(self, entry: StateLogEntry, records: Changes, tree: StoredTable) -> Changes:
        """Add tree records to a log entry, as patches where those are much shorter.

        Return what to buffer for the patched records: the whole record if it is already buffered whole, otherwise all
        patches since the version in the table.
        """
        patched = Changes()
        for key, record in records.items():
            name = TREE_ROW + key
            if record is not None and len(record) >= PATCHED_MIN:
                waits = self._rows.get(name)
                is_whole = waits is not ABSENT and not isinstance(waits, Patch)
                earlier = waits if isinstance(waits, Patch) else Patch()
                before = (waits or b"") if is_whole else earlier.applied(tree.get(key, None, tree.table) or b"")
                patch = patch_between(before, record)
                if patch is not None and 2 * (len(earlier) + len(patch)) <= len(record):
                    entry.patches[name] = patch
                    patched[name] = record if is_whole else Patch(earlier + patch)
                    continue
            entry.rows[name] = record
        return patched

    def open(self, number: int) -> "_OpenVersion | None":
        """Return the version of a recent log entry, or None."""
        version = self._versions.get(number)
        return None if version is None else _OpenVersion(version, number)


def _evicted(leaving: Sequence[tuple[bytes, bytes | None]], mark: bytes, tree: StoredTable) -> Evicted:
    own = [(key[len(mark) :], row) for key, row in leaving if key.startswith(mark)]
    rows = [
        (key, row.applied(tree.get(key, None, tree.table) or b"") if isinstance(row, Patch) else row)
        for key, row in own
        if row is not None
    ]
    return rows, [key for key, row in own if row is None]


class _OpenVersion:
    def __init__(self, version: WriteBufferVersion, number: int) -> None:
        self._version, self._number = version, number

    def reader(self, mark: bytes, table: StoredTable, layers: Sequence[Changes]) -> Get:
        get, database, convert_error = table

        def read(key: bytes) -> bytes | None:
            for layer in layers:
                if key in layer:
                    return layer[key]
            name, version = mark + key, self._version  # `close` replaces it, perhaps in another thread.
            value = version.get(name)
            if value is not ABSENT and type(value) is not Patch:
                return value
            try:
                stored = get(key, None, database) if key else None
            except lmdb.Error as error:
                raise convert_error(error) from error
            # The parts of a flush share one version, so the table may have this patch already.
            if type(value) is not Patch or version.left.get(name[:SHARD], self._number + 1) <= self._number:
                return stored
            return value.applied(stored or b"")

        return read

    def slice(self, mark: bytes, prefix: bytes, start: bytes) -> Slice | None:
        version = self._version
        if version is _CLOSED:
            return None
        rows, following = version.slice(mark + prefix, start)
        return rows and [(key[len(mark) :], row) for key, row in rows], following

    def close(self) -> None:
        self._version = _CLOSED  # A version keeps all later ones alive, even if only garbage refers to it.
