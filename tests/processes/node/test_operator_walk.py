"""Members join, move and leave, and nobody touches a reader's settings.

After every step the patient proves her log and the doctor opens an old record, with real processes and real commands.
"""

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from p2pledger.demo.cluster import Cluster, Member, node_environ
from p2pledger.home.config import Address
from p2pledger.node.genesis.ceremony import CreatedMember, render_config
from tests.processes.node.governed import start_governed
from tests.processes.node.health import until
from tests.processes.node.readers import gauge, sharing_comes
from tests.processes.node.terminal import Terminal
from tests.processes.node.test_members import all_agree, epoch_comes

pytestmark = [pytest.mark.process, pytest.mark.extended("observers")]

ANYWHERE = Address("127.0.0.1", 0)
HILL, CLINIC, MACHINE = "Hill Hospital", "Corner Clinic", "new machine"
ALLERGY = {"resourceType": "AllergyIntolerance", "id": "a", "patient": {"reference": "Patient/p"}}
CHART = [{"resourceType": "Patient", "id": "p"}, {**ALLERGY, "recordedDate": "2024-03-01"}]


class Walk:
    """A running consortium of four, with the readers' settings."""

    def __init__(self, cluster: Cluster, folder: Path, vaults: list[subprocess.Popen[bytes]]) -> None:
        self.cluster, self.folder, self.vaults = cluster, folder, vaults
        self.terminal = Terminal(cluster, folder)
        self.types = self.terminal.types
        self.genesis = cluster.member(cluster.names[0]).layout.genesis
        self.entry = str(cluster.member(cluster.names[1]).created.client)
        """The one address that newcomers are given."""
        self.settings = ["--genesis", self.genesis, "--node", self.entry]

    def home(self, name: str) -> list[object]:
        return ["--home", self.cluster.member(name).home]

    def person(self, role: str, custodian: str) -> list[object]:
        return ["--wallet", self.folder / f"{role} of {custodian}", "--at", custodian, *self.settings]

    async def eventually(self, *arguments: object) -> bytes:
        """Run a command until it succeeds, for steps that wait for a checkpoint or a resharing. Return its output."""
        runs: list[subprocess.CompletedProcess[bytes]] = []

        async def succeeds() -> bool:
            runs.append(await self.terminal.run(*arguments))
            if runs[-1].returncode:
                print(arguments[:2], runs[-1].stderr.decode())
            return runs[-1].returncode == 0

        await until(succeeds, f"the success of {arguments[:2]}", 120)
        return runs[-1].stdout

    async def serve_vault(self, name: str) -> str:
        """Start a member's vault service, and return its address."""
        layout = self.cluster.member(name).layout
        ports = {"P2PLEDGER_VAULT__LISTEN": str(ANYWHERE), "P2PLEDGER_VAULT__OPS_LISTEN": str(ANYWHERE)}
        with (layout.root / "vault.log").open("ab") as log:
            command = self.terminal.command("vault", "serve", *self.home(name))
            self.vaults.append(subprocess.Popen(command, stderr=log, env=node_environ(ports)))

        async def listens() -> bool:
            return layout.vault_ports.exists()

        await until(listens, f"the vault of {name}", 120)
        return f"127.0.0.1:{json.loads(layout.vault_ports.read_text())['vault']}"

    async def enrol(self, role: str, kind: str, custodian: str) -> str:
        person, draft = self.person(role, custodian), self.folder / f"draft of {role} of {custodian}"
        await self.types("wallet", "init", person[1], "--no-passphrase")
        await self.eventually("identity", "register", *person, "--kind", kind, "--to", draft)
        await self.types("tx", "sign", draft, "--to", f"{draft}.signed", *self.home(custodian))
        return str((await self.types("tx", "submit", f"{draft}.signed", *self.home(custodian)))["events"][0]["did"])

    async def keep_chart(self, custodian: str) -> None:
        """Give a custodian a patient with a record, and a doctor with her consent."""
        home, patient, files = self.home(custodian), self.person("patient", custodian), self.folder / custodian
        files.mkdir()
        pid = await self.enrol("patient", "patient", custodian)
        doctor = await self.enrol("doctor", "practitioner", custodian)
        await self.types("identity", "credential", "--subject", doctor, "--role", "physician", *home)
        (files / "card").write_bytes(await self.eventually("wallet", "card", *patient))
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in CHART]}
        (files / "bundle.json").write_text(json.dumps(bundle))
        await self.eventually("record", "ingest", files / "bundle.json", "--patient", files / "card", *home)
        await self.types("record", "index", pid, "--class", "allergy", "--to", files / "index", *home)
        terms = ["--actor", f"person:{doctor}", "--purpose", "TREAT", "--everything", "--for", "30d"]
        await self.types("consent", "grant", *terms, "--to", files / "consent", *patient)

    async def check(self, custodian: str, *vault: str) -> None:
        """The doctor opens the record, and the patient proves her log."""
        files = self.folder / custodian
        wanted = ["--index", files / "index", "--card", files / "consent", "--class", "allergy", "--purpose", "TREAT"]
        record = await self.eventually("record", "get", *wanted, *vault, *self.person("doctor", custodian))
        assert json.loads(record)["resourceType"] == "AllergyIntolerance"
        await self.types("wallet", "log", *self.person("patient", custodian))

    async def new_node(self, name: str, init: list[object], peers: dict[str, Address], more: str = "") -> Path:
        """Create and start a node that is given the genesis and one address, and return its card."""
        home, card = self.folder / f"home of {name}", self.folder / f"card of {name}"
        await self.types("node", *init, "--home", home, "--card", card)
        await self.types("node", "join", self.genesis, "--node", self.entry, "--home", home)
        (home / "config.toml").write_text(render_config((ANYWHERE, ANYWHERE, ANYWHERE), peers) + more)
        self.cluster.members[name] = Member(name, home, CreatedMember(name, home, ANYWHERE, ANYWHERE, ANYWHERE))
        start_governed(self.cluster, name)
        return card

    async def replace_machine(self, name: str, peers: dict[str, Address], epoch: int) -> str:
        """Move a custodian to a new machine with new node keys, and return the new address of its vault."""
        old = self.cluster.member(name).layout
        card = await self.new_node(MACHINE, ["init-replacement", old.card, "--organisation-keys", old.keys], peers)
        new = self.cluster.member(MACHINE).layout
        for key in ("account", "box"):
            shutil.copy2(old.key(key), new.key(key))
        await self.types("member", "replace", card, *self.home(MACHINE), "--node", self.entry)
        await epoch_comes(self.cluster, epoch, MACHINE)
        await self.cluster.wait_ready(MACHINE)
        await self.cluster.stop(name)
        self.vaults[0].kill()
        shutil.copytree(old.vault, new.vault)
        return await self.serve_vault(MACHINE)

    async def reshared(self, *names: str) -> None:
        """Wait until these validators hold shares of the same sharing, as they do a while after each change."""

        async def agree() -> bool:
            held = [await gauge(self.cluster, name, "sharing_holds_share") for name in names]
            return all(held) and len({await gauge(self.cluster, name, "sharing_share_epoch") for name in names}) == 1

        await until(agree, "the resharing", 240)


@pytest.fixture
def vaults() -> Iterator[list[subprocess.Popen[bytes]]]:
    started: list[subprocess.Popen[bytes]] = []
    yield started
    for process in started:
        process.kill()
        process.wait()


async def founded(cluster: Cluster, folder: Path, vaults: list[subprocess.Popen[bytes]]) -> Walk:
    start_governed(cluster)
    await cluster.wait_ready(timeout_s=120)
    await sharing_comes(cluster, cluster.names)
    return Walk(cluster, folder, vaults)


@pytest.mark.timeout(900)
async def test_a_custodian_that_replaced_its_machine_and_left_still_serves_its_records(
    consortium: Callable[..., Cluster], tmp_path: Path, vaults: list[subprocess.Popen[bytes]]
) -> None:
    """This is on protocol version 2, where readers list the founders and name the vault by its member."""
    walk = await founded(consortium(4, rules=2, params={"timeout_ms": 2_000}), tmp_path, vaults)
    cluster, (city, *others) = walk.cluster, walk.cluster.names
    listed = [word for name in cluster.names for word in ("--node", f"{cluster.member(name).created.client}={name}")]
    walk.settings = ["--genesis", walk.genesis, *listed]
    await walk.keep_chart(city)
    await walk.check(city, "--vault", f"{await walk.serve_vault(city)}={city}")
    vault = await walk.replace_machine(city, {name: cluster.member(name).created.p2p for name in others}, 1)
    await walk.reshared(MACHINE, *others)
    await cluster.stop(others[-1])  # Now readers need the new machine, whose address they were never given.
    await walk.check(city, "--vault", f"{vault}={city}")
    start_governed(cluster, others[-1])
    await cluster.wait_ready(others[-1], timeout_s=120)
    await walk.eventually("member", "leave", *walk.home(MACHINE))
    await epoch_comes(cluster, 2, MACHINE, *others)
    await walk.check(city, "--vault", f"{vault}={city}")
    doctor = await walk.types("wallet", "who", *walk.person("doctor", city))
    await walk.types("identity", "credential", "--subject", doctor[0]["id"], "--role", "nurse", *walk.home(MACHINE))


@pytest.mark.timeout(1_500)
async def test_readers_and_new_nodes_need_one_address(
    consortium: Callable[..., Cluster], tmp_path: Path, vaults: list[subprocess.Popen[bytes]]
) -> None:
    """This is on protocol version 3. No file lists a later member or a vault."""
    cluster = consortium(4, rules=3, params={"timeout_ms": 2_000})
    city, lake, *others = cluster.names
    with cluster.member(lake).layout.config.open("a") as settings:
        settings.write(f'\n[observers]\nlisten = "{ANYWHERE}"\n')
    walk = await founded(cluster, tmp_path, vaults)
    publish = ["member", "publish", "--host", "127.0.0.1"]
    for name in (lake, *others):
        await walk.types(*publish, *walk.home(name))
    await walk.types(*publish, "--vault", await walk.serve_vault(city), *walk.home(city))
    await walk.keep_chart(city)
    await walk.check(city)

    card = await walk.new_node(HILL, ["init", "--name", HILL, "--kind", "hospital"], {})
    await all_agree(walk.terminal, (lake, *others), "admit", card)
    await epoch_comes(cluster, 1, *cluster.names)
    await walk.reshared(*cluster.names)
    await walk.types(*publish, *walk.home(HILL))
    await walk.check(city)
    named = f"127.0.0.1:{cluster.member(HILL).ports()['client']}={HILL}"
    await walk.types("member", "addresses", "--genesis", walk.genesis, "--node", named)

    await cluster.stop(lake)  # This is the readers' only address.
    await walk.check(city)
    start_governed(cluster, lake)
    await cluster.wait_ready(lake, timeout_s=120)

    vault = await walk.replace_machine(city, {}, 2)
    await walk.types(*publish, "--vault", vault, *walk.home(MACHINE))
    await walk.reshared(MACHINE, lake, HILL, *others)
    await walk.check(city)
    await walk.eventually("member", "leave", *walk.home(MACHINE))
    await epoch_comes(cluster, 3, MACHINE, lake)
    await walk.check(city)
    await walk.types(*publish, "--vault", vault, *walk.home(MACHINE))

    await clinic_joins(walk, [lake, HILL, *others])
    await walk.keep_chart(CLINIC)
    await walk.check(CLINIC)


async def clinic_joins(walk: Walk, validators: list[str]) -> None:
    """Admit a custodian that is never a validator. Its node is an observer that no member lists."""
    lake, *others = validators
    source = f'\n[observers.sources]\n"{lake}" = "127.0.0.1:{walk.cluster.member(lake).ports()["observers"]}"\n'
    card = await walk.new_node(CLINIC, ["init", "--name", CLINIC, "--kind", "hospital"], {}, source)
    made = await walk.types("member", "register", card, *walk.home(lake))
    for name in others[:2]:
        await walk.types("proposal", "agree", made["proposal"], *walk.home(name))
    vault = await walk.serve_vault(CLINIC)
    await walk.eventually("member", "publish", "--vault", vault, *walk.home(CLINIC), "--node", walk.entry)
    await walk.cluster.wait_ready(CLINIC, timeout_s=120)
