"""The Compose files, as Docker Compose reads them."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.containers.pod import (
    MEMBER,
    ROOT,
    Container,
    check_services,
    create_certificate,
    create_home,
    init_gateway,
    pod_of,
)

pytestmark = [pytest.mark.extended("containers"), pytest.mark.timeout(1_200)]
FOLDER = ROOT / "packages" / "container"


def services_in(file: Path) -> dict[str, Any]:
    return json.loads(subprocess.check_output(["docker-compose", "-f", file, "config", "--format", "json"]))["services"]


def test_the_file_for_evaluation_is_valid() -> None:
    assert len(services_in(FOLDER / "compose.yml")) == 5


def test_a_profile_adds_its_service_with_its_options(tmp_path: Path) -> None:
    shutil.copy(FOLDER / "member.yml", tmp_path)
    (tmp_path / ".env").write_text(
        f"MEMBER={MEMBER}\nCOMPOSE_PROFILES=staff,adt\nSTAFF_OPTIONS=--vault '127.0.0.1:7423={MEMBER}'\n"
    )
    services = services_in(tmp_path / "member.yml")
    assert services.keys() == {"network", "node", "vault", "gateway", "portal", "staff", "adt"}
    assert services["staff"]["command"][-2:] == ["--vault", f"127.0.0.1:7423={MEMBER}"]


def test_one_file_starts_a_whole_member(tmp_path: Path) -> None:
    shutil.copy(FOLDER / "member.yml", tmp_path)
    (tmp_path / ".env").write_text(f"MEMBER={MEMBER}\n")
    (tmp_path / "gateway").mkdir()
    create_home(tmp_path / "home")
    create_certificate(tmp_path / "tls.crt", tmp_path / "tls.key")
    (tmp_path / "tls.pem").write_text((tmp_path / "tls.crt").read_text() + (tmp_path / "tls.key").read_text())
    secrets = {"tls": tmp_path / "tls.pem", "genesis": tmp_path / "home" / "genesis"}
    image = dict(re.findall(r"^(CMD|HEALTHCHECK) .*?(\[.*)$", (FOLDER / "Containerfile").read_text(), re.MULTILINE))

    services = services_in(tmp_path / "member.yml")
    assert {port["target"] for port in services.pop("network")["ports"]} == {7420, 7421, 7423, 7428, 8443}
    containers = {}
    for name in ("node", "vault", "gateway", "portal"):
        one = services[name]
        assert one["network_mode"] == "service:network"
        mounts = {volume["target"]: tmp_path / volume["source"] for volume in one.get("volumes", ())}
        mounts |= {secret["target"]: secrets[secret["source"]] for secret in one.get("secrets", ())}
        assert (tmp_path / "home" in mounts.values()) == (name in ("node", "vault"))
        probe = one["healthcheck"]["test"][1:] if "healthcheck" in one else json.loads(image["HEALTHCHECK"])
        containers[name] = Container(
            one["command"] or json.loads(image["CMD"]), one.get("environment", {}), mounts, probe
        )

    with pod_of(containers) as pod:
        init_gateway(pod, "/var/lib/p2pledger-gateway")
        with pod.running():
            check_services(pod, tmp_path / "tls.crt")
