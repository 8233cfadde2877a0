"""Find the accesses in which release 0.3.0 or an earlier one may have shown what a patient had forbidden.

Those releases let a reader rely on any one permission, or on the default policy, whatever her other consents denied. A
log line has the compartments and labels of the records, but not their visits, authors or months, and only a card says
whom a consent names. Whatever is unknown is taken to match, so the result is a list of accesses to review.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from msgspec import structs

from p2pledger.client.log_gaps import PartialLog
from p2pledger.health.access.leases import is_close, is_opening
from p2pledger.health.access.log import LogLine
from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import ActorOpening, actor_commit
from p2pledger.health.consent.denials import Denial
from p2pledger.health.consent.evaluator import serves
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import RESTRICTION_MARK
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Bytes32
from p2pledger.records.judge.chain_judge import JUDGED


@dataclass(frozen=True, slots=True)
class Exposure:
    """An access, and the consents that may have forbidden some of its records."""

    line: LogLine
    consents: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class ExposureSearch:
    """The search of one patient's access log."""

    held: PatientConsents
    openings: Sequence[ActorOpening]
    enforced_from: int | None
    """The first height of protocol version 4, from which only the denials for salted names could still be evaded."""

    @property
    def is_needed(self) -> bool:
        """Whether the patient has ever denied anything that the chain did not enforce."""
        unrevoked = _as_of(self.held, granted=None, revoked=0)
        return any(map(_was_evadable, ConsentRule.of(unrevoked).denials))

    def run(self, log: PartialLog) -> Iterator[Exposure]:
        """Yield the accesses to review, oldest first. A lease is tested at its opening and at its close."""
        rules: dict[int, ConsentRule] = {}
        changes = sorted(_change_heights(self.held))
        for line in (*log.lines, *log.newer):
            release = log.released.of_line(line)
            is_shown = line.basis in JUDGED if line.decision == Code.OK else release is not None
            if not is_shown or is_close(line) or line.purpose == "BTG":
                continue
            close = log.released.closes.get(line.sequence) if is_opening(line) else None
            found: list[bytes] = []
            for moment in (line,) if close is None else (line, close):
                height = max((one for one in changes if one <= moment.height), default=0)
                if height not in rules:
                    rules[height] = ConsentRule.of(_as_of(self.held, granted=height, revoked=height))
                found += (one.id for one in self._against(line, moment, rules[height]))
            if found:
                yield Exposure(line, tuple(dict.fromkeys(found)))

    def _against(self, line: LogLine, moment: LogLine, rule: ConsentRule) -> Iterator[Denial]:
        is_enforced = self.enforced_from is not None and line.height >= self.enforced_from
        permission = line.consent_id if line.decision == Code.OK else None
        for denial in rule.binding(rule.denials, permission):
            has_judged = permission in (denial.id, *(one.terms.consent_id for one in denial.unless))
            is_salted = any(denial.readers)
            if not _was_evadable(denial) or (is_enforced and not is_salted) or (has_judged and not _hides(denial)):
                continue
            is_for = all(self._may_name(some, line) for some in denial.readers)
            is_for = is_for and all(serves(some, line.purpose) for some in denial.purposes)
            if is_for and denial.holds_at(moment.time_ms) and _may_cover(denial, line):
                yield denial

    def _may_name(self, commits: Sequence[Bytes32], line: LogLine) -> bool:
        """Return whether a list of actors could include a reader, whose roles and groups of that day are unknown."""
        known = {actor_commit(one): one for one in self.openings}
        own = {"person": line.actor, "organisation": line.organisation}
        named = [known.get(one) for one in commits]
        return not named or any(one is None or own.get(one.kind, one.handle) == one.handle for one in named)


def _was_evadable(denial: Denial) -> bool:
    """Blocks and restrictions have always held, and so has the replacement of the default policy for all readers."""
    is_stated = is_block(denial.source) or denial.source.terms.actor_commits == (RESTRICTION_MARK,)
    return not is_stated and (any(denial.readers) or not denial.is_default_only)


def _hides(denial: Denial) -> bool:
    """Return whether it excludes readers of its own consent, who could evade it by showing another of its names."""
    return any(some and some != denial.source.terms.actor_commits for some in denial.readers)


def _may_cover(denial: Denial, line: LogLine) -> bool:
    labels = line.sensitive_labels
    if denial.labels is not None and (not labels or (denial.labels != "any" and denial.labels.isdisjoint(labels))):
        return False
    limits = [one.compartments for one in (denial.part, denial.within) if one.compartments is not None]
    return not line.compartments or all(not set(some).isdisjoint(line.compartments) for some in limits)


def _change_heights(held: PatientConsents) -> set[int]:
    consents = [one for identity in held.identities for one in identity.consents]
    heights = {one.granted for one in consents} | {height for height, _ in held.merged}
    return {*heights, *(one.revoked + 1 for one in consents if one.revoked is not None)}


def _as_of(held: PatientConsents, granted: int | None, revoked: int) -> PatientConsents:
    """Return the consents and merges up to the height `granted`, with only the revocations before `revoked`."""
    consents = [
        one if one.revoked is None or one.revoked < revoked else structs.replace(one, revoked=None, revoke_reason=None)
        for one in held.consents
        if granted is None or one.granted <= granted
    ]
    merged = [(at, _as_of(other, granted, revoked)) for at, other in held.merged if granted is None or at <= granted]
    return replace(held, consents=consents, merged=merged)
