"""`p2pledger record relabel` and `record reseal`: commit new versions of records with new labels or new keys."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, vault_of, with_connection
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.values import Hex, MonthsValue
from p2pledger.cli.records.record_ingest import deposit_all, origin_of
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.ingest.relabelling import Relabelled
    from p2pledger.records.vault import Vault


@click.command("relabel")
@click.argument("pid", required=False, type=Hex(16))
@click.option("--withhold", is_flag=True, help="Stop serving these records to readers.")
@click.option("--renew", is_flag=True, help="Create new versions of these records with the current labels.")
@click.option(
    "--less",
    "also_less",
    is_flag=True,
    help="Include records that would become less sensitive. Check the list before you add --renew.",
)
@with_connection
def relabel(connection: Connection, pid: bytes | None, withhold: bool, renew: bool, also_less: bool) -> None:
    """List records that would be labelled as more sensitive if they were ingested today.

    This affects records from release 0.1.0, and records ingested before you changed your sensitivity tables. Without
    PID, the command checks all patients.

    A record's labels on the ledger never change, so consents that exclude sensitive records still cover it until you
    use --renew or --withhold. --renew needs protocol version 2. Any label that a record loses is noted in the patient's
    log. 'record handover' still gives withheld records to the patient.
    """
    from p2pledger.custodian.ingest import relabelling
    from p2pledger.custodian.ingest.labelling import LabellingPolicy
    from p2pledger.health.records.versions import RecordSupersede

    knows_versions = _supports_versions(connection) if renew else connection.epochs().can(RecordSupersede)
    if renew and not knows_versions:
        raise InvalidInput(
            "--renew needs protocol version 2, which supports record versions. Until the chain is upgraded, use "
            "--withhold"
        )
    vault = vault_of(connection, connection.organisation())
    layout = connection.home().layout
    judges, known = LabellingPolicy.of_folder(layout.labels), vault.withheld()
    people = [pid] if pid is not None else sorted({vault.manifest(one).pid for one in vault.batches()})
    found: list[relabelling.Relabelled] = []
    with progress_bar("judging") as report:
        for done, person in enumerate(people, start=1):
            found += relabelling.relabelled(vault, person, judges, tells_reasons=knows_versions, also_less=also_less)
            report(done, len(people))
    rows = [
        {
            "record": str(one.ref),
            "type": one.entry.resource_type,
            "labels": list(one.entry.labels),
            "today": list(one.labels),
            "withheld": (withhold and one.is_more_sensitive) or str(one.ref) in known,
        }
        for one in found
    ]
    connection.session.show_all(rows, ["record", "type", "labels", "today", "withheld"])
    if withhold:
        relabelling.withhold(layout.withheld, [one.ref for one in found if one.is_more_sensitive], known)
    if renew:
        _renew(connection, vault, people, found, also_less)
        return
    open_ones = sum(one.is_more_sensitive and not row["withheld"] for one, row in zip(found, rows, strict=True))
    if open_ones:
        say(
            f"{counted(open_ones, 'of them is', 'of them are')} still covered by consents for less sensitive records. "
            f"Use --{'renew' if knows_versions else 'withhold'} to stop that"
        )


def _supports_versions(connection: Connection) -> bool:
    """Ask the nodes whether the chain's protocol version supports record versions."""
    from p2pledger.client.fresh import has_operation
    from p2pledger.health.records.versions import RecordSupersede

    async def work(ledger: "LedgerClient") -> bool:
        return await has_operation(ledger, RecordSupersede)

    return connection.ask(connection.organisation().account, work)


def _renew(
    connection: Connection, vault: "Vault", people: "Sequence[bytes]", found: "Sequence[Relabelled]", also_less: bool
) -> None:
    is_released = any(one.entry.capsule is not None for one in found)
    renewed = _commit_interrupted(connection, vault, people, found)
    renewed |= _new_versions(connection, vault, found, also_less, one_time=False, without_release=not is_released)
    say(
        f"{counted(sum(renewed.values()), 'record has a new version', 'records have new versions')} with the current "
        "labels, proven"
    )


def _commit_interrupted(
    connection: Connection, vault: "Vault", people: "Sequence[bytes]", found: "Sequence[Relabelled]"
) -> dict[bytes, int]:
    """Commit new versions that an interrupted run left in the vault. Return the number of records in each batch.

    Also finish any interrupted ingest of the `found` records, because only a committed record can get a new version.
    """
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.commit import commit_missing

    custodian = connection.organisation()
    sizes = {one.batch_id: len(one.entries) for pid in people for one in vault.chart(pid) if one.change == "relabelled"}

    async def work(ledger: "LedgerClient") -> dict[bytes, int]:
        committed = await commit_missing(ledger, vault, batches, replicas_of(connection.home(), vault))
        for batch_id in sorted(committed.keys() - sizes.keys()):
            say(f"committed batch {batch_id.hex()}, whose ingest had been interrupted")
        return {batch_id: sizes[batch_id] for batch_id in committed if batch_id in sizes}

    batches = {*sizes, *(one.batch.batch_id for one in found)}
    return connection.ask(custodian.account, work) if batches else {}


def _undeposited(
    connection: Connection, vault: "Vault", people: "Sequence[bytes]", but: "Collection[bytes]"
) -> "list[bytes]":
    """Return the batches from earlier runs whose deposit was interrupted."""
    from p2pledger.custodian.ingest.deposits import undeposited

    chart = (one for pid in people for one in vault.chart(pid))
    sealed = [one.batch_id for one in chart if one.change == "relabelled" and one.batch_id not in but]

    async def work(ledger: "LedgerClient") -> "list[bytes]":
        return await undeposited(ledger, vault, sealed)

    return connection.ask(connection.organisation().account, work) if sealed else []


def _new_versions(
    connection: Connection,
    vault: "Vault",
    found: "Sequence[Relabelled]",
    also_less: bool,
    *,
    one_time: bool,
    without_release: bool,
    excluding: int | None = None,
) -> dict[bytes, int]:
    """Encrypt and commit new versions of the records. Return the number of records in each new batch.

    `excluding` is passed to `prepared_for`.
    """
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.commit import keep_and_commit
    from p2pledger.custodian.ingest.resealing import prepared_for, reseal_records

    by_patient: dict[bytes, list[Relabelled]] = {}
    for one in found:
        by_patient.setdefault(one.batch.pid, []).append(one)
    if not by_patient:
        return {}
    custodian = connection.organisation()
    replicas = replicas_of(connection.home(), vault)
    origin, patients = origin_of(
        connection, vault, {pid.hex(): (pid, None) for pid in by_patient}, one_time, without_release
    )
    if excluding is not None:
        origin = prepared_for(origin, by_patient, excluding)

    async def work(ledger: "LedgerClient") -> dict[bytes, int]:
        renewed: dict[bytes, int] = {}
        for pid, some in by_patient.items():
            for prepared in reseal_records(vault, some, origin, patients[pid.hex()], also_less=also_less):
                await keep_and_commit(ledger, vault, prepared, replicas=replicas)
                renewed[prepared.operation.batch_id] = len(prepared.manifest.entries)
        return renewed

    return connection.ask(custodian.account, work)


@click.command("reseal")
@click.argument("pid", required=False, type=Hex(16))
@click.option("--one-time", is_flag=True, help="Use one-time secrets again, shared among the current validators.")
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help="Include records under the threshold key. Use this after 'chain recover', which loses that key.",
)
@click.option(
    "--excluding",
    "months",
    type=MonthsValue(),
    metavar="FROM..TO",
    help=(
        "Instead, reseal records that began before these months and lasted into them, so that consents can exclude "
        "the months exactly."
    ),
)
@with_connection
def reseal(
    connection: Connection, pid: bytes | None, one_time: bool, everything: bool, months: tuple[int, int] | None
) -> None:
    """Re-encrypt records that use one-time secrets, as new versions.

    Do this before the validators that hold their key shares leave. Without PID, the command covers all patients. It
    encrypts to the threshold key unless you pass --one-time.

    Earlier versions with different content are not re-encrypted. Once too few of their shares are left, only you and
    the patient can decrypt them.
    """
    from p2pledger.client.threshold_keys import newest_table
    from p2pledger.custodian.ingest.resealing import (
        earlier_with_one_time_secrets,
        lasting_into,
        with_one_time_secrets,
        with_shares,
    )

    if not _supports_versions(connection):
        raise InvalidInput(
            "resealing needs protocol version 2, which supports record versions. Upgrade the chain first; see 'chain "
            "upgrade'"
        )
    vault = vault_of(connection, connection.organisation())
    newest = connection.ask(connection.organisation().account, newest_table) if one_time else None
    table = None if newest is None else newest.number
    people = [pid] if pid is not None else sorted({vault.manifest(one).pid for one in vault.batches()})
    if months is not None:
        found = [one for each in people for one in lasting_into(vault, each, months[0])]
    elif everything:
        found = [one for each in people for one in with_shares(vault, each)]
    else:
        found = [one for each in people for one in with_one_time_secrets(vault, each, table)]
    renewed = _commit_interrupted(connection, vault, people, found)
    first = None if months is None else months[0]
    renewed |= _new_versions(connection, vault, found, True, one_time=one_time, without_release=False, excluding=first)
    if one_time:
        deposit_all(connection, vault, [*renewed, *_undeposited(connection, vault, people, renewed)])
    say(
        f"{counted(sum(renewed.values()), 'record is', 'records are')} resealed, proven"
        if renewed
        else "no record needs to be resealed"
    )
    earlier = [{"earlier version": ref} for each in people for ref in earlier_with_one_time_secrets(vault, each, table)]
    if earlier or connection.session.form != "table":
        connection.session.show_all(earlier, ["earlier version"])
    if earlier:
        say("these earlier versions have different content, and stay encrypted as they were")
