"""Render a benchmark run as Kubernetes manifests, and validate them against Kubernetes' own schemas.

The run is the same as on SSH hosts. Each pod of a StatefulSet is a host with an agent, and one more pod runs
`bench run --hosts` against them. That pod becomes ready when the run has ended, and then holds the results.
"""

import base64
import json
import re
import secrets
from dataclasses import dataclass
from typing import Any

import msgspec

from bench.remote.agent import TOKEN
from bench.remote.bundle import application_files
from bench.remote.hosts import HOSTS_MAX
from bench.scenario import Scenario
from p2pledger.primitives.errors import ConfigError, InvalidInput

AGENT_PORT = 7400
CONFIG, WORK = "/config", "/work"
"""Where the pods mount the run's files, and their scratch volume."""
CONFIG_BYTES_MAX = 250_000
"""`kubectl apply` copies an object into an annotation, which may have 256 KiB."""
Manifest = dict[str, Any]


@dataclass(frozen=True)
class Deployment:
    """The choices that a scenario leaves open."""

    name: str
    image: str
    hosts: int
    """The number of pods for validators."""
    client_hosts: int = 0
    """The number of pods for load processes. With none, these run beside the validators."""
    cpu: str = "1"
    memory: str = "1Gi"

    def __post_init__(self) -> None:
        if not re.fullmatch(r"[a-z]([a-z0-9-]{0,44}[a-z0-9])?", self.name):
            raise InvalidInput(f"the name {self.name!r} must be up to 46 lower-case letters, digits and inner hyphens")
        if not re.fullmatch(r"\S+", self.image):
            raise InvalidInput(f"{self.image!r} is not the name of an image")
        if self.hosts < 1 or self.client_hosts < 0 or self.pods > HOSTS_MAX:
            raise InvalidInput(f"a run needs at least one pod for validators, and at most {HOSTS_MAX} pods in all")
        for quantity in (self.cpu, self.memory):
            if not re.fullmatch(r"[0-9]+(\.[0-9]+)?(m|k|[MGT]|[KMGT]i)?", quantity):
                raise InvalidInput(f"{quantity!r} is not a Kubernetes quantity such as 2, 500m or 4Gi")

    @property
    def pods(self) -> int:
        return self.hosts + self.client_hosts

    def labels(self, component: str = "") -> dict[str, str]:
        """Return the labels of all of the run's objects, or of one component's."""
        labels = {"app.kubernetes.io/name": "p2pledger-bench", "app.kubernetes.io/instance": self.name}
        return labels | ({"app.kubernetes.io/component": component} if component else {})


def manifests(scenario: Scenario, deployment: Deployment) -> list[Manifest]:
    """Return the objects of a run. Raise InvalidInput if the scenario's own applications are too large."""
    files, modules = _files(scenario, deployment)
    keys = {path: f"file-{number}" for number, path in enumerate(files)}  # A key cannot contain a slash.
    encoded = {keys[path]: base64.b64encode(data).decode() for path, data in files.items()}
    if (size := sum(map(len, encoded.values()))) > CONFIG_BYTES_MAX:
        raise InvalidInput(
            f"the scenario and its application need {size:,} bytes in a ConfigMap, which holds {CONFIG_BYTES_MAX:,}. "
            "Move the application into a folder of its own"
        )
    everybody = {"matchLabels": deployment.labels()}
    policy = {"podSelector": everybody, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": everybody}]}]}
    service = {
        "clusterIP": "None",
        "selector": deployment.labels("agent"),
        "ports": [{"name": "agent", "port": AGENT_PORT}],
    }
    return [
        _object("v1", "Secret", deployment, stringData={"token": secrets.token_hex(32)}),
        _object("v1", "ConfigMap", deployment, binaryData=encoded),
        _object("networking.k8s.io/v1", "NetworkPolicy", deployment, spec=policy),
        _object("v1", "Service", deployment, spec=service),
        _object("apps/v1", "StatefulSet", deployment, spec=_agents(deployment)),
        _controller(deployment, keys, modules),
    ]


def _files(scenario: Scenario, deployment: Deployment) -> tuple[dict[str, bytes], list[str]]:
    """Return the controller's files by path, and the folders that it must add to PYTHONPATH."""
    files: dict[str, bytes] = {}
    references: dict[str, str] = {}
    modules = []
    for number, workload in enumerate(dict.fromkeys(one.workload for one in scenario.stages if one.has_own_workload)):
        folder = f"application-{number}"
        reference, code = application_files(workload)
        files |= {f"{folder}/{name}": path.read_bytes() for name, path in code.items()}
        if reference.rpartition(":")[0].endswith(".py"):
            references[workload] = f"{folder}/{reference}"
        else:
            modules.append(f"{CONFIG}/{folder}")
    stages = [
        msgspec.structs.replace(one, workload=references.get(one.workload, one.workload)) for one in scenario.stages
    ]
    files["scenario.json"] = msgspec.json.encode(msgspec.structs.replace(scenario, stages=tuple(stages)))
    hosts = [
        f'[[hosts]]\nagent = "{deployment.name}-{pod}.{deployment.name}:{AGENT_PORT}"\n'
        f"role = {json.dumps('validators' if pod < deployment.hosts else 'clients')}\n"
        for pod in range(deployment.pods)
    ]
    files["hosts.toml"] = "".join(hosts).encode()
    return files, modules


def _object(version: str, kind: str, deployment: Deployment, **body: object) -> Manifest:
    metadata = {"name": deployment.name, "labels": deployment.labels()}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **body}


def _agents(deployment: Deployment) -> Manifest:
    selector = {"matchLabels": deployment.labels("agent")}
    agent = _container("agent", deployment, ["python", "-m", "bench.remote.agent", "--listen", f"0.0.0.0:{AGENT_PORT}"])
    agent["readinessProbe"] = {"tcpSocket": {"port": AGENT_PORT}}
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": selector,
    }
    return {
        "serviceName": deployment.name,
        "replicas": deployment.pods,
        "podManagementPolicy": "Parallel",
        "selector": selector,
        "template": {
            "metadata": {"labels": deployment.labels("agent")},
            "spec": _pod_spec(containers=[agent], topologySpreadConstraints=[spread]),
        },
    }


def _controller(deployment: Deployment, keys: dict[str, str], modules: list[str]) -> Manifest:
    path = "".join(f":{folder}" for folder in modules)
    script = (
        f'PYTHONPATH="$PYTHONPATH{path}" python -m bench run {CONFIG}/scenario.json --hosts {CONFIG}/hosts.toml '
        f"--out {WORK}/results; echo $? > {WORK}/status; trap exit TERM; sleep infinity & wait"
    )
    container = _container("controller", deployment, ["sh", "-c", script])
    container["readinessProbe"] = {"exec": {"command": ["test", "-e", f"{WORK}/status"]}}
    container["volumeMounts"].append({"name": "config", "mountPath": CONFIG, "readOnly": True})
    spec = _pod_spec(containers=[container], restartPolicy="Never")
    items = [{"key": key, "path": name} for name, key in keys.items()]
    spec["volumes"].append({"name": "config", "configMap": {"name": deployment.name, "items": items}})
    metadata = {"name": f"{deployment.name}-controller", "labels": deployment.labels("controller")}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _pod_spec(**more: object) -> Manifest:
    user = {"runAsNonRoot": True, "runAsUser": 7420, "runAsGroup": 7420, "seccompProfile": {"type": "RuntimeDefault"}}
    return {
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": user,
        "volumes": [{"name": "work", "emptyDir": {}}],
        **more,
    }


def _container(name: str, deployment: Deployment, command: list[str]) -> Manifest:
    token = {"name": TOKEN, "valueFrom": {"secretKeyRef": {"name": deployment.name, "key": "token"}}}
    return {
        "name": name,
        "image": deployment.image,
        "command": command,
        "workingDir": WORK,
        "env": [token, {"name": "HOME", "value": WORK}, {"name": "TMPDIR", "value": WORK}],
        "resources": {"requests": {"cpu": deployment.cpu, "memory": deployment.memory}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [{"name": "work", "mountPath": WORK}],
    }


def render(objects: list[Manifest], version: str) -> str:
    """Validate objects against the strict schemas of a Kubernetes version, and return them as YAML.

    Raise InvalidInput if one is invalid or the version is unknown, and ConfigError if the libraries are missing.
    """
    try:
        import yaml
        from kubernetes_validate import utils
    except ImportError as error:
        raise ConfigError("Kubernetes manifests need kubernetes-validate and PyYAML; run `make remote`") from error
    known = [utils.major_minor(one) for one in utils.all_versions()]
    version = version or known[-1]
    if version not in known:
        raise InvalidInput(f"there are no schemas for Kubernetes {version}; use one of {', '.join(known)}")
    for one in objects:
        try:
            utils.validate(one, version, strict=True)
        except utils.ValidationError as error:
            where = ".".join(map(str, error.path))
            raise InvalidInput(
                f"the {one['kind']} is invalid in Kubernetes {version}: {where}: {error.message}"
            ) from error
    text: str = yaml.safe_dump_all(json.loads(json.dumps(objects)), sort_keys=False)  # JSON removes YAML aliases.
    return text
