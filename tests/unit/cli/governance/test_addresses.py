"""Members publish their addresses, and commands need only the genesis and one address."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.cli.common.connection import Connection, NodeAddressValue
from p2pledger.cli.common.output import CommandContext
from p2pledger.custodian.daemon import custodians, holders_of
from p2pledger.health.protocol_versions import three
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import init_member, install_genesis
from p2pledger.primitives.ids import Height
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.sdk.lookups import vault_address
from tests.support.client.town import NAMES, Town, run, said, served, town_in

pytestmark = pytest.mark.slow

CLINIC = "Corner Clinic"


@pytest.fixture
def town(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Town]:
    """A town on protocol version 3."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "nobody"))
    with town_in(tmp_path, monkeypatch, three.RULES) as made:
        yield made


def addresses(town: Town, node: str) -> dict[str, Any]:
    rows = json.loads(run("member", "addresses", "--genesis", town.genesis, "--node", node, "--output", "json").stdout)
    return {row["member"]: row for row in rows}


def new_home(town: Town, name: str) -> Home:
    init_member(town.folder / name, name, "hospital")
    install_genesis(town.folder / name, town.founding.signed, joins=True)
    return Home.load(town.folder / name, {})


def registered_clinic(town: Town) -> Home:
    """Admit an organisation without a validator, and publish its vault."""
    clinic, draft = new_home(town, CLINIC), town.file("draft")
    cosigners = ["--with", NAMES[1], "--with", NAMES[2]]
    run("member", "register", clinic.layout.card, *cosigners, "--to", draft, *town.as_organisation())
    for home in (town.home(NAMES[1]), town.home(NAMES[2]), clinic.layout.root):
        signed = town.file(f"signed by {home.name}")
        run("tx", "sign", draft, "--to", signed, "--home", home, *town.network)
        draft = signed
    run("tx", "submit", draft, *town.as_organisation())
    run("member", "publish", "--vault", "vault.corner.example:7423", "--home", clinic.layout.root, *town.network)
    return clinic


def test_a_stranger_reads_what_a_member_has_published(town: Town) -> None:
    """--host leaves out the ports that other machines cannot reach, and says so."""
    town.homes[0].layout.config.write_text('[client]\nlisten = "0.0.0.0:7421"\n')
    options = ["--host", "ledger.city.example", "--gateway", "[2001:db8::7]:443", *town.as_organisation()]
    assert "vault is not published" in run("member", "publish", *options).stderr
    found = addresses(town, f"127.0.0.1:{town.port}")[NAMES[0]]
    published = [found[service] for service in ("p2p", "client", "vault", "gateway")]
    assert published == ["ledger.city.example:7420", "ledger.city.example:7421", "", "[2001:db8::7]:443"]
    assert "nothing to publish" in said(run("member", "publish", *town.as_organisation(), expect=2))
    run("member", "publish", "--withdraw", *town.as_organisation())
    assert addresses(town, f"127.0.0.1:{town.port}")[NAMES[0]]["client"] == ""


def test_publishing_on_an_older_chain_names_the_upgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with town_in(tmp_path, monkeypatch) as old:
        refused = run("member", "publish", "--client", "ledger.city.example:7421", *old.as_organisation(), expect=2)
    assert "needs protocol version 3" in said(refused)


def test_a_custodian_without_a_validator_is_known_by_name_everywhere(town: Town) -> None:
    clinic = registered_clinic(town)
    connection = Connection(CommandContext(None, "table"), town.genesis, (f"127.0.0.1:{town.port}",), None, None)
    assert vault_address(connection, CLINIC) == VaultAddress(CLINIC, "vault.corner.example", 7423, clinic.node)
    assert vault_address(connection, f"vault.local.example:1={CLINIC}").host == "vault.local.example"
    run("member", "addresses", *town.as_organisation())  # This fills the home's cache, as a running node does.
    city = Home.load(town.home(), {"P2PLEDGER_VAULT__REPLICAS": f"{CLINIC}=vault.corner.example:7423"})
    assert holders_of(city) == [VaultAddress(CLINIC, "vault.corner.example", 7423, clinic.node)]
    assert custodians(city)[clinic.node] == clinic.card.organisation
    with served(town.chain, clinic) as port:
        run("member", "list", "--home", town.home(NAMES[1]), "--node", f"127.0.0.1:{port}={CLINIC}")


def test_a_new_node_and_a_new_observer_start_with_the_address_book(town: Town) -> None:
    clinic, entry = registered_clinic(town), ["--node", f"127.0.0.1:{town.port}"]
    run("member", "publish", "--p2p", "ledger.city.example:7420", *town.as_organisation())
    init_member(town.folder / "hill", "Hill Hospital", "hospital")
    run("node", "join", town.genesis, *entry, "--home", town.folder / "hill")
    book = Home.load(town.folder / "hill", {}).address_book
    assert str(book.named(NAMES[0]).addresses.p2p) == "ledger.city.example:7420"
    source = ["--source", f"{CLINIC}=ledger.corner.example:7426", "--home", town.folder / "auditor"]
    run("node", "init-observer", town.genesis, "--name", "Auditor", *source, *entry)
    assert [*Home.load(town.folder / "auditor", {}).sources()] == [clinic.node]


def test_a_name_still_works_after_the_only_listed_node_was_replaced(town: Town) -> None:
    """The command knows only the key in the genesis, and another one answers. A key of no member is refused."""
    machine, chain = new_home(town, "new machine"), town.chain
    with served(chain, machine) as port:
        command = ["member", "list", "--home", town.home(NAMES[1]), "--node"]
        assert "belongs to no member" in run(*command, f"127.0.0.1:{port}", expect=3).stderr
        seats = chain.charter().validators.members
        seats = tuple(replace(seat, node=machine.node) if seat.node == town.homes[0].node else seat for seat in seats)
        chain._pass_on(NextEpochConfig(3, chain._following, Height(chain.height + 2), seats, town.founding.parameters))
        chain.tick()
        chain.tick()
        run(*command, f"127.0.0.1:{port}={NAMES[0]}")


def test_the_environment_lists_addresses_with_and_without_names() -> None:
    listed = NodeAddressValue().split_envvar_value("a:1 b:2=City Hospital, c:3,d:4=Ward 7")
    assert listed == ["a:1", "b:2=City Hospital", "c:3", "d:4=Ward 7"]


def test_doctor_fails_while_the_published_addresses_are_old_ones(town: Town, monkeypatch: pytest.MonkeyPatch) -> None:
    """An address that is silent from here passes if the settings explain it, as they do behind NAT."""
    town.homes[0].layout.lock.touch()
    own, doctor = town.as_organisation(), ("doctor", "--home", town.home())
    closed = 1
    with served(town.chain, town.homes[1]) as other:
        for old in (closed, other):
            run("member", "publish", "--client", f"127.0.0.1:{old}", *own)
            assert f"do not lead to this machine: client 127.0.0.1:{old}" in run(*doctor, expect=1).stdout
        run("member", "publish", "--client", f"127.0.0.1:{town.port}", "--p2p", f"127.0.0.1:{closed}", *own)
        monkeypatch.setenv("P2PLEDGER_P2P__ADVERTISE", f"127.0.0.2:{closed}")
        assert f"do not lead to this machine: p2p 127.0.0.1:{closed}" in run(*doctor, expect=1).stdout
        monkeypatch.setenv("P2PLEDGER_P2P__ADVERTISE", f"127.0.0.1:{closed}")
        run(*doctor)


def test_doctor_asks_the_published_addresses_while_its_own_node_is_down(town: Town) -> None:
    run("member", "publish", "--client", f"127.0.0.1:{town.port}", *town.as_organisation())
    run("member", "addresses", *town.as_organisation(NAMES[1]))
    report = json.loads(run("doctor", "--home", town.home(NAMES[1]), "--output", "json", expect=1).stdout)
    assert report["chain"] == "moves"
    assert [one["member"] for one in report["findings"]] == [NAMES[1]]
