"""What the members do: change their staff's credentials, appoint and limit proxies, merge patients, and vote."""

from collections.abc import Sequence

from p2pledger.execution import proposals
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.consent.proxy_limits import ProxyLimit, Sensitive
from p2pledger.health.consent.proxy_rules import (
    ConfidentialAge,
    NoConfidentialAge,
    PolicyBinding,
    ProxyRule,
    ProxyRuleVote,
    rules_of,
)
from p2pledger.health.deployed.changes import Change
from p2pledger.health.deployed.proposals import ContractAgree, ContractPropose, open_proposals
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.identity.credentials import CredentialIssue, CredentialRevoke
from p2pledger.health.identity.directory import IdentityResume, IdentitySuspend
from p2pledger.health.vocabulary import Power, ProxyKind
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Millis
from p2pledger.sim.checker.consents.policies import POLICY
from p2pledger.sim.checker.consents.registry import RESTRICTIONS_FROM
from p2pledger.sim.clinic import Person
from p2pledger.sim.restrictions.drawing import YEAR_MS
from p2pledger.sim.restrictions.turn import Turn

AGE = ConfidentialAge(14, 18)
_POWERS: tuple[Power, ...] = ("consent", "erase", "read")
_SETTINGS: tuple[Sensitive, ...] = ("withheld", "included", "default")


def withdraw_staff(turn: Turn, reader: Person, patient: Person) -> None:
    """Revoke a reader's credential or suspend them, and let them ask. Usually that is undone at once."""
    cast, draw = turn.cast, turn.draw
    operations: tuple[Record, Record] = CredentialRevoke(reader.did, cast.roles[reader]), credential(turn, reader)
    if draw.rarely(0.3):
        operations = IdentitySuspend(reader.did), IdentityResume(reader.did)
    turn.send(cast.employer(reader), operations[0])
    turn.ask(reader, draw.request(reader, patient))
    if draw.rarely(0.7):
        turn.send(cast.employer(reader), operations[1])


def credential(turn: Turn, reader: Person) -> CredentialIssue:
    """Draw a credential. A few run out within days."""
    return turn.cast.credential(reader, turn.world.wall_ms + (3 * DAY_MS if turn.draw.rarely(0.2) else YEAR_MS))


def appoint(turn: Turn, patient: Person, proxy: Person) -> None:
    """Register a proxy. The age of confidential care has been reached, is some days away, or is years away."""
    chance, is_by_patient = turn.world.random, _is_by_patient(turn, patient)
    is_guardian = turn.draw.rarely(0.6 if proxy is turn.cast.nurse else 0.1)
    kind: ProxyKind = "attorney" if is_by_patient else "guardian" if is_guardian else "parent"
    lasts_ms = chance.choice([2 * YEAR_MS, 2 * YEAR_MS, AGE.before_majority_ms + 2 * DAY_MS, 10 * YEAR_MS])
    until_ms = Millis(turn.world.wall_ms + lasts_ms)
    powers = _POWERS[1:] if turn.draw.rarely() else _POWERS
    operation = ProxyGrant(patient.did, proxy.did, kind, powers, Millis(0), until_ms, b"\4" * 32)
    send_as_appointer(turn, patient, operation)
    if turn.rules >= RESTRICTIONS_FROM and turn.draw.rarely(0.4):
        send_as_appointer(turn, patient, ProxyLimit(patient.did, proxy.did, chance.choice(_SETTINGS[:2])))


def change_proxy(turn: Turn, patient: Person, proxy: Person) -> None:
    """Limit a proxy, or end the appointment and renew it. Sometimes the wrong people try it."""
    chance, is_renewed = turn.world.random, turn.draw.rarely(0.5)
    operation: Record = ProxyLimit(patient.did, proxy.did, chance.choice(_SETTINGS))
    if is_renewed:
        operation = ProxyRevoke(patient.did, proxy.did)
    if turn.draw.rarely(0.25):
        turn.send(chance.choice([proxy.key, patient.key, turn.cast.members[0]]), operation)
        return
    if is_renewed:  # The next appointment must forget this.
        send_as_appointer(turn, patient, ProxyLimit(patient.did, proxy.did, chance.choice(_SETTINGS[:2])))
    send_as_appointer(turn, patient, operation)
    if is_renewed:
        turn.ask(proxy, turn.draw.by_proxy(proxy, patient))
        appoint(turn, patient, proxy)


def limit_alone(turn: Turn, patient: Person, proxy: Person) -> None:
    """Limit one of a patient's proxies and no other, so that it matters which of them has signed a consent."""
    for one in turn.cast.proxies:
        send_as_appointer(turn, patient, ProxyLimit(patient.did, one.did, "withheld" if one is proxy else "included"))


def _is_by_patient(turn: Turn, patient: Person) -> bool:
    return patient in (turn.cast.adult, turn.cast.veteran) or len(turn.cast.members) == 1


def send_as_appointer(turn: Turn, patient: Person, operation: Record) -> None:
    """Send an operation on one of a patient's proxies, signed by those who appoint them."""
    if _is_by_patient(turn, patient):
        turn.send(patient.key, operation)
    else:
        turn.send(turn.cast.members[0], operation, turn.cast.members[1:2])


def merge_or_separate(turn: Turn) -> None:
    """Merge the child with one of her two duplicates, or separate them again."""
    cast = turn.cast
    other = cast.on_paper if turn.draw.rarely(0.25) else cast.duplicate
    is_merged = other.did in status_of(cast.child.did, turn.state).direct
    turn.send(cast.members[0], (PatientSeparate if is_merged else PatientMerge)(cast.child.did, other.did))


def vote(turn: Turn, rule: ProxyRule, voters: Sequence[SigningKey]) -> None:
    """Have these members vote for a rule."""
    for member in voters:
        turn.send(member, ProxyRuleVote(rule))


def vote_on_proxies(turn: Turn) -> None:
    """Have some of the members, not always a majority, vote on the age or on whether the policy binds proxies."""
    chance, rules, members = turn.world.random, rules_of(turn.state), turn.cast.members
    rule: ProxyRule = PolicyBinding(POLICY, POLICY not in rules.binding)
    if turn.draw.rarely(0.7 if rules.age is None else 0.15):
        rule = AGE if rules.age is None else NoConfidentialAge()
    vote(turn, rule, chance.sample(members, max(1, len(members) // 2 + chance.choice([1, 1, 0]))))


def adopt(turn: Turn, changes: dict[str, Change]) -> None:
    """Propose changes to deployments unless they are open already, and have all members agree."""
    first, *others = turn.cast.members
    waiting = {one.digest: one.number for one in open_proposals(turn.state)}
    newest = proposals.board_of(turn.state).newest
    for proposal in map(ContractPropose, changes, changes.values(), strict=True):
        if proposal.digest not in waiting:
            waiting[proposal.digest] = newest = newest + 1
            turn.send(first, proposal)
        for member in others:
            turn.send(member, ContractAgree(waiting[proposal.digest], proposal.digest))
