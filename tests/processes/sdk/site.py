"""Real nodes with the contracts `beds` and `orders`, a service identity that may read them, and the HTTP API."""

import itertools
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx2
import trio

from p2pledger.client.ledger import open_ledger
from p2pledger.contracts.parser import translate
from p2pledger.demo.cluster import Cluster, node_environ
from p2pledger.execution.governance import CastVote
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.health.deployed.readers import ContractReadersSet, OneReader
from p2pledger.sdk.server.tokens import TokenFile
from p2pledger.wallet.consents import events_of, issue_credential, register_identity
from p2pledger.wallet.keyring import Wallet
from tests.processes.node.ports import addresses_of, reserved

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples" / "beds"
TOOLS = ROOT / "build" / "applications"
"""What `make applications` installs."""
BEDS = (EXAMPLES / "beds.py").read_text()
HOSPITAL = "City Hospital"
PARAMETERS = {"refusals_max": 100_000}


def until(condition, timeout_s=120):
    """Return the first true value of `condition()`."""
    deadline = time.monotonic() + timeout_s
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.05)
    return value


class Site:
    """A running consortium, as City Hospital's applications see it."""

    def __init__(self, folder: Path, cluster: Cluster) -> None:
        self.folder, self.cluster, self.home = folder, cluster, cluster.homes[HOSPITAL]
        self.genesis = self.home / "genesis"
        self._wards = itertools.count(1)
        self.start_nodes()
        self.deploy("beds", BEDS)
        self.deploy("orders", Path(__file__).with_name("orders.py").read_text())
        self.wallet, self.service = self.person("service", "service")
        self.submit(ContractReadersSet(OneReader(self.service.did), None, True))
        node = cluster.address(HOSPITAL)
        self.options = {
            "genesis": self.genesis,
            "nodes": [f"{node.host}:{node.port}={HOSPITAL}"],
            "wallet": self.wallet,
            "at": HOSPITAL,
        }
        """The service's options for `connect`. Like most applications, it knows only its own node."""
        named = self.options | {"nodes": self.options["nodes"][0]}
        self.environ = node_environ({f"P2PLEDGER_{name.upper()}": str(value) for name, value in named.items()})

    def start_nodes(self) -> None:
        trio.run(self.cluster.start)
        trio.run(self.cluster.wait_ready)

    @contextmanager
    def outage(self) -> Iterator[None]:
        self.cluster.kill(*self.cluster.names)
        try:
            yield
        finally:
            self.start_nodes()

    def new_ward(self) -> int:
        return next(self._wards)

    def ask(self, key, work):
        async def main():
            async with open_ledger(self.cluster.founding, self.cluster.addresses(), key) as ledger:
                return await work(ledger)

        return trio.run(main)

    def submit(self, operation, member=HOSPITAL):
        return self.ask(self.cluster.wallet(member).account, lambda ledger: ledger.submit(operation))

    def deploy(self, name: str, source: str) -> None:
        """Deploy or upgrade a contract with the votes of all members."""
        receipt = self.submit(ContractPropose(name, Deploy("contract", translate(source), 2**24)))
        for member in set(self.cluster.names) - {HOSPITAL}:
            self.submit(CastVote(events_of(receipt.executed)[0].number, True), member)

    def person(self, name: str, kind: str, role: str | None = None):
        """Register somebody at the hospital, and return their wallet's path and their keys."""
        path, hospital = self.folder / f"{name}.wallet", self.cluster.wallet(HOSPITAL)
        keys = Wallet.create(path, None).at(hospital.organisation)
        self.ask(
            keys.signing, lambda ledger: ledger.submit(register_identity(keys, kind), cosigners=[hospital.account])
        )
        if role is not None:
            self.submit(issue_credential(keys.did, role, 0, 2**50))
        return path, keys

    def cli(self, *words) -> str:
        """Run a command as the hospital, and return its output."""
        return run([sys.executable, "-m", "p2pledger", "--home", self.home, *words], node_environ({}))


def run(command, environ=None, **options) -> str:
    done = subprocess.run([*map(str, command)], env=environ, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@contextmanager
def running_site(folder: Path, members: int) -> Iterator[Site]:
    cluster = Cluster.create(folder / "net", members, params=PARAMETERS, has_records=False)
    with reserved(addresses_of(cluster)), cluster:
        yield Site(folder, cluster)


class Api:
    """The process of `p2pledger api serve`, with the service's wallet."""

    def __init__(self, site: Site, *options: str) -> None:
        self.folder, self._log, self._site, self._options = site.folder / "api", site.folder / "api.log", site, options
        self._stack = ExitStack()
        self.token = self.new_token("tests", ["*"], ["read", "call"])

    def new_token(self, application, contracts, permissions) -> str:
        return TokenFile(self.folder).create(application, contracts, permissions, 0)[1]

    def start(self) -> None:
        addresses = ("--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0")
        command = [sys.executable, "-m", "p2pledger", "api", "serve", "--folder", self.folder, *addresses]
        with self._log.open("w") as log:
            self.process = subprocess.Popen([*command, *self._options], env=self._site.environ, stderr=log)
        started = json.loads(until(self._started))
        self.url, self.ops = started["listen"], f"http://127.0.0.1:{started['ops']}"
        self.http = self.client(self.token)

    def _started(self) -> str | None:
        assert self.process.poll() is None, self.log()
        return next((line for line in self.log().splitlines() if "api_started" in line and line.endswith("}")), None)

    def client(self, token: str) -> httpx2.Client:
        headers = {"Authorization": f"Bearer {token}"}
        client = httpx2.Client(base_url=f"{self.url}/v1", headers=headers, timeout=120, trust_env=False, verify=False)
        return self._stack.enter_context(client)

    def log(self) -> str:
        return self._log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> "Api":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self._stack.close()


def without_proxies(environ) -> dict[str, str]:
    """Return an environment in which tools talk to this machine directly."""
    return {name: value for name, value in environ.items() if not name.lower().endswith("_proxy")}
