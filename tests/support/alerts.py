"""What a service shows of each fault that has an alert, when all is well and when the fault is there.

Tests provoke the faults and compare the node's metrics with this (`shows`); promtool fires the rules on the same values
(tests/processes/system/test_alerts.py). So each rule can fire, and for the fault that it is about.
"""

from dataclasses import dataclass
from pathlib import Path

from prometheus_client import CollectorRegistry, generate_latest

RULES = Path(__file__).parents[2] / "configs" / "alerts" / "p2pledger.yml"
WELL = 20
"""For so many steps all is well before a fault."""


@dataclass(frozen=True, slots=True)
class Fault:
    """Each series with its value when all is well and with the fault; of a counter its gain in a step."""

    series: dict[str, tuple[float, float]]
    steps: int = 30
    """For so long it lasts before the alert must be there."""
    step: str = "1m"

    def values(self, series: str) -> str:
        """In promtool's notation, a value for each step."""
        well, ill = self.series[series]
        if series.partition("{")[0].endswith(("_total", "_count", "_bucket")):
            return f"0+{well:g}x{WELL} {well * WELL + ill:g}+{ill:g}x{self.steps}"
        return f"{well:g}x{WELL} {ill:g}x{self.steps}"


_REQUESTS = "p2pledger_gateway_request_seconds"
FAULTS = {
    "InternalError": Fault({"p2pledger_execution_internal_errors_total": (0, 1)}),
    "Equivocation": Fault({"p2pledger_consensus_equivocations_total": (0, 1)}),
    "Down": Fault({'up{job="p2pledger"}': (1, 0)}),
    "Stalled": Fault({"p2pledger_consensus_stalled_seconds": (0, 61)}),
    "NotReady": Fault({"p2pledger_node_ready": (1, 0)}),
    "FaultBudgetUsed": Fault(
        {"p2pledger_consensus_nonvoting_validators": (0, 1), "p2pledger_consensus_validators": (4, 4)}
    ),
    "ClockOff": Fault({'p2pledger_node_troubles{kind="clock_off"}': (0, 1)}),
    "ViewChanges": Fault({"p2pledger_consensus_view_changes_total": (0, 2)}, steps=40),
    "BadSignatures": Fault({"p2pledger_verify_bad_signatures_total": (0, 100)}, steps=40),
    "DiskFillsUp": Fault({"p2pledger_store_free_bytes": (1e11, 4e9)}),
    "LogLinesMissing": Fault({"p2pledger_lines_missing": (0, 1)}),
    "FewLogCopies": Fault({"p2pledger_lines_complete_copies": (4, 1), "p2pledger_consensus_validators": (4, 4)}),
    "NoShare": Fault({"p2pledger_sharing_key_epoch": (1, 1), "p2pledger_sharing_holds_share": (1, 0)}),
    "CeremonyStuck": Fault({"p2pledger_sharing_phase": (0, 1)}, steps=40),
    "ReleasesUnreported": Fault({"p2pledger_release_unreported": (0, 1)}, steps=40),
    "ErasureOverdue": Fault({"p2pledger_erasure_overdue": (0, 1)}),
    "ErasureUncertified": Fault({"p2pledger_erasure_uncertified": (0, 1)}, steps=8 * 24, step="1h"),
    "VaultDown": Fault({'up{job="p2pledger-vault"}': (1, 0)}),
    "DoctorFinding": Fault({'p2pledger_doctor_findings{check="adt"}': (0, 1)}),
    "EnrolmentHeld": Fault({"p2pledger_vault_enrolment_held": (0, 1)}),
    "VaultDatabaseDown": Fault({"p2pledger_vault_database_up": (1, 0)}),
    "VaultBucketDown": Fault({"p2pledger_vault_bucket_up": (1, 0)}),
    "VaultAuditFailed": Fault({"p2pledger_vault_audit_failed_holders": (0, 1)}),
    "VaultNotAudited": Fault({"p2pledger_vault_audit_timestamp_seconds": (1, 0)}, steps=4 * 24, step="1h"),
    "GatewayDown": Fault({'up{job="p2pledger-gateway"}': (1, 0)}),
    "GatewayErrors": Fault(
        {
            _REQUESTS + '_count{route="/{type}",status="200"}': (10, 10),
            _REQUESTS + '_count{route="/{type}",status="502"}': (0, 1),
        }
    ),
    "GatewaySlow": Fault(
        {
            _REQUESTS + '_count{route="/{type}",status="200"}': (10, 10),
            _REQUESTS + '_bucket{le="2.5",route="/{type}",status="200"}': (10, 8),
        }
    ),
    "GatewayDegraded": Fault({"p2pledger_gateway_degraded": (0, 1)}),
    "GatewayDatabaseDown": Fault({"p2pledger_gateway_store_degraded": (0, 1)}),
    "GatewaySpoolWaiting": Fault({"p2pledger_gateway_spooled": (0, 1)}, steps=40),
    "GatewayJournalWaiting": Fault({"p2pledger_gateway_journal": (0, 1)}, steps=40),
    "GatewayAccessContradicted": Fault({"p2pledger_gateway_contradicted": (0, 1)}),
    "GatewayDetailsWaiting": Fault({"p2pledger_gateway_details_waiting": (0, 1)}, steps=40),
    "GatewayLeasesUnclosed": Fault({"p2pledger_gateway_leases_waiting": (0, 1)}, steps=40),
}
"""By the alert's name; promtool's time begins at 0, the moment of an audit that never was."""


def shows(metrics: CollectorRegistry | str, alert: str) -> bool:
    """Whether metrics, as they are or as /metrics has them, are as bad as the alert's fault makes them, or worse."""
    page = metrics if isinstance(metrics, str) else generate_latest(metrics).decode()
    lines = (line.rpartition(" ") for line in page.splitlines() if not line.startswith("#"))
    found = {series: float(value) for series, _, value in lines}
    series = FAULTS[alert].series
    return all(found[one] >= ill if ill >= well else found[one] <= ill for one, (well, ill) in series.items())
