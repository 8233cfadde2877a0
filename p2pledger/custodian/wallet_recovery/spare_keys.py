"""Keep patients' earlier decryption keys, so that their records still open after a lost phone.

A patient has separate keys at each custodian, and every record is also encrypted to its custodian, so these keys open
no record that the custodian could not open already. Signing keys are never deposited.
"""

from collections.abc import Callable
from dataclasses import dataclass

import trio

from p2pledger.client.encryption import seal_to
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Identity, KeyPeriod
from p2pledger.health.identity.guardian_state import Guardianship
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Bytes32
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX
from p2pledger.records.wire.portal_wire import SPARE_KEYS_BYTES_MAX
from p2pledger.wallet.keyring import Custodian

TABLE = "spare keys"
_PERIODS_MAX = 64
"""Only a patient's newest keys can be deposited, because checking each takes a request to the node."""


@dataclass(frozen=True, slots=True)
class SpareKeys:
    """The box secrets that one custodian's patients have deposited."""

    tables: Tables
    ledger: Callable[[], LedgerClient]
    custodian: Custodian

    async def exchange(self, patient: Identity, sealed: bytes) -> bytes:
        """Store the offered secrets that belong to this patient, and return all of hers, encrypted to her current key.

        Raises InvalidInput or Rejected(E_FROZEN).
        """
        await self._require_not_frozen(patient.did)
        offered = decode(tuple[Bytes32, ...], self.custodian.box.open(sealed), SPARE_KEYS_BYTES_MAX)
        # A wallet also derives keys from secrets that it had before it joined this custodian. Those open nothing here.
        boxes = await self._boxes_of(patient)
        own = {secret for secret in offered if BoxKey(secret).public in boxes}
        return seal_to(patient.box, encode(await trio.to_thread.run_sync(self._add, patient.did, own)))

    async def _require_not_frozen(self, pid: bytes) -> None:
        data = await self.ledger().current(state_keys.guardianship(pid))
        if data and decode(Guardianship, data, STATE_VALUE_BYTES_MAX).frozen_at(self.ledger().time.now_ms()):
            raise Rejected(Code.E_FROZEN, "guardians have frozen this key")

    async def _boxes_of(self, patient: Identity) -> set[bytes]:
        earlier = range(max(1, patient.periods - _PERIODS_MAX), patient.periods)
        periods = [await self.ledger().current(state_keys.key_period(patient.did, number)) for number in earlier]
        return {patient.box, *(decode(KeyPeriod, data, STATE_VALUE_BYTES_MAX).box for data in periods if data)}

    def _add(self, pid: bytes, secrets: set[bytes]) -> tuple[bytes, ...]:
        with self.tables.transaction() as rows:
            row = rows.get(TABLE, pid)
            before = () if row is None else decode(tuple[bytes, ...], row, ROW_BYTES_MAX)
            after = tuple(sorted(secrets.union(before)))
            if after != before:
                rows.put(TABLE, {pid: encode(after)})
        return after
