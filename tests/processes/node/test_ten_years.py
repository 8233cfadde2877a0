"""An operator's ten years, until no founder is left and beyond, with unmodified nodes and real commands.

The readers are given the genesis and one founder's address. After every step the doctor opens an old record and the
patient proves her log, both at the first attempt. Only the chain recovery at the end gives them a new genesis.
"""

import json
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.config import Address
from p2pledger.node.genesis.ceremony import CreatedMember, free_ports, render_config
from p2pledger.primitives import limits
from tests.processes.node.health import logged, until
from tests.processes.node.readers import sharing_comes
from tests.processes.node.test_members import epoch_comes
from tests.processes.node.test_operator_walk import ANYWHERE, Walk
from tests.processes.node.test_refounding import EarlierTerminal, refounded

pytestmark = [pytest.mark.process, pytest.mark.extended("observers")]

HILL, BAY, MOOR, VALE = "Hill Hospital", "Bay Hospital", "Moor Hospital", "Vale Hospital"
MACHINE, HEIR, OBSERVER = "new machine", "records taken over", "Regulator"


class Years(Walk):
    """The consortium through the years. Homes go by the names in `cluster.members`."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        super().__init__(cluster, folder, [])
        self.validators, self.epoch = list(cluster.names), 0
        self.reads: dict[str, int] = {}
        self.services: dict[str, subprocess.Popen[bytes]] = {}
        self.observers_at = f"127.0.0.1:{free_ports(1)[0]}"
        self.began = time.monotonic()

    async def reads_after(self, step: str, custodian: str = "City Hospital") -> None:
        files, began = self.folder / custodian, time.monotonic()
        wanted = ["--index", files / "index", "--card", files / "consent", "--class", "allergy", "--purpose", "TREAT"]
        record = await self.types("record", "get", *wanted, *self.person("doctor", custodian))
        assert record["resourceType"] == "AllergyIntolerance"
        log = await self.types("wallet", "log", *self.person("patient", custodian))
        assert len(log) > self.reads.get(custodian, 0)
        self.reads[custodian] = len(log)
        print(f"{began - self.began:4.0f} s: {step}; read and log took {time.monotonic() - began:.1f} s")

    async def start(self, *names: str, arguments: tuple[str, ...] = ()) -> None:
        await self.cluster.start(*names, arguments=arguments)
        await self.cluster.wait_ready(*names, timeout_s=120)

    def add_home(self, name: str) -> Member:
        home, addresses = self.folder / f"home of {name}", [Address("127.0.0.1", port) for port in free_ports(3)]
        self.cluster.members[name] = Member(name, home, CreatedMember(name, home, *addresses))
        return self.cluster.member(name)

    async def join(self, name: str, *init: object, more: str = "") -> Path:
        """Start a node that is given only the genesis and one address, and return its card."""
        new = self.add_home(name)
        await self.types("node", *init, *self.home(name))
        await self.types("node", "join", self.genesis, "--node", self.entry, *self.home(name))
        new.layout.config.write_text(render_config((new.created.p2p, new.created.client, new.created.ops), {}) + more)
        await self.cluster.start(name)
        return new.layout.card

    async def vote(self, voters: list[str], *proposal: object) -> None:
        made = await self.types("member", *proposal, *self.home(voters[0]))
        for name in voters[1:]:
            await self.types("proposal", "agree", made["proposal"], *self.home(name))

    async def next_epoch(self, joined: str = "", left: str = "") -> None:
        self.validators = [name for name in (*self.validators, joined) if name and name != left]
        self.epoch += 1
        await epoch_comes(self.cluster, self.epoch, *self.validators)
        if joined != MACHINE:  # A vault has its node's key, so it must first move to the new machine too.
            await self.reads_after(f"epoch {self.epoch} began")

        async def is_reshared() -> bool:
            held = [await self.cluster.metric(name, "p2pledger_sharing_share_epoch") for name in self.validators]
            return min(held) >= self.first_sharing + self.epoch

        await until(is_reshared, f"the resharing of epoch {self.epoch}", 240)

    async def publish(self, name: str, *more: str) -> None:
        await self.types("member", "publish", "--host", "127.0.0.1", *more, *self.home(name))

    async def open_vault(self, name: str) -> None:
        self.cluster.member(name).layout.vault_ports.unlink(missing_ok=True)
        await self.publish(name, "--vault", await self.serve_vault(name))
        self.services[name] = self.vaults[-1]

    def lose(self, name: str) -> None:
        self.cluster.kill(name)
        if name in self.services:
            self.services[name].kill()
            self.services[name].wait()
        shutil.rmtree(self.cluster.member(name).home)

    async def sign_and_submit(self, draft: Path, signers: list[str]) -> None:
        for name in signers:
            await self.types("tx", "sign", draft, "--to", draft := draft.with_suffix(f".{name}"), *self.home(name))
        await self.types("tx", "submit", draft, *self.home(signers[0]))

    # The steps

    async def found(self) -> None:
        city, *others = self.validators
        await self.start(*self.validators)
        await sharing_comes(self.cluster, self.cluster.names)
        self.first_sharing = await self.cluster.metric(city, "p2pledger_sharing_share_epoch")
        for name in others:
            await self.publish(name)
        await self.open_vault(city)
        await self.keep_chart(city)
        await self.reads_after("founded")

    async def freeze(self, name: str) -> None:
        process = self.cluster.member(name).process
        assert process is not None
        process.send_signal(signal.SIGSTOP)
        await self.reads_after(f"{name} frozen")
        process.send_signal(signal.SIGCONT)
        await self.cluster.wait_ready(name, timeout_s=120)

    async def admit(self, name: str, more: str = "") -> None:
        card = await self.join(name, "init", "--name", name, "--kind", "hospital", more=more)
        await self.vote(self.validators[:-1], "admit", card)
        await self.next_epoch(joined=name)
        await self.publish(name)
        await self.reads_after(f"{name} admitted")

    async def remove_dead(self, name: str) -> None:
        self.lose(name)
        await self.vote([one for one in self.validators if one != name], "remove", name)
        await self.next_epoch(left=name)
        await self.reads_after(f"{name} lost and removed")

    async def leave(self, name: str) -> None:
        await self.types("member", "leave", *self.home(name))
        await self.next_epoch(left=name)
        await self.reads_after(f"{name} left")

    async def move(self, name: str) -> None:
        old = self.cluster.member(name).layout
        card = await self.join(MACHINE, "init-replacement", old.card, "--organisation-keys", old.keys)
        new = self.cluster.member(MACHINE).layout
        for key in ("account", "box"):
            shutil.copy2(old.key(key), new.key(key))
        await self.types("member", "replace", card, *self.home(MACHINE), "--node", self.entry)
        await self.next_epoch(joined=MACHINE, left=name)
        shutil.copytree(old.vault, new.vault)
        assert "member publish" in json.dumps(await self.types("doctor", *self.home(MACHINE), expect=1))
        await self.open_vault(MACHINE)
        self.lose(name)
        await self.reads_after("machine replaced")

    async def recover_from_theft(self, member: str, home: str) -> None:
        voters = [one for one in self.validators if one != home]
        await self.vote(voters, "suspend", member)
        assert "suspended" in json.dumps(await self.types("doctor", *self.home(home), expect=1))
        keys = await self.types("keys", "next", *self.home(home))
        await self.vote(voters, "rekey", member, "--account", keys["account"], "--box", keys["box"])
        await self.types("keys", "rotate", *self.home(home))
        await self.vote(voters, "resume", member)
        await self.reads_after("stolen key replaced")

    async def follow(self, name: str, source: str) -> None:
        """Start an observer, which `source` admits."""
        node = json.loads(self.cluster.member(name).layout.card.read_text())["node"]
        with self.cluster.member(source).layout.config.open("a") as settings:
            settings.write(f'"{name}" = "{node}"\n')
        await self.types("node", "reload", *self.home(source))
        await self.start(name)

    async def hand_over(self, home: str, successor: str) -> None:
        file, heir = self.folder / "handover", self.add_home(HEIR)
        await self.types("member", "hand-over", successor, "--to", file, "--yes", *self.home(home))
        await self.types("member", "take-over", file, "--to", heir.home, "--listen", ANYWHERE, *self.home(successor))
        await self.follow(HEIR, successor)
        await self.types("erase", "recheck", *self.home(HEIR))
        await self.open_vault(HEIR)
        for step in ("next", "rotate"):
            await self.types("keys", step, *self.home(HEIR))
        self.lose(home)
        await self.types(
            "member",
            "backup",
            "--to",
            self.folder / "heir's backups",
            "--keys",
            self.folder / "heir's keys",
            *self.home(HEIR),
        )
        await self.reads_after("records handed over")

    async def add_observer(self, source: str) -> None:
        new, sources = self.add_home(OBSERVER), ["--source", f"{source}={self.observers_at}", "--node", self.entry]
        await self.types("node", "init-observer", self.genesis, "--name", OBSERVER, *sources, *self.home(OBSERVER))
        ports = render_config((ANYWHERE, ANYWHERE, ANYWHERE), {})
        new.layout.config.write_text(f'{ports}[observers.sources]\n"{source}" = "{self.observers_at}"\n')
        await self.follow(OBSERVER, source)
        await epoch_comes(self.cluster, self.epoch, OBSERVER)
        await self.cluster.stop(OBSERVER)
        await self.reads_after("observer added")

    async def prune(self, signers: list[str], names: list[str]) -> None:
        """Drop the first blocks' contents everywhere, so that a new node can only join by downloading the state."""
        home, draft = self.home(self.validators[0]), self.folder / "pruning"
        horizon = (await self.types("status", *home))["height"] - limits.PRUNE_DISTANCE_HEIGHTS - 1
        others = [word for name in names for word in ("--with", name)]
        await self.types("chain", "prune", "--horizon", horizon, *others, "--to", draft, *home)
        await self.sign_and_submit(draft, signers)
        await self.reads_after("old blocks pruned")

    async def restore_from_backup(self, name: str) -> None:
        backups, home = self.folder / "backups", self.home(name)
        keys = "--keys", self.folder / "backup keys"
        await self.types("member", "backup", "--to", backups, *keys, *home)
        report = await self.types("doctor", *home)
        assert "opened" in report["records"] and "from here" not in json.dumps(report)
        self.lose(name)
        assert (await self.types("member", "drill", backups, *keys))["records opened"]
        await self.types("member", "restore", backups, *keys, *home)
        await self.start(name, arguments=("--accept-resign-risk",))
        await self.types("erase", "recheck", *home)
        await self.open_vault(name)
        assert "no share" in json.dumps(await self.types("doctor", *home, expect=1))
        await self.types("chain", "threshold-key", "refresh", *home)  # Readers need not wait the two minutes for it.
        await self.reads_after("restored from a backup", name)
        await self.reads_after("the successor restored from a backup")

    async def recover_chain(self, left: list[str]) -> Cluster:
        """Found a new chain with the validators that are left, and return its cluster."""
        papers, earlier, heights = self.folder / "papers", EarlierTerminal(self.cluster, self.folder), {}
        papers.mkdir()
        self.cluster.kill(*self.cluster.running)
        for service in self.vaults:
            service.kill()
        recover, state = ("chain", "recover"), ("--inheritance", papers / "state")
        for name in left:
            closed = await self.types(*recover, "close", "--to", papers / f"{name}.json", "--yes", *self.home(name))
            heights[closed["highest block"]] = name
            await self.types(*recover, "card", "--to", papers / f"card of {name}.json", *self.home(name))
        made = ["--name", "Again", "--to", papers / "unsigned", *state, *self.home(heights[max(heights)])]
        await earlier.types(*recover, "assemble", *papers.glob("*.json"), *made)
        for name in left:
            await earlier.types(
                *recover, "sign", papers / "unsigned", *state, "--to", papers / name, "--yes", *self.home(name)
            )
        await self.types(
            "genesis", "combine", papers / "unsigned", *(papers / one for one in left), "--to", papers / "new"
        )
        for name in left:
            await self.eventually(*recover, "install", papers / "new", *state, *self.home(name))
        return refounded(self.cluster, {name: self.cluster.member(name).home for name in left})

    async def continue_on(self, cluster: Cluster, custodian: str) -> None:
        self.cluster, new = cluster, cluster.member(custodian).layout.genesis
        await self.start(*cluster.names)
        await sharing_comes(cluster, cluster.names)
        await self.open_vault(custodian)
        await self.eventually("record", "reseal", "--all", *self.home(custodian))
        for role in ("patient", "doctor"):
            await self.types(
                "wallet", "follow", new, "--chain", cluster.founding.chain.hex(), "--yes", *self.person(role, custodian)
            )
        self.settings[1], index = new, self.folder / custodian / "index"
        (patient,) = await self.types("wallet", "who", *self.person("patient", custodian))
        index.unlink()
        await self.types("record", "index", patient["id"], "--class", "allergy", "--to", index, *self.home(custodian))
        await self.reads_after("chain recovered", custodian)


@pytest.fixture
def years(consortium: Callable[..., Cluster], tmp_path: Path) -> Iterator[Years]:
    made = Years(consortium(4, rules=3, params={"timeout_ms": 2_000, "heartbeat_ms": 5_000, "notice_ms": 0}), tmp_path)
    made.genesis = made.settings[1] = shutil.copy(made.genesis, tmp_path / "genesis")
    yield made
    for process in made.vaults:
        process.kill()
        process.wait()


@pytest.mark.timeout(1_800)
async def test_records_and_logs_outlast_every_founder(years: Years) -> None:
    city, lake, fund, agency = years.cluster.names
    await years.found()
    for name in (lake, fund, agency):  # The first is the readers' only address.
        await years.freeze(name)
    await years.admit(HILL, f'[observers]\nlisten = "{years.observers_at}"\n[observers.admitted]\n')
    years.entry = str(years.cluster.member(HILL).created.client)
    await years.open_vault(HILL)
    await years.keep_chart(HILL)
    await years.remove_dead(fund)
    await years.move(city)
    await years.recover_from_theft(city, MACHINE)
    for newcomer, founder in ((BAY, agency), (MOOR, lake)):
        await years.admit(newcomer)
        await years.leave(founder)
        years.lose(founder)
    await years.leave(MACHINE)
    await years.hand_over(MACHINE, HILL)
    await years.add_observer(HILL)
    await years.prune([BAY, MOOR, HEIR], [BAY, MOOR, city])
    await years.admit(VALE)
    await logged(years.cluster, VALE, "state_taken")
    await years.restore_from_backup(HILL)
    with await years.recover_chain([HILL, BAY]) as recovered:
        await years.continue_on(recovered, HILL)
