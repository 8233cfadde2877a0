"""A workload of everything that a patient's log goes through: leases, emergencies, expiry, and votes on the chain.

It has no invariants of its own: the checker knows the rules (`checker/health.py`). Each round looks at the state of the
most advanced node, so that a step which the faults have swallowed is taken again.
"""

import hashlib
from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.health import state_keys
from p2pledger.health.access.break_glass import BtgReview
from p2pledger.health.access.contracts import access_of
from p2pledger.health.access.leases import LEASE, NO_SCOPE, LeaseClose
from p2pledger.health.consent import contracts as consents
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant, ConsentRevoke, sign_pop
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.credentials import CredentialIssue, Group
from p2pledger.health.identity.directory import IdentityRegister, IdentityResume, IdentitySuspend
from p2pledger.health.key_release.release_receipts import Released, ReleaseReceipt
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.records.batches import RecordBatch
from p2pledger.health.vocabulary import IdentityKind
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Bytes16, Millis
from p2pledger.sim.clinic import COMPARTMENTS, HOUR_MS, Person, hospital_of
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.votes import Voters
from p2pledger.sim.workload import Workload

if TYPE_CHECKING:
    from p2pledger.sim.world import World
    from p2pledger.state.view import StateView

_FOR_EVER = Millis(WALL_START_MS + 36_500 * DAY_MS)
_JUMPS_MS = (HOUR_MS, HOUR_MS, DAY_MS, 6 * DAY_MS + 23 * HOUR_MS, 7 * DAY_MS, 7 * DAY_MS, 30 * DAY_MS)
"""The steps in which time passes. Together they often end in the hour before or after an access expires."""
_JUMP_EVERY = 9
_VOTES_AFTER = 4
"""The first rounds give an upgrade some lines and accesses to migrate."""
_AGAIN_EVERY = 6
"""The number of rounds after which a step that has had no effect is taken again."""
_LONG_LOG_LINES = 75
"""More than one chunk of the line store."""
_EMERGENCY_TEAM = Group(Bytes16(b"emergency team 1"), is_break_glass=True)


class _Asked(NamedTuple):
    request: AccessRequest
    gateway: SigningKey


class Hospital(Workload):
    """The first founding member, with three patients, two physicians and two gateways."""

    first_rules = PROTOCOL_VERSION
    is_modelled = True

    def __init__(self) -> None:
        super().__init__(KNOWN[PROTOCOL_VERSION])
        self.rulebook = KNOWN
        people = [Person(number, number < 3) for number in range(7)]
        self._patients, self._readers, self._gateways = people[:3], people[3:5], people[5:]
        self._voters = Voters(upgrades=False)
        self._asked: list[_Asked] = []
        self._closes: list[tuple[SigningKey, LeaseClose]] = []
        self._tried: dict[object, int] = {}
        """The round in which each step of the setup was last taken."""
        self._count = self._busy_rounds = 0

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        """Return an operation that any member may send: a commitment to some patient's records."""
        pid, period = random.choice(self._patients).did, (202601, 202612)
        return [RecordBatch(self._fresh(), pid, bytes(16), bytes(16), 1, bytes(32), (), (), (), period, 1)]

    def submit(self, world: "World", round_: int) -> None:
        running = [(at, engine) for at in world.seated if (engine := world.nodes[at].engine) is not None]
        if not running:
            return
        chance = world.random
        executor = max((engine.executor for _, engine in running), key=lambda executor: executor.executed)
        at = chance.choice(running)[0]
        if not self._set_up(world, at, round_, executor.state):
            return
        self._busy_rounds += 1
        if self._busy_rounds % _JUMP_EVERY == 0:
            world.pass_time(chance.choice(_JUMPS_MS))
        if self._busy_rounds == 2 and chance.random() < 0.5:
            self._read_own_records(world, at)
        if self._busy_rounds > _VOTES_AFTER:
            self._voters.step(world, executor, round_)
        steps: list[Callable[[World, int, StateView], None]] = [self._open_lease, self._close_lease, self._ask] * 2
        steps += [self._break_glass, self._review, self._report_release, self._withdraw]
        for step in chance.sample(steps, 2):
            step(world, chance.choice(running)[0], executor.state)

    # Setting up

    def _set_up(self, world: "World", at: int, round_: int, state: "StateView") -> bool:
        """Register whoever is missing, give them their credentials and consents, and return whether readers can ask."""
        hospital, is_ready = world.consortium.accounts[0], True

        def is_due(*step: object) -> bool:
            if round_ < self._tried.get(step, -_AGAIN_EVERY) + _AGAIN_EVERY:
                return False
            self._tried[step] = round_
            return True

        for person in (*self._patients, *self._readers, *self._gateways):
            identity = directory.identity_of(person.did, state)
            is_ready = is_ready and identity is not None
            if identity is None:
                if is_due("register", person.did):
                    world.submit_signed(at, person.key, [self._registration(world, person)], [hospital])
            elif person.is_patient:
                has_consent = any(one.revoked is None for one in consents.load_all(person.did, state))
                if not has_consent and is_due("grant", person.did):
                    world.submit_signed(at, person.key, [self._consent(person)])
            elif identity.is_suspended:
                if is_due("resume", person.did):
                    world.submit_signed(at, hospital, [IdentityResume(person.did)])
            elif person in self._readers and not credentials.credentials_of(person.did, state):
                if is_due("credential", person.did):
                    issue = CredentialIssue(
                        person.did, "physician", bytes(32), Millis(0), _FOR_EVER, (_EMERGENCY_TEAM,)
                    )
                    world.submit_signed(at, hospital, [issue])
                is_ready = False
        return is_ready

    def _registration(self, world: "World", person: Person) -> IdentityRegister:
        kind: IdentityKind = (
            "patient" if person.is_patient else "practitioner" if person in self._readers else "service"
        )
        return IdentityRegister(
            person.did, kind, AccountKey(person.key.public), bytes(32), hospital_of(world), bytes(32)
        )

    def _consent(self, patient: Person) -> ConsentGrant:
        """Return a consent that lets any practitioner read all compartments but the last."""
        return ConsentGrant(
            consent_id=self._fresh(),
            pid=patient.did,
            capacity="patient",
            base="permit",
            actor_commits=(),
            purposes=("TREAT",),
            compartments=tuple(sorted(COMPARTMENTS[:-1])),
            months=None,
            valid_from_ms=Millis(WALL_START_MS - HOUR_MS),
            valid_to_ms=_FOR_EVER,
            max_uses=0,
            exceptions=(),
            btg="policy",
            doc_commit=b"\1" * 32,
            evidence_commit=b"\2" * 32,
        )

    # What people do

    def _open_lease(self, world: "World", at: int, state: "StateView") -> None:
        """Have each reader ask for a lease, because one of them is often suspended."""
        for reader in self._readers:
            request = replace(self._request(world), access_id=LEASE + self._fresh()[len(LEASE) :])
            self._send(world, at, reader, replace(request, scope_commit=NO_SCOPE))

    def _close_lease(self, world: "World", at: int, state: "StateView") -> None:
        """Close a lease that is open, and then any access, which may be denied, closed, expired or no lease at all."""
        chance = world.random
        allowed = [one for one in self._asked if _is_allowed(one.request, state)]
        leases = [one for one in allowed if one.request.access_id.startswith(LEASE)]
        closed = {close.access_id for _, close in self._closes}
        if still_open := [one for one in leases if one.request.access_id not in closed]:
            self._send_close(world, at, chance.choice(still_open))
        if others := chance.choice([leases, [one for one in allowed if one not in leases], self._asked]):
            self._send_close(world, at, chance.choice(others))
        if self._closes and chance.random() < 0.4:
            sender, close = chance.choice(self._closes[-6:])
            world.submit_signed(at, sender, [close])

    def _send_close(self, world: "World", at: int, asked: _Asked) -> None:
        """Send a close as the access's gateway. Half of the time, somebody else tries first."""
        chance = world.random
        keys = [world.consortium.accounts[0], *(one.key for one in (*self._gateways, *self._readers))]
        for sender in [chance.choice(keys), asked.gateway] if chance.random() < 0.5 else [asked.gateway]:
            answers, shown = chance.choice([0, 1, 3, 50, 50]), chance.randint(0, 9)
            close = LeaseClose(asked.request.access_id, answers, shown, self._fresh() * 2)
            self._closes.append((sender, close))
            world.submit_signed(at, sender, [close])

    def _ask(self, world: "World", at: int, state: "StateView") -> None:
        """Ask for an access of any length, sometimes with the id of an earlier one."""
        chance = world.random
        ends_ms = Millis(world.wall_ms + chance.choice([-HOUR_MS, HOUR_MS, DAY_MS, 90 * DAY_MS, 90 * DAY_MS]))
        request = replace(self._request(world), not_after_ms=ends_ms)
        if self._asked and chance.random() < 0.3:
            request = replace(request, access_id=chance.choice(self._asked).request.access_id)
        self._send(world, at, chance.choice(self._readers), request)

    def _break_glass(self, world: "World", at: int, state: "StateView") -> None:
        reader, colleague = world.random.sample(self._readers, 2)
        self._send(world, at, reader, replace(self._request(world), purpose="BTG", reason_commit=b"\5" * 32), colleague)

    def _review(self, world: "World", at: int, state: "StateView") -> None:
        waiting = [key[-16:] for key, _ in state.scan(state_keys.REVIEW_DUE)]
        if waiting and world.random.random() < 0.6:
            review = BtgReview(Bytes16(world.random.choice(waiting)), "justified", b"\6" * 32)
            world.submit_signed(at, world.consortium.accounts[0], [review])

    def _report_release(self, world: "World", at: int, state: "StateView") -> None:
        """Have a validator report key shares, which gives the patient's second log a line."""
        if self._asked:
            released = Released(world.random.choice(self._asked[-8:]).request.access_id, 1)
            world.submit_signed(at, world.consortium.nodes[at], [ReleaseReceipt((released,))])

    def _withdraw(self, world: "World", at: int, state: "StateView") -> None:
        """Revoke a consent or suspend a reader. The setup of a later round undoes both."""
        person = world.random.choice([*self._patients, self._readers[0]])
        if not person.is_patient:
            world.submit_signed(at, world.consortium.accounts[0], [IdentitySuspend(person.did)])
        for consent in consents.load_all(person.did, state):
            if consent.revoked is None:
                world.submit_signed(at, person.key, [ConsentRevoke(consent.terms.consent_id, "withdrawn")])

    def _read_own_records(self, world: "World", at: int) -> None:
        patient = self._patients[0]
        for _ in range(_LONG_LOG_LINES):
            request = replace(self._request(world), pid=patient.did, purpose="PATRQT")
            world.submit_signed(at, patient.key, [with_pop(world, patient, request)])

    def _request(self, world: "World") -> AccessRequest:
        """Draw a request for five minutes. One in five is for more than the consent covers."""
        chance = world.random
        return AccessRequest(
            access_id=self._fresh(),
            organisation=hospital_of(world),
            pid=chance.choice(self._patients).did,
            basis=None,
            purpose="TREAT",
            actor_opening=None,
            scope_commit=self._fresh() * 2,
            n_records=chance.randint(1, 5),
            compartments=tuple(sorted(COMPARTMENTS[: chance.choice([1, 2, 3, 3, 4])])),
            labels=(),
            months=None,
            reader_eph_x25519=chance.choice(self._gateways).key.public,
            pop=bytes(64),
            not_after_ms=Millis(world.wall_ms + 300_000),
        )

    def _send(self, world: "World", at: int, reader: Person, request: AccessRequest, *cosigners: Person) -> None:
        gateway = next(one.key for one in self._gateways if one.key.public == request.reader_eph_x25519)
        self._asked.append(_Asked(request, gateway))
        world.submit_signed(at, reader.key, [with_pop(world, reader, request)], [one.key for one in cosigners])

    def _fresh(self) -> Bytes16:
        self._count += 1
        return hashlib.sha256(b"hospital %d" % self._count).digest()[:16]


class UpgradingHospital(Hospital):
    """The hospital on a chain that starts with protocol version 2, and votes for one later version after another."""

    first_rules = 2

    def __init__(self) -> None:
        super().__init__()
        self._voters = Voters(upgrades=True)


def _is_allowed(request: AccessRequest, state: "StateView") -> bool:
    access = access_of(request.access_id, state)
    return access is not None and access.decision == Code.OK


def with_pop(world: "World", reader: Person, request: AccessRequest) -> AccessRequest:
    """Return a request with this reader's proof of possession."""
    chain = world.consortium.founding.chain
    pop = sign_pop(reader.key, chain, request.reader_eph_x25519, request.access_id, request.scope_commit)
    return replace(request, pop=pop)
