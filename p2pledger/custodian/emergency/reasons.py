"""Store the written reasons for breaking the glass, for the patient and for whoever reviews the access.

The chain has only a commitment to each reason. The reader's access statement has the text and the salt.
"""

from dataclasses import dataclass

import trio

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.wire.custodian_wire import SLIPS_MAX

TABLE = "slips"


@dataclass(frozen=True, slots=True)
class EmergencyReasons:
    """The access statements of all patients' emergency accesses."""

    tables: Tables

    async def keep(self, text: str, request: AccessRequest) -> None:
        """Store an access statement durably. Raises Rejected(E_COMMIT_MISMATCH) if it does not match the request."""
        try:
            statement = AccessStatement.load(text)
            statement.check(request)
        except InvalidInput as error:
            raise Rejected(Code.E_COMMIT_MISMATCH, str(error)) from error
        if statement.access_id != request.access_id:
            raise Rejected(
                Code.E_COMMIT_MISMATCH,
                f"the access statement is for access {statement.access_id.hex()}, not for this access",
            )
        item = encode((request.pid, statement.dump()))
        await trio.to_thread.run_sync(spool.write_or_spool, self.tables, "emergency reasons", item, self._add)

    def store_spooled(self) -> None:
        """Store the statements that were spooled while the database was down. Blocks, and raises StoreError."""
        spool.drain(self.tables, "emergency reasons", self._add)

    def _add(self, item: bytes) -> None:
        pid, text = decode(tuple[bytes, str], item, ROW_BYTES_MAX)
        statement = AccessStatement.load(text)
        with self.tables.transaction() as rows:
            kept = [
                one
                for one in _decoded(rows.get(TABLE, pid))
                if AccessStatement.load(one).access_id != statement.access_id
            ]
            rows.put(TABLE, {pid: encode((*kept, statement.dump())[-SLIPS_MAX:])})

    async def of(self, pid: bytes) -> tuple[str, ...]:
        """Return a patient's access statements, oldest first. Raises StoreError."""
        return _decoded(await trio.to_thread.run_sync(self.tables.get, TABLE, pid))


def _decoded(data: bytes | None) -> tuple[str, ...]:
    return () if data is None else decode(tuple[str, ...], data, ROW_BYTES_MAX)
