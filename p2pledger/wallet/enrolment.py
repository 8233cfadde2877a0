"""Build a hospital's operations for patients without a wallet: enrolment, objections and claim codes."""

import secrets
from collections.abc import Iterable, Sequence
from hashlib import blake2b

from p2pledger.health.consent.contracts import ConsentGrant
from p2pledger.health.consent.purposes import Purpose, objected_to
from p2pledger.health.enrolment.claims import ClaimOffer
from p2pledger.health.enrolment.contracts import CUSTODIAL, PatientEnrol
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.ids import AccountKey, Millis
from p2pledger.wallet.claim_codes import ClaimCode, wrap
from p2pledger.wallet.keyring import Custodian, PersonKeys

__all__ = ["CUSTODIAL", "custodial_persona", "enrol_patients", "objection", "offer_claim"]


def _secret(custodian: Custodian, pid: bytes, purpose: str) -> bytes:
    data = encode((pid, purpose))
    return blake2b(data, key=custodian.handle_key, digest_size=32, person=b"p2pl/enrol/1").digest()


def enrol_patients(custodian: Custodian, pids: Iterable[bytes]) -> PatientEnrol:
    """Build the operation that enrols up to `limits.ENROL_PATIENTS_MAX` patients. The custodian sends it.

    Each patient gets their own box key, which the custodian can derive again and hands over with the claim code.
    """
    return PatientEnrol(tuple((pid, BoxKey(_secret(custodian, pid, "box")).public) for pid in pids))


def custodial_persona(custodian: Custodian, pid: bytes) -> PersonKeys:
    """Return the keys that a custodian holds for a patient on a chain of protocol version 2.

    Register them with `CUSTODIAL` as the attestation, and send `PatientConvert` once the chain has been upgraded.
    """
    signing, box = SigningKey(_secret(custodian, pid, "sign")), BoxKey(_secret(custodian, pid, "box"))
    return PersonKeys(custodian.organisation, pid, signing, box)


def objection(
    pid: bytes, document: bytes, from_ms: int, to_ms: int = FOREVER_MS, purposes: Sequence[Purpose] = ()
) -> ConsentGrant:
    """Build the terms of an objection to any reading for these purposes, or for all purposes if none is given.

    `document` is the SHA-256 of the scanned form. Send the terms in a `PaperConsent`.
    """
    return ConsentGrant(
        consent_id=secrets.token_bytes(16),
        pid=pid,
        capacity="patient",
        base="deny",
        actor_commits=(),
        purposes=objected_to(purposes),
        compartments=None,
        months=None,
        valid_from_ms=Millis(from_ms),
        valid_to_ms=Millis(to_ms),
        max_uses=0,
        exceptions=(),
        btg="policy",
        doc_commit=document,
        evidence_commit=document,
    )


def offer_claim(
    custodian: Custodian, pid: bytes, expires_ms: int, clerk: bytes | None = None
) -> tuple[ClaimOffer, ClaimCode]:
    """Generate a claim code, and return the operation that issues it with the code to give to the patient.

    The code must not be stored or logged: whoever has it can claim the record.
    """
    code = ClaimCode.generate()
    wrapped = wrap(_secret(custodian, pid, "box"), code.wrapping_key, pid)
    return ClaimOffer(pid, AccountKey(code.signing.public), Millis(expires_ms), wrapped, clerk), code
