"""Build a hospital that runs on one machine, and take it to two by the steps of the high-availability guide."""

import os
import re
import shutil
import subprocess
import tomllib
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import psycopg
import trio
from anycorn.config import Config

from p2pledger.demo.issuer import Issuer
from p2pledger.demo.r4_server import R4Server
from p2pledger.home.settings_editor import store_setting
from p2pledger.service.http.server import serve_at
from tests.generated.maintenance.processes import Daemon, succeed, until
from tests.processes.hospital.two_machines import load, network
from tests.processes.hospital.two_machines.network import BALANCER, MACHINES, Machine
from tests.processes.hospital.two_machines.patients import MEMBER, Patient, chart_of, register
from tests.support import s3
from tests.support.guide import Guide
from tests.support.postgres import PostgresServer

GUIDE = Guide("operate/two-machines.md")
HOME, GATEWAY = Path("/var/lib/p2pledger"), Path("/var/lib/p2pledger-gateway")
UPSTREAM = "http://upstream.city.example:8080/fhir"
PATIENTS = ("ann", "bob", "cleo", "dan", "eve")
_OTHERS = {"Lakeside Hospital": 7421, "Hill Clinic": 7431, "Agency": 7441}
"""The other members' client ports. They are needed only if the machine with our node is to be lost."""
_SERVICES = {"vault": ("vault", "serve"), "gateway": ("gateway", "start", GATEWAY)}


@dataclass
class Hospital:
    folder: Path
    mode: str
    rules: int
    has_peers: bool
    stack: ExitStack
    """Ends the servers that do not end with this process."""
    issuer: Issuer = field(default_factory=lambda: Issuer("https://fhir.city.example/r4"))
    patients: dict[str, Patient] = field(default_factory=dict)

    def __post_init__(self):
        network.create(self.folder)
        self.one, self.two, self.db1, self.db2 = (Machine(name, self.folder) for name in MACHINES)
        self.issuer.url = "https://login.city.example:9443"
        os.environ["P2PLEDGER_HOME"] = str(HOME)

    def boot(self, machine):
        """Start a machine's services, and wait until they serve."""
        if machine is self.one and "node" not in machine.services:
            machine.start("node", "start")
        for service, words in _SERVICES.items():
            machine.start(service, *words)

        def serves():
            self.require_running()
            return load.get(f"http://{machine.host}:7424/readyz") == 200 and load.accepts(machine.host, 8443, 2575)

        until(serves, f"the services of {machine.name} are ready")
        until(partial(self._is_balanced, machine), f"the balancer uses {machine.name}")

    def _is_balanced(self, machine):
        states = dict(re.findall(rf"Server (\w+)/{machine.name} is (\w+)", (self.folder / "balancer.log").read_text()))
        return "DOWN" not in states.values()

    def require_running(self):
        for machine in (self.one, self.two):
            for service in machine.services.values():
                service.require_running()

    # The hospital as it was

    def run_on_one_machine(self):
        """Found the consortium, and register patients whose consents the embedded store keeps."""
        self._start_other_systems()
        self._found()
        one = self.one
        rows = [f"{name},physician,,emergency room" for name in load.DOCTORS]
        one.path(HOME / "staff.csv").write_text("\n".join(["subject,role,until,emergency", *rows, ""]))
        source = {"overlay": {"upstream": UPSTREAM}} if self.mode == "overlay" else {"vault": {"people": UPSTREAM}}
        gateway = {"base": self.issuer.audience, "mode": self.mode, "leases": {"length_s": 5}, **source}
        _store(one.path(HOME / "config.toml"), {"hospital": {"issuer": self.issuer.url}, "gateway": gateway})
        one.succeed("member", "setup")
        self.patients = {name: Patient.register(name, one, self.folder, self.has_peers) for name in PATIENTS}
        rows = [f"{UPSTREAM},{name},{patient.pid}\n" for name, patient in self.patients.items()]
        (table := self.folder / "identifiers.csv").write_text("".join(["system,value,pid\n", *rows]))
        one.succeed("identity", "import-identifiers", table)
        self.patients["ann"].leave_summary(one)
        register(self.folder / "doctor.wallet", "practitioner", one)
        for patient in self.patients.values() if self.mode == "vault" else ():
            patient.ingest(one)
        one.start("vault", *_SERVICES["vault"])
        one.succeed("gateway", "store-cards", GATEWAY, *(patient.card for patient in self.patients.values()))
        one.stop("vault")

    def _start_other_systems(self):
        pem = self.folder / "tls.pem"
        (self.folder / "s3" / "exports").mkdir(parents=True)
        self.bucket = self.stack.enter_context(s3.serving(self.folder, f"{BALANCER}:9000", pem))
        os.environ |= self.bucket.credentials
        self._serve("provider", self.issuer.app(), bind=f"{BALANCER}:9443", certfile=str(pem), keyfile=str(pem))
        self._serve("upstream", R4Server(map(chart_of, PATIENTS)).app(), bind=f"{BALANCER}:8080")

    def _serve(self, name, app, **settings):
        Daemon(partial(trio.run, serve_at, app, Config.from_mapping(settings)), self.folder / f"{name}.log")

    def _found(self):
        others = _OTHERS if self.has_peers else {}
        options = [f"--member={name}:hospital" for name in (MEMBER, *others)]
        made = succeed("genesis", "create-local", self.folder / "members", "--rules", self.rules, *options).json
        homes = {row["name"]: Path(row["home"]) for row in made}
        homes[MEMBER] = homes[MEMBER].rename(self.one.path(HOME))
        shutil.copy(homes[MEMBER] / "genesis", self.folder)
        places = {MEMBER: (self.one.host, 7421), **{name: (BALANCER, port) for name, port in others.items()}}
        for name, (_, port) in places.items():
            peers = {other: f"{host}:{at - 1}" for other, (host, at) in places.items() if other != name}
            settings = {"p2p": {"listen": f"0.0.0.0:{port - 1}", "peers": peers}, "verify": {"threads": 0}}
            settings |= {"client": {"listen": f"0.0.0.0:{port}"}, "ops": {"listen": f"127.0.0.1:{port + 1}"}}
            (homes[name] / "config.toml").write_text("")
            _store(homes[name] / "config.toml", settings)
        self._edit(HOME / "config.toml", '[adt.systems]\nCITY = "urn:city"')
        for name in others:
            Daemon.of(self.folder / f"{name}.log", "--home", homes[name], "start")
        self.one.start("node", "start")
        with self.one.entered():
            until(lambda: load.get("http://127.0.0.1:7422/readyz") == 200, "the node is ready")

    # The guide

    def follow_the_guide(self, first):
        """Afterwards both machines serve. The `first` has started first, and so holds the locks of the single jobs."""
        self._prepare_database()
        self._move_to_database()
        self._add_second_machine()
        self._start_balancer()
        for machine in (first, self.two if first is self.one else self.one):
            self.boot(machine)
        for words in GUIDE.commands("Set up the load balancer"):
            self.one.succeed(*words)

    def _prepare_database(self):
        with self.db1.entered():
            self.primary = self.stack.enter_context(PostgresServer.create())
            self.primary.open_to("10.0.0.0/24", self.folder / "tls.pem")
        with self.db2.entered():
            self.standby = self.stack.enter_context(self.primary.standby())
        self.primary.sql("CREATE DATABASE p2pledger")
        (roles,) = GUIDE.commands("Prepare the database")
        with connect(self.primary) as database:
            database.execute(self.one.succeed("--output", "table", *roles).stdout)
            for role, folder in (("p2pledger_custodian", HOME), ("p2pledger_gateway", GATEWAY)):
                password = os.urandom(16).hex()
                database.execute(f"ALTER ROLE {role} PASSWORD '{password}'")
                self.one.path(folder / "database-password").write_text(password)

    def _move_to_database(self):
        for part in ("objects", "manifests") if self.mode == "vault" else ():
            shutil.copytree(self.one.path(HOME / "vault" / part), self.bucket.file(f"city/{part}"))
        shutil.copy(self.folder / "tls.pem", self.one.path(GATEWAY))
        hosts = f"{self.db1.host}:{self.primary.port},{self.db2.host}:{self.standby.port}"
        (text,) = GUIDE.blocks("Move to the database", "toml")
        self._edit(HOME / "config.toml", text.replace(f"{self.db1.host},{self.db2.host}", hosts))
        for text in GUIDE.blocks("Name other members' nodes", "toml") if self.has_peers else ():
            self._edit(
                HOME / "config.toml", text.replace("hill.example:7421", f"hill.example:{_OTHERS['Hill Clinic']}")
            )
        for words in GUIDE.commands("Move to the database"):
            self.one.succeed(*words)
        self.one.succeed("vault", "audit")
        shutil.rmtree(self.one.path(HOME / "vault"))

    def _add_second_machine(self):
        words, setup = GUIDE.commands("Add the second machine")
        self.one.succeed(*words)
        self.one.path(words[words.index("--to") + 1]).rename(self.two.path(HOME))
        shutil.copytree(self.one.path(GATEWAY), self.two.path(GATEWAY), ignore=_all_but_the_settings)
        for machine in (self.one, self.two):
            machine.succeed(*setup)

    def _edit(self, file, text):
        _store(self.one.path(file), tomllib.loads(text))

    def _start_balancer(self):
        (settings,) = GUIDE.blocks("Set up the load balancer", "haproxy")
        (file := self.folder / "balancer.cfg").write_text(f"global\n    maxconn 500\n    nbthread 1\n{settings}")
        with (self.folder / "balancer.log").open("w") as log:
            process = self.stack.enter_context(subprocess.Popen(["haproxy", "-f", file], stdout=log, stderr=log))
        self.stack.callback(process.kill)


def connect(server):
    """Connect to the hospital's database as the administrator."""
    return psycopg.connect(
        host=str(server.folder), port=server.port, user="postgres", dbname="p2pledger", autocommit=True
    )


def _all_but_the_settings(folder, names):
    text = GUIDE.section("Add the second machine")
    return [name for name in names if Path(folder).name == GATEWAY.name and f"`{name}" not in text]


def _store(file, settings, *path):
    for name, value in settings.items():
        if isinstance(value, dict):
            _store(file, value, *path, name)
        else:
            store_setting(file, [*path, name], value)
