"""What `bench run --hosts`, `bench load` and `bench kubernetes` do once their arguments have been parsed."""

import json
import os
import shlex
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import trio

from bench.progress import ProgressDisplay
from bench.remote import kubernetes
from bench.remote.fleet import Machine, open_fleet
from bench.remote.hosts import Host
from bench.remote.rpc import first_error
from bench.remote.running import Consortium, LoadRunner, adapted
from bench.remote.validators import RemoteValidators
from bench.run import ENVIRONMENT, RESULTS, Results, run_scenario, write_json
from bench.scenario import Scenario
from bench.stage_runner import StageRunner
from p2pledger.primitives.errors import InvalidInput

_MACHINE = (
    "cpu",
    "cores",
    "cores_usable",
    "memory_bytes",
    "load_before",
    "kernel",
    "filesystem",
    "python",
    "openssl",
    "native_code",
)
"""The entries of environment.json that describe a machine rather than the code."""
T = TypeVar("T")


def run_on_hosts(
    scenario: Scenario, hosts: Sequence[Host], out: Path, show: ProgressDisplay, minutes: float
) -> Results:
    """Run a scenario's stages across hosts, and write the results into `out` as a local run does."""
    stages = _without_baselines(scenario)

    async def run() -> Results:
        async with open_fleet(hosts, show) as machines:
            runner = partial(StageRunner, make_validators=partial(RemoteValidators, machines))
            try:
                return await run_scenario(stages, out, show, minutes=minutes, runner=runner)
            finally:
                _amend_environment(out, partial(_with_machines, machines))

    return _noting_baselines(_run(run), scenario, out)


def load_running(scenario: Scenario, consortium: Consortium, out: Path, show: ProgressDisplay) -> Results:
    """Send a scenario's load to a running consortium, and write the results into `out` as a local run does."""
    stages = _without_baselines(scenario)

    async def run() -> Results:
        status = await consortium.status()
        fitted = adapted(stages, consortium, status)
        facts = {
            "measured": "a running consortium; the machine described here only sent the load",
            "consortium": {"validators": status.n, "version": status.version, "height": status.height},
            "repeat": "python -m bench load DIR/scenario.json --home HOME --yes",
        }
        try:
            return await run_scenario(fitted, out, show, runner=partial(LoadRunner, consortium))
        finally:
            _amend_environment(out, lambda environment: environment | facts)

    return _noting_baselines(_run(run), scenario, out)


def write_manifests(scenario: Scenario, deployment: kubernetes.Deployment, version: str, path: Path) -> str:
    """Write a run's validated manifests to a new file, and return the commands that perform the run."""
    _without_baselines(scenario)
    text = kubernetes.render(kubernetes.manifests(scenario, deployment), version)
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)  # It holds the agents' secret.
    except FileExistsError as error:
        raise InvalidInput(f"{path} already exists; choose a new file with --out") from error
    with open(descriptor, "w") as file:
        file.write(text)
    file_name, pod = shlex.quote(str(path)), f"{deployment.name}-controller"
    return (
        f"kubectl apply -f {file_name}\n"
        f"kubectl wait --for=condition=Ready --timeout=24h pod/{pod}\n"
        f"kubectl logs {pod}\n"
        f"kubectl cp {pod}:{kubernetes.WORK}/results {deployment.name}-results\n"
        f"kubectl delete -f {file_name}"
    )


def _without_baselines(scenario: Scenario) -> Scenario:
    if not scenario.stages:
        raise InvalidInput(f"the scenario {scenario.name} has only baselines, which run only on this machine")
    stages = tuple(msgspec.structs.replace(stage, compare_with=(), alternate=False) for stage in scenario.stages)
    return msgspec.structs.replace(scenario, baselines=(), stages=stages)


def _noting_baselines(results: Results, scenario: Scenario, out: Path) -> Results:
    """List the baselines as skipped. Run here, they would be compared with validators on other hardware."""
    skipped = [f"baseline {name}: baselines run only in a benchmark on one machine" for name in scenario.other_systems]
    results = msgspec.structs.replace(results, missing=[*results.missing, *skipped])
    write_json(out / RESULTS, results)
    return results


def _with_machines(machines: Sequence[Machine], environment: dict[str, Any]) -> dict[str, Any]:
    """Describe the first validators' host instead of this machine, and list all hosts without their names."""
    first = next(machine.facts for machine in machines if machine.host.role == "validators")
    hosts = [{key: machine.facts[key] for key in ("role", *_MACHINE)} for machine in machines]
    described = {key: first[key] for key in (*_MACHINE, "packages")}
    return environment | described | {"hosts": hosts, "repeat": f"{environment['repeat']} --hosts HOSTS"}


def _amend_environment(out: Path, amend: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
    if (out / ENVIRONMENT).exists():
        write_json(out / ENVIRONMENT, amend(json.loads((out / ENVIRONMENT).read_text())))


def _run(main: Callable[[], Awaitable[T]]) -> T:
    try:
        return trio.run(main, restrict_keyboard_interrupt_to_checkpoints=True)
    except BaseExceptionGroup as group:
        raise first_error(group) from group
