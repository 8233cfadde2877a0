"""What a view remembers is what it would read and work out anew, whatever was written, taken back or flushed."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from p2pledger.engine.ports import StateFlush
from p2pledger.node.storage.memory import MemoryStateStore
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height
from p2pledger.state import memory
from p2pledger.state.memory import remembered, remembered_if_frequent, scan_matching
from p2pledger.state.overlay import BlockDraft, Overlay
from p2pledger.state.view import NOTHING, StateView

KEYS = st.sampled_from([bytes([first, second]) for first in b"ab" for second in b"12"] + [b"a", b"b"])
CHANGES = st.dictionaries(KEYS, st.none() | st.sampled_from([b"a1", b"a2", b"b1", b"b"]), max_size=4)


def pointed_at(key: bytes, state: StateView) -> tuple[bytes | None, ...]:
    """What a key says, and what stands at the key that it names."""
    first = state.get(key)
    return first, None if first is None else state.get(first)


def listed(prefix: bytes, state: StateView) -> tuple[tuple[bytes, bytes], ...]:
    """All below a prefix; what stands there may send the look elsewhere."""
    found = tuple(state.scan(prefix))
    return found + tuple(state.scan(found[0][1])) if found else found


def ends_in_one(value: bytes) -> bool:
    return value.endswith(b"1")


def filtered(prefix: bytes, state: StateView) -> tuple[tuple[bytes, bytes], ...]:
    return tuple(scan_matching(prefix, ends_in_one, state))


remembered_pointed_at, remembered_listed = remembered(pointed_at), remembered(listed)
remembered_filtered = remembered(filtered)


def test_what_is_known_is_not_asked_again() -> None:
    """Until something that was read is written; writing another key does not matter."""
    asked = []

    def length(key: bytes, state: StateView) -> int:
        asked.append(key)
        return len(state.get(key) or b"")

    of, state = remembered(length), Overlay(NOTHING)
    assert [of(b"a", state), of(b"a", state)] == [0, 0]
    state.apply({b"b": b"1"})
    assert (of(b"a", state), len(asked)) == (0, 1)
    state.apply({b"a": b"22"})
    assert (of(b"a", state), len(asked)) == (2, 2)


def test_a_filtered_scan_is_repeated_only_for_rows_that_match_or_did() -> None:
    state = Overlay(NOTHING)
    state.apply({b"a1": b"x1", b"a2": b"x2"})
    first = remembered_filtered(b"a", state)
    state.apply({b"a2": None, b"a3": b"x3", b"b1": b"x1"})
    assert remembered_filtered(b"a", state) is first and first == ((b"a1", b"x1"),)
    state.apply({b"a3": b"y1"})
    assert remembered_filtered(b"a", state) == ((b"a1", b"x1"), (b"a3", b"y1"))
    state.apply({b"a1": b"x2"})
    assert remembered_filtered(b"a", state) == ((b"a3", b"y1"),)


def test_a_filter_that_cannot_read_a_row_fails_the_next_scan_and_not_the_write() -> None:
    """A node that has not cached the scan would accept the write."""
    is_zero = remembered(lambda prefix, state: scan_matching(prefix, lambda value: not decode(int, value, 9), state))
    state = Overlay(NOTHING)
    assert is_zero(b"a", state) == []
    state.apply({b"a1": b"no number"})
    with pytest.raises(InvalidInput):
        is_zero(b"a", state)


def test_large_results_are_bounded_by_their_size(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that is derived again and again counts once."""
    monkeypatch.setattr(memory, "LARGE_BYTES_MAX", 10_000)
    state = Overlay(NOTHING)
    remembered_pointed_at(b"small", state)
    for number in range(20):
        state.apply({b"again": bytes([number]) * 2_000})
        remembered_pointed_at(b"again", state)
    assert len(state.memory.derived) == 2
    for number in range(20):
        state.apply({b"%d" % number: bytes(2_000)})
        remembered_listed(b"%d" % number, state)
        assert len(state.memory.derived) <= 7


def test_a_value_that_is_derived_again_and_again_does_not_pile_up_dependencies(monkeypatch) -> None:
    """Such as the rule of a patient with many restrictions, and a consent whose uses are counted."""
    monkeypatch.setattr(memory, "DEPENDENCIES_MAX", 500)
    state = Overlay(NOTHING)
    state.apply({b"a%d" % number: b"1" for number in range(100)})
    for number in range(20):
        state.apply({b"a0": b"%d1" % number})
        assert remembered_filtered(b"a", state)[0] == (b"a0", b"%d1" % number)
        assert sum(map(len, state.memory._depending.values())) <= 500


def test_a_view_without_a_memory_is_always_asked() -> None:
    """As snapshots are."""
    assert remembered_pointed_at(b"a", NOTHING) == (None, None)


def test_memory_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Beyond the bound everything is forgotten, and read again."""
    monkeypatch.setattr(memory, "REMEMBERED_MAX", 10)
    monkeypatch.setattr(memory, "DERIVED_MAX", 10)
    state = Overlay(NOTHING)
    state.apply({b"a": b"a"})
    for number in range(25):
        state.get(b"%d" % number)
        remembered_pointed_at(b"%d" % number, state)
    assert len(state.memory.values) <= memory.REMEMBERED_MAX
    assert len(state.memory.derived) <= memory.DERIVED_MAX
    assert remembered_pointed_at(b"a", state) == (b"a", b"a")


def test_forgotten_results_leave_no_trail_without_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each is forgotten at once, as that of a stranger who registers; it has read another key, which stays as it is."""
    monkeypatch.setattr(memory, "DERIVED_MAX", 10)
    state = Overlay(NOTHING)
    for number in range(100):
        key = b"%d" % number
        state.apply({key: b"elsewhere " + key})
        remembered_pointed_at(key, state)
        state.apply({key: None})
    assert len(state.memory._depending) <= memory.DERIVED_MAX


class Memories(RuleBasedStateMachine):
    """An executor's life: blocks of changes, attempts within them, flushes; and a model, a plain dict."""

    @initialize(state=st.dictionaries(KEYS, st.sampled_from([b"a1", b"b2"]), max_size=6))
    def start(self, state: dict[bytes, bytes]) -> None:
        self.model: dict[bytes, bytes | None] = dict(state)
        self.store = MemoryStateStore()
        self.store.flush(StateFlush(Height(0), state, (), (), {}, ()))
        self.overlay = Overlay(self.store.snapshot())
        self.draft: BlockDraft | None = None
        self.before: dict[bytes, bytes | None] | None = None

    @precondition(lambda self: self.draft is None)
    @rule()
    def begin_a_block(self) -> None:
        self.draft = BlockDraft(self.overlay)

    @precondition(lambda self: self.draft is not None and self.before is None)
    @rule(is_kept=st.booleans())
    def end_the_block(self, is_kept: bool) -> None:
        assert self.draft is not None
        if is_kept:
            self.overlay.apply(self.draft.writes(), self.draft.memory)
        else:  # as when a node stops in the middle of it
            self.model = {key: self.overlay.get(key) for key in (b"a", b"b", b"a1", b"a2", b"b1", b"b2")}
        self.draft = None

    @precondition(lambda self: self.draft is not None and self.before is None)
    @rule()
    def attempt(self) -> None:
        assert self.draft is not None
        self.before = dict(self.model)
        self.draft.attempt()

    @precondition(lambda self: self.before is not None)
    @rule(is_good=st.booleans())
    def end_the_attempt(self, is_good: bool) -> None:
        assert self.draft is not None and self.before is not None
        if is_good:
            self.draft.keep()
        else:
            self.draft.revert()
            self.model = self.before
        self.before = None

    @rule(changes=CHANGES)
    def write(self, changes: dict[bytes, bytes | None]) -> None:
        (self.overlay if self.draft is None else self.draft).apply(changes)
        self.model.update(changes)

    @precondition(lambda self: self.draft is None and not self.overlay.is_flushing)
    @rule()
    def flush(self) -> None:
        writes = self.overlay.freeze()
        self.store.flush(StateFlush(Height(self.store.height() + 1), writes, (), (), {}, ()))

    @precondition(lambda self: self.draft is None and self.overlay.is_flushing)
    @rule()
    def flushed(self) -> None:
        self.overlay.thaw(self.store.snapshot())

    @precondition(lambda self: self.draft is None)
    @rule()
    def forget(self) -> None:
        self.overlay.memory.values.clear()

    @rule(key=KEYS)
    def look(self, key: bytes) -> None:
        plain = Overlay(NOTHING)
        plain.apply(self.model)
        view: StateView = self.overlay if self.draft is None else self.draft
        assert view.get(key) == plain.get(key)
        assert remembered_pointed_at(key, view) == pointed_at(key, plain)
        assert remembered_listed(key, view) == listed(key, plain)
        for prefix in (b"a", b"b", key):
            assert remembered_filtered(prefix, view) == filtered(prefix, plain)

    @invariant()
    def all_is_there(self) -> None:
        view: StateView = self.overlay if self.draft is None else self.draft
        assert dict(view.scan(b"")) == {key: value for key, value in self.model.items() if value is not None}


Memories.TestCase.settings = settings(max_examples=40, stateful_step_count=40, deadline=None)
TestMemories = Memories.TestCase


def test_only_frequent_arguments_are_remembered_and_a_write_shows_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "COUNTED_MAX", 8)
    state, read = Overlay(NOTHING), remembered_if_frequent(pointed_at)
    for number in range(100):
        assert read(b"rare%d" % number, state) == (None, None)
    assert not state.derived and len(state.memory.uses) <= 8
    for value in (b"%d" % number for number in range(2 * memory.FREQUENT_USES)):
        state.apply({b"a": value})
        assert read(b"a", state) == (value, None)
    assert list(state.derived) == [(pointed_at, b"a")]
