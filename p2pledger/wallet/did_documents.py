"""Build DID documents from proven state, listing an identity's keys and the heights at which each was valid.

The document is not signed: the client builds it from values whose proofs it has verified. Retired and revoked keys
remain listed, so that an old signature can be checked against its height, but they can no longer authenticate.
"""

import base64
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from p2pledger.client.fresh import fresh_state, lasting_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.identity.did import Did
from p2pledger.health.identity.directory import Identity, KeyPeriod, Organisation
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes32, Height

R = TypeVar("R", bound=Record)

KEYS_SHOWN_MAX = 64
"""The most keys that a DID document lists, counted from the newest. Each key needs its own state proof."""
_ATTEMPTS = 5
_CONTEXT = [
    "https://www.w3.org/ns/did/v1",
    "https://w3id.org/security/suites/jws-2020/v1",
    {
        "validFromHeight": "urn:p2pledger:validFromHeight",
        "revokedAtHeight": "urn:p2pledger:revokedAtHeight",
        "provenAtHeight": "urn:p2pledger:provenAtHeight",
    },
]


@dataclass(frozen=True, slots=True)
class ResolvedDid:
    """A did's subject and keys, as proven at a checkpoint."""

    did: Did
    height: Height
    """The height of the checkpoint."""
    subject: Identity | Organisation
    periods: Sequence[tuple[int, KeyPeriod]]
    """The subject's keys as pairs of key number and key with its validity period, oldest first."""

    @property
    def is_deactivated(self) -> bool:
        """Whether the subject can no longer act, because it is suspended or its key is revoked."""
        if isinstance(self.subject, Organisation):
            return not self.subject.is_active
        return self.subject.is_suspended or self.subject.revoked is not None

    def key(self, number: int) -> KeyPeriod | None:
        """Return the signing key with this number, if it is listed."""
        return dict(self.periods).get(number)

    @property
    def document(self) -> dict[str, Any]:
        """The document in W3C DID Core form. A key that is no longer valid has `revokedAtHeight`."""
        did = self.did
        current = [number for number, period in self.periods if period.retired is None]
        methods = [_method(did, number, period) for number, period in self.periods]
        boxes = [_box(did, number, period) for number, period in self.periods if period.retired is None]
        document: dict[str, Any] = {"@context": _CONTEXT, "id": str(did)}
        if isinstance(self.subject, Identity):
            document["controller"] = str(did)
        document["verificationMethod"] = methods
        for relation in ("authentication", "assertionMethod"):
            document[relation] = [did.key_url(number) for number in current]
        document["keyAgreement"] = boxes
        document["provenAtHeight"] = self.height
        return document


async def resolve(ledger: LedgerClient, did: Did) -> ResolvedDid:
    """Resolve a did, taking every value from the same, most recent checkpoint.

    Raises InvalidInput if the did belongs to another chain, Rejected(E_NOT_FOUND) if it is unknown, Rejected(E_ROLE) if
    it is a patient's and the caller is not that patient, or Unavailable.
    """
    if did.chain != ledger.founding.chain:
        raise InvalidInput(f"{did} does not belong to chain {ledger.founding.chain.hex()}")
    for _ in range(_ATTEMPTS):
        found = await _resolve_once(ledger, did)
        if found is not None:
            return found
    raise Unavailable(f"new checkpoints arrive faster than the keys of {did} can all be fetched from one; try again")


async def _resolve_once(ledger: LedgerClient, did: Did) -> ResolvedDid | None:
    """Try to resolve a did. Return None if a new checkpoint was reached between two reads."""
    height, subject = await _read(ledger, state_keys.identity(did.id), Identity)
    if subject is None:
        second, subject = await _read(ledger, state_keys.organisation(did.id), Organisation)  # type: ignore[assignment]
        if second != height:
            return None
    if subject is None:
        raise Rejected(Code.E_NOT_FOUND, f"{did} is not registered at checkpoint {height}")
    periods = []
    for number in range(max(1, subject.periods - KEYS_SHOWN_MAX + 1), subject.periods + 1):
        at, period = await _read(ledger, state_keys.key_period(did.id, number), KeyPeriod)
        if at != height:
            return None
        if period is not None:  # A patient whom a hospital enrolled has no key until they claim their record.
            periods.append((number, period))
    return ResolvedDid(did, height, subject, periods)


async def _read(ledger: LedgerClient, key: bytes, kind: type[R]) -> tuple[Height, R | None]:
    height, data = await (lasting_state if kind is KeyPeriod else fresh_state)(ledger, key)
    return height, None if data is None else decode(kind, data, limits.STATE_VALUE_BYTES_MAX)


def _method(did: Did, number: int, period: KeyPeriod) -> dict[str, Any]:
    return {
        "id": did.key_url(number),
        "type": "JsonWebKey2020",
        "controller": str(did),
        "publicKeyJwk": jwk_of(period.key),
        **_heights(period),
    }


def _box(did: Did, number: int, period: KeyPeriod) -> dict[str, Any]:
    jwk = {"kty": "OKP", "crv": "X25519", "x": base64url(period.box)}
    return {"id": did.box_url(number), "type": "JsonWebKey2020", "controller": str(did), "publicKeyJwk": jwk}


def _heights(period: KeyPeriod) -> dict[str, int]:
    heights = {"validFromHeight": int(period.since)}
    return heights if period.retired is None else {**heights, "revokedAtHeight": int(period.retired)}


def jwk_of(key: AccountKey | Bytes32) -> dict[str, str]:
    """Return an Ed25519 public key as a JSON Web Key (RFC 8037)."""
    return {"kty": "OKP", "crv": "Ed25519", "x": base64url(key)}


def base64url(data: bytes) -> str:
    """Encode bytes as unpadded base64url, as JOSE does."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
