"""The exact writes with which a block queues, deletes and migrates accesses. They are part of the block's root."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters
from p2pledger.health import state_keys
from p2pledger.health.access import expiry, migration
from p2pledger.health.access.break_glass import EmergencyAccess
from p2pledger.health.access.contracts import Access, decode_access
from p2pledger.health.access.migration import MigrationCursor
from p2pledger.health.state_keys import LOG_MIGRATION, NEXT_EXPIRY
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.world import DAY_MS, FOREVER_MS, PID, World, account
from tests.support.ledger.ledger import GENESIS_MS, HOUR_MS, id16

NOW_MS = (GENESIS_MS // HOUR_MS + 1) * HOUR_MS
"""On the hour."""
WEEK_MS, MONTH_MS = 7 * DAY_MS, 30 * DAY_MS
A, B, C = (bytes([number]) * 16 for number in (1, 2, 3))


class Blocks:
    """Runs only the end of each block, on accesses that are put straight into the state."""

    def __init__(self, **parameters):
        world = World(Parameters(**parameters), rules=3)
        self.state, self._header, self._request = world.state, world.header(), world.request()

    def access(self, access_id, ends_ms=NOW_MS, height=10):
        request = replace(self._request, access_id=access_id, not_after_ms=ends_ms)
        access = Access(request, account("doctor"), height, int(Code.OK), "consent", None)
        return {state_keys.access(access_id): encode(access)}

    def close(self, written=(), time_ms=NOW_MS, height=10):
        written = dict(written)
        self.state.apply(written)
        writes = migration.closing_writes(replace(self._header, height=height, time_ms=time_ms), written, self.state)
        self.state.apply(writes)
        return writes

    def start_migration(self, rows):
        self.state.apply(rows)
        self.state.apply(migration.opening_writes(self.state))

    def count(self, prefix):
        return len(list(self.state.scan(prefix)))


def entry(due_ms, *ids):
    return {state_keys.access_expiry(due_ms, ids[0]): b"".join(ids)}


def earliest(due_ms):
    return {NEXT_EXPIRY: due_ms.to_bytes(8, "big")}


@pytest.fixture
def blocks():
    return Blocks()


# Expiry


def test_accesses_are_due_a_week_after_their_end_rounded_up_to_the_hour(blocks):
    written = blocks.access(C, NOW_MS + 1) | blocks.access(B, NOW_MS + HOUR_MS) | blocks.access(A)
    due_ms = NOW_MS + WEEK_MS
    assert blocks.close(written) == entry(due_ms, A) | entry(due_ms + HOUR_MS, B, C) | earliest(due_ms)


def test_the_time_of_the_first_entry_is_written_only_if_it_becomes_earlier(blocks):
    due_ms = NOW_MS + WEEK_MS
    blocks.close(blocks.access(A, NOW_MS + HOUR_MS))
    assert blocks.close(blocks.access(B, NOW_MS + HOUR_MS)) == entry(due_ms + HOUR_MS, B)
    blocks.close(blocks.access(C) | blocks.access(id16("later"), NOW_MS + DAY_MS))
    assert dict(blocks.state.scan(NEXT_EXPIRY)) == earliest(due_ms)


def test_only_an_access_of_more_than_thirty_days_is_rewritten(blocks):
    writes = blocks.close(blocks.access(A, NOW_MS + MONTH_MS) | blocks.access(B, NOW_MS + MONTH_MS + 1))
    assert state_keys.access(A) not in writes
    assert decode_access(writes[state_keys.access(B)]).request.not_after_ms == NOW_MS + MONTH_MS


def test_an_earlier_access_that_a_block_changes_or_deletes_is_not_queued_again(blocks):
    assert blocks.close(blocks.access(A, height=9) | {state_keys.access(B): None}) == {}


def test_an_access_is_deleted_in_the_very_millisecond_in_which_it_is_due(blocks):
    due_ms = NOW_MS + WEEK_MS
    blocks.close(blocks.access(A) | blocks.access(B, NOW_MS + HOUR_MS))
    assert blocks.close(time_ms=due_ms - 1) == {}
    deleted = dict.fromkeys([state_keys.access(A), *entry(due_ms, A)])
    assert blocks.close(time_ms=due_ms) == deleted | earliest(due_ms + HOUR_MS)


def test_an_unreviewed_emergency_access_is_queued_for_another_week(blocks):
    due_ms = NOW_MS + WEEK_MS
    unreviewed = EmergencyAccess(A, PID, id16("Tal"), (), NOW_MS)
    blocks.close(blocks.access(A) | {state_keys.broken_glass(A): encode(unreviewed)})
    again = entry(due_ms + WEEK_MS, A) | earliest(due_ms + WEEK_MS)
    assert blocks.close(time_ms=due_ms) == dict.fromkeys(entry(due_ms, A)) | again


@pytest.mark.parametrize(("per_entry", "decided", "deleted"), [(1, 0, 256), (1, 3, 262), (15, 0, 270)])
def test_a_block_deletes_256_accesses_and_two_per_decision_in_whole_entries(blocks, per_entry, decided, deleted):
    ids = [number.to_bytes(16, "big") for number in range(300)]
    for at in range(0, len(ids), per_entry):
        blocks.state.apply(entry(NOW_MS, *ids[at : at + per_entry]) | earliest(NOW_MS))
    writes = blocks.close(row for one in (A, B, C)[:decided] for row in blocks.access(one).items())
    assert [one for one in ids if state_keys.access(one) in writes] == ids[:deleted]


def test_accesses_of_an_earlier_version_are_queued_as_if_they_were_decided_now(blocks):
    (old,) = map(decode_access, blocks.access(A, FOREVER_MS).values())
    due_ms = NOW_MS + MONTH_MS + WEEK_MS
    shortened = blocks.access(A, NOW_MS + MONTH_MS)
    assert expiry.scheduled([old], NOW_MS, blocks.state) == shortened | entry(due_ms, A) | earliest(due_ms)


# Migration


def test_the_migration_starts_only_if_there_is_something_to_migrate(blocks):
    assert migration.opening_writes(blocks.state) == {}
    blocks.state.apply(blocks.access(A))
    assert migration.opening_writes(blocks.state) == {LOG_MIGRATION: encode(MigrationCursor(b"", None))}


def test_the_migration_queues_accesses_and_takes_lines_out_of_the_state(blocks):
    lines = {state_keys.log_line(PID, 1): b"access", state_keys.release_line(PID, 1): b"release"}
    blocks.start_migration(blocks.access(A, height=9) | lines)
    assert migration.is_running(blocks.state)
    queued = entry(NOW_MS + WEEK_MS, A) | earliest(NOW_MS + WEEK_MS)
    assert blocks.close() == queued | dict.fromkeys([*lines, LOG_MIGRATION])
    assert not migration.is_running(blocks.state)


@pytest.mark.parametrize(("checkpoint_interval", "moved"), [(10, 256), (200, 128), (100_000, 1)])
def test_a_block_moves_256_rows_and_fewer_if_checkpoints_are_rare(checkpoint_interval, moved):
    blocks = Blocks(checkpoint_interval=checkpoint_interval)
    blocks.start_migration({state_keys.log_line(PID, number): b"line" for number in range(1, 301)})
    blocks.close()
    assert blocks.count(state_keys.LOG_LINE) == 300 - moved


def test_an_access_that_is_decided_during_the_migration_is_queued_only_once():
    blocks = Blocks(checkpoint_interval=100_000)
    blocks.start_migration(blocks.access(A, height=9))
    blocks.close(blocks.access(B))
    blocks.close(time_ms=NOW_MS + DAY_MS, height=11)
    assert not migration.is_running(blocks.state)
    assert dict(blocks.state.scan(state_keys.ACCESS_EXPIRY)) == entry(NOW_MS + WEEK_MS, A) | entry(NOW_MS + WEEK_MS, B)


def test_a_migrated_access_does_not_delay_the_deletion_of_one_from_the_same_block(blocks):
    blocks.start_migration(blocks.access(A, FOREVER_MS, height=9))
    assert blocks.close(blocks.access(B))[NEXT_EXPIRY] == earliest(NOW_MS + WEEK_MS)[NEXT_EXPIRY]
