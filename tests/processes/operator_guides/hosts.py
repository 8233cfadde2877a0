"""Machines that look as if the Debian package had just been installed, each with a root shell.

They run this checkout instead of the package's copy. Create them only inside private namespaces.
"""

import os
import select
import shlex
import signal
import stat
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from p2pledger.cli.common.exit_statuses import TRY_LATER
from tests.generated.maintenance.processes import Failure, note
from tests.processes.hospital.two_machines.network import Machine
from tests.support.namespaces import sh

ROOT = (Path(__file__).parents[3]).resolve()
PATIENCE_S = 600
"""The chain keeps its default timers, with which a restored node waits about two minutes for its key share."""
_PAUSE_S = 10
"""The pause before a command is repeated. Each attempt costs a second of CPU, which slows down what it waits for."""
_PROGRAM = {path for one in (sys.base_prefix, ROOT, sys.prefix) for path in (Path(one), Path(one).resolve())}
"""The folders that the account p2pledger needs in order to run this checkout, also under the names of their links."""
_PRIVATE = [Path(one) for one in ("/mnt", "/opt", "/run", "/srv", "/tmp")]
_PATH = "/opt/stand-ins:/opt/p2pledger/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class Outcome:
    status: int
    output: str


class Host:
    def __init__(self, name, address, folder, account_id):
        self.name, self._disk = name, folder / name
        self._disk.mkdir()
        self.machine = Machine(name, self._disk, address)
        self._install(account_id)
        self.path("/run/units").mkdir(parents=True)
        self.path("/srv/admin").mkdir(0o700, parents=True)
        self.path("/tmp").mkdir()
        self.path("/tmp").chmod(0o1777)
        with self.machine.entered():
            self._mount()
            self._shell = subprocess.Popen(
                ["bash", "-O", "expand_aliases"],
                cwd="/srv/admin",  # Like root's home, it is closed to the account p2pledger.
                env={"PATH": _PATH},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                bufsize=0,
                start_new_session=True,
            )
        self._shell.stdin.write(b"trap : INT\n")

    def path(self, inside):
        """Return where one of this machine's own files is for the test."""
        return self._disk / Path(inside).relative_to("/")

    def _install(self, account_id):
        """Put the programs in place, and let the package's own script create the account and its folders."""
        program = f"#!{sys.executable}\nfrom p2pledger.cli.main import main\n\nmain()\n"
        stand_in = shlex.join(
            [sys.executable, "-IS", str(ROOT / "tests" / "processes" / "operator_guides" / "systemctl.py")]
        )
        files = {
            "/opt/p2pledger/bin/p2pledger": program,
            "/opt/stand-ins/systemctl": f'#!/bin/sh\nexec {stand_in} "$@"\n',
            "/etc/passwd": "root:x:0:0::/root:/bin/bash\n",
            "/etc/group": "root:x:0:\n",
            "/etc/login.defs": f"SYS_UID_MAX {account_id}\nSYS_GID_MAX {account_id}\n",
        }
        for file, text in files.items():
            self.path(file).parent.mkdir(parents=True, exist_ok=True)
            self.path(file).write_text(text)
            self.path(file).chmod(0o755)
        self.path("/var").mkdir()
        self.path("/var/lib").symlink_to(self.machine.path("/var/lib"))
        sh("env", f"DPKG_ROOT={self._disk}", f"PATH={_PATH}", "sh", ROOT / "packages/debian/postinst", "configure")
        assert self.path("/var/lib/p2pledger").stat().st_uid == account_id

    def _mount(self):
        """Cover the private folders, and any closed ones above the program, so that only the program shows through."""
        for file in ("/etc/passwd", "/etc/group"):
            sh("mount", "--bind", self.path(file), file)
        closed = {above for one in _PROGRAM for above in one.parents if not above.stat().st_mode & stat.S_IXOTH}
        covered = {*_PRIVATE, *closed}
        covered = {one for one in covered if covered.isdisjoint(one.parents)}
        for folder in sorted(covered, key=self._disk.is_relative_to):  # The one that hides our own files is last.
            self.path(folder).mkdir(parents=True, exist_ok=True)
            for kept in sorted(one for one in _PROGRAM if one.is_relative_to(folder)):
                self.path(kept).mkdir(parents=True, exist_ok=True)
                sh("mount", "--rbind", kept, self.path(kept))
            sh("mount", "--rbind", self.path(folder), folder)

    def begin(self, command):
        """Type a command, and do not wait for it."""
        note(f"{self.name}# {command}")
        self.path("/run/output").write_text("")
        self._shell.stdin.write(f"{{ {command}\n}} < /dev/null > /run/output 2>&1; echo $?\n".encode())

    @property
    def output(self):
        """What the last command has printed so far."""
        return self.path("/run/output").read_text()

    def press_ctrl_c(self):
        os.killpg(self._shell.pid, signal.SIGINT)

    def finish(self):
        """Wait for the last command. Raise Failure if it hangs or crashes."""
        has_ended = select.select([self._shell.stdout], [], [], PATIENCE_S)[0]
        if not has_ended or "Traceback (most recent call last)" in self.output:
            raise Failure(f"a command on {self.name} hangs or has crashed: {self.output}")
        outcome = Outcome(int(self._shell.stdout.readline()), self.output)
        note(f"[status {outcome.status}]\n{outcome.output}")
        return outcome

    def run(self, command):
        self.begin(command)
        return self.finish()

    def succeed(self, command, is_worth_repeating=lambda done: done.status == TRY_LATER):
        """Run a command that must succeed, and return its output."""
        deadline_s = time.monotonic() + PATIENCE_S
        while (is_pending := is_worth_repeating(done := self.run(command))) and time.monotonic() < deadline_s:
            time.sleep(_PAUSE_S)
        if is_pending or done.status:
            raise Failure(f"'{command}' on {self.name} exited with {done.status}: {done.output}")
        return done.output

    def services(self):
        return {file.stem: int(file.read_text()) for file in self.path("/run/units").glob("*.pid")}

    def cut_power(self):
        """Kill the services, whose parent this process has become. Return those that had ended by themselves."""
        self.machine.cut_power()
        ended = []
        for unit, pid in self.services().items():
            self.path(f"/run/units/{unit}.pid").unlink()
            os.kill(pid, signal.SIGKILL)
            if os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) != -signal.SIGKILL:
                ended.append(f"{unit} on {self.name}")
        self._shell.kill()
        self._shell.wait()
        return ended
