"""Issue and verify portable credentials: W3C Verifiable Credentials 2.0 as JWTs, anchored on the chain.

A token carries a licence number, which must not be stored on the chain. The chain holds the token's hash, role and
validity period, and is where it is revoked. A valid signature is therefore not enough: the token must also match the
entry proven at the last checkpoint. A random id in the token prevents guessing its hash.

The only algorithm is Ed25519 (RFC 9864). A presentation is signed with the holder's current key for one verifier and
one nonce, and is valid for minutes.
"""

import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, TypeVar, get_args

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from joserfc import jws, jwt
from joserfc.errors import JoseError
from joserfc.jwk import OKPKey

from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.identity.did import Did, parse_did, parse_key_url
from p2pledger.health.identity.directory import Identity, Organisation
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import Domain, SigningKey, tagged_hash
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes32
from p2pledger.wallet.did_documents import ResolvedDid, base64url, resolve

T = TypeVar("T")

ALGORITHM = "Ed25519"
TOKEN_CHARACTERS_MAX = 16 * 1024
LICENCE_CHARACTERS_MAX = 200
PRESENTATION_S_MAX = 600
"""The longest lifetime of a presentation. A long-lived one could be replayed by somebody else."""
_CREDENTIAL_TYP = "vc+jwt"
_PRESENTATION_TYP = "vp+jwt"
_CONTEXT = "https://www.w3.org/ns/credentials/v2"
_ENVELOPE = f"data:application/{_CREDENTIAL_TYP},"


@dataclass(frozen=True, slots=True)
class Signer:
    """A did with its signing key, and the number of that key in the identity's key history on the chain."""

    did: Did
    number: int
    key: SigningKey

    @staticmethod
    def of(found: ResolvedDid, key: SigningKey) -> "Signer":
        """Return the signer for a resolved did. Raises InvalidInput if `key` is not its current key."""
        for number, period in found.periods:
            if period.key == key.public and period.retired is None:
                return Signer(found.did, number, key)
        raise InvalidInput(f"key {key.public.hex()} is not the current key of {found.did}")


@dataclass(frozen=True, slots=True)
class Statement:
    """The claims of a credential, verified against the chain."""

    issuer: Did
    subject: Did
    role: Role
    licence: str
    valid_from_ms: int
    valid_to_ms: int


def issue(issuer: Signer, subject: bytes, role: Role, licence: str, valid_from_ms: int, valid_to_ms: int) -> str:
    """Return a signed credential token. Put its `commitment` into a CredentialIssue with the same role and period.

    Raises InvalidInput if the licence is empty or too long.
    """
    if not 0 < len(licence) <= LICENCE_CHARACTERS_MAX:
        raise InvalidInput(
            f"cannot issue a licence of {len(licence)} characters; it must have 1 to {LICENCE_CHARACTERS_MAX}"
        )
    holder = str(Did(issuer.did.chain, subject))
    claims = {
        "@context": [_CONTEXT],
        "id": f"urn:p2pledger:credential:{base64url(secrets.token_bytes(32))}",
        "type": ["VerifiableCredential", "PractitionerCredential"],
        "issuer": str(issuer.did),
        "validFrom": _instant(valid_from_ms),
        "validUntil": _instant(valid_to_ms),
        "credentialSubject": {"id": holder, "role": role, "licence": licence},
        "iss": str(issuer.did),
        "sub": holder,
    }
    return _signed(_CREDENTIAL_TYP, claims, issuer)


def commitment(token: str) -> Bytes32:
    """Return the hash that identifies a credential token on the chain."""
    return tagged_hash(Domain.CREDENTIAL, token.encode())


def present(holder: Signer, token: str, audience: str, nonce: str, now_s: int, for_s: int = 120) -> str:
    """Wrap a credential token in a signed presentation for the verifier that chose `nonce`.

    Raises InvalidInput if the presentation would be valid for more than ten minutes.
    """
    if not 0 < for_s <= PRESENTATION_S_MAX:
        raise InvalidInput(
            f"cannot present a credential for {for_s} s; a presentation's lifetime must be 1 to {PRESENTATION_S_MAX} s"
        )
    envelope = {"@context": _CONTEXT, "id": _ENVELOPE + token, "type": "EnvelopedVerifiableCredential"}
    claims = {
        "@context": [_CONTEXT],
        "type": ["VerifiablePresentation"],
        "holder": str(holder.did),
        "verifiableCredential": [envelope],
        "iss": str(holder.did),
        "aud": audience,
        "nonce": nonce,
        "iat": now_s,
        "exp": now_s + for_s,
    }
    return _signed(_PRESENTATION_TYP, claims, holder)


async def verify_credential(ledger: LedgerClient, token: str, now_ms: int) -> Statement:
    """Verify a credential token against the last checkpoint, as of `now_ms`, and return its claims.

    Raises Unavailable, or Rejected with one of these codes:

    - E_FORMAT: it is not a credential token.
    - E_SIG: it is not signed with a key of its issuer.
    - E_NOT_FOUND, or E_ROLE for callers who are not members: the issuer or subject is unknown.
    - E_SUSPENDED: the issuer or subject is suspended.
    - E_CREDENTIAL: the issuer is not the subject's employer.
    - E_COMMIT_MISMATCH: the chain does not have this exact token.
    - E_REVOKED, E_NOT_YET, E_EXPIRED: it is not valid at `now_ms`.
    """
    issuer, number = _signer_of(token, _CREDENTIAL_TYP)
    employer = await _of_kind(ledger, issuer, Organisation)
    claims = _verified(token, employer, number)
    said = _statement(claims, issuer)
    if employer.is_deactivated:
        raise Rejected(Code.E_SUSPENDED, f"issuer {issuer} is suspended")
    person = await _of_kind(ledger, said.subject, Identity)
    assert isinstance(person.subject, Identity)
    if person.subject.organisation != issuer.id or person.subject.kind == "patient":
        raise Rejected(Code.E_CREDENTIAL, f"{said.subject} does not work for {issuer}")
    if person.is_deactivated:
        raise Rejected(Code.E_SUSPENDED, f"{said.subject} is suspended, or its key is revoked")
    height, data = await fresh_state(ledger, state_keys.credential(said.subject.id, said.role))
    held = None if data is None else decode(Credential, data, limits.STATE_VALUE_BYTES_MAX)
    if held is None or held.licence_commit != commitment(token):
        raise Rejected(Code.E_COMMIT_MISMATCH, f"checkpoint {height} does not have this credential of {said.subject}")
    if (held.valid_from_ms, held.valid_to_ms) != (said.valid_from_ms, said.valid_to_ms):
        raise Rejected(
            Code.E_COMMIT_MISMATCH, f"the chain has another validity period for this credential of {said.subject}"
        )
    if held.revoked is not None:
        raise Rejected(Code.E_REVOKED, f"the credential was revoked at height {held.revoked}")
    if now_ms < held.valid_from_ms:
        raise Rejected(Code.E_NOT_YET, f"the credential is not valid before {_instant(held.valid_from_ms)}")
    if now_ms >= held.valid_to_ms:
        raise Rejected(Code.E_EXPIRED, f"the credential expired at {_instant(held.valid_to_ms)}")
    return said


async def verify_presentation(ledger: LedgerClient, token: str, audience: str, nonce: str, now_ms: int) -> Statement:
    """Verify a presentation made for this audience and nonce, and return the claims of its credential.

    Raises the errors of `verify_credential`. It also raises Rejected with E_SIG if the subject's current key did not
    sign it, E_EXPIRED if it has expired or its lifetime is too long, and E_POP if the audience or nonce differs.
    """
    holder, number = _signer_of(token, _PRESENTATION_TYP)
    found = await _of_kind(ledger, holder, Identity)
    claims = _verified(token, found, number)
    period = found.key(number)
    if period is None or period.retired is not None:
        raise Rejected(Code.E_SIG, f"{holder.key_url(number)} is retired")
    if (claims.get("aud"), claims.get("nonce")) != (audience, nonce):
        raise Rejected(Code.E_POP, "the presentation was made for another verifier, or for another nonce")
    made, ends = _claim(claims, "iat", int), _claim(claims, "exp", int)
    if not 0 < ends - made <= PRESENTATION_S_MAX or now_ms >= ends * 1000:
        raise Rejected(Code.E_EXPIRED, f"the presentation expired at {_instant(ends * 1000)}, or lasts too long")
    shown = _claim(claims, "verifiableCredential", list)
    if len(shown) != 1 or not isinstance(shown[0], dict) or not str(shown[0].get("id")).startswith(_ENVELOPE):
        raise Rejected(
            Code.E_FORMAT,
            f"the presentation has {len(shown)} credentials; it must have exactly one enveloped credential",
        )
    said = await verify_credential(ledger, str(shown[0]["id"]).removeprefix(_ENVELOPE), now_ms)
    if said.subject != holder:
        raise Rejected(Code.E_SIG, f"{holder} presented somebody else's credential, that of {said.subject}")
    return said


# Tokens


def _signed(typ: str, claims: Mapping[str, Any], signer: Signer) -> str:
    header = {"alg": ALGORITHM, "typ": typ, "kid": signer.did.key_url(signer.number)}
    secret = Ed25519PrivateKey.from_private_bytes(signer.key.seed)
    return jwt.encode(header, dict(claims), OKPKey.import_key(secret), algorithms=[ALGORITHM])


def _signer_of(token: str, typ: str) -> tuple[Did, int]:
    """Return the did and key number that the token's header claims, without verifying anything."""
    if len(token) > TOKEN_CHARACTERS_MAX:
        raise Rejected(Code.E_FORMAT, f"a token of {len(token)} characters, the limit is {TOKEN_CHARACTERS_MAX}")
    try:
        header = jws.extract_compact(token.encode()).headers()
    except (JoseError, ValueError, RecursionError) as error:
        raise Rejected(Code.E_FORMAT, f"not a JWT: {type(error).__name__}") from error
    if (header.get("alg"), header.get("typ")) != (ALGORITHM, typ):
        shown = f"{str(header.get('alg'))[:20]!r} and {str(header.get('typ'))[:20]!r}"
        raise Rejected(Code.E_FORMAT, f"algorithm and type are {shown}, expected {ALGORITHM!r} and {typ!r}")
    return _parsed(parse_key_url, header.get("kid"))


def _verified(token: str, signer: ResolvedDid, number: int) -> Mapping[str, Any]:
    """Verify the token's signature with the signer's key of this number, and return its claims."""
    period = signer.key(number)
    if period is None:
        raise Rejected(Code.E_SIG, f"{signer.did} has no key number {number}")
    try:
        public = OKPKey.import_key(Ed25519PublicKey.from_public_bytes(period.key))
        found = jwt.decode(token, public, algorithms=[ALGORITHM])
    except (JoseError, ValueError, RecursionError) as error:
        raise Rejected(Code.E_SIG, f"not signed by {signer.did.key_url(number)}: {type(error).__name__}") from error
    return found.claims


def _statement(claims: Mapping[str, Any], issuer: Did) -> Statement:
    subject = _claim(claims, "credentialSubject", dict)
    role: Role | None = next((known for known in get_args(Role) if known == subject.get("role")), None)
    if role is None:
        raise Rejected(Code.E_FORMAT, "the credential names no role that this version knows")
    if (
        claims.get("iss") != str(issuer)
        or claims.get("issuer") != str(issuer)
        or claims.get("sub") != subject.get("id")
    ):
        raise Rejected(Code.E_FORMAT, "the credential's claims contradict each other about its issuer or subject")
    return Statement(
        issuer,
        _parsed(parse_did, subject.get("id")),
        role,
        _claim(subject, "licence", str),
        _millis(_claim(claims, "validFrom", str)),
        _millis(_claim(claims, "validUntil", str)),
    )


async def _of_kind(ledger: LedgerClient, did: Did, kind: type[Organisation | Identity]) -> ResolvedDid:
    try:
        found = await resolve(ledger, did)
    except Rejected:
        raise
    except InvalidInput as error:
        raise Rejected(Code.E_CHAIN, str(error)) from error
    if not isinstance(found.subject, kind):
        raise Rejected(Code.E_CREDENTIAL, f"{did} is not an {kind.__name__.lower()}")
    return found


def _parsed(parse: Callable[[str], T], text: object) -> T:
    try:
        return parse(text if isinstance(text, str) else "")
    except InvalidInput as error:
        raise Rejected(Code.E_FORMAT, str(error)) from error


def _claim(claims: Mapping[str, Any], name: str, kind: type[T]) -> T:
    value = claims.get(name)
    if type(value) is not kind:
        raise Rejected(Code.E_FORMAT, f"claim {name!r} is not of type {kind.__name__}")
    return value


def _instant(milliseconds: int) -> str:
    """Format a time with millisecond precision, as the chain stores it. Raises InvalidInput if it is out of range."""
    try:
        moment = datetime.fromtimestamp(milliseconds // 1000, UTC)
    except (ValueError, OverflowError, OSError) as error:
        raise InvalidInput(f"{milliseconds} ms is outside the range of dates for a credential") from error
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{milliseconds % 1000:03}Z"


def _millis(text: str) -> int:
    try:
        moment = datetime.strptime(text, "%Y-%m-%dT%H:%M:%S.%fZ").replace(tzinfo=UTC)
    except ValueError as error:
        raise Rejected(Code.E_FORMAT, f"{text[:40]!r} is not a time like 2026-11-21T08:00:00.000Z") from error
    return int(moment.timestamp()) * 1000 + moment.microsecond // 1000
