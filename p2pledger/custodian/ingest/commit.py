"""The custodian's steps around a record batch: look up the keys to encrypt to, store the batch, and commit it."""

from collections.abc import Collection, Iterable
from functools import partial

import trio

from p2pledger.client.fresh import fresh_state, lasting_state
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.plurals import counted
from p2pledger.client.threshold_keys import newest_table
from p2pledger.custodian.ingest.reingest import supersede_operations
from p2pledger.custodian.ingest.seal import Capsules, PreparedBatch, batch_operation
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import decode_identity
from p2pledger.health.records.batches import RecordedBatch
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import HolderRegister
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Progress, Vault, names_of, silent
from p2pledger.records.wire.custodian_wire import LOST_SINCE
from p2pledger.wallet.keyring import Patient


class BatchLost(Rejected):
    """The chain has a batch of the same records, which the vault has lost."""

    def __init__(self) -> None:
        super().__init__(Code.E_DUP, LOST_SINCE)
        self.add_note("If they are lost for good, ingest them together with another record of the same patient.")


async def patient_of(ledger: LedgerClient, pid: bytes, box: bytes | None = None) -> Patient:
    """Return the patient with the box key that the chain proves. Only members may ask.

    A new patient can be proven only from the next checkpoint on. Until then `box`, from the patient card, is used.
    Raises InvalidInput if the card has a different key than the chain or the pid is not a patient's,
    Rejected(E_NOT_FOUND) if the chain does not know the patient and no `box` is given, and Stale.
    """
    key = state_keys.identity(pid)
    is_new = box is not None and (await ledger.state(key))[1] is None
    identity = decode_identity(await ledger.current(key) if is_new else (await fresh_state(ledger, key))[1])
    if identity is None:
        if box is None:
            raise Rejected(Code.E_NOT_FOUND, f"the chain has no patient {pid.hex()}")
        return Patient(pid, box)
    if identity.kind != "patient":
        raise InvalidInput(f"{pid.hex()} is a {identity.kind}, not a patient")
    if box not in (None, identity.box):
        raise InvalidInput(f"box key {box.hex() if box else ''} is not the key of patient {pid.hex()} on the chain")
    return Patient(pid, identity.box)


async def register_holders(ledger: LedgerClient, custodian: bytes, keepers: Collection[bytes]) -> list[bytes]:
    """Register the custodians that keep replicas for us, so that they must certify erasures.

    Call this before the first replica is sent. Returns those that were not registered yet. Raises what
    `LedgerClient.submit` raises, such as Refused(E_QUOTA) and Refused(E_NOT_FOUND).
    """
    entered = []
    for keeper in sorted(keepers):
        _, data = await fresh_state(ledger, state_keys.holder(custodian, keeper))
        if data is not None:
            continue
        try:
            await ledger.submit(HolderRegister(Bytes16(custodian), Bytes16(keeper), True))
        except Refused as error:
            if error.code is not Code.E_DUP:  # E_DUP: it was registered after the checkpoint.
                raise
        else:
            entered.append(keeper)
    return entered


async def keep_and_commit(
    ledger: LedgerClient,
    vault: Vault,
    prepared: PreparedBatch,
    progress: Progress = silent,
    replicas: Replicas | None = None,
) -> Receipt:
    """Store a batch in the vault and its replicas, and only then commit it to the chain.

    If a crash came in between, or too few replicas were durable, calling this again commits what was stored. Raises
    BatchLost, Refused or Rejected with E_DUP if the batch is already on the chain, Unavailable if replicas are missing,
    and what `Vault.put_batch` and `LedgerClient.submit` raise.
    """
    batch_id = prepared.operation.batch_id
    is_committed = await ledger.current(state_keys.batch(batch_id)) is not None  # First, as storing precedes it.
    if not vault.has_batch(batch_id):
        if is_committed:  # Ours has other salts. Under the lost one's id, it would hide the loss and block the repair.
            raise BatchLost
        keep = partial(vault.put_batch, batch_id, prepared.sealed_manifest, prepared.objects, progress)
        await trio.to_thread.run_sync(keep)
    return await commit_kept(ledger, vault, batch_id, replicas)


async def commit_kept(ledger: LedgerClient, vault: Vault, batch_id: bytes, replicas: Replicas | None = None) -> Receipt:
    """Commit a batch that is already in the vault. Raises as `keep_and_commit` does.

    If the batch can no longer supersede the records that it names, it is removed from the vault. This raises
    Unavailable, or Refused(E_ERASED) while an erasure is under way.
    """
    manifest = await trio.to_thread.run_sync(vault.manifest, batch_id)
    if replicas is not None:
        names = [name for entry in manifest.entries for name in names_of(entry)]
        await replicas.keep_new([*names, batch_id])
    succession = await trio.to_thread.run_sync(lambda: list(supersede_operations(manifest, vault)))
    try:
        return await ledger.submit(batch_operation(manifest), *succession)
    except Refused as error:
        if not succession or error.code not in (Code.E_STATE, Code.E_ERASED):
            raise
        await trio.to_thread.run_sync(vault.drop_batch, batch_id)  # It can never be committed.
        if error.code is Code.E_ERASED:
            raise
        raise Unavailable(
            "E_STATE: the chain has a newer version of one of these records than this vault. If another command has "
            "just ingested it, run this command again; if the vault has lost it, run 'vault repair' first"
        ) from error


async def commit_missing(
    ledger: LedgerClient, vault: Vault, batches: Iterable[bytes], replicas: Replicas | None = None
) -> dict[bytes, Receipt]:
    """Commit those batches that an interruption left in the vault but not on the chain, and return their receipts.

    A batch with earlier versions of their records goes first, if the chain lacks that too. Raises as `commit_kept`
    does, except for E_DUP.
    """
    committed: dict[bytes, Receipt] = {}
    for batch_id in sorted(batches):
        if batch_id in committed or (await lasting_state(ledger, state_keys.batch(batch_id)))[1] is not None:
            continue
        manifest = await trio.to_thread.run_sync(vault.manifest, batch_id)
        earlier = {ref.batch_id for ref in manifest.revisions.values()}
        committed |= await commit_missing(ledger, vault, earlier - committed.keys(), replicas)
        try:
            committed[batch_id] = await commit_kept(ledger, vault, batch_id, replicas)
        except (Refused, Rejected) as error:
            if error.code is not Code.E_DUP:  # E_DUP: another command has just committed it.
                raise
    return committed


async def capsules_of(ledger: LedgerClient) -> Capsules | None:
    """Return an object that encrypts record keys to the newest threshold key.

    Return None if there is no threshold key. Only members may call this. Raises Stale.
    """
    _, newest = await fresh_state(ledger, state_keys.NEWEST_KEY)
    if newest is None:
        return None
    _, data = await lasting_state(ledger, state_keys.joint_key(decode(int, newest, 9)))
    if data is None:
        raise ProofError(f"key epoch {decode(int, newest, 9)} is the newest, but the chain has no key for it")
    return Capsules.to_key(decode(ActiveKey, data, limits.STATE_VALUE_BYTES_MAX).key, ledger.founding.chain)


async def one_time_of(ledger: LedgerClient) -> Capsules:
    """Return a maker of capsules that split each record's key among the validators as a one-time secret.

    The shares must be deposited afterwards. Raises Unavailable while too few validators have announced a deposit key,
    and InvalidInput if we know the addresses of too few of them.
    """
    table = await newest_table(ledger)
    if table is None or not table.is_usable:
        standing = 0 if table is None else len(table.holders)
        raise Unavailable(
            f"E_UNAVAILABLE: {counted(standing, 'validator has', 'validators have')} announced a deposit key "
            "as of the last checkpoint, but "
            f"{'n - f' if table is None else table.threshold} are needed; "
            "nodes announce automatically, so try again later"
        )
    await ledger.find_validators()
    known = {node.key for node in ledger.share_nodes}
    names, holders = ledger.epochs.names, [seat for seat in ledger.epochs.charters.seats if seat.id in table.holders]
    missing = [names.get(seat.id, seat.node.hex()) for seat in holders if seat.node not in known]
    if len(holders) - len(missing) < table.threshold:
        raise InvalidInput(
            f"{table.threshold} validators must receive their shares, but the addresses of {', '.join(missing)} are "
            "unknown: pass --node for each of them"
        )
    return Capsules.one_time(table, ledger.founding.chain)


async def committed_root(ledger: LedgerClient, ref: RecordRef) -> bytes:
    """Return the proven Merkle root of a record's batch. Only members may ask. Raises Rejected(E_NOT_FOUND)."""
    height, data = await lasting_state(ledger, state_keys.batch(ref.batch_id))
    if data is None:
        raise Rejected(Code.E_NOT_FOUND, f"no batch {ref.batch_id.hex()} on the chain at checkpoint {height}")
    return decode(RecordedBatch, data, limits.STATE_VALUE_BYTES_MAX).terms.root
