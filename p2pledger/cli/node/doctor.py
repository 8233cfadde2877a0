"""`p2pledger doctor`: diagnose the consortium and suggest remedies."""

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.exit_statuses import FAILURE, UNREACHABLE
from p2pledger.cli.common.options import CERTIFICATES
from p2pledger.cli.common.output import say
from p2pledger.moved import names_of

if TYPE_CHECKING:
    from p2pledger.client.doctor import DoctorFinding
    from p2pledger.hospital.doctor import DoctorReport

_COLUMNS = ["member", "answers", "version", "height", "votes", "all_lines", "lines_left", "clock_offset_s"]


@click.command()
@CERTIFICATES
@click.option(
    "--gateway",
    "gateways",
    multiple=True,
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="Also check this gateway, and read a whole chart with its settings. Can be repeated.",
)
@with_connection
def doctor(connection: Connection, certificates: tuple[str, ...], gateways: tuple[Path, ...]) -> None:
    """Find out whether the chain advances and records can be opened, and what to do if not.

    The command queries this home's node, the nodes in --node, and all other nodes that they know. If none of those
    answers, it tries the members' published addresses. It also checks the validators' key shares, and this member's
    account, addresses, database, vault, replicas and backups. It uses each of the member's services as a client would,
    and reads their certificates.

    It exits with status 0 if all is well, 1 if something is wrong, and 3 if no node answers.

    \b
    Example:
      p2pledger doctor --home /var/lib/p2pledger
    """
    from p2pledger.hospital.doctor import run_checks
    from p2pledger.service.logs import configure_logs

    configure_logs("error", "console", sys.stderr)  # Only the report belongs on stdout.
    report = run_checks(connection, certificates, gateways)
    _show(connection, report)
    has_gateways = connection.genesis_file is None and connection.home().config.vault.gateways
    if has_gateways and not any(one.check == "gateway" for one in report.checkups):
        say("This member's gateways and their upstream servers were not checked. To do so, add --gateway FOLDER")
    if report.findings:
        raise click.exceptions.Exit(FAILURE if report.chain.answers else UNREACHABLE)


def _show(connection: Connection, report: "DoctorReport") -> None:
    from p2pledger.hospital.diagnosis import chain_status_phrase, member_rows

    session, found, members = connection.session, report.chain, list(member_rows(report.chain))
    chain = chain_status_phrase(found)
    if session.form != "table":
        session.show(report.as_json())
    else:
        is_last = found.moves and not found.spare and found.sees_members
        session.show(
            {"chain": chain + ("; if one more member stops, the chain stalls" if is_last else ""), **report.summary}
        )
        click.echo()
        session.show_all(members, _COLUMNS)
        if report.certificates:
            click.echo()
            session.show_all(report.certificates, list(report.certificates[0]))
        for one in report.findings:
            _show_one(connection, "wrong", one)
        for one in report.remarks:
            _show_one(connection, "note", one)
        for row in report.proposals:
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


__getattr__ = names_of(__name__)
