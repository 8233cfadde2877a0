"""A node's mark vouches only for the run that wrote it, and never for less than the node has executed."""

from unittest.mock import patch

import pytest

from p2pledger.home import change_mark
from p2pledger.home.change_mark import last_change, note_change
from p2pledger.home.layout import Layout
from p2pledger.primitives.errors import StoreError


@pytest.fixture
def layout(tmp_path):
    layout = Layout(tmp_path)
    layout.change_mark.parent.mkdir()
    layout.ports.touch()
    return layout


def test_a_mark_of_format_1_is_read(layout):
    assert last_change(layout) is None
    layout.change_mark.write_text(f"2058 {layout.ports.stat().st_ctime_ns}\n")
    assert last_change(layout) == 2058
    layout.change_mark.write_text("2058")
    assert last_change(layout) is None


def test_the_mark_of_an_earlier_run_says_nothing_but_the_next_is_no_lower(layout):
    layout.change_mark.write_text("2058 1798969635000000000\n")
    assert last_change(layout) is None
    note_change(layout, 7)
    assert last_change(layout) == 2058


def test_a_mark_that_cannot_be_raised_is_removed(layout):
    note_change(layout, 7)
    with patch.object(change_mark, "replace_file", side_effect=StoreError("full")), pytest.raises(StoreError):
        note_change(layout, 8)
    assert last_change(layout) is None
