"""One running member, and what its operator, its staff and its patients do there. Failures raise ProcessFailed."""

import json
import os
import signal
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Literal

import httpx2

from p2pledger.demo.cluster import ProcessFailed
from p2pledger.demo.ports import reserve_any
from p2pledger.demo.r4_server import BASE
from p2pledger.demo.records import NATIONAL_NUMBERS
from p2pledger.demo.reference.charts import Chart, Resource
from p2pledger.demo.reference.clients import Console, admission, send_adt
from p2pledger.demo.reference.launcher import WAIT_S_MAX, Done, Launcher, until
from p2pledger.demo.reference.systems import Systems
from p2pledger.demo.sign_in import PasswordlessProvider
from p2pledger.demo.staff import CLIENT, OFFICER, OPERATOR, PEOPLE, PRACTITIONER, STAFF_LIST
from p2pledger.home.config import read_toml
from p2pledger.home.settings_editor import put_setting, toml_text
from p2pledger.portal.staff.sign_in import RETURN_PATH
from p2pledger.wallet.keyring import Wallet

Mode = Literal["overlay", "vault"]
_PORTS = (
    "vault",
    "vault ops",
    "gateway",
    "gateway ops",
    "portal",
    "portal ops",
    "staff",
    "staff ops",
    "adt",
    "notices",
)
_TRY_LATER = 75
_TRANSACTION_ENTRIES = 500


class RunningMember:
    """A member's home and its processes."""

    def __init__(self, launcher: Launcher, name: str, home: Path, resources: ExitStack) -> None:
        self.launcher, self.name, self.home, self.resources = launcher, name, home, resources
        self.http = resources.enter_context(httpx2.Client(trust_env=False, timeout=WAIT_S_MAX))
        self.pids: dict[str, int] = {}
        """The running processes, by name."""
        self.commands: dict[str, Sequence[object]] = {"node": ["start", "--home", home]}
        self.ready_urls = {"node": f"http://{self.settings['ops']['listen']}/livez"}

    @property
    def settings(self) -> dict[str, Any]:
        """What config.toml says."""
        return read_toml((self.home / "config.toml").read_bytes(), "config.toml")

    def configure(self, changes: Mapping[str, object]) -> None:
        """Edit config.toml. `changes` has values by dotted name; None removes a whole section."""
        settings = self.settings
        for name, value in changes.items():
            put_setting(settings, name.split("."), value)
        (self.home / "config.toml").write_text(
            toml_text({key: one for key, one in settings.items() if one is not None})
        )

    def attempt(self, *words: object) -> Done:
        """Run a command in the home, whatever comes of it."""
        return self.launcher.run(*words, "--home", self.home)

    def run(self, *words: object) -> Any:
        """Run a command that must succeed, and return its JSON. It is repeated while it says to try again later."""
        done = until(lambda: None if (one := self.attempt(*words)).status == _TRY_LATER else one, f"{words} works", 0.5)
        return done.checked().json

    def launch(self, *names: str) -> None:
        """Start these processes, or all that are not running, without waiting for them."""
        for name in names or self.commands:
            if name not in self.pids:
                self.pids[name] = self.launcher.start(self.commands[name], self.log(name), self.log(name))

    def start(self, *names: str) -> None:
        """Start these processes, or all that are not running, one after the other as systemd does."""
        for name in names or self.commands:
            self.launch(name)
            until(partial(self._is_ready, name), f"the {name} of {self.name} is ready; see {self.log(name)}")

    def stop(self, *names: str, by: signal.Signals = signal.SIGTERM) -> list[int]:
        """Stop these processes, and return their exit statuses."""
        pids = [self.pids.pop(name) for name in names if name in self.pids]
        for pid in pids:
            if self.launcher.status(pid) is None:
                os.kill(pid, by)
        return [self.launcher.wait(pid) for pid in pids]

    def log(self, name: str) -> Path:
        """Return the file with a process's output."""
        return self.home.with_name(f"{self.home.name}.{name}.log")

    def _is_ready(self, name: str) -> bool:
        if (status := self.launcher.status(self.pids[name])) is not None:
            del self.pids[name]
            raise ProcessFailed(f"the {name} of {self.name} exited with {status}: {self.log(name).read_text()[-2000:]}")
        with suppress(httpx2.HTTPError):
            return self.http.get(self.ready_urls[name]).status_code == 200
        return False


class Hospital(RunningMember):
    """A member with all services."""

    def install(self, mode: Mode, upstream: str | None, settings: Mapping[str, object], *, has_pages: bool) -> None:
        """Start the hospital's own systems, and write config.toml and the staff list."""
        self.mode, self.authority = mode, self.name.split()[0].upper()
        self.record_numbers = f"https://{self.authority.lower()}.example/mrn"
        self.ports = ports = {name: reserve_any() for name in (*_PORTS, "provider", "fhir", "smtp")}
        self.gateway, self.portal = f"{self.url('gateway')}/r4", f"http://localhost:{ports['portal']}"  # for passkeys
        self.upstream = upstream or self.url("fhir") + BASE
        self.systems = Systems(
            PasswordlessProvider(self.url("provider"), CLIENT, self.url("staff") + RETURN_PATH, PEOPLE)
        )
        self.resources.enter_context(self.systems.running(ports["provider"], ports["fhir"], ports["smtp"]))
        self.desk = self.home.with_name(f"{self.home.name}.desk")
        """A private folder for wallets and other files."""
        self.desk.mkdir(mode=0o700)
        self.ids: dict[str, str] = {}
        """Each admitted patient's id at the gateway, by record number."""
        self._confirmed: dict[str, str] = {}
        self._consoles: dict[str, Console] = {}
        (self.home / "staff.csv").write_text(STAFF_LIST)
        at = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
        source: Resource = {"overlay": {"upstream": self.upstream}} if mode == "overlay" else {"mode": "vault"}
        self.configure(
            {
                "hospital": {"host": "127.0.0.1", "issuer": self.url("provider")},
                "vault": {"listen": at["vault"], "ops_listen": at["vault ops"], "identifiers": NATIONAL_NUMBERS},
                "adt": {"listen": at["adt"], "systems": {self.authority: self.record_numbers}},
                "gateway": {"base": self.gateway, "listen": at["gateway"], "ops_listen": at["gateway ops"], **source},
            }
        )
        self.commands |= {
            "vault": ["vault", "serve", "--home", self.home],
            "gateway": ["gateway", "start", f"{self.home}-gateway"],
        }
        if has_pages:
            self.configure(
                {
                    "portal": {"base": self.portal, "listen": at["portal"], "ops_listen": at["portal ops"]},
                    "staff": {"base": self.url("staff"), "listen": at["staff"], "operators": [OPERATOR]},
                    "notices": {
                        "smtp": at["smtp"],
                        "security": "none",
                        "sender": "notices@example.org",
                        "listen": at["notices"],
                    },
                }
            )
            self.commands["portal"] = ["portal", "serve", "--folder", f"{self.home}-portal"]
        self.configure(settings)
        if self.settings.get("staff", {}).get("own_process"):
            self.commands["staff"] = ["portal", "staff", "serve", "--home", self.home, "--ops-listen", at["staff ops"]]
        self.ready_urls |= {name: f"{self.url(f'{name} ops')}/readyz" for name in ("vault", "portal", "staff")}
        self.ready_urls["gateway"] = f"{self.gateway}/metadata"

    def url(self, port: str) -> str:
        """Return the URL of one of `ports`."""
        return f"http://127.0.0.1:{self.ports[port]}"

    # The operator

    def change(self, settings: Mapping[str, object]) -> None:
        """Change settings as the manual says: edit config.toml, run `member setup`, and restart the services."""
        self.configure(settings)
        self.run("member", "setup")
        for name in reversed([name for name in self.commands if name != "node"]):
            self.stop(name)
        self.start()

    def findings(self) -> list[str]:
        """Return what `doctor` finds wrong."""
        return [one["reason"] for one in self.attempt("doctor").json["findings"]]

    # The hospital's systems

    def keep(self, *charts: Chart) -> None:
        """Admit patients over ADT, and put their records on the FHIR server or into the vault."""
        for patient, *records in charts:
            first, *others = patient["identifier"]
            numbered = patient | {"identifier": [{**first, "system": self.record_numbers}, *others]}
            self.admit(numbered)
            self.store(first["value"], [numbered, *records])

    def admit(self, patient: Resource) -> None:
        """Send the admission for a Patient, whose first identifier is the record number."""
        if (code := send_adt(("127.0.0.1", self.ports["adt"]), admission(patient, self.authority))) != "AA":
            raise ProcessFailed(f"the admission was answered with {code}; see {self.log('vault')}")
        number = patient["identifier"][0]["value"]
        self.ids[number] = patient["id"] if self.mode == "overlay" else number

    def store(self, number: str, records: Sequence[Resource]) -> None:
        """Add records to an admitted patient's chart."""
        if self.mode == "vault":
            file, entries = self.desk / f"{number}.json", [{"resource": one} for one in records]
            file.write_text(json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}))
            until(lambda: any(self.home.glob("shares/share-*")), "the validators have a threshold key")
            self.run("record", "ingest", file, "--yes", "--patient", self.pid(number))
        elif self.upstream == self.url("fhir") + BASE:
            for one in records:
                self.systems.server.put(one)
        else:
            puts = [
                {"resource": one, "request": {"method": "PUT", "url": f"{one['resourceType']}/{one['id']}"}}
                for one in records
            ]
            for at in range(0, len(puts), _TRANSACTION_ENTRIES):
                bundle = {
                    "resourceType": "Bundle",
                    "type": "transaction",
                    "entry": puts[at : at + _TRANSACTION_ENTRIES],
                }
                if (answer := self.http.post(self.upstream, json=bundle)).status_code != 200:
                    raise ProcessFailed(f"the FHIR server refuses a chart: {answer.text[:500]}")

    # Staff

    def read(self, path: str, who: str = PRACTITIONER, **headers: str) -> httpx2.Response:
        """Send a GET to the gateway. An underscore in the name of a header stands for a hyphen."""
        return self.request("GET", path, None, who, **headers)

    def results(self, number: str, who: str = PRACTITIONER, **headers: str) -> list[str] | int:
        """Return the ids on the first page of a patient's Observations, or the status with which they are refused."""
        answer = self.read(f"Observation?patient={self.ids[number]}", who, **headers)
        if answer.status_code != 200:
            return answer.status_code
        found = (entry["resource"] for entry in answer.json().get("entry", ()))
        return sorted(one["id"] for one in found if one["resourceType"] == "Observation")

    def request(self, method: str, path: str, body: object, who: str = PRACTITIONER, **headers: str) -> httpx2.Response:
        """Send any request to the gateway, as somebody who has just signed in with a second factor."""
        issuer = self.systems.provider.issuer
        token = issuer.token(who, "user/*.cruds", aud=self.gateway, amr=["mfa"], auth_time=int(time.time()))
        sent = {"Authorization": f"Bearer {token}", "Content-Type": "application/fhir+json"}
        sent |= {name.replace("_", "-"): value for name, value in headers.items()}
        url = path if path.startswith(self.gateway) else f"{self.gateway}/{path}".rstrip("/")
        return self.http.request(method, url, json=body, headers=sent)

    def sign_in_url(self, who: str) -> str:
        """Return the address at which a browser signs in as this person, and asks for a device."""
        return f"{self.url('staff')}/staff/sign-in?as={who}#new-device"

    def console(self, who: str) -> Console:
        """Return somebody's staff console, with an approved device."""
        if who not in self._consoles:
            self._consoles[who] = console = Console(self.url("staff"), who)
            self.resources.callback(console.http.close)
            if who != OPERATOR:
                device, draft = self.wallet(who), self.desk / f"{who}.draft"
                device.run(
                    "identity", "register", "--kind", "auditor" if who == OFFICER else "practitioner", "--to", draft
                )
                key = Wallet.load(device.file).at(bytes.fromhex(console("me")["organisation"])).signing
                console.add_device(key, draft.read_text(), self.console(OPERATOR))
        return self._consoles[who]

    def pid(self, number: str) -> str:
        """Return an admitted patient's id, once the chain has it."""

        def confirmed() -> str | None:
            shown = self.run("patient", "show", f"{self.record_numbers}|{number}")
            return None if "yet to confirm" in shown["state"] else str(shown["pid"])

        if number not in self._confirmed:
            self._confirmed[number] = until(confirmed, f"the chain has patient {number}", 0.5)
        return self._confirmed[number]

    # Patients

    def wallet(self, name: str) -> "Person":
        """Return the owner of a wallet, which is created when it is first named."""
        if not (file := self.desk / f"{name}.wallet").exists():
            self.launcher.run("wallet", "init", file, "--no-passphrase").checked()
        return Person(self, file)

    def join(self, number: str, known: "Person | None" = None) -> "Person":
        """Let a patient claim her record, with a new wallet or with the one that she has from another hospital."""
        patient = self.wallet(number) if known is None else Person(self, known.file)
        (issued,) = self.run("patient", "claim-code", self.pid(number))
        patient.run("wallet", "claim", issued["code"])
        return patient


@dataclass(frozen=True, slots=True)
class Person:
    """Somebody with a wallet, at one hospital."""

    hospital: Hospital
    file: Path

    def run(self, *words: object) -> Any:
        """Run a command as this person, and return its JSON."""
        return self.hospital.run(*words, "--wallet", self.file, "--at", self.hospital.name)
