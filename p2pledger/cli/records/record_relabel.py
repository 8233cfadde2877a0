"""`p2pledger record relabel` and `record reseal`: commit new versions of records with new labels or new keys."""

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, labels_of, vault_of, with_connection
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.values import Hex, MonthsValue
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.custodian.ingest.relabelling import Relabelled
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
    from p2pledger.custodian.ingest.renewal_run import RenewalRun, supports_versions
    from p2pledger.health.records.versions import RecordSupersede

    knows_versions = supports_versions(connection) if renew else connection.epochs().can(RecordSupersede)
    if renew and not knows_versions:
        raise InvalidInput(
            "--renew needs protocol version 2, which supports record versions. Until the chain is upgraded, use "
            "--withhold"
        )
    vault = vault_of(connection, connection.organisation())
    find = partial(relabelling.relabelled, also_less=True) if also_less else relabelling.reinherited
    run = RenewalRun(connection, vault, _people(vault, pid), progress_bar)
    judge = partial(find, vault, judges=labels_of(connection).policy(), tells_reasons=knows_versions, merged=run.merged)
    changed, may_lose = run.judge_all(judge), also_less or less_inherited
    found = [one for one in changed if may_lose or one.is_more_sensitive]
    if withhold:
        withhold_outdated(vault, found, run.wanted_copies())
    withheld = vault.withheld()
    _preview(connection, found, withheld)
    if unlisted := len(changed) - len(found):
        say(
            f"{counted(unlisted, 'other record has', 'other records have')} a label that would no longer be inherited. "
            "Use --less-inherited to list such records"
        )
    if renew:
        run.relabel(found, judge, also_less=may_lose)
    elif open_ones := sum(one.is_more_sensitive and str(one.ref) not in withheld for one in found):
        say(
            f"{counted(open_ones, 'of them is', 'of them are')} still covered by consents for less sensitive records. "
            f"Use --{'renew' if knows_versions else 'withhold'} to stop that"
        )
    if knows_versions and not renew and (stays := run.wanted_copies()):
        say(f"{counted(len(stays), 'stay needs', 'stays need')} a new reduced copy. Use --renew to make that")


def _people(vault: "Vault", pid: bytes | None) -> list[bytes]:
    return [pid] if pid is not None else sorted({vault.manifest(one).pid for one in vault.batches()})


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
    from p2pledger.custodian.ingest.renewal_run import RenewalRun, supports_versions

    if not supports_versions(connection):
        raise InvalidInput(
            "resealing needs protocol version 2, which supports record versions. Upgrade the chain first; see 'chain "
            "upgrade'"
        )
    vault = vault_of(connection, connection.organisation())
    run = RenewalRun(connection, vault, _people(vault, pid), progress_bar, one_time)
    count, refs = run.reseal(None if months is None else months[0], everything=everything)
    say(f"{counted(count, 'record is', 'records are')} resealed, proven" if count else "no record needs to be resealed")
    earlier = [{"earlier version": ref} for ref in refs]
    if earlier or connection.session.form != "table":
        connection.session.show_all(earlier, ["earlier version"])
    if earlier:
        say("these earlier versions have different content, and stay encrypted as they were")
