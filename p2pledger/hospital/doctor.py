"""Run all checks of the chain, a member and its gateways, for `doctor` and the operator's console."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import trio

from p2pledger.client.doctor import ConsortiumDiagnosis, DoctorFinding
from p2pledger.client.expiry import expiry_findings, expiry_of
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.members import membership
from p2pledger.client.proposal_rows import open_proposals
from p2pledger.client.times import day
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.extras import require_gateway_libraries
from p2pledger.hospital.diagnosis import chain_status_phrase, diagnose, member_rows
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.sdk.connector import Connector

if TYPE_CHECKING:
    from p2pledger.gateway.wiring import GatewaySetup

_DECISIONS_S_MAX = 3.0
_GATEWAY_S_MAX = 90.0


@dataclass(frozen=True, slots=True)
class DoctorReport:
    """The diagnosis of the chain, and the results of all other checks."""

    chain: ConsortiumDiagnosis
    proposals: list[dict[str, Any]]
    checkups: list[Checkup]
    time_ms: int

    @property
    def findings(self) -> dict[DoctorFinding, str]:
        """What is wrong, each with the name of the check that has found it."""
        others = {one: checkup.check for checkup in self.checkups for one in checkup.findings}
        return dict.fromkeys(self.chain.findings, "chain") | others

    @property
    def remarks(self) -> list[DoctorFinding]:
        return list(dict.fromkeys([*self.chain.remarks, *(one for each in self.checkups for one in each.remarks)]))

    @property
    def summary(self) -> dict[str, str]:
        return {label: line for checkup in self.checkups for label, line in checkup.summary.items()}

    @property
    def certificates(self) -> list[dict[str, Any]]:
        return [
            {
                "certificate": one.place,
                "ends": one.until_ms and day(one.until_ms),
                "days_left": one.days_left(self.time_ms),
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


def examine(connection: Connector, certificates: Sequence[str] = ()) -> dict[str, Any]:
    """Return the report that `doctor` prints as JSON, for the operator's console."""
    return run_checks(connection, certificates, ()).as_json()


def run_checks(connection: Connector, certificates: Sequence[str], folders: Sequence[Path]) -> DoctorReport:
    """Check the chain, the home's member, these certificates, and the gateways in these folders."""
    gateways, reports = [_load_gateway(connection, folder) for folder in folders], list[DoctorReport]()
    checkups = [_check_certificates(connection, certificates), *(trio.run(_check_gateway, one) for one in gateways)]

    async def keep(found: ConsortiumDiagnosis, ledger: LedgerClient | None) -> None:
        proposals = [] if ledger is None or not found.answers else await _visible_proposals(connection, ledger)
        own = await _check_member(connection, ledger if found.moves else None, gateways)
        reports.append(DoctorReport(found, proposals, [*checkups, *own], connection.session.now_ms()))

    diagnose(connection, keep)
    return reports[0]


def _load_gateway(connection: Connector, folder: Path) -> "GatewaySetup":
    require_gateway_libraries()
    from p2pledger.gateway.setup_loader import load_gateway_setup

    return load_gateway_setup(connection.session, folder)


async def _check_member(
    connection: Connector, ledger: LedgerClient | None, gateways: "Sequence[GatewaySetup]"
) -> list[Checkup]:
    """Check this home's member. The health application's checks do not apply to a chain with another application."""
    if connection.genesis_file is not None or connection.wallet_file is not None or connection.founding().application:
        return []
    from p2pledger.custodian.checks.member import check_member
    from p2pledger.hospital.service_checks import service_checks

    home, listed = connection.home(), [(one.folder.absolute(), one.config.listing) for one in gateways]
    return await check_member(home, ledger, connection.session.now_ms(), service_checks(home, listed))


async def _check_gateway(setup: "GatewaySetup") -> Checkup:
    """Try the settings in a gateway's folder, whether or not a gateway runs with them."""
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


async def _visible_proposals(connection: Connector, ledger: LedgerClient) -> list[dict[str, Any]]:
    """Return rows for the open proposals, or none if they cannot be fetched."""
    with trio.move_on_after(_DECISIONS_S_MAX):
        try:
            return open_proposals(await membership(ledger), connection.session.now_ms())
        # The chain has protocol version 1, we are not a member, or the nodes cannot prove anything now.
        except P2PLedgerError:
            pass
    return []


def _check_certificates(connection: Connector, places: Sequence[str]) -> Checkup:
    member = connection.home().card.name if connection.genesis_file is None else None
    health = Checkup(member or "", certificates=[expiry_of(place) for place in places], check="certificates")
    for is_fault, finding in expiry_findings(health.certificates, member, connection.session.now_ms()):
        (health.findings if is_fault else health.remarks).append(finding)
    return health
