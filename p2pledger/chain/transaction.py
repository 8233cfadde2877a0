"""Transactions: how members and patients build and sign them, and how nodes parse and verify them.

On the wire, a transaction is `[signatures, body, operations]`. The sender and each cosigner sign the body, which
contains the hash of the operations. The operations can therefore be pruned later without invalidating the signatures.
Signatures are always verified against the received bytes, never against a re-encoding.
"""

from collections.abc import Callable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import compress, pairwise
from operator import attrgetter
from typing import Literal, TypeAlias

from msgspec.structs import force_setattr

from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value, decode, encode
from p2pledger.primitives.crypto import Ed25519Signer, SigningKey, sha256, verify
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes32, ChainId, Millis, Nonce, Signature, TransactionId
from p2pledger.primitives.native import native_or
from p2pledger.primitives.signatures import Check, SignatureRule, exact

_TAG: Literal["p2pl/tx/1"] = "p2pl/tx/1"


class Body(Record, frozen=True):
    """The signed part of a transaction. It starts with a purpose tag, so no other signature can be mistaken for it."""

    tag: Literal["p2pl/tx/1"]
    chain: ChainId
    sender: AccountKey
    nonce: Nonce
    expires_ms: Millis
    """The last block time at which the transaction may execute."""
    cosigners: tuple[AccountKey, ...]
    """The cosigners' keys, in strictly ascending order. Each signs the same bytes as the sender."""
    operations_hash: Bytes32


class Envelope(Record, frozen=True):
    """A transaction's wire form. The sender's signature comes first, followed by the cosigners' in order."""

    signatures: tuple[Signature, ...]
    body: bytes
    operations: bytes
    """Canonical bytes of the array of operations; the application knows their types."""


class Transaction(Value, frozen=True, eq=False):
    """A well-formed transaction with its exact bytes. Its signatures have not necessarily been verified."""

    id: TransactionId
    """The SHA-256 of the body, which does not depend on the signatures."""
    body: Body
    envelope: Envelope
    data: bytes
    operations: Sequence[Record] | None = None
    """The decoded operations, cached by `operations_by`."""
    read_by: Callable[[bytes], Sequence[Record]] | None = None
    proofs: AbstractSet[Check] = frozenset()
    """The signatures inside the operations that `refusals` has already verified."""
    judged_by: SignatureRule | None = None

    def operations_by(self, read: Callable[[bytes], Sequence[Record]]) -> Sequence[Record]:
        """Decode the operations with `read` and cache the result. Errors from `read` propagate.

        Admission and execution share the cached result, unless a new protocol version with a different decoder has come
        into force between the two.
        """
        known = self.operations
        if known is None or self.read_by != read:
            known = read(self.envelope.operations)
            force_setattr(self, "operations", known)
            force_setattr(self, "read_by", read)
        return known

    def proofs_by(self, judge: SignatureRule) -> AbstractSet[Check]:
        """Return the signatures inside the operations that are known to be valid under a signature verification rule.

        A signature that is valid under the `exact` rule is valid under every rule.
        """
        return self.proofs if self.judged_by in (judge, exact) else frozenset()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Transaction) and self.data == other.data

    def __hash__(self) -> int:
        return hash(self.id)


sender_and_nonce: Callable[[Transaction], tuple[AccountKey, Nonce]] = attrgetter("body.sender", "body.nonce")
"""Return a transaction's sender and nonce. Mapping it over a batch calls no Python function."""


def parse(data: bytes) -> Transaction:
    """Decode a transaction and check its structure, without verifying its signatures.

    Raise Rejected with E_TOO_LARGE, E_FORMAT or E_COSIGNERS.
    """
    if len(data) > limits.TRANSACTION_BYTES_MAX:
        raise Rejected(
            Code.E_TOO_LARGE, f"transaction of {len(data)} bytes, the limit is {limits.TRANSACTION_BYTES_MAX}"
        )
    try:
        envelope = decode(Envelope, data, limits.TRANSACTION_BYTES_MAX)
        body = decode(Body, envelope.body, limits.TRANSACTION_BYTES_MAX)
    except InvalidInput as error:
        raise Rejected(Code.E_FORMAT, str(error)) from error
    if sha256(envelope.operations) != body.operations_hash:
        raise Rejected(
            Code.E_FORMAT,
            f"operations hash to {sha256(envelope.operations).hex()}, the body says {body.operations_hash.hex()}",
        )
    _check_cosigners(body, envelope)
    return Transaction(TransactionId(sha256(envelope.body)), body, envelope, data)


def parse_each(items: Sequence[bytes]) -> list[Transaction | None]:
    """Parse many transactions at once. An item that `parse` would reject gives None; call `parse` for the reason."""
    return _fastest_parse(items, *_schema())


def parse_all(items: Sequence[bytes]) -> list[Transaction]:
    """Parse many transactions at once. Raise Rejected for the first that `parse` rejects."""
    return [parsed or parse(data) for parsed, data in zip(parse_each(items), items, strict=True)]


def _schema() -> tuple[tuple[type, type, type], int, int]:
    """Return the classes and limits that the native parser needs."""
    return (Transaction, Body, Envelope), limits.TRANSACTION_BYTES_MAX, limits.COSIGNERS_MAX


def _parse_each(items: Sequence[bytes], *_: object) -> list[Transaction | None]:
    parsed: list[Transaction | None] = []
    for data in items:
        try:
            parsed.append(parse(data))
        except Rejected:
            parsed.append(None)
    return parsed


def _check_cosigners(body: Body, envelope: Envelope) -> None:
    cosigners = body.cosigners
    if not cosigners and len(envelope.signatures) == 1:
        return  # the common case
    if len(cosigners) > limits.COSIGNERS_MAX:
        raise Rejected(Code.E_COSIGNERS, f"{len(cosigners)} cosigners, the limit is {limits.COSIGNERS_MAX}")
    if any(a >= b for a, b in pairwise(cosigners)):
        raise Rejected(Code.E_COSIGNERS, "cosigners must be distinct and in ascending order")
    if body.sender in cosigners:
        raise Rejected(Code.E_COSIGNERS, f"the sender {body.sender.hex()} cannot be its own cosigner")
    if len(envelope.signatures) != 1 + len(cosigners):
        raise Rejected(
            Code.E_COSIGNERS,
            f"{len(envelope.signatures)} signatures for a sender and {len(cosigners)} cosigners",
        )


def check_signatures(transaction: Transaction) -> None:
    """Verify a transaction's signatures under the exact rule. Raise Rejected(E_SIG), naming the first invalid one."""
    body = transaction.envelope.body
    for signer, signature in zip(_signers(transaction), transaction.envelope.signatures, strict=True):
        if not verify(signer, body, signature):
            raise Rejected(Code.E_SIG, f"signature of key {signer.hex()} does not verify")


ProofsIn: TypeAlias = Callable[[Transaction], Sequence[Check]]
"""A function that lists the signatures inside a transaction's operations that its contracts will verify."""


def no_proofs(transaction: Transaction) -> Sequence[Check]:
    """Return an empty list of signatures inside operations.

    This is the default for callers that do not decode operations.
    """
    return ()


def refusals(
    transactions: Sequence[Transaction], judge: SignatureRule = exact, proofs_in: ProofsIn = no_proofs
) -> Iterator[Rejected | None]:
    """Verify the signatures of many transactions together, and yield None or a Rejected(E_SIG) for each.

    The signatures inside their operations are verified at the same time. The valid ones are cached on the transaction,
    so that the contracts need not verify them again.
    """
    checks: list[Check] = []
    inner = [*map(proofs_in, transactions)]
    for one, proofs in zip(transactions, inner, strict=True):
        envelope = one.envelope
        if one.body.cosigners or len(envelope.signatures) != 1:
            checks += _checks(one)
        else:
            checks.append((one.body.sender, envelope.body, envelope.signatures[0]))
        checks += proofs
    verdicts = iter(judge(checks))
    for one, proofs in zip(transactions, inner, strict=True):
        wrong = None if next(verdicts) else one.body.sender
        for cosigner in one.body.cosigners:
            if not next(verdicts) and wrong is None:
                wrong = cosigner
        if proofs:
            force_setattr(one, "proofs", frozenset(compress(proofs, verdicts)))
            force_setattr(one, "judged_by", judge)
        yield None if wrong is None else Rejected(Code.E_SIG, f"signature of key {wrong.hex()} does not verify")


def _checks(transaction: Transaction) -> Sequence[Check]:
    """Return the signatures over a transaction's body, ready for verification."""
    body, signatures = transaction.envelope.body, transaction.envelope.signatures
    return [(signer, body, signature) for signer, signature in zip(_signers(transaction), signatures, strict=True)]


def _signers(transaction: Transaction) -> tuple[AccountKey, ...]:
    return (transaction.body.sender, *transaction.body.cosigners)


def build_body(
    chain: ChainId,
    sender: AccountKey,
    nonce: Nonce,
    expires_ms: Millis,
    operations: Sequence[Record],
    cosigners: Sequence[AccountKey] = (),
) -> tuple[bytes, bytes]:
    """Return the body to sign, and the encoded operations, of a new transaction."""
    operations_bytes = encode(tuple(operations))
    body = Body(_TAG, chain, sender, nonce, expires_ms, tuple(sorted(cosigners)), sha256(operations_bytes))
    return encode(body), operations_bytes


def assemble(body: bytes, operations: bytes, signatures: Sequence[Signature]) -> bytes:
    """Return a transaction's wire bytes. Pass the sender's signature first, then the cosigners' in key order."""
    return encode(Envelope(tuple(signatures), body, operations))


def sign(
    chain: ChainId,
    sender: SigningKey,
    nonce: Nonce,
    expires_ms: Millis,
    operations: Sequence[Record],
    cosigners: Sequence[Ed25519Signer] = (),
) -> bytes:
    """Build and sign a transaction when all its keys are available locally, and return its wire bytes."""
    ordered = sorted(cosigners, key=lambda key: key.public)
    body, operations_bytes = build_body(
        chain,
        AccountKey(sender.public),
        nonce,
        expires_ms,
        operations,
        [AccountKey(key.public) for key in ordered],
    )
    return assemble(body, operations_bytes, [key.sign(body) for key in (sender, *ordered)])


_SAMPLE = encode(([b"s" * 64], encode((_TAG, b"c" * 32, b"a" * 32, 1, 2**40, (), sha256(b"o"))), b"o"))
_fastest_parse = native_or(_parse_each, "parse_transactions", [_SAMPLE, _SAMPLE + b"\0"], *_schema())
