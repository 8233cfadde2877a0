"""A genesis that names an application, and the code that a node loads for it."""

import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import (
    ApplicationGenesis,
    Parameters,
    VerifiedGenesis,
    combine,
    parse_genesis,
    sign_genesis,
)
from p2pledger.home.home import Home
from p2pledger.node.application import load_application, name_of, rules_of
from p2pledger.node.chain_recovery.closing_statement import close
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.sim.consortium import found
from p2pledger.sim.workload import load_workload

COUNTERS = "examples.application.counters:Counters"
RECORDED = Path(__file__).with_name("application_genesis.hex")


def home_of(folder: Path, application: str, setting: str | None = None) -> Home:
    (member,) = create_consortium(
        folder / "net", default_members(1), name="Test", created_ms=1, application=application
    )
    return Home.load(member.home, {}, None if setting is None else {"node.application": setting})


def named(application: str, rules: int = 2) -> bytes:
    consortium = found(1, Parameters())
    plain = consortium.founding.genesis
    genesis = ApplicationGenesis(rules, plain.name, plain.created_ms, plain.parameters, plain.cards, application)
    return encode(combine(genesis, {key.public: sign_genesis(genesis, key) for key in consortium.accounts}))


def test_a_recorded_genesis_keeps_its_bytes_and_its_chain_id() -> None:
    data, chain = RECORDED.read_text().split()
    founding = VerifiedGenesis(parse_genesis(bytes.fromhex(data)))
    assert (founding.application, founding.chain.hex()) == ("counters 1", chain)
    assert named("counters 1").hex() == data


def test_a_recorded_genesis_of_a_recovered_chain_still_names_its_application() -> None:
    data, chain = RECORDED.with_name("recovered_application_genesis.hex").read_text().split()
    founding = VerifiedGenesis(parse_genesis(bytes.fromhex(data)))
    assert (founding.application, founding.chain.hex()) == ("counters 1", chain)


def test_the_founders_signatures_cover_the_application() -> None:
    signed = parse_genesis(named("counters 1"))
    with pytest.raises(InvalidInput, match="not signed by"):
        parse_genesis(encode(replace(signed, genesis=replace(signed.genesis, application="counters 2"))))
    with pytest.raises(InvalidInput, match="needs protocol version 2"):
        named("counters 1", rules=1)


def test_a_node_runs_the_application_in_its_settings(tmp_path: Path) -> None:
    home = home_of(tmp_path, COUNTERS)
    assert {name_of(one) for one in rules_of(home).values()} == {home.founding.application} == {"counters 1"}
    with pytest.raises(ConfigError, match="Nothing was closed"):
        close(home_of(tmp_path / "other", "p2pledger.sim.application:RegisterApplication"))


@pytest.mark.parametrize(
    ("application", "setting", "words"),
    [
        (COUNTERS, "", "this chain runs the application 'counters 1'. Install its code"),
        (COUNTERS, "p2pledger.sim.application:RegisterApplication", "is 'RegisterApplication'"),
        (COUNTERS, "missing.py:Counters", "FileNotFoundError"),
        ("", COUNTERS, "names no application"),
    ],
)
def test_a_node_refuses_any_other_application(tmp_path: Path, application: str, setting: str, words: str) -> None:
    with pytest.raises(ConfigError, match=words):
        rules_of(home_of(tmp_path, application, setting))


def test_a_name_in_a_genesis_is_never_imported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "named_by_genesis.py").write_text("APP = 1")
    monkeypatch.syspath_prepend(tmp_path)
    home = home_of(tmp_path, "")
    founding = VerifiedGenesis(parse_genesis(named("named_by_genesis:APP")))
    with pytest.raises(ConfigError, match="Install its code"):
        rules_of(Home(home.layout, home.keys, founding, home.card, home.config))
    assert "named_by_genesis" not in sys.modules


@pytest.mark.parametrize(
    ("reference", "words"),
    [
        ("counters", "must have the form"),
        ("no_such_module:APP", "add its folder to PYTHONPATH"),
        ("examples.application.counters:Missing", "has no attribute 'Missing'"),
        ("examples.application.counters:TOKENS", "not an Application"),
    ],
)
def test_a_bad_reference_is_explained(reference: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        load_application(reference)


def test_two_files_of_one_name_stay_apart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
        source = f"from p2pledger.execution.plain import PlainApplication\nAPP = PlainApplication({name!r}, {{}})\n"
        (tmp_path / name / "twin_application.py").write_text(source)
        assert load_application(f"{name}/twin_application.py:APP", tmp_path).name == name
    with pytest.raises(InvalidInput, match=r"not a p2pledger\.sim\.Workload"):
        load_workload("one/twin_application.py:APP", tmp_path)
    del sys.modules["twin_application"]
