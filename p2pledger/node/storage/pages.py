"""Check the pages of an LMDB file without LMDB, and salvage rows from a damaged one.

LMDB trusts its pages. If the disk returns a wrong one, it may kill the process, or skip rows without an error. Every
page begins with its own number, so a walk through the trees finds pages that were swapped, zeroed or overwritten.
Damage within a row is left to the checksums and the Merkle tree. The layout is that of LMDB 0.9 with 64-bit words.
"""

import mmap
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from struct import Struct
from typing import NamedTuple

from p2pledger.node.storage.sizes import opened
from p2pledger.primitives.errors import UnusableStore

_PAGE = Struct("=QHHHH")
"""A page's header: its number, padding, flags, and the start and the end of its free space."""
_NODE = Struct("=IHH")
"""A row's header: the size of its value, flags, and the size of its key. On a branch, the first two name a child."""
_TREE = Struct("=IHHQQQQQ")
"""A tree: page size, flags, depth, numbers of branch, leaf and overflow pages and of rows, and its root."""
_WORD = Struct("=Q")
_TREES_AT = _PAGE.size + 24
"""Where a meta page has the tree of free pages, the tree of the tables, the last page and the transaction's id."""
_BRANCH, _LEAF, _OVERFLOW, _KINDS = 1, 2, 4, 0x0F
_IS_LARGE = 1


class _Row(NamedTuple):
    key: bytes
    at: int
    """The offset of the value in the file, or of the number of its overflow page if it is large."""
    size: int
    is_large: bool


class _File(NamedTuple):
    data: mmap.mmap
    page_bytes: int

    def offsets(self, number: int, kind: int) -> list[int]:
        """Return the offsets of a page's rows in the file. Raises UnusableStore unless it is the expected page."""
        start = number * self.page_bytes
        if start + self.page_bytes > len(self.data):
            raise UnusableStore(f"page {number} is beyond the end of the file")
        own, _, flags, lower, upper = _PAGE.unpack_from(self.data, start)
        if (own, flags & _KINDS) != (number, kind):
            raise UnusableStore(f"page {number} holds the contents of another page, or nothing")
        if kind == _OVERFLOW:
            return []
        offsets = memoryview(self.data[start + _PAGE.size : start + lower - lower % 2]).cast("H")
        if not (offsets and lower <= upper <= min(offsets) and max(offsets) + _NODE.size <= self.page_bytes):
            raise UnusableStore(f"page {number} is garbled")
        return [start + offset for offset in offsets]

    def row(self, offset: int) -> _Row:
        """Return the row at an offset. Raises UnusableStore if it does not fit into its page."""
        size, flags, key_bytes = _NODE.unpack_from(self.data, offset)
        at = offset + _NODE.size + key_bytes
        if offset % self.page_bytes + at - offset + (_WORD.size if flags & _IS_LARGE else size) > self.page_bytes:
            raise UnusableStore(f"page {offset // self.page_bytes} is garbled")
        return _Row(self.data[at - key_bytes : at], at, size, bool(flags & _IS_LARGE))

    def leaves(self, tree: bytes) -> Iterator[list[int]]:
        """Check the pages of a tree, and yield the offsets of the rows on each leaf. Raises UnusableStore."""
        _, _, depth, _, _, overflow_pages, _, root = _TREE.unpack(tree)
        pending = [(root, depth)] if depth else []
        while pending:
            number, height = pending.pop()
            offsets = self.offsets(number, _BRANCH if height > 1 else _LEAF)
            if height > 1:
                nodes = (_NODE.unpack_from(self.data, offset) for offset in reversed(offsets))
                pending += [(low | high << 32, height - 1) for low, high, _ in nodes]
                continue
            for row in map(self.row, offsets if overflow_pages else ()):
                if row.is_large:
                    self.offsets(_WORD.unpack_from(self.data, row.at)[0], _OVERFLOW)
            yield offsets


@contextmanager
def _mapped(store: Path) -> Iterator[_File]:
    with (store / "data.mdb").open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
        page_bytes = _TREE.unpack_from(data, _TREES_AT)[0] if len(data) >= _TREES_AT + _TREE.size else 0
        yield _File(data, page_bytes if 512 <= page_bytes <= 65_536 else mmap.PAGESIZE)


def damaged_tables(store: Path, within_s: float | None = None) -> dict[str, str]:
    """Return the tables that have a wrong page, each with a description. Raises ConfigError or StoreError.

    Another process may be writing to the store, but this one must not have it open. With `within_s`, the pages that
    are not reached in that time count as sound.
    """
    found: dict[str, str] = {}
    deadline = None if within_s is None else time.monotonic() + within_s
    with opened(store) as environment, environment.begin():  # The writer reuses no page of this or a later version.
        meta = _newest_meta(store, environment.stat()["psize"])
        trees = [("list of tables", meta[_TREE.size : 2 * _TREE.size]), ("free pages", meta[: _TREE.size])]
        with _mapped(store) as pages:
            for name, tree in trees:
                try:
                    for offsets in pages.leaves(tree):
                        if name == "list of tables":
                            trees += _tables(pages, offsets)
                        if deadline is not None and time.monotonic() > deadline:
                            return found
                except UnusableStore as error:
                    found[name] = str(error)
    return found


def _newest_meta(store: Path, page_bytes: int) -> bytes:
    """Read the two meta pages until they stay the same, because the writer may be replacing one."""
    before, data = None, b""
    while data != before:
        with (store / "data.mdb").open("rb") as file:
            before, data = data, file.read(2 * page_bytes)
    metas = (data[start + _TREES_AT :] for start in (0, page_bytes))
    return max(metas, key=lambda one: _WORD.unpack_from(one, 2 * _TREE.size + _WORD.size))


def _tables(pages: _File, offsets: list[int]) -> list[tuple[str, bytes]]:
    rows = (row for row in map(pages.row, offsets) if row.size == _TREE.size)
    return [(row.key.decode(errors="replace"), pages.data[row.at : row.at + row.size]) for row in rows]


def salvaged_rows(store: Path) -> Iterator[tuple[bytes, bytes]]:
    """Yield (key, value) from everything in the file that looks like a leaf page, wherever it lies.

    The rows are of all tables, and some may be outdated or garbled, so the caller needs checksums to use them.
    """
    with _mapped(store) as pages:
        starts = range(2 * pages.page_bytes, len(pages.data) - pages.page_bytes + 1, pages.page_bytes)
        for start in starts:
            _, _, flags, lower, _ = _PAGE.unpack_from(pages.data, start)
            if flags & _KINDS == _LEAF and lower <= pages.page_bytes:
                offsets = memoryview(pages.data[start + _PAGE.size : start + lower - lower % 2]).cast("H")
                yield from _salvaged(pages, [start + at for at in offsets if at + _NODE.size <= pages.page_bytes])


def _salvaged(pages: _File, offsets: list[int]) -> Iterator[tuple[bytes, bytes]]:
    for offset in offsets:
        try:
            row = pages.row(offset)
        except UnusableStore:
            continue
        at = _WORD.unpack_from(pages.data, row.at)[0] * pages.page_bytes + _PAGE.size if row.is_large else row.at
        if at + row.size <= len(pages.data):
            yield row.key, pages.data[at : at + row.size]
