"""`p2pledger record`: the group of record commands, and those that list and open a custodian's own records."""

import sys
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, labels_of, vault_of, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex, ref_of
from p2pledger.client.plurals import counted

if TYPE_CHECKING:
    from p2pledger.health.records.commitments import RecordRef
    from p2pledger.records.manifest import Manifest
    from p2pledger.records.version_history import Lineage
_SUBCOMMANDS = {
    "check": "records.record_check:check",
    "document": "records.record_document:document",
    "deposit": "records.record_ingest:deposit",
    "ingest": "records.record_ingest:ingest",
    "ask": "records.record_read:ask",
    "export": "records.record_read:export",
    "get": "records.record_read:get",
    "handover": "records.record_read:handover",
    "index": "records.record_read:index",
    "relabel": "records.record_relabel:relabel",
    "reseal": "records.record_relabel:reseal",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def record() -> None:
    """Ingest, read and export health records.

    Records are stored encrypted in their custodian's vault. The chain holds only commitments to them. A custodian uses
    'ingest', a reader 'get', and a patient 'export'.
    """


@record.command("list")
@click.argument("batch", required=False, type=Hex(16))
@click.option("--compartments", is_flag=True, help="Show the compartments of BATCH instead of its records.")
@with_connection
def list_(connection: Connection, batch: bytes | None, compartments: bool) -> None:
    """List the batches in the home's vault, or the records in BATCH.

    \b
    Examples:
      p2pledger record list
      p2pledger record list $BATCH --compartments
    """
    from p2pledger.records.version_history import Lineage

    vault = vault_of(connection, connection.organisation())
    session = connection.session
    if batch is None:
        rows = [_batch_row(vault.manifest(one)) for one in vault.batches()]
        session.show_all(rows, ["batch", "pid", "records", "months", "compartments"])
        today = list(labels_of(connection).policy().names)
        before = sum(row["records"] > 0 and row["judged by"] != today for row in rows)
        if before:
            say(
                f"{counted(before, 'batch was', 'batches were')} labelled with other sensitivity tables than the "
                "current ones. Run 'record relabel' to see what would change"
            )
    elif compartments:
        session.show_all(_compartment_rows(vault.manifest(batch)), ["compartment", "name", "records"])
    else:
        manifest = vault.manifest(batch)
        rows = _record_rows(manifest, vault.withheld(), Lineage(vault.chart(manifest.pid)))
        columns = ["record", "type", "date", "compartment", "labels", "bytes", "version"]
        session.show_all(rows, columns + ["superseded by"] * any(row["superseded by"] for row in rows))


@record.command("open")
@click.argument("ref", metavar="BATCH/INDEX")
@click.option("--to", "target", type=FILE, help="Write the record to this file. [default: stdout]")
@click.option("--offline", is_flag=True, help="Check the record only against the vault, without contacting a node.")
@with_connection
def open_(connection: Connection, ref: str, target: Path | None, offline: bool) -> None:
    """As the custodian, decrypt a record in this home's vault and check it against the chain."""
    from p2pledger.custodian.reads.own_reads import unerased_root
    from p2pledger.home.files import write_new

    name = ref_of(ref)
    custodian = connection.organisation()
    root = None if offline else connection.ask(custodian.account, lambda ledger: unerased_root(ledger, name))
    data = vault_of(connection, custodian).open_record(name, root)
    if target is None:
        sys.stdout.buffer.write(data)
    else:
        write_new(target, data, 0o600)
    say(f"record {name}: {len(data)} bytes, as committed {'in the vault' if root is None else 'on the chain, proven'}")


def _named(ref: "RecordRef | None") -> str | None:
    return None if ref is None else str(ref)


def _batch_row(manifest: "Manifest") -> dict[str, Any]:
    months = [entry.month for entry in manifest.entries]
    return {
        "batch": manifest.batch_id,
        "pid": manifest.pid,
        "records": len(manifest.entries),
        "erased": len(manifest.erased),
        "months": f"{min(months)}-{max(months)}" if months else "-",
        "compartments": sum(name.kind == "compartment" for name in manifest.handles),
        "judged by": list(manifest.judges),
    }


def _compartment_rows(manifest: "Manifest") -> list[dict[str, Any]]:
    counts = Counter(entry.compartment for entry in manifest.entries)
    names = sorted((name.name, name.handle) for name in manifest.handles if name.kind == "compartment")
    return [{"compartment": handle, "name": name, "records": counts[handle]} for name, handle in names]


def _record_rows(manifest: "Manifest", withheld: frozenset[str], lineage: "Lineage") -> list[dict[str, Any]]:
    names, sources = {name.handle: name.name for name in manifest.handles}, manifest.sources
    return [
        {
            "record": str(manifest.ref(entry.index)),
            "type": entry.resource_type,
            "date": entry.clinical_date,
            "compartment": names[entry.compartment],
            "labels": list(entry.labels),
            "bytes": entry.size,
            "source": sources.get(entry.index),
            "withheld": str(manifest.ref(entry.index)) in withheld,
            "version": lineage.number(manifest.ref(entry.index)),
            "superseded by": _named(lineage.later(manifest.ref(entry.index))),
        }
        for entry in manifest.entries
    ]
