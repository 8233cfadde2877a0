"""`p2pledger doctor`."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.connect import Connection, with_connection
from p2pledger.cli.output import say
from p2pledger.cli.statuses import FAILURE, UNREACHABLE
from p2pledger.cli.visiting import chain_in_short, diagnose, member_rows
from p2pledger.primitives.errors import P2PLedgerError

if TYPE_CHECKING:
    from p2pledger.client.doctor import Ailment, Diagnosis
    from p2pledger.client.ledger import LedgerClient

_COLUMNS = ["member", "answers", "version", "height", "votes", "clock_offset_s"]
_DECISIONS_S_MAX = 3.0


@click.command()
@with_connection
def doctor(connection: Connection) -> None:
    """Say why the chain does not move, or what will stop it soon, and what to do.

    Asks this home's node and those in --node, and through them all others. Status 0: all is well. 1: something is
    wrong. 3: no node answers.
    """
    status = [0]

    async def show(found: "Diagnosis", ledger: "LedgerClient | None") -> None:
        decisions = [] if ledger is None or not found.answers else await _decisions(connection, ledger)
        _show(connection, found, decisions)
        if found.findings:
            status[0] = FAILURE if found.answers else UNREACHABLE

    diagnose(connection, show)
    if status[0]:
        raise click.exceptions.Exit(status[0])


async def _decisions(connection: Connection, ledger: "LedgerClient") -> list[dict[str, Any]]:
    """What the members are to decide and whose vote or node it waits for; nothing for who may not know."""
    import trio

    from p2pledger.cli.clock import now_ms
    from p2pledger.cli.proposals import open_proposals
    from p2pledger.client.members import membership

    with trio.move_on_after(_DECISIONS_S_MAX):
        try:
            return open_proposals(await membership(ledger), now_ms())
        except P2PLedgerError:  # a chain with rules 1, a stranger who asks, or nodes that cannot prove anything now
            pass
    return []


def examine(connection: Connection) -> dict[str, Any]:
    """What the command prints as JSON, for the operator's console."""
    report: dict[str, Any] = {}

    async def keep(found: "Diagnosis", ledger: "LedgerClient | None") -> None:
        decisions = [] if ledger is None or not found.answers else await _decisions(connection, ledger)
        report.update(_report(found, decisions))

    diagnose(connection, keep)
    return report


def _report(found: "Diagnosis", decisions: list[dict[str, Any]]) -> dict[str, Any]:
    from dataclasses import asdict

    findings, remarks = ([asdict(one) for one in some] for some in (found.findings, found.remarks))
    told = {"findings": findings, "remarks": remarks, "proposals": decisions}
    return {"chain": chain_in_short(found), "spare": found.spare, "members": list(member_rows(found)), **told}


def _show(connection: Connection, found: "Diagnosis", decisions: list[dict[str, Any]]) -> None:
    session, members = connection.session, list(member_rows(found))
    chain = chain_in_short(found)
    if session.form != "table":
        session.show(_report(found, decisions))
    else:
        is_last = found.moves and not found.spare and found.sees_members
        session.show({"chain": chain + ("; if one more member stops, it stops" if is_last else "")})
        click.echo()
        session.show_all(members, _COLUMNS)
        for one in found.findings:
            _show_one(connection, "wrong", one)
        for one in found.remarks:
            _show_one(connection, "note", one)
        for row in decisions:
            click.echo()
            number = row["number"]
            to_do = f"'p2pledger proposals agree {number}' or 'reject {number}'"
            session.show({"proposal": f"{number}: {row['change']}", "waits for": row["waits for"], "to do": to_do})
    unasked = sum(row["answers"] is None for row in members)
    if unasked:
        say(f"{unasked} of {len(members)} members were not asked themselves: name their nodes with --node")


def _show_one(connection: Connection, what: str, one: "Ailment") -> None:
    click.echo()
    told = {"told by": one.told_by} if one.told_by else {}
    connection.session.show({"who": one.member or "everybody", what: one.reason, "to do": one.remedy, **told})
