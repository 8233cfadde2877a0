"""The `contract` commands refuse a purpose, role or kind that cannot occur."""

import json
import re
from pathlib import Path
from textwrap import indent

import pytest

from p2pledger.cli.contracts.words import check_words, for_version_three
from p2pledger.contracts import comparisons
from p2pledger.contracts.parser import translate
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.health.protocol_versions import four, three
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.sdk.program_words import WORDS
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.client.town import NAMES, run, said, town_in
from tests.support.health.policy_world import EXAMPLES, Governed, deployment, requiring

HEAD = """
class Claim(NamedTuple):
    kind: str
    purpose: str
CLOSED = ("TREAT", "marketing")
last = Table[Id, str]()
limits = Table[tuple[Id, str], int]()
def has(words: tuple[str, ...], word: str) -> bool:
    return word in words
def purpose_of(asked: Access) -> str:
    return asked.purpose
"""


def program(hook="return", action="return"):
    return (
        f"{HEAD}@admits\ndef rule(access: Access) -> None:\n{indent(hook, '    ')}\n"
        f"@action\ndef act(call: Call, given: str) -> None:\n{indent(action, '    ')}\n"
    )


def check(source):
    check_words(translate(source), source, "p.py")


@pytest.mark.parametrize(
    ("hook", "action", "wrong", "advice"),
    [
        ('x = access.purpose != "research"', "return", "research", '"HRESCH"?'),
        ('x = "hresch" == access.purpose', "return", "hresch", '"HRESCH"?'),
        ('x = access.purpose not in ("HMARKT", "TREAT ")', "return", "TREAT ", '"TREAT"?'),
        ("x = access.purpose in CLOSED", "return", "marketing", "HMARKT"),
        ('x = "doctor" in access.roles', "return", "doctor", '"physician"?'),
        ('x = "Nurse" in access.cosigner_roles', "return", "Nurse", '"nurse"?'),
        ('x = "hospital" in access.roles', "return", "hospital", "the roles are: physician, nurse"),
        ('x = access.roles == ("nurs",)', "return", "nurs", '"nurse"?'),
        ('for role in access.roles + access.cosigner_roles:\n  x = role == "clerc"', "return", "clerc", '"clerk"?'),
        ('x = has(access.roles, "phisician")', "return", "phisician", '"physician"?'),
        ('p = purpose_of(access)\nx = p == "treatment"', "return", "treatment", '"TREAT"?'),
        ('x = Claim("a", purpose=access.purpose).purpose == "HRESH"', "return", "HRESH", '"HRESCH"?'),
        ("x = limits[access.reader, access.purpose]", 'limits[call.caller, "HRESH"] = 1', "HRESH", '"HRESCH"?'),
        ("last[access.reader] = access.purpose", 'x = last[call.caller] == "HRESH"', "HRESH", '"HRESCH"?'),
        ("return", 'x = call.kind == "hospitl" or call.kind == "agency"', "hospitl", '"hospital"?'),
        ("return", 'x = "claim" in call.roles', "claim", '"claims"?'),
    ],
)
def test_a_word_that_cannot_occur_is_refused_with_its_line_and_the_right_word(hook, action, wrong, advice):
    source = program(hook, action)
    line = next(number for number, text in enumerate(source.splitlines(), 1) if f'"{wrong}"' in text)
    with pytest.raises(InvalidInput, match=rf'^p.py:{line}:\d+: "{wrong}" is not a .*{re.escape(advice)}'):
        check(source)


@pytest.mark.parametrize(
    ("hook", "action"),
    [
        ('x = Claim("dental", "bill").kind == "dental" and Claim("a", "b").purpose != "c"', "return"),
        ('x = has(access.roles, "nurse") and has(("open", "shut"), "open")', "return"),
        ('x = last.get(access.reader, "none") != access.purpose\nlast[access.reader] = access.purpose', "return"),
        ('p = access.purpose if access.is_sensitive else "any"\nx = p == "any"', "return"),
        ('x = access._replace(purpose="mine").purpose == "mine"', "return"),
        ("return", 'x = given in call.roles or given == "nobody"'),
    ],
)
def test_a_programs_own_words_are_left_alone(hook, action):
    check(program(hook, action))


def test_the_examples_pass_and_the_reference_lists_every_word():
    for file in (*EXAMPLES.glob("*.py"), EXAMPLES.parent / "contracts" / "authorisations.py"):
        check(file.read_text())
    reference = (EXAMPLES.parents[1] / "docs/reference/contract-language.md").read_text()
    section = reference.partition("## Purposes, roles and kinds")[2].partition("\n#")[0]
    assert set(re.findall(r"`(\w+)`", "".join(re.findall(r"(?m)^\|.*", section)))) == set().union(*WORDS.values())


def test_a_test_must_not_miss_a_purpose_that_the_program_names_elsewhere(capsys):
    with pytest.raises(InvalidInput, match=r'misses BIORCH.*all of \("HRESCH", "BIORCH"\)'):
        check(program('x = access.purpose == "HRESCH"\ny = access.purpose == "BIORCH"'))
    check(program('x = access.purpose in ("HRESCH", "BIORCH")\ny = access.purpose == "BIORCH"'))
    check(program('x = access.purpose != "HRESCH" and not access.purpose in ("DSRCH",) and access.purpose != "BIORCH"'))
    check(program('x = access.purpose == "TREAT"\ny = access.purpose == "ETREAT"'))
    assert "TREAT also covers COC, POPHLTH" in capsys.readouterr().err


def test_a_rule_about_breaking_the_glass_gets_a_warning(capsys):
    check(requiring('access.purpose != "BTG"'))
    assert "never sees the purpose BTG" in capsys.readouterr().err


def test_a_program_that_is_too_intricate_is_refused_rather_than_passed(monkeypatch):
    monkeypatch.setattr(comparisons, "VISITS_MAX", 5)
    with pytest.raises(InvalidInput, match="too many ways"):
        check(program('x = has(access.roles, "nurse")'))


def test_the_chain_still_runs_a_program_with_a_wrong_word():
    world = Governed()
    world.policy("old", requiring('access.purpose != "research"'))
    assert (world.code(), world.said()) == (Code.OK, [("old", None)])


def propose_unchecked(town, source):
    """Propose a policy as the commands of release 0.3.0 do."""
    home = town.homes[0]
    account = OrganisationWallet.load(home.card.organisation, home.layout.office).account
    town.chain.run(town.chain.signed(account, ContractPropose("rule", deployment(source))))
    town.chain.tick()
    town.chain.tick()


@pytest.mark.slow
def test_check_propose_and_review_refuse(tmp_path: Path, monkeypatch):
    source, file = requiring('access.purpose != "research"'), tmp_path / "p.py"
    file.write_text(source)
    assert "p.py:4:" in said(run("contract", "check", file, expect=2))
    with town_in(tmp_path, monkeypatch, three.RULES) as town:
        hospital = town.as_organisation()
        assert "HRESCH" in said(run("contract", "propose", "rule", file, "--as=policy", *hospital, expect=2))
        propose_unchecked(town, source)
        review = run("contract", "review", 1, *hospital, expect=2)
    line = int(re.search(r"proposal 1:(\d+):", said(review))[1])
    assert "'research'" in review.stdout.splitlines()[line - 1] and "# hash" not in review.stdout
    assert "HRESCH" in said(review)


@pytest.mark.slow
@pytest.mark.parametrize("rules", [three.RULES, four.RULES], ids=["3", "4"])
def test_the_commands_expand_purposes_only_where_the_chain_does_not(tmp_path: Path, monkeypatch, rules):
    source, file, is_old = requiring('access.purpose != "HRESCH"'), tmp_path / "p.py", rules is three.RULES
    file.write_text(source)
    assert "BIORCH" in run("contract", "check", file).stderr
    with town_in(tmp_path, monkeypatch, rules) as town:
        hospital = town.as_organisation()
        propose_unchecked(town, source)
        assert ("would miss BIORCH" in said(run("contract", "review", 1, *hospital, expect=2 * is_old))) == is_old
        made = run("contract", "propose", "other", file, "--as=policy", *hospital, "--output", "json")
        assert "closes every chart" in made.stderr
        town.chain.tick()
        town.chain.tick()
        assert ("BIORCH" in run("contract", "review", 2, *hospital).stdout) == is_old
        for name in NAMES[1:]:
            run("contract", "agree", 2, json.loads(made.stdout)["hash"], *town.as_organisation(name))
        expected = for_version_three(translate(source)) if is_old else translate(source)
        assert catalogue.deployment_of("other", town.chain.state).program == catalogue.program_hash(expected)
