"""The members' machines: their homes, addresses and processes. All paths are relative to the sequence's folder."""

import http.client
import json
import re
import shutil
import signal
import socket
from dataclasses import dataclass
from pathlib import Path

from p2pledger.home.settings_editor import store_setting
from tests.generated.maintenance.processes import Daemon, run, succeed, until

FOUNDERS = {"city": "hospital", "lakeside": "hospital", "insurer": "insurer", "agency": "agency"}
CUSTODIAN, HOLDER = "city", "lakeside"
"""The member that keeps the records and runs the gateway, and the member that keeps its replica."""
PARAMETERS = {
    "notice_ms": 0,
    "default_policy": "all-normal",  # Only a patient's block then keeps the custodian's staff out.
    "lease_ms": 0,  # Every read at the gateway has its own line.
    "timeout_ms": 2_000,  # A busy machine would otherwise spend its time on view changes.
    "drift_ms": 4_000,  # Nodes end a phase of a key ceremony this much late.
}
_LISTENERS = ("p2p.listen", "client.listen", "ops.listen", "vault.listen", "vault.ops_listen")
_reserved = []


def reserve_port():
    """Return a free port, and keep it for as long as this process runs, so that nothing else answers there."""
    held = socket.socket()
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.bind(("127.0.0.1", 0))
    _reserved.append(held)
    return held.getsockname()[1]


def get(port, path, headers=None):
    """Return the status and body of an HTTP request to this machine, or status 0 if nobody answers."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request("GET", path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()
    except OSError, http.client.HTTPException:
        return 0, ""
    finally:
        connection.close()


class Member:
    """An organisation with its present machine."""

    def __init__(self, name):
        self.name, self.home = name, Path(name)
        self.is_validator, self.is_lost = True, False
        self.serves_vault = name in (CUSTODIAN, HOLDER)
        self.backups = Path(f"{name}.backups")
        self.phrase = None
        """The 24 words of the account key, on paper, once it has been rotated."""
        self.unsaved_keys = set()
        """The keys that have changed since the newest backup."""
        self._daemons = {}
        self.change_address()

    def change_address(self):
        self.ports = {setting: reserve_port() for setting in _LISTENERS}

    def address(self, service):
        return f"127.0.0.1:{self.ports[f'{service}.listen']}"

    @property
    def card(self):
        return json.loads((self.home / "card.json").read_text())

    @property
    def node_option(self):
        """The option that makes a command ask this node alone."""
        return "--node", f"{self.address('client')}={self.card['node']}"

    @property
    def is_running(self):
        return "node" in self._daemons

    def set(self, *key, value):
        store_setting(self.home / "config.toml", key, value)

    def configure(self):
        """Write this machine's addresses into the settings."""
        for setting, port in self.ports.items():
            self.set(*setting.split("."), value=f"127.0.0.1:{port}")
        self.set("verify", "threads", value=0)

    def run(self, *words, **more):
        return run("--home", self.home, *words, **more)

    def succeed(self, *words, **more):
        return succeed("--home", self.home, *words, **more)

    def start(self, *flags):
        """Start the node, and wait until it has told the commands its ports."""
        node = self._daemons["node"] = Daemon.of(Path(f"{self.name}.node.log"), "--home", self.home, "start", *flags)

        def listens():
            node.require_running()
            file = self.home / "ports.json"
            return file.exists() and json.loads(file.read_text())["pid"] == node.pid

        until(listens, f"{self.name}'s node listens", 0.05)

    def wait_ready(self):
        self._wait("ops.listen", "/readyz", "node is ready")

    def start_vault(self):
        if self.serves_vault:
            self._daemons["vault"] = Daemon.of(Path(f"{self.name}.vault.log"), "--home", self.home, "vault", "serve")
            self._wait("vault.ops_listen", "/readyz", "vault service is ready")

    def _wait(self, setting, path, what):
        def answers():
            self.require_running()
            return get(self.ports[setting], path)[0] == 200

        until(answers, f"{self.name}'s {what}")

    def require_running(self):
        for daemon in self._daemons.values():
            daemon.require_running()

    def metric(self, name):
        """Return one of the node's gauges, or -1 while the node does not answer."""
        self.require_running()
        found = re.search(rf"^p2pledger_{name} (\S+)$", get(self.ports["ops.listen"], "/metrics")[1], re.MULTILINE)
        return float(found[1]) if found else -1

    def has_database(self):
        self.require_running()
        return "p2pledger_vault_database_up 1" in get(self.ports["vault.ops_listen"], "/metrics")[1]

    def kill_vault(self):
        self._daemons.pop("vault").stop(signal.SIGKILL)

    def stop_node(self):
        self._daemons.pop("node").stop()

    def stop(self, how=signal.SIGTERM):
        while self._daemons:
            self._daemons.popitem()[1].stop(how)

    def lose(self):
        self.stop(signal.SIGKILL)
        shutil.rmtree(self.home)
        self.is_lost = True

    def publish(self):
        vault = ("--vault", self.address("vault")) if self.serves_vault else ()
        self.succeed("member", "publish", "--p2p", self.address("p2p"), "--client", self.address("client"), *vault)


@dataclass
class Consortium:
    """The members, including former ones, and the chain's protocol version."""

    members: dict[str, Member]
    version: int

    @property
    def custodian(self):
        return self.members[CUSTODIAN]

    @property
    def holder(self):
        return self.members[HOLDER]

    @property
    def validators(self):
        return [one for one in self.members.values() if one.is_validator]

    @property
    def running(self):
        return [one for one in self.members.values() if one.is_running]

    @property
    def lost(self):
        """The member whose machine is lost and not restored yet, if it is still needed."""
        needed = (one for one in self.members.values() if one.is_validator or one.serves_vault)
        return next((one for one in needed if one.is_lost), None)

    def voters(self, *, but=None):
        """Return the validators whose nodes run."""
        return [one for one in self.validators if one.is_running and one is not but]

    def found(self, **parameters):
        """Create the founders' homes. They list each other's first addresses for ever."""
        options = [f"--member={name}:{kind}" for name, kind in FOUNDERS.items()]
        options += [f"--param={name}={value}" for name, value in (PARAMETERS | parameters).items()]
        for row in succeed("genesis", "create-local", "new", "--base-port=0", "--rules", self.version, *options).json:
            member = self.members[row["name"]] = Member(row["name"])
            Path(row["home"]).rename(member.home)
        for member in self.members.values():
            member.configure()
            for other in self.members.values():
                if other is not member:
                    member.set("p2p", "peers", other.name, value=other.address("p2p"))
        self.custodian.set("vault", "replicas", HOLDER, value="")
        shutil.copy(self.custodian.home / "genesis", "genesis")

    def start(self):
        for member in self.validators:
            member.start()
        for member in self.validators:
            member.wait_ready()
        self.holder.start_vault()
        self.custodian.start_vault()

    def stop(self, how):
        for member in self.members.values():
            member.stop(how)
