"""A policy about a purpose covers the purposes below it, as a consent does."""

from typing import get_args

import pytest
from msgspec.structs import replace

from p2pledger.contracts.parser import translate
from p2pledger.contracts.printer import to_source
from p2pledger.contracts.tree import decode_tree, encode_tree
from p2pledger.health.consent.purposes import Purpose, covers
from p2pledger.health.deployed import calls, keys
from p2pledger.health.policies.expansion import as_written, expanded, implied_purposes
from p2pledger.health.policies.named_purposes import as_named
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN_KEY
from tests.support.health.policy_world import CHARTS, Governed, deployment, requiring
from tests.unit.health.consent.test_restrictions import upgraded

ASKED = ("TREAT", "COC", "ETREAT", "ERTREAT", "HRESCH", "BIORCH", "CLINTRCHPC")
RESEARCH = {"HRESCH", "BIORCH", "CLINTRCHPC"}
ONLY_TREATMENT, NO_RESEARCH = requiring('access.purpose == "TREAT"'), requiring('access.purpose != "HRESCH"')
BY_TABLE = '''
closed = Table[str, bool]()
@admits
def close(asked: Access) -> None:
    """A docstring."""
    closed["HRESCH"] = True
@holds
def rule(access: Access) -> None:
    require(access.purpose not in closed, "no")
'''
RULES = [
    (NO_RESEARCH, set(ASKED) - RESEARCH),
    (ONLY_TREATMENT, {"TREAT", "COC"}),
    (requiring('access.purpose in ("ETREAT", "CLINTRCH")'), {"ETREAT", "ERTREAT", "CLINTRCHPC"}),
    (requiring('access.purpose != "HRESCH" or access.purpose == "BIORCH"'), set(ASKED) - {"HRESCH", "CLINTRCHPC"}),
    (BY_TABLE, set(ASKED) - RESEARCH),
]
PURPOSES = ("TREAT", "ETREAT", "HRESCH")


def consenting():
    world = Governed()
    assert world.submit(ANN_KEY, world.terms("all", purposes=PURPOSES)) == Code.OK
    return world


def allowed(world):
    codes = {purpose: world.code(purpose=purpose) for purpose in ASKED}
    assert set(codes.values()) <= {Code.OK, Code.E_POLICY}
    return {purpose for purpose, code in codes.items() if code == Code.OK}


def test_a_named_purpose_stands_for_exactly_those_that_a_consent_to_it_covers():
    for named in get_args(Purpose):
        for asked in get_args(Purpose):
            assert as_named(asked, {named, "PurposeOfUse"}) == (named if covers(named, asked) else asked)


@pytest.mark.parametrize(("source", "expected"), RULES, ids=range(len(RULES)))
def test_a_rule_covers_the_same_purposes_as_a_consent(source, expected):
    world = upgraded(consenting())
    world.policy("rule", source)
    assert allowed(world) == expected
    assert world.lines()[-1].purpose == ASKED[-1]


@pytest.mark.parametrize(("source", "expected"), RULES, ids=range(len(RULES)))
def test_an_expanded_rule_means_the_same_before_and_after_the_upgrade(source, expected):
    world, written = consenting(), translate(source)
    program = encode_tree(expanded(decode_tree(written)))
    world.adopt("rule", replace(deployment(source), program=program))
    assert allowed(world) == expected == allowed(upgraded(world))
    assert translate(to_source(program)) == program == encode_tree(expanded(decode_tree(program)))
    assert encode_tree(as_written(decode_tree(program))) == written


def test_a_replacement_that_the_author_wrote_is_not_taken_for_an_expansion():
    source = to_source(encode_tree(expanded(decode_tree(translate(NO_RESEARCH)))))
    root = decode_tree(translate(source.replace("'BIORCH'", "'TREAT'")))
    assert as_written(root) is root


def test_the_upgrade_closes_the_gap_in_an_earlier_policy():
    world = consenting()
    world.policy("rule", NO_RESEARCH)
    assert allowed(world) == set(ASKED) - {"HRESCH"}
    earlier = world.read(purpose="BIORCH")
    assert allowed(upgraded(world)) == set(ASKED) - RESEARCH
    assert world.release(earlier) == Code.E_POLICY


def test_the_upgrade_widens_no_earlier_policy_or_template():
    world, chosen = consenting(), Governed("deny")
    world.policy("rule", ONLY_TREATMENT)
    chosen.template("rule", ONLY_TREATMENT)
    assert chosen.grant_if("all", "rule", purposes=PURPOSES) == Code.OK
    assert allowed(upgraded(world)) == allowed(upgraded(chosen)) == {"TREAT"}
    world.policy("rule", '"""The next version."""\n' + ONLY_TREATMENT)
    assert allowed(world) == {"TREAT", "COC"}


@pytest.mark.parametrize(("test", "purpose"), [('in ("TREAT", "ETREAT")', "COC"), ('!= "HRESCH"', "BIORCH")])
def test_an_earlier_policy_counts_an_access_once_if_either_purpose_counts(test, purpose):
    world = consenting()
    world.policy("charts", CHARTS.replace('in ("TREAT", "ETREAT")', test))
    assert upgraded(world).code(purpose=purpose) == Code.OK
    ((key, row),) = world.state.scan(keys.rows("charts"))
    assert calls.size_of("charts", world.state) == len(key) + len(row)


def test_the_implied_purposes_are_listed_in_order():
    below = sorted(one for one in get_args(Purpose) if one != "HRESCH" and covers("HRESCH", one))
    assert implied_purposes(decode_tree(translate(NO_RESEARCH))) == {"HRESCH": below}


def test_a_variable_that_is_called_like_a_purpose_names_none():
    source = "@holds\ndef rule(access: Access) -> None:\n    HRESCH = access.records\n"
    assert implied_purposes(decode_tree(translate(source))) == {}


def test_an_expanded_hook_still_begins_with_its_docstring():
    hook = next(one for one in expanded(decode_tree(translate(BY_TABLE))).children if one.kind == "admits")
    assert [one.kind for one in hook.children[-1].children[:2]] == ["doc", "if"]


def test_the_upgrade_marks_earlier_policies_but_no_contracts():
    world = Governed()
    world.policy("rule", NO_RESEARCH)
    world.deploy("contract", '@action\ndef act(call: Call) -> None:\n    require(True, "no")\n')
    assert list(upgraded(world).state.scan(keys.LITERAL)) == [(keys.literal("rule"), world.deployment("rule").program)]
