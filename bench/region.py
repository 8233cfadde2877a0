"""Generate the transactions of a region: patients with one consent each, and physicians who open their charts."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from random import Random

from p2pledger.chain.transaction import sign
from p2pledger.health.access import leases
from p2pledger.health.consent.contracts import AccessRequest, ActorOpening, ConsentGrant, actor_commit, sign_pop
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.home.home import Home
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.ids import Millis, Nonce
from p2pledger.wallet.keyring import PersonKeys, Wallet

HOUR_MS = 3_600_000
LEASE_MS = 300_000
_VALID_MS = 1_000 * 365 * 24 * HOUR_MS


class Region:
    """The people of one hospital. The same numbers give the same people."""

    def __init__(self, home: Home, patients: int, physicians: int, now_ms: Callable[[], int]) -> None:
        self._chain, self._hospital, self._now_ms = home.founding.chain, home.card.organisation, now_ms
        self._account = home.office().account
        self._random = Random(1)
        self._nonces: Counter[bytes] = Counter()
        self.patients = [self._person() for _ in range(patients)]
        self.physicians = [self._person() for _ in range(physicians)]

    def _person(self) -> PersonKeys:
        return Wallet(self._hash()).at(self._hospital)

    def _hash(self) -> bytes:
        return self._random.randbytes(32)

    def _signed(self, key: SigningKey, operation: Record, cosigners: Sequence[SigningKey] = ()) -> bytes:
        self._nonces[key.public] += 1
        nonce, expires_ms = Nonce(self._nonces[key.public]), Millis(self._now_ms() + HOUR_MS)
        return sign(self._chain, key, nonce, expires_ms, [operation], cosigners)

    def staffing(self) -> Iterator[bytes]:
        """Yield the transactions that register the physicians and issue their credentials."""
        until_ms = Millis(self._now_ms() + _VALID_MS)
        for one in self.physicians:
            yield self._signed(one.signing, one.registration("practitioner", self._hash()), [self._account])
            yield self._signed(self._account, CredentialIssue(one.did, "physician", self._hash(), Millis(0), until_ms))

    def enrolment(self) -> Iterator[bytes]:
        """Yield the transactions with which the patients register, and consent to treatment by the hospital."""
        for one in self.patients:
            yield self._signed(one.signing, one.registration("patient", self._hash()), [self._account])
            yield self._signed(one.signing, self._consent(one))

    def _opening(self, patient: PersonKeys) -> ActorOpening:
        return ActorOpening(sha256(patient.did), "organisation", self._hospital)

    def _consent(self, patient: PersonKeys) -> ConsentGrant:
        return ConsentGrant(
            consent_id=self._hash()[:16],
            pid=patient.did,
            capacity="patient",
            base="permit",
            actor_commits=(actor_commit(self._opening(patient)),),
            purposes=("TREAT",),
            compartments=None,
            months=None,
            valid_from_ms=Millis(self._now_ms() - HOUR_MS),
            valid_to_ms=Millis(self._now_ms() + _VALID_MS),
            max_uses=0,
            exceptions=(),
            btg="policy",
            doc_commit=self._hash(),
            evidence_commit=self._hash(),
        )

    def request(self, patient: PersonKeys, reader: PersonKeys, access_id: bytes | None = None) -> AccessRequest:
        """Return a request for some records of one kind."""
        return self._request(patient, reader, (access_id or self._hash()[:16], self._hash()), 1)

    def read(self, patient: PersonKeys) -> bytes:
        """Return the transaction of such a request by any physician."""
        reader = self._random.choice(self.physicians)
        return self._signed(reader.signing, self.request(patient, reader))

    def lease(self, patient: PersonKeys, compartments: int = leases.WHOLE_CHART) -> tuple[bytes, bytes]:
        """Return the transactions that open and close a lease for any physician, as a gateway sends them."""
        reader, access_id = self._random.choice(self.physicians), leases.LEASE + self._hash()[:12]
        request = self._request(patient, reader, (access_id, leases.NO_SCOPE), compartments)
        close = leases.LeaseClose(access_id, 20, self._random.randint(1, 300), self._hash())
        return self._signed(reader.signing, request), self._signed(self._account, close)

    def _request(
        self, patient: PersonKeys, reader: PersonKeys, ids: tuple[bytes, bytes], compartments: int
    ) -> AccessRequest:
        access_id, scope = ids
        return AccessRequest(
            access_id=access_id,
            organisation=self._hospital,
            pid=patient.did,
            basis=None,
            purpose="TREAT",
            actor_opening=self._opening(patient),
            scope_commit=scope,
            n_records=self._random.randint(1, 50),
            compartments=tuple(sorted(sha256(patient.did + bytes([kind]))[:16] for kind in range(compartments))),
            labels=(),
            months=None,
            reader_eph_x25519=self._account.public,
            pop=sign_pop(reader.signing, self._chain, self._account.public, access_id, scope),
            not_after_ms=Millis(self._now_ms() + LEASE_MS),
        )
