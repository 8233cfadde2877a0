"""A patient's access log: a hash chain with one line per decision.

The log's head holds the line count and the last hash, and has its own state key. With the lines and a proof of the
head, a client can check that no line was removed, added or changed up to the height of the proof. The same head also
ends a second hash chain, which holds the validators' reports of released key shares (`key_release/release_log.py`).

From protocol version 3 on, only the head stays in the state (`execution/logs.py`). No contract may read a line, and a
node passes the view `Executor.with_lines` to the functions here that do.
"""

from collections.abc import Iterable, Iterator, Sequence

from p2pledger.health import state_keys
from p2pledger.health.access.policy_notes import PolicyVerdict, split_note
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.vocabulary import BasisKind, Compartments, Labels
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode, state_decoder
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, InvalidInput, ProofError
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Height, Millis, TransactionId
from p2pledger.state.view import StateView


class LogLine(Record, frozen=True):
    """One entry of the access log: who asked for what, when and why, and what was decided."""

    pid: Bytes16
    sequence: U64
    """The entry's number in the patient's access log, counted from 1."""
    previous: Bytes32
    """The hash of the previous access log entry; zeros for the first."""
    height: Height
    time_ms: Millis
    transaction: TransactionId
    access_id: Bytes16
    reader: AccountKey
    """The key that signed the request."""
    actor: Bytes16 | None
    """The did that owns the reader's key; None if no such identity is registered."""
    organisation: Bytes16
    """The organisation named in the request. For a denied request this is only a claim."""
    purpose: Purpose
    decision: int
    """A `Code`. OK means allowed; any other code is the reason for the denial."""
    basis: BasisKind
    consent_id: Bytes16 | None
    compartments: Compartments
    labels: Labels
    """The sensitive labels of the requested records, followed by the policies' note if there is one."""
    n_records: U64
    scope_commit: Bytes32
    """Commitment to the list of requested records."""
    reason_commit: Bytes32 | None
    """Commitment to the written reason, if one was given."""

    @property
    def policies(self) -> tuple[PolicyVerdict, ...]:
        """All policies that agreed to the access, or the one that refused it."""
        if not self.labels or self.decision not in (Code.OK, Code.E_POLICY):
            return ()
        # Before protocol version 3, a reader could imitate a note, but not the code that goes with a reason.
        return tuple(one for one in split_note(self.labels)[1] if (one.reason is None) == (self.decision == Code.OK))

    @property
    def sensitive_labels(self) -> Labels:
        """The labels without the policies' note."""
        return split_note(self.labels)[0]


class LogHead(Record, frozen=True):
    """The length and last hash of a patient's access log, and of their log of key releases."""

    count: U64
    hash: Bytes32
    """The hash of the last entry of the access log; zeros if the log is empty."""
    releases: U64 = 0
    """The number of entries in the log of key releases."""
    releases_hash: Bytes32 = bytes(32)
    """The hash of the last entry in the log of key releases."""


EMPTY = LogHead(0, bytes(32))
_stored_head = state_decoder(LogHead)


def line_hash(line: LogLine) -> Bytes32:
    """Return the hash of an access log entry, by which the next entry and the log's head refer to it."""
    return tagged_hash(Domain.LOG_LINE, encode(line))


def head(pid: bytes, state: StateView) -> LogHead:
    """Return the current head of a patient's access log: its length and last hash."""
    data = state.get(state_keys.log_head(pid))
    return EMPTY if data is None else _stored_head(data)


def append(line: LogLine, before: LogHead) -> tuple[dict[bytes, bytes | None], Bytes32]:
    """Return the writes that append an entry to the access log whose head is `before`, and the entry's hash."""
    assert (line.sequence, line.previous) == (before.count + 1, before.hash), "a log line must follow the last one"
    data = encode(line)
    hashed = tagged_hash(Domain.LOG_LINE, data)
    after = LogHead(line.sequence, hashed, before.releases, before.releases_hash)
    return {state_keys.log_line(line.pid, line.sequence): data, state_keys.log_head(line.pid): encode(after)}, hashed


def lines(pid: bytes, state: StateView, first: int = 1, last: int | None = None) -> list[bytes]:
    """Return the encoded access log entries `first` to `last` inclusive, or to the end if `last` is None."""
    return list(_lines(pid, state, first, last))


def page(pid: bytes, state: StateView, first: int, bytes_max: int) -> list[bytes]:
    """Return as many encoded access log entries from `first` on as fit in `bytes_max`, but at least one."""
    return fitting(_lines(pid, state, first, None), bytes_max)


def fitting(lines: Iterable[bytes], bytes_max: int) -> list[bytes]:
    """Return as many leading log entries as fit in `bytes_max`. The first entry is always included."""
    found: list[bytes] = []
    room = bytes_max
    for data in lines:
        room -= len(data)
        if found and room < 0:
            break
        found.append(data)
    return found


def line_at(pid: bytes, sequence: int, state: StateView) -> bytes | None:
    """Return one encoded access log entry, or None if the log is shorter."""
    return state.get(state_keys.log_line(pid, sequence))


def _lines(pid: bytes, state: StateView, first: int, last: int | None) -> Iterator[bytes]:
    return numbered(state_keys.log_lines(pid), state, first, last)


def numbered(prefix: bytes, state: StateView, first: int, last: int | None) -> Iterator[bytes]:
    """Yield the state values under `prefix` numbered `first` to `last` inclusive, or to the end if `last` is None."""
    for key, data in state.scan(prefix, state_keys.log_sequence(first)):
        if last is not None and int.from_bytes(key[-8:], "big") > last:
            return
        yield data


def decode_line(data: bytes) -> LogLine:
    """Decode an access log entry. Raises InvalidInput."""
    return decode(LogLine, data, limits.STATE_VALUE_BYTES_MAX)


def decode_head(data: bytes) -> LogHead:
    """Decode the state value under `state_keys.log_head`. Raises InvalidInput."""
    return decode(LogHead, data, limits.STATE_VALUE_BYTES_MAX)


def check_lines(pid: bytes, data: Sequence[bytes], proven: LogHead, after: LogHead = EMPTY) -> list[LogLine]:
    """Decode access log entries, and verify that they are exactly this patient's entries between two log heads.

    By default, the head `after` is the beginning of the log. The check then shows that the log is complete up to the
    height at which the head `proven` was proven. Raises ProofError.
    """
    checked = []
    count, previous = after.count, after.hash
    for item in data:
        try:
            line = decode_line(item)
        except InvalidInput as error:
            raise ProofError(f"line {count + 1} of the access log: {error}") from error
        if line.pid != pid:
            raise ProofError(f"line {count + 1} belongs to the log of {line.pid.hex()}, not {pid.hex()}")
        if (line.sequence, line.previous) != (count + 1, previous):
            raise ProofError(f"line {line.sequence} of the access log does not follow line {count}")
        checked.append(line)
        count, previous = line.sequence, line_hash(line)
    if (count, previous) != (proven.count, proven.hash):
        raise ProofError(f"the access log ends at line {count}, but its proven head is at line {proven.count}")
    return checked
