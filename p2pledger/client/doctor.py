"""Explain why a chain has stalled or is about to, from the reports of all its nodes (`p2pledger doctor`).

Each node diagnoses itself (see `engine/diagnosis.py`). This module merges those reports so that each problem appears
once, preferably as described by the affected node, and adds the problems that only show when nodes are compared. Nodes
of release 0.1.0 send no diagnosis, so theirs is inferred from their connections and heights.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from p2pledger.client.links import Node
from p2pledger.client.node_survey import NodeSurvey
from p2pledger.engine.diagnosis import AWAY, MISSING, Check, Problem, ProblemKind, ValidatorHealth
from p2pledger.moved import names_of
from p2pledger.network.status_api import ConditionReply, MachineFacts, StatusReply
from p2pledger.primitives.ids import NodeId

LAG_HEIGHTS = 64
"""A 0.1.0 node that is more than this many blocks behind is reported as lagging."""
CAUGHT_HEIGHTS = 10_000
"""`doctor` reports a validator's equivocation for this many blocks after the chain has recorded it."""
_SETTINGS_REMEDY = "if this is not intended, correct that node's config.toml and run 'p2pledger node reload' there"
_CUT_OFF_REMEDY = "the chain is advancing without this node; check its network and its peer-to-peer port"
_COMMON = frozenset({ProblemKind.QUORUM_MISSING, ProblemKind.CHAIN_STANDS, ProblemKind.CHAIN_TIME_AHEAD})
"""Problems that are attributed to the whole consortium, unless some node reports that the chain is making progress."""
_ABOUT: Mapping[str, str] = {
    ProblemKind.CLOCK_OFF: "clock",
    ProblemKind.CLOCK_SET: "clock",
    ProblemKind.MEMBER_CLOCK_OFF: "clock",
    ProblemKind.ASKING: "part",
    ProblemKind.JOURNAL_OLD: "part",
    ProblemKind.BEHIND: "part",
    ProblemKind.DISK_SLOW: "part",
    ProblemKind.VOTES_MISSING: "part",
    ProblemKind.MEMBER_SILENT: "part",
    ProblemKind.MEMBER_AWAY: "part",
}
"""Groups of problem kinds. A node's own report and other nodes' reports about it are merged within a group."""


@dataclass(frozen=True, slots=True)
class DoctorFinding:
    """One finding of `doctor`: a problem, and what to do about it."""

    member: str | None
    """The affected member, or None if the whole consortium is affected."""
    reason: str
    remedy: str
    told_by: tuple[str, ...] = ()
    """The members whose nodes reported the problem. Empty if the client observed it directly."""


@dataclass(frozen=True, slots=True)
class _Report:
    """One node's report of one problem."""

    member: str | None
    about: str
    reporter: str
    problem: Problem

    @property
    def is_own(self) -> bool:
        return self.member == self.reporter

    @property
    def reason(self) -> str:
        """The node's description of the problem, reworded from "this node" into the third person."""
        machine, node = ("its", "its node") if self.is_own else (f"{self.reporter}'s", f"{self.reporter}'s node")
        words = self.problem.reason.replace("this machine's", machine).replace("this node's", machine)
        return words.replace("this node", node).replace(f"{self.member} cannot", "its node cannot")


_NOBODY: Mapping[NodeId, str] = {}


class ConsortiumDiagnosis:
    """The combined diagnosis of all surveyed nodes."""

    def __init__(self, visits: Sequence[NodeSurvey], founders: Mapping[NodeId, str] = _NOBODY) -> None:
        self.visits = visits
        self._founders = founders

    @cached_property
    def answers(self) -> list[tuple[str, StatusReply, ConditionReply | None]]:
        """The member name, status and self-diagnosis of every node that replied."""
        return [(self.name(one.node), one.status, one.condition) for one in self.visits if one.status is not None]

    @cached_property
    def names(self) -> dict[bytes, str]:
        """The member name of every validator that any reply mentions, by node key."""
        names: dict[bytes, str] = {}
        for one in self.visits:
            names |= {peer.node: peer.organisation for peer in (() if one.status is None else one.status.peers)}
            names |= {
                seen.node: seen.organisation for seen in (() if one.condition is None else one.condition.validators)
            }
        return names or {bytes(node): name for node, name in self._founders.items()}

    def name(self, node: Node) -> str:
        """Return the name of the node's member, or its address if the name is unknown."""
        return self.names.get(node.key) or node.name or str(node)

    def seen(self, name: str) -> ValidatorHealth | None:
        """Return the first report about a member's validator, or None if no node reports on it."""
        told = [one for _, _, condition in self.answers if condition is not None for one in condition.validators]
        return next((one for one in told if one.organisation == name), None)

    @cached_property
    def moves(self) -> bool:
        """Whether the chain can commit blocks.

        One node that reports no obstacle is enough, because the other nodes may merely be cut off.
        """
        return any(self._finds_it_moving(status, condition) for _, status, condition in self.answers)

    @property
    def is_from_outside(self) -> bool:
        """Whether only newcomers' nodes replied. They cannot tell whether the chain is advancing."""
        return bool(self.answers) and all(_is_newcomer(condition) for _, _, condition in self.answers)

    def _finds_it_moving(self, status: StatusReply, condition: ConditionReply | None) -> bool:
        has_quorum = len(self._taking_part(status, condition)) >= status.q
        if condition is None:
            return has_quorum
        if self.still and not has_quorum:
            return False
        return not {Check.QUORUM_LINKED, Check.CHAIN_MOVES} & {problem.breaks for problem in condition.troubles}

    @property
    def sees_members(self) -> bool:
        """Whether any reply describes the validators. Only validators' nodes report on them; observers do not."""
        return any(condition is None or condition.validators for _, _, condition in self.answers)

    @cached_property
    def spare(self) -> int:
        """How many more validators can fail before the chain stalls, according to the best-connected node."""
        return max([0, *(len(self._taking_part(status, told)) - status.q for _, status, told in self.answers)])

    def _taking_part(self, status: StatusReply, condition: ConditionReply | None) -> set[str]:
        """Return the members whose validators are voting according to one node, including that node itself."""
        if condition is None:
            linked = {peer.organisation for peer in status.peers if peer.is_connected}
            return {self.names.get(status.node, ""), *linked} - self.still
        return {seen.organisation for seen in condition.validators if seen.votes} - self.still

    @cached_property
    def still(self) -> frozenset[str]:
        """The members whose nodes hang: connected, but unresponsive.

        Peers notice only when the connections time out.
        """
        return frozenset(self.name(one.node) for one in self.visits if one.is_still)

    @cached_property
    def findings(self) -> list[DoctorFinding]:
        """All problems, starting with those that affect the whole consortium."""
        found = [*self._reported(), *self._silent(), *self._versions(), *self._equivocations()]
        is_stalled = self.sees_members and not self.moves and not self.is_from_outside
        if is_stalled and all(one.member is not None for one in found):
            found.append(self._too_few())
        return sorted(found, key=lambda one: one.member is not None)

    def is_heard(self, node: Node) -> bool:
        """Return whether any other node that replied is receiving messages from the given node."""
        return any(
            any(seen.node == node.key and seen.is_heard for seen in condition.validators)
            if condition is not None
            else any(peer.node == node.key and peer.is_connected for peer in status.peers)
            for _, status, condition in self.answers
            if status.node != node.key
        )

    def _too_few(self) -> DoctorFinding:
        """Report a missing quorum that no node has noticed yet."""
        _, status, condition = max(self.answers, key=lambda one: len(self._taking_part(*one[1:])))
        there = self._taking_part(status, condition)
        missing = ", ".join(sorted(set(self.names.values()) - there))
        return DoctorFinding(
            None,
            f"only {len(there)} of {status.n} validators are voting and the quorum is {status.q}; missing: {missing}",
            MISSING,
        )

    # Problems that nodes report

    def _reported(self) -> Iterator[DoctorFinding]:
        """Yield each reported problem once, preferring the affected node's own description."""
        words: dict[tuple[str | None, str], list[_Report]] = {}
        for word in self._reports():
            words.setdefault((word.member, word.about), []).append(word)
        silent = {self.name(one.node) for one in self.visits if one.status is None}
        answering = {name for name, _, _ in self.answers}
        for (member, about), said in words.items():
            if member in silent and about == "part":
                continue  # the finding about why it does not answer is more useful
            best = next((word for word in said if word.is_own), said[0])
            reporters = tuple(dict.fromkeys(word.reporter for word in said))
            if member in answering and best.problem.kind == ProblemKind.MEMBER_AWAY:
                yield DoctorFinding(
                    member,
                    f"its node answers this client, but {', '.join(reporters)} cannot reach it",
                    "open its peer-to-peer port; if it has moved, run 'p2pledger member publish' in its home",
                    reporters,
                )
            elif member is not None and best.problem.kind == ProblemKind.QUORUM_MISSING:
                yield DoctorFinding(member, best.reason, _CUT_OFF_REMEDY, reporters)
            else:
                yield DoctorFinding(member, best.reason, best.problem.remedy, reporters)

    def _reports(self) -> Iterator[_Report]:
        for reporter, status, condition in self.answers:
            problems = self._inferred(status) if condition is None else condition.troubles
            for problem in problems:
                is_common = problem.kind in _COMMON and not (self.moves and problem.breaks is not None)
                member = None if is_common else problem.member or reporter
                about = _ABOUT.get(problem.kind, problem.kind)
                yield _Report(member, about, reporter, problem)

    def _inferred(self, status: StatusReply) -> Iterator[Problem]:
        """Infer the problems of a 0.1.0 node from its status."""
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
                ProblemKind.BEHIND,
                behind,
                "wait for it to catch up; if its height does not rise, check its log",
                Check.CAUGHT_UP,
            )
        elif has_quorum and not status.is_ready:
            yield Problem(ProblemKind.VOTES_MISSING, "this node is not ready", "check the end of its log", Check.VOTING)

    # Problems that the client observes

    def _silent(self) -> Iterator[DoctorFinding]:
        for one in self.visits:
            name = self.name(one.node)
            if not one.failure:
                continue
            if one.remedy and one.status is None:
                yield DoctorFinding(name, one.failure, one.remedy)
            elif not one.is_named:
                remedy = "check its process and its machine, and restart the node if it hangs"
                yield DoctorFinding(name, f"its node does not report its status: {one.failure}", remedy)
            elif one.status is not None or self.is_heard(one.node):
                remedy = "check the address given with --node, open its client port, or restart the node if it hangs"
                yield DoctorFinding(
                    name, f"its node reaches its peers, but does not answer this client: {one.failure}", remedy
                )
            else:
                remedy = "run 'p2pledger start' on its machine; if that fails, 'p2pledger doctor' there shows why"
                yield DoctorFinding(name, f"its node does not answer: {one.failure}", remedy)

    def _versions(self) -> Iterator[DoctorFinding]:
        """Report the nodes that would stop if the chain adopted a protocol version that only newer nodes support."""
        of = {name: (_numbers(status.version), condition is not None) for name, status, condition in self.answers}
        newest = max(of.values(), default=None)
        rules = {name: machine.rules for name, machine in self._machines.items()}
        for name, status, _ in self.answers:
            if of[name] == newest and rules.get(name, 0) < max(rules.values(), default=0):
                yield DoctorFinding(
                    name,
                    f"its node supports protocol versions up to {rules.get(name)}, but others support "
                    f"{max(rules.values())}; it will stop if the members adopt a newer version",
                    "install the release that the other members run, and restart the node",
                )
            elif of[name] != newest:
                yield DoctorFinding(
                    name,
                    f"its node runs an older release ({status.version}) than others; it will stop if the members "
                    "adopt a protocol version that it does not support",
                    "install the release that the other members run, and restart the node",
                )

    def _equivocations(self) -> Iterator[DoctorFinding]:
        """Report equivocation that is recent or not yet recorded on the chain. `audit validators` lists all of it."""
        newest = max((status.height for _, status, _ in self.answers), default=0)
        reporters: dict[str, list[str]] = {}
        for reporter, status, _ in self.answers:
            for one in status.equivocations:
                if one.recorded is None or newest - one.recorded < CAUGHT_HEIGHTS:
                    reporters.setdefault(one.organisation, []).append(reporter)
        for member, said in reporters.items():
            reason = "its consensus key has signed conflicting messages: two nodes use the key, or it was stolen"
            remedy = "contact its operator: stop the second node, or replace the keys with 'p2pledger member replace'"
            yield DoctorFinding(member, reason, remedy, tuple(dict.fromkeys(said)))

    # Notes that are not failures

    @property
    def _machines(self) -> dict[str, MachineFacts]:
        told = ((name, condition) for name, _, condition in self.answers if condition is not None)
        return {name: condition.machine for name, condition in told if condition.machine is not None}

    @cached_property
    def remarks(self) -> list[DoctorFinding]:
        """Notes about things that members may want to change, although they cause no failure."""
        return [*self._missing_links(), *self._differing_settings()]

    def _missing_links(self) -> Iterator[DoctorFinding]:
        """Report the pairs of nodes whose messages only reach each other through other nodes."""
        told: dict[frozenset[str], tuple[str, str, str]] = {}
        for reporter, _, condition in self.answers:
            for one in condition.validators if condition is not None else ():
                pair = frozenset({reporter, one.organisation})
                if one.is_heard and not one.is_linked and not told.get(pair, ("", "", ""))[2]:
                    told[pair] = (one.organisation, reporter, one.failure)
        for member, reporter, failure in told.values():
            words = f"its node has no direct connection to {reporter}'s, so other nodes relay their messages"
            remedy = "open the peer-to-peer ports between the two; one that has moved runs 'p2pledger member publish'"
            yield DoctorFinding(member, f"{words}: {failure}" if failure else words, remedy)

    def _differing_settings(self) -> list[DoctorFinding]:
        """Report the settings in which a member differs from the majority."""
        settings = {name: dict(machine.settings) for name, machine in self._machines.items()}
        usual = {
            key: Counter(own[key] for own in settings.values() if key in own).most_common(1)[0][0]
            for key in {key for own in settings.values() for key in own}
        }
        return [
            DoctorFinding(
                name, f"its settings differ from the majority's (in brackets): {', '.join(unlike)}", _SETTINGS_REMEDY
            )
            for name, own in settings.items()
            if (unlike := [f"{key} = {own[key]} ({usual[key]})" for key in own if own[key] != usual[key]])
        ]


def _is_newcomer(condition: ConditionReply | None) -> bool:
    kinds = set() if condition is None else {problem.kind for problem in condition.troubles}
    return ProblemKind.NOT_ADMITTED in kinds or {ProblemKind.NO_SEAT, ProblemKind.BEHIND} <= kinds


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split(".") if part.isdecimal())


__getattr__ = names_of(__name__)
