"""A laboratory of hosts, each a network namespace with a real OpenSSH server:
`python -m tests.processes.remote_bench.lab CASE DIR`.

It runs inside its own network, mount and process namespaces, with its own users, home and host names. It has no route
to any other machine, and everything that it starts dies with it.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from pkgutil import resolve_name

from p2pledger.demo.chaos import isolation
from p2pledger.demo.chaos.namespaces import Namespaces, address, prefix, run_command

ROOT = Path(__file__).parents[3]
HOSTS = 3
PATIENCE_S = 600


def run_case(case: Callable[["Lab"], None], folder: Path) -> None:
    """Call a module's function in a new laboratory, and fail if it does."""
    isolation.check_requirements()
    command = [*isolation.PREFIX, sys.executable, "-m", __name__, f"{case.__module__}:{case.__name__}", str(folder)]
    environ = {"PATH": os.environ["PATH"], "HOME": str(folder / "home"), "LANG": "C.UTF-8", isolation.MARK: "1"}
    done = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def unpacked_sshd() -> Path:
    """Return Debian's sshd. It is only unpacked, because installing the package would also start a service."""
    place = ROOT / "build" / "sshd"
    if not (place / "usr/sbin/sshd").exists():
        place.mkdir(parents=True, exist_ok=True)
        script = "apt-get update -qq && apt-get download -qq openssh-server && dpkg-deb -x openssh-server_*.deb ."
        subprocess.run(script, shell=True, cwd=place, check=True)
    return place / "usr/sbin/sshd"


def until(holds: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.1)


class Lab:
    def __init__(self, folder: Path, network: Namespaces) -> None:
        self.folder, self.network = folder, network
        self.out = folder / "results"
        self.disks = [folder / f"disk-{index}" for index in range(HOSTS)]
        for path in (folder / "home", *self.disks, Path("/run/sshd")):
            path.mkdir()

    def replace_file(self, path: str, text: str) -> None:
        """Give the laboratory its own version of one of the machine's files."""
        own = self.folder / f"own-{Path(path).name}"
        own.write_text(text)
        run_command("mount", "--bind", str(own), path)

    def start_ssh_servers(self) -> None:
        """Start a server on each host that accepts the key `identity`, and list their keys in `known_hosts`."""
        folder = self.folder
        self.replace_file("/etc/passwd", f"root:x:0:0::{folder}/home:/bin/sh\nsshd:*:101:65534::/run/sshd:/bin/false\n")
        self.replace_file("/etc/shadow", "root:no-password:20000::::::\n")
        for name in ("identity", "stranger", *(f"host-{index}" for index in range(HOSTS))):
            run_command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / name))
        keys = [f"{address(index)} {(folder / f'host-{index}.pub').read_text()}" for index in range(HOSTS)]
        (folder / "known_hosts").write_text("".join(keys))
        for index in range(HOSTS):
            config, log = folder / f"sshd-{index}.conf", folder / f"sshd-{index}.log"
            config.write_text(
                f"ListenAddress {address(index)}\nHostKey {folder}/host-{index}\nPidFile none\nStrictModes no\n"
                f"AuthorizedKeysFile {folder}/identity.pub\nPasswordAuthentication no\n"
                "KbdInteractiveAuthentication no\n"
            )
            subprocess.Popen([*prefix(index), unpacked_sshd(), "-D", "-f", config, "-E", log])
            until(lambda log=log: log.exists() and "listening" in log.read_text(), "sshd")

    def hosts_file(self, *, last_role: str = "validators", **defaults: object) -> Path:
        defaults = {
            "identity": "identity",
            "known_hosts": "known_hosts",
            "python": sys.executable,
            "install": False,
            **defaults,
        }
        lines = ["[defaults]", *(f"{key} = {json.dumps(value)}" for key, value in defaults.items())]
        for index, disk in enumerate(self.disks):
            role = last_role if index == HOSTS - 1 else "validators"
            lines += ["[[hosts]]", f'ssh = "root@{address(index)}"', f'folder = "{disk}"', f'role = "{role}"']
        (self.folder / "hosts.toml").write_text("\n".join(lines))
        return self.folder / "hosts.toml"

    def bench(self, *arguments: object) -> subprocess.Popen[bytes]:
        """Start `python -m bench`, with its output in `self.output`."""
        with (self.folder / "bench.log").open("wb") as log:
            return subprocess.Popen([sys.executable, "-m", "bench", *map(str, arguments)], stdout=log, stderr=log)

    def run(self, scenario: str, hosts: Path) -> subprocess.Popen[bytes]:
        (self.folder / "scenario.toml").write_text(scenario)
        return self.bench("run", self.folder / "scenario.toml", "--hosts", hosts, "--out", self.out)

    @property
    def output(self) -> str:
        return (self.folder / "bench.log").read_text()

    def wait_for_output(self, process: subprocess.Popen[bytes], text: str) -> None:
        until(lambda: text in self.output or process.poll() is not None, text)
        assert text in self.output, self.output

    def processes(self, index: int | None = None) -> dict[int, str]:
        """Return the command lines of everything but sshd that runs on one host, or on any."""
        wanted = {os.stat(f"/run/netns/p2pl-{one}").st_ino for one in range(HOSTS) if index in (None, one)}
        found = {}
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                command = (path / "cmdline").read_bytes().replace(b"\0", b" ").decode()
                if command and "sshd" not in command.split()[0] and (path / "ns/net").stat().st_ino in wanted:
                    found[int(path.name)] = command
        return found

    def leftovers(self) -> list[str]:
        """Return the processes and files that are on the hosts."""
        return [*self.processes().values(), *(str(path) for disk in self.disks for path in disk.iterdir())]


if __name__ == "__main__":
    assert isolation.is_isolated(), "use run_case"
    with Namespaces(HOSTS) as namespaces:
        lab = Lab(Path(sys.argv[2]), namespaces)
        try:
            resolve_name(sys.argv[1])(lab)
        finally:
            with suppress(FileNotFoundError):
                print(lab.output)
