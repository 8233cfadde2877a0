"""A stand-in for systemctl that runs the shipped units, because systemd cannot run without the host's control groups.

It honours the units' commands, account, environment, conditions, order and readiness notification, and the paths that
they may write and see. It restarts nothing, filters no system calls, fires no timer, and has no boot. Unlike
systemctl, it fails if any unit of a target does. Each service's pid and log are in /run/units.
"""

import ctypes
import os
import select
import shlex
import signal
import socket
import subprocess
import sys
from collections import defaultdict
from graphlib import TopologicalSorter
from pathlib import Path

UNITS, RUN = Path(__file__).parents[3] / "packages" / "systemd", Path("/run/units")
_WRITABLE = ("/var/lib", "/mnt", "/srv")
"""Where the account could write if the unit did not forbid it."""
_PIDFD_OPEN = 434


def pidfd_open(pid):
    """Return a descriptor that is readable once the process has ended. Some builds of Python lack `os.pidfd_open`."""
    if (descriptor := ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


def settings_of(unit):
    settings = defaultdict(list)
    for line in (UNITS / unit).read_text().splitlines():
        name, _, value = line.partition("=")
        settings[name].append(value)
    return settings


def related(unit, relation):
    return [other for line in settings_of(unit)[relation] for other in line.split() if (UNITS / other).exists()]


def writable_paths(settings):
    """Return the paths in ReadWritePaths. One that starts with a hyphen is ignored if it is missing at the start."""
    return [path for line in settings["ReadWritePaths"] for path in line.split()]


def named(pattern):
    found = [path.name for path in UNITS.glob(pattern if "." in pattern or "*" in pattern else f"{pattern}.service")]
    return found or sys.exit(f"Unit {pattern} not found.")


def in_order(units):
    order = TopologicalSorter({unit: related(unit, "After") for unit in units}).static_order()
    return [unit for unit in order if unit in units and unit.endswith(".service")]


def start(units):
    wanted = [other for one in units for other in related(one, "Wants")]
    for unit in in_order([*units, *wanted]):
        settings = settings_of(unit)
        if not (RUN / f"{unit}.pid").exists() and holds(settings["ConditionPathExists"]):
            start_service(unit, settings)


def holds(conditions):
    """Of the conditions that start with a bar, one is enough."""
    either = [one[1:] for one in conditions if one.startswith("|")]
    return any(map(os.path.exists, either or ["/"])) and all(os.path.exists(one) for one in conditions if one[0] != "|")


def start_service(unit, settings):
    assert settings["Type"] in (["notify"], ["oneshot"]) and not any(
        os.path.exists(one[1:]) for one in settings["EnvironmentFile"]
    )
    environment = dict(one.split("=", 1) for one in settings["Environment"]) | {"PATH": os.environ["PATH"]}
    with (RUN / f"{unit}.log").open("a") as log, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices:
        options = {"stdout": log, "stderr": log, "umask": int(settings["UMask"][0], 8), "start_new_session": True}
        for command in settings["ExecStartPre"]:  # A failure is an error here, even if systemd would ignore it.
            subprocess.run(confined(command.removeprefix("-"), settings), env=environment, check=True, **options)
        if settings["Type"] == ["oneshot"]:
            subprocess.run(confined(settings["ExecStart"][0], settings), env=environment, check=True, **options)
            return
        notices.bind(f"\0{unit}")
        environment["NOTIFY_SOCKET"] = f"@{unit}"
        process = subprocess.Popen(confined(settings["ExecStart"][0], settings), env=environment, **options)
        (RUN / f"{unit}.pid").write_text(str(process.pid))
        ended = pidfd_open(process.pid)
        while ended not in select.select([notices, ended], [], [])[0]:
            if b"READY=1" in notices.recv(4096).splitlines():
                return
    sys.exit(f"Job for {unit} failed: {(RUN / f'{unit}.log').read_text()[-1500:]}")


def confined(command, settings):
    """Return a command line that runs the command as the unit's account, in the unit's view of the files."""
    assert settings["ProtectSystem"] == ["strict"]
    script = [f"mount --bind /var/lib/{one} /var/lib/{one}" for one in settings["StateDirectory"]]
    hidden = [one.removeprefix("-") for one in settings["InaccessiblePaths"]]
    script += [f"mount -t tmpfs -o mode=0 none {one}" for one in hidden if os.path.exists(one)]
    for name, _, file in (one.partition(":") for one in settings["LoadCredential"]):
        script += [f"install -D -m 444 {file} /run/credentials/{name}", "CREDENTIALS_DIRECTORY=/run/credentials"]
    script += [f"mount -o remount,bind,ro {one}" for one in _WRITABLE]
    for one in writable_paths(settings):
        if not one.startswith("-") or os.path.exists(one[1:]):
            path = one.removeprefix("-")
            script += [f"mount --rbind {path} {path}", f"mount -o remount,bind,rw {path}"]
    script += [f"cd {one}" for one in ["/", *settings["WorkingDirectory"]]]
    user, group = ["61234"] * 2 if settings["DynamicUser"] else [*settings["User"], *settings["Group"]]
    account = ["setpriv", "--reuid", user, "--regid", group, "--clear-groups"]
    return ["unshare", "--mount", "sh", "-ec", "\n".join([*script, f"exec {shlex.join(account)} {command}"])]


def stop(units):
    parts = [path.name for path in UNITS.iterdir() if set(related(path.name, "PartOf")) & set(units)]
    for unit in reversed(in_order([*units, *parts])):
        if (file := RUN / f"{unit}.pid").exists():
            ended = pidfd_open(pid := int(file.read_text()))
            os.kill(pid, signal.SIGTERM)
            select.select([ended], [], [])
            file.unlink()


_ACTIONS = {
    "start": [start],
    "stop": [stop],
    "restart": [stop, start],
    "enable": [],
    "enable --now": [start],
    "disable": [],
}


def main(verb, *words):
    units = [unit for word in words if not word.startswith("-") for unit in named(word)]
    for action in _ACTIONS[" ".join([verb, *(word for word in words if word.startswith("-"))])]:
        action(units)


if __name__ == "__main__":
    main(*sys.argv[1:])
