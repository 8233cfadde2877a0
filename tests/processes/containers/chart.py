"""Render the Helm chart, and look into its manifests."""

import subprocess
from pathlib import Path
from typing import Any

from tests.processes.containers.pod import ROOT

CHART = ROOT / "packages" / "helm"
EVERYTHING = f"--values={Path(__file__).with_name('values.yaml')}"
OPTIONAL = f"--values={Path(__file__).with_name('optional-values.yaml')}"
HOSPITAL = f"--values={Path(__file__).with_name('hospital-values.yaml')}"
DATABASE = f"--values={Path(__file__).with_name('database-values.yaml')}"


def manifests(*options: str, chart: Path = CHART) -> dict[str, Any]:
    """Render the chart, and return its objects by kind/name."""
    import yaml

    text = subprocess.check_output(["helm", "template", "city", chart, *options], text=True)
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(text) if one}


def containers_of(objects: dict[str, Any]) -> dict[str, Any]:
    return {one["name"]: one for one in objects["StatefulSet/city"]["spec"]["template"]["spec"]["containers"]}


def environment_of(container: dict[str, Any]) -> dict[str, str]:
    return {one["name"]: one["value"] for one in container.get("env", ())}
