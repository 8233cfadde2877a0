"""`p2pledger doctor`: diagnose the consortium and suggest remedies."""

import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common import clock
from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.exit_statuses import FAILURE, UNREACHABLE
from p2pledger.cli.common.node_survey import chain_status_phrase, diagnose, member_rows
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import P2PLedgerError

if TYPE_CHECKING:
    from p2pledger.client.doctor import ConsortiumDiagnosis, DoctorFinding
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.custodian.checkup import Checkup
    from p2pledger.gateway.wiring import GatewaySetup

_COLUMNS = ["member", "answers", "version", "height", "votes", "all_lines", "lines_left", "clock_offset_s"]
_DECISIONS_S_MAX = 3.0
_GATEWAY_S_MAX = 90.0
CERTIFICATES = click.option(
    "--certificate",
    "certificates",
    multiple=True,
    metavar="FILE|URL",
    help="Also check when this TLS certificate expires: a PEM file, or https://HOST. Can be repeated.",
)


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
    from p2pledger.node.monitoring.logs import configure_logs

    configure_logs("error", "console", sys.stderr)  # Only the report belongs on stdout.
    report = _examine(connection, certificates, gateways)
    _show(connection, report)
    has_gateways = connection.genesis_file is None and connection.home().config.vault.gateways
    if has_gateways and not any(one.check == "gateway" for one in report.checkups):
        say("This member's gateways and their upstream servers were not checked. To do so, add --gateway FOLDER")
    if report.findings:
        raise click.exceptions.Exit(FAILURE if report.chain.answers else UNREACHABLE)


@dataclass(frozen=True, slots=True)
class _Report:
    """The diagnosis of the chain, and the results of all other checks."""

    chain: "ConsortiumDiagnosis"
    proposals: list[dict[str, Any]]
    checkups: "list[Checkup]"

    @property
    def findings(self) -> "dict[DoctorFinding, str]":
        """What is wrong, each with the name of the check that has found it."""
        others = {one: checkup.check for checkup in self.checkups for one in checkup.findings}
        return dict.fromkeys(self.chain.findings, "chain") | others

    @property
    def remarks(self) -> "list[DoctorFinding]":
        return list(dict.fromkeys([*self.chain.remarks, *(one for each in self.checkups for one in each.remarks)]))

    @property
    def summary(self) -> dict[str, str]:
        return {label: line for checkup in self.checkups for label, line in checkup.summary.items()}

    @property
    def certificates(self) -> list[dict[str, Any]]:
        from p2pledger.client.times import day

        return [
            {
                "certificate": one.place,
                "ends": one.until_ms and day(one.until_ms),
                "days_left": one.days_left(clock.now_ms()),
            }
            for checkup in self.checkups
            for one in checkup.certificates
        ]

    def as_json(self) -> dict[str, Any]:
        return {
            "chain": chain_status_phrase(self.chain),
            "spare": self.chain.spare,
            "members": list(member_rows(self.chain)),
            "findings": [asdict(one) for one in self.findings],
            "checks": {"chain": 0} | {one.check: 0 for one in self.checkups} | Counter(self.findings.values()),
            "remarks": [asdict(one) for one in self.remarks],
            "proposals": self.proposals,
            **({"certificates": self.certificates} if self.certificates else {}),
            **self.summary,
        }


def examine(connection: Connection, certificates: Sequence[str] = ()) -> dict[str, Any]:
    """Return the report that `doctor` prints as JSON, for the operator's console."""
    return _examine(connection, certificates, ()).as_json()


def _examine(connection: Connection, certificates: Sequence[str], folders: Sequence[Path]) -> _Report:
    import trio

    from p2pledger.cli.services.gateway import load_gateway_setup, require_gateway_libraries

    if folders:
        require_gateway_libraries()
    gateways, reports = [load_gateway_setup(connection.session, folder) for folder in folders], list[_Report]()
    checkups = [_check_certificates(connection, certificates), *(trio.run(_check_gateway, one) for one in gateways)]

    async def keep(found: "ConsortiumDiagnosis", ledger: "LedgerClient | None") -> None:
        proposals = [] if ledger is None or not found.answers else await _visible_proposals(connection, ledger)
        own = await _check_member(connection, ledger if found.moves else None, gateways)
        reports.append(_Report(found, proposals, [*checkups, *own]))

    diagnose(connection, keep)
    return reports[0]


async def _check_member(
    connection: Connection, ledger: "LedgerClient | None", gateways: "Sequence[GatewaySetup]"
) -> "list[Checkup]":
    """Check this home's member. The health application's checks do not apply to a chain with another application."""
    if connection.genesis_file is not None or connection.wallet_file is not None or connection.founding().application:
        return []
    from p2pledger.custodian.member_checks import check_member
    from p2pledger.hospital.service_checks import service_checks

    home, listed = connection.home(), [(one.folder.absolute(), one.config.listing) for one in gateways]
    return await check_member(home, ledger, clock.now_ms(), service_checks(home, listed))


async def _check_gateway(setup: "GatewaySetup") -> "Checkup":
    """Try the settings in a gateway's folder, whether or not a gateway runs with them."""
    import trio

    from p2pledger.custodian.checkup import Checkup
    from p2pledger.gateway.code_sample import label_findings_in_folder
    from p2pledger.gateway.findings import examine_store, findings_of
    from p2pledger.gateway.health import check_gateway

    health = Checkup(setup.card.name, check="gateway")
    with trio.move_on_after(_GATEWAY_S_MAX):
        report = await trio.to_thread.run_sync(examine_store, setup, abandon_on_cancel=True)
        results = await check_gateway(setup) if report.is_usable else {}
        for one in (*findings_of(setup, report, results), *await label_findings_in_folder(setup)):
            (health.fail if one.is_fault else health.note)(one.reason, one.remedy)
        return health
    health.fail(f"the checks of its gateway took more than {_GATEWAY_S_MAX:g} s", "look for a database that hangs")
    return health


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


def _check_certificates(connection: Connection, places: Sequence[str]) -> "Checkup":
    from p2pledger.client.expiry import expiry_findings, expiry_of
    from p2pledger.custodian.checkup import Checkup

    member = connection.home().card.name if connection.genesis_file is None else None
    health = Checkup(member or "", certificates=[expiry_of(place) for place in places], check="certificates")
    for is_fault, finding in expiry_findings(health.certificates, member, clock.now_ms()):
        (health.findings if is_fault else health.remarks).append(finding)
    return health


def _show(connection: Connection, report: _Report) -> None:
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
