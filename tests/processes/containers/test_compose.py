"""The Compose files, as Docker Compose reads them."""

import json
import re
import shutil
import subprocess
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.processes.containers.pod import (
    MEMBER,
    ROOT,
    Container,
    check_services,
    create_certificate,
    create_home,
    pod_of,
)
from tests.support.guide import Guide

pytestmark = [pytest.mark.extended("containers"), pytest.mark.timeout(1_200)]
FOLDER = ROOT / "packages" / "container"
_INIT = ("timeout", "--foreground", "--preserve-status", "0")
"""Stands in for the container engine's init process."""
_HOSPITAL = """
hospital = {issuer = "http://127.0.0.1:8081"}
gateway = {base = "https://127.0.0.1:8443/r4", overlay.upstream = "http://127.0.0.1:8080/fhir"}
adt = {systems.CITY = "urn:city"}
portal = {base = "http://localhost:7428"}
staff = {base = "http://localhost:7419", listen = "0.0.0.0:7419"}
notices = {smtp = "127.0.0.1:2525", security = "none", sender = "notices@example.org"}
backup = {to = "/mnt/backup", keys = "/mnt/other-site/keys"}
"""


def project_in(*files: Path) -> dict[str, Any]:
    options = [f"--file={file}" for file in files]
    text = subprocess.check_output(["docker-compose", *options, "config", "--format", "json"], text=True)
    return json.loads(text.replace("$$", "$"))


def services_in(*files: Path) -> dict[str, Any]:
    return project_in(*files)["services"]


def containers_in(project: dict[str, Any], folder: Path) -> dict[str, Container]:
    """Return the services as containers. A volume is a folder of the same name."""
    image = dict(re.findall(r"^(CMD|HEALTHCHECK) .*?(\[.*)$", (FOLDER / "Containerfile").read_text(), re.MULTILINE))
    containers = {}
    for name, one in project["services"].items():
        if name == "network":
            continue
        assert one["network_mode"] == "service:network"
        mounts = {volume["target"]: folder / volume["source"] for volume in one.get("volumes", ())}
        mounts |= {use["target"]: Path(project["secrets"][use["source"]]["file"]) for use in one.get("secrets", ())}
        probe = one.get("healthcheck", {}).get("test", ["CMD", *json.loads(image["HEALTHCHECK"])])[1:]
        args = one["command"] or ([] if one["entrypoint"] else json.loads(image["CMD"]))
        entrypoint = [*(_INIT if one.get("init") else ()), *(one["entrypoint"] or ["p2pledger"])]
        containers[name] = Container(args, one.get("environment", {}), mounts, probe, entrypoint)
    return containers


def as_in_its_image(database: Container, folder: Path) -> Container:
    """Add what PostgreSQL's image and the container engine bring: its user, data folder and socket folder."""
    for name in ("database", "sockets"):
        (folder / name).mkdir(mode=0o700)
        shutil.chown(folder / name, "postgres")
    user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=keep"]
    return replace(
        database,
        entrypoint=[*user, *database.entrypoint],
        environment={"PGDATA": "/var/lib/postgresql/data"},
        mounts={**database.mounts, "/run/postgresql": folder / "sockets"},
    )


@pytest.fixture
def member(tmp_path: Path) -> Path:
    """The Compose file, in a folder with what the guide puts beside it, and with a home."""
    for volume in ("gateway", "portal", "backup", "backup-keys"):
        (tmp_path / volume).mkdir(0o700)
    create_home(tmp_path / "home")
    (tmp_path / "home" / "config.toml").write_text(f'{_HOSPITAL}outgoing.authorities = "{tmp_path}/tls.crt"\n')
    create_certificate(tmp_path / "tls.crt", tmp_path / "tls.key")
    (tmp_path / "tls.pem").write_text((tmp_path / "tls.crt").read_text() + (tmp_path / "tls.key").read_text())
    shutil.copy(tmp_path / "home" / "genesis", tmp_path)
    return Path(shutil.copy(FOLDER / "member.yml", tmp_path))


def test_the_file_for_evaluation_is_valid() -> None:
    assert len(services_in(FOLDER / "compose.yml")) == 5


def test_a_profile_adds_its_service_with_its_options(tmp_path: Path) -> None:
    shutil.copy(FOLDER / "member.yml", tmp_path)
    (tmp_path / ".env").write_text(
        f"MEMBER={MEMBER}\nCOMPOSE_PROFILES=staff,adt\nSTAFF_OPTIONS=--vault '127.0.0.1:7423={MEMBER}'\n"
    )
    services = services_in(tmp_path / "member.yml")
    assert services.keys() == {"network", "node", "vault", "gateway", "portal", "backup", "staff", "adt"}
    assert services["portal"]["environment"]["P2PLEDGER_NODES"].strip() == f"127.0.0.1:7421={MEMBER}"
    assert services["staff"]["command"][-2:] == ["--vault", f"127.0.0.1:7423={MEMBER}"]


def test_one_file_starts_a_whole_member_and_the_other_moves_it_to_a_database(
    member: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    project = project_in(member)
    assert {port["target"] for port in project["services"]["network"]["ports"]} == {7420, 7421, 7423, 7428, 8443}
    containers = containers_in(project, tmp_path)
    assert containers.keys() == {"node", "vault", "gateway", "portal", "backup"}
    assert {name for name, one in containers.items() if tmp_path / "home" in one.mounts.values()} == {
        "node",
        "vault",
        "backup",
    }
    with pod_of(containers) as pod, ExitStack() as stack:
        pod.start_systems(stack)
        stack.enter_context(pod.running("node"))
        pod.execute("member", "setup")
        with pod.running("vault", "gateway", "portal", "backup"):
            check_services(pod, tmp_path / "tls.crt")
            pod.pass_one_night()
    assert list(tmp_path.glob("backup/*/gateways/p2pledger-gateway/staff.secret"))
    assert (tmp_path / "home" / "office.db").read_bytes().startswith(b"SQLite")
    assert "patients_not_compared" not in capfd.readouterr().err, "the vault service must read the node's state"

    for role in ("custodian", "gateway"):
        (tmp_path / f"{role}.password").write_text(f"the {role}'s $password\n")
    containers = containers_in(project_in(member, shutil.copy(FOLDER / "database.yml", tmp_path)), tmp_path)
    containers["database"] = as_in_its_image(containers["database"], tmp_path)
    with pod_of(containers) as pod, ExitStack() as stack:
        pod.start_systems(stack)
        with pod.running("database"):
            for words in re.findall(r"run --rm node (.*)", Guide("operate/containers.md").section("Add the database")):
                pod.run("node", ["p2pledger", *words.split()])
        with pod.running("database"):  # Its second start must keep the data.
            pod.run("store-upgrade")
            with pod.running("node", "vault", "gateway", "portal"):
                check_services(pod, tmp_path / "tls.crt")
                for owner in ([], ["--gateway=/var/lib/p2pledger-gateway"]):
                    assert "schema p2pledger_" in pod.execute("store", "status", *owner)
            assert not pod.passes(["psql", "--no-password", "--host=127.0.0.1", "--user=postgres", "--list"])
    assert not (tmp_path / "home" / "office.db").read_bytes().startswith(b"SQLite")


def test_each_service_gets_only_its_own_password_and_waits_for_the_upgrade(member: Path, tmp_path: Path) -> None:
    (tmp_path / ".env").write_text(f"MEMBER={MEMBER}\nCOMPOSE_PROFILES=staff,notices,adt\n")
    services = services_in(member, shutil.copy(FOLDER / "database.yml", tmp_path))
    holders = {
        role: {name for name, one in services.items() if f"{role}-password" in json.dumps(one.get("secrets"))}
        for role in ("custodian", "gateway")
    }
    both = {"database", "store-upgrade", "node", "backup"}
    assert holders == {"custodian": {*both, "vault", "staff", "notices", "adt"}, "gateway": {*both, "gateway"}}
    waiting = {name for name, one in services.items() if "store-upgrade" in one.get("depends_on", ())}
    assert waiting == {"vault", "staff", "notices", "adt", "gateway"}
