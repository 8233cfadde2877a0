"""Verify an access log of which some lines are lost. This module does no I/O; `partial_log.py` fetches such a log.

In the list of a log's encoded lines, an empty one stands for a lost one. The head proves the lines after the last gap,
and the number of all lines. Nothing proves the lines before a gap: they only have to follow each other.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import TypeVar

from p2pledger.client.plurals import counted
from p2pledger.client.releases import Release, Releases
from p2pledger.client.verify import Trusted, VerifiedLog, charters_of, check_final, check_value, state_root_at
from p2pledger.health.access import log
from p2pledger.health.access.log import EMPTY, LogLine, decode_head
from p2pledger.health.key_release import release_log
from p2pledger.health.key_release.release_log import ReleaseLine
from p2pledger.health.state_keys import log_head
from p2pledger.health.wire.api import LogReply
from p2pledger.primitives.errors import InvalidInput, ProofError

L = TypeVar("L", LogLine, ReleaseLine)


@dataclass(frozen=True, slots=True)
class LogGap:
    """Consecutive lines of an access log that no node could supply."""

    first: int
    last: int
    after_ms: int | None
    """The time of the line before the gap, or None if the log begins with the gap."""
    before_ms: int
    """The time of the line after the gap or, if there is none, of the proof."""

    @property
    def count(self) -> int:
        return self.last - self.first + 1

    def __str__(self) -> str:
        return f"line {self.first}" if self.count == 1 else f"lines {self.first} to {self.last}"


@dataclass(frozen=True, slots=True)
class PartialLog(VerifiedLog):
    """What is left of a patient's access log. Unless `is_whole`, it must not be shown without its gaps."""

    gaps: tuple[LogGap, ...] = ()
    """The gaps, oldest first."""
    lost_reports: int = 0
    """The number of lost reports of released key shares. With any, more records may have been opened than it shows."""

    @staticmethod
    def of(whole: VerifiedLog) -> "PartialLog":
        """Return a whole log as one without gaps."""
        return PartialLog(whole.pid, whole.height, whole.proven_ms, whole.lines, whole.newer, whole.released)

    @property
    def is_whole(self) -> bool:
        return not self.gaps and not self.lost_reports

    def recoveries(self) -> list[tuple[bytes, Release]]:
        """Return the key releases for wallet recoveries. With gaps, those for a lost access would look like one."""
        return [] if self.gaps else self.released.recoveries((*self.lines, *self.newer))

    def is_proven(self, line: LogLine) -> bool:
        """Return whether the head proves one of `lines`, which it does if no later line is lost."""
        return not self.gaps or line.sequence > self.gaps[-1].last

    @property
    def warning(self) -> str:
        """What is missing, and what that means for the other lines."""
        parts = []
        if self.gaps:
            parts.append(
                f"no node that answered has {', '.join(map(str, self.gaps))}. The lines before a gap are as the nodes "
                "report them, without a proof"
            )
        if self.lost_reports:
            parts.append(
                f"{counted(self.lost_reports, 'report')} of released keys cannot be found, so more records may have "
                "been opened than it shows"
            )
        return f"the access log is incomplete: {'; '.join(parts)}"


def check_partial_log(reply: LogReply, founding: Trusted) -> PartialLog:
    """Verify a whole log's reply in which lines may be lost. Raises ProofError."""
    header = check_final(reply.anchor, founding)
    check_value(reply.proof, log_head(reply.pid), reply.head, state_root_at(header, reply.height))
    try:
        head = EMPTY if reply.head is None else decode_head(reply.head)
        lines = _linked(reply.pid, reply.lines, (head.count, head.hash), log.decode_line, log.line_hash)
        ends = (head.releases, head.releases_hash)
        reports = _linked(reply.pid, reply.releases, ends, release_log.decode_line, release_log.line_hash)
    except InvalidInput as error:
        raise ProofError(f"lines: {error}") from error
    released = Releases.of_lines(reports, charters_of(founding).upto(header.epoch).validators, lines)
    times, gaps = {line.sequence: line.time_ms for line in lines}, []
    for is_present, run in groupby(range(1, head.count + 1), times.__contains__):
        if not is_present:
            first, *rest = run
            last = first + len(rest)
            gaps.append(LogGap(first, last, times.get(first - 1), times.get(last + 1, header.time_ms)))
    lost_reports = head.releases - len(reports)
    return PartialLog(reply.pid, reply.height, header.time_ms, tuple(lines), (), released, tuple(gaps), lost_reports)


def _linked(
    pid: bytes,
    data: Sequence[bytes],
    end: tuple[int, bytes],
    decode: Callable[[bytes], L],
    hash_of: Callable[[L], bytes],
) -> list[L]:
    """Decode the lines that are present, and check each against the next one or the head."""
    if len(data) != end[0]:
        raise ProofError(f"lines: there are places for {len(data)}, but the proven head counts {end[0]}")
    found: list[L] = []
    wanted: bytes | None = end[1]
    for number in range(len(data), 0, -1):
        if not data[number - 1]:
            wanted = None
            continue
        line = decode(data[number - 1])
        if (line.pid, line.sequence) != (pid, number) or wanted not in (None, hash_of(line)):
            raise ProofError(f"lines: line {number} is not the one that the next line or the head names")
        found.append(line)
        wanted = line.previous
    return found[::-1]
