"""Draft transactions, which are passed around as files to collect several signatures.

A draft is JSON with the exact body, the operations and the signatures collected so far. It contains no secrets. Each
signer reviews the operations, signs the body and passes the draft on.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import asdict

from p2pledger.chain.transaction import Body, Transaction, assemble, build_body, check_signatures, parse
from p2pledger.health.registry import AnyOperation, decode_operations
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.crypto import SigningKey, sha256, verify
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, ChainId, Millis, Nonce, Signature
from p2pledger.primitives.json_text import read_json

_FORMAT = "p2pledger/draft/1"
_TEXT_BYTES_MAX = 4 * limits.TRANSACTION_BYTES_MAX


@dataclass(frozen=True, slots=True)
class Draft:
    """A transaction with the signatures collected so far."""

    body_bytes: bytes
    operations_bytes: bytes
    signatures: Mapping[AccountKey, Signature]

    @staticmethod
    def new(
        chain: ChainId,
        sender: AccountKey,
        nonce: Nonce,
        expires_ms: Millis,
        operations: Sequence[Record],
        cosigners: Sequence[AccountKey] = (),
    ) -> "Draft":
        """Create an unsigned draft. The sender and all cosigners must be named now."""
        body, operations_bytes = build_body(chain, sender, nonce, expires_ms, operations, cosigners)
        return Draft(body, operations_bytes, {})

    @property
    def body(self) -> Body:
        return decode(Body, self.body_bytes, limits.TRANSACTION_BYTES_MAX)

    @property
    def operations(self) -> tuple[AnyOperation, ...]:
        """The operations that a signer agrees to."""
        return decode_operations(self.operations_bytes)

    @property
    def signers(self) -> tuple[AccountKey, ...]:
        """The sender, then the cosigners in their order."""
        body = self.body
        return (body.sender, *body.cosigners)

    @property
    def missing(self) -> tuple[AccountKey, ...]:
        """The signers who have not signed yet."""
        return tuple(signer for signer in self.signers if signer not in self.signatures)

    def signed(self, key: SigningKey) -> "Draft":
        """Return a copy with this key's signature added. Raises InvalidInput if the key is not one of the signers."""
        account = AccountKey(key.public)
        if account not in self.signers:
            raise InvalidInput(f"key {account.hex()} is neither the sender nor a cosigner of this transaction")
        return self.joined({account: key.sign(self.body_bytes)})

    def joined(self, signatures: Mapping[AccountKey, Signature]) -> "Draft":
        """Return a copy of this draft with other signers' signatures of the same transaction body added."""
        return Draft(self.body_bytes, self.operations_bytes, {**self.signatures, **signatures})

    def transaction(self) -> Transaction:
        """Assemble the transaction and verify its signatures. Raises Rejected(E_COSIGNERS) if any are missing."""
        if self.missing:
            names = ", ".join(key.hex() for key in self.missing)
            raise Rejected(Code.E_COSIGNERS, f"the transaction lacks the signature of {names}")
        ordered = [self.signatures[signer] for signer in self.signers]
        transaction = parse(assemble(self.body_bytes, self.operations_bytes, ordered))
        check_signatures(transaction)
        return transaction

    def dump(self) -> str:
        """Serialise the draft as JSON. Its `reads` field is for people, and `load` ignores it."""
        return json.dumps(
            {
                "format": _FORMAT,
                "reads": [_readable(operation) for operation in self.operations],
                "body": self.body_bytes.hex(),
                "operations": self.operations_bytes.hex(),
                "signatures": {key.hex(): signature.hex() for key, signature in self.signatures.items()},
            },
            indent=1,
        )

    @staticmethod
    def load(text: str) -> "Draft":
        """Parse a draft and check its structure and signatures. Raises InvalidInput or Rejected."""
        if len(text) > _TEXT_BYTES_MAX:
            raise InvalidInput(f"the draft has {len(text)} characters, but the limit is {_TEXT_BYTES_MAX}")
        try:
            parts = read_json(text, "a draft of a transaction")
            if parts["format"] != _FORMAT:
                raise InvalidInput(f"the draft has format {parts['format']!r}, but this version reads only {_FORMAT!r}")
            draft = Draft(
                bytes.fromhex(parts["body"]),
                bytes.fromhex(parts["operations"]),
                {AccountKey(bytes.fromhex(k)): Signature(bytes.fromhex(s)) for k, s in parts["signatures"].items()},
            )
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise InvalidInput(f"not a draft of a transaction: {error}") from error
        draft._check()
        return draft

    def _check(self) -> None:
        body = self.body
        decode_operations(self.operations_bytes)
        if sha256(self.operations_bytes) != body.operations_hash:
            raise InvalidInput("the draft's operations do not match the hash in its body; ask for a new draft")
        for account, signature in self.signatures.items():
            if account not in self.signers:
                raise InvalidInput(f"key {account.hex()} is neither the sender nor a cosigner of this transaction")
            if not verify(account, self.body_bytes, signature):
                raise Rejected(Code.E_SIG, f"signature of key {account.hex()} does not verify")


def _readable(operation: Record) -> dict[str, object]:
    return {"operation": type(operation).__name__, **{name: _shown(value) for name, value in asdict(operation).items()}}


def _shown(value: object) -> object:
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, tuple):
        return [_shown(item) for item in value]
    return _readable(value) if isinstance(value, Record) else value
