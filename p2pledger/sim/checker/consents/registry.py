"""Keep what the chain has been told about people, credentials, proxies, merges and consents."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from math import ceil, inf
from typing import Any, NamedTuple

from p2pledger.sim.checker.consents.codes import CONSENTS, Tag
from p2pledger.sim.checker.consents.entries import Entry, read_entry
from p2pledger.sim.checker.consents.scopes import commitment
from p2pledger.sim.checker.encoding import tagged_hash

RESTRICTIONS_FROM = 4
"""The first protocol version that has restrictions and limited proxies."""
EVERYBODY = b""
DAY_MS = 86_400_000
VOTE_MS = 14 * DAY_MS
_BINDING = 3
"""The tag of the rule that a policy binds proxies. The other rules set the ages, or abolish them."""


class Credential(NamedTuple):
    """The period and the groups of one role."""

    from_ms: int
    to_ms: int
    groups: tuple[tuple[bytes, bool], ...]
    """Each group's handle, and whether it may break the glass."""
    is_revoked: bool = False


@dataclass(slots=True)
class Person:
    """A patient or a staff member."""

    did: bytes
    is_patient: bool
    key: bytes | None
    organisation: bytes
    is_suspended: bool = False
    credentials: dict[str, Credential] = field(default_factory=dict)

    def roles(self, time_ms: int) -> dict[str, Credential]:
        """Return the credentials that are valid at this time."""
        held = self.credentials.items()
        return {role: one for role, one in held if not one.is_revoked and one.from_ms <= time_ms < one.to_ms}


@dataclass(slots=True)
class Proxy:
    """An appointment."""

    pid: bytes
    did: bytes
    kind: str
    powers: tuple[str, ...]
    from_ms: int
    to_ms: int
    is_by_patient: bool
    untraced_ms: int | None
    """The block time of an appointment under a protocol version that keeps no trace of the one that it replaces."""
    has_ended: bool = False
    sensitive: str = "default"


class Call(NamedTuple):
    """Who signed a transaction, and the block that executed it."""

    signers: tuple[bytes, ...]
    time_ms: int
    rules: int

    @property
    def sender(self) -> bytes:
        return self.signers[0]


class Registry:
    """The facts on which decisions rest."""

    def __init__(self, members: Mapping[bytes, bytes]) -> None:
        self.members = members
        """The organisation of each member's account."""
        self.people: dict[bytes, Person] = {}
        self.by_key: dict[bytes, Person] = {}
        self.entries: dict[bytes, Entry] = {}
        self.charts: defaultdict[bytes, list[Entry]] = defaultdict(list)
        self.proxies: defaultdict[bytes, dict[bytes, Proxy]] = defaultdict(dict)
        self.binding: set[str] = set()
        """The policies that bind proxies."""
        self._ages: tuple[int, ...] = ()
        """The age of confidential care and the age of majority, if the members have set them."""
        self._votes: dict[tuple[bytes, str | None], tuple[Sequence[Any], int]] = {}
        self._merges: set[frozenset[bytes]] = set()

    # Questions

    def identities(self, pid: bytes) -> list[bytes]:
        """Return a patient's id, and then those that are merged with it."""
        found = [pid]
        for known in found:
            found += sorted({other for pair in self._merges if known in pair for other in pair} - set(found))
        return found

    def all_entries(self, pid: bytes) -> list[Entry]:
        """Return the consents of a patient and of the identities that are merged with her."""
        return [entry for one in self.identities(pid) for entry in self.charts[one]]

    def proxy(self, pid: bytes, key: bytes) -> Proxy | None:
        """Return a key's appointment as a patient's proxy, even if it has ended."""
        person = self.by_key.get(key)
        return None if person is None else self.proxies[pid].get(person.did)

    def acting(self, pid: bytes, call: Call, power: str) -> Proxy | None:
        """Return the sender's appointment if it gives them this power now."""
        proxy = self.proxy(pid, call.sender)
        if proxy is None or proxy.has_ended or self.people[proxy.did].is_suspended:
            return None
        return proxy if power in proxy.powers and proxy.from_ms <= call.time_ms < proxy.to_ms else None

    def limited_from_ms(self, proxy: Proxy) -> float:
        """Return the time from which a proxy's powers leave out sensitive records."""
        appointments = filter(None, (self.proxies[pid].get(proxy.did) for pid in self.identities(proxy.pid)))
        if any(one.sensitive == "withheld" for one in appointments):
            return 0
        if not self._ages or (proxy.kind, proxy.sensitive) != ("parent", "default"):
            return inf
        return proxy.to_ms - ceil((self._ages[1] - self._ages[0]) * 365.25) * DAY_MS

    def is_limited(self, proxy: Proxy | None, time_ms: int) -> bool:
        return proxy is not None and self.limited_from_ms(proxy) <= time_ms

    def signers(self, entry: Entry) -> list[Proxy]:
        """Return the proxies who may have signed a consent."""
        if entry.signer is not None:
            return [self.proxies[entry.pid][entry.signer]]
        if entry.capacity == "patient":
            return []
        pids = self.identities(entry.pid) if entry.is_paper else [entry.pid]
        proxies = {(pid, did): one for pid in pids for did, one in self.proxies[pid].items()}
        current = {name for name, one in proxies.items() if _is_able(one, entry)} - entry.outsiders
        return [one for name, one in proxies.items() if name in current | entry.possible_signers]

    def is_narrowed(self, entry: Entry, time_ms: int) -> bool:
        """Return whether a consent opens no sensitive records because of who may have signed it."""
        return entry.is_narrowed or any(self.is_limited(one, time_ms) for one in self.signers(entry))

    def is_confidential(self, entry: Entry, time_ms: int) -> bool:
        """Return whether somebody other than a limited proxy may have signed a consent."""
        signers = self.signers(entry)
        return entry.is_paper or not signers or not all(self.is_limited(one, time_ms) for one in signers)

    # Changes

    def apply(self, operation: Sequence[Any], call: Call) -> Collection[bytes]:
        """Record a successful operation. Return the people whose accesses it can affect, or EVERYBODY."""
        match operation:
            case (Tag.IdentityRegister, did, kind, key, _, organisation, _):
                self.people[did] = self.by_key[key] = Person(did, kind == "patient", key, organisation)
            case (Tag.PatientEnrol, patients):
                for pid, _ in patients:
                    self.people.setdefault(pid, Person(pid, True, None, self.members[call.sender]))
            case (Tag.IdentitySuspend | Tag.IdentityResume as tag, did):
                self.people[did].is_suspended = tag == Tag.IdentitySuspend
                return [did]
            case (Tag.CredentialIssue, did, role, _, from_ms, to_ms, groups):
                self.people[did].credentials[role] = Credential(from_ms, to_ms, groups)
                return [did]
            case (Tag.CredentialRevoke, did, role):
                held = self.people[did].credentials
                held[role] = held[role]._replace(is_revoked=True)
                return [did]
            case (Tag.ProxyRuleVote, rule):
                return [EVERYBODY] if self._vote(rule, call) else []
            case (Tag.PatientMerge | Tag.PatientSeparate, pid, other):
                self._merges ^= {frozenset((pid, other))}
                return {*self.identities(pid), *self.identities(other)}
            case (Tag.ProxyGrant | Tag.ProxyRevoke | Tag.ProxyLimit, pid, *_):
                self._change_proxy(operation, call)
                return [pid] if operation[0] == Tag.ProxyRevoke else self.identities(pid)
            case (Tag.ConsentRevoke | Tag.PaperWithdraw | Tag.DefaultRestore, name, *_):
                return self.identities(self._end(self.entries[name], operation).pid)
            case (tag, *_) if tag in CONSENTS:
                return self.identities(self._add(read_entry(operation), call).pid)
        return []

    def _change_proxy(self, operation: Sequence[Any], call: Call) -> None:
        tag, pid, did, *rest = operation
        if tag == Tag.ProxyGrant:
            kind, powers, from_ms, to_ms, _ = rest
            is_by_patient = self.people[pid].key == call.sender
            untraced_ms = call.time_ms if call.rules < RESTRICTIONS_FROM else None
            self._note_appointment(pid, did, call)
            self.proxies[pid][did] = Proxy(pid, did, kind, powers, from_ms, to_ms, is_by_patient, untraced_ms)
        elif tag == Tag.ProxyRevoke:
            self.proxies[pid][did].has_ended = True
        else:
            self.proxies[pid][did].sensitive = rest[0]

    def _note_appointment(self, pid: bytes, did: bytes, call: Call) -> None:
        earlier, identities = self.proxies[pid].get(did), self.identities(pid)
        for entry in self.entries.values():
            if entry.pid not in identities:  # An appointment keeps traces only of identities that are merged now.
                entry.possible_signers -= {(pid, did)}
        # An appointment without a trace counts for the forms of whatever identity is merged with this one later.
        for entry in self.entries.values() if call.rules < RESTRICTIONS_FROM else self.all_entries(pid):
            theirs = [one for one in self.signers(entry) if one.did == did]
            if self.is_limited(earlier, call.time_ms):
                entry.is_narrowed |= any(self.is_limited(one, call.time_ms) for one in theirs)
            if call.rules < RESTRICTIONS_FROM or earlier in theirs:
                entry.possible_signers |= {(pid, did)}
            elif not entry.is_paper:
                entry.outsiders |= {(pid, did)}

    def _add(self, entry: Entry, call: Call) -> Entry:
        # The chain cannot tell which of two transactions in one block came first.
        appointed = (one for proxies in self.proxies.values() for one in proxies.values())
        entry.possible_signers = frozenset((one.pid, one.did) for one in appointed if one.untraced_ms == call.time_ms)
        if call.rules < RESTRICTIONS_FROM:
            entry.replaces_default = not entry.base.readers and not (entry.is_paper and entry.only_denies)
        elif entry.capacity != "patient" and not entry.is_paper:
            entry.signer = self.by_key[call.sender].did
        entry.is_narrowed = self.is_narrowed(entry, call.time_ms)
        people = (self.people[handle] for kind, handle in entry.named if kind == "person")
        groups = tuple(commitment("group", group) for person in people for group in _personal_groups(person))
        entry.base = entry.base._replace(readers=entry.base.readers + groups)
        self.entries[entry.id] = entry
        self.charts[entry.pid].append(entry)
        return entry

    @staticmethod
    def _end(entry: Entry, operation: Sequence[Any]) -> Entry:
        if operation[0] == Tag.DefaultRestore or (entry.is_paper and operation[2] == "error"):
            entry.replaces_default = False
        entry.is_revoked |= operation[0] != Tag.DefaultRestore
        return entry

    def _vote(self, rule: Sequence[Any], call: Call) -> bool:
        """Count a vote on a rule for proxies, and return whether it has changed the rules."""
        question = rule[1] if rule[0] == _BINDING else None
        self._votes[call.sender, question] = rule, call.time_ms
        agreeing = [at_ms for voted, at_ms in self._votes.values() if voted == rule and call.time_ms <= at_ms + VOTE_MS]
        is_in_force = rule[1:] == self._ages if question is None else rule[2] == (question in self.binding)
        if is_in_force:
            del self._votes[call.sender, question]
        if is_in_force or 2 * len(agreeing) <= len(self.members):
            return False
        self._votes = {key: vote for key, vote in self._votes.items() if key[1] != question}
        if question is None:
            self._ages = tuple(rule[1:])
        else:
            self.binding ^= {question}
        return True


def capacity_of(proxy: Proxy) -> str:
    """Return the capacity in which a proxy consents."""
    return "guardian" if proxy.kind == "guardian" else "proxy"


def _is_able(proxy: Proxy, entry: Entry) -> bool:
    is_in_period = entry.is_paper or entry.to_ms <= proxy.to_ms
    return is_in_period and "consent" in proxy.powers and entry.capacity == capacity_of(proxy)


def _personal_groups(person: Person) -> list[bytes]:
    prefix = tagged_hash(b"p2pl/personal-group/1", person.organisation)[:8]
    return [handle for held in person.credentials.values() for handle, _ in held.groups if handle.startswith(prefix)]
