"""Why the house's people broke the glass: written reasons, kept for the patient and for whoever reviews the access.

The chain has a commitment to each; without the slip that opens it nobody could read why.
"""

from dataclasses import dataclass

import trio

from p2pledger.audit.disclosures import Slip
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.vault.custodian_wire import SLIPS_MAX

TABLE = "slips"


@dataclass(frozen=True, slots=True)
class Slips:
    """Those of all patients."""

    tables: Tables

    async def keep(self, text: str, request: AccessRequest) -> None:
        """Durable when this returns. Raises Rejected(E_COMMIT_MISMATCH) for the slip of another access."""
        try:
            slip = Slip.load(text)
            slip.check(request)
        except InvalidInput as error:
            raise Rejected(Code.E_COMMIT_MISMATCH, str(error)) from error
        if slip.access_id != request.access_id:
            raise Rejected(Code.E_COMMIT_MISMATCH, f"the slip is of access {slip.access_id.hex()}")
        kept = [one for one in await self.of(request.pid) if Slip.load(one).access_id != slip.access_id]
        rows = {request.pid: encode((*kept, slip.dump())[-SLIPS_MAX:])}
        await trio.to_thread.run_sync(self.tables.put, TABLE, rows)

    async def of(self, pid: bytes) -> tuple[str, ...]:
        """Of a patient, the oldest first. Raises StoreError."""
        data = await trio.to_thread.run_sync(self.tables.get, TABLE, pid)
        return () if data is None else decode(tuple[str, ...], data, ROW_BYTES_MAX)
