"""A simulator workload for protocol version 3: a hospital enrols, records forms, merges, and patients claim.

The invariants are written from docs/threats.md. They read consents, statuses and log lines, and never call `decisions`.
"""

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING

from p2pledger.health.access import log
from p2pledger.health.consent import contracts as consents
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant, sign_pop
from p2pledger.health.enrolment.claims import ClaimOffer, PatientClaim
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.health.enrolment.paper import PaperConsent, PaperWithdraw
from p2pledger.health.enrolment.policy import PaperConsentVote, policy_of
from p2pledger.health.enrolment.status import NO_KEY, status_of
from p2pledger.health.identity import directory
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.health.protocol_versions import three
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.sim.workload import Workload

if TYPE_CHECKING:
    from p2pledger.sim.world import World
    from p2pledger.state.view import StateView

HOUR_MS = 3_600_000
HASH = b"\1" * 32
PIDS = [sha256(b"patient %d" % number)[:16] for number in range(4)]
PATIENT_KEYS = {pid: SigningKey(sha256(b"key of " + pid)) for pid in PIDS}
STAFF = [SigningKey(sha256(b"staff of member %d" % member)) for member in range(2)]
"""A physician of the custodian, who is also its clerk, and a physician of another member."""


class Admissions(Workload):
    """The first member is the custodian of four patients, who have no wallets at first."""

    def __init__(self) -> None:
        super().__init__(three.RULES)
        self.reached = Counter[tuple[str, int]]()
        """How many decisions had each basis and code."""
        self._forms: list[bytes] = []
        self._owners: dict[bytes, bytes] = {}
        self._judged = Counter[bytes]()

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        return [PaperConsentVote(opens=True)]

    def submit(self, world: "World", round_: int) -> None:
        chance, at = world.random, world.random.randrange(world.n)
        if round_ < 8 or chance.random() < 0.1:  # Any of these transactions may be lost.
            self._set_up(world, at, round_ % 2)
            return
        steps = [self._ask] * 8 + [self._record] * 4 + [self._merge] * 2 + [self._withdraw, self._claim, self._grant]
        chance.choice([*steps, self._vote])(world, at, chance.choice(PIDS))

    def _set_up(self, world: "World", at: int, member: int) -> None:
        employer, key = world.consortium.accounts[member], STAFF[member]
        did = key.public[:16]
        registration = IdentityRegister(did, "practitioner", key.public, HASH, _member(world, member), HASH)
        world.submit_signed(at, key, [registration], [employer])
        world.submit_signed(at, employer, [CredentialIssue(did, "physician", HASH, 0, world.wall_ms + HOUR_MS)])
        world.submit_signed(at, world.consortium.accounts[0], [PatientEnrol(tuple((pid, HASH) for pid in PIDS))])

    def _terms(self, world: "World", pid: bytes) -> ConsentGrant:
        base = world.random.choice(["permit", "permit", "deny"])
        scope, period = ((), ("TREAT",), None, None), (0, world.wall_ms + HOUR_MS)
        return ConsentGrant(
            world.random.randbytes(16), pid, "patient", base, *scope, *period, 0, (), "policy", HASH, HASH
        )

    def _record(self, world: "World", at: int, pid: bytes) -> None:
        form = PaperConsent(self._terms(world, pid), STAFF[0].public[:16], HASH)
        self._forms.append(form.terms.consent_id)
        world.submit_signed(at, world.consortium.accounts[0], [form], [STAFF[0]])

    def _withdraw(self, world: "World", at: int, pid: bytes) -> None:
        if self._forms:
            form = PaperWithdraw(world.random.choice(self._forms), "withdrawn", STAFF[0].public[:16], HASH)
            world.submit_signed(at, world.consortium.accounts[0], [form], [STAFF[0]])

    def _merge(self, world: "World", at: int, pid: bytes) -> None:
        kind = world.random.choice([PatientMerge, PatientSeparate])
        world.submit_signed(at, world.consortium.accounts[0], [kind(pid, world.random.choice(PIDS))])

    def _claim(self, world: "World", at: int, pid: bytes) -> None:
        """Issue the patient's code and use it. Once she has, the hospital tries the same with a sham."""
        name = b"sham" if pid in self._owners else b""
        code, sender = SigningKey(sha256(b"code" + name + pid)), SigningKey(sha256(b"key of " + name + pid))
        world.submit_signed(at, sender, [PatientClaim(pid, HASH, HASH)], [code])
        offer = ClaimOffer(pid, code.public, world.wall_ms + HOUR_MS, HASH)
        world.submit_signed(at, world.consortium.accounts[0], [offer])

    def _grant(self, world: "World", at: int, pid: bytes) -> None:
        world.submit_signed(at, PATIENT_KEYS[pid], [self._terms(world, pid)])

    def _vote(self, world: "World", at: int, pid: bytes) -> None:
        world.submit_signed(at, world.consortium.accounts[at], [PaperConsentVote(opens=True)])

    def _ask(self, world: "World", at: int, pid: bytes) -> None:
        member, access_id = world.random.randrange(2), world.random.randbytes(16)
        pop = sign_pop(STAFF[member], world.consortium.founding.chain, HASH, access_id, HASH)
        asked = (None, "TREAT", None, HASH, 1, (bytes(16),), (), None)
        request = AccessRequest(access_id, _member(world, member), pid, *asked, HASH, pop, world.wall_ms + HOUR_MS)
        world.submit_signed(at, STAFF[member], [request])

    # Invariants

    def check(self, state: "StateView") -> None:
        for pid in PIDS:
            self._check_identity(pid, state)
            lines = log.check_lines(pid, log.lines(pid, state), log.head(pid, state))
            for line in lines[self._judged[pid] :]:  # The first node to execute a block shows the state right after it.
                self.reached[line.basis, line.decision] += 1
                self._judged[pid] += 1
                if line.decision == 0:
                    _check_access(line, state)

    def _check_identity(self, pid: bytes, state: "StateView") -> None:
        patient, status = directory.identity_of(pid, state), status_of(pid, state)
        if patient is not None and patient.key != NO_KEY:
            assert self._owners.setdefault(pid, patient.key) == patient.key, "T123: a claimed record changed hands"
            claimed = directory.key_period(pid, 1, state).since
            papers = [consents.load(pid, consent_id, state) for consent_id in status.paper]
            assert all(one.granted <= claimed for one in papers), "T123: a form was recorded after the claim"
        group = {pid, *(merge.pid for merge in status.merged)}
        for other in group:
            theirs = {other, *(merge.pid for merge in status_of(other, state).merged)}
            assert theirs == group, "merged identities disagree about their group"


def _member(world: "World", index: int) -> bytes:
    return world.consortium.founding.genesis.cards[index].organisation


def _check_access(line: log.LogLine, state: "StateView") -> None:
    status, basis = status_of(line.pid, state), consents.load(line.pid, line.consent_id or bytes(16), state)
    assert basis is not None and basis.terms.base == "permit", "T125: allowed without a consent of this identity"
    is_paper = line.consent_id in status.paper
    assert is_paper == (line.basis == "paper"), "T117: the log does not say who recorded the consent"
    if is_paper and line.organisation != directory.identity_of(line.pid, state).organisation:
        assert policy_of(state).opens, "T118: a paper consent opened records to another organisation"
    for pid, since in [(line.pid, 0), *((merge.pid, merge.height) for merge in status.merged)]:
        for one in consents.load_all(pid, state):
            from_height = max(since, one.granted)
            is_binding = pid != line.pid or one.terms.consent_id in status.paper
            if one.terms.base == "deny" and is_binding and one.revoked is None and from_height < line.height:
                is_overridden = basis.granted > from_height and (pid == line.pid or not is_paper)
                assert is_overridden, "T126: an objection was ignored"
