"""Move the accesses and log lines of an older chain into the form of protocol version 3, while the chain runs.

Each block visits the next few rows in key order. An access is queued for expiry. A line is deleted, upon which the
ledger moves it to the line store (`execution/logs.py`). The heads do not change, so every log can be proven throughout.
"""

from itertools import islice

from p2pledger.chain.block import Header
from p2pledger.execution import epoch_configs
from p2pledger.health import state_keys
from p2pledger.health.access import expiry
from p2pledger.health.access.contracts import decode_access
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import Height
from p2pledger.state.overlay import Overlay
from p2pledger.state.scans import scan_lazily
from p2pledger.state.view import StateView, Writes

ROWS_PER_BLOCK = 256
ROWS_PER_CHECKPOINT = 25_600
"""Moved rows stay in memory until the next checkpoint, so a chain with rare checkpoints moves fewer in each block."""
_PREFIXES = (state_keys.ACCESS, state_keys.LOG_LINE, state_keys.RELEASE_LINE)


class MigrationCursor(Record, frozen=True):
    """The state value that says how far the migration has come. It is deleted at the end."""

    next_key: bytes
    began: Height | None
    """The first block of the migration. Accesses from that height on were queued when they were decided."""


def opening_writes(state: StateView) -> Writes:
    """Return the write that starts the migration, if there is anything to migrate."""
    if next(scan_lazily(state, _PREFIXES), None) is None:
        return {}
    return {state_keys.LOG_MIGRATION: encode(MigrationCursor(b"", None))}


def is_running(state: StateView) -> bool:
    return state.get(state_keys.LOG_MIGRATION) is not None


def closing_writes(header: Header, written: Writes, state: StateView) -> Writes:
    """Return a block's writes for the expiry of accesses, followed by those of the migration if it is running."""
    expired = expiry.closing_writes(header, written, state)
    if not is_running(state):
        return expired
    after = Overlay(state)  # Both change the queue of accesses.
    after.apply(expired)
    return {**expired, **_step(header, after)}


def _step(header: Header, state: StateView) -> Writes:
    cursor = decode(MigrationCursor, state.get(state_keys.LOG_MIGRATION) or b"", limits.STATE_VALUE_BYTES_MAX)
    began = cursor.began or header.height
    interval = epoch_configs.present(header.height, state).parameters.checkpoint_interval
    rest = scan_lazily(state, _PREFIXES, cursor.next_key)
    rows = list(islice(rest, max(1, min(ROWS_PER_BLOCK, ROWS_PER_CHECKPOINT // interval))))
    accesses = (decode_access(data) for key, data in rows if key[:1] == state_keys.ACCESS)
    return {
        **expiry.scheduled((access for access in accesses if access.height < began), header.time_ms, state),
        **{key: None for key, _ in rows if key[:1] != state_keys.ACCESS},
        state_keys.LOG_MIGRATION: next((encode(MigrationCursor(key, began)) for key, _ in rest), None),
    }
