"""`p2pledger record relabel` and `record reseal`: commit new versions of records with new labels or new keys."""

from collections import Counter
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, labels_of, locks_of, vault_of, with_connection
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.values import Hex, MonthsValue
from p2pledger.cli.records.ingesting import deposit_all, origin_of, undeposited_versions
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.ingest.relabelling import Relabelled
    from p2pledger.custodian.ingest.renewal import Renewal
    from p2pledger.custodian.ingest.stay_copies import StayCopies
    from p2pledger.records.vault import Vault


@click.command("relabel")
@click.argument("pid", required=False, type=Hex(16))
@click.option("--withhold", is_flag=True, help="Stop serving these records to readers.")
@click.option("--renew", is_flag=True, help="Create new versions of these records with the current labels.")
@click.option(
    "--less-inherited",
    is_flag=True,
    help="Include records that no longer inherit a label, such as the ordinary medicines of a visit with a sensitive "
    "diagnosis.",
)
@click.option(
    "--less",
    "also_less",
    is_flag=True,
    help="Include all records that would become less sensitive, even by losing a label that was on their Bundle. Check "
    "the list before you add --renew.",
)
@with_connection
def relabel(
    connection: Connection, pid: bytes | None, withhold: bool, renew: bool, less_inherited: bool, also_less: bool
) -> None:
    """List records that would get other labels if they were ingested today.

    This affects records from earlier releases, and records ingested before you changed your sensitivity tables or
    settings. Without PID, the command checks all patients. It lists only records that would gain a label, unless you
    pass --less-inherited or --less. "Hidden" and "visible" refer to a permission for normal records.

    Nothing changes until you use --renew or --withhold. --renew needs protocol version 2, and can be run again after an
    interruption. Any label that a record loses is noted in the patient's log. 'record handover' still gives withheld
    records to the patient.

    \b
    Examples:
      p2pledger record relabel --less-inherited
      p2pledger record relabel --less-inherited --renew
    """
    from p2pledger.custodian.ingest import relabelling
    from p2pledger.custodian.ingest.renewal import withhold_outdated
    from p2pledger.health.records.versions import RecordSupersede

    knows_versions = _supports_versions(connection) if renew else connection.epochs().can(RecordSupersede)
    if renew and not knows_versions:
        raise InvalidInput(
            "--renew needs protocol version 2, which supports record versions. Until the chain is upgraded, use "
            "--withhold"
        )
    vault = vault_of(connection, connection.organisation())
    find = partial(relabelling.relabelled, also_less=True) if also_less else relabelling.reinherited
    judge = partial(find, vault, judges=labels_of(connection).policy(), tells_reasons=knows_versions)
    people = [pid] if pid is not None else sorted({vault.manifest(one).pid for one in vault.batches()})
    changed, may_lose = _judge_all(judge, people), also_less or less_inherited
    found = [one for one in changed if may_lose or one.is_more_sensitive]
    if withhold:
        withhold_outdated(vault, found, _wanted_copies(connection, vault, people))
    withheld = vault.withheld()
    _preview(connection, found, withheld)
    if unlisted := len(changed) - len(found):
        say(
            f"{counted(unlisted, 'other record has', 'other records have')} a label that would no longer be inherited. "
            "Use --less-inherited to list such records"
        )
    if renew:
        _renew(connection, vault, people, found, may_lose, judge)
        _renew_copies(connection, vault, people, one_time=False)
    elif open_ones := sum(one.is_more_sensitive and str(one.ref) not in withheld for one in found):
        say(
            f"{counted(open_ones, 'of them is', 'of them are')} still covered by consents for less sensitive records. "
            f"Use --{'renew' if knows_versions else 'withhold'} to stop that"
        )
    if knows_versions and not renew and (stays := _wanted_copies(connection, vault, people)):
        say(f"{counted(len(stays), 'stay needs', 'stays need')} a new reduced copy. Use --renew to make that")


def _stay_copies(connection: Connection, vault: "Vault") -> "StayCopies":
    from p2pledger.custodian.ingest.chart_labels import ChartLabeller
    from p2pledger.custodian.ingest.stay_copies import StayCopies

    return StayCopies(ChartLabeller(vault, labels_of(connection).policy()))


def _wanted_copies(connection: Connection, vault: "Vault", people: "Sequence[bytes]") -> "list[Relabelled]":
    copies = _stay_copies(connection, vault)
    return [one for pid in people for one in copies.wanted([*vault.chart(pid)])]


def _renew_copies(connection: Connection, vault: "Vault", people: "Sequence[bytes]", *, one_time: bool) -> None:
    """Commit the reduced copies of stays that are missing or outdated."""
    if stays := _wanted_copies(connection, vault, people):
        renewal, copies = _renewal(connection, vault, stays, one_time, False), _stay_copies(connection, vault)
        count = connection.ask(connection.organisation().account, partial(renewal.commit_copies, copies=copies))
        say(f"{counted(count, 'stay has', 'stays have')} a new reduced copy")


def _renewal(
    connection: Connection, vault: "Vault", found: "Sequence[Relabelled]", one_time: bool, without_release: bool
) -> "Renewal":
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.renewal import Renewal

    given = {one.batch.pid.hex(): (one.batch.pid, None) for one in found}
    origin, named = origin_of(connection, vault, given, one_time, without_release)
    patients = {bytes.fromhex(name): patient for name, patient in named.items()}
    return Renewal(vault, replicas_of(connection.home(), vault), locks_of(connection), origin, patients)


def _judge_all(judge: "Callable[[bytes], Iterable[Relabelled]]", people: "Sequence[bytes]") -> "list[Relabelled]":
    found: list[Relabelled] = []
    with progress_bar("judging") as report:
        for done, person in enumerate(people, start=1):
            found += judge(person)
            report(done, len(people))
    return found


def _preview(connection: Connection, found: "Sequence[Relabelled]", withheld: frozenset[str]) -> None:
    """List the records, and count by type those that a permission for normal records would lose or gain."""
    rows = [
        {
            "record": str(one.ref),
            "pid": one.batch.pid,
            "type": one.entry.resource_type,
            "id": one.entry.fhir_id,
            "labels": list(one.entry.labels),
            "today": list(one.labels),
            "becomes": _effect(one),
            "withheld": str(one.ref) in withheld,
        }
        for one in found
    ]
    connection.session.show_all(rows, ["record", "type", "id", "labels", "today", "becomes", "withheld"])
    for effect in ("hidden", "visible"):
        if types := Counter(one.entry.resource_type for one in found if _effect(one) == effect):
            listed = ", ".join(f"{count} {kind}" for kind, count in types.most_common())
            say(
                f"with today's labels, {counted(types.total(), 'record becomes', 'records become')} {effect} under a "
                f"permission for normal records: {listed}"
            )


def _effect(one: "Relabelled") -> str:
    if one.is_more_sensitive:
        return "hidden" if one.entry.labels == ("N",) else "more sensitive"
    return "visible" if one.labels == ("N",) else "less sensitive"


def _supports_versions(connection: Connection) -> bool:
    """Ask the nodes whether the chain's protocol version supports record versions."""
    from p2pledger.client.fresh import has_operation
    from p2pledger.health.records.versions import RecordSupersede

    async def work(ledger: "LedgerClient") -> bool:
        return await has_operation(ledger, RecordSupersede)

    return connection.ask(connection.organisation().account, work)


def _renew(
    connection: Connection,
    vault: "Vault",
    people: "Sequence[bytes]",
    found: "Sequence[Relabelled]",
    also_less: bool,
    judge: "Callable[[bytes], Iterable[Relabelled]]",
) -> None:
    is_released = any(one.entry.capsule is not None for one in found)
    renewed = _commit_interrupted(connection, vault, people, found)
    renewed |= _new_versions(
        connection, vault, found, also_less, one_time=False, without_release=not is_released, judge=judge
    )
    say(
        f"{counted(sum(renewed.values()), 'record has a new version', 'records have new versions')} with the current "
        "labels, proven"
    )


def _commit_interrupted(
    connection: Connection, vault: "Vault", people: "Sequence[bytes]", found: "Sequence[Relabelled]"
) -> dict[bytes, int]:
    """Commit new versions that an interrupted run left in the vault. Return the number of records in each batch."""
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest.renewal import commit_interrupted

    replicas = replicas_of(connection.home(), vault)
    work = partial(commit_interrupted, vault=vault, replicas=replicas, people=people, found=found)
    renewed, ingested = connection.ask(connection.organisation().account, work)
    for batch_id in ingested:
        say(f"committed batch {batch_id.hex()}, whose ingest had been interrupted")
    return renewed


def _new_versions(
    connection: Connection,
    vault: "Vault",
    found: "Sequence[Relabelled]",
    also_less: bool,
    *,
    one_time: bool,
    without_release: bool,
    excluding: int | None = None,
    judge: "Callable[[bytes], Iterable[Relabelled]] | None" = None,
) -> dict[bytes, int]:
    """Commit new versions with a progress bar. Return the number of records in each new batch."""
    from p2pledger.custodian.ingest.renewal import by_patient
    from p2pledger.custodian.ingest.resealing import prepared_for

    if not found:
        return {}
    renewal = _renewal(connection, vault, found, one_time, without_release)
    if excluding is not None:
        renewal = replace(renewal, origin=prepared_for(renewal.origin, by_patient(found), excluding))
    with progress_bar("sealing") as report:
        work = partial(renewal.commit_versions, found=found, judge=judge, report=report, also_less=also_less)
        return connection.ask(connection.organisation().account, work)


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
    _renew_copies(connection, vault, people, one_time=one_time)
    if one_time:
        deposit_all(connection, vault, [*renewed, *undeposited_versions(connection, vault, people, renewed)])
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
