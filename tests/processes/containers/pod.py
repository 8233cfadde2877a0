"""Run the services that a manifest describes without a container engine.

They share a private network, and each has its own process ids and mounts, as in a pod. They run this checkout instead
of the image, as root, and on a writable root file system.
"""

import os
import shlex
import signal
import ssl
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import pytest

from p2pledger.demo.reference.systems import Systems
from p2pledger.demo.sign_in import PasswordlessProvider
from p2pledger.node.genesis.ceremony import create_consortium
from tests.processes.remote_bench.lab import until
from tests.support.namespaces import entered, sh

MEMBER = "City Hospital"
ROOT = Path(__file__).parents[3]
IMAGE_PYTHON = "/opt/p2pledger/bin/python"
POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin"), default=Path("/usr/bin"))
"""Debian's programs stand in for those of PostgreSQL's image."""


@dataclass(frozen=True)
class Container:
    args: Sequence[str]
    environment: dict[str, str]
    mounts: dict[str, Path]
    """The source of each path in the container."""
    probe: Sequence[str]
    entrypoint: Sequence[str] = ("p2pledger",)


class Pod:
    def __init__(self, network: int, containers: dict[str, Container]) -> None:
        self.network, self.containers = network, containers
        self._enter = ["nsenter", f"--net=/proc/{network}/ns/net"]
        self._pids: dict[str, int] = {}

    def start(self, name: str, command: Sequence[str] = (), **options: object) -> subprocess.Popen[bytes]:
        """Start a container, or another command with its environment and mounts."""
        container = self.containers[name]
        lines = [f"mount -t tmpfs none {folder}" for folder in ("/var/lib", "/run", "/mnt")]
        for target, source in container.mounts.items():
            create = f"mkdir -p {target}" if source.is_dir() else f"[ -e {target} ] || install -D /dev/null {target}"
            lines += [create, shlex.join(["mount", "--bind", str(source), target])]
        script = "\n".join([*lines, "cd /", 'exec "$@"'])
        isolated = [*self._enter, "unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", script]
        command = command or [*container.entrypoint, *container.args]
        return subprocess.Popen([*isolated, "sh", *command], env=self._environment(name), **options)

    def run(self, name: str, command: Sequence[str] = ()) -> bytes:
        """Do the same, and return the output once the command has succeeded."""
        with self.start(name, command, stdout=subprocess.PIPE) as process:
            output = process.stdout.read()
        assert process.returncode == 0, output
        return output

    def execute(self, *args: str, container: str = "node") -> str:
        """Run p2pledger in a running container, as `kubectl exec` does, and return its output."""
        command = ["nsenter", f"--target={self._pids[container]}", "--net", "--pid", "--mount", "p2pledger", *args]
        done = subprocess.run(command, env=self._environment(container), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def _environment(self, name: str) -> dict[str, str]:
        path = os.pathsep.join([str(Path(sys.executable).parent), str(POSTGRES), os.environ["PATH"]])
        return {"PATH": path, "P2PLEDGER_HOME": "/var/lib/p2pledger", **self.containers[name].environment}

    def passes(self, probe: Sequence[str]) -> bool:
        if not probe:
            return True
        command = [sys.executable, *probe[1:]] if probe[0] == IMAGE_PYTHON else [POSTGRES / probe[0], *probe[1:]]
        return subprocess.call([*self._enter, *command], env={}, stderr=subprocess.DEVNULL) == 0

    def get(self, url: str, authority: Path | None = None) -> str:
        context = ssl.create_default_context(cafile=authority)
        with (
            entered(self.network, "net"),
            build_opener(ProxyHandler({}), HTTPSHandler(context=context)).open(url) as page,
        ):
            return page.read().decode()

    def start_systems(self, stack: ExitStack) -> None:
        """Run an identity provider, a FHIR server and a mail server on the pod's loopback."""
        with entered(self.network, "net"):
            systems = Systems(PasswordlessProvider("http://127.0.0.1:8081", "consoles", "", {}))
            stack.enter_context(systems.running(8081, 8080, 2525))

    def pass_one_night(self) -> None:
        """Run the backup container's script with a `sleep` that returns at once, and stop it after its backup."""
        *shell, script = [*self.containers["backup"].entrypoint, *self.containers["backup"].args]
        once = 'sleep() { :; }; p2pledger() { command p2pledger "$@" || exit; [ "$2" != backup ] || exit 0; }'
        self.run("backup", [*shell, f"{once}\n{script}"])

    def wait_until_ready(self, port: int) -> None:
        def is_ready() -> bool:
            with suppress(OSError):
                return bool(self.get(f"http://127.0.0.1:{port}/readyz"))
            return False

        until(is_ready, f"/readyz on port {port}")

    @contextmanager
    def running(self, *names: str) -> Iterator[None]:
        """Start these containers or all at once, and wait for their probes. In the end, each must obey SIGTERM."""
        with ExitStack() as stack:
            processes = {}
            for name in names or self.containers:
                processes[name] = stack.enter_context(self.start(name))
                stack.callback(processes[name].kill)
            for name, process in processes.items():
                while not self.passes(self.containers[name].probe):
                    with pytest.raises(subprocess.TimeoutExpired):  # It must not have ended.
                        process.wait(2)
                children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
                until(children.read_text, f"the first process of {name}")
                self._pids[name] = int(children.read_text())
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


def connect(*pods: Pod) -> None:
    """Join pods with a bridge. They get the addresses 10.0.0.1, 10.0.0.2 and so on."""
    with entered(pods[0].network, "net"):
        sh("ip", "link", "add", "eth0", "type", "bridge")
        for pod in pods[1:]:
            sh("ip", "link", "add", f"to{pod.network}", "type", "veth", "peer", "name", "eth0", "netns", pod.network)
            sh("ip", "link", "set", f"to{pod.network}", "master", "eth0", "up")
    for number, pod in enumerate(pods, start=1):
        with entered(pod.network, "net"):
            sh("ip", "address", "add", f"10.0.0.{number}/24", "dev", "eth0")
            sh("ip", "link", "set", "eth0", "up")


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
    pod.run("node", ["p2pledger", "gateway", "init", folder, "--authorise", *urls])


def check_services(pod: Pod, certificate: Path) -> None:
    """The gateway and the portal serve, and `doctor` finds the vault service in its other container."""
    assert "CapabilityStatement" in pod.get("https://127.0.0.1:8443/r4/metadata", certificate)
    assert "<html" in pod.get("http://127.0.0.1:7428/")
    for port in (7422, 7424):
        pod.wait_until_ready(port)
    assert "moves" in pod.execute("doctor")
