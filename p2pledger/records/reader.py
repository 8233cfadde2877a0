"""Read records: from an access request to the decrypted, verified bytes.

1. `ask_for` builds the request and the reader's ticket. The caller submits the request and awaits its receipt.
2. A source (a vault service, or a local vault) returns the encrypted records with their capsules and proofs.
3. All validators are asked for shares at once, and the first t valid ones decrypt each capsule (records.md, R6).
   Slow validators are not waited for, and those that send an invalid share are reported.
4. Each record is decrypted and checked against its commitment. The validators vouch for that commitment: they see
   the same leaf, and among any t of them at least f + 1 are honest and have checked it against the chain's root.
"""

import secrets
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

import trio
from cachetools import LRUCache

from p2pledger.client.epochs import Epochs
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.client.shares import HolderChoice, ShareReplies
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.key_release.policy import ReleaseRequest, label_of
from p2pledger.health.records.commitments import SALT_BYTES, RecordProof, RecordRef, commit
from p2pledger.health.threshold.key_release import TooFewShares
from p2pledger.health.wire.api import SharesReply
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, ProofError, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16, Bytes32, ChainId, Millis
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.integrity import alert
from p2pledger.records.manifest import SealedRecord, open_with_key
from p2pledger.records.objects.objects import CorruptObject
from p2pledger.records.openings import (
    Holders,
    fresh_holders_of,
    holders_of,
    newest_holders_of,
    opening_of,
    portions,
    secret_of,
)
from p2pledger.records.request_scope import DECLARED, RECORDS, declaration, months_of, needed
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault import Progress, Vault, silent
from p2pledger.wallet.consents import ConsentCard, request_access
from p2pledger.wallet.keyring import PersonKeys

_NOT_A_RULE = frozenset({Code.E_STALE, Code.E_NO_SHARE, Code.E_BUSY, Code.E_INTERNAL})
"""Rejection codes that describe the node's own state, not the access."""


class Source(Protocol):
    """A provider of encrypted records: a custodian's vault service, or a local vault."""

    async def fetch(
        self, access_id: bytes, salt: bytes, scope: Sequence[RecordRef], wanted: Sequence[RecordRef]
    ) -> tuple[SealedRecord, ...]:
        """Return the `wanted` records of an access's scope, in order. Raises Rejected(code) or Unavailable."""


class OwnVault:
    """A source that reads the organisation's own vault directly. Reading ciphertext needs no permission."""

    def __init__(self, vault: Vault) -> None:
        self._vault = vault

    async def fetch(
        self, access_id: bytes, salt: bytes, scope: Sequence[RecordRef], wanted: Sequence[RecordRef]
    ) -> tuple[SealedRecord, ...]:
        return await trio.to_thread.run_sync(self._sealed, wanted)

    def _sealed(self, wanted: Sequence[RecordRef]) -> tuple[SealedRecord, ...]:
        try:
            return self._vault.sealed_records(wanted)
        except CorruptObject as error:
            ref = self._vault.ref_of(error.name, wanted)
            raise RecordMismatch(ref, error.name, error.found, "the vault's copy") from error


@dataclass(frozen=True, slots=True)
class OpenedRecord:
    """A decrypted record whose bytes match its commitment."""

    ref: RecordRef
    media_type: str
    data: bytes
    proof: RecordProof | None = field(default=None, repr=False)
    """The proof of the record's position in its batch's Merkle tree."""
    salt: bytes | None = field(default=None, repr=False, compare=False)
    """The salt needed to recompute the commitment from the bytes."""


@dataclass(frozen=True, slots=True)
class ValidatorFailure:
    """A validator that failed to provide valid shares: its organisation's name, and the reason."""

    organisation: str
    reason: str

    def __str__(self) -> str:
        return f"{self.organisation}: {self.reason}"


@dataclass(frozen=True, slots=True)
class ReadResult:
    """The decrypted records, and the validators that sent invalid shares."""

    records: tuple[OpenedRecord, ...]
    blamed: tuple[ValidatorFailure, ...]


class RecordMismatch(Rejected):
    """The error for a record that does not match its commitment (E_COMMIT_MISMATCH).

    `read_records` reports it on the chain, so that the patient hears of it whatever the custodian says. If that has
    failed, `is_reported` is False, and `tell` tries again.
    """

    def __init__(self, ref: RecordRef, expected: bytes, found: bytes, what: str) -> None:
        super().__init__(
            Code.E_COMMIT_MISMATCH,
            f"record {ref}: {what} has hash {found.hex()}, but the commitment is {expected.hex()}",
        )
        self.ref, self.expected, self.found = ref, expected, found
        self.is_reported = False


_reported = LRUCache[object, bool](1_024)
"""The alerts that are on the chain. Each duplicate would count against its reader's quota of refusals."""


async def tell(ledger: LedgerClient, ticket: Ticket, changed: RecordMismatch) -> None:
    """Submit an integrity alert about an altered record, as the reader of the access.

    A duplicate alert is not an error. Raises the other errors of `LedgerClient.submit`.
    """
    report = ledger.founding.chain, ledger.account, ticket.access_id, changed.ref
    try:
        if report not in _reported:
            await ledger.submit(alert(changed.ref, changed.expected, changed.found, ticket.access_id))
    except (Refused, Rejected) as error:
        if error.code is not Code.E_DUP:
            raise
    _reported[report] = changed.is_reported = True


# Requesting access


def ask_for(
    reader: PersonKeys,
    chain: ChainId,
    index: ChartIndex,
    purpose: Purpose,
    not_after_ms: int,
    *,
    card: ConsentCard | None = None,
    reason: bytes | None = None,
    declared: bool = False,
    by_name: bool = False,
    access_id: bytes | None = None,
) -> tuple[AccessRequest, Ticket]:
    """Build an access request for all records in a chart index. Return it with its access ticket, which the caller must
    save before submitting the request.

    The request states some attributes of the records, so that the chain can compare them with the patient's consents.
    It always states their compartments and sensitive security labels, and any attribute by which the FHIR Consent in
    the consent card `card` is limited (see `request_scope.py`). With `declared`, it also states their classes, months,
    authors and encounters. With `by_name`, it also lists each record. All members can see what is stated, with handles
    in place of names.

    Raise InvalidInput in the same cases as `request_access`, or if these attributes do not fit in one request.
    """
    salt, secret = secrets.token_bytes(SALT_BYTES), secrets.token_bytes(32)
    entries = index.entries
    if not entries:
        raise InvalidInput("cannot request access: the chart index lists no records")
    said = needed(card, index) | (DECLARED if declared else frozenset()) | (RECORDS if by_name else frozenset())
    operation = request_access(
        reader,
        chain,
        pid=index.pid,
        compartments=[handle for entry in entries for handle in entry.compartments],
        purpose=purpose,
        not_after_ms=not_after_ms,
        card=card,
        records=index.refs,
        scope_salt=salt,
        labels=[handle for entry in entries for handle in entry.labels],
        months=months_of(index) if "months" in said else None,
        named=declaration(index, said),
        ephemeral=BoxKey(secret),
        reason=reason,
        access_id=access_id,
    )
    ticket = Ticket(
        chain,
        operation.access_id,
        Bytes16(index.pid),
        Bytes16(index.custodian),
        Bytes32(salt),
        Bytes32(secret),
        index.refs,
        Millis(not_after_ms),
    )
    return operation, ticket


# Reading


async def read_records(
    ledger: LedgerClient,
    source: Source,
    ticket: Ticket,
    wanted: Sequence[RecordRef] | None = None,
    progress: Progress = silent,
    *,
    choice: HolderChoice | None = None,
) -> ReadResult:
    """Fetch, decrypt and verify the `wanted` records of an allowed access, by default its whole scope.

    A program that reads often should pass the same `choice` each time, to spare the validators that it does not need.

    Raises RecordMismatch if a record does not match its commitment, Rejected if more than f validators refuse with the
    same code, Unavailable (with each validator's reason) if fewer than t send valid shares, and the source's errors.
    """
    try:
        return await _read(ledger, source, ticket, tuple(ticket.scope if wanted is None else wanted), progress, choice)
    except RecordMismatch as mismatch:
        with suppress(P2PLedgerError, trio.TooSlowError):  # The reader must hear of the mismatch in any case.
            await tell(ledger, ticket, mismatch)
        raise


async def _read(
    ledger: LedgerClient,
    source: Source,
    ticket: Ticket,
    refs: Sequence[RecordRef],
    progress: Progress,
    choice: HolderChoice | None,
) -> ReadResult:
    opened: list[OpenedRecord] = []
    blamed: dict[ValidatorFailure, None] = {}
    for start in range(0, len(refs), limits.RELEASE_RECORDS_MAX):
        part = refs[start : start + limits.RELEASE_RECORDS_MAX]
        sealed = await source.fetch(ticket.access_id, ticket.salt, ticket.scope, part)
        _check_answer(part, sealed)
        for places in portions([opening_of(one) for one in sealed]):
            portion = [sealed[place] for place in places]
            job = _Job(ticket, portion, partial(_report_progress, progress, len(opened), len(refs)))
            content_keys, names = await _keys_of(ledger, job, choice)
            blamed.update(dict.fromkeys(names))
            opened += await trio.to_thread.run_sync(_decrypted, job, content_keys)
    order = {(ref.batch_id, ref.index): place for place, ref in enumerate(refs)}
    opened.sort(key=lambda record: order[record.ref.batch_id, record.ref.index])
    return ReadResult(tuple(opened), tuple(blamed))


async def read_unerased(
    ledger: LedgerClient, source: Source, ticket: Ticket, progress: Progress = silent
) -> tuple[ReadResult, list[RecordRef]]:
    """Read an access's whole scope except for erased records, which an old chart index still lists. Return those too.

    Raises like `read_records`, with E_ERASED only if every record is erased.
    """
    result, refused = await read_unrefused(ledger, source, ticket, {Code.E_ERASED}, progress)
    return result, [*refused]


async def read_unrefused(
    ledger: LedgerClient, source: Source, ticket: Ticket, codes: Collection[Code], progress: Progress = silent
) -> tuple[ReadResult, dict[RecordRef, Code]]:
    """Read an access's whole scope except for the records that are refused with one of these codes. Return those too.

    Raises like `read_records`, with one of these codes only if every record is refused.
    """
    opened, refused, blamed = list[OpenedRecord](), dict[RecordRef, Code](), dict[ValidatorFailure, None]()
    parts = [ticket.scope]
    while parts:
        part = parts.pop()
        report = partial(_report_part, progress, len(opened) + len(refused), len(ticket.scope))
        try:
            result = await read_records(ledger, source, ticket, part, report)
        except Rejected as error:
            if error.code not in codes or len(refused) + 1 == len(ticket.scope):
                raise
            if len(part) == 1:
                refused[part[0]] = error.code
            else:  # A refusal does not say which records it is about.
                parts += part[len(part) // 2 :], part[: len(part) // 2]
        else:
            opened += result.records
            blamed |= dict.fromkeys(result.blamed)
    return ReadResult(tuple(opened), tuple(blamed)), refused


def _report_part(progress: Progress, before: int, total: int, done: int, _: int) -> None:
    progress(before + done, total)


def _report_progress(progress: Progress, before: int, total: int, done: int) -> None:
    progress(before + done, total)


def _check_answer(wanted: Sequence[RecordRef], sealed: Sequence[SealedRecord]) -> None:
    """Check that the source returned the requested records, intact. Raises InvalidInput or RecordMismatch."""
    if [one.ref for one in sealed] != list(wanted):
        raise InvalidInput(
            f"asked for {counted(len(wanted), 'record')}, the vault answered with {counted(len(sealed), 'other')}"
        )
    for one in sealed:
        leaf = one.proof.leaf
        if leaf.index != one.ref.index:
            raise InvalidInput(f"record {one.ref}: the vault answered with the leaf of record {leaf.index}")
        if sha256(one.object) != leaf.ciphertext:
            raise RecordMismatch(one.ref, leaf.ciphertext, sha256(one.object), "the encrypted object")
        if sha256(one.capsule) != leaf.capsule:
            raise RecordMismatch(one.ref, leaf.capsule or bytes(32), sha256(one.capsule), "the capsule")


@dataclass(frozen=True, slots=True)
class _Job:
    """A group of records with the same secret that are being decrypted."""

    ticket: Ticket
    sealed: Sequence[SealedRecord]
    done: Callable[[int], None]

    @property
    def request(self) -> ReleaseRequest:
        ticket = self.ticket
        openings = tuple(opening_of(one) for one in self.sealed)
        return ReleaseRequest(ticket.access_id, ticket.salt, ticket.scope, openings)


async def _keys_of(
    ledger: LedgerClient, job: _Job, choice: HolderChoice | None
) -> tuple[list[bytes], list[ValidatorFailure]]:
    """Recover the content keys from the first t replies, or from all validators' replies if those are not enough."""
    secret = secret_of(opening_of(job.sealed[0]))
    holders = await holders_of(ledger, secret)
    heard = await ledger.shares(job.request, holders.release.threshold, choice)
    opening = _Opening(job, holders)
    await trio.to_thread.run_sync(opening.add, heard.replies)
    if opening.lacks_shares:
        if choice is not None:
            choice.forget()
        if opening.was_reshared:
            opening = _Opening(job, await newest_holders_of(ledger, secret))
        await ledger.find_validators()
        heard = await ledger.shares(job.request)
        await trio.to_thread.run_sync(opening.add, heard.replies)
    if opening.lacks_shares and opening.was_reshared:  # Validators use new shares before a checkpoint proves them.
        opening = _Opening(job, await fresh_holders_of(ledger, secret))
        await trio.to_thread.run_sync(opening.add, heard.replies)
        if opening.lacks_shares:  # Some of them had yet to get theirs.
            heard = await ledger.shares(job.request)
            await trio.to_thread.run_sync(opening.add, heard.replies)
    if opening.lacks_shares or opening.has_invalid_shares:
        await ledger.load_member_names()
    blamed = list(opening.blamed(ledger.epochs))
    if opening.lacks_shares:
        raise _too_few(heard, opening, blamed, ledger.epochs)
    return opening.content_keys, blamed


class _Opening:
    """The shares collected for a job's capsules, and the keys recovered so far."""

    def __init__(self, job: _Job, holders: Holders) -> None:
        self._job, self._holders = job, holders
        self._release = holders.release
        self._access, self._key = job.ticket.access, job.ticket.key
        self._shares: dict[int, SharesReply] = {}
        self._wrong: dict[int, str] = {}
        self._unexpected: dict[bytes, str] = {}
        self._sharing = holders.sharing
        self._other_sharings: set[tuple[int, int]] = set()
        self.content_keys: list[bytes] = []

    @property
    def lacks_shares(self) -> bool:
        return len(self.content_keys) < len(self._job.sealed)

    @property
    def threshold(self) -> int:
        return self._release.threshold

    @property
    def was_reshared(self) -> bool:
        """Whether a validator sent shares from a newer resharing than the one we know."""
        return any(sharing > self._sharing for sharing in self._other_sharings)

    @property
    def good(self) -> int:
        """The number of validators whose shares have not been found invalid."""
        return len(self._shares)

    def add(self, replies: Sequence[SharesReply]) -> None:
        """Add shares and recover as many keys as possible.

        Run it in a thread: 0.6 ms per record with four validators.
        """
        for reply in replies:
            self._take(reply)
        for place in range(len(self.content_keys), len(self._job.sealed)):
            key = self._opened(place)
            if key is None:
                return
            self.content_keys.append(key)
            self._job.done(len(self.content_keys))

    def _take(self, reply: SharesReply) -> None:
        sharing = (reply.key_epoch, reply.share_epoch)
        if sharing != self._sharing:
            self._other_sharings.add(sharing)
            self._unexpected[reply.validator] = "sends shares of sharing {}.{}, proven is {}.{}".format(
                *sharing, *self._sharing
            )
        elif self._holders.index_of(reply.validator) != reply.index:
            self._unexpected[reply.validator] = f"claims to hold share {reply.index}, which is not its own"
        elif reply.index not in self._wrong:
            self._shares[reply.index] = reply

    def _opened(self, place: int) -> bytes | None:
        """Return one content key, or None if more shares are needed. A validator with one bad share is then ignored."""
        ticket, sealed = self._job.ticket, self._job.sealed[place]
        label = label_of(sealed.ref, ticket.pid, ticket.custodian, ticket.chain, sealed.key_epoch)
        shares = {index: reply.shares[place] for index, reply in self._shares.items()}
        try:
            opened = self._release.open(sealed.capsule, label, self._access, self._key, shares)
        except TooFewShares as error:
            self._distrust(error.wrong, sealed.ref)
            return None
        except (InvalidInput, ProofError) as error:
            raise Rejected(Code.E_CAPSULE, f"record {sealed.ref}: its key capsule was not made for it") from error
        self._distrust(opened.wrong, sealed.ref)
        return opened.content_key

    def _distrust(self, wrong: Sequence[int], ref: RecordRef) -> None:
        for index in wrong:
            self._wrong.setdefault(index, f"sent a wrong share for record {ref}")
            self._shares.pop(index, None)

    @property
    def has_invalid_shares(self) -> bool:
        """Whether any validator sent an invalid or unexpected share."""
        return bool(self._wrong or self._unexpected)

    def blamed(self, epochs: Epochs) -> Iterator[ValidatorFailure]:
        """Yield the validators that sent invalid or unexpected shares."""
        names = epochs.names
        for index, reason in sorted(self._wrong.items()):
            validator = self._holders.validators[index - 1]
            yield ValidatorFailure(names.get(validator, validator.hex()), reason)
        for validator, reason in sorted(self._unexpected.items()):
            yield ValidatorFailure(names.get(validator, validator.hex()), reason)


class KeysUnavailable(Unavailable):
    """Too few validators have sent key shares, although the vault has answered."""


def _too_few(heard: ShareReplies, opening: _Opening, blamed: Sequence[ValidatorFailure], epochs: Epochs) -> Exception:
    """Return the error for too few shares: a refusal that more than f nodes agree on, or else each node's failure."""
    names = epochs.names
    missing = [ValidatorFailure(names.get(node.key, str(node)), _reason(error)) for node, error in heard.failures]
    said = "; ".join(map(str, (*missing, *_unasked(heard, epochs), *blamed)))
    refusals = Counter(error.code for _, error in heard.failures if isinstance(error, Rejected))
    for code, count in refusals.most_common():
        if count > epochs.faulty_max and code not in _NOT_A_RULE:
            return Rejected(code, f"{counted(count, 'validator refuses', 'validators refuse')}; {said}")
    threshold = opening.threshold
    return KeysUnavailable(
        f"E_UNAVAILABLE: {counted(opening.good, 'validator')} sent good shares, {threshold} are needed; {said}"
    )


def _unasked(heard: ShareReplies, epochs: Epochs) -> Iterator[ValidatorFailure]:
    """Yield the validators that were not asked because the reader has no address for them."""
    known = {node.key for node, _ in heard.failures} | {reply.validator for reply in heard.replies}
    names = epochs.names
    for seat in epochs.charters.newest.validators.members:
        if known.isdisjoint((seat.node, seat.id)):
            yield ValidatorFailure(
                names.get(seat.id, seat.id.hex()),
                "not asked, because the address of its node was not given, and its member has not published one",
            )


def _reason(error: Exception) -> str:
    if isinstance(error, trio.TooSlowError):
        return "no answer in time"
    return f"refuses, {error}" if isinstance(error, Rejected) else f"no answer: {error}"


def open_with_keys(
    ticket: Ticket, wanted: Sequence[RecordRef], sealed: Sequence[SealedRecord], keys: Sequence[bytes]
) -> list[OpenedRecord]:
    """Decrypt and verify records whose keys have come from their custodian. Raises RecordMismatch or InvalidInput."""
    _check_answer(wanted, sealed)
    return _decrypted(_Job(ticket, sealed, lambda _: None), keys)


def _decrypted(job: _Job, content_keys: Sequence[bytes]) -> list[OpenedRecord]:
    ticket = job.ticket
    return [
        _as_committed(sealed, partial(open_with_key, sealed.object, sealed.ref, ticket.pid, ticket.custodian, key))
        for sealed, key in zip(job.sealed, content_keys, strict=True)
    ]


def _as_committed(sealed: SealedRecord, decrypt: Callable[[], bytes]) -> OpenedRecord:
    """Decrypt a record. Raises RecordMismatch if it does not match its commitment."""
    expected = sealed.proof.leaf.commitment
    try:
        data = decrypt()
        found = commit(sealed.salt, sealed.media_type, data)
    except InvalidInput as error:
        raise RecordMismatch(sealed.ref, expected, bytes(32), "its content, which cannot be decrypted,") from error
    if found != expected:
        raise RecordMismatch(sealed.ref, expected, found, "its content")
    return OpenedRecord(sealed.ref, sealed.media_type, data, sealed.proof, sealed.salt)
