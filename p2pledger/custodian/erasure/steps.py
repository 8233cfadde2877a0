"""Carry out an erasure by destroying everything that could decrypt the records, in idempotent steps.

    letter    The patient sends the custodian an encrypted list of the records. The chain has a commitment to it.
    order     The chain's decision is turned into object names, and saved before anything is deleted, because the
              names cannot be worked out afterwards.
    objects   Objects, capsules and any leftovers of an interrupted ingest are deleted from every store.
    manifest  It is re-encrypted without the entries. Their leaf hashes stay, to keep the other records provable.
              The index of ids forgets whose they were, and requests to correct the records are deleted.
    backups   A new set is written and verified. Then every set that has the records loses its key and its file.
    versions  A bucket with versioning loses the old versions of all these objects and manifests.
    report    It lists what was deleted where. The certificate on the chain contains its hash.

After a crash at any point, running the erasure again gives the same result. Only one order runs at a time, so that
rewriting a manifest cannot restore what another order erased. All calls block, so run them in a thread.
"""

import secrets
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain as chain_of
from pathlib import Path
from typing import Annotated

import trio
from msgspec import Meta

from p2pledger.client.encryption import seal_to
from p2pledger.client.fresh import fresh_checkpoint, fresh_state
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.plurals import counted
from p2pledger.custodian.backup.vault import Backups, BackupSet
from p2pledger.custodian.erasure.buckets import erase_own_versions, erase_versions
from p2pledger.custodian.erasure.files import files_left
from p2pledger.custodian.erasure.rows import ErasureRows, table_of
from p2pledger.custodian.file_import import put_missing
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.two_machines.machines import confirm_backups
from p2pledger.health import state_keys
from p2pledger.health.fhir.identity import may_be_same_source
from p2pledger.health.identity.directory import Organisation
from p2pledger.health.key_release.policy import label_of
from p2pledger.health.records.commitments import SALT_BYTES, RecordRef, scope_commit
from p2pledger.health.records.erasure import (
    Asker,
    EraseCertificate,
    ErasedOf,
    ErasedPart,
    EraseRequest,
    Erasure,
    decode_erasure,
)
from p2pledger.health.threshold.capsule import CAPSULE_BYTES_MAX, check_capsule
from p2pledger.home.paths import exists
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import BoxKey, Domain, SigningKey, sha256, signed_bytes, verify
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, ChainId, Millis, Signature
from p2pledger.records.manifest import Manifest, copies_of, open_record, seal_manifest
from p2pledger.records.objects.objects import ObjectStore, is_content
from p2pledger.records.vault import Vault, names_of
from p2pledger.wallet.keyring import Custodian, Patient

_FILE_BYTES_MAX = 4 * 1024 * 1024
"""An order or a letter for 10,000 records takes less than 1 MiB."""
_DECIDED_AT_ONCE = 3_000
"""Records per decision. Spread over 256 batches they take about 20 KB, so two decisions fit in a transaction."""


# The letter


class EraseLetter(Record, frozen=True):
    """The private part of an erasure request: the list of records, which only the custodian sees."""

    erase_id: Bytes16
    pid: Bytes16
    salt: Bytes32
    refs: Annotated[tuple[RecordRef, ...], Meta(min_length=1, max_length=limits.FHIR_ENTRIES_MAX)]

    def request(self, asker: Asker) -> EraseRequest:
        """Build the on-chain request, which contains only a commitment to the records."""
        return EraseRequest(self.erase_id, self.pid, asker, scope_commit(self.salt, self.refs), len(self.refs))

    def sealed(self, custodian_box: bytes) -> bytes:
        """Encrypt the list of records to erase, so that only the custodian can read it."""
        return seal_to(custodian_box, encode(self))

    @staticmethod
    def of(pid: bytes, refs: Collection[RecordRef]) -> "EraseLetter":
        """Create the private list of records for an erasure request.

        Raises InvalidInput if there are no records, too many, or duplicates.
        """
        named = tuple(sorted(refs, key=lambda ref: (ref.batch_id, ref.index)))
        if not 1 <= len(named) <= limits.FHIR_ENTRIES_MAX or len(set(named)) < len(named):
            raise InvalidInput(f"{len(named)} records to erase; give 1 to {limits.FHIR_ENTRIES_MAX} distinct ones")
        return EraseLetter(secrets.token_bytes(16), Bytes16(pid), Bytes32(secrets.token_bytes(SALT_BYTES)), named)

    @staticmethod
    def opened(sealed: bytes, box: BoxKey, asked: EraseRequest) -> "EraseLetter":
        """Decrypt the list of records to erase, and check it against the erasure request on the chain.

        Raises InvalidInput if either step fails.
        """
        letter = decode(EraseLetter, box.open(sealed), _FILE_BYTES_MAX)
        if letter.request(asked.asker) != asked:
            raise InvalidInput(
                f"the letter (the list of records to erase) is not about the records of request {asked.erase_id.hex()}"
            )
        return letter


def letters_of(pid: bytes, refs: Collection[RecordRef]) -> list[EraseLetter]:
    """Split the records to erase into lists that are each small enough for one erasure decision."""
    portions: list[list[RecordRef]] = []
    batches = set[bytes]()
    for ref in sorted(refs, key=lambda ref: (ref.batch_id, ref.index)):
        has_room = ref.batch_id in batches or len(batches) < limits.ERASED_BATCHES_MAX
        if not portions or len(portions[-1]) == _DECIDED_AT_ONCE or not has_room:
            portions.append([])
            batches.clear()
        portions[-1].append(ref)
        batches.add(ref.batch_id)
    return [EraseLetter.of(pid, portion) for portion in portions]


def further_copies(
    vault: Vault, pid: bytes, refs: Collection[RecordRef], merged: Sequence[bytes] = ()
) -> list[RecordRef]:
    """Return the other copies and versions of these records, and their files, also in the charts `merged` with hers.

    Raises like `Vault.chart`.
    """
    manifests = [manifest for one in (pid, *merged) for manifest in vault.chart(one)]
    contents = files_left(vault, manifests, refs)
    chart = [
        (manifest.ref(entry.index), copies_of(entry), sources.get(entry.index, ""))
        for manifest in manifests
        for sources in [manifest.sources]
        for entry in manifest.entries
        if entry.resource_id is not None
    ]
    meant = defaultdict[str, set[str]](set)
    for ref, name, source in chart:
        if ref in refs:
            meant[name].add(source)
    return [
        ref
        for ref, name, source in chart
        if ref not in refs and (ref in contents or any(may_be_same_source(source, one) for one in meant.get(name, ())))
    ]


def parts_of(refs: Collection[RecordRef], sizes: Callable[[bytes], int]) -> tuple[ErasedPart, ...]:
    """Group records by batch, as an erasure decision lists them. A batch that is erased whole gets no indices."""
    by_batch: dict[bytes, list[int]] = {}
    for ref in sorted(refs, key=lambda ref: (ref.batch_id, ref.index)):
        by_batch.setdefault(ref.batch_id, []).append(ref.index)
    return tuple(
        ErasedPart(Bytes16(batch), () if len(indices) == sizes(batch) else tuple(indices))
        for batch, indices in by_batch.items()
    )


# What the chain has decided


async def proven_erasure(ledger: LedgerClient, erase_id: bytes) -> Erasure:
    """Fetch a decided erasure request with its proof, so that nothing is destroyed on an unverified reply.

    Only members may call this. Raises Unavailable if the request is not decided yet, or Stale.
    """
    height, data = await fresh_state(ledger, state_keys.erasure(erase_id))
    found = None if data is None else decode_erasure(data)
    if found is None or found.decided is None:
        raise Unavailable(
            f"erasure {erase_id.hex()} is not decided at checkpoint {height}: run 'erase decide' first, and try again"
        )
    return found


async def certify(ledger: LedgerClient, papers: "ErasureFiles", erase_id: bytes) -> Receipt | None:
    """Certify on the chain that an erasure is complete, and note that locally.

    Return None if the chain already had the certificate. Raises Rejected(E_NOT_FOUND) if there is no erasure report
    yet, and the errors of `LedgerClient.submit`.
    """
    report = await trio.to_thread.run_sync(papers.report, erase_id)
    if report is None:
        raise Rejected(Code.E_NOT_FOUND, f"no report on erasure {erase_id.hex()} here: run 'erase run' first")
    try:
        receipt = await ledger.submit(report.certificate())
    except Refused as error:
        if error.code is not Code.E_DUP:
            raise
        receipt = None
    await trio.to_thread.run_sync(papers.finish, erase_id)
    return receipt


# The order


class EraseOrder(Record, frozen=True):
    """An erasure order: the names of the vault objects to delete. It contains no salts, keys or record content."""

    erase_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    parts: Annotated[tuple[ErasedPart, ...], Meta(min_length=1, max_length=limits.ERASED_BATCHES_MAX)]
    names: Annotated[tuple[Bytes32, ...], Meta(max_length=4 * limits.FHIR_ENTRIES_MAX)]
    """The names of objects and capsules, sorted."""

    @property
    def batches(self) -> tuple[bytes, ...]:
        return tuple(part.batch_id for part in self.parts)


class SignedOrder(Record, frozen=True):
    """An erasure order that the custodian has signed. A replica holder deletes nothing without a signed order."""

    order: EraseOrder
    manifests: Annotated[tuple[tuple[Bytes16, Bytes32], ...], Meta(max_length=limits.ERASED_BATCHES_MAX)]
    """Each batch id with the hash of its new manifest. A replica deletes any other manifest of that batch."""
    signature: Signature


def sign_order(order: EraseOrder, store: ObjectStore, chain: ChainId, custodian: SigningKey) -> SignedOrder:
    """Sign an erasure order as the custodian. Call this after erasing from the custodian's own store."""
    there = [batch for batch in order.batches if store.has(batch)]
    manifests = tuple((Bytes16(batch), Bytes32(sha256(store.get(batch)))) for batch in there)
    signature = custodian.sign(signed_bytes(Domain.ERASE_ORDER, chain, encode((order, manifests))))
    return SignedOrder(order, manifests, signature)


async def account_of(ledger: LedgerClient, organisation: bytes) -> bytes:
    """Return an organisation's proven account key. Only members may call this. Raises Rejected(E_NOT_FOUND)."""
    height, data = await fresh_state(ledger, state_keys.organisation(organisation))
    if data is None:
        raise Rejected(Code.E_NOT_FOUND, f"no organisation {organisation.hex()} at checkpoint {height}")
    return decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX).account


def check_order(data: bytes, chain: ChainId, account: bytes, asked: Erasure) -> SignedOrder:
    """Parse a signed erasure order, and check its signature and that it matches the decision on the chain.

    Raises InvalidInput.
    """
    signed = decode(SignedOrder, data, _FILE_BYTES_MAX)
    order = signed.order
    if not verify(
        account, signed_bytes(Domain.ERASE_ORDER, chain, encode((order, signed.manifests))), signed.signature
    ):
        raise InvalidInput(f"erasure order {order.erase_id.hex()} is not signed by account {account.hex()}")
    decided = () if asked.decided is None else asked.decided.terms.parts
    if (order.erase_id, order.custodian, order.parts) != (asked.request.erase_id, asked.custodian, decided):
        raise InvalidInput(f"erasure order {order.erase_id.hex()} does not match the chain's decision")
    return signed


def make_order(vault: Vault, box: BoxKey, chain: ChainId, asked: Erasure) -> EraseOrder:
    """Build the erasure order: look up in the custodian's vault which objects a decided erasure must delete.

    Raises Rejected if the vault is corrupt.
    """
    assert asked.decided is not None, "an order follows a decision"
    parts, request = asked.decided.terms.parts, asked.request
    return EraseOrder(request.erase_id, request.pid, asked.custodian, parts, _names_in(vault, box, chain, parts))


def _names_in(vault: Vault, box: BoxKey, chain: ChainId, parts: Collection[ErasedPart]) -> tuple[Bytes32, ...]:
    """Return the sorted names of all objects and capsules in a vault that belong to these records."""
    names: set[bytes] = set()
    referenced = {
        name for batch in vault.batches() for entry in vault.manifest(batch).entries for name in names_of(entry)
    }
    about: list[tuple[Manifest, Collection[int]]] = []
    for part in parts:
        if not vault.has_batch(part.batch_id):
            continue  # the vault was lost, and so was what it held
        manifest = vault.manifest(part.batch_id)
        indices = indices_of(part, manifest)
        about.append((manifest, indices))
        names.update(name for entry in manifest.entries if entry.index in indices for name in names_of(entry))
    names.update(_left_behind(vault.store, referenced, about, (box, chain)))
    return tuple(map(Bytes32, sorted(names)))


def indices_of(part: ErasedPart, manifest: Manifest) -> frozenset[int]:
    """Return the indices of the records that an erasure decision covers in one batch."""
    return frozenset(part.indices or range(len(manifest.entries) + len(manifest.erased)))


def lists_any(manifest: Manifest, part: ErasedPart) -> bool:
    """Return whether a manifest still has an entry for one of these records."""
    return not indices_of(part, manifest).isdisjoint(entry.index for entry in manifest.entries)


def _left_behind(
    store: ObjectStore,
    referenced: Collection[bytes],
    about: Sequence[tuple[Manifest, Collection[int]]],
    opener: tuple[BoxKey, ChainId],
) -> Iterator[bytes]:
    """Yield these records' objects and capsules that no manifest lists. An interrupted ingest leaves them behind."""
    for name in store.names():
        if not is_content(name) or name in referenced:
            continue
        try:
            sealed = store.get(name)
        except Rejected:
            continue  # corrupt, so nobody can decrypt it
        if any(is_part_of_record(sealed, manifest, index, *opener) for manifest, indices in about for index in indices):
            yield name


def is_part_of_record(sealed: bytes, manifest: Manifest, index: int, box: BoxKey, chain: ChainId) -> bool:
    """Return whether these bytes are the record's encrypted object, or a capsule with its label."""
    ref = manifest.ref(index)
    try:
        if len(sealed) <= CAPSULE_BYTES_MAX:
            check_capsule(sealed, label_of(ref, manifest.pid, manifest.custodian, chain, manifest.key_epoch))
        else:
            open_record(sealed, ref, manifest, box)
    except InvalidInput, ProofError:
        return False
    return True


# Carrying it out


def erase_in_vault(order: EraseOrder, vault: Vault, custodian: Custodian, patient: Patient) -> Iterator[str]:
    """Erase the records from the custodian's own store, yielding each step's name once it is durable."""
    for name in order.names:
        vault.store.delete(name)
    yield "objects"
    for part in order.parts:
        if vault.has_batch(part.batch_id):
            _seal_without(part, vault, custodian, patient)
        yield f"manifest {part.batch_id.hex()}"


def _seal_without(part: ErasedPart, vault: Vault, custodian: Custodian, patient: Patient) -> None:
    manifest = vault.manifest(part.batch_id)
    without = manifest.without(indices := indices_of(part, manifest))
    if without != manifest:
        vault.erase_entries(manifest, indices, seal_manifest(without, custodian, patient))


def erase_in_replica(signed: SignedOrder, store: ObjectStore) -> Iterator[str]:
    """Delete the objects and outdated manifests from a replica. The custodian's next repair sends the new manifests."""
    order, fresh = signed.order, dict(signed.manifests)
    for name in order.names:
        store.delete(name)
    for batch in order.batches:
        if store.has(batch) and sha256(store.get(batch)) != fresh.get(Bytes16(batch)):
            store.delete(batch)
    erase_versions(store, [*order.names, *order.batches])
    yield "replica"


def erase_in_backups(order: EraseOrder, store: ObjectStore, backups: Backups, now_ms: int) -> Iterator[str]:
    """Make a new backup, then destroy every backup that contains the erased records.

    Yields the name of each step. Raises StoreError.
    """
    yield from replace_backups(backups.affected(store, order.batches), store, backups, now_ms)


def replace_backups(affected: Sequence[BackupSet], store: ObjectStore, backups: Backups, now_ms: int) -> Iterator[str]:
    """Make new backups of the store, then destroy the `affected` ones. Yields and raises like `erase_in_backups`."""
    for folder in _folders_to_renew(affected, backups):
        fresh = backups.make(store, Path(folder), now_ms)
        yield f"new backup {fresh.set_id.hex()}"
    if affected:
        backups.update_key_copies()
        backups.note_copy_due()
    for one in affected:
        was_there = backups.drop(one)
        yield f"old backup {one.set_id.hex()}{'' if was_there else ', its file was not there: unreadable now'}"


def _folders_to_renew(affected: Sequence[BackupSet], backups: Backups) -> list[str]:
    """Return the folders whose newest backup is affected. After an interruption, some have their replacement already.

    A folder that is not mounted is left alone, unless it has the newest backup of all.
    """
    sets = backups.sets()
    newest = {one.folder: one for one in sets}
    return [one.folder for one in affected if newest[one.folder] == one and (exists(one.path) or one == sets[-1])]


def require_no_last_copy(affected: Sequence[BackupSet], vault: Vault, backups: Backups) -> None:
    """Raise StoreError if one of these backups has a batch or an object that the vault has lost. Raises Rejected."""
    if not affected:
        return
    stored, batches = set(vault.store.names()), list(vault.batches())
    wanted = {name for batch in batches for entry in vault.manifest(batch).entries for name in names_of(entry)}
    wanted.update(batch for one in affected for batch, _ in one.manifests)
    if lacking := wanted.difference(stored, batches):
        for one in reversed(affected):
            if not lacking.isdisjoint(backups.readable_names(one)):
                raise StoreError(
                    f"the backup {one.set_id.hex()} must be destroyed, but it also has records that the vault has "
                    f"lost. Run 'p2pledger vault backup restore {one.set_id.hex()}', and then this command again"
                )


def remains(order: EraseOrder, stores: Sequence[ObjectStore]) -> list[bytes]:
    """Return the objects of an erasure order that still exist in any of the stores."""
    return [name for name in order.names if any(store.has(name) for store in stores)]


# After a restore


async def erased_parts(ledger: LedgerClient, batches: Collection[bytes]) -> list[ErasedPart]:
    """Return which records of these batches are erased by now, verified by proof. Only members may call this.

    Raises Stale.
    """
    found, checkpoint = [], await fresh_checkpoint(ledger)
    for batch_id in batches:
        height, data = await ledger.state(state_keys.erased(batch_id))
        if height < checkpoint:  # Another node has answered.
            _, data = await fresh_state(ledger, state_keys.erased(batch_id))
        if data is not None:
            found.append(erased_part(batch_id, data))
    return found


def erased_part(batch_id: bytes, data: bytes) -> ErasedPart:
    """Decode the state value under `state_keys.erased`."""
    gone = decode(ErasedOf, data, limits.STATE_VALUE_BYTES_MAX)
    return ErasedPart(Bytes16(batch_id), () if gone.is_whole else tuple(gone.indices()))


def recheck(house: "ErasureContext", parts: Mapping[ErasedPart, Patient]) -> int:
    """Call `erase_again`, and return the number of objects deleted."""
    return len(erase_again(house, parts))


def erase_again(context: "ErasureContext", parts: Mapping[ErasedPart, Patient]) -> list[bytes]:
    """Delete erased records that a replica or an old backup brought back, and return the names of their objects.

    Raises like `carry_out`.
    """
    vault, custodian = context.vault, context.custodian
    names: list[bytes] = [one for one in _names_in(vault, custodian.box, context.chain, parts) if vault.store.has(one)]
    for name in names:
        vault.store.delete(name)
    for part, patient in parts.items():
        _seal_without(part, vault, custodian, patient)
    return names


# Orders and reports in the database


class EraseReport(Record, frozen=True):
    """A holder's report of a completed erasure. The chain stores its hash."""

    erase_id: Bytes16
    holder: Bytes16
    names: U64
    """The number of objects and capsules deleted."""
    steps: tuple[str, ...]
    finished_ms: Millis

    def certificate(self) -> EraseCertificate:
        """Build the operation that certifies this report on the chain."""
        return EraseCertificate(self.erase_id, Bytes32(sha256(encode(self))), self.finished_ms)


class ErasureFiles:
    """The erasure orders in progress and the reports of finished erasures. All calls block, and raise StoreError."""

    def __init__(self, root: Path, tables: Tables | None = None) -> None:
        """Open them in the custodian's database, as `ErasureRows` does. Raises ConfigError."""
        self._rows = ErasureRows(root, tables)

    def order(self, erase_id: bytes) -> EraseOrder | None:
        """Return the list of objects to delete for an erasure, if the erasure is in progress."""
        return self._rows.read("order", erase_id, EraseOrder)

    def begin(self, order: EraseOrder) -> None:
        """Store an erasure order durably. Raises InvalidInput if another erasure is unfinished."""
        with self._rows.tables.transaction() as rows:
            if others := sorted(name for name, _ in rows.all(table_of("order")) if name != order.erase_id):
                raise InvalidInput(f"erasure {others[0].hex()} is not finished here: run and certify it first")
            put_missing(rows, table_of("order"), {order.erase_id: encode(order)})

    def set_aside(self, erase_id: bytes, make: Callable[[], EraseOrder]) -> None:
        """Store the order of an erasure whose records are about to be deleted before the erasure has begun here."""
        if self.known_order(erase_id) is None:
            self._rows.add("aside", erase_id, encode(make()))

    def order_set_aside(self, erase_id: bytes) -> EraseOrder | None:
        """Return the order that `set_aside` has stored, if any."""
        return self._rows.read("aside", erase_id, EraseOrder)

    def known_order(self, erase_id: bytes) -> EraseOrder | None:
        """Return an erasure's order, whether the erasure is waiting, in progress or certified."""
        return (
            self.order(erase_id) or self.order_set_aside(erase_id) or self._rows.read("certified", erase_id, EraseOrder)
        )

    def erase_requests_about(self, pid: bytes, parts: Collection[ErasedPart]) -> None:
        """Delete a patient's requests to correct these records."""

        def is_erased(ref: RecordRef) -> bool:
            return any(one.batch_id == ref.batch_id and (not one.indices or ref.index in one.indices) for one in parts)

        Complaints(self._rows.tables).erase_corrections(pid, is_erased)

    def obstacle(self, erase_id: bytes) -> str:
        """Return why the vault service could not finish an erasure at its last attempt, if it could not."""
        return self._rows.read("obstacle", erase_id, str) or ""

    def note_obstacle(self, erase_id: bytes, reason: str) -> None:
        """Store what `obstacle` returns."""
        self._rows.tables.put(table_of("obstacle"), {erase_id: encode(reason)})

    def note_returned(self, manifest_hash: bytes) -> None:
        """Remember a manifest that has come back with erased records, to recognise the backups that contain it."""
        self._rows.add("returned", manifest_hash, b"")

    def returned(self) -> set[bytes]:
        """Return the hashes that `note_returned` has stored."""
        return {name for name, _ in self._rows.tables.all(table_of("returned"))}

    def confirm_backups(self, erase_id: bytes) -> None:
        """Note that an erasure has reached this machine's backups. Raises Unavailable until it has reached all."""
        confirm_backups(self._rows.tables, erase_id)

    def report(self, erase_id: bytes) -> EraseReport | None:
        """Return an erasure's report if it has been carried out."""
        return self._rows.read("report", erase_id, EraseReport)

    def keep(self, report: EraseReport) -> None:
        """Durably store the report of a completed erasure, unless it has one."""
        self._rows.add("report", report.erase_id, encode(report))

    def finish(self, erase_id: bytes) -> None:
        """Note that the chain has our certificate. The order is kept, because a holder may still need it."""
        order = self.known_order(erase_id)
        with self._rows.tables.transaction() as rows:
            rows.put(table_of("certified"), {} if order is None else {erase_id: encode(order)})
            for kind in ("aside", "order", "obstacle"):
                rows.delete(table_of(kind), [erase_id])


# The whole procedure for a custodian


@dataclass(frozen=True, slots=True)
class ErasureContext:
    """The stores and keys that a custodian needs in order to carry out an erasure."""

    vault: Vault
    chain: ChainId
    custodian: Custodian
    backups: Backups
    papers: ErasureFiles


def _erase_in_expendable_backups(order: EraseOrder, context: ErasureContext, now_ms: int) -> Iterator[str]:
    vault, backups = context.vault, context.backups
    backups.require_idle()
    require_no_last_copy(backups.affected(vault.store, order.batches), vault, backups)
    yield from erase_in_backups(order, vault.store, backups, now_ms)


def carry_out(asked: Erasure, house: ErasureContext, patient: Patient, now_ms: int) -> Iterator[str]:
    """Run all steps of an erasure at the custodian, up to the report, yielding each step's name once it is durable.

    It resumes after a crash, and does nothing if the report exists. Raises InvalidInput if another erasure is
    unfinished, Unavailable until it has also run on the other machines that have made backups, Rejected or StoreError.
    """
    erase_id = asked.request.erase_id
    if house.papers.report(erase_id) is not None:
        return
    order = house.papers.order(erase_id)
    if order is None:
        order = house.papers.order_set_aside(erase_id)
        order = order or make_order(house.vault, house.custodian.box, house.chain, asked)
        house.papers.begin(order)
        yield "order"
    yield from carry_out_order(order, house, patient, now_ms)


def carry_out_order(order: EraseOrder, house: ErasureContext, patient: Patient, now_ms: int) -> Iterator[str]:
    """Like `carry_out`, for an order that is stored. It repeats the steps even if the report exists."""
    erase_id, steps = order.erase_id, []
    house.papers.erase_requests_about(order.pid, order.parts)
    in_vault = erase_in_vault(order, house.vault, house.custodian, patient)
    in_backups = _erase_in_expendable_backups(order, house, now_ms)
    for step in chain_of(in_vault, in_backups):  # lazy: each step is yielded once it is done
        steps.append(step)
        yield step
    require_gone(order, house.vault.store)
    erase_own_versions(house.vault, order.batches, order.names)
    house.papers.confirm_backups(erase_id)
    holder = house.custodian.organisation
    house.papers.keep(EraseReport(erase_id, Bytes16(holder), len(order.names), tuple(steps), Millis(now_ms)))
    yield "report"


def carry_out_at_holder(
    signed: SignedOrder, copies: ObjectStore, papers: ErasureFiles, holder: bytes, now_ms: int
) -> None:
    """Erase the records from a replica, and store the report. Raises StoreError or ConfigError."""
    order, steps = signed.order, tuple(erase_in_replica(signed, copies))
    require_gone(order, copies)
    papers.set_aside(order.erase_id, lambda: order)
    papers.keep(EraseReport(order.erase_id, Bytes16(holder), len(order.names), steps, Millis(now_ms)))


def require_gone(order: EraseOrder, store: ObjectStore) -> None:
    """Raise StoreError if a store has any object of an order."""
    if left := remains(order, [store]):
        raise StoreError(
            f"{counted(len(left), 'object')} of erasure {order.erase_id.hex()} could not be deleted or came back, e.g. "
            f"{left[0].hex()}. Run 'p2pledger erase recheck', or as a holder of copies 'erase replica'"
        )
