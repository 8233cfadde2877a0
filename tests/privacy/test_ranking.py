"""The order of the cases follows what they reach, and leaves none out."""

from tests.privacy import probes
from tests.privacy.campaign import LONG_RUN, first_cases
from tests.privacy.ranking import Reach, ranked

SOURCE = '''
def choose(a, b):
    """Kept."""
    try:
        return [x for x in (1 / a,) if x] if a >= 0 and b else b or "neither"
    except ZeroDivisionError:
        return None
'''


def test_probes_name_each_outcome_and_change_no_result():
    names = {}
    exec(probes.compiled(SOURCE, "x.py"), names)
    probes.SEEN.clear()
    assert (names["choose"](1, 0), names["choose"].__doc__) == ("neither", "Kept.")
    assert {"x.py|def|choose", "x.py|true|a >= 0", "x.py|false|b"} == probes.SEEN
    assert (names["choose"](1, 1), names["choose"](0, 1)) == ([1], None)
    assert {"x.py|true|x", "x.py|entered|except ZeroDivisionError:"} < probes.SEEN


def test_a_case_that_reaches_something_new_comes_before_a_repeat_and_a_dearer_one():
    cases = {
        "wide": Reach(1, {"": [1, 2, 3, 4]}),
        "repeat": Reach(1, {"": [1, 2, 3]}),
        "new": Reach(1, {"": [5, 6]}),
        "dear": Reach(9, {"": [7, 8, 9]}),
    }
    assert [*ranked(cases)] == ["wide", "new", "repeat", "dear"]
    assert next(ranked(cases, scenes=["dear"])) == "dear"


def test_the_first_cases_belong_to_the_long_run():
    assert first_cases() and all(seed < LONG_RUN[mode] for mode, seed in first_cases())
