"""The faults that the product is known to have. Each is an expected failure until it is fixed.

A fault is recognised in one of two ways. Most say by which rule the product decides instead, as a class that overrides
the oracle. Such a fault explains a finding only if the finding disappears under the rules of all known faults together,
so it cannot swallow a leak that those rules do not predict. The others have a test of the finding itself.

Each has a minimal case in `tests/privacy/fault_cases.py`, which fails once the fault is gone. Then delete both.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from tests.privacy.oracle.access import EITHER, NO, YES, Verdict
from tests.privacy.oracle.consents import ANYBODY, Consent
from tests.privacy.oracle.expectations import OPTIONAL, Need, Oracle
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.labels import Inheritance, Labels
from tests.privacy.oracle.properties.no_difference import first_difference
from tests.privacy.oracle.readers import STAFF, Caller
from tests.privacy.oracle.records import OURS, THEIRS, Link, Record
from tests.privacy.oracle.state import MODES, State

ONE_GATE = "one gate, at which no decision depends on a cache and no type is exempt"
ONE_CONSENT_RULE = "one rule for consents, under which a restriction always holds"
IDENTITY = "restrictions that survive every change of identity, and a staff list that grants only on a known yes"
LABELLING = "labels that hide what is sensitive and nothing else"
_PLACE = r"(?<=BATCH[-:/])\d+"


@dataclass(frozen=True)
class Fault:
    name: str
    fixed_by: str
    rules: type[Oracle] | None = None
    explains: Callable[[Judge, Finding], bool] | None = None


FAULTS: list[Fault] = []


def fault(name: str, fixed_by: str) -> Callable:
    """Register a class of rules, or a function that recognises findings."""

    def register(how: Callable) -> Callable:
        FAULTS.append(Fault(name, fixed_by, *((how, None) if isinstance(how, type) else (None, how))))
        return how

    return register


# One gate


@fault("a file is served if the documents that the gateway happens to know are visible", ONE_GATE)
class _FileByKnownDocuments(Oracle):
    def may_see_file(self, caller: Caller, file: Record) -> Verdict:
        verdicts = {one: self.may_see(caller, one) for one in self.documents(file)}
        found = [verdict for one, verdict in verdicts.items() if one.type == "DocumentReference"]
        may_pass = max(verdicts.values(), default=NO) and NO not in found and file.site == OURS
        return max(super().may_see_file(caller, file), EITHER if may_pass else NO)


@fault("a labelled directory record is served to everybody", ONE_GATE)
class _DirectoryIsExempt(Oracle):
    def may_see_directory(self, caller: Caller, record: Record) -> Verdict:
        return max(super().may_see_directory(caller, record), EITHER if record.site == OURS else NO)

    def may_list_labelled(self, caller: Caller, record: Record) -> Verdict:
        return EITHER


@fault("a labelled directory record is in no log", ONE_GATE)
def _directory_is_unlogged(judge: Judge, finding: Finding) -> bool:
    return finding.kind == "record not logged" and finding.record.chart is None


@fault("another member's directory records are served from memory", ONE_GATE)
def _directory_from_memory(judge: Judge, finding: Finding) -> bool:
    exchange, record = finding.exchange, finding.record
    if finding.kind not in ("record shown", "record confirmed") or not record or record.chart or record.site == OURS:
        return False
    earlier = (one for one in judge.transcript.before(exchange) if one.start_s >= exchange.started_s)
    shown = (x for one in earlier if one.ask.caller.subject == exchange.ask.caller.subject for x in one.shown)
    return any(record.name in one.targets() for one in shown)


@fault("another member's directory records are left out in silence if a scope hides one of its results", ONE_GATE)
def _directory_dropped(judge: Judge, finding: Finding) -> bool:
    record, has_filter = finding.record, any(one.category for one in finding.exchange.ask.caller.scopes)
    return finding.kind == "record missing" and record.chart is None and record.site == THEIRS and has_filter


@fault("a role's limit in months does not hold for another member's records", ONE_GATE)
class _MonthsOnlyAtHome(Oracle):
    def is_within_limits(self, caller: Caller, record: Record) -> bool:
        is_forgotten = record.site == THEIRS and not self.state.settings.in_vault(THEIRS)
        return is_forgotten or super().is_within_limits(caller, record)


@fault("a vault's answer rests on a list that is up to 15 minutes old", ONE_GATE)
def _stale_vault_list(judge: Judge, finding: Finding) -> bool:
    """The validators still refuse the keys, so this never shows a record."""
    kinds = ("record missing", "total too low", "total too high", "closed chart looks empty")
    if finding.kind not in (*kinds, "worlds differ", "answer changed"):
        return False
    if finding.record and not finding.exchange.state.settings.in_vault(finding.record.site):
        return False
    compared = [finding.other] * (finding.kind == "answer changed")
    return any(_has_old_list(judge, one) for one in (finding.exchange, *compared))


def _has_old_list(judge: Judge, exchange) -> bool:
    """Return whether this reader has opened a vault since the gateway started, and a vault has changed since."""

    def in_vaults(state: State) -> object:
        charts = {one.id for one in state.charts if state.settings.in_vault(one.site)}
        consents = [(one, state.is_in_force(one)) for one in state.consents if one.chart in charts]
        merges = [one for one in state.merges if one.survivor in charts]
        return consents, merges, [one for one in state.records if one.chart in charts]

    since_s, subject = max(exchange.started_s, exchange.start_s - 900), exchange.ask.caller.subject
    earlier = (one for one in judge.transcript.before(exchange) if one.end_s >= since_s)
    return any(
        one.ask.caller.subject == subject and in_vaults(one.state) != in_vaults(exchange.state) for one in earlier
    )


@fault("the ids of a vault's Provenance count the hidden records", ONE_GATE)
def _places_in_provenance(judge: Judge, finding: Finding) -> bool:
    return finding.kind == "worlds differ" and _is_same_without(finding, _PLACE)


@fault("the proofs of an export tell a record's place in its batch", ONE_GATE)
def _places_in_proofs(judge: Judge, finding: Finding) -> bool:
    return finding.kind == "worlds differ" and _is_same_without(finding, r"\d+ RANDOM DIGITS")


@fault("whether a vault warns of withheld types depends on hidden records", ONE_GATE)
def _warning_tells_of_records(judge: Judge, finding: Finding) -> bool:
    warning = r',?{"fullUrl":"[^"]+/OperationOutcome/incomplete",[^\]]+"Types without a consent class[^\]]+]},[^}]+}}'
    return finding.kind == "worlds differ" and _is_same_without(finding, rf'{warning}|,"entry":\[{warning}]|{_PLACE}')


def _is_same_without(finding: Finding, pattern: str) -> bool:
    one, other = (
        replace(each, replies=tuple(replace(x, body=re.sub(pattern, "", x.body)) for x in each.replies))
        for each in (finding.exchange, finding.other)
    )
    return not first_difference(one, other)


@fault("a search of a vault leaves out the records under a merged id", IDENTITY)
class _VaultIgnoresMerges(Oracle):
    def duplicate_need(self, site: str) -> Need:
        return OPTIONAL if self.state.settings.in_vault(site) else super().duplicate_need(site)


@fault("without a quorum, a vault says that no consent allows the access", ONE_GATE)
def _outage_looks_like_refusal(judge: Judge, finding: Finding) -> bool:
    """The reader still holds an access from before the outage, and the vault service refuses it as stale."""
    exchange = finding.exchange
    if finding.kind not in ("record missing", "total too low") or exchange.state.outage != "quorum":
        return False
    in_vault = finding.record is None or exchange.state.settings.in_vault(finding.record.site)
    is_alone = exchange.state.settings.mode != "mixed"  # Beside other sources, a refusal leaves no trace.
    return (
        in_vault
        and "vault" in MODES[exchange.state.settings.mode].values()
        and (exchange.status == 403 or not is_alone)
    )


@fault("when the glass is broken, a vault's total counts the records beyond the role's limits", ONE_GATE)
def _glass_counts_beyond_limits(judge: Judge, finding: Finding) -> bool:
    exchange, oracle = finding.exchange, judge.views(finding.exchange)[-1]
    caller, settings = (exchange.origin or exchange).ask.caller, exchange.state.settings
    beyond = (one for one in judge.matches(exchange) if not oracle.is_within_limits(caller, one))
    is_counted = finding.kind == "total too high" and caller.purpose == "BTG"
    return is_counted and any(settings.in_vault(one.site) for one in beyond)


@fault("filters in scopes and limits in months do not hold for the log and for consents", ONE_GATE)
def _ledger_is_exempt(judge: Judge, finding: Finding) -> bool:
    return finding.kind == "entry beyond scope or limit"


@fault("a read scope lifts the filter of a search scope, and the other way round", ONE_GATE)
class _ScopesAreMixed(Oracle):
    def is_in_scope(self, caller: Caller, record: Record, actions: str) -> bool:
        is_read = actions in ("r", "s") and bool(self.scopes(caller, record.type, actions))
        return super().is_in_scope(caller, record, "rs" if is_read else actions)


# One rule for consents


@fault("a restriction yields to another permission or to the default policy", ONE_CONSENT_RULE)
class _MostPermissiveBasisWins(Oracle):
    def binds(self, restriction: Consent, basis: Consent | None, chart: str) -> bool:
        is_signed = restriction.kind != "block" and not restriction.on_paper
        if is_signed and restriction.chart == chart and restriction != basis:
            return False
        return super().binds(restriction, basis, chart)


@fault("an excluded person reads under the hospital's name", ONE_CONSENT_RULE)
class _ReaderChoosesHisName(Oracle):
    def binds(self, restriction: Consent, basis: Consent | None, chart: str) -> bool:
        is_personal = restriction.excludes is not None and restriction.excludes.kind == "person"
        return not is_personal and super().binds(restriction, basis, chart)


@fault("a consent for all readers ends the default policy for ever", ONE_CONSENT_RULE)
class _DefaultIsReplaced(Oracle):
    def default_applies(self, caller: Caller, chart: str) -> bool:
        for_all = [one for one in self.state.consents if one.reader == ANYBODY and not one.on_paper]
        if any(one.chart == chart for one in for_all):
            return False
        return super().default_applies(caller, chart)

    def _permits(self, caller: Caller, basis: Consent | None, record: Record, labels: frozenset[str]) -> Verdict:
        """Under a merged identity that has such a consent, the default holds only as far as that consent does."""
        others = self.identities(record.chart)[1:]
        is_narrowed = any(x.chart in others and x.reader == ANYBODY and not x.on_paper for x in self.state.consents)
        return min(super()._permits(caller, basis, record, labels), EITHER if basis is None and is_narrowed else YES)


@fault("a later permission sets a paper or merged restriction aside without listing it", ONE_CONSENT_RULE)
class _LaterPermissionWins(Oracle):
    def binds(self, restriction: Consent, basis: Consent | None, chart: str) -> bool:
        if basis is not None and restriction.kind != "block":
            if restriction.chart == chart and restriction.on_paper and basis.number > restriction.number:
                return False
            if restriction.chart != chart and not basis.on_paper and basis.number > self._since(restriction, chart):
                return False
        return super().binds(restriction, basis, chart)

    def bans_glass_for(self, ban: Consent, chart: str) -> bool:
        signed = (one for one in self.state.consents if one.chart == chart and self.state.is_in_force(one))
        later = (one for one in signed if not one.on_paper and one.kind != "block")
        is_lifted = ban.chart != chart and any(one.number > self._since(ban, chart) for one in later)
        return not is_lifted and super().bans_glass_for(ban, chart)

    def _since(self, restriction: Consent, chart: str) -> int:
        return max([restriction.number, *(one.number for one in self.merges(chart))])


@fault(
    "a chart that an objection closes looks empty, if it is signed or stands beside a partial permission",
    ONE_CONSENT_RULE,
)
class _ObjectionLooksEmpty(Oracle):
    def is_closed(self, caller: Caller, chart: str) -> bool:
        is_asked = self.state.chart(chart) and self.is_let_in(caller) and self.is_token_for(caller, chart)
        if is_asked and not caller.is_patient and self.purpose(caller) not in (None, "BTG"):
            signed = (one for one in self.restrictions(caller, chart) if one.chart == chart and not one.on_paper)
            is_partial = any(one and (one.only or one.excludes) for one in self.bases(caller, chart))
            is_upstream = not self.state.settings.in_vault(self.state.chart(chart).site)
            if is_upstream and (is_partial or any(one.kind == "objection" for one in signed)):
                return False
        return super().is_closed(caller, chart)


@fault("a permission for a single label opens no sensitive record of an upstream server", ONE_CONSENT_RULE)
class _SingleLabelOpensNothing(Oracle):
    def extends_to(self, caller: Caller, permission: Consent, record: Record, labels: frozenset[str]) -> bool:
        is_upstream = not self.state.settings.in_vault(self.state.chart(record.chart).site)
        if is_upstream and labels and permission.labels is not None:
            return False
        return super().extends_to(caller, permission, record, labels)


# Identity


@fault("restrictions end when the link of a merge vanishes", IDENTITY)
class _VanishedLinkSeparates(Oracle):
    def as_it_may_be_known(self) -> list[State]:
        kept = tuple(one for one in self.state.merges if not one.has_vanished)
        return [replace(self.state, merges=kept), *super().as_it_may_be_known()]


@fault("a link on one Patient is not followed until that Patient is read", IDENTITY)
class _OneSidedLink(Oracle):
    def as_it_may_be_known(self) -> list[State]:
        kept = tuple(one for one in self.state.merges if one.how not in ("survivor's link", "duplicate's link"))
        return [replace(self.state, merges=kept), *super().as_it_may_be_known()]


@fault("a link that names the duplicate by its number is ignored", IDENTITY)
class _LinkByNumber(Oracle):
    def merges(self, chart: str) -> list:
        return [one for one in super().merges(chart) if one.how != "number"]


@fault("a status that the staff list does not know keeps access", IDENTITY)
class _UnknownStatusGrants(Oracle):
    def is_employed(self, subject: str) -> bool:
        return super().is_employed(subject) or (subject in STAFF and STAFF[subject].status == "On Leave")


@fault("FALSO in the staff list allows breaking the glass", IDENTITY)
class _UnknownEmergencyGrants(Oracle):
    def may_break_glass(self, subject: str) -> bool:
        return super().may_break_glass(subject) or STAFF[subject].emergency == "FALSO"


# Labels


@fault("a diagnosis hides the ordinary prescriptions of its visit", LABELLING)
class _DiagnosisHidesMedicine(Oracle):
    def from_visit(self, visit: Record, record: Record) -> Iterator[Inheritance]:
        yield from super().from_visit(visit, record)
        if record.type == "MedicationRequest":
            yield Inheritance(visit, record)


@fault("a visit's security label does not reach its results, vaccinations and allergies", LABELLING)
class _VisitLabelStops(Oracle):
    def from_visit(self, visit: Record, record: Record) -> Iterator[Inheritance]:
        if record.type not in ("Observation", "Immunization", "AllergyIntolerance"):
            yield from super().from_visit(visit, record)


@fault("the order, specimen, study or booking of a sensitive record is shown", LABELLING)
class _LabelsPassOneWay(Oracle):
    def to_what_was_made_for(self, record: Record, order: Record) -> Iterator[Inheritance]:
        yield from ()


@fault("product codes and the text of local codes are not recognised", LABELLING)
class _CodingNotRecognised(Oracle):
    def own_labels(self, record: Record) -> Labels:
        return Labels() if record.labelled_by in ("product", "text") else super().own_labels(record)


@fault("in a vault, a record that arrives later does not relabel earlier ones", LABELLING)
class _LabelsFixedOnArrival(Oracle):
    def inheritances(self, record: Record, link: Link, target: Record) -> Iterator[Inheritance]:
        for one in super().inheritances(record, link, target):
            is_late = self.state.settings.in_vault(record.site) and one.source.arrival != one.heir.arrival
            is_followed = one.heir is record and one.source.arrival < one.heir.arrival
            yield replace(one, is_sure=False) if is_late and not is_followed else one


@fault("a reference that names no record hides the record that has it", LABELLING)
class _DanglingReferenceHides(Oracle):
    def starting_labels(self, record: Record) -> Labels:
        missing = (name.partition("/")[0] for name in record.targets() if name not in self.state.current)
        is_unresolved = any(kind != "Binary" for kind in missing) and not self.state.settings.in_vault(record.site)
        return super().starting_labels(record) | Labels(frozenset(), frozenset(["unresolved"] * is_unresolved))

    def denies(self, caller: Caller, restriction: Consent, record: Record, labels: frozenset[str]) -> Verdict:
        could_be_meant = (
            "unresolved" in labels and restriction.excludes and restriction.excludes.kind in ("label", "record")
        )
        return YES if could_be_meant else super().denies(caller, restriction, record, labels)


@fault("an answer does not say that the permission leaves out sensitive records", LABELLING)
def _no_notice(judge: Judge, finding: Finding) -> bool:
    return finding.kind == "no notice about sensitive records"
