"""Work out how the chain must decide an access request (docs/consents.md, "How a request is evaluated")."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple

from p2pledger.sim.checker.access_records import Decision, Request
from p2pledger.sim.checker.consents.codes import Code, Tag
from p2pledger.sim.checker.consents.denials import Denial, Reading
from p2pledger.sim.checker.consents.entries import Entry
from p2pledger.sim.checker.consents.policies import CONDITIONS_MAX, POLICY, Programs
from p2pledger.sim.checker.consents.registry import RESTRICTIONS_FROM, Call, Person, Registry
from p2pledger.sim.checker.consents.scopes import serves

_CLINICAL = frozenset({"physician", "nurse", "pharmacist", "paramedic", "therapist"})
_EMERGENCY_RECORDS_MAX = 256

Basis = tuple[str, bytes | None]
"""What a decision rests on, and the id of the consent if it is one."""


class Verdict(NamedTuple):
    """The decisions that are right for a request."""

    situation: str
    """The reason in words, for messages and for the statistics of a run."""
    bases: Collection[Basis] = ()
    """What it may be allowed by. If there is nothing, it must be denied."""
    code: Code | None = None
    """The code with which it must be denied, if the rules name one."""
    may_be_denied: bool = False
    """Whether the rules also let the chain deny it."""

    def admits(self, decision: Decision) -> bool:
        if not decision.code:
            return (decision.basis, decision.consent_id) in self.bases
        return self.may_be_denied or (not self.bases and self.code in (None, decision.code))


@dataclass(frozen=True, slots=True)
class Question:
    """An access request, with everything that decides it."""

    request: Request
    call: Call
    registry: Registry
    programs: Programs
    default_policy: str

    def verdict(self, decision: Decision) -> Verdict:
        """Return what is right. Before protocol version 4, the chain is believed on what the consents allow."""
        request, registry, call = self.request, self.registry, self.call
        if registry.people[request.pid].key == call.sender:
            if request.purpose != "PATRQT":
                return Verdict("denied to the patient for another purpose", code=Code.E_PURPOSE)
            return Verdict("allowed to the patient", [("owner", None)])
        reader = registry.by_key.get(call.sender)
        if reader is None or reader.organisation != request.organisation:
            return Verdict("denied to a stranger", code=Code.E_UNKNOWN_ACTOR)
        proxy = registry.acting(request.pid, call, "read") if request.purpose in ("FAMRQT", "PWATRNY") else None
        if proxy is None:
            return self._for_staff(reader, decision)
        if request.labels and registry.is_limited(proxy, call.time_ms):
            as_staff = self._for_staff(reader, decision)
            if as_staff.bases or as_staff.may_be_denied or as_staff.code == Code.E_POLICY:
                return as_staff
            return Verdict("denied to a limited proxy", code=Code.E_LABEL)
        if POLICY in registry.binding and not self.programs.policy_agrees(request, (), call.rules):
            return Verdict("denied to a proxy by a policy", code=Code.E_POLICY)
        return Verdict("allowed to a proxy", [("proxy", None)])

    def _for_staff(self, reader: Person, decision: Decision) -> Verdict:
        roles = reader.roles(self.call.time_ms)
        if reader.is_patient:
            return Verdict("denied to a stranger", code=Code.E_UNKNOWN_ACTOR)
        if reader.is_suspended:
            return Verdict("denied to a suspended reader", code=Code.E_SUSPENDED)
        if not roles:
            return Verdict("denied without a credential", code=Code.E_CREDENTIAL)
        reading = Reading(self.registry, self.request, reader, self.call.time_ms)
        if self.request.purpose == "BTG":
            return self._in_emergency(reader, reading)
        verdict = self._by_consents(reading, roles) if self.call.rules >= RESTRICTIONS_FROM else _believed(decision)
        if verdict.bases and not self.programs.policy_agrees(self.request, roles, self.call.rules):
            return Verdict("denied by a policy", code=Code.E_POLICY, may_be_denied=verdict.may_be_denied)
        if decision.code == Code.E_POLICY and self.call.rules < RESTRICTIONS_FROM and self._has_conditions():
            return Verdict("denied before protocol version 4")
        return verdict

    def _has_conditions(self) -> bool:
        return any(one.condition is not None for one in self.registry.charts[self.request.pid])

    def _by_consents(self, reading: Reading, roles: Collection[str]) -> Verdict:
        denials = list(reading.denials())
        offers: list[Entry | None] = [*reading.permissions(), *([None] if self._is_default(roles) else [])]
        if not offers:
            return Verdict("denied without a permission")
        bindings = ((offer, _binding(denials, offer)) for offer in offers)
        passable = [(offer, *binding) for offer, binding in bindings if all(map(_is_conditional, binding))]
        if not passable:
            is_stated = all(one.entry.only_denies for one in denials)
            return Verdict("denied by a restriction", code=Code.E_OBJECTION if is_stated else None)
        asked = {one.id: one for way in passable for one in way if one and one.condition}
        refusing = {name for name, one in asked.items() if not self.programs.condition_agrees(one, self.request, roles)}
        bases = [_basis(way[0]) for way in passable if refusing.isdisjoint(one.id for one in way if one)]
        if any(len(way[1:]) > CONDITIONS_MAX for way in passable) or len(refusing) >= CONDITIONS_MAX:
            return Verdict("under more conditions than are asked", bases, may_be_denied=True)
        if not bases:
            return Verdict("denied by a condition", code=Code.E_POLICY)
        if _basis(None) in bases:
            return Verdict("allowed by default", bases)
        is_set_aside = any(not one.is_against_default for one in denials if not _is_conditional(one.entry))
        return Verdict("allowed past a restriction" if is_set_aside else "allowed by a permission", bases)

    def _is_default(self, roles: Collection[str]) -> bool:
        request, policy = self.request, self.default_policy
        is_basic = policy == "basic-normal" and serves(["TREAT"], request.purpose) and not _CLINICAL.isdisjoint(roles)
        return request.basis is None and not request.labels and (is_basic or policy == "all-normal")

    def _in_emergency(self, reader: Person, reading: Reading) -> Verdict:
        request, registry, time_ms = self.request, self.registry, self.call.time_ms
        is_in_team = any(may for held in reader.roles(time_ms).values() for _, may in held.groups)
        in_force = (one for one in registry.all_entries(request.pid) if one.is_in_force(time_ms))
        bans = [one for one in in_force if one.break_glass != "policy"]
        own = [one for one in bans if one.pid == request.pid]
        lists = [one for one in own if one.break_glass_readers]
        hers = [one for one in lists if not registry.is_narrowed(one, time_ms)]
        named = [name for one in hers or lists for name in one.break_glass_readers]  # A limited proxy adds nobody.
        is_banned = any(one.break_glass == "never" for one in own) or (named and reading.shown not in named)
        has_reason = any(request.reason_commit or b"")
        if is_banned or not is_in_team or not has_reason or request.n_records > _EMERGENCY_RECORDS_MAX:
            return Verdict("denied in an emergency", code=Code.E_BTG_FORBIDDEN)
        if not any(self._is_colleague(key, reader) for key in self.call.signers[1:]):
            return Verdict("denied in an emergency", code=Code.E_COSIGNERS)
        # Whether a merged identity's ban still holds depends on the order of consents, which the model does not keep.
        return Verdict("allowed in an emergency", [("btg", None)], may_be_denied=bans != own)

    def _is_colleague(self, key: bytes, reader: Person) -> bool:
        other = self.registry.by_key.get(key)
        if other is None:
            return self.registry.members.get(key) == reader.organisation
        may_sign = other is not reader and not other.is_suspended and bool(other.roles(self.call.time_ms))
        return may_sign and other.organisation == reader.organisation


def _believed(decision: Decision) -> Verdict:
    if decision.code not in (0, Code.E_POLICY):
        return Verdict("denied before protocol version 4")
    return Verdict("allowed before protocol version 4", [(decision.basis, decision.consent_id)])


def _binding(denials: Collection[Denial], permission: Entry | None) -> list[Entry]:
    """Return the consents that hold against a permission, or against the default policy if that is None."""
    if permission is None:
        return [one.entry for one in denials]
    return [one.entry for one in denials if not one.is_against_default and one.entry.id not in permission.sets_aside]


def _is_conditional(entry: Entry) -> bool:
    return entry.tag == Tag.Restrict and entry.condition is not None


def _basis(permission: Entry | None) -> Basis:
    return ("policy", None) if permission is None else ("paper" if permission.is_paper else "consent", permission.id)
