"""Read and write the state handover file, which carries an old chain's final state to its successor.

The file has the last blocks, for members whose ledgers end earlier, and every key of the state after them. It need not
be trusted: members that have the old ledger execute it themselves, and everybody compares the state with the root in
the new genesis (docs/protocol.md, L3). In a home the file is named `inheritance`.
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
    """The header of a state handover file."""

    format: int
    chain: ChainId
    """The id of the old chain."""
    tip: Height


class LastBodies(Record, frozen=True, tag=2):
    """One of the old chain's last blocks, with its transaction batches."""

    header: Header
    bodies: tuple[bytes, ...]


Part: TypeAlias = InheritanceHead | LastBodies | Rows
_PART: Shape[Part] = Shape(Part)


def write(target: BinaryIO, chain: ChainId, blocks: Iterable[LastBodies], rows: StateRows) -> None:
    """Write a complete handover file. The last of `blocks` must be the old chain's tip."""
    last = tuple(blocks)
    write_part(target, InheritanceHead(FORMAT, chain, last[-1].header.height))
    for block in last:
        write_part(target, block)
    for first in range(0, len(rows), ROWS_EACH):
        write_part(target, Rows(tuple(rows[first : first + ROWS_EACH])))


def read(path: Path, chain: ChainId) -> tuple[dict[BlockHash, LastBodies], list[tuple[bytes, bytes]]]:
    """Read a state handover file, and return its blocks by hash and its state rows, unverified. Raises InvalidInput."""
    blocks: dict[BlockHash, LastBodies] = {}
    rows: list[tuple[bytes, bytes]] = []
    try:
        for part in _parts(path):
            match part:
                case InheritanceHead():
                    if (part.format, part.chain) != (FORMAT, chain):
                        raise InvalidInput(
                            f"{path} has format {part.format} and belongs to chain {part.chain.hex()}; expected "
                            f"format {FORMAT} and chain {chain.hex()}"
                        )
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
    """Return the path of the state handover file in a home directory. Rebuilding the state store requires this file."""
    return layout.root / "inheritance"


def is_kept(layout: Layout, chain: ChainId) -> bool:
    """Return whether the home directory holds the state handover file of this old chain, and not of an
    earlier chain.
    """
    if not kept_in(layout).exists():
        return False
    try:
        head = next(_parts(kept_in(layout)), None)
    except (InvalidInput, ProofError):
        return False
    return isinstance(head, InheritanceHead) and head.chain == chain


def keep(file: Path, layout: Layout) -> None:
    """Copy the state handover file into a home directory durably. Raises InvalidInput if the copy fails."""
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
    """Return the initial contents of a new state store.

    Raises ConfigError if this is a recovered chain and the home lacks a valid handover file.
    """
    founding, genesis = home.founding, home.founding.genesis
    if not isinstance(genesis, NextGenesis):
        return genesis_flush(rules, founding)
    try:
        _, rows = read(kept_in(home.layout), genesis.continues.chain)
        return genesis_flush(rules, founding, rows)
    except InvalidInput as error:
        raise ConfigError(f"cannot load the state that this recovered chain begins with: {error}") from error
