"""Get a patient's consents from the node in a single request, so that the time it takes says nothing about the patient.

The gateway looks up the patient of a hidden record, and a dummy patient for a record that does not exist. If merged
identities or paper forms cost further requests, the response time would reveal the hidden record.
"""

from collections.abc import Sequence

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import decode_consents, patient_consents
from p2pledger.client.requests import FAULTS
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health_wire.patient_api import GetMergedConsents, MergedConsentsReply
from p2pledger.primitives.ids import Bytes16

RETRY_S = 60.0
"""How long to use separate requests after a failure. A node of 0.2.0 drops the session on the combined request."""


class ConsentLookup:
    """Makes do with one request before protocol version 4 too, unless the own node is down or outdated."""

    def __init__(self) -> None:
        self._retry_at = float("-inf")

    async def of(self, ledger: LedgerClient, pid: bytes, unconfirmed: Sequence[bytes]) -> PatientConsents:
        """Return a patient's consents and those of merged identities.

        Results and errors are as in `patient_consents`.
        """
        node = ledger.nodes[0]
        is_trusted = not isinstance(ledger, TrustedLedger) or node == ledger.own
        if is_trusted and not ledger.epochs.can(Restrict) and trio.current_time() >= self._retry_at:
            request = GetMergedConsents(0, Bytes16(pid), tuple(map(Bytes16, unconfirmed)))
            try:
                return decode_consents(await ledger.ask_one(node, request, MergedConsentsReply))
            except FAULTS:
                self._retry_at = trio.current_time() + RETRY_S
        return await patient_consents(ledger, pid, unconfirmed)
