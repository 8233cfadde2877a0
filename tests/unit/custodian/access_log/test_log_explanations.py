"""A patient's log names only the kinds of records that a gateway reports to have shown."""

import pytest

from p2pledger.custodian.access_log.explanations import shown_classes


@pytest.mark.parametrize(
    ("requested", "reported", "named"),
    [
        (["procedure"], [], ()),
        (["procedure"], ["allergy"], ("allergy",)),
        (["laboratory"], ["observation", "allergy"], ("laboratory",)),
        ([], ["document", "allergy"], ("allergy", "document")),
    ],
)
def test_a_kind_that_was_only_searched_for_is_not_named(requested, reported, named) -> None:
    assert shown_classes(requested, reported) == named
