"""Generate synthetic organisations, people and signed health transactions, for the benchmark and for chaos runs.

The transactions of an organisation, its practitioners and its patients go through one client session to the
organisation's node. All random choices depend only on the seed. The founding members' keys come from their homes.
"""

import random
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate

from msgspec.structs import replace

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import sign
from p2pledger.health.access import leases
from p2pledger.health.consent.contracts import (
    AccessRequest,
    ActorOpening,
    ConsentGrant,
    ConsentRevoke,
    actor_commit,
    sign_pop,
)
from p2pledger.health.identity.credentials import CredentialIssue, Group
from p2pledger.health.identity.directory import OrganisationRegister
from p2pledger.health.records.batches import CompartmentCount, RecordBatch
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import AccountKey, Millis, Nonce
from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys, Wallet

READERS_PER_ORGANISATION = 4
HEALTH_MIX: tuple[tuple[str, int], ...] = (
    ("access", 60),
    ("record", 20),
    ("consent", 10),
    ("identity", 5),
    ("revoke", 5),
)
"""The share of each kind of transaction, in per cent."""
REGIONAL_MIX = (("access", 20), ("lease", 20), ("close", 20), *HEALTH_MIX[1:])
"""The same where gateways read charts: two thirds of the accesses open or close a lease."""
_MIXES = {"health": HEALTH_MIX, "regional": REGIONAL_MIX}
_ONLY_KINDS = {"minimal": "record", "consents": "consent"}
"""The workloads that have a single kind of transaction. Organisations sign records, and patients their own consents."""
_COMPARTMENT_BYTES = 19
"""The encoded size of one compartment: a 16-byte handle with its header, a count, and the pair's header."""


class Zipf:
    """A Zipf distribution over 0 to count-1, where rank k (from 1) has weight 1 / k**exponent. Exponent 0
    is uniform.
    """

    def __init__(self, count: int, exponent: float) -> None:
        if count < 1 or exponent < 0:
            raise InvalidInput(f"Zipf needs a count >= 1 and an exponent >= 0, but got {count} and {exponent:g}")
        self._sums: list[float] = list(accumulate(1.0 / rank**exponent for rank in range(1, count + 1)))

    def draw(self, rng: random.Random) -> int:
        """Draw a random index."""
        return min(bisect_right(self._sums, rng.random() * self._sums[-1]), len(self._sums) - 1)

    def share(self, index: int) -> float:
        """Return the probability of `index`."""
        return (self._sums[index] - (self._sums[index - 1] if index else 0.0)) / self._sums[-1]


@dataclass(frozen=True, slots=True)
class PlannedTransaction:
    """A signed transaction, and what the client must know to send it and to ask for its receipt."""

    kind: str
    session: int
    """The index of the organisation whose client session sends it."""
    account: bytes
    nonce: int
    signatures: int
    operations: int
    data: bytes


@dataclass(slots=True)
class Sender:
    """An account key and the last nonce that it used."""

    key: SigningKey
    nonce: int = 0

    def next_nonce(self) -> Nonce:
        self.nonce += 1
        return Nonce(self.nonce)


@dataclass(slots=True)
class Organisation:
    """An organisation and its practitioners, who request access to records."""

    id: bytes
    sender: Sender
    readers: list[tuple[PersonKeys, Sender]] = field(default_factory=list)


@dataclass(slots=True)
class Patient:
    """A patient, with the consent on which access requests are based."""

    persona: PersonKeys
    sender: Sender
    session: int
    readers: int
    """The index of the organisation whose practitioners may read."""
    basis: ConsentGrant
    opening: ActorOpening
    consents: int = 1


class Population:
    """The population of one chain. `registrations` registers it, and `plan` generates its transactions."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        founders: Sequence[OrganisationWallet],
        organisations: int,
        patients: int,
        seed: int,
        now_ms: int,
        valid_days: int = 30,
    ) -> None:
        self._valid_ms = valid_days * DAY_MS
        self.founding = founding
        self.rng = random.Random(seed)  # noqa: S311 -- synthetic people
        self._now_ms = now_ms
        self.organisations = [
            Organisation(founder.organisation, Sender(founder.account)) for founder in founders[:organisations]
        ]
        self._founders = len(self.organisations)
        while len(self.organisations) < organisations:
            self.organisations.append(Organisation(self._bytes(16), Sender(SigningKey(self._bytes(32)))))
        for organisation in self.organisations:
            for _ in range(READERS_PER_ORGANISATION):
                persona = Wallet(self._bytes(32)).at(organisation.id)
                organisation.readers.append((persona, Sender(persona.signing)))
        self.patients = [self._patient(number) for number in range(patients)]
        self._revocable: list[tuple[Patient, bytes]] = []
        self._open_leases: list[tuple[int, bytes]] = []
        """The session and id of each lease that `stock` has opened."""
        senders = [organisation.sender for organisation in self.organisations]
        senders += [sender for organisation in self.organisations for _, sender in organisation.readers]
        senders += [patient.sender for patient in self.patients]
        self._senders = {sender.key.public: sender for sender in senders}

    def _bytes(self, size: int) -> bytes:
        return self.rng.randbytes(size)

    def _patient(self, number: int) -> Patient:
        session = number % len(self.organisations)
        readers = (session + 1) % len(self.organisations)
        persona = Wallet(self._bytes(32)).at(self.organisations[session].id)
        opening = ActorOpening(self._bytes(32), "organisation", self.organisations[readers].id)
        return Patient(persona, Sender(persona.signing), session, readers, self._grant(persona, opening), opening)

    def _grant(self, persona: PersonKeys, opening: ActorOpening) -> ConsentGrant:
        return ConsentGrant(
            consent_id=self._bytes(16),
            pid=persona.did,
            capacity="patient",
            base="permit",
            actor_commits=(actor_commit(opening),),
            purposes=("TREAT",),
            compartments=None,
            months=None,
            valid_from_ms=Millis(self._now_ms - 3_600_000),
            valid_to_ms=Millis(self._now_ms + self._valid_ms),
            max_uses=0,
            exceptions=(),
            btg="policy",
            doc_commit=self._bytes(32),
            evidence_commit=self._bytes(32),
        )

    # Signing

    def _signed(
        self,
        kind: str,
        session: int,
        sender: Sender,
        operations: Sequence[Record],
        cosigners: Sequence[SigningKey] = (),
    ) -> PlannedTransaction:
        nonce = sender.next_nonce()
        expires = Millis(self._now_ms + DAY_MS - 3_600_000)
        data = sign(self.founding.chain, sender.key, nonce, expires, operations, cosigners)
        return PlannedTransaction(kind, session, sender.key.public, nonce, 1 + len(cosigners), len(operations), data)

    # Registration

    def registrations(self) -> Iterator[PlannedTransaction]:
        """Yield the transactions that populate a new chain: organisations, identities, credentials and initial
        consents.
        """
        yield from self._organisations_signed()
        yield from self._identities_signed()
        yield from self._entitlements_signed()

    def _organisations_signed(self) -> Iterator[PlannedTransaction]:
        """Yield the registration of each new organisation, signed by a majority of the earlier ones."""
        for number in range(self._founders, len(self.organisations)):
            organisation = self.organisations[number]
            box = Wallet(self._bytes(32)).at(organisation.id).box.public
            account = AccountKey(organisation.sender.key.public)
            name = f"Bench hospital {number + 1}"
            operation = OrganisationRegister(organisation.id, name, "hospital", account, box)
            first, *others = self.organisations[: max(1, number // 2 + 1)]
            cosigners = [organisation.sender.key, *(other.sender.key for other in others)]
            yield self._signed("organisation", 0, first.sender, [operation], cosigners)

    def _identities_signed(self) -> Iterator[PlannedTransaction]:
        for number, organisation in enumerate(self.organisations):
            for persona, sender in organisation.readers:
                yield self._registration(number, persona, "practitioner", sender)
        for patient in self.patients:
            yield self._registration(patient.session, patient.persona, "patient", patient.sender)

    def _registration(self, session: int, persona: PersonKeys, kind: str, sender: Sender) -> PlannedTransaction:
        operation = persona.registration(kind, self._bytes(32))  # type: ignore[arg-type]
        return self._signed("identity", session, sender, [operation], [self.organisations[session].sender.key])

    def _entitlements_signed(self) -> Iterator[PlannedTransaction]:
        valid = Millis(self._now_ms - 3_600_000), Millis(self._now_ms + self._valid_ms)
        for number, organisation in enumerate(self.organisations):
            for persona, _ in organisation.readers:
                issue = CredentialIssue(persona.did, "physician", self._bytes(32), *valid)
                yield self._signed("credential", number, organisation.sender, [issue])
        for patient in self.patients:
            yield self._signed("consent", patient.session, patient.sender, [patient.basis])

    # Workloads

    def plan(
        self, workload: str, count: int, zipf: float, operations: int = 1, payload_bytes: int = 0
    ) -> Iterator[PlannedTransaction]:
        """Yield `count` transactions of a workload: `minimal`, `consents`, or after `stock`, `health` or `regional`.

        Raise InvalidInput if every patient has reached the limit on consents.
        """
        law = Zipf(len(self.patients), zipf)
        kinds, weights = zip(*_MIXES.get(workload, HEALTH_MIX), strict=True)
        for _ in range(count):
            kind = _ONLY_KINDS.get(workload) or self.rng.choices(kinds, weights)[0]
            patient = self.patients[law.draw(self.rng)]
            match kind:
                case "record":
                    records = [self._record(patient, payload_bytes) for _ in range(operations)]
                    yield self._signed(kind, patient.session, self.organisations[patient.session].sender, records)
                case "access":
                    yield self._access(patient)
                case "close" if self._open_leases:
                    yield self._close(*self._open_leases.pop())
                case "lease" | "close":
                    yield self._lease(patient, leases.LEASE + self._bytes(12))
                case "consent":
                    yield self._consent(patient)
                case "revoke" if self._revocable:
                    owner, consent = self._revocable.pop()
                    yield self._signed(kind, owner.session, owner.sender, [ConsentRevoke(consent, "withdrawn")])
                case _:  # "identity", or "revoke" when no consent is left to revoke
                    session = patient.session
                    persona = Wallet(self._bytes(32)).at(self.organisations[session].id)
                    yield self._registration(session, persona, "practitioner", Sender(persona.signing))

    def stock(self, workload: str, count: int, zipf: float) -> list[PlannedTransaction]:
        """Return the consents and leases that the next `count` transactions will end. Commit these first."""
        if workload not in _MIXES:
            return []
        law = Zipf(len(self.patients), zipf)
        wanted = max(0, int(count * 0.06) + 5 - len(self._revocable))
        granted = []
        for _ in range(wanted):
            patient = self._with_room(self.patients[law.draw(self.rng)])
            grant = self._grant(patient.persona, patient.opening)
            patient.consents += 1
            self._revocable.append((patient, grant.consent_id))
            granted.append(self._signed("consent", patient.session, patient.sender, [grant]))
        self.rng.shuffle(self._revocable)
        for _ in range(int(count * 0.21) + 5 - len(self._open_leases) if workload == "regional" else 0):
            patient, access = self.patients[law.draw(self.rng)], leases.LEASE + self._bytes(12)
            self._open_leases.append((patient.session, access))
            granted.append(self._lease(patient, access))
        return granted

    def advance_to(self, now_ms: int) -> None:
        """Sign later transactions as of this time. Credentials and the first consents last for `valid_days`."""
        self._now_ms = now_ms

    def release_nonces(self, unsent: Iterable[PlannedTransaction]) -> None:
        """Release the nonces of transactions that will never be sent, and all later nonces of their senders.

        Otherwise the senders' next nonces would lie beyond the window that the chain accepts.
        """
        for planned in unsent:
            sender = self._senders.get(planned.account)
            if sender is not None:
                sender.nonce = min(sender.nonce, planned.nonce - 1)

    def _record(self, patient: Patient, payload_bytes: int) -> RecordBatch:
        organisation = self.organisations[patient.session].id
        handles = 1 + min(255, payload_bytes // _COMPARTMENT_BYTES)
        return RecordBatch(
            batch_id=self._bytes(16),
            pid=patient.persona.did,
            custodian=organisation,
            author_org=organisation,
            n=1,
            root=self._bytes(32),
            compartments=tuple(CompartmentCount(self._bytes(16), 1) for _ in range(handles)),
            classes=(self._bytes(16),),
            labels=(),
            months=(202601, 202612),
            schema=1,
        )

    def emergency_credentials(self) -> Iterator[PlannedTransaction]:
        """Yield the credentials with which every practitioner may break the glass."""
        valid = Millis(self._now_ms - 3_600_000), Millis(self._now_ms + self._valid_ms)
        for number, organisation in enumerate(self.organisations):
            team = Group(self._bytes(16), is_break_glass=True)
            for persona, _ in organisation.readers:
                issue = CredentialIssue(persona.did, "paramedic", self._bytes(32), *valid, groups=(team,))
                yield self._signed("credential", number, organisation.sender, [issue])

    def emergency(self, patient: Patient) -> PlannedTransaction:
        """Sign a request to break the glass. Commit `emergency_credentials` first."""
        organisation = self.organisations[patient.readers]
        reader, sender = self.rng.choice(organisation.readers)
        request = replace(self._request(patient, reader), basis=None, purpose="BTG", reason_commit=self._bytes(32))
        return self._signed("access", patient.readers, sender, [request], [organisation.sender.key])

    def _access(self, patient: Patient) -> PlannedTransaction:
        reader, sender = self.rng.choice(self.organisations[patient.readers].readers)
        return self._signed("access", patient.readers, sender, [self._request(patient, reader)])

    def _request(self, patient: Patient, reader: PersonKeys) -> AccessRequest:
        access, scope, ephemeral = self._bytes(16), self._bytes(32), self._bytes(32)
        return AccessRequest(
            access_id=access,
            organisation=reader.organisation,
            pid=patient.persona.did,
            basis=patient.basis.consent_id,
            purpose="TREAT",
            actor_opening=patient.opening,
            scope_commit=scope,
            n_records=3,
            compartments=(self._bytes(16),),
            labels=(),
            months=None,
            reader_eph_x25519=ephemeral,
            pop=sign_pop(reader.signing, self.founding.chain, ephemeral, access, scope),
            not_after_ms=Millis(self._now_ms + DAY_MS),
        )

    def _lease(self, patient: Patient, access: bytes) -> PlannedTransaction:
        """Sign a request for an hour's lease on the whole chart. The custodian's key stands for its gateway's."""
        reader, sender = self.rng.choice(self.organisations[patient.readers].readers)
        gateway = self.organisations[patient.session].sender.key.public
        request = AccessRequest(
            access_id=access,
            organisation=reader.organisation,
            pid=patient.persona.did,
            basis=patient.basis.consent_id,
            purpose="TREAT",
            actor_opening=patient.opening,
            scope_commit=leases.NO_SCOPE,
            n_records=1,
            compartments=tuple(self._bytes(16) for _ in range(leases.WHOLE_CHART)),
            labels=(),
            months=None,
            reader_eph_x25519=gateway,
            pop=sign_pop(reader.signing, self.founding.chain, gateway, access, leases.NO_SCOPE),
            not_after_ms=Millis(self._now_ms + 3_600_000),
        )
        return self._signed("lease", patient.readers, sender, [request])

    def _close(self, session: int, access: bytes) -> PlannedTransaction:
        close = leases.LeaseClose(access, answers=20, records=80, head=self._bytes(32))
        return self._signed("close", session, self.organisations[session].sender, [close])

    def _consent(self, drawn: Patient) -> PlannedTransaction:
        patient = self._with_room(drawn)
        patient.consents += 1
        grant = self._grant(patient.persona, patient.opening)
        return self._signed("consent", patient.session, patient.sender, [grant])

    def _with_room(self, drawn: Patient) -> Patient:
        """Return this patient, or a random other one if this patient has reached the limit on consents."""
        if drawn.consents < limits.CONSENTS_PER_PATIENT_MAX:
            return drawn
        free = [patient for patient in self.patients if patient.consents < limits.CONSENTS_PER_PATIENT_MAX]
        if not free:
            raise InvalidInput(
                f"all {len(self.patients)} patients have {limits.CONSENTS_PER_PATIENT_MAX} consents, "
                "which is the limit; the stage needs more patients"
            )
        return self.rng.choice(free)
