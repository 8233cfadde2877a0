"""The hospital's network: host names, certificates, and machines that are namespaces on one bridge.

Call `create` only inside private namespaces, because it mounts over files in /etc.
"""

import os
import shutil
import signal
import subprocess
from contextlib import chdir, contextmanager
from pathlib import Path

from tests.generated.maintenance.processes import Daemon, note, run, succeed
from tests.support.namespaces import entered, issue_certificate, sh

DOMAIN = "city.example"
BALANCER = "10.0.0.10"
"""The bridge's own address. The test's clients, and all systems that do not fail, are there too."""
MACHINES = {"one": "10.0.0.1", "two": "10.0.0.2", "db1": "10.0.0.3", "db2": "10.0.0.4"}
_AT_THE_BALANCER = ("fhir", "vault", "adt", "login", "upstream", "s3")


def create_bridge():
    sh("ip", "link", "set", "lo", "up")
    sh("ip", "link", "add", "lan", "type", "bridge")
    sh("ip", "address", "add", f"{BALANCER}/24", "dev", "lan")
    sh("ip", "link", "set", "lan", "up")


def create(folder):
    """Create the bridge, the host names, and `tls.pem` for all of them, which this system then trusts."""
    create_bridge()
    hosts = {**dict.fromkeys(_AT_THE_BALANCER, BALANCER), **MACHINES}
    lines = ["127.0.0.1 localhost", *(f"{address} {name}.{DOMAIN} {name}" for name, address in hosts.items())]
    lines.append(f"{BALANCER} ledger.lakeside.example ledger.hill.example")
    (folder / "hosts").write_text("\n".join([*lines, ""]))
    sh("mount", "--bind", folder / "hosts", "/etc/hosts")
    for private in ("/etc/ssl/certs", "/etc/haproxy"):
        sh("mount", "-t", "tmpfs", "none", private)

    authority, pem = Path("/etc/ssl/certs/ca-certificates.crt"), folder / "tls.pem"
    issue_certificate(authority, pem, f"*.{DOMAIN}")
    shutil.copy(pem, "/etc/haproxy/fhir.pem")
    os.environ["SSL_CERT_FILE"] = str(authority)


class Machine:
    """A host with its own address, name and /var/lib, and the services that run on it."""

    def __init__(self, name, folder, address=None):
        self.name, self.host, self._folder = name, f"{name}.{DOMAIN}", folder / name
        self.services: dict[str, Daemon] = {}
        self._folder.mkdir()
        script = f'hostname {name} && mount --bind "$0" /var/lib && ip link set lo up && echo up && exec cat'
        command = ["unshare", "--net", "--uts", "--mount", "sh", "-c", script, self._folder]
        self._holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout.readline() == b"up\n"
        sh("ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", self._holder.pid)
        sh("ip", "link", "set", name, "master", "lan", "up")
        with self.entered():
            sh("ip", "address", "add", f"{address or MACHINES[name]}/24", "dev", "eth0")
            sh("ip", "link", "set", "eth0", "up")

    def path(self, inside):
        """Return where a file in this machine's /var/lib is for the test."""
        return self._folder / Path(inside).relative_to("/var/lib")

    @contextmanager
    def entered(self):
        """Let this process, which must have no threads, and whatever it starts meanwhile, be on the machine."""
        with chdir(Path.cwd()), entered(self._holder.pid, "net", "uts", "mnt"):
            os.chdir("/var/lib")
            yield

    def run(self, *words):
        with self.entered():
            return run(*words)

    def succeed(self, *words):
        with self.entered():
            return succeed(*words)

    def start(self, service, *words):
        with self.entered():
            self.services[service] = Daemon.of(self._folder.with_name(f"{self.name}.{service}.log"), *words)

    def stop(self, service):
        self.services.pop(service).stop()

    def signal(self, number, *services):
        for service in services:
            os.kill(self.services[service].pid, number)

    def cut_power(self):
        """Fall silent first, so that no peer is told that its connections have ended."""
        note(f"--- {self.name} loses power")
        sh("ip", "link", "set", self.name, "down")
        while self.services:
            self.services.popitem()[1].stop(signal.SIGKILL)

    def restore_power(self):
        sh("ip", "link", "set", self.name, "up")
