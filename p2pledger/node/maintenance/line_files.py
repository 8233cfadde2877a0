"""Carry log lines in snapshots and state handover files, which are verified against the state in the same file."""

from collections.abc import Iterable
from itertools import islice
from typing import BinaryIO

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.engine.lines.export import VerifiedLines
from p2pledger.engine.lines.store import LineStore
from p2pledger.engine.ports import StateSnapshot
from p2pledger.execution.logs import LogFormat, log_format_of
from p2pledger.node.maintenance.part_files import write_part
from p2pledger.primitives.codec import Record

LINES_EACH = 500


class LogLines(Record, frozen=True, tag=150):
    """Keys and lines of the logs whose heads are in the state."""

    lines: tuple[tuple[bytes, bytes], ...]


def log_format_in(founding: VerifiedGenesis, version: int) -> LogFormat | None:
    """Return the format of the logs that a chain keeps in the line store under this protocol version, if any."""
    if founding.application:
        return None
    from p2pledger.health.protocol_versions import (
        KNOWN,  # A node with its own application must not load the health application.
    )

    return log_format_of(KNOWN.get(version))


def stored_lines(logs: LogFormat, snapshot: StateSnapshot) -> VerifiedLines:
    """Return the lines that a state store has for its own state."""
    return VerifiedLines(logs, snapshot, LineStore(logs, snapshot.lines).get)


def write_lines(target: BinaryIO, lines: Iterable[tuple[bytes, bytes]]) -> None:
    """Append lines to a file."""
    rest = iter(lines)
    while some := tuple(islice(rest, LINES_EACH)):
        write_part(target, LogLines(some))
