"""Why a chain does not move, or what will stop it soon, as its members tell it together: `p2pledger doctor`.

Every node judges its own part (`engine/diagnosis.py`). Here their words are put side by side: each trouble once, in the
words of whom it concerns where that one answers, and beside them what only somebody sees who asks several. Nodes of
0.1.0 do not tell their condition; what they say of their links and heights has to do.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from p2pledger.client.links import Node
from p2pledger.client.node_survey import Visit
from p2pledger.engine.diagnosis import AWAY, MISSING, Check, Problem, ProblemKind, Seen
from p2pledger.network.status_api import ConditionReply, MachineFacts, StatusReply
from p2pledger.primitives.ids import NodeId

LAG_HEIGHTS = 64
"""A node of 0.1.0 that is further behind has not just missed the last blocks."""
CAUGHT_HEIGHTS = 10_000
"""For so long a contradiction on the chain is news."""
_ALIKE = "nothing if that is meant; else correct its config.toml and run 'p2pledger node reload' there"
_COMMON = frozenset({ProblemKind.QUORUM_MISSING, ProblemKind.CHAIN_STANDS, ProblemKind.CHAIN_TIME_AHEAD})
"""These concern everybody, as long as nobody says that the chain moves."""
_ABOUT: Mapping[str, str] = {
    ProblemKind.CLOCK_OFF: "clock",
    ProblemKind.CLOCK_SET: "clock",
    ProblemKind.MEMBER_CLOCK_OFF: "clock",
    ProblemKind.ASKING: "part",
    ProblemKind.JOURNAL_OLD: "part",
    ProblemKind.BEHIND: "part",
    ProblemKind.VOTES_MISSING: "part",
    ProblemKind.MEMBER_SILENT: "part",
    ProblemKind.MEMBER_AWAY: "part",
}
"""What a node says of itself and the others of it is one trouble."""


@dataclass(frozen=True, slots=True)
class Ailment:
    """One thing that is wrong."""

    member: str | None
    """Whom it concerns; None: all."""
    reason: str
    remedy: str
    told_by: tuple[str, ...] = ()
    """The members whose nodes say so; nobody: it shows by itself."""


@dataclass(frozen=True, slots=True)
class _Word:
    """What one node says about one trouble."""

    member: str | None
    about: str
    teller: str
    problem: Problem

    @property
    def is_own(self) -> bool:
        return self.member == self.teller

    @property
    def reason(self) -> str:
        """What a node says of itself, as somebody else says it."""
        machine, node = ("its", "its node") if self.is_own else (f"{self.teller}'s", f"the node of {self.teller}")
        words = self.problem.reason.replace("this machine's", machine).replace("this node's", machine)
        return words.replace("this node", node).replace(f"{self.member} cannot", "its node cannot")


_NOBODY: Mapping[NodeId, str] = {}


class Diagnosis:
    """What all visits come to."""

    def __init__(self, visits: Sequence[Visit], founders: Mapping[NodeId, str] = _NOBODY) -> None:
        self.visits = visits
        self._founders = founders

    @cached_property
    def answers(self) -> list[tuple[str, StatusReply, ConditionReply | None]]:
        """Who has told something, and what."""
        return [(self.name(one.node), one.status, one.condition) for one in self.visits if one.status is not None]

    @cached_property
    def names(self) -> dict[bytes, str]:
        """All validators that anybody speaks of, by their nodes."""
        names: dict[bytes, str] = {}
        for one in self.visits:
            names |= {peer.node: peer.organisation for peer in (() if one.status is None else one.status.peers)}
            names |= {
                seen.node: seen.organisation for seen in (() if one.condition is None else one.condition.validators)
            }
        return names or {bytes(node): name for node, name in self._founders.items()}

    def name(self, node: Node) -> str:
        """Whose node it is."""
        return self.names.get(node.key) or node.name or str(node)

    def seen(self, name: str) -> Seen | None:
        """A member as the first node sees it that tells."""
        told = [one for _, _, condition in self.answers if condition is not None for one in condition.validators]
        return next((one for one in told if one.organisation == name), None)

    @cached_property
    def moves(self) -> bool:
        """Whether blocks come, or could: one node that finds nothing in their way is enough, others may be cut off."""
        return any(self._finds_it_moving(status, condition) for _, status, condition in self.answers)

    def _finds_it_moving(self, status: StatusReply, condition: ConditionReply | None) -> bool:
        has_quorum = len(self._taking_part(status, condition)) >= status.q
        if condition is None:
            return has_quorum
        if self.still and not has_quorum:
            return False
        return not {Check.QUORUM_LINKED, Check.CHAIN_MOVES} & {problem.breaks for problem in condition.troubles}

    @property
    def sees_members(self) -> bool:
        """Whether anybody answers that is linked with those who vote; an observer is not."""
        return any(condition is None or condition.validators for _, _, condition in self.answers)

    @cached_property
    def spare(self) -> int:
        """How many more members may stop before the chain does, by the best view of it."""
        return max([0, *(len(self._taking_part(status, told)) - status.q for _, status, told in self.answers)])

    def _taking_part(self, status: StatusReply, condition: ConditionReply | None) -> set[str]:
        """The validators that do, as far as one node can tell; itself among them."""
        if condition is None:
            linked = {peer.organisation for peer in status.peers if peer.is_connected}
            return {self.names.get(status.node, ""), *linked} - self.still
        return {seen.organisation for seen in condition.validators if seen.votes} - self.still

    @cached_property
    def still(self) -> frozenset[str]:
        """Whose nodes have links and do nothing; the others notice that only when the links end."""
        return frozenset(self.name(one.node) for one in self.visits if one.is_still)

    @cached_property
    def findings(self) -> list[Ailment]:
        """All troubles, those of everybody first."""
        found = [*self._told(), *self._silent(), *self._versions(), *self._caught()]
        if self.sees_members and not self.moves and all(one.member is not None for one in found):
            found.append(self._too_few())
        return sorted(found, key=lambda one: one.member is not None)

    def is_heard(self, node: Node) -> bool:
        """Whether another node that answers hears of this one."""
        return any(
            any(seen.node == node.key and seen.is_heard for seen in condition.validators)
            if condition is not None
            else any(peer.node == node.key and peer.is_connected for peer in status.peers)
            for _, status, condition in self.answers
            if status.node != node.key
        )

    def _too_few(self) -> Ailment:
        """Where nobody has noticed yet."""
        _, status, condition = max(self.answers, key=lambda one: len(self._taking_part(*one[1:])))
        there = self._taking_part(status, condition)
        missing = ", ".join(sorted(set(self.names.values()) - there))
        return Ailment(
            None, f"{len(there)} of {status.n} nodes take part, {status.q} are needed; missing: {missing}", MISSING
        )

    # What nodes tell

    def _told(self) -> Iterator[Ailment]:
        """Each trouble once, in the best words for it."""
        words: dict[tuple[str | None, str], list[_Word]] = {}
        for word in self._words():
            words.setdefault((word.member, word.about), []).append(word)
        silent = {self.name(one.node) for one in self.visits if one.status is None}
        answering = {name for name, _, _ in self.answers}
        for (member, about), said in words.items():
            if member in silent and about == "part":
                continue  # why it does not answer says more
            best = next((word for word in said if word.is_own), said[0])
            tellers = tuple(dict.fromkeys(word.teller for word in said))
            if member in answering and best.problem.kind == ProblemKind.MEMBER_AWAY:
                yield Ailment(
                    member,
                    f"its node answers here, but {', '.join(tellers)} cannot reach it",
                    "open its port for other nodes, and compare its address with what they have in 'p2p.peers'",
                    tellers,
                )
            else:
                yield Ailment(member, best.reason, best.problem.remedy, tellers)

    def _words(self) -> Iterator[_Word]:
        for teller, status, condition in self.answers:
            problems = self._guessed(status) if condition is None else condition.troubles
            for problem in problems:
                is_common = problem.kind in _COMMON and not (self.moves and problem.breaks is not None)
                member = None if is_common else problem.member or teller
                about = _ABOUT.get(problem.kind, problem.kind)
                yield _Word(member, about, teller, problem)

    def _guessed(self, status: StatusReply) -> Iterator[Problem]:
        """What a node of 0.1.0 would say, from what it does tell."""
        away = [peer.organisation for peer in status.peers if not peer.is_connected]
        for name in away:
            yield Problem(ProblemKind.MEMBER_AWAY, f"{name} cannot be reached", AWAY, member=name)
        has_quorum = status.n - len(away) >= status.q
        if not has_quorum:
            reached = f"{status.n - len(away)} of {status.n} validators can be reached, {status.q} are needed"
            missing = f"{reached}; missing: {', '.join(away)}"
            yield Problem(ProblemKind.QUORUM_MISSING, missing, MISSING, Check.QUORUM_LINKED)
        newest = max(other.height for _, other, _ in self.answers)
        if newest - status.height > LAG_HEIGHTS:
            behind = f"this node is at height {status.height}, others are at {newest}"
            yield Problem(
                ProblemKind.BEHIND, behind, "wait; if the height does not rise, read its log", Check.CAUGHT_UP
            )
        elif has_quorum and not status.is_ready:
            yield Problem(ProblemKind.VOTES_MISSING, "this node is not ready", "read the end of its log", Check.VOTING)

    # What shows by itself

    def _silent(self) -> Iterator[Ailment]:
        for one in self.visits:
            name = self.name(one.node)
            if not one.failure:
                continue
            if one.remedy and one.status is None:
                yield Ailment(name, one.failure, one.remedy)
            elif not one.is_named:
                remedy = "look at its process and its machine; start the node again if it hangs"
                yield Ailment(name, f"its node does not say how it is: {one.failure}", remedy)
            elif one.status is not None or self.is_heard(one.node):
                remedy = "correct its address in --node, open its port for clients, or start it again if it hangs"
                yield Ailment(name, f"its node takes part, but does not answer here: {one.failure}", remedy)
            else:
                remedy = "run 'p2pledger start' there; 'p2pledger doctor' at its home says what keeps it from running"
                yield Ailment(name, f"its node does not answer: {one.failure}", remedy)

    def _versions(self) -> Iterator[Ailment]:
        """Who would be left behind by rules that only newer nodes know."""
        of = {name: (_numbers(status.version), condition is not None) for name, status, condition in self.answers}
        newest = max(of.values(), default=None)
        rules = {name: machine.rules for name, machine in self._machines.items()}
        for name, status, _ in self.answers:
            if of[name] == newest and rules.get(name, 0) < max(rules.values(), default=0):
                yield Ailment(
                    name,
                    f"its node knows rules up to {rules.get(name)}, others up to {max(rules.values())}; it stops when "
                    "the members adopt them",
                    "install there what the others run, and start the node again",
                )
            elif of[name] != newest:
                yield Ailment(
                    name,
                    f"its node runs an older program ({status.version}) than others; it stops when the members adopt "
                    "rules that it does not know",
                    "install there what the others run, and start the node again",
                )

    def _caught(self) -> Iterator[Ailment]:
        """Whose key has signed what contradicts itself, lately or unknown to the chain: `audit validators` has all."""
        newest = max((status.height for _, status, _ in self.answers), default=0)
        tellers: dict[str, list[str]] = {}
        for teller, status, _ in self.answers:
            for one in status.equivocations:
                if one.recorded is None or newest - one.recorded < CAUGHT_HEIGHTS:
                    tellers.setdefault(one.organisation, []).append(teller)
        for member, said in tellers.items():
            reason = "its consensus key has signed statements that contradict each other: it runs twice, or is stolen"
            remedy = "call its operator; stop the second machine, or replace the machine with new keys"
            yield Ailment(member, reason, remedy, tuple(dict.fromkeys(said)))

    # What is nobody's trouble

    @property
    def _machines(self) -> dict[str, MachineFacts]:
        told = ((name, condition) for name, _, condition in self.answers if condition is not None)
        return {name: condition.machine for name, condition in told if condition.machine is not None}

    @cached_property
    def remarks(self) -> list[Ailment]:
        """What members may want to change although nothing fails by it."""
        return [*self._missing_links(), *self._unlike()]

    def _missing_links(self) -> Iterator[Ailment]:
        """Pairs that hear each other only through others."""
        told: dict[frozenset[str], tuple[str, str, str]] = {}
        for teller, _, condition in self.answers:
            for one in condition.validators if condition is not None else ():
                pair = frozenset({teller, one.organisation})
                if one.is_heard and not one.is_linked and not told.get(pair, ("", "", ""))[2]:
                    told[pair] = (one.organisation, teller, one.failure)
        for member, teller, failure in told.values():
            words = f"its node and that of {teller} hear each other only through others"
            remedy = "open the ports for other nodes between the two, and compare their addresses in 'p2p.peers'"
            yield Ailment(member, f"{words}: {failure}" if failure else words, remedy)

    def _unlike(self) -> list[Ailment]:
        """Whose settings differ from those of most, and which."""
        settings = {name: dict(machine.settings) for name, machine in self._machines.items()}
        usual = {
            key: Counter(own[key] for own in settings.values() if key in own).most_common(1)[0][0]
            for key in {key for own in settings.values() for key in own}
        }
        return [
            Ailment(name, f"its settings differ from those of most: {', '.join(unlike)}", _ALIKE)
            for name, own in settings.items()
            if (unlike := [f"{key} = {own[key]} ({usual[key]})" for key in own if own[key] != usual[key]])
        ]


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split(".") if part.isdecimal())
