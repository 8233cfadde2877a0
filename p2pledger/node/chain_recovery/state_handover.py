"""Read and write the state handover file, which carries an old chain's final state to its successor.

The file has the last blocks, for members whose ledgers end earlier, and every key of the state after them. It need not
be trusted: members that have the old ledger execute it themselves, and everybody compares the state with the root in
the new genesis (docs/protocol.md, L3). Log lines that are outside the state follow it, and must hash to their heads in
it. In a home the file is named `inheritance`.
"""

import os
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO, TypeAlias

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.continuation import NextGenesis
from p2pledger.engine.executor import StateRows, genesis_flush
from p2pledger.engine.lines.export import VerifiedLines, check_lines
from p2pledger.engine.ports import StateFlush
from p2pledger.execution.contract import Rulebook
from p2pledger.execution.logs import log_format_of
from p2pledger.home.files import sync_folder
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists
from p2pledger.node.maintenance.line_files import LogLines, write_lines
from p2pledger.node.maintenance.part_files import read_parts, write_part
from p2pledger.node.maintenance.snapshot import ROWS_EACH, Rows
from p2pledger.primitives.codec import Record, Shape
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError
from p2pledger.primitives.ids import BlockHash, ChainId, Height
from p2pledger.state.ordered import OrderedMap

FORMAT = 1
LINES_FORMAT = 2
"""The format version of a file that also has log lines."""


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


Part: TypeAlias = InheritanceHead | LastBodies | Rows | LogLines
_PART: Shape[Part] = Shape(Part)


def write(
    target: BinaryIO, chain: ChainId, blocks: Iterable[LastBodies], rows: StateRows, lines: StateRows = ()
) -> None:
    """Write a complete handover file. The last of `blocks` must be the old chain's tip."""
    last = tuple(blocks)
    write_part(target, InheritanceHead(LINES_FORMAT if lines else FORMAT, chain, last[-1].header.height))
    for block in last:
        write_part(target, block)
    for first in range(0, len(rows), ROWS_EACH):
        write_part(target, Rows(tuple(rows[first : first + ROWS_EACH])))
    write_lines(target, lines)


def read(path: Path, chain: ChainId) -> tuple[dict[BlockHash, LastBodies], list[tuple[bytes, bytes]]]:
    """Read a state handover file, and return its blocks by hash and its state rows, unverified. Raises InvalidInput."""
    blocks: dict[BlockHash, LastBodies] = {}
    rows: list[tuple[bytes, bytes]] = []
    try:
        for part in _parts(path):
            match part:
                case InheritanceHead():
                    if part.format not in (FORMAT, LINES_FORMAT) or part.chain != chain:
                        raise InvalidInput(
                            f"{path} has format {part.format} and belongs to chain {part.chain.hex()}; expected "
                            f"format {FORMAT} or {LINES_FORMAT} and chain {chain.hex()}"
                        )
                case LastBodies():
                    blocks[part.header.hash] = part
                case Rows():
                    rows += part.rows
    except ProofError as error:
        raise InvalidInput(f"{path}: {error}") from error
    return blocks, rows


def read_lines(path: Path, rules: Rulebook, genesis: NextGenesis, rows: StateRows) -> VerifiedLines | None:
    """Read a handover file's log lines, and verify them against the verified state `rows`. Raises InvalidInput.

    Return None if the old chain kept its lines in the state.
    """
    logs, state = log_format_of(rules.get(genesis.continues.tip.version)), OrderedMap(dict(rows))
    try:
        lines = {key: line for part in _parts(path) if isinstance(part, LogLines) for key, line in part.lines}
        missing = check_lines(logs, state, lines)
    except ProofError as error:
        raise InvalidInput(f"{path}: {error}") from error
    return None if logs is None else VerifiedLines(logs, state, lines.get, missing)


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
    if not exists(kept_in(layout)):
        return False
    try:
        head = next(_parts(kept_in(layout)), None)
    except InvalidInput, ProofError:
        return False
    return isinstance(head, InheritanceHead) and head.chain == chain


def keep(file: Path, layout: Layout) -> None:
    """Copy the state handover file into a home directory durably. Raises InvalidInput if the copy fails."""
    target = kept_in(layout)
    if exists(file) and exists(target) and file.samefile(target):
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
        flush = genesis_flush(rules, founding, rows)
        lines = read_lines(kept_in(home.layout), rules, genesis, rows)
        return flush if lines is None else replace(flush, lines=lines.packed())
    except InvalidInput as error:
        raise ConfigError(f"cannot load the state that this recovered chain begins with: {error}") from error
