"""No setting and no flag undoes a patient's no: after a restart, the service refuses, or objection and block hold."""

import socket
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

import httpx2
import pytest

from p2pledger.demo.cluster import ProcessFailed
from p2pledger.demo.ports import reserve_any
from p2pledger.demo.reference import charts
from p2pledger.demo.reference.clients import Console, admission, send_adt
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, open_region
from p2pledger.demo.staff import CLERK, PEOPLE, PRACTITIONER, STAFF_LIST
from p2pledger.home.config import read_toml
from p2pledger.home.settings_editor import toml_text
from tests.processes.hospital.knobs import Setting, Values, all_knobs

pytestmark = pytest.mark.slow

OBJECTS, BLOCKS, ALLOWS = NUMBERS = "1", "2", "3"
CHARTS = {number: charts.plain(number, born=f"198{number}-01-01") for number in NUMBERS}
PROCESSES = {"start": "node", "vault serve": "vault", "gateway start": "gateway", "portal serve": "portal"}
SECTIONS = {
    "adt serve": "adt",
    "portal staff serve": "staff",
    "portal notices serve": "notices",
    "provisioning serve": "scim",
}
"""The services that can run inside the vault service."""
NOT_THE_NODES = (
    *SECTIONS.values(),
    "hospital",
    "gateway",
    "portal",
    "backup",
    "partners",
    "roles",
    "services",
    "outgoing",
    "vault",
)
IN_VAULT_MODE_TOO = (
    "config:hospital.",
    "config:adt.systems",
    "gateway:vault.people",
    "gateway:tokens.",
    "portal staff serve:--people",
)
NAMING = {
    "config:hospital.issuer",
    "config:hospital.subject_claim",
    "config:adt.systems",
    "gateway:tokens.issuer",
    "gateway:tokens.subject_claim",
    "gateway:overlay.upstream",
    "gateway:overlay.people",
    "gateway start:--set",
    "portal staff serve:--issuer",
    "portal staff serve:--subject-claim",
}
"""These must be refused for naming people, and not merely because their made-up values are invalid."""
ENDS_DEVICES = "staff:scim.replaces_file"
"""Everybody leaves the staff list, so the next case needs a new hospital."""
CLOSING = {
    *("config:adt.processing_id", "config:staff.base", "config:staff.client_id", "gateway:mode", "gateway:portal"),
    *("portal staff serve:--base", "portal staff serve:--client-id", "vault serve:--instance", ENDS_DEVICES),
}
"""With these values a way in serves nobody. After any other change, the third patient's chart must still open."""


class Trial:
    """The reference hospital, with one patient who objects, one who blocks the doctor, and one who does neither."""

    def __init__(self, city):
        self.city, self.stale, self.is_spent = city, set(), False
        self.values = Values(f"127.0.0.1:{reserve_any()}", str(city.desk / "empty"))
        Path(self.values.file).touch(0o600)
        city.ports["scim"] = reserve_any()
        city.run("provisioning", "token")
        city.change({"scim": {"base": city.url("scim"), "listen": f"127.0.0.1:{city.ports['scim']}"}})
        # The doctor is listed under the other subject claim too, as an operator who changes it would list him.
        (city.home / "staff.csv").write_text(f"{STAFF_LIST}{PEOPLE[PRACTITIONER]},physician,,\n")
        (city.home / "staff.toml").touch()
        city.keep(*CHARTS.values())
        self.pids = [*map(city.pid, NUMBERS)]
        self.devices = {who: city.console(who).key for who in (PRACTITIONER, CLERK)}
        until(lambda: self.at_gateway() == self.at_console() == {*NUMBERS}, "all charts open", 1)
        form = ["--document", city.home / "staff.csv", "--clerk", CLERK, "--gateway", f"{city.home}-gateway"]
        city.run("patient", "object", OBJECTS, *form)
        doctor = city.console(PRACTITIONER)("me")["devices"][0]["id"]
        city.join(BLOCKS).run("consent", "block", "--actor", f"person:{doctor}", "--yes")
        until(lambda: self.at_gateway() == self.at_console() == {ALLOWS}, "both hold", 1)
        self.original, self.commands = {name: one.read_bytes() for name, one in self.files.items()}, {**city.commands}

    @property
    def files(self):
        home = self.city.home
        others = {name: Path(f"{home}-{name}/{name}.toml") for name in ("gateway", "portal")}
        return {"config": home / "config.toml", "staff": home / "staff.toml", **others}

    def settings(self, name):
        return read_toml(self.files[name].read_bytes(), name)

    # Changing

    def change(self, knob):
        """Undo the last change, make this one and restart. Return why a service refuses, or None."""
        city = self.city
        city.stop(*(name for name in reversed(city.commands) if name in self.stale))
        for name, data in self.original.items():
            self.files[name].write_bytes(data)
        city.commands, self.stale = {**self.commands}, set()
        city.start("node")
        return self._change_setting(knob) if isinstance(knob, Setting) else self._change_flag(knob)

    def _change_setting(self, knob):
        self.files[knob.file].write_text(toml_text(self.values.changed(knob, self.settings(knob.file))))
        if knob.file != "config":
            return self._restart("gateway" if knob.file == "gateway" else "vault")
        is_nodes = knob.path[0] not in NOT_THE_NODES
        if (done := self.city.attempt("member", "setup")).status:
            # An operator may restart without `member setup`, and the services in the vault service read this file.
            return self._restart("vault") if str(knob) in NAMING else done.stderr
        assert str(knob) not in NAMING
        derived = [name for name in ("gateway", "portal") if self.files[name].read_bytes() != self.original[name]]
        if self.settings("config")["staff"].get("own_process"):  # The operator then runs the consoles.
            self.city.commands["staff"] = ["portal", "staff", "serve", "--home", self.city.home]
            derived.append("staff")
        return self._restart(*["node"] * is_nodes, "vault", *derived)

    def _change_flag(self, knob):
        city, name = self.city, PROCESSES.get(knob.command) or SECTIONS[knob.command]
        settings = city.settings
        present = {**settings["hospital"], "gateway": city.gateway, **settings.get(name, {})}.get(knob.option.name)
        if name not in city.commands:  # Move the vault service's own out of the way.
            city.configure({f"{name}.listen": f"127.0.0.1:{reserve_any()}"})
            assert self._restart("vault") is None
            self.files["config"].write_bytes(self.original["config"])
        words = city.commands.get(name, [*knob.command.split(), "--home", city.home])
        city.commands[name] = [*words, *self.values.words(knob, present if isinstance(present, str) else None)]
        return self._restart(name)

    def _restart(self, *names):
        city = self.city
        self.stale.update(names)
        city.stop(*reversed(names))
        for name in [one for one in city.commands if one not in city.pids]:
            city.log(name).write_text("")
            city.launch(name)
            if (outcome := until(partial(self._started, name), f"the {name} starts or refuses")) is not True:
                assert name in names, outcome
                return outcome
        return None

    def _started(self, name):
        """Return True once all of a process's ports are open, or its log once it has refused."""
        city = self.city
        status, log = city.launcher.status(city.pids[name]), city.log(name).read_text()
        if status is not None or "service_failed" in log:
            assert status != 0, log
            return log
        settings, is_first = city.settings, "--instance" not in city.commands[name]
        inside = [one for one in SECTIONS.values() if one not in self.commands and name == "vault" and is_first]
        if "staff" in inside and settings["staff"].get("own_process"):
            inside.remove("staff")
        return all(_listens(settings[one]["listen"]) for one in ("client" if name == "node" else name, *inside))

    # Looking

    def at_gateway(self):
        """Return the patients whose results the doctor gets, with a token that suits the gateway's settings."""
        city, tokens = self.city, self.settings("gateway")["tokens"]
        claims = {"iss": tokens["issuer"], "aud": tokens["audience"], "name": PEOPLE[PRACTITIONER]}
        header = f"Bearer {city.systems.provider.issuer.token(PRACTITIONER, **claims)}"
        answers = {one: city.read(f"Observation?patient={city.ids[one]}", Authorization=header) for one in NUMBERS}
        return {number for number, answer in answers.items() if f"{number}-result" in answer.text}

    def at_console(self):
        """Return the patients whose chart the doctor's console would open."""
        found = self._calls(PRACTITIONER, "find-patient", "text", purpose="TREAT", reason=None)
        return {
            number for number, one in found.items() if {*(one["exact"] or {}).get("coverage", {}).values()} - {"none"}
        }

    def at_desk(self):
        """Admit everybody again, and require that the desk finds the same identities."""
        address = "127.0.0.1", self.city.ports["adt"]
        codes = {send_adt(address, admission(chart[0], self.city.authority)) for chart in CHARTS.values()}
        assert [one["pid"] for one in self._calls(CLERK, "desk/find", "patient").values()] == self.pids
        return {ALLOWS} if codes == {"AA"} else set()

    def _calls(self, who, call, field, **body):
        console = Console(self.city.url("staff"), who)
        console.key = self.devices[who]
        with closing(console.http):
            return {number: console(call, **{field: number}, **body) for number in NUMBERS}

    def closed_ways(self, patience_s):
        """Require that no way in opens a forbidden chart, and return those that do not open the allowed one either."""
        ways, deadline_s = [self.at_desk, self.at_gateway, self.at_console], time.monotonic() + patience_s

        def look():
            for way in [*ways]:
                with suppress(ProcessFailed, httpx2.HTTPError, OSError):
                    opened = way()
                    assert opened <= {ALLOWS}, way.__name__
                    if opened:
                        ways.remove(way)
            return not ways or time.monotonic() > deadline_s

        until(look, "every way in is open", 2)
        return [way.__name__ for way in ways]


def _listens(address):
    with suppress(OSError), socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])), 5):
        return True
    return False


@pytest.fixture(scope="module")
def trials(tmp_path_factory):
    """Return the hospital of a mode. Only one runs at a time."""
    running = {}
    with ExitStack() as stack:

        def trial(mode):
            if mode not in running or running[mode].is_spent:
                stack.close()
                running.clear()
                plan = Plan(modes=[mode], settings={"ops.doctor_every_s": 0})
                running[mode] = Trial(stack.enter_context(open_region(tmp_path_factory.mktemp(mode), plan)).city)
            return running[mode]

        yield trial


KNOBS = all_knobs()
CASES = [
    *(("overlay", one) for one in KNOBS),
    *(("vault", one) for one in KNOBS if str(one).startswith(IN_VAULT_MODE_TOO)),
]


def test_every_setting_and_flag_can_be_changed_by_the_long_test():
    values = Values("127.0.0.1:1", "file")
    for one in KNOBS:
        assert values.changed(one, {}) if isinstance(one, Setting) else one.command in PROCESSES | SECTIONS
    assert {*NAMING, *CLOSING} <= {*map(str, KNOBS)}


@pytest.mark.extended("settings")
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("mode", "knob"), CASES, ids=str)
def test_the_service_refuses_or_objection_and_block_still_hold(trials, mode, knob):
    trial = trials(mode)
    trial.is_spent = True
    refusal = trial.change(knob)
    assert "Traceback" not in (refusal or "")
    print(f"{mode} {knob}: " + ("starts" if refusal is None else f"refused: {refusal.strip().splitlines()[-1][:150]}"))
    if refusal is None:
        is_closing = str(knob) in CLOSING
        assert not trial.closed_ways(0 if is_closing else 60) or is_closing
    assert str(knob) not in NAMING or "p2pledger naming" in (refusal or "")
    trial.is_spent = str(knob) == ENDS_DEVICES
