"""A patient's release log: a hash chain with one line per validator report of released key shares.

The access log shows what was allowed. The release log shows whether it was used: which validator released how many
shares, and when. Both logs end in the same head (`log.LogHead`), so one proof shows that both are complete up to its
height. A report is only its validator's claim, but of any t validators that report an access, at least t − f are
honest.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.access.log import EMPTY, LogHead, fitting, numbered
from p2pledger.health.vocabulary import Count
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis, ValidatorId
from p2pledger.state.view import StateView


class ReleaseLine(Record, frozen=True):
    """One validator's report of the number of records for which it has released shares under an access."""

    pid: Bytes16
    sequence: U64
    """The entry's number in the patient's log of key releases, counted from 1."""
    previous: Bytes32
    """The hash of the previous entry in the log of key releases; zeros for the first."""
    height: Height
    time_ms: Millis
    """The time of the block with the report. The shares were released earlier."""
    access_id: Bytes16
    """The id of an access, or of a recovery of the patient's old decryption keys."""
    validator: ValidatorId
    records: Count
    """The number of records for which the validator has released key shares, including its earlier reports."""


def line_hash(line: ReleaseLine) -> Bytes32:
    """Return the hash of a key release log entry, by which the next entry and the log's head refer to it."""
    return tagged_hash(Domain.RELEASE_LINE, encode(line))


def append(line: ReleaseLine, before: LogHead) -> tuple[dict[bytes, bytes | None], LogHead]:
    """Return the writes that append an entry to the key release log whose head is `before`, and the new head."""
    assert (line.sequence, line.previous) == (before.releases + 1, before.releases_hash), "a line must follow the last"
    after = replace(before, releases=line.sequence, releases_hash=line_hash(line))
    return {
        state_keys.release_line(line.pid, line.sequence): encode(line),
        state_keys.log_head(line.pid): encode(after),
    }, after


def page(pid: bytes, state: StateView, first: int, last: int, bytes_max: int) -> list[bytes]:
    """Return as many encoded key release log entries, `first` to `last`, as fit in `bytes_max`, but at least one."""
    return fitting(numbered(state_keys.release_lines(pid), state, first, last), bytes_max)


def decode_line(data: bytes) -> ReleaseLine:
    """Decode an entry of the key release log. Raises InvalidInput."""
    return decode(ReleaseLine, data, limits.STATE_VALUE_BYTES_MAX)


def check_lines(pid: bytes, data: Sequence[bytes], proven: LogHead, after: LogHead = EMPTY) -> list[ReleaseLine]:
    """Decode key release log entries, and verify that they are exactly this patient's entries between two log heads.

    By default, the head `after` is the beginning of the log. The check then shows that the log is complete up to the
    height at which the head `proven` was proven. Raises ProofError.
    """
    checked = []
    count, previous = after.releases, after.releases_hash
    for item in data:
        try:
            line = decode_line(item)
        except InvalidInput as error:
            raise ProofError(f"key release report {count + 1}: {error}") from error
        if line.pid != pid:
            raise ProofError(f"key release report {count + 1} belongs to {line.pid.hex()}, not {pid.hex()}")
        if (line.sequence, line.previous) != (count + 1, previous):
            raise ProofError(f"key release report {line.sequence} does not follow report {count}")
        checked.append(line)
        count, previous = line.sequence, line_hash(line)
    if (count, previous) != (proven.releases, proven.releases_hash):
        raise ProofError(f"the key release reports end at {count}, but the proven head is at {proven.releases}")
    return checked
