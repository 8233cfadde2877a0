"""The gateway's URLs are escaped as the standard library does it."""

from urllib.parse import quote, urlencode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pledger.gateway.urls import url_below

pytestmark = pytest.mark.slow

BASE = "https://fhir.example.org/r4"
texts = st.text("aZ0_.~-$/?&=+%|:, \né٣", max_size=3)


@given(st.lists(texts, max_size=2), st.lists(st.tuples(texts, texts), max_size=2))
def test_a_path_and_its_query_are_escaped_whatever_they_contain(path, parameters):
    address = "/".join((BASE, *(quote(part, safe="$") for part in path)))
    assert url_below(BASE, path, parameters) == (f"{address}?{urlencode(parameters)}" if parameters else address)
