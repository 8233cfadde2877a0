"""Writes pages.json: what the pages' TypeScript must compute byte for byte,
`python -m tests.releases.vectors.generate_pages`.

Everything follows from fixed seeds: a wallet from its words, consents with their cards and transactions, spellings of
values, and signatures on the border of what libsodium accepts.
"""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha512
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

from nacl.bindings import (
    crypto_core_ed25519_add,
    crypto_core_ed25519_scalar_reduce,
    crypto_scalarmult_ed25519_base_noclamp,
)

from p2pledger.chain.transaction import parse, sign
from p2pledger.health.consent.contracts import role_handle
from p2pledger.health.enrolment.claims import IssuedCode
from p2pledger.health.enrolment.merges import PatientSeparate
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import BoxKey, SigningKey, sha256, verify
from p2pledger.primitives.ids import ChainId, Millis, Nonce
from p2pledger.records.manifest import seal_record
from p2pledger.wallet.claim_codes import ClaimCode, wrap
from p2pledger.wallet.claims import claim_operation
from p2pledger.wallet.consents import Compartment, ConsentCard, grant_consent, revoke_consent
from p2pledger.wallet.keyring import Custodian, Patient, PersonKeys, Wallet
from tests.support.health.threshold_stage import CONTENT_KEY, LABEL

PATH = Path(__file__).with_name("pages.json")
CHAIN = ChainId(sha256(b"a chain"))
NAMES = ["Observation", "Condition/PSY+HIV", "Spital Zürich", "\u007f\u2028 “Ärztin” 👩‍⚕️", None, 'a "quoted"\\\n\tname']


@contextmanager
def chance(random: Random) -> Iterator[list[bytes]]:
    """Whoever asks `secrets` for bytes gets these."""
    given: list[bytes] = []

    def token(count: int) -> bytes:
        given.append(random.randbytes(count))
        return given[-1]

    with mock.patch("p2pledger.wallet.consents.secrets.token_bytes", token):
        yield given


def consent(wallet: Wallet, random: Random) -> dict[str, Any]:
    persona: PersonKeys = wallet.at(random.randbytes(16))
    kind = random.choice(["person", "organisation", "role", "group"])
    reader = role_handle("physician") if kind == "role" else random.randbytes(16)
    compartments = [
        Compartment(random.randbytes(16), random.choice(NAMES)) for _ in range(random.choice([0, 1, 2, 15, 16, 40]))
    ]
    purposes = random.sample(["TREAT", "ETREAT", "HRESCH", "PATRQT", "HPAYMT"], random.randint(1, 5))
    start = random.choice([0, 127, 128, 65_536, 2**32 - 1, 2**32, 1_766_000_000_000])
    end = random.choice([start + 1, start + 86_400_000, 253_402_300_800_000])
    with chance(random) as given:
        operation, card = grant_consent(persona, reader, compartments, purposes, start, end, kind=kind)
    nonce, expires = random.choice([1, 200, 70_000, 2**40]), 1_766_000_060_000
    assert ConsentCard.load(card.dump()) == card
    wire = sign(CHAIN, persona.signing, Nonce(nonce), Millis(expires), [operation])
    revoked = sign(CHAIN, persona.signing, Nonce(nonce + 1), Millis(expires), [revoke_consent(card.consent_id)])
    return {
        "organisation": persona.organisation.hex(),
        "did": persona.did.hex(),
        "account": persona.account.hex(),
        "box": persona.box.public.hex(),
        "kind": kind,
        "reader": reader.hex(),
        "purposes": purposes,
        "from_ms": start,
        "to_ms": end,
        "compartments": [{"handle": one.handle.hex(), "name": one.name} for one in compartments],
        "random": [one.hex() for one in given],
        "nonce": nonce,
        "expires_ms": expires,
        "card": card.dump(),
        "grant": wire.hex(),
        "grant_id": parse(wire).id.hex(),
        "revoke": revoked.hex(),
    }


def spellings() -> list[str]:
    values: list[Any] = [
        0,
        127,
        128,
        255,
        256,
        65535,
        65536,
        2**32 - 1,
        2**32,
        2**53 - 1,
        2**53,
        2**63 - 1,
        None,
        True,
        False,
    ]
    values += ["", "ü" * 15, "ü" * 16, "x" * 31, "x" * 32, "x" * 255, "x" * 256, b"", bytes(255), bytes(256)]
    values += [(), (1,) * 15, (1,) * 16, ((), (b"", ("a", None)))]
    return [encode(value).hex() for value in values]


def misspelled() -> list[str]:
    return [
        "cc01",
        "cd0001",
        "ce00000001",
        "cf0000000000000001",
        "d90161",
        "c5000161",
        "dc000101",
        "80",
        "d0ff",
        "ca00000000",
        "0101",
        "c1",
        "92c0",
        "c403ff",
        "a1ff",
        "ff",
    ]


def signatures(random: Random) -> list[dict[str, Any]]:
    """Good ones, changed ones, and those that verifiers disagree about: S plus the order, small orders, torsion."""
    order = 2**252 + 27742317777372353535851937790883648493
    key = SigningKey(random.randbytes(32))
    small = [
        bytes(32),
        b"\x01" + bytes(31),
        bytes.fromhex("ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
        bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"),
        bytes.fromhex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a"),
    ]
    found = []

    def add(public: bytes, message: bytes, signature: bytes) -> None:
        found.append(
            {
                "key": public.hex(),
                "message": message.hex(),
                "signature": signature.hex(),
                "good": verify(public, message, signature),
            }
        )

    def crafted(public_extra: bytes | None, r_extra: bytes | None, message: bytes) -> None:
        """By somebody who knows the secret, with parts of small order in key or R."""
        a = crypto_core_ed25519_scalar_reduce(random.randbytes(64))
        r = crypto_core_ed25519_scalar_reduce(random.randbytes(64))
        public, commitment = crypto_scalarmult_ed25519_base_noclamp(a), crypto_scalarmult_ed25519_base_noclamp(r)
        if public_extra:
            public = crypto_core_ed25519_add(public, public_extra)
        if r_extra:
            commitment = crypto_core_ed25519_add(commitment, r_extra)
        k = int.from_bytes(sha512(commitment + public + message).digest(), "little") % order
        s = (int.from_bytes(r, "little") + k * int.from_bytes(a, "little")) % order
        add(public, message, commitment + s.to_bytes(32, "little"))

    for number in range(3):
        message = random.randbytes(number * 17)
        good = key.sign(message)
        add(key.public, message, good)
        add(key.public, message + b"!", good)
        s = int.from_bytes(good[32:], "little")
        add(key.public, message, good[:32] + (s + order).to_bytes(32, "little"))
        crafted(None, None, message)
        for torsion in small[2:]:
            crafted(torsion, None, message)
            crafted(None, torsion, message)
            crafted(torsion, torsion, message)
        for point in small:
            add(point, message, point + bytes(32))
            add(key.public, message, point + bytes(32))
            add(point, message, good)
    return found


def record() -> dict[str, str]:
    """A sealed record of the vault: the patient's box key opens it, and so do a capsule and the validators' shares."""
    data = json.dumps({"resourceType": "Observation", "id": "1", "note": "Grüezi"}, ensure_ascii=False).encode()
    custodian, patient = Custodian.of_box_seed(LABEL.custodian, sha256(b"custodian")), BoxKey(sha256(b"patient"))
    ref = RecordRef(LABEL.batch_id, LABEL.index)
    _, sealed = seal_record(data, ref, custodian, Patient(LABEL.pid, patient.public), CONTENT_KEY)
    return {"object": sealed.hex(), "ref": encode(ref).hex(), "box": sha256(b"patient").hex(), "data": data.hex()}


def claim(wallet: Wallet) -> dict[str, Any]:
    """A code, the state values that go with it, and the claim that the wallet makes with it."""
    pid, custodian, secret = sha256(b"enrolled")[:16], sha256(b"custodian")[:16], sha256(b"first box")
    code, persona = ClaimCode("0123456789ABCDEFGHJKMN"), wallet.at(custodian)
    issued = IssuedCode(pid, custodian, Millis(2**41), wrap(secret, code.wrapping_key, pid))
    operation = claim_operation(wallet, code, issued)
    return {
        "code": str(code),
        "key": code.signing.public.hex(),
        "issued": encode(issued).hex(),
        "first_secret": secret.hex(),
        "first_box": BoxKey(secret).public.hex(),
        "transaction": sign(CHAIN, persona.signing, Nonce(1), Millis(2**41), [operation], [code.signing]).hex(),
        "separation": encode(PatientSeparate(pid, custodian)).hex(),
    }


def vectors(count: int = 6, seed: int = 1) -> dict[str, Any]:
    wallet, random = Wallet(sha256(b"a patient")), Random(seed)
    return {
        "chain": CHAIN.hex(),
        "secret": wallet.secret.hex(),
        "phrase": wallet.phrase,
        "record": record(),
        "claim": claim(wallet),
        "spellings": spellings(),
        "misspelled": misspelled(),
        "signatures": signatures(random),
        "consents": [consent(wallet, random) for _ in range(count)],
    }


if __name__ == "__main__":
    path, count, seed = (Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])) if len(sys.argv) > 1 else (PATH, 6, 1)
    path.write_text(json.dumps(vectors(count, seed), indent=1) + "\n")
