"""Run a member's vault service as a separate process beside its node."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from p2pledger.custodian.daemon import instance_file
from p2pledger.demo.cluster import POLL_S, READY_S_MAX, Cluster, ProcessFailed
from p2pledger.home.config import ENV_PREFIX
from p2pledger.home.layout import Layout
from p2pledger.moved import names_of
from p2pledger.primitives.ids import NodeId
from p2pledger.records.wire.connection import VaultAddress


@dataclass(frozen=True, slots=True)
class DemoVaultService:
    """A vault service that is starting or running."""

    name: str
    layout: Layout
    node: NodeId
    process: subprocess.Popen[bytes]
    instance: str = ""

    async def address(self) -> VaultAddress:
        """Wait until the service is listening, and return its address. Raises ProcessFailed."""
        ports = instance_file(self.layout.vault_ports, self.instance)
        with trio.move_on_after(READY_S_MAX):
            while self.process.poll() is None:
                if ports.exists():
                    port = int(json.loads(ports.read_text())["vault"])
                    return VaultAddress(self.name, "127.0.0.1", port, self.node)
                await trio.sleep(POLL_S)
        said = (self.layout.root / "vault.log").read_text(errors="replace")[-2_000:]
        raise ProcessFailed(f"the vault service of {self.name!r} did not start:\n{said}")


@contextmanager
def vault_service(
    cluster: Cluster, name: str, gateways: str = "", partners: str = "", instance: str = ""
) -> Iterator[DemoVaultService]:
    """Serve a member's vault on a free port until the block ends.

    `gateways` and `partners` are the values of the settings `vault.gateways` and `vault.partners`. With `instance`,
    this is a further service on the same home directory.
    """
    layout = cluster.member(name).layout
    instance_file(layout.vault_ports, instance).unlink(missing_ok=True)
    further = ["--instance", instance, "--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0"] if instance else []
    environ = {f"{ENV_PREFIX}VAULT__{key}": "127.0.0.1:0" for key in ("LISTEN", "OPS_LISTEN")}
    environ |= {f"{ENV_PREFIX}VAULT__GATEWAYS": gateways, f"{ENV_PREFIX}VAULT__PARTNERS": partners}
    with (layout.root / "vault.log").open("ab") as log:
        process = subprocess.Popen(  # noqa: S603 -- this very interpreter, with arguments of our own
            [
                sys.executable,
                "-m",
                "p2pledger",
                "vault",
                "serve",
                "--home",
                str(layout.root),
                "--organisation-keys",
                str(layout.office),
                *further,
            ],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env={**os.environ, **environ},
            start_new_session=True,
        )
    try:
        yield DemoVaultService(name, layout, cluster.address(name).key, process, instance)
    finally:
        process.kill()
        process.wait()


__getattr__ = names_of(__name__)
