"""The Helm chart: Helm renders it, its manifests fit Kubernetes' own schemas, and its containers run."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from bench.remote.kubernetes import render
from tests.processes.containers.chart import (
    CHART,
    DATABASE,
    EVERYTHING,
    HOSPITAL,
    OPTIONAL,
    containers_of,
    environment_of,
    manifests,
)
from tests.processes.containers.pod import (
    IMAGE_PYTHON,
    Container,
    check_services,
    create_certificate,
    create_home,
    init_gateway,
    pod_of,
)

pytestmark = [pytest.mark.extended("containers"), pytest.mark.timeout(1_200)]
RELEASED_VALUES = Path(__file__).with_name("released-values.yaml")


@pytest.mark.parametrize("version", ["1.27", ""])
@pytest.mark.parametrize(
    "options",
    [
        [],
        [EVERYTHING, OPTIONAL],
        [EVERYTHING, OPTIONAL, "--set=founded=false"],
        [EVERYTHING, OPTIONAL, DATABASE],
        [EVERYTHING, HOSPITAL],
    ],
    ids=["defaults", "everything", "idle", "replicas", "hospital"],
)
def test_the_manifests_fit_the_strict_schemas(options: list[str], version: str) -> None:
    subprocess.run(["helm", "lint", "--strict", CHART, *options], check=True)
    # A ServiceMonitor is the Prometheus operator's own kind, so Kubernetes has no schema for it.
    render([one for one in manifests(*options).values() if one["kind"] != "ServiceMonitor"], version)


@pytest.mark.parametrize("reuses_values", [False, True])
def test_released_values_give_the_node_that_they_always_gave(tmp_path: Path, reuses_values: bool) -> None:
    """It has no setting that an older image would refuse. With --reuse-values, the newer defaults are missing."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    if reuses_values:
        shutil.copy(RELEASED_VALUES, chart / "values.yaml")
    peers = json.dumps({"Lakeside Hospital": "lake:7420", "Agency": "agency:7420"})
    objects = manifests(f"--values={RELEASED_VALUES}", "--set=founded=true", f"--set-json=peers={peers}", chart=chart)
    assert objects.keys() == {"Service/city", "StatefulSet/city"}
    assert {one["name"]: one["port"] for one in objects["Service/city"]["spec"]["ports"]} == {
        "nodes": 7420,
        "clients": 7421,
    }
    (node,) = containers_of(objects).values()
    assert environment_of(node) == {
        "P2PLEDGER_HOME": "/var/lib/p2pledger/home",
        "P2PLEDGER_P2P__LISTEN": "0.0.0.0:7420",
        "P2PLEDGER_CLIENT__LISTEN": "0.0.0.0:7421",
        "P2PLEDGER_P2P__PEERS": "Agency=agency:7420,Lakeside Hospital=lake:7420",
    }
    spec = objects["StatefulSet/city"]["spec"]  # Kubernetes refuses an upgrade that changes any of these.
    assert spec["serviceName"] == "city"
    assert spec["selector"]["matchLabels"] == {
        "app.kubernetes.io/name": "p2pledger",
        "app.kubernetes.io/instance": "city",
    }
    claim = {"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "100Gi"}}}
    assert spec["volumeClaimTemplates"] == [{"metadata": {"name": "home"}, "spec": claim}]


def test_ingresses_monitor_and_policy_lead_to_the_ports_of_the_services() -> None:
    objects = manifests(EVERYTHING)
    services = {one["metadata"]["name"]: one["spec"] for one in objects.values() if one["kind"] == "Service"}
    ports = {name: {one["name"]: one["port"] for one in spec["ports"]} for name, spec in services.items()}
    assert [name for name, spec in services.items() if spec["type"] != "ClusterIP"] == ["city"]
    for name in ("city-gateway", "city-portal"):
        backend = objects[f"Ingress/{name}"]["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]
        assert backend["name"] == name and backend["port"]["name"] in ports[name]
    assert {one["port"] for one in objects["ServiceMonitor/city"]["spec"]["endpoints"]} == ports["city-metrics"].keys()
    rules = objects["NetworkPolicy/city"]["spec"]["ingress"]
    restricted = {one["port"]: "from" in rule for rule in rules for one in rule["ports"]}
    assert restricted == {
        port: name in ("city-metrics", "city-portal") for name, named in ports.items() for port in named.values()
    }


@pytest.mark.parametrize(
    "wrong",
    [
        "vault.enabled=false",
        "gateway.tlsSecret=",
        "portal.nodes=null",
        "portal.ingress.tlsSecret=",
        "metrics.enabled=false",
    ],
)
def test_values_that_cannot_work_are_refused_by_name(wrong: str) -> None:
    command = ["helm", "template", CHART, EVERYTHING, "--set", wrong]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode and f"set {wrong.partition('=')[0]}" in done.stderr


def test_the_pod_runs_a_whole_member(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    for volume in ("home", "gateway-tls", "gateway-secret"):
        (tmp_path / volume).mkdir()
    create_home(tmp_path / "home" / "home")
    create_certificate(tmp_path / "gateway-tls" / "tls.crt", tmp_path / "gateway-tls" / "tls.key")
    (tmp_path / "gateway-secret" / "header").write_text("Bearer test")
    containers = {}
    for name, one in containers_of(manifests(EVERYTHING)).items():
        # The checkout may be in /tmp, so that is not mounted over.
        volumes = [mount for mount in one["volumeMounts"] if mount["mountPath"] != "/tmp"]
        mounts = {mount["mountPath"]: tmp_path / mount["name"] / mount.get("subPath", "") for mount in volumes}
        assert (tmp_path / "home" in mounts.values()) == (name in ("node", "vault"))
        probe = one["livenessProbe"]["exec"]["command"]
        containers[name] = Container(
            one.get("args", ["start"]), environment_of(one), mounts, probe, one.get("command", ["p2pledger"])
        )
    assert list(containers) == ["node", "vault", "gateway", "portal"]

    with pod_of(containers) as pod:
        init_gateway(pod, "/var/lib/p2pledger/gateway")
        with pod.running():
            check_services(pod, tmp_path / "gateway-tls" / "tls.crt")
            for port in (7422, 7424, 7425):  # A port that listened on 127.0.0.1 alone would refuse this address.
                assert "p2pledger_" in pod.get(f"http://127.0.0.2:{port}/metrics")
    assert "patients_not_compared" not in capfd.readouterr().err, "the vault service must read the node's state"


def test_staff_consoles_notices_and_adt_run_beside_the_node(tmp_path: Path) -> None:
    objects = manifests(EVERYTHING, OPTIONAL)
    found = containers_of(objects)
    assert "--notices=http://127.0.0.1:7429" in found["portal"]["args"]
    assert [found[name]["envFrom"][0]["secretRef"]["name"] for name in ("node", "notices")] == ["bucket", "smtp"]
    assert [objects[f"Service/city-{name}"]["spec"]["type"] for name in ("staff", "adt")] == ["ClusterIP", "NodePort"]
    assert objects["Ingress/city-staff"]["spec"]["tls"][0]["secretName"] == "staff-tls"

    create_home(tmp_path / "home")
    connect = {
        "exec": {"command": [IMAGE_PYTHON, "-c", "import socket; socket.create_connection(('127.0.0.2', 2575))"]}
    }
    containers = {
        name: Container(
            found[name].get("args", ["start"]),
            environment_of(found[name]),
            {"/var/lib/p2pledger": tmp_path},
            found[name].get("livenessProbe", connect)["exec"]["command"],
            found[name].get("command", ["p2pledger"]),
        )
        for name in ("node", "staff", "notices", "adt")
    }
    with pod_of(containers) as pod, pod.running():
        assert "<html" in pod.get("http://127.0.0.2:7419/")
