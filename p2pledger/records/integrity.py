"""Raise and list integrity alerts, which report that a record's bytes do not match its commitment."""

from p2pledger.client.ledger import LedgerClient
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.integrity import Alert, IntegrityAlert, decode_alert
from p2pledger.health.wire.api import AlertsReply, GetAlerts


def alert(ref: RecordRef, expected: bytes, found: bytes, access_id: bytes | None = None) -> IntegrityAlert:
    """Build an integrity alert. A reader passes their `access_id`; the patient and members do not need one."""
    return IntegrityAlert(ref.batch_id, ref.index, access_id, expected, found)


async def alerts_about(ledger: LedgerClient, pid: bytes) -> list[Alert]:
    """Return the integrity alerts about a patient's records, as the node reports them.

    The reply is not verified. To get the alerts with proofs, subscribe to the event feed.
    """
    reply = await ledger.ask_unverified(GetAlerts(0, pid), AlertsReply)
    return [decode_alert(data) for data in reply.alerts]
