"""Which changes to a deployment are possible, and the limits on them (docs/reference/contract-language.md)."""

from string import ascii_lowercase

import pytest

from p2pledger.contracts.parser import translate
from p2pledger.health.deployed import catalogue, changes, keys
from p2pledger.health.deployed.changes import Checked, Deploy, Retire
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, Refused, Rejected
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING

ACTION = "@action\ndef act(call: Call) -> None: return\n"
HOOK = "@holds\ndef rule(access: Access) -> None: return\n"
LANGUAGES = [f"e{letter}" for letter in ascii_lowercase]


def deploy(use, source, **terms):
    return Deploy(use, translate(source), 0, **terms)


def template(text, settings="", languages=("en",)):
    """Return a template with one setting for each letter of `settings`."""
    source = HOOK.replace("Access", "Access" + "".join(f", {name}: int" for name in settings))
    return deploy("template", source, sentences=tuple((language, text) for language in languages))


def state_after(*adopted):
    state = Overlay(NOTHING)
    for name, change in adopted:
        state.apply(changes.apply(name, change, (), state).writes)
    return state


@pytest.mark.parametrize("name", ["", "Cases", "1st", "a b", "a\n", "a" * 33])
def test_a_malformed_name_is_refused(name):
    catalogue.check_name("a-1" + "a" * 29)
    with pytest.raises(InvalidInput, match="is not a name"):
        catalogue.check_name(name)


@pytest.mark.parametrize(
    ("change", "settings"),
    [
        (template("{a}, {b}, {c} or {d}?", "abcd"), ("a", "b", "c", "d")),
        (template("?"), ()),
        (template("é" * 300), ()),
        (template("Yes.", languages=LANGUAGES[:16]), ()),
    ],
)
def test_a_template_may_reach_its_limits(change, settings):
    assert changes.check_change("a", change, NOTHING).settings == settings


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        (deploy("contract", ACTION + HOOK), "only policies and templates have hooks"),
        (deploy("contract", "def helper() -> None: return"), "a contract needs an @action"),
        (deploy("policy", HOOK, sentences=(("en", "Yes."),)), "only a template has sentences"),
        (template("{a}{b}{c}{d}{e}", "abcde"), "at most 4 settings"),
        (template("Yes.", languages=LANGUAGES[:17]), "for at most 16"),
        (template("  "), "a line of 1 to 600 bytes"),
        (template("é" * 300 + "."), "a line of 1 to 600 bytes"),
        (template("{a}", "ab"), r"exactly these placeholders: \{a\}, \{b\}$"),
        (template("{a}"), "exactly these placeholders: none$"),
    ],
)
def test_a_program_that_does_not_suit_its_use_is_refused_with_the_reason(change, complaint):
    with pytest.raises(Rejected, match=f"E_FORMAT.*{complaint}"):
        changes.check_change("a", change, NOTHING)


def test_an_upgrade_cannot_change_the_use():
    with pytest.raises(Rejected, match=r"E_STATE.*a contract cannot become a policy"):
        changes.check_change("a", deploy("policy", HOOK), state_after(("a", deploy("contract", ACTION))))


def test_an_upgrade_that_drops_tables_is_refused_and_each_obstacle_is_named_once():
    state = state_after(("a", deploy("contract", "first = Table[int, int]()\nsecond = Table[int, int]()\n" + ACTION)))
    with pytest.raises(Rejected, match=r"(?s)E_STATE.*must keep the table first") as refusal:
        changes.check_change("a", deploy("contract", ACTION), state)
    obstacles = str(refusal.value).splitlines()
    assert len(obstacles) == len(set(obstacles))


def test_the_catalogue_lists_deployments_by_use_and_keeps_retired_names():
    deployed = {"c": deploy("contract", ACTION), "p": deploy("policy", HOOK), "t": template("Yes.")}
    state = state_after(*deployed.items(), ("gone", deployed["p"]), ("gone", Retire()))
    lists = [catalogue.decode_names(state.get(key)) for key in (keys.NAMES, keys.LIVE, keys.POLICIES, keys.TEMPLATES)]
    assert lists == [("c", "gone", "p", "t"), ("c", "p", "t"), ("p",), ("t",)]


@pytest.mark.parametrize(("listing", "most"), [(keys.LIVE, 128), (keys.NAMES, 1_024)], ids=["live", "all"])
def test_a_full_catalogue_takes_upgrades_but_no_new_name(listing, most):
    contract, names = deploy("contract", ACTION), sorted(f"c{number}" for number in range(most))
    state = state_after(("c0", contract))
    state.apply({listing: encode(names[:-1])})
    changes.require_room("new", contract, Checked(), state)
    state.apply({listing: encode(names)})
    changes.require_room("c0", contract, Checked(), state)
    with pytest.raises(Refused, match="E_QUOTA"):
        changes.require_room("new", contract, Checked(), state)


def test_policies_may_take_exactly_3000_steps():
    changes.require_room("a", deploy("policy", HOOK), Checked(hook_steps=3_000), NOTHING)
    with pytest.raises(Refused, match="E_QUOTA"):
        changes.require_room("a", deploy("policy", HOOK), Checked(hook_steps=3_001), NOTHING)
