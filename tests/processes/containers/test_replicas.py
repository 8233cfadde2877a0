"""The Helm chart with a database: two replicas of each service, in pods that never see the consensus key."""

import json
import re
import shlex
import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.processes.containers.chart import CHART, DATABASE, EVERYTHING, HOSPITAL, OPTIONAL, environment_of, manifests
from tests.processes.containers.pod import (
    Container,
    Pod,
    connect,
    create_home,
    pod_of,
)
from tests.support import s3
from tests.support.custodian.adt_feed import message, pid
from tests.support.guide import Guide
from tests.support.namespaces import entered, issue_certificate
from tests.support.postgres import PostgresServer

pytestmark = [pytest.mark.extended("containers"), pytest.mark.timeout(1_200)]
VALUES = (EVERYTHING, OPTIONAL, DATABASE)
_HOSTS = "127.0.0.1 localhost\n10.0.0.1 city database bucket\n10.0.0.3 city-vault\n10.0.0.5 gateway\n"
_LEDGER = {"nodes": ["city:7421=City Hospital"], "office": "city-vault:7423=City Hospital"}


def templates_of(objects: dict[str, Any]) -> dict[str, Any]:
    sets = (one for one in objects.values() if one["kind"] == "StatefulSet")
    return {one["metadata"]["name"]: one["spec"]["template"] for one in sets}


def test_the_node_is_alone_and_each_other_service_runs_twice() -> None:
    objects = manifests(*VALUES)
    found = {
        name: (objects[f"StatefulSet/{name}"]["spec"]["replicas"], [one["name"] for one in pod["spec"]["containers"]])
        for name, pod in templates_of(objects).items()
    }
    assert found == {
        "city": (1, ["node"]),
        "city-services": (2, ["vault", "portal", "staff", "notices", "adt"]),
        "city-gateway": (2, ["gateway"]),
    }
    before, after = (one["StatefulSet/city"]["spec"] for one in (manifests(EVERYTHING), objects))
    assert {**before, "template": None} == {**after, "template": None}, "Kubernetes would refuse the upgrade"
    assert templates_of(manifests(*VALUES, "--set=founded=false")).keys() == {"city"}


def test_each_pod_gets_only_its_own_secrets() -> None:
    found = {
        name: {one["secret"]["secretName"] for one in pod["spec"]["volumes"] if "secret" in one} - {"database-ca"}
        for name, pod in templates_of(manifests(*VALUES)).items()
    }
    assert found == {
        "city": {"custodian-role", "gateway-role"},
        "city-services": {"city-services", "custodian-role", "outgoing"},
        "city-gateway": {"city-gateway", "gateway-role", "fhir-tls", "upstream"},
    }


def test_each_service_leads_to_the_pods_that_have_its_ports_and_the_policies_admit_our_own() -> None:
    objects = manifests(*VALUES)
    pods = templates_of(objects)
    selected = {}
    for service in (one for one in objects.values() if one["kind"] == "Service"):
        spec = service["spec"]
        (name,) = [name for name, pod in pods.items() if spec["selector"].items() <= pod["metadata"]["labels"].items()]
        selected |= {port["port"]: name for port in spec["ports"]}
        is_metrics = service["metadata"]["name"].endswith("metrics")
        assert spec.get("publishNotReadyAddresses", False) == (name == "city" or is_metrics)
    assert selected == {
        **dict.fromkeys((7420, 7421, 7422, 7426), "city"),
        **dict.fromkeys((7423, 7424, 7428, 7419, 2575), "city-services"),
        **dict.fromkeys((8443, 7425), "city-gateway"),
    }
    for port, name in selected.items():
        policy = objects[f"NetworkPolicy/{name}"]["spec"]
        assert policy["podSelector"]["matchLabels"] == pods[name]["metadata"]["labels"]
        (rule,) = [rule for rule in policy["ingress"] if {"port": port} in rule["ports"]]
        if port in (7421, 7423):
            assert all(
                {"podSelector": {"matchLabels": pod["metadata"]["labels"]}} in rule["from"] for pod in pods.values()
            )


@pytest.mark.parametrize(
    "wrong",
    [
        "database.custodian.url=",
        "database.custodian.url=postgresql://role:hunter2@db/name",
        "database.custodian.secret=",
        "database.gateway.url=",
        "database.gateway.secret=",
        "settings.vault.store=",
        "vault.folderSecret=",
        "gateway.folderSecret=",
        "portal.nodes={127.0.0.1:7421}",
    ],
)
def test_values_that_cannot_work_are_refused_by_name(wrong: str) -> None:
    done = subprocess.run(
        ["helm", "template", CHART, *VALUES, "--set", wrong], capture_output=True, text=True, check=False
    )
    assert done.returncode and f"set {wrong.partition('=')[0]}" in done.stderr
    assert "hunter2" not in done.stderr


class Cluster:
    """Runs the chart's pods. Each Secret is a folder, and so is each pod's volume."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.bucket_credentials = folder, {}
        (folder / "hosts").write_text(_HOSTS)
        self.authority, self.pem = self.secret("database-ca", "ca.crt"), folder / "servers.pem"
        issue_certificate(self.authority, self.pem, "database", "bucket", "gateway")
        for name in ("tls.crt", "tls.key"):
            shutil.copy(self.pem, self.secret("fhir-tls", name))
        self.secret("upstream", "header").write_text("Bearer test")

    def secret(self, name: str, key: str = "") -> Path:
        (self.folder / "secrets" / name).mkdir(parents=True, exist_ok=True)
        return self.folder / "secrets" / name / key

    def containers(self, template: dict[str, Any], pod: str) -> dict[str, Container]:
        spec = template["spec"]
        volumes = {one["name"]: self.secret(one["secret"]["secretName"]) for one in spec["volumes"] if "secret" in one}
        volumes |= {one["name"]: self.secret(one["name"]) for one in spec["volumes"] if "persistentVolumeClaim" in one}
        volumes["home"] = self.folder / pod
        volumes["home"].mkdir(exist_ok=True)
        return {
            one["name"]: self._container(one, volumes) for one in (*spec.get("initContainers", ()), *spec["containers"])
        }

    def _container(self, one: dict[str, Any], volumes: dict[str, Path]) -> Container:
        used = [mount for mount in one["volumeMounts"] if mount["mountPath"] != "/tmp"]  # The checkout may be there.
        mounts = {mount["mountPath"]: volumes[mount["name"]] / mount.get("subPath", "") for mount in used}
        mounts |= {"/etc/hosts": self.folder / "hosts"}
        environment = environment_of(one) | {"SSL_CERT_FILE": str(self.secret("database-ca", "ca.crt"))}
        if {"secretRef": {"name": "bucket"}} in one.get("envFrom", ()):
            environment |= self.bucket_credentials
        probe = one.get("readinessProbe", one.get("livenessProbe", {"exec": {"command": []}}))["exec"]["command"]
        command = [*one.get("command", ["p2pledger"]), *one.get("args", [] if "command" in one else ["start"])]
        return Container(command[1:], environment, mounts, probe, command[:1])

    def follow_the_guide(self, node: Pod) -> None:
        """Run its commands in the node's container, and keep as Secrets what it pipes to kubectl."""
        pattern = r"^ *kubectl exec city-0 -- ([^|\n]+)(?:\| kubectl create secret generic (\S+) --from-file=(\S+)=)?"
        for command, secret, key in re.findall(
            pattern, Guide("operate/containers.md").section("Run two replicas"), re.MULTILINE
        ):
            output = node.run("node", shlex.split(command))
            if secret:
                self.secret(secret, key).write_bytes(output)


def start_database_and_bucket(cluster: Cluster, stack: ExitStack) -> tuple[PostgresServer, list[str]]:
    """Return the server, and the options that name it to Helm."""
    pem = cluster.pem
    cluster.bucket_credentials = stack.enter_context(s3.serving(cluster.folder, "10.0.0.1:9000", pem)).credentials
    database = stack.enter_context(PostgresServer.create())
    database.open_to("10.0.0.0/24", pem)
    options = []
    for role in ("custodian", "gateway"):
        shutil.copy(database.new_schema(f"p2pledger_{role}").password_file, cluster.secret(f"{role}-role", "password"))
        url = f"postgresql://p2pledger_{role}@database:{database.port}/postgres?sslmode=verify-full"
        options.append(f"--set=database.{role}.url={url}")
    return database, options


def start(pod: Pod) -> ExitStack:
    """Run a replica's init container, and start its others. Closing the result stops them."""
    init, *others = pod.containers
    pod.run(init)
    stack = ExitStack()
    stack.enter_context(pod.running(*others))
    return stack


def admit(pod: Pod, number: str) -> bytes:
    with entered(pod.network, "net"), socket.create_connection(("127.0.0.1", 2575)) as connection:
        connection.sendall(b"\x0b%s\x1c\r" % message("A01", pid(number)).encode())
        return connection.recv(4096)


def test_settings_alone_give_a_whole_hospital_in_one_pod(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    (tmp_path / "hosts").write_text("127.0.0.1 localhost gateway\n")
    containers = cluster.containers(templates_of(manifests(EVERYTHING, HOSPITAL))["city"], "city-0")
    assert list(containers) == ["setup", "node", "backup", "vault", "gateway", "portal"]
    create_home(tmp_path / "city-0" / "home")
    with pod_of(containers) as pod, ExitStack() as stack:
        pod.start_systems(stack)
        stack.enter_context(start(pod))
        for port in (7422, 7424):
            pod.wait_until_ready(port)
        assert b"MSA|AA" in admit(pod, "4711")
        report = json.loads(pod.execute("doctor", "--output=json"))
        assert {"gateway", "portal", "staff server", "ADT receiver", "notice service"} <= report.keys()
        pod.pass_one_night()
    assert list(cluster.secret("backup").glob("*/gateways/gateway/staff.secret"))


def test_the_guide_gives_replicas_that_share_their_state(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    with ExitStack() as stack:
        names = ("city-0", "city-services-0", "city-services-1", "city-gateway-0", "city-gateway-1")
        pods = {name: stack.enter_context(pod_of({})) for name in names}
        node, *replicas = pods.values()
        connect(node, *replicas)
        with entered(node.network, "net"):
            database, options = start_database_and_bucket(cluster, stack)
        templates = templates_of(
            manifests(
                EVERYTHING, DATABASE, HOSPITAL, f"--set-json=settings.gateway.ledger={json.dumps(_LEDGER)}", *options
            )
        )
        for name, pod in pods.items():
            pod.containers = cluster.containers(templates[name.rpartition("-")[0]], name)
            pod.start_systems(stack)
        create_home(tmp_path / "city-0" / "home")
        cluster.follow_the_guide(node)

        stack.enter_context(start(node))
        running = {pod: stack.enter_context(start(pod)) for pod in replicas}
        assert [*tmp_path.rglob("consensus.key")] == [tmp_path / "city-0" / "home" / "keys" / "consensus.key"]
        first, second, *gateways = replicas
        assert b"MSA|AA" in admit(first, "4711")
        assert json.loads(second.execute("patient", "show", "urn:city|4711", "--output=json", container="vault"))["pid"]
        for pod in gateways:
            pod.wait_until_ready(7425)
        node.wait_until_ready(7422)
        assert "staff server" in first.execute("doctor", container="vault")
        node.pass_one_night()

        database.stop()  # Pods must stay ready meanwhile, and be able to restart with the files that they have.
        (kept := tmp_path / "city-services-0" / "home" / "config.toml").write_text(f"{kept.read_text()}# kept\n")
        for pod in (first, gateways[0]):
            running[pod].close()
            stack.enter_context(start(pod))
        assert kept.read_text().endswith("# kept\n")
        for pod in replicas:
            _, *services = pod.containers.items()
            assert [name for name, one in services if not pod.passes(one.probe)] == []
