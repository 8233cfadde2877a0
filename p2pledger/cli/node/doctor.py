"""`p2pledger doctor`: diagnose the consortium and suggest remedies."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.exit_statuses import FAILURE, UNREACHABLE
from p2pledger.cli.common.node_survey import chain_status_phrase, diagnose, member_rows
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import P2PLedgerError

if TYPE_CHECKING:
    from p2pledger.client.doctor import ConsortiumDiagnosis, DoctorFinding
    from p2pledger.client.ledger import LedgerClient

_COLUMNS = ["member", "answers", "version", "height", "votes", "all_lines", "lines_left", "clock_offset_s"]
_DECISIONS_S_MAX = 3.0
CERTIFICATES = click.option(
    "--certificate",
    "certificates",
    multiple=True,
    metavar="FILE|URL",
    help="Also check when this TLS certificate expires: a PEM file, or https://HOST. Can be repeated.",
)


@dataclass(frozen=True, slots=True)
class _OtherChecks:
    """The results of the checks besides the chain's: certificates, gateways and this member's records."""

    rows: list[dict[str, Any]] = field(default_factory=list)
    """One row for each certificate."""
    summary: dict[str, str] = field(default_factory=dict)
    """Lines about this member, such as the number of records that were opened."""
    findings: "list[DoctorFinding]" = field(default_factory=list)
    remarks: "list[DoctorFinding]" = field(default_factory=list)


@click.command()
@CERTIFICATES
@click.option(
    "--gateway",
    "gateways",
    multiple=True,
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="Also check this gateway's settings, database, identity provider and upstream server. Can be repeated.",
)
@with_connection
def doctor(connection: Connection, certificates: tuple[str, ...], gateways: tuple[Path, ...]) -> None:
    """Find out whether the chain advances and records can be opened, and what to do if not.

    The command queries this home's node, the nodes in --node, and all other nodes that they know. If none of those
    answers, it tries the members' published addresses. It also checks the validators' key shares, and this member's
    account, addresses, database, vault, replicas and backups. It exits with status 0 if all is well, 1 if something is
    wrong, and 3 if no node answers.

    \b
    Example:
      p2pledger doctor --home /var/lib/p2pledger
    """
    status, checked = [0], _check_certificates(connection, certificates)
    for folder in gateways:
        _check_gateway(connection, folder, checked)

    async def show(found: "ConsortiumDiagnosis", ledger: "LedgerClient | None") -> None:
        decisions = [] if ledger is None or not found.answers else await _visible_proposals(connection, ledger)
        await _check_member(connection, found, ledger, checked)
        _show(connection, found, decisions, checked)
        if not gateways and connection.genesis_file is None and connection.home().config.vault.gateways:
            say("This member's gateways and their upstream servers were not checked. To do so, add --gateway FOLDER")
        if found.findings or checked.findings:
            status[0] = FAILURE if found.answers else UNREACHABLE

    diagnose(connection, show)
    if status[0]:
        raise click.exceptions.Exit(status[0])


async def _check_member(
    connection: Connection, found: "ConsortiumDiagnosis", ledger: "LedgerClient | None", checked: _OtherChecks
) -> None:
    """Check this home's member. The health application's checks do not apply to a chain with another application."""
    if connection.genesis_file is not None or connection.wallet_file is not None or connection.founding().application:
        return
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.member_checks import check_member

    for checkup in await check_member(connection.home(), ledger if found.moves else None, now_ms()):
        checked.findings.extend(checkup.findings)
        checked.remarks.extend(checkup.remarks)
        checked.summary.update(checkup.summary)


def _check_gateway(connection: Connection, folder: Path, checked: _OtherChecks) -> None:
    import trio

    from p2pledger.cli.services.gateway import load_gateway_setup, require_gateway_libraries
    from p2pledger.client.doctor import DoctorFinding
    from p2pledger.custodian.store_checks import checkup_of
    from p2pledger.store.checks import examine as examine_store

    require_gateway_libraries()
    from p2pledger.gateway.health import check_gateway
    from p2pledger.gateway.store import gateway_stores

    setup = load_gateway_setup(connection.session, folder)
    report = examine_store(gateway_stores(folder, setup.config.store))
    store = checkup_of(setup.card.name, report, f"its gateway in {folder}: ")
    checked.findings.extend(store.findings)
    checked.remarks.extend(store.remarks)
    if not report.is_usable:
        return
    remedy = f"correct that service or {folder / 'gateway.toml'}, and run 'p2pledger gateway check {folder}'"
    checked.findings.extend(
        DoctorFinding(setup.card.name, f"its gateway fails the check '{name}': {result}", remedy)
        for name, result in trio.run(check_gateway, setup).items()
        if result != "ok"
    )


async def _visible_proposals(connection: Connection, ledger: "LedgerClient") -> list[dict[str, Any]]:
    """Return rows for the open proposals, or none if they cannot be fetched."""
    import trio

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.cli.governance.proposals import open_proposals
    from p2pledger.client.members import membership

    with trio.move_on_after(_DECISIONS_S_MAX):
        try:
            return open_proposals(await membership(ledger), now_ms())
        # The chain has protocol version 1, we are not a member, or the nodes cannot prove anything now.
        except P2PLedgerError:
            pass
    return []


def _check_certificates(connection: Connection, places: Sequence[str]) -> _OtherChecks:
    checked = _OtherChecks()
    if not places:
        return checked

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.expiry import expiry_findings, expiry_of
    from p2pledger.client.times import day

    found, now = [expiry_of(place) for place in places], now_ms()
    for one in found:
        ends = None if one.until_ms is None else day(one.until_ms)
        checked.rows.append({"certificate": one.place, "ends": ends, "days_left": one.days_left(now)})
    member = connection.home().card.name if connection.genesis_file is None else None
    for is_fault, finding in expiry_findings(found, member, now):
        (checked.findings if is_fault else checked.remarks).append(finding)
    return checked


def examine(connection: Connection, certificates: Sequence[str] = ()) -> dict[str, Any]:
    """Return the report that `doctor` prints as JSON, for the operator's console."""
    report: dict[str, Any] = {}
    checked = _check_certificates(connection, certificates)

    async def keep(found: "ConsortiumDiagnosis", ledger: "LedgerClient | None") -> None:
        decisions = [] if ledger is None or not found.answers else await _visible_proposals(connection, ledger)
        await _check_member(connection, found, ledger, checked)
        report.update(_report(found, decisions, checked))

    diagnose(connection, keep)
    return report


def _report(found: "ConsortiumDiagnosis", decisions: list[dict[str, Any]], checked: _OtherChecks) -> dict[str, Any]:
    from dataclasses import asdict

    findings = [asdict(one) for one in (*found.findings, *checked.findings)]
    remarks = [asdict(one) for one in (*found.remarks, *checked.remarks)]
    told = {"findings": findings, "remarks": remarks, "proposals": decisions}
    if checked.rows:
        told["certificates"] = checked.rows
    return {
        "chain": chain_status_phrase(found),
        "spare": found.spare,
        "members": list(member_rows(found)),
        **told,
    } | checked.summary


def _show(
    connection: Connection, found: "ConsortiumDiagnosis", decisions: list[dict[str, Any]], checked: _OtherChecks
) -> None:
    session, members = connection.session, list(member_rows(found))
    chain = chain_status_phrase(found)
    if session.form != "table":
        session.show(_report(found, decisions, checked))
    else:
        is_last = found.moves and not found.spare and found.sees_members
        session.show(
            {"chain": chain + ("; if one more member stops, the chain stalls" if is_last else ""), **checked.summary}
        )
        click.echo()
        session.show_all(members, _COLUMNS)
        if checked.rows:
            click.echo()
            session.show_all(checked.rows, list(checked.rows[0]))
        for one in (*found.findings, *checked.findings):
            _show_one(connection, "wrong", one)
        for one in (*found.remarks, *checked.remarks):
            _show_one(connection, "note", one)
        for row in decisions:
            click.echo()
            number = row["number"]
            to_do = f"'p2pledger proposal agree {number}' or 'reject {number}'"
            session.show({"proposal": f"{number}: {row['change']}", "waits for": row["waits for"], "to do": to_do})
    unasked = sum(row["answers"] is None for row in members)
    if unasked:
        say(
            f"{unasked} of {len(members)} members were not queried directly. To include them, add their nodes with "
            "--node"
        )


def _show_one(connection: Connection, what: str, one: "DoctorFinding") -> None:
    click.echo()
    told = {"told by": one.told_by} if one.told_by else {}
    connection.session.show({"who": one.member or "everybody", what: one.reason, "to do": one.remedy, **told})
