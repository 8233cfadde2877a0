"""Protocol version 3 has more parameters, such as the notice period, without changing a released encoding."""

import pytest
from msgspec.structs import astuple

from p2pledger.chain.genesis import ExtendedParameters, Parameters, parse_genesis
from p2pledger.execution.governance import ProposeParameters
from p2pledger.execution.proposals import ExtendedParametersChange, ParametersChange
from p2pledger.node.genesis.ceremony import parse_parameters
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, InvalidInput
from tests.support.ledger.ledger import founding_of, key
from tests.support.ledger.members import Members, admission

QUICK = ExtendedParameters(notice_ms=60_000)


def adopt(members: Members) -> None:
    members.now_ms += members.present.parameters.extended.notice_ms
    assert members.ready("Berg") == Code.OK
    members.enter()


def test_a_genesis_keeps_the_notice_period_and_only_version_3_may_set_it() -> None:
    assert parse_genesis(encode(founding_of(["Berg"], QUICK, 3).signed)).genesis.parameters == QUICK
    assert type(parse_parameters({"window": "2"})) is Parameters
    with pytest.raises(InvalidInput, match=r"notice_ms.*version 3"):
        founding_of(["Berg"], QUICK, 2)


@pytest.mark.parametrize("wrong", [7, [], [*astuple(Parameters()), -1], [*astuple(QUICK), 0], [True] * 18])
def test_malformed_parameters_are_refused(wrong: object) -> None:
    data = encode(founding_of(["Berg"], QUICK, 3).signed)
    with pytest.raises(InvalidInput, match="SignedGenesis"):
        parse_genesis(data.replace(encode(QUICK), encode(wrong)))


def test_an_admission_waits_for_the_notice_period_of_the_genesis() -> None:
    members = Members("Berg", parameters=QUICK, rules=3)
    assert members.propose("Berg", admission("Tal")) == Code.OK
    assert members.ready("Berg") == Code.E_NOT_YET
    members.now_ms += QUICK.notice_ms
    assert members.ready("Berg") == Code.OK


def test_a_shorter_notice_period_needs_the_old_notice_and_survives_other_changes() -> None:
    members = Members("Berg", rules=3)
    assert members.submit(key("Berg"), ProposeParameters(ExtendedParameters())) == Code.E_DUP
    assert members.submit(key("Berg"), ProposeParameters(QUICK)) == Code.OK
    members.now_ms += QUICK.notice_ms
    assert members.ready("Berg") == Code.E_NOT_YET
    adopt(members)
    assert members.propose("Berg", ParametersChange(Parameters(timeout_ms=777))) == Code.OK
    adopt(members)
    assert members.present.parameters == ExtendedParameters(timeout_ms=777, notice_ms=QUICK.notice_ms)


def test_version_2_refuses_the_new_parameters_in_every_form() -> None:
    members = Members("Berg")
    assert members.submit(key("Berg"), ProposeParameters(QUICK)) == Code.E_UNKNOWN_KIND
    assert members.propose("Berg", ParametersChange(QUICK)) == Code.E_FORMAT
    assert members.propose("Berg", ExtendedParametersChange(QUICK)) == Code.E_FORMAT
