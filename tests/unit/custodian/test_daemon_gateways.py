"""What the settings of a home say about gateways, as its vault service carries it out."""

from pathlib import Path

import pytest
import trio

from p2pledger.client.links import Node as NodeAddress
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.daemon import VaultProcess, failover_replicas_of, holders_of, own_store
from p2pledger.custodian.node_client import OwnNode
from p2pledger.home.home import Home
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import Code, ConfigError, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, NodeId
from p2pledger.records.vault import Vault
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.wallet.keyring import Wallet
from tests.support.client.town import NAMES, Town, run, town_in

OURS, THEIRS = (SigningKey(sha256(name)) for name in (b"our gateway", b"somebody's gateway"))
SETTINGS = f"""
[vault]
listen = "127.0.0.1:0"
ops_listen = "127.0.0.1:0"
gateways = {{ "fhir 1" = "{OURS.public.hex()}" }}
partners = {{ "Lakeside" = "{THEIRS.public.hex()}" }}
"""
PID = bytes(range(16))


def process_of(town: Town) -> VaultProcess:
    home = Home.load(town.home(), {})
    where, chain = NodeAddress("127.0.0.1", town.port, home.node), town.chain
    node = OwnNode(home, lambda: where, home.office().account, lambda: chain.now_ms / 1000)
    return VaultProcess(home, Vault(own_store(home), home.office().box), node)


@pytest.mark.slow
def test_a_gateway_enrols_staff_and_finds_patients(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With `vault.gateways`, `staff.csv` and `identity import-identifiers`; other members' gateways are refused."""
    with town_in(tmp_path, monkeypatch) as town:
        config = town.home() / "config.toml"
        config.write_text(config.read_text() + SETTINGS)
        (town.home() / "staff.csv").write_text("subject,role,until\nanna,physician,\n")
        rows = town.file("people.csv", f"system,value,pid\nurn:mrn,7,{PID.hex()}\n")
        run("people", "import", rows, *town.as_organisation())
        trio.run(_asked, town)


async def _asked(town: Town) -> None:
    process = process_of(town)
    home, chain = process.home, town.chain
    anna = Wallet(bytes(32)).at(home.card.organisation)
    async with process._node.reached(), trio.open_nursery() as nursery:
        ports = await nursery.start(process.run)
        address = VaultAddress(NAMES[0], "127.0.0.1", ports["vault"], NodeId(home.node))
        office = CustodianClient(VaultConnectionPool(nursery, chain.chain, OURS), address, home.card.organisation)
        assert await office.person("urn:mrn", "7") == (home.card.organisation, PID)
        for nobodys in ("", "7" * 1000):
            with pytest.raises(InvalidInput):
                await office.person("urn:mrn", nobodys)
        assert await office.identifier("urn:mrn", PID) == "7"
        assert (process.service.counters.malformed, process.service.counters.sessions) == (0, 1)
        until_ms = process._node.ledger.time.now_ms() + 3_600_000
        house = AccountKey(home.office().account.public)
        entered = await office.enrol("anna", anna, bytes(32), house, chain.chain, until_ms)
        assert (entered.did, entered.role) == (anna.did, "physician")
        partner = CustodianClient(VaultConnectionPool(nursery, chain.chain, THEIRS), address, home.card.organisation)
        assert await partner.allowed(anna, PID, "TREAT") == []
        with pytest.raises(Rejected) as refused:
            await partner.person("urn:mrn", "7")
        assert refused.value.code is Code.E_ROLE
        nursery.cancel_scope.cancel()


def test_a_key_that_is_none_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with town_in(tmp_path, monkeypatch) as town:
        home = Home.load(town.home(), {"P2PLEDGER_VAULT__GATEWAYS": "fhir=abc"})
        node = OwnNode(home, lambda: NodeAddress("127.0.0.1", 1, home.node), home.office().account)
        with pytest.raises(ConfigError, match=r"vault.gateways.fhir = 'abc' is not an account key"):
            VaultProcess(home, Vault(own_store(home), home.office().box), node)


def test_a_stand_in_is_one_of_the_replicas(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That one alone is told of manifests and cards."""
    first, second = f"{NAMES[1]}=127.0.0.1:1", f"{NAMES[2]}=127.0.0.1:2"
    with town_in(tmp_path, monkeypatch) as town:
        named = {"P2PLEDGER_VAULT__STAND_INS": second}
        home = Home.load(town.home(), named | {"P2PLEDGER_VAULT__REPLICAS": f"{first},{second}"})
        assert [holders_of(home)[place].name for place in failover_replicas_of(home)] == [NAMES[2]]
        with pytest.raises(ConfigError, match=r"needs the same line in vault\.replicas"):
            failover_replicas_of(Home.load(town.home(), named))
