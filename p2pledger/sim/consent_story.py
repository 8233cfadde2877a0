"""Tell a story about consents in a few lines, and have it performed by a simulated consortium with faults.

    with ConsentStory() as story:
        alice, doctor = story.patient(), story.practitioner()
        consent = story.grant(alice, doctor)
        story.isolate(3)
        story.revoke(consent)
        request = story.ask(doctor, alice, node=3)
        story.reconnect()
        assert request.decision() == Code.E_REVOKED

Every node runs the real engine and the health contracts. Leaving the block ends all faults and checks the simulator's
invariants. `clinic.Clinic` tells random stories instead.
"""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import TracebackType
from typing import Any, Self

from msgspec.structs import replace

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.transaction import Transaction
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.access.log import LogLine, decode_line
from p2pledger.health.consent.contracts import (
    AccessRequest,
    ActorOpening,
    ConsentGrant,
    ConsentRevoke,
    actor_commit,
    sign_pop,
)
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.identity.directory import IdentityRegister, IdentityResume, IdentitySuspend
from p2pledger.health.registry import decode_event
from p2pledger.health.vocabulary import IdentityKind, Role
from p2pledger.primitives import durations, limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Millis
from p2pledger.sim.campaign import demand_progress
from p2pledger.sim.clinic import Clinic, Person, hospital_of
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.explain import explain
from p2pledger.sim.faults import Faults
from p2pledger.sim.script import Instruction, Reconnect, Split
from p2pledger.sim.world import World

DAY_MS = durations.DAY_MS  # Users' tests import it from here.
PATIENCE_MS = 60_000
"""How long a story waits for a receipt, in virtual time."""
RESEND_MS = 1_000


@dataclass(frozen=True)
class GrantedConsent:
    """A consent that is on the chain."""

    patient: Person
    terms: ConsentGrant


@dataclass
class PendingTransaction:
    """A transaction that a client has sent. Like a real client, it sends it again until it has a receipt."""

    story: "ConsentStory" = field(repr=False)
    transaction: Transaction = field(repr=False)
    node: int | None
    """The only node that the client uses, or None if it tries them in turn."""
    is_at_tip: bool = False
    """Whether the node that was asked last had the newest block, so that a rejection by it is final."""

    def code(self) -> Code:
        """Wait for the outcome: the receipt's code, or the code with which an up-to-date node rejects the transaction.

        Raise Unavailable if there is none within a minute of virtual time, for example for lack of a quorum.
        """
        return self.story.wait_for(self)

    def decision(self) -> Code:
        """Wait for the decision on an access request: OK if it is allowed, or else the reason for the denial."""
        code, request = self.code(), self.story.world.history.get(self.transaction.id)
        assert request is not None
        events = map(decode_event, request.events)
        return next((Code(event.decision) for event in events if isinstance(event, AccessDecided)), code)


class _StoryClinic(Clinic):
    """The clinic's application and its transactions that test progress, without its rules for random consents."""

    def check(self, state: object) -> None:
        """Leave the judging to the story's own assertions."""


class ConsentStory:
    """A simulated consortium whose first member is a hospital. Nodes are numbered from 0.

    Methods that change something wait until the chain has done so, and raise Refused if it refuses.
    """

    def __init__(
        self, seed: int = 1, nodes: int = 4, faults: Faults | None = None, rules: int = PROTOCOL_VERSION
    ) -> None:
        """Start the consortium. `faults` are random faults that go on throughout the story."""
        self._clinic = _StoryClinic(rules)
        self.world = World(seed, nodes, faults or Faults(), workload=self._clinic, rules=rules)
        self._hospital = self.world.consortium.accounts[0]
        self._people = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            self.finish()

    def finish(self) -> None:
        """Finish the script, end all faults, and check that the nodes agree and make progress. Raise a Failure."""
        with self._explained():
            self.world.runner.finish()
            self.world.heal()
            demand_progress(self.world)

    # People

    def patient(self) -> Person:
        """Register a new patient of the hospital."""
        return self._register("patient")

    def practitioner(self, role: Role = "physician") -> Person:
        """Register a new employee of the hospital, with a credential for this role that is valid for a year."""
        person = self._register("practitioner")
        valid = Millis(WALL_START_MS - DAY_MS), Millis(self.world.wall_ms + 365 * DAY_MS)
        self.perform(self._hospital, CredentialIssue(person.did, role, bytes(32), *valid))
        return person

    def _register(self, kind: IdentityKind) -> Person:
        self._people += 1
        person = Person(self._people, kind == "patient")
        key, organisation = AccountKey(person.key.public), hospital_of(self.world)
        operation = IdentityRegister(person.did, kind, key, bytes(32), organisation, bytes(32))
        self.perform(person.key, operation, cosigners=[self._hospital])
        return person

    def suspend(self, person: Person) -> None:
        """Have the hospital suspend an employee."""
        self.perform(self._hospital, IdentitySuspend(person.did))

    def resume(self, person: Person) -> None:
        """Have the hospital end an employee's suspension."""
        self.perform(self._hospital, IdentityResume(person.did))

    # Consents and accesses

    def grant(
        self,
        patient: Person,
        reader: Person | None = None,
        *,
        purposes: Sequence[Purpose] = ("TREAT",),
        compartments: Sequence[str] | None = None,
        valid_ms: int = 30 * DAY_MS,
        node: int | None = None,
        **terms: Any,
    ) -> GrantedConsent:
        """Let a reader, or any practitioner, read these compartments of a patient's records, or all of them.

        Compartments are any names that you choose. `terms` sets other fields of `ConsentGrant`, such as `max_uses=1`
        or `base="deny"`.
        """
        now_ms = self.world.wall_ms
        grant = ConsentGrant(
            consent_id=self._clinic.fresh(),
            pid=patient.did,
            capacity="patient",
            base="permit",
            actor_commits=() if reader is None else (actor_commit(_opening(reader)),),
            purposes=tuple(purposes),
            compartments=None if compartments is None else _handles(compartments),
            months=None,
            valid_from_ms=Millis(now_ms - self.world.parameters.drift_ms),
            valid_to_ms=Millis(now_ms + valid_ms),
            max_uses=0,
            exceptions=(),
            btg="policy",
            doc_commit=b"\1" * 32,
            evidence_commit=b"\2" * 32,
        )
        consent = GrantedConsent(patient, replace(grant, **terms))
        self.perform(patient.key, consent.terms, node=node)
        return consent

    def revoke(self, consent: GrantedConsent, *, node: int | None = None) -> None:
        """Have the patient withdraw a consent."""
        self.perform(consent.patient.key, ConsentRevoke(consent.terms.consent_id, "withdrawn"), node=node)

    def ask(
        self,
        reader: Person,
        patient: Person,
        *,
        purpose: Purpose = "TREAT",
        compartments: Sequence[str] = ("general",),
        node: int | None = None,
        **fields: Any,
    ) -> PendingTransaction:
        """Request access without waiting for the decision. `fields` sets other fields of `AccessRequest`."""
        access_id, ephemeral, scope = self._clinic.fresh(), b"\3" * 32, b"\4" * 32
        request = AccessRequest(
            access_id=access_id,
            organisation=hospital_of(self.world),
            pid=patient.did,
            basis=None,
            purpose=purpose,
            actor_opening=_opening(reader),
            scope_commit=scope,
            n_records=1,
            compartments=_handles(compartments),
            labels=(),
            months=None,
            reader_eph_x25519=ephemeral,
            pop=sign_pop(reader.key, self.world.consortium.founding.chain, ephemeral, access_id, scope),
            not_after_ms=Millis(self.world.wall_ms + DAY_MS),
        )
        return self.send(reader.key, replace(request, **fields), node=node)

    def read(self, reader: Person, patient: Person, **options: Any) -> Code:
        """Request access as `ask` does, and return the decision."""
        return self.ask(reader, patient, **options).decision()

    def log(self, patient: Person) -> list[LogLine]:
        """Return a patient's access log, as the most advanced running node has it."""
        engines = [node.engine for node in self.world.nodes if node.engine is not None]
        if not engines:
            raise Unavailable("no node is running, so there is no access log to read")
        executor = max((engine.executor for engine in engines), key=lambda executor: executor.executed)
        state = executor.with_lines(executor.state)
        return [decode_line(data) for _, data in state.scan(state_keys.log_lines(patient.did))]

    # Faults and time

    def play(self, *script: Instruction) -> None:
        """Add instructions of `p2pledger.sim.script`, such as `AfterSending(2, "PREPARE"), Crash(2)`.

        They are performed in order while the story goes on, after any earlier ones.
        """
        with self._explained():
            self.world.runner.extend(script)

    def isolate(self, node: int) -> None:
        """Cut a node off from all others. Its clients can still reach it."""
        self.play(Split({node}, set(range(self.world.n)) - {node}))

    def reconnect(self) -> None:
        """End every isolation and split."""
        self.play(Reconnect())

    def pass_time(self, ms: int) -> None:
        """Set all clocks forward, for example to let a consent expire."""
        self.world.pass_time(ms)

    # Any other operation

    def perform(
        self, key: SigningKey, *operations: Record, cosigners: Sequence[SigningKey] = (), node: int | None = None
    ) -> None:
        """Send a transaction as `send` does, and wait for its receipt. Raise Refused unless it succeeds."""
        code = self.send(key, *operations, cosigners=cosigners, node=node).code()
        if code != Code.OK:
            raise Refused(code)

    def send(
        self, key: SigningKey, *operations: Record, cosigners: Sequence[SigningKey] = (), node: int | None = None
    ) -> PendingTransaction:
        """Sign operations and send them to a node, by default to any that works. Raise InvalidInput if malformed."""
        world = self.world
        if node is not None and node not in range(world.n):
            raise InvalidInput(f"there is no node {node}; the nodes are 0 to {world.n - 1}")
        for operation in operations:
            decode(type(operation), encode(operation), limits.TRANSACTION_BYTES_MAX)
        pending = PendingTransaction(self, world.clients.sign(key, operations, world.wall_ms, cosigners), node)
        self._send(pending, 0)
        return pending

    def _send(self, pending: PendingTransaction, attempt: int) -> None:
        if attempt and (self._outcome(pending) is not None or attempt * RESEND_MS > 10 * PATIENCE_MS):
            return
        request = self.world.history.get(pending.transaction.id)
        if request is not None:
            request.rejection = None
        index, heights = attempt % self.world.n if pending.node is None else pending.node, self.world.heights()
        pending.is_at_tip = heights[index] == max(heights)
        self.world.hand_over(index, pending.transaction)
        self.world.at(RESEND_MS, lambda: self._send(pending, attempt + 1))

    def _outcome(self, pending: PendingTransaction) -> Code | None:
        """Return a transaction's final code, if it has one. A node that is behind may reject what the chain accepts."""
        request = self.world.history.get(pending.transaction.id)
        assert request is not None
        if request.code is not None:
            return Code(request.code)
        is_final = request.rejection not in (None, Code.E_BUSY, Code.E_DUP, Code.E_NONCE)
        return request.rejection if is_final and pending.is_at_tip else None

    def wait_for(self, pending: PendingTransaction) -> Code:
        """Let time pass until a transaction has an outcome. See `PendingTransaction.code`."""
        world, until = self.world, self.world.now + PATIENCE_MS
        with self._explained():
            while self._outcome(pending) is None and world.now < until:
                world.run_until(world.now + 10)
        code = self._outcome(pending)
        if code is None:
            raise Unavailable(
                f"{world.history.get(pending.transaction.id)} has no receipt after {PATIENCE_MS} ms; the nodes are at "
                f"heights {world.heights()}. Check that the faults leave a quorum, and that its node can reach one"
            )
        return code

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except InvalidInput:
            raise
        except Exception as error:
            failure = explain(self.world, error)
            raise failure from (failure.__cause__ if failure is error else error)


def _opening(reader: Person) -> ActorOpening:
    return ActorOpening(hashlib.sha256(b"salt" + reader.did).digest(), "person", reader.did)


def _handles(compartments: Sequence[str]) -> tuple[Bytes16, ...]:
    if isinstance(compartments, str):
        raise InvalidInput(f"compartments must be a list of names, such as [{compartments!r}]")
    return tuple(sorted({hashlib.sha256(name.encode()).digest()[:16] for name in compartments}))
