"""Run the services that a manifest describes without a container engine.

They share a private network, and each has its own process ids and mounts, as in a pod. They run this checkout instead
of the image, as root, and on a writable root file system.
"""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from p2pledger.node.genesis.ceremony import create_consortium
from tests.remote.lab import ROOT, until

MEMBER = "City Hospital"
IMAGE_PYTHON = "/opt/p2pledger/bin/python"


@dataclass(frozen=True)
class Container:
    args: Sequence[str]
    environment: dict[str, str]
    mounts: dict[str, Path]
    """The source of each path in the container."""
    probe: Sequence[str]


class Pod:
    def __init__(self, network: int, containers: dict[str, Container]) -> None:
        self._enter = ["nsenter", f"--net=/proc/{network}/ns/net"]
        self.containers = containers
        self._pids: dict[str, int] = {}

    def start(self, name: str, args: Sequence[str]) -> subprocess.Popen[str]:
        """Start p2pledger with a container's environment and mounts."""
        container = self.containers[name]
        lines = ["mount -t tmpfs none /var/lib", "mount -t tmpfs none /run"]
        for target, source in container.mounts.items():
            create = f"mkdir -p {target}" if source.is_dir() else f"install -D /dev/null {target}"
            lines += [create, shlex.join(["mount", "--bind", str(source), target])]
        script = " && ".join([*lines, 'exec "$@"'])
        command = [
            *self._enter,
            "unshare",
            "--mount",
            "--pid",
            "--kill-child",
            "--mount-proc",
            "sh",
            "-c",
            script,
            "sh",
        ]
        command += [sys.executable, "-m", "p2pledger", *args]
        return subprocess.Popen(command, cwd=ROOT, env=self._environment(name), text=True)

    def execute(self, *args: str) -> str:
        """Run a command in the running node's container, as `kubectl exec` does, and return its output."""
        enter = ["nsenter", f"--target={self._pids['node']}", "--net", "--pid", "--mount", "--wd"]
        command = [*enter, sys.executable, "-m", "p2pledger", *args]
        done = subprocess.run(command, env=self._environment("node"), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def _environment(self, name: str) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "P2PLEDGER_HOME": "/var/lib/p2pledger", **self.containers[name].environment}

    def passes(self, probe: Sequence[str]) -> bool:
        assert probe[0] == IMAGE_PYTHON
        return subprocess.call([*self._enter, sys.executable, *probe[1:]], env={}, stderr=subprocess.DEVNULL) == 0

    def get(self, url: str, authority: Path | None = None) -> str:
        context = f"ssl.create_default_context(cafile={str(authority)!r})" if authority else "None"
        code = f"import ssl, urllib.request as r; print(r.urlopen({url!r}, context={context}).read().decode())"
        return subprocess.check_output([*self._enter, sys.executable, "-c", code], text=True, env={})

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start all containers at once, and wait for their probes. Afterwards, each must stop cleanly on SIGTERM."""
        with ExitStack() as stack:
            processes = {}
            for name, container in self.containers.items():
                processes[name] = stack.enter_context(self.start(name, container.args))
                stack.callback(processes[name].kill)
            for name, process in processes.items():
                probe = self.containers[name].probe
                until(lambda process=process, probe=probe: process.poll() is not None or self.passes(probe), name)
                assert process.poll() is None, name
                self._pids[name] = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
            yield
            for name, process in reversed(processes.items()):
                os.kill(self._pids[name], signal.SIGTERM)
                assert process.wait(90) == 0, name


@contextmanager
def pod_of(containers: dict[str, Container]) -> Iterator[Pod]:
    holder = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec cat"]
    with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as network:
        assert network.stdout.readline() == b"up\n"
        yield Pod(network.pid, containers)


def create_home(home: Path) -> None:
    """Create the home of a consortium's only member, with the default settings and one member of staff."""
    (made,) = create_consortium(home.with_name("net"), [(MEMBER, "hospital")], name="Alone", created_ms=1, base_port=0)
    made.home.rename(home)
    (home / "config.toml").write_text("")
    (home / "staff.csv").write_text("subject,role,until,emergency\ndr-weber,physician,,\n")


def create_certificate(certificate: Path, key: Path) -> None:
    options = ["-newkey", "rsa:2048", "-nodes", "-subj", "/CN=gateway", "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run(["openssl", "req", "-x509", *options, "-out", certificate, "-keyout", key], check=True)


def init_gateway(pod: Pod, folder: str) -> None:
    """Nothing listens at these addresses in the pod's network; a gateway must start without its upstream services."""
    urls = ["--base=https://fhir.example.org/r4", "--upstream=http://127.0.0.1:8080", "--issuer=http://127.0.0.1:8081"]
    assert pod.start("node", ["gateway", "init", folder, "--authorise", *urls]).wait() == 0


def check_services(pod: Pod, certificate: Path) -> None:
    """The gateway and the portal serve, and `doctor` finds the vault service in its other container."""
    assert "CapabilityStatement" in pod.get("https://127.0.0.1:8443/r4/metadata", certificate)
    assert "<html" in pod.get("http://127.0.0.1:7428/")
    ready = [IMAGE_PYTHON, "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:7422/readyz')"]
    until(lambda: pod.passes(ready), "the node to be ready")
    assert "moves" in pod.execute("doctor")
