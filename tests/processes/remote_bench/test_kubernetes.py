"""`bench kubernetes`: the manifests fit Kubernetes' own schemas, and their pods' commands perform the run."""

import base64
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from bench.remote.kubernetes import Deployment, manifests, render
from bench.run import load_results
from bench.scenario import load, overridden
from p2pledger.demo.chaos.namespaces import address, prefix
from p2pledger.primitives.errors import InvalidInput
from tests.processes.remote_bench.lab import ROOT, Lab, run_case, until

pytestmark = [pytest.mark.extended("remote"), pytest.mark.timeout(1_200)]
COUNTERS = ROOT / "examples" / "application" / "counters.toml"


@pytest.mark.parametrize("version", ["1.27", ""])
def test_the_manifests_of_fifty_validators_fit_the_strict_schemas(version: str) -> None:
    scenario = overridden(load(COUNTERS), {"wan": {"preset": "europe"}}, {"n": [50]})
    assert "replicas: 54" in render(manifests(scenario, Deployment("big", "image:1", 50, 4)), version)


@pytest.mark.parametrize(("key", "value"), [("replicas", "four"), ("replica", 4)])
def test_validation_notices_a_wrong_type_and_an_unknown_key(key: str, value: object) -> None:
    objects = manifests(load(COUNTERS), Deployment("small", "image:1", 4))
    next(one for one in objects if one["kind"] == "StatefulSet")["spec"][key] = value
    with pytest.raises(InvalidInput, match="the StatefulSet is invalid"):
        render(objects, "")


def _start_pod(lab: Lab, objects: dict[str, Any], spec: dict[str, Any], name: str, inside: list[str]) -> Path:
    """Do for a pod what a kubelet would: provide its volumes and environment, and run its command."""
    (container,) = spec["containers"]
    places = {mount["mountPath"]: lab.folder / name / mount["name"] for mount in container["volumeMounts"]}
    for volume in spec["volumes"]:
        (lab.folder / name / volume["name"]).mkdir(parents=True)
        for item in volume.get("configMap", {}).get("items", ()):
            path = lab.folder / name / volume["name"] / item["path"]
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(base64.b64decode(objects["ConfigMap"]["binaryData"][item["key"]]))

    def mounted(text: str) -> str:
        words = text.split(" ")
        for mount, place in places.items():
            words = [f"{place}{word[len(mount) :]}" if word.startswith(mount) else word for word in words]
        return " ".join(words)

    environ = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}
    for one in container["env"]:
        secret = one.get("valueFrom", {}).get("secretKeyRef")
        environ[one["name"]] = objects["Secret"]["stringData"][secret["key"]] if secret else mounted(one["value"])
    work = places[container["workingDir"]]
    subprocess.Popen([*inside, *map(mounted, container["command"])], cwd=work, env=environ)
    return work


def performs_the_run(lab: Lab) -> None:
    import yaml

    file = lab.folder / "run.yaml"
    options = ["--image", "image:1", "--pods", 2, "--client-pods", 1, "--time-scale", 0.3, "--out", file]
    assert lab.bench("kubernetes", COUNTERS, *options).wait() == 0
    objects = {one["kind"]: one for one in yaml.safe_load_all(file.read_text())}
    agents, name = objects["StatefulSet"]["spec"], objects["StatefulSet"]["metadata"]["name"]
    pods = range(agents["replicas"])
    assert agents["serviceName"] == objects["Service"]["metadata"]["name"]
    lab.replace_file("/etc/hosts", "".join(f"{address(pod)} {name}-{pod}.{agents['serviceName']}\n" for pod in pods))
    work = _start_pod(lab, objects, objects["Pod"]["spec"], "controller", [])
    disks = [_start_pod(lab, objects, agents["template"]["spec"], f"pod-{pod}", prefix(pod)) for pod in pods]
    until(lambda: (work / "status").exists() and (work / "status").read_text(), "the controller to be ready")
    assert (work / "status").read_text() == "0\n"
    peak, crash = load_results(work / "results").points
    assert peak.succ > 0 and crash.succ > 0 and crash.faults[0].text.startswith("crash primary")
    until(lambda: not any(any(disk.iterdir()) for disk in disks), "the agents to clean up")
    assert all("bench.remote.agent" in command for command in lab.processes().values())


def test_the_pods_commands_perform_the_run(tmp_path: Path) -> None:
    """Network namespaces stand in for the pods. No API server, scheduler or image is involved."""
    run_case(performs_the_run, tmp_path)
