"""The files in configs/ say what the program does."""

import json
import re
import tomllib
from pathlib import Path

import msgspec
import pytest

from p2pledger.custodian.daemon import VaultMetrics
from p2pledger.home.config import Config, load_config
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.hospital.findings import FindingsMetric
from p2pledger.network.port import ClientCounters
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.node.monitoring.metrics import make_metrics
from tests.support.alerts import FAULTS

CONFIGS = Path(__file__).parents[3] / "configs"


def test_the_annotated_file_shows_every_setting_with_its_default():
    """Loading it is loading nothing; leaving a setting out of it fails here."""
    path = CONFIGS / "consortium" / "config.toml"
    assert load_config(path, {}) == Config()
    text = re.sub(r"(?m)^## # (\w+) = .*", r'\1 = "not set"', path.read_text()).replace("\n## ", "\n")
    assert tomllib.loads(text) == json.loads(msgspec.json.encode(Config()).replace(b":null", b':"not set"'))


def test_pages_give_settings_with_their_defaults():
    """Where the manual says `section.key`, and a value behind it, that is what a node without a file does."""
    units = {"": 1, " MiB": 1024 * 1024, " s": 1}
    defaults, found = msgspec.to_builtins(Config()), 0
    for page in (CONFIGS.parent / "docs").rglob("*.md"):
        for section, key, value, unit in re.findall(r"`(\w+)\.(\w+)`, ([\d,]+)( MiB| s)?", page.read_text()):
            assert defaults[section][key] == int(value.strip(",").replace(",", "")) * units[unit], f"{section}.{key}"
            found += 1
    assert found >= 10


@pytest.mark.parametrize("name", ["dashboards/node.json", "alerts/p2pledger.yml"])
def test_dashboards_and_alerts_use_metrics_that_exist(name, tmp_path):
    """A renamed metric must be renamed there too. tests/unit/gateway/test_alerts.py checks the gateway's."""
    vault = VaultMetrics(ClientCounters(), lambda: 0)
    families = (*make_metrics().registry.collect(), *vault.collect())
    exported = {sample.name for family in families for sample in family.samples}
    exported |= {"p2pledger_node_info", *(family.name for family in FindingsMetric().collect())}
    text = (CONFIGS / name).read_text()
    used = set(re.findall(r"\bp2pledger_\w+", text))
    assert used
    assert {one for one in used - exported if not one.startswith("p2pledger_gateway_")} == set()
    if name.endswith(".json"):
        json.loads(text)


def test_the_manual_says_of_everything_in_a_home_whether_to_back_it_up():
    """Whoever adds a file to the home says so in docs/reference/home.md."""
    table = (CONFIGS.parent / "docs" / "reference" / "home.md").read_text()
    layout = Layout(CONFIGS)
    places = {getattr(layout, name) for name, kind in vars(Layout).items() if isinstance(kind, property)}
    names = {place.name for place in places if place.parent == CONFIGS}
    assert len(names) > 10
    assert {name for name in names if f"`{name}" not in table} == set()


def test_every_alert_has_its_first_steps_in_the_manual():
    """Who is paged finds what to do under the same name."""
    guide = (CONFIGS.parent / "docs" / "operate/monitor.md").read_text()
    named = {name for row in re.findall(r"^\| ([A-Z][\w, ]+) \|", guide, re.MULTILINE) for name in row.split(", ")}
    alerts = re.findall(r"alert: P2PLedger(\w+)", (CONFIGS / "alerts" / "p2pledger.yml").read_text())
    assert set(alerts) - named == set()


def test_every_alert_has_a_test_that_provokes_its_fault():
    """Only Prometheus itself knows whether a process answers."""
    tests = "".join(path.read_text() for path in (CONFIGS.parent / "tests").rglob("test_*.py"))
    alerts = re.findall(r"alert: P2PLedger(\w+)", (CONFIGS / "alerts" / "p2pledger.yml").read_text())
    assert set(alerts) == set(FAULTS)
    provoked = set(re.findall(r'shows\([^"]*"(?:/metrics"\), ")?(\w+)"\)', tests))
    assert set(alerts) - provoked == {"Down", "VaultDown", "GatewayDown"}


def test_stopping_the_target_stops_every_service_that_uses_the_node():
    units = {path.stem: path.read_text() for path in (CONFIGS.parent / "packages" / "systemd").glob("*.service")}
    assert {name for name, text in units.items() if "PartOf=p2pledger.target" not in text} == {"p2pledger-signer"}


def test_each_container_of_the_compose_file_knows_the_three_others(tmp_path):
    """By the names of their services, for the homes that its first service makes."""
    text = (CONFIGS.parent / "packages" / "container" / "compose.yml").read_text()
    peers = dict(re.findall(r'/net/([\w-]+)\n +P2PLEDGER_P2P__PEERS: "(.+)"', text))
    made = create_consortium(tmp_path / "net", default_members(4), name="Compose", created_ms=1)
    nodes = {one.home.name: Home.load(one.home, {}).node for one in made}
    assert peers.keys() == nodes.keys()
    for name, told in peers.items():
        found = Home.load(tmp_path / "net" / name, {"P2PLEDGER_P2P__PEERS": told}).peers()
        assert {nodes[address.host]: address for address in found.values()} == found
        assert len(found) == 3


@pytest.mark.parametrize("name", ["node.json", "gateway.json"])
def test_panels_stand_beside_each_other(name):
    """Each has its own number and place, and a query."""
    panels = json.loads((CONFIGS / "dashboards" / name).read_text())["panels"]
    assert len({panel["id"] for panel in panels}) == len({str(panel["gridPos"]) for panel in panels}) == len(panels)
    assert all(target["expr"] for panel in panels for target in panel["targets"])
