"""`p2pledger record relabel`: which records have become more sensitive than they were taken for."""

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
@click.option("--withhold", is_flag=True, help="Give no reader anything of them from now on.")
@click.option("--renew", is_flag=True, help="Make new versions of them, with the labels of today.")
@click.option(
    "--less", "also_less", is_flag=True, help="Also records that would be less sensitive. Look at them before --renew."
)
@with_connection
def relabel(connection: Connection, pid: bytes | None, withhold: bool, renew: bool, also_less: bool) -> None:
    """List records that would be more sensitive if they were taken in today, of one patient or of all.

    So it is with records of release 0.1.0, and after a change of your tables. What the ledger knows of a record stays,
    so that it opens by a consent for less until you renew or withhold it. Only chains of rules 2 know new versions.
    Labels that a record loses stand in the patient's log. The patient still gets a withheld record with a hand-over.
    """
    from p2pledger.custodian.ingest import relabelling
    from p2pledger.custodian.ingest.labelling import Judges
    from p2pledger.health.records.versions import RecordSupersede

    knows_versions = _knows_versions(connection) if renew else connection.epochs().can(RecordSupersede)
    if renew and not knows_versions:
        raise InvalidInput("the chain's rules know no new versions of records yet: use --withhold")
    vault = vault_of(connection, connection.organisation()).listed()
    layout = connection.home().layout
    judges, known = Judges.of_folder(layout.labels), vault.withheld()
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
            f"{counted(open_ones, 'of them opens', 'of them open')} by consents for less: "
            f"--{'renew' if knows_versions else 'withhold'} stops that"
        )


def _knows_versions(connection: Connection) -> bool:
    """As the chain's nodes say."""
    from p2pledger.health.records.versions import RecordSupersede

    async def work(ledger: "LedgerClient") -> bool:
        return await ledger.can(RecordSupersede)

    return connection.ask(connection.organisation().account, work)


def _renew(
    connection: Connection, vault: "Vault", people: "Sequence[bytes]", found: "Sequence[Relabelled]", also_less: bool
) -> None:
    is_released = any(one.entry.capsule is not None for one in found)
    renewed = _commit_kept(connection, vault, people)
    renewed |= _new_versions(connection, vault, found, also_less, one_time=False, without_release=not is_released)
    say(
        f"{counted(sum(renewed.values()), 'record has a new version', 'records have new versions')} "
        "with the labels of today, proven"
    )


def _commit_kept(connection: Connection, vault: "Vault", people: "Sequence[bytes]") -> dict[bytes, int]:
    """Commit to new versions that an interruption has left in the vault; records by their batch."""
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.commit import commit_missing

    custodian = connection.organisation()
    sizes = {one.batch_id: len(one.entries) for pid in people for one in vault.chart(pid) if one.change == "relabelled"}

    async def work(ledger: "LedgerClient") -> dict[bytes, int]:
        committed = await commit_missing(ledger, vault, sizes, replicas_of(connection.home(), vault))
        return {batch_id: sizes[batch_id] for batch_id in committed}

    return connection.ask(custodian.account, work) if sizes else {}


def _undeposited(
    connection: Connection, vault: "Vault", people: "Sequence[bytes]", but: "Collection[bytes]"
) -> "list[bytes]":
    """Of what was sealed anew earlier, the batches whose deposit was interrupted."""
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
    """Seal these records anew and commit to them; how many by their batch. `excluding` is as in `prepared_for`."""
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.commit import keep_and_commit
    from p2pledger.custodian.ingest.resealing import prepared_for, sealed_anew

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
            for prepared in sealed_anew(vault, some, origin, patients[pid.hex()], also_less=also_less):
                await keep_and_commit(ledger, vault, prepared, replicas=replicas)
                renewed[prepared.operation.batch_id] = len(prepared.manifest.entries)
        return renewed

    return connection.ask(custodian.account, work)


@click.command("reseal")
@click.argument("pid", required=False, type=Hex(16))
@click.option("--one-time", is_flag=True, help="To one-time secrets again, of those who have seats now.")
@click.option("--all", "everything", is_flag=True, help="Also what the joint key opens: after 'refound' it is gone.")
@click.option(
    "--excluding",
    "months",
    type=MonthsValue(),
    metavar="FROM..TO",
    help="Instead, what had begun before these months and lasted into them: consents can then exclude them exactly.",
)
@with_connection
def reseal(
    connection: Connection, pid: bytes | None, one_time: bool, everything: bool, months: tuple[int, int] | None
) -> None:
    """Seal records with one-time secrets anew, as new versions, before validators leave that hold their shares.

    Of one patient or of all; to the joint key, unless you choose --one-time. Earlier versions that said something else
    stay as they are: once too few holders are left, only you and the patient can open them.
    """
    from p2pledger.client.threshold_keys import newest_table
    from p2pledger.custodian.ingest.resealing import (
        earlier_with_one_time_secrets,
        lasting_into,
        with_one_time_secrets,
        with_shares,
    )

    if not _knows_versions(connection):
        raise InvalidInput("the chain's rules know no new versions of records: its members must adopt rules 2 first")
    vault = vault_of(connection, connection.organisation()).listed()
    newest = connection.ask(connection.organisation().account, newest_table) if one_time else None
    table = None if newest is None else newest.number
    people = [pid] if pid is not None else sorted({vault.manifest(one).pid for one in vault.batches()})
    if months is not None:
        found = [one for each in people for one in lasting_into(vault, each, months[0])]
    elif everything:
        found = [one for each in people for one in with_shares(vault, each)]
    else:
        found = [one for each in people for one in with_one_time_secrets(vault, each, table)]
    renewed = _commit_kept(connection, vault, people)
    first = None if months is None else months[0]
    renewed |= _new_versions(connection, vault, found, True, one_time=one_time, without_release=False, excluding=first)
    if one_time:
        deposit_all(connection, vault, [*renewed, *_undeposited(connection, vault, people, renewed)])
    say(
        f"{counted(sum(renewed.values()), 'record is', 'records are')} sealed anew, proven"
        if renewed
        else "no record needs it"
    )
    earlier = [{"earlier version": ref} for each in people for ref in earlier_with_one_time_secrets(vault, each, table)]
    connection.session.show_all(earlier, ["earlier version"])
    if earlier:
        say("these earlier versions said something else, and stay sealed as they were")
