"""A campaign resumes from its journal, and reuses no verdict about other code."""

from tests.defects.systematic.journal import Journal


def test_verdicts_hold_for_their_tree_and_killers_for_any(tmp_path):
    path = tmp_path / "new" / "journal"
    first = Journal(path, "old")
    first.add("killed", survives=False, killer="test_a")
    first.add("crashed", survives=False)
    first.add("alive", survives=True)
    assert Journal(path, "old").survives == {"killed": False, "crashed": False, "alive": True}
    changed = Journal(path, "new")
    assert (changed.survives, changed.killers) == ({}, {"killed": "test_a"})


def test_a_line_that_was_cut_short_is_dropped(tmp_path):
    path = tmp_path / "journal"
    Journal(path, "tree").add("whole", survives=True)
    path.write_text(path.read_text() + '{"tree": "tr')
    Journal(path, "tree").add("later", survives=True)
    assert Journal(path, "tree").survives == {"whole": True, "later": True}
