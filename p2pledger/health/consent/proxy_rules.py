"""What the consortium decides about proxies by vote: the age of confidential care, and which policies bind them.

These settings are neither chain parameters nor part of a deployment, because released programs decode both.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Outcome
from p2pledger.health import state_keys
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed.catalogue import Name
from p2pledger.health.identity import directory
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode_cached, encode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.state.view import StateView, Values

AGE_MAX = 30
"""Above every country's age of majority."""
_Age = Annotated[int, Meta(ge=0, le=AGE_MAX)]
_DAYS_IN_FOUR_YEARS = 1_461


class ConfidentialAge(Record, frozen=True, tag=1):
    """From this age of the patient on, a parent's powers leave out sensitive records by default."""

    age: _Age
    majority: _Age
    """The age at which a parent's powers end. The chain has no birth dates, so it counts back from that end."""

    @property
    def before_majority_ms(self) -> int:
        """The time between the two birthdays, rounded up because the number of leap days is not known."""
        return -(-(self.majority - self.age) * _DAYS_IN_FOUR_YEARS // 4) * DAY_MS


class NoConfidentialAge(Record, frozen=True, tag=2):
    """A parent's powers cover sensitive records by default, as on a new chain."""


class PolicyBinding(Record, frozen=True, tag=3):
    """Whether a consortium-wide policy, in this and all later versions, also judges what proxies read."""

    policy: Name
    binds: bool


ProxyRule: TypeAlias = ConfidentialAge | NoConfidentialAge | PolicyBinding


class ProxyRuleVote(Record, frozen=True, tag=34):
    """Vote on the age of confidential care, or on whether a policy binds proxies.

    Sent by an active organisation. A rule takes effect as soon as more than half of the active organisations have
    voted for it within 14 days, and then applies to existing proxies too. A vote replaces the sender's earlier one on
    the same question, so a vote for the rule in force withdraws that.

    Refused with:
    - E_ROLE: the sender is not an active organisation.
    - E_FORMAT: the age is not below the age of majority.
    - E_NOT_FOUND: no consortium-wide policy of this name is in force.
    - E_DUP: the rule is in force, and there is no vote to withdraw.
    - E_QUOTA: too many votes are open.
    """

    rule: ProxyRule


class ProxyRuleVoted(Record, frozen=True, tag=34):
    """An organisation voted on a rule for proxies."""

    organisation: Bytes16
    rule: ProxyRule
    is_adopted: bool
    """Whether this vote put the rule into effect."""


class OpenVote(Record, frozen=True):
    """A vote for a rule that is not in force."""

    organisation: Bytes16
    rule: ProxyRule
    time_ms: Millis


class ProxyRules(Record, frozen=True):
    """The state value of the rules in force, and the votes for changing them."""

    age: ConfidentialAge | None = None
    binding: tuple[Name, ...] = ()
    """The policies that bind proxies, sorted."""
    votes: tuple[OpenVote, ...] = ()

    def open_votes(self, time_ms: int) -> list[OpenVote]:
        """Return the votes that have not lapsed at this block time."""
        return [one for one in self.votes if time_ms <= one.time_ms + limits.PROPOSAL_VOTE_MS]

    def adopting(self, rule: ProxyRule) -> "ProxyRules":
        """Return these rules with one more in force."""
        if not isinstance(rule, PolicyBinding):
            return replace(self, age=rule if isinstance(rule, ConfidentialAge) else None)
        others = [name for name in self.binding if name != rule.policy]
        return replace(self, binding=tuple(sorted([*others, rule.policy] if rule.binds else others)))


def rules_of(state: Values) -> ProxyRules:
    """Return the rules in force. There are none before protocol version 4."""
    return decode_rules(state.get(state_keys.PROXY_RULES))


def decode_rules(data: bytes | None) -> ProxyRules:
    """Decode the state value under `state_keys.PROXY_RULES`, which may be absent. Raises InvalidInput."""
    return ProxyRules() if data is None else decode_cached(ProxyRules, data, limits.STATE_VALUE_BYTES_MAX)


def vote(operation: ProxyRuleVote, call: Call, state: StateView) -> Outcome:
    """Execute `ProxyRuleVote`; see that class for the refusal codes."""
    voter, rule, before = directory.require_organisation(call, state).id, operation.rule, rules_of(state)
    policies = catalogue.policies(state)
    if isinstance(rule, ConfidentialAge) and rule.age >= rule.majority:
        raise Refused(Code.E_FORMAT)
    if isinstance(rule, PolicyBinding) and rule.policy not in policies:
        raise Refused(Code.E_NOT_FOUND)
    earlier, after = before.open_votes(call.time_ms), before.adopting(rule)
    votes = [one for one in earlier if (one.organisation, _question(one.rule)) != (voter, _question(rule))]
    if after != before:
        votes.append(OpenVote(voter, rule, call.time_ms))
    elif votes == earlier:
        raise Refused(Code.E_DUP)
    is_adopted = after != before and _has_majority({one.organisation for one in votes if one.rule == rule}, state)
    if is_adopted:
        votes = [one for one in votes if _question(one.rule) != _question(rule)]
    binding = tuple(name for name in (after if is_adopted else before).binding if name in policies)
    data = encode(ProxyRules((after if is_adopted else before).age, binding, tuple(votes)))
    if len(data) > limits.STATE_VALUE_BYTES_MAX:
        raise Refused(Code.E_QUOTA)
    return Outcome({state_keys.PROXY_RULES: data}, [encode(ProxyRuleVoted(voter, rule, is_adopted))])


def _question(rule: ProxyRule) -> str | None:
    """Return the policy that a rule is about, or None if it is about the age."""
    return rule.policy if isinstance(rule, PolicyBinding) else None


def _has_majority(voters: set[Bytes16], state: StateView) -> bool:
    active = [member.id for member in directory.organisations(state) if member.is_active]
    return 2 * sum(member in voters for member in active) > len(active)
