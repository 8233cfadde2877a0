"""The file in which an old chain's last state goes over to the next one (docs/protocol.md, L3).

It has the last blocks, for members whose ledgers end below, and every key of the state after them. Nobody has to
believe it: whoever has the old ledger executes it to the end for itself, and everybody compares the root that the new
genesis names.
"""

import os
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO, TypeAlias

from p2pledger.chain.block import Header
from p2pledger.chain.continuation import NextGenesis
from p2pledger.engine.executor import StateRows, genesis_flush
from p2pledger.engine.ports import StateFlush
from p2pledger.execution.contract import Rulebook
from p2pledger.node.home.home import Home, Layout
from p2pledger.node.maintenance.part_files import read_parts, write_part
from p2pledger.node.maintenance.snapshot import ROWS_EACH, Rows
from p2pledger.primitives.codec import Record, Shape
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError
from p2pledger.primitives.ids import BlockHash, ChainId, Height
from p2pledger.storage.files import sync_folder

FORMAT = 1


class InheritanceHead(Record, frozen=True, tag=1):
    """What the file is."""

    format: int
    chain: ChainId
    """The old one."""
    tip: Height


class LastBodies(Record, frozen=True, tag=2):
    """One of the last blocks."""

    header: Header
    bodies: tuple[bytes, ...]


Part: TypeAlias = InheritanceHead | LastBodies | Rows
_PART: Shape[Part] = Shape(Part)


def write(target: BinaryIO, chain: ChainId, blocks: Iterable[LastBodies], rows: StateRows) -> None:
    """The whole file; the last block is the tip."""
    last = tuple(blocks)
    write_part(target, InheritanceHead(FORMAT, chain, last[-1].header.height))
    for block in last:
        write_part(target, block)
    for first in range(0, len(rows), ROWS_EACH):
        write_part(target, Rows(tuple(rows[first : first + ROWS_EACH])))


def read(path: Path, chain: ChainId) -> tuple[dict[BlockHash, LastBodies], list[tuple[bytes, bytes]]]:
    """(last blocks by hash, rows), of which nothing is believed yet; raises InvalidInput."""
    blocks: dict[BlockHash, LastBodies] = {}
    rows: list[tuple[bytes, bytes]] = []
    try:
        for part in _parts(path):
            match part:
                case InheritanceHead():
                    if (part.format, part.chain) != (FORMAT, chain):
                        raise InvalidInput(f"{path} has format {part.format} and is of chain {part.chain.hex()}")
                case LastBodies():
                    blocks[part.header.hash] = part
                case Rows():
                    rows += part.rows
    except ProofError as error:
        raise InvalidInput(f"{path}: {error}") from error
    return blocks, rows


def _parts(path: Path) -> Iterator[Part]:
    try:
        with path.open("rb") as source:
            for _, part in read_parts(source, _PART):
                yield part
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error


def kept_in(layout: Layout) -> Path:
    """Where a home has it, for as long as its state store may have to be made anew."""
    return layout.root / "inheritance"


def is_kept(layout: Layout, chain: ChainId) -> bool:
    """Whether a home has that of this old chain, and not of an earlier one."""
    if not kept_in(layout).exists():
        return False
    try:
        head = next(_parts(kept_in(layout)), None)
    except (InvalidInput, ProofError):
        return False
    return isinstance(head, InheritanceHead) and head.chain == chain


def keep(file: Path, layout: Layout) -> None:
    """Copy it into a home; raises InvalidInput where that is impossible."""
    target = kept_in(layout)
    if file.exists() and target.exists() and file.samefile(target):
        return
    temporary = target.with_name(target.name + ".new")
    try:
        with file.open("rb") as source, temporary.open("wb") as copy:
            shutil.copyfileobj(source, copy)
            copy.flush()
            os.fsync(copy.fileno())
        temporary.replace(target)
    except OSError as error:
        raise InvalidInput(f"{file} cannot be copied to {target}: {error.strerror}") from error
    sync_folder(layout.root)


def first_flush(rules: Rulebook, home: Home) -> StateFlush:
    """What a new state store begins with; raises ConfigError where the home lacks the old chain's state."""
    founding, genesis = home.founding, home.founding.genesis
    if not isinstance(genesis, NextGenesis):
        return genesis_flush(rules, founding)
    try:
        _, rows = read(kept_in(home.layout), genesis.continues.chain)
        return genesis_flush(rules, founding, rows)
    except InvalidInput as error:
        raise ConfigError(f"the state that this chain begins with: {error}") from error
