"""`p2pledger vault`: serve, audit and repair the store of encrypted records and its replicas."""

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, home_vault, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import INDEXING, progress_lines, say
from p2pledger.cli.common.values import Hex
from p2pledger.client.plurals import counted
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.custodian.daemon import ServiceInstance
    from p2pledger.home.home import Home
    from p2pledger.records.objects.replicas import Replicas

SAMPLE = 100
"""The number of objects checked per audit. A replica holder that has lost one object in fifty is caught in 87% of such
audits.
"""
_SUBCOMMANDS = {
    "backup": "records.backup:backup",
    "add-machine": "records.vault_machines:add_machine",
    "files": "records.vault_machines:edited_files",
    "machines": "records.vault_machines:machines",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def vault() -> None:
    """Serve, back up, audit and repair the vault, which stores the encrypted records."""


@vault.command("serve")
@click.option(
    "--instance",
    default="",
    metavar="NAME",
    help="Run a further service on the same home, under this name. It needs --listen and --ops-listen.",
)
@click.option("--listen", metavar="HOST:PORT", help="The address to serve on, instead of vault.listen.")
@click.option("--ops-listen", metavar="HOST:PORT", help="The address for health checks, instead of vault.ops_listen.")
@with_connection
def serve(connection: Connection, instance: str, listen: str | None, ops_listen: str | None) -> None:
    """Run the vault service.

    It serves this home's vault to permitted readers, and keeps copies for other custodians. It also runs the
    services in config.toml that need the organisation's keys. SIGTERM stops it.

    To run it on further machines too, see 'vault add-machine'.

    \b
    Examples:
      p2pledger vault serve
      p2pledger vault serve --instance b \\
          --listen 0.0.0.0:7433 --ops-listen 127.0.0.1:7434
    """
    from p2pledger.hospital.vault_process import run_vault_service

    run_vault_service(connection, _instance(connection.home(), instance, listen, ops_listen))


def _instance(home: "Home", name: str, listen: str | None, ops_listen: str | None) -> "ServiceInstance":
    """Return the service that the options of `vault serve` describe. Raises InvalidInput or ConfigError."""
    from p2pledger.custodian.daemon import ServiceInstance
    from p2pledger.home.config import Address

    if not re.fullmatch("[a-z0-9-]{0,32}", name):
        raise InvalidInput(f"--instance {name!r} is not a name of up to 32 lower-case letters, digits and hyphens")
    if name and not (listen and ops_listen):
        raise InvalidInput("a further service needs addresses of its own; add --listen and --ops-listen")
    ops = Address.parse(ops_listen) if ops_listen else home.config.vault_ops_listen
    if not (ops.is_loopback or home.config.ops.allow_remote):
        raise InvalidInput(
            f"--ops-listen {ops_listen}: the ops port has no authentication; use a loopback address, or set "
            "ops.allow_remote"
        )
    return ServiceInstance(name, Address.parse(listen) if listen else home.config.vault_listen, ops)


@vault.command("put")
@click.argument("files", nargs=-1, required=True, type=FILE)
@with_connection
def put(connection: Connection, files: tuple[Path, ...]) -> None:
    """Put encrypted objects or key capsules from a backup into the vault and its replicas."""
    from p2pledger.home.files import read_bounded
    from p2pledger.primitives.crypto import sha256
    from p2pledger.records.objects.objects import OBJECT_BYTES_MAX

    replicas = _replicas(connection)
    names = {}
    for path in files:
        try:
            data = read_bounded(path, OBJECT_BYTES_MAX)
        except FileNotFoundError as error:
            raise InvalidInput(f"{path} does not exist") from error
        names[sha256(data)] = path
        replicas.own.put(sha256(data), data)
    kept = _run(replicas.keep, list(names))
    connection.session.show_all([{"name": name, "file": path} for name, path in names.items()], ["name", "file"])
    _say_failures(kept.failures)
    say(f"{counted(len(names), 'object')}, {counted(kept.copies, 'durable copy', 'durable copies')} of each")


@vault.command("get")
@click.argument("name", type=Hex(16, 32))
@click.option("--to", "target", type=FILE, required=True, help="Write the encrypted bytes to this file.")
@with_connection
def get(connection: Connection, name: bytes, target: Path) -> None:
    """Fetch the encrypted object or manifest NAME from this vault or a replica, and check it."""
    from p2pledger.home.files import write_new

    data = _run(_replicas(connection).get, name)
    write_new(target, data, 0o600)
    say(f"{name.hex()}: {len(data)} encrypted bytes")


@vault.command("list")
@with_connection
def list_(connection: Connection) -> None:
    """List this vault's manifests, and the objects and key capsules that they refer to."""
    from p2pledger.records.vault import names_of

    ours = home_vault(connection, connection.home())
    rows: list[dict[str, object]] = []
    known = set()
    for batch in ours.batches():
        rows.append({"name": batch, "kind": "manifest", "record": ""})
        manifest = ours.manifest(batch)
        for entry in manifest.entries:
            ref = manifest.ref(entry.index)
            for kind, name in zip(("object", "capsule"), names_of(entry), strict=False):
                known.add(name)
                rows.append({"name": name, "kind": kind if ours.store.has(name) else f"{kind}, missing", "record": ref})
    rows += [
        {"name": name, "kind": "named by no manifest", "record": ""}
        for name in ours.store.names()
        if name not in known and len(name) == 32
    ]
    connection.session.show_all([{**row, "record": str(row["record"])} for row in rows], ["name", "kind", "record"])


@vault.command("index")
@click.option("--reread", is_flag=True, help="Also read the manifests of the batches that are indexed already.")
@with_connection
def index(connection: Connection, reread: bool) -> None:
    """Complete the index from patients to their record batches, and delete the file 'charts' of earlier releases.

    Run it when the last program of an earlier release has stopped, or after you have copied manifests into the bucket
    with another tool. Services can keep running. If it is interrupted, the next run continues its work.

    \b
    Example:
      p2pledger vault index
    """
    ours, progress = home_vault(connection, connection.home()), progress_lines(INDEXING)
    if reread:
        ours.index.reread(progress)
    say(f"{counted(ours.index.retire_charts_file(progress), 'batch is', 'batches are')} indexed")


@vault.command("audit")
@click.option(
    "--sample", type=click.IntRange(1, 4096), default=SAMPLE, show_default=True, help="Number of objects to check."
)
@with_connection
def audit(connection: Connection, sample: int) -> None:
    """Ask this vault and all its replicas to prove that they hold randomly chosen objects.

    Exits with status 1 if any of them fails. A batch that is on the chain but not in the vault counts as lost.

    \b
    Example:
      p2pledger vault audit --sample 200
    """
    from p2pledger.custodian.backup.repair_run import run_audit

    findings, unlisted = run_audit(connection, home_vault(connection, connection.home()), sample)
    rows = [
        {
            "holder": one.holder,
            "asked": one.asked,
            "held": one.held,
            "missing": [name.hex() for name in one.missing],
            "says": one.failure or ("all held" if one.is_good else "lost or changed"),
        }
        for one in findings
    ]
    connection.session.show_all(rows, ["holder", "asked", "held", "says"])
    for one in findings:
        for name in one.missing:
            say(f"{one.holder} does not hold {name.hex()}")
    if not all(one.is_good for one in findings):
        restore = " --restore, or p2pledger vault backup restore, because whole batches are missing" if unlisted else ""
        say(f"to repair it: p2pledger vault repair{restore}")
        raise click.exceptions.Exit(1)


@vault.command("repair")
@click.option(
    "--restore",
    is_flag=True,
    help="Fetch everything that the replicas hold for this vault. Use this if the vault was lost.",
)
@with_connection
def repair(connection: Connection, restore: bool) -> None:
    """Restore missing objects, here and at all replicas, from any intact copy.

    The command first checks each batch on the chain, so erased records stay erased.
    """
    from p2pledger.custodian.backup.repair_run import run_repair

    done = run_repair(connection, progress_lines(INDEXING), restore=restore)
    mended = done.mended
    connection.session.show(
        {
            "wanted": done.wanted,
            "restored": mended.restored,
            **{f"sent to {name}": count for name, count in mended.sent.items()},
            "lost": [name.hex() for name in mended.lost],
            "erased, not restored": len(done.erased),
        }
    )
    if done.erased:
        say(
            f"erased records still have {counted(len(done.erased), 'object')}. Run 'erase recheck' here, and ask the "
            "holders of copies to run 'erase replica'"
        )
    if done.unnamed:
        say(f"{counted(done.unnamed, 'object')} without a manifest stayed at the replicas")
    _say_failures(mended.failures)
    if mended.lost:
        raise Unavailable(
            f"{counted(len(mended.lost), 'object is', 'objects are')} lost everywhere; "
            "restore from a backup with 'vault backup restore' or 'vault put'. "
            "If a batch's manifest is missing for good, give the batch up with 'member losses --accept'"
        )
    if mended.failures:
        raise Unavailable(
            f"{counted(len(mended.failures), 'replica is', 'replicas are')} not complete; try again when all are back"
        )


def _replicas(connection: Connection) -> "Replicas":
    from p2pledger.custodian.daemon import replicas_of

    home = connection.home()
    return replicas_of(home, home_vault(connection, home))


def _run(work: Any, *arguments: Any) -> Any:
    import trio

    return trio.run(work, *arguments)


def _say_failures(failures: "tuple[str, ...] | list[str]") -> None:
    for failure in failures:
        say(f"not complete: {failure}")


__getattr__ = names_of(__name__)
