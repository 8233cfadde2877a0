"""`p2pledger gateway init`: a folder is made, and not overwritten."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.cli.common.output import CommandContext
from p2pledger.gateway.config import load_config
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.gateway.setup_loader import load_gateway_setup
from p2pledger.home.home import Home, load_seed
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.errors import ConfigError
from p2pledger.primitives.ids import Height
from tests.support.client.town import Town, run, said, served, town_in
from tests.support.ledger.ledger import GENESIS_MS, id16
from tests.unit.cli.governance.test_later_members import joins_later

ADDRESSES = (
    "--base",
    "https://fhir.city.example/r4",
    "--upstream",
    "http://fhir/r4",
    "--issuer",
    "https://login.example",
)


def test_init_makes_a_folder_and_overwrites_none(town: Town, tmp_path: Path) -> None:
    """It says how the house's vault service gets to know the gateway."""
    made = run("gateway", "init", tmp_path / "new", *ADDRESSES, *town.as_organisation())
    assert "[vault.gateways]" in made.stderr
    assert (tmp_path / "new" / "staff.secret").stat().st_mode & 0o077 == 0
    again = run("gateway", "init", tmp_path / "new", *ADDRESSES, *town.as_organisation(), expect=2)
    assert "already exists" in said(again)


@pytest.mark.parametrize(
    "before",
    [
        "",
        "# ours\r\n[vault]\r\ncopies = 1\r\n[vault.gateways]\r\nold = 'ab'\r\n",
        "vault = { gateways = { old = 'ab' } }\n",
    ],
)
def test_init_authorises_the_gateway_and_keeps_the_other_settings(town: Town, tmp_path: Path, before: str) -> None:
    config = shutil.copytree(town.as_organisation()[1], tmp_path / "home") / "config.toml"
    config.write_bytes(before.encode())
    options = ["--authorise", "--set", "tokens.subject_claim=oid", "--set", "limits.records=70"]
    run("gateway", "init", tmp_path / "new", *ADDRESSES, *options, "--home", config.parent)
    home = Home.load(config.parent, {})
    key = StaffKeys(load_seed(tmp_path / "new" / "staff.secret"), home.card.organisation).of("", GATEWAY).account
    assert set(home.config.vault.gateways.values()) == {key.hex(), *(["ab"] if before else [])}
    assert ("# ours" in config.read_text()) == ("# ours" in before)
    settings = load_config(tmp_path / "new")
    assert (settings.tokens.subject_claim, settings.limits.records) == ("oid", 70)


@pytest.mark.parametrize("setting", ["tokens.subjekt=oid", "base.x=1", "limits.records=many", "listen=0.0.0.0:1"])
def test_init_writes_nothing_if_a_setting_is_wrong(town: Town, tmp_path: Path, setting: str) -> None:
    run("gateway", "init", tmp_path / "new", *ADDRESSES, "--set", setting, *town.as_organisation(), expect=78)
    assert not (tmp_path / "new").exists()


def test_set_overrides_the_file_and_is_checked_like_it(town: Town, tmp_path: Path) -> None:
    run("gateway", "init", tmp_path / "new", *ADDRESSES, *town.as_organisation())
    overrides = {"listen": "0.0.0.0:8443", "certificate": "tls.crt", "limits.records": "70"}
    settings = load_config(tmp_path / "new", overrides)
    assert (settings.listen, settings.limits.records) == ("0.0.0.0:8443", 70)
    refused = run("gateway", "check", tmp_path / "new", "--set", "ops_listen=0.0.0.0:7425", expect=78)
    assert "no authentication" in said(refused)


def test_init_refuses_a_provider_whose_keys_anybody_could_change(town: Town, tmp_path: Path) -> None:
    """Keys that come without HTTPS prove nothing."""
    addresses = [*ADDRESSES[:-1], "http://login.example"]
    refused = run("gateway", "init", tmp_path / "new", *addresses, *town.as_organisation(), expect=78)
    assert "tokens.issuer" in said(refused)


def test_a_member_that_joined_later_has_a_gateway(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No genesis names it: the nodes say whose seat it is, and the directory has its keys."""
    members = [("Hill Clinic", "hospital"), *((f"Other {number}", "hospital") for number in range(3))]
    made = create_consortium(tmp_path / "hill", members, name="Hill", created_ms=GENESIS_MS, base_port=0, parameters={})
    clinic = Home.load(made[0].home, {})
    with town_in(tmp_path, monkeypatch) as town, served(town.chain, clinic) as port:
        account, chain = joins_later(town), town.chain
        first, *others = chain.charter().validators.members
        seats = (replace(first, organisation=id16("Hill"), node=clinic.node), *others)
        charter = NextEpochConfig(1, chain._following, Height(chain.height + 2), seats, town.founding.parameters)
        node, base = f"127.0.0.1:{port}={clinic.node.hex()}", "http://127.0.0.1:1/r4"
        create(tmp_path / "new", Addresses(base, base, base, node, node), town.genesis.read_bytes(), id16("Hill"))
        with pytest.raises(ConfigError, match=r"not (name )?a member's node"):
            load_gateway_setup(CommandContext(None, "text"), tmp_path / "new")
        chain._pass_on(charter)
        chain.tick()
        chain.tick()
        house = load_gateway_setup(CommandContext(None, "text"), tmp_path / "new")
        assert (house.card.organisation, house.card.name) == (id16("Hill"), "Hill Clinic")
        assert house.card.account == account.public


def test_init_needs_an_upstream_server_only_in_overlay_mode(town: Town, tmp_path: Path) -> None:
    urls = ["--base", "https://fhir.example.org", "--issuer", "https://login.example.org", *town.as_organisation()]
    assert "--upstream" in said(run("gateway", "init", tmp_path / "new", *urls, expect=78))
    run("gateway", "init", tmp_path / "new", *urls, "--set", "mode=vault", "--set", "vault.people=urn:city")
    assert load_config(tmp_path / "new").overlay is None
