"""`member setup` derives every service's settings from config.toml, and `config check` finds copies that differ."""

import shutil

import pytest
from click.testing import CliRunner

from p2pledger.cli.main import root
from p2pledger.gateway.config import load_config
from p2pledger.home.home import Home
from p2pledger.hospital import derived
from p2pledger.hospital.folders import read_portal_options
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.primitives.errors import ConfigError

pytestmark = pytest.mark.slow

SETTINGS = """
hospital = {issuer = "https://login.city.example", subject_claim = "oid"}
adt.systems.CITY = "urn:city"
portal.base = "https://portal.city.example"
notices = {smtp = "mail.city.example:587", sender = "notices@city.example"}
partners."Hôpital St. Jean" = {gateway = "https://fhir.jean.example/r4", portal = "https://portal.jean.example"}
[vault]
listen = "0.0.0.0:7423"
identifiers = "urn:nation"
[gateway]
base = "https://fhir.city.example/r4"
overlay.upstream = "http://fhir.internal/fhir"
"""


class City:
    def __init__(self, folder):
        members = [("City", "hospital"), ("Hôpital St. Jean", "hospital")]
        self.home = create_consortium(folder / "net", members, name="Region", created_ms=1, base_port=0)[0].home
        self.gateway, self.portal = (self.home.with_name(f"{self.home.name}-{one}") for one in ("gateway", "portal"))
        (self.home / "config.toml").write_text(SETTINGS)

    def edit(self, old, new, file=None):
        file = file or self.home / "config.toml"
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new, 1))

    def run(self, *words):
        done = CliRunner().invoke(root, ["--home", str(self.home), *map(str, words)], catch_exceptions=False)
        assert done.exit_code == 0, done.output

    def set_up(self):
        self.run("member", "setup", "--offline")

    def files(self, *folders):
        return {file: file.read_bytes() for one in folders for file in one.rglob("*") if file.is_file()}


@pytest.fixture
def city(tmp_path):
    return City(tmp_path)


@pytest.mark.smoke
def test_each_fact_is_written_once_and_reaches_every_service(city):
    city.set_up()
    city.edit("[vault]", 'staff.base = "https://staff.city.example"\n[vault]')
    home = Home.load(city.home, {})
    gateway, portal, staff = load_config(city.gateway), read_portal_options(city.portal), derived.staff_options(home)
    assert (
        (gateway.tokens.issuer, gateway.tokens.subject_claim)
        == (staff.issuer, staff.subject_claim)
        == ("https://login.city.example", "oid")
    )
    assert (gateway.ledger.office,) == portal.vaults == staff.vaults == (f"127.0.0.1:7423={home.node.hex()}",)
    assert gateway.portal and gateway.tokens.audience == staff.gateway == portal.gateways[0].partition("=")[2]
    assert (staff.people, staff.portal, portal.notices) == (
        "urn:city",
        "https://portal.city.example/",
        "http://127.0.0.1:7429",
    )
    assert gateway.overlay.welcome == staff.published_vaults == ("Hôpital St. Jean",)
    assert [(one.base, one.identifiers) for one in gateway.houses.values()] == [
        ("https://fhir.jean.example/r4", ("urn:nation",))
    ]
    assert portal.proxied and len(home.config.vault.gateways) == 1


@pytest.mark.smoke
def test_a_second_run_changes_nothing_and_no_folder_gets_a_key_of_the_home(city):
    city.set_up()
    before = city.files(city.home, city.gateway, city.portal)
    city.set_up()
    assert city.files(city.home, city.gateway, city.portal) == before
    given = b"".join(city.files(city.gateway, city.portal).values())
    seeds = [seed.strip() for seed in city.files(city.home / "keys").values()]
    assert seeds and not any(seed in given or bytes.fromhex(seed.decode()) in given for seed in seeds)


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [("fhir.internal", "new.internal", "overlay.upstream"), ("portal.jean", "www.jean", "servers")],
)
def test_a_change_fails_the_check_until_setup_has_run(city, old, new, named):
    city.set_up()
    city.edit(old, new)
    with pytest.raises(ConfigError, match=f"differ in {named}; run 'p2pledger member setup'"):
        city.run("config", "check")
    city.set_up()
    city.run("config", "check")


def test_an_edit_of_the_gateways_file_is_never_overwritten(city):
    city.set_up()
    city.edit("portal = true", "portal = true\nworkers = 2", city.gateway / "gateway.toml")
    for command in (city.set_up, lambda: city.run("config", "check")):
        with pytest.raises(ConfigError, match=r"in workers; put what you need of it under \[gateway\]"):
            command()
    city.edit("[gateway]", "[gateway]\nworkers = 2")
    city.set_up()
    assert load_config(city.gateway).workers == 2


def test_a_gateway_from_init_is_compared_and_keeps_its_secret_when_it_is_taken_over(city):
    section = SETTINGS[SETTINGS.index("[gateway]") :]
    city.edit(section, "")
    urls = ["--base=https://fhir.city.example/r4", "--upstream=http://fhir.internal/fhir"]
    city.run("gateway", "init", city.gateway, "--authorise", "--issuer=https://login.city.example", *urls)
    secret = (city.gateway / "staff.secret").read_bytes()
    with pytest.raises(ConfigError, match=r"tokens\.subject_claim in .* differs from \[hospital\]"):
        city.run("config", "check")
    city.edit("[vault]", f"{section}[vault]")
    (city.gateway / "gateway.toml").unlink()
    city.set_up()
    assert (city.gateway / "staff.secret").read_bytes() == secret
    assert len(Home.load(city.home, {}).config.vault.gateways) == 1


def test_a_missing_folder_does_not_give_the_staff_new_identities(city):
    city.set_up()
    shutil.rmtree(city.gateway)
    with pytest.raises(ConfigError, match="Mount, copy or restore"):
        city.set_up()
    assert not city.gateway.exists()


def test_removing_a_section_switches_its_service_off_and_keeps_its_keys(city):
    city.set_up()
    city.edit(SETTINGS[SETTINGS.index("[gateway]") :], "")
    city.set_up()
    assert not (city.gateway / "gateway.toml").exists() and (city.gateway / "staff.secret").exists()
    assert not read_portal_options(city.portal).gateways


@pytest.mark.parametrize(("file", "expected"), [("password", "password"), ("/run/secrets/custodian", "")])
def test_the_gateway_gets_the_database_with_its_own_role_and_never_the_custodians_password(city, file, expected):
    store = f'url = "postgresql://city_custodian@db/x", schema = "city_custodian", password_file = "{file}"'
    city.edit("[vault]", f"store = {{{store}}}\n[vault]")
    found = derived.gateway_settings(Home.load(city.home, {}))["store"]
    assert (found["url"], found["schema"], found["password_file"]) == (
        "postgresql://city_gateway@db/x",
        "city_gateway",
        expected,
    )


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("[vault]", "[staff]\n[vault]", r"\[staff\] needs staff.base"),
        ("[gateway]", '[gateway]\ntokens.issuer = "https://other.example"', "gateway.tokens.issuer differs"),
        ("[gateway]", "[gateway]\nwrokers = 2", "wrokers"),
        ("[gateway]", "[gateway]\nhouses = 2", "houses"),
        ("[gateway]", '[gateway]\nstore.url = "postgresql://a:secret@db/x"', "must not contain a password"),
        ('"oid"', '"oid", record_numbers = "urn:other"', "use the same system"),
        ('"oid"', '"oid", gateway_folder = "."', "whose keys the gateway must not get"),
        ('"oid"', '"oid", host = "https://city"', "hospital.host"),
        ("Hôpital St. Jean", "Nobody", "partners.Nobody"),
        ("Hôpital St. Jean", "City", "your own organisation"),
        ("{gateway", '{keys = ["12"], gateway', "not an account key"),
        (
            '{gateway = "https://fhir.jean.example/r4", portal = "https://portal.jean.example"}\n[vault]',
            '{}\n[gateway.houses.jean]\nmember = "Hôpital St. Jean"\n[vault]',
            "needs the address of that partner's gateway",
        ),
        ("https://portal.city", "http://portal.city", "portal.base"),
        ("https://fhir.city", "http://fhir.city", "must be an https URL"),
        ("notices@city.example", "nobody", "not a single, plain e-mail address"),
    ],
)
def test_a_mistake_is_named_before_anything_is_written(city, old, new, said):
    city.edit(old, new)
    with pytest.raises(ConfigError, match=said):
        city.set_up()
    assert not city.gateway.exists() and not city.portal.exists()
