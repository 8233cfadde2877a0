"""Query the threshold keys, deposit tables and key release reports on the chain. Every value is proven."""

from collections.abc import Mapping
from dataclasses import dataclass

from p2pledger.client.fresh import fresh_checkpoint, fresh_state, lasting_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import decode_access
from p2pledger.health.identity.guardian_state import decode_recovery
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposits import DepositTable, decode_table
from p2pledger.health.key_release.release_receipts import decode_reported
from p2pledger.health.threshold.dkg import Ceremony, CeremonyId, Phase
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import ActiveKey, decode_active_key, decode_ceremony
from p2pledger.primitives.errors import Code, Unavailable


@dataclass(frozen=True, slots=True)
class ThresholdKeyStatus:
    """The state of the consortium's threshold keys."""

    height: int
    """The height of the checkpoint at which this status is proven."""
    active: ActiveKey | None
    """The newest threshold key, with its latest shares."""
    ceremony: Ceremony | None
    """The key generation or resharing that is running, or that failed and has not been retried."""
    table: DepositTable | None
    """The newest table of deposit keys, used for one-time secrets."""


async def newest(ledger: LedgerClient) -> tuple[int, int, ActiveKey | None]:
    """Return (checkpoint height, key epoch, key) for the newest threshold key. Any registered identity may ask.

    If there is no key yet, the epoch is 0 and the key is None.
    """
    height, value = await ledger.state(state_keys.NEWEST_KEY)
    epoch = threshold_key_contracts.decode_epoch(value)
    return height, epoch, await of_epoch(ledger, epoch) if epoch else None


async def of_epoch(ledger: LedgerClient, key_epoch: int) -> ActiveKey | None:
    """Return the threshold key of a key epoch with its latest shares, or None if it is not proven yet."""
    _, data = await ledger.state(state_keys.joint_key(key_epoch))
    return None if data is None else decode_active_key(data)


async def standing(ledger: LedgerClient) -> ThresholdKeyStatus:
    """Fetch the status of the threshold keys. Only members may ask. Raises the errors of `LedgerClient.state`."""
    height, epoch, active = await newest(ledger)
    table = await _table_named(ledger, (await ledger.state(state_keys.NEWEST_TABLE))[1])
    candidates = [CeremonyId(epoch + 1, 0, 0)]
    if active is not None:
        candidates.append(CeremonyId(epoch, active.key.share_epoch + 1, 0))
    for identifier in candidates:
        _, data = await ledger.state(state_keys.ceremony(identifier))
        if data is not None and (found := decode_ceremony(data)).phase != Phase.ACTIVE:
            return ThresholdKeyStatus(height, active, found, table)
    return ThresholdKeyStatus(height, active, None, table)


@dataclass(frozen=True, slots=True)
class AuditedRelease:
    """One access for which a validator's own log shows released key shares, compared with the chain's records."""

    access_id: bytes
    entries: int
    reported: int
    """For how many records the validator had reported a key release on the chain, as of the checkpoint."""
    is_allowed: bool
    """Whether the chain allowed this access or, for a wallet recovery, finalised the recovery."""

    @property
    def verdict(self) -> str:
        if not self.is_allowed:
            return "never allowed"
        if self.reported < self.entries:
            return "not reported"
        return "reported" if self.reported == self.entries else "reported, entries lost"


async def audit_releases(
    ledger: LedgerClient, entries: Mapping[bytes, int], validator: bytes, patients: Mapping[bytes, bytes] | None = None
) -> list[AuditedRelease]:
    """Compare the key releases in a validator's own log with the chain's access decisions and key release reports.

    This checks invariants I-1 and I-9 of records.md. `patients` has the patient of each access, whose log is consulted
    if the access has expired from the state. Raises the errors of `LedgerClient.state` and `LedgerClient.log`.
    """
    audited = []
    await fresh_checkpoint(ledger)  # An access or a report that an old proof lacks would look like misconduct.
    for access_id, count in sorted(entries.items()):
        _, decided = await ledger.state(state_keys.access(access_id))
        _, said = await ledger.state(state_keys.released(access_id, validator))
        is_allowed = decided is not None and decode_access(decided).decision == Code.OK
        if decided is None:  # perhaps a recovered patient's old box keys
            _, recovered = await ledger.state(state_keys.recovery(access_id))
            is_allowed = recovered is not None and decode_recovery(recovered).progress == "final"
        reported = 0 if said is None else decode_reported(said).records
        if said is None and patients is not None:
            log = await ledger.log(patients[access_id])
            decision = next((line.decision for line in log.lines if line.access_id == access_id), None)
            report = log.released.reports.get(access_id, {}).get(validator)
            is_allowed, reported = is_allowed or decision == Code.OK, 0 if report is None else report.records
        audited.append(AuditedRelease(access_id, count, reported, is_allowed))
    return audited


async def deposit_table(ledger: LedgerClient, number: int) -> DepositTable:
    """Return a proven table of deposit keys. Raises Unavailable if the last checkpoint does not have it."""
    height, data = await lasting_state(ledger, state_keys.deposit_table(number))
    if data is None:
        raise Unavailable(f"checkpoint {height} has no deposit table {number} yet; ask again after the next one")
    return decode_table(data)


async def newest_table(ledger: LedgerClient) -> DepositTable | None:
    """Return the newest table of deposit keys, or None. Any registered identity may ask. Raises Stale."""
    return await _table_named(ledger, (await fresh_state(ledger, state_keys.NEWEST_TABLE))[1])


async def _table_named(ledger: LedgerClient, value: bytes | None) -> DepositTable | None:
    number = deposits.decode_number(value)
    return await deposit_table(ledger, number) if number else None
