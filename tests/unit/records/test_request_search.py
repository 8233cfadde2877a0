"""The search for the requests that cover the allowed records of a chart."""

from hypothesis import given
from hypothesis import strategies as st

from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.request_search import RecordGroup, RequestSearch, variants

KINDS = st.tuples(st.integers(0, 3), st.integers(0, 2))
"""A record's compartment and month."""


def entry(place: int, compartment: int, month: int) -> IndexEntry:
    return IndexEntry(RecordRef(bytes(16), place), "note", bytes(16), (bytes([compartment]) * 16,), (), (), None, month)


@given(st.lists(KINDS, max_size=12), st.sets(st.integers(0, 3)), st.sets(KINDS), st.integers(1, 4))
def test_the_allowed_places_are_those_of_the_joined_groups(kinds, always, if_declared, compartments_max) -> None:
    """Some records need a request that declares their month, and some unions of allowed records are denied."""

    def is_allowed(group: RecordGroup) -> bool:
        some = [kinds[place] for place in group.places]
        is_each_allowed = all(one[0] in always or (group.variant.declared and one in if_declared) for one in some)
        return is_each_allowed and len({compartment for compartment, _ in some}) <= compartments_max

    index = ChartIndex(bytes(16), bytes(16), tuple(entry(place, *kind) for place, kind in enumerate(kinds)))
    search = RequestSearch(index, "TREAT", variants([]))
    expected = [place for place, kind in enumerate(kinds) if kind[0] in always or kind in if_declared]
    assert sorted(search.allowed_places(is_allowed)) == expected
    assert sorted(place for group in search.run(is_allowed) for place in group.places) == expected
