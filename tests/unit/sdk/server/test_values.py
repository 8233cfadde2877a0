"""No integer is rounded on its way through a client whose JSON numbers are doubles."""

import json
import re

import pytest

from p2pledger.contracts.values import INT
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sdk.server.values import Schemas, key_to_json, object_from_json, to_json


def read(value):
    return object_from_json({"n": value}, {"n": INT}, "the body")["n"]


@pytest.mark.parametrize("number", [0, -7, 2**53 + 1, 2**63 - 1, -(2**63)])
def test_an_integer_survives_a_parser_that_rounds(number):
    reply = json.loads(json.dumps(to_json({"list": ({"n": number, "flag": True},)})), parse_int=float)
    assert reply == {"list": [{"n": str(number), "flag": True}]}
    assert read(reply["list"][0]["n"]) == read(key_to_json((number, 1))["key1"]) == number


def test_a_number_that_may_have_been_rounded_is_refused():
    for sign in (1, -1):
        assert read(sign * (2**53 - 1)) == sign * (2**53 - 1)
        with pytest.raises(InvalidInput, match="must be a string"):
            read(sign * 2**53)


@pytest.mark.parametrize("wrong", [True, 1.0, 1e21, None, "", "1e3", " 1", "+1", str(2**63)])
def test_anything_else_is_refused(wrong):
    with pytest.raises(InvalidInput):
        read(wrong)


def test_the_documents_pattern_has_exactly_the_range_of_64_bits():
    schemas = Schemas()
    schemas.output(INT)
    steps = [0, *(sign * 10**power for sign in (1, -1) for power in range(20))]
    for number in (edge + step for edge in (0, 2**63, -(2**63)) for step in steps):
        assert bool(re.match(schemas.components["Int64"]["pattern"], str(number))) == (-(2**63) <= number < 2**63)
