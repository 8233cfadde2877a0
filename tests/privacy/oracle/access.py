"""Decide whether a caller may see a record.

This is the rule of docs/consents.md. A permission only adds, also to the default policy. A restriction only takes away:
it holds against every permission and the default policy, under every merged identity, for every name by which the
reader could be known. No generated permission lists a restriction to set it aside. Breaking the glass needs no
permission, and only a signed ban stops it. Scopes and role limits narrow all of this, for every source.
"""

from collections.abc import Iterable
from dataclasses import replace
from enum import IntEnum

from tests.privacy.oracle import belonging
from tests.privacy.oracle.consents import ANYBODY, Consent, Merge, Selection
from tests.privacy.oracle.labels import Labelling
from tests.privacy.oracle.readers import (
    CARER,
    CLINICAL_ROLES,
    DEFAULT_LIMITS,
    SERVICE,
    STAFF,
    Caller,
    RoleLimits,
    Scope,
)
from tests.privacy.oracle.records import OURS, TODAY, Record
from tests.privacy.oracle.state import State

_PARENT_PURPOSES = {"COC": "TREAT", "RECORDMGT": "HOPERAT", "COVERAGE": "HPAYMT"}
"""ETREAT is missing on purpose: a consent to treatment does not cover it."""
_RELATED_TYPES = {
    "AllergyIntolerance": ("AdverseEvent", "DetectedIssue", "Flag", "List", "NutritionOrder"),
    "Immunization": ("ImmunizationEvaluation", "ImmunizationRecommendation"),
}
"""The types that the exclusion of a class covers as well."""
WORKLIST_TYPES = ("Appointment", "List", "Task")
"""The types of which a list says that it withholds a record whose patient is not identified."""
_EVERY_LABEL = frozenset({"PSY", "ETH", "HIV", "SDV", "R"})


class Verdict(IntEnum):
    """`min` of several verdicts requires them all, and `max` any of them."""

    NO = 0
    EITHER = 1
    YES = 2

    @staticmethod
    def of(is_true: object) -> "Verdict":
        return YES if is_true else NO

    @staticmethod
    def agreed(verdicts: Iterable["Verdict"]) -> "Verdict":
        first, *others = set(verdicts)
        return EITHER if others else first

    @property
    def negated(self) -> "Verdict":
        return Verdict(YES - self)


NO, EITHER, YES = Verdict


def covers(purposes: tuple[str, ...], asked: str) -> bool:
    return not purposes or asked in purposes or _PARENT_PURPOSES.get(asked) in purposes


class Access(Labelling):
    """Who may see what in one state."""

    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._verdicts: dict[tuple, Verdict] = {}

    def may_see(self, caller: Caller, record: Record, actions: str = "rs") -> Verdict:
        """Decide about one version of a record, for a request that needs a scope for one of these actions."""
        key = caller, record.id, record.version, actions
        if key not in self._verdicts:
            self._verdicts[key] = self._decide(caller, record, actions)
        return self._verdicts[key]

    def _decide(self, caller: Caller, record: Record, actions: str) -> Verdict:
        if record.is_unidentified or record.is_private:
            return NO
        if not self.is_let_in(caller) or not self.is_in_scope(caller, record, actions):
            return NO
        if not caller.is_patient and not self.is_within_limits(caller, record):
            return NO
        listed = (self.state.current.get(name) for name in record.targets("target") if record.members)
        if any(one is None or self.may_see(caller, one) is NO for one in listed):
            return NO
        if record.members:
            return NO if caller.purpose == "BTG" else min(self.shares(caller, record).values())
        if record.chart is None:
            return self.may_see_directory(caller, record)
        if record.type == "Binary":
            return self.may_see_file(caller, record)
        needed = [self.state.current.get(name) for name in record.targets("target")]
        targets = (NO if one is None else self.may_see(caller, one) for one in needed)
        return min([self.may_see_in_chart(caller, record), self._may_see_version(caller, record), *targets])

    # The caller

    def is_let_in(self, caller: Caller) -> bool:
        has_expired = caller.token == "expired" or (caller.token == "expiring" and self.state.has_expired)
        if caller.colleague == caller.subject:
            return False
        if caller.colleague and not self.is_employed(caller.colleague):
            return False
        return not has_expired and (caller.is_patient or caller.subject == CARER or self.is_employed(caller.subject))

    def is_employed(self, subject: str) -> bool:
        if not self.state.suspended.isdisjoint([subject, OURS]):
            return False
        if self.state.has_run_out(subject):
            return False
        return subject in STAFF and self.state.staff[subject].status == "active" and subject not in self.state.departed

    def is_source(self, caller: Caller) -> bool:
        return caller.subject == SERVICE and self.state.settings.has_source

    def may_break_glass(self, subject: str) -> bool:
        return self.state.staff[subject].emergency == "emergency room"

    def limits(self, caller: Caller) -> RoleLimits:
        if caller.is_patient or caller.subject not in STAFF:
            return RoleLimits()
        limits = DEFAULT_LIMITS | dict(self.state.settings.limits)
        return limits.get(SERVICE if caller.subject == SERVICE else self.state.staff[caller.subject].role, RoleLimits())

    def purpose(self, caller: Caller) -> str | None:
        """Return the purpose of a staff member's request, or None if it has no usable one."""
        if caller.subject not in STAFF:
            return None
        allowed, role = self.limits(caller).purposes, self.state.staff[caller.subject].role
        asked = caller.purpose or next(iter(allowed), "TREAT" if role in CLINICAL_ROLES else None)
        if asked == "BTG":
            is_ready = self.may_break_glass(caller.subject) and caller.has_second_factor and caller.gives_reason
            return asked if is_ready else None
        return asked if asked and covers(allowed, asked) else None

    def scopes(self, caller: Caller, resource_type: str, actions: str) -> list[Scope]:
        """Return the scopes of a token that allow one of these actions on this type."""
        contexts = ["system"] if caller.subject == SERVICE else ["user", *["patient"] * bool(caller.patient)]
        types = self.limits(caller).types
        return [
            one
            for one in caller.scopes
            if one.context in contexts and one.type in ("*", resource_type) and set(actions) & set(one.actions)
            if not types or resource_type in types
        ]

    def is_in_scope(self, caller: Caller, record: Record, actions: str) -> bool:
        return any(one.category in (None, record.category) for one in self.scopes(caller, record.type, actions))

    def is_within_limits(self, caller: Caller, record: Record) -> bool:
        months = self.limits(caller).months
        return not months or record.day is None or _month(TODAY) - _month(record.day) < months

    # Records that depend on others

    def shares(self, caller: Caller, record: Record) -> dict[str, Verdict]:
        """Decide about a record of several patients for each of them, as if it were hers alone."""
        return {
            one: self.may_see_in_chart(caller, replace(record, chart=one)) if self.state.chart(one) else NO
            for one in record.members
        }

    def may_know_of(self, caller: Caller, record: Record) -> Verdict:
        """A warning may tell of a record that only some of its patients allow, or that is withheld in doubt."""
        if record.is_unidentified and record.type in WORKLIST_TYPES and not record.label:
            return EITHER
        verdict = self.may_see(caller, record)
        if verdict is NO and self.without_closing(record).may_see(caller, record) is not NO:
            return EITHER
        is_let_in = verdict is NO and record.members and self.is_let_in(caller)
        return min(EITHER, max(self.shares(caller, record).values())) if is_let_in else verdict

    def without_closing(self, record: Record) -> "Access":
        """Return the rules without the exclusions that reach a record from a merged chart, or from a separated one."""
        if any(chart == record.chart for chart, _ in self.state.former_duplicates):
            return Access(replace(self.state, separations=())).without_closing(record)
        others, kinds = self.identities(record.chart)[1:], ("visit", "record", "author", "class")
        closing = [x for x in self.state.consents if x.chart in others and x.excludes and x.excludes.kind in kinds]
        consents = tuple(replace(one, excludes=None) if one in closing else one for one in self.state.consents)
        return Access(replace(self.state, consents=consents)) if closing else self

    def referrers(self, record: Record) -> list[Record]:
        return [one for one in self.state.current.values() if record.name in one.targets()]

    def is_labelled(self, record: Record) -> bool:
        """An old version of a directory record also has the label of the current one."""
        return bool(record.label or self.state.current.get(record.name, record).label)

    def may_see_directory(self, caller: Caller, record: Record) -> Verdict:
        """A labelled record is seen only with a visible one that refers to it. Staff see all others of our own."""
        if not self.is_labelled(record) and record.site == OURS:
            may_be_refused = caller.purpose == "BTG" and self.purpose(caller) is None
            return EITHER if caller.is_patient or may_be_refused else YES
        return max((self.may_see(caller, one) for one in self.referrers(record)), default=NO)

    def may_see_file(self, caller: Caller, file: Record) -> Verdict:
        """Consents must allow every record that points to a file. Scopes and limits must cover at least one."""
        documents = self.documents(file)
        if not documents:
            return NO
        visible = [self.may_see(caller, one) for one in documents]
        if self.state.settings.in_vault(file.site):
            return self._may_see_stored_file(caller, file, Verdict.agreed(visible))
        return min(*(self.may_see_in_chart(caller, one) for one in documents), Verdict.agreed(visible))

    def _may_see_stored_file(self, caller: Caller, file: Record, by_documents: Verdict) -> Verdict:
        """In a vault, one visible record will do, but the file has the labels of all, and is a record of its own."""
        labels = self.labels(file)
        by_labels = max(
            Verdict.agreed(self.allows(caller, one, some) for some in {labels.sure, labels.possible})
            for one in self.documents(file)
        )
        selections = (x for one in self.state.consents for x in (one.only, one.excludes) if x)
        is_selective = any(one.kind not in ("label", "person", "purpose") for one in selections)
        return min(by_documents, by_labels, EITHER if is_selective else YES)

    def documents(self, file: Record) -> list[Record]:
        """Return the records that must all be visible for a file to be."""
        return [one for one in self.state.current.values() if file.name in one.targets("file")]

    def _may_see_version(self, caller: Caller, record: Record) -> Verdict:
        if record.version == self.state.current[record.name].version:
            return YES
        if self.state.settings.in_vault(record.site):
            return EITHER if caller.is_patient or self.purpose(caller) == "RECORDMGT" else NO
        is_reduced = self.is_reducible(record) and self.allows(caller, record, _EVERY_LABEL) is not YES
        return EITHER if is_reduced else YES  # Two versions that look alike would tell of a hidden diagnosis.

    # Consents

    def may_see_in_chart(self, caller: Caller, record: Record) -> Verdict:
        """Decide by the patient's consents, for the labels that the record has or may have."""
        labels = self.labels(record) if record.name in self.state.current else self.own_labels(record)
        return Verdict.agreed(self.allows(caller, record, some) for some in {labels.sure, labels.possible})

    def allows(self, caller: Caller, record: Record, labels: frozenset[str]) -> Verdict:
        assert record.chart is not None
        if not self.is_token_for(caller, record.chart):
            return NO
        if caller.is_patient:
            return Verdict.of(record.site == OURS)
        if caller.subject == CARER:
            extent = dict(self.state.carers).get(record.chart)
            return Verdict.of(extent and not (labels and self._is_carer_limited(record.chart)))
        purpose = self.purpose(caller)
        if purpose is None or purpose == "BTG":
            return NO if purpose is None else self.allows_glass(record.chart)
        if self.is_against_policy(caller, labels):
            return NO
        permitted = (self._permits(caller, one, record, labels) for one in self.bases(caller, record.chart))
        denied = (self.denies(caller, one, record, labels) for one in self.restrictions(caller, record.chart))
        tied = (self._is_hidden_with(one, record) for one in self.former_exclusions(caller, record.chart))
        return min(max(permitted, default=NO), max(denied, default=NO).negated, max(tied, default=NO).negated)

    def former_exclusions(self, caller: Caller, chart: str | None) -> list[Selection]:
        """Return the visits and records that a chart's former duplicates hide from this reader."""
        others = sorted(other for one, other in self.state.former_duplicates if one == chart)
        found = (one.excludes for other in others for one in self.restrictions(caller, other))
        return [one for one in found if one and one.kind in ("visit", "record")]

    def is_against_policy(self, caller: Caller, labels: frozenset[str]) -> bool:
        policy, staff = self.state.policy, self.state.staff
        roles = [staff[one].role for one in (caller.subject, caller.colleague) if one]
        if policy is None or policy.rule == "no nurses":
            return policy is not None and roles[0] == "nurse"
        return bool(labels) and roles != ["physician"] * 2

    def _is_carer_limited(self, chart: str) -> bool:
        """A limit under one of her identities holds for all that the chain has merged."""
        return any(dict(self.state.carers).get(one) == "limited" for one in self.identities(chart))

    def is_closed(self, caller: Caller, chart: str) -> bool:
        """Return whether the caller may see nothing of a chart, whatever records it has."""
        if not self.state.chart(chart) or not self.is_let_in(caller) or not self.is_token_for(caller, chart):
            return True
        if caller.is_patient:
            return False
        if caller.subject == CARER:
            return chart not in dict(self.state.carers)
        if (purpose := self.purpose(caller)) in (None, "BTG"):
            return purpose is None or self.allows_glass(chart) is NO
        is_denied = any(_denies_all(one, caller, purpose) for one in self.restrictions(caller, chart))
        return is_denied or not self.bases(caller, chart) or self.is_against_policy(caller, frozenset())

    def is_token_for(self, caller: Caller, chart: str) -> bool:
        """A token for one of our patients is also for her chart at the other hospital, unless it is her own token."""
        if caller.patient in (None, chart):
            return True
        named, asked = self.state.chart(caller.patient), self.state.chart(chart)
        return bool(named and asked) and not caller.is_patient and (named.site, named.person) == (OURS, asked.person)

    def bases(self, caller: Caller, chart: str) -> list[Consent | None]:
        """Return the permissions that apply to a reader and purpose. None stands for the default policy."""
        purpose, site = self.purpose(caller), self.state.chart(chart).site
        permissions = [
            one
            for one in self.applying(caller, [chart])
            if one.kind == "permission" and covers(one.purposes, purpose) and (site == OURS or not one.on_paper)
        ]
        return [*permissions, *[None] * self.default_applies(caller, chart)]

    def default_applies(self, caller: Caller, chart: str) -> bool:
        policy, is_clinical = self.state.settings.policy, self.state.staff[caller.subject].role in CLINICAL_ROLES
        is_treatment = is_clinical and covers(("TREAT",), self.purpose(caller))
        is_offered = policy == "all-normal" or (policy == "basic-normal" and is_treatment)
        return is_offered and all(
            self._for_all_readers(caller, one) and one != chart
            for one in self.identities(chart)
            if self._has_turned_default_off(caller, one)
        )

    def _has_turned_default_off(self, caller: Caller, chart: str) -> bool:
        """In version 3, any signed consent for all readers does so for good. Later, only a limited one does."""
        signed = (one for one in self.state.consents if one.chart == chart and not one.on_paper)
        for_all = [one for one in signed if one.reader == ANYBODY]
        if not self.state.settings.is_newest_protocol:
            return bool(for_all)
        return any(
            one.only and self._restricts_now(one) and covers(one.purposes, self.purpose(caller)) for one in for_all
        )

    def _for_all_readers(self, caller: Caller, chart: str) -> list[Consent]:
        found = (one for one in self.applying(caller, [chart]) if one.kind == "permission" and one.reader == ANYBODY)
        return [one for one in found if covers(one.purposes, self.purpose(caller))]

    def _default_reaches(self, caller: Caller, record: Record) -> Verdict:
        """If a merged identity has turned the default off, it holds only as far as her consents for all readers do."""
        verdicts = [YES]
        for other in (x for x in self.identities(record.chart)[1:] if self._has_turned_default_off(caller, x)):
            limits = [one.only for one in self._for_all_readers(caller, other)]
            years = (one for one in limits if one and one.kind == "year")  # Other limits cannot be carried over.
            is_within = None in limits or any(self.selects(x, record, frozenset(), is_exclusion=False) for x in years)
            verdicts.append(min(Verdict.of(is_within), EITHER if self.state.settings.is_newest_protocol else YES))
        return min(verdicts)

    def applying(self, caller: Caller, charts: list[str]) -> list[Consent]:
        """Return the consents in force under these identities that are for this reader."""
        found = (one for one in self.state.consents if one.chart in charts and self.state.is_in_force(one))
        return [one for one in found if one.reader in (ANYBODY, OURS, caller.subject)]

    def merges(self, chart: str) -> list[Merge]:
        found = (one for one in self.state.merges if one.other(chart))
        return [one for one in found if chart == one.survivor or not one.awaits_review]

    def identities(self, chart: str) -> list[str]:
        """Return a chart, and the charts whose restrictions hold for it."""
        found = [chart]
        for known in found:  # A duplicate can have a duplicate of its own.
            found += [x for x in dict.fromkeys(one.other(known) for one in self.merges(known)) if x not in found]
        return found

    def restrictions(self, caller: Caller, chart: str) -> list[Consent]:
        """Return the objections, blocks and exclusions that apply to this reader and purpose."""
        found = (one for one in self.state.consents if one.chart in self.identities(chart) and one.restricts)
        return [one for one in found if self._restricts_now(one) and self._is_aimed_at(caller, one, chart)]

    def _restricts_now(self, consent: Consent) -> bool:
        """From protocol version 4 on, ending a Consent that permits ends only its permission."""
        if self.state.settings.is_newest_protocol and consent.kind == "permission":
            return not (consent.expires and self.state.has_expired)
        return self.state.is_in_force(consent)

    def _is_aimed_at(self, caller: Caller, restriction: Consent, chart: str) -> bool:
        """An exclusion has the readers and purposes of its permission. From version 4 on, its own replace those."""
        excluded, is_newest = restriction.excludes and restriction.excludes.kind, self.state.settings.is_newest_protocol
        is_for_all = excluded == "person" if is_newest else excluded and restriction.chart != chart
        role = self.state.staff[caller.subject].role
        is_named = is_for_all or restriction.reader in (ANYBODY, OURS, caller.subject, role)
        return is_named and (
            (is_newest and excluded == "purpose") or covers(_objected_to(restriction), self.purpose(caller))
        )

    def allows_glass(self, chart: str) -> Verdict:
        signed = [one for one in self.state.consents if self.state.is_in_force(one) and not one.on_paper]
        bans = [one for one in signed if one.chart in self.identities(chart) and _bans_glass(one)]
        newest = max((one.number for one in signed if one.chart == chart and one.kind != "block"), default=0)
        return min((self._is_lifted(one, chart, newest) for one in bans), default=YES)

    def _is_lifted(self, ban: Consent, chart: str, newest: int) -> Verdict:
        """A merged identity's ban holds until the patient signs a consent after both the ban and the merge."""
        merge = next((one for one in self.merges(chart) if one.other(chart) == ban.chart), None)
        if merge is None or newest < max(ban.number, merge.number):
            return NO
        return YES if merge.how == "desk" else EITHER  # A link reaches the chain only when a gateway first meets it.

    def _permits(self, caller: Caller, basis: Consent | None, record: Record, labels: frozenset[str]) -> Verdict:
        if basis is None:
            return NO if labels else min(self._default_reaches(caller, record), self._as_treatment(caller, record))
        if not self.extends_to(caller, basis, record, labels):
            return NO
        return YES if basis.only is None else self.selects(basis.only, record, labels, is_exclusion=False)

    def _as_treatment(self, caller: Caller, record: Record) -> Verdict:
        """Claiming an emergency opens nothing by default that she has closed to treatment."""
        if self.purpose(caller) != "ETREAT":
            return YES
        unlimited = Access(replace(self.state, settings=replace(self.state.settings, limits=())))
        caller = replace(caller, purpose="TREAT")
        is_default_on = not any(unlimited._has_turned_default_off(caller, one) for one in self.identities(record.chart))
        return min(unlimited.allows(caller, record, frozenset()), YES if is_default_on else EITHER)

    def extends_to(self, caller: Caller, permission: Consent, record: Record, labels: frozenset[str]) -> bool:
        if permission.by_carer and self._is_carer_limited(permission.chart):
            return not labels
        more = ["PSY"] * (permission.psychiatrist == caller.subject)
        return permission.labels is None or labels <= {*permission.labels, *more}

    def denies(self, caller: Caller, restriction: Consent, record: Record, labels: frozenset[str]) -> Verdict:
        """Under a merged identity, an exclusion of labels covers all sensitive records, and one of records all."""
        excluded = restriction.excludes
        if excluded is None or excluded.kind in ("person", "purpose"):
            return Verdict.of(_denies_all(restriction, caller, self.purpose(caller)))
        if restriction.chart == record.chart and excluded.kind in ("visit", "record"):
            return max(self._is_hidden_with(excluded, record), self._is_of_hidden_visits(caller, record))
        if restriction.chart == record.chart:
            return self.selects(excluded, record, labels, is_exclusion=True)
        if excluded.kind == "year":  # The chain cannot tell which earlier records lasted into that year.
            is_earlier = record.day is not None and record.day < excluded.value
            return EITHER if is_earlier else self.selects(excluded, record, labels, is_exclusion=True)
        return Verdict.of(labels or excluded.kind != "label")

    def _is_hidden_with(self, excluded: Selection, record: Record) -> Verdict:
        """An exclusion covers earlier versions, and what exists only for the records that she has excluded."""
        current = self.looked_up(record).state.current
        latest = self.state.current.get(record.name, record)
        own = max(self._is_named_by(excluded, one) for one in (record, latest))
        if excluded.kind == "visit" and record.targets("encounter"):
            return own
        every = {one.excludes for one in self.state.consents if one.excludes and one.chart == record.chart}

        def by_wholes(exclusions: Iterable[Selection]) -> list[Verdict]:
            some = [one for one in exclusions if one.kind in ("visit", "record")]
            found = belonging.wholes(latest, current, lambda x: any(self._is_named_by(one, x) for one in some))
            return [self._is_named_by(excluded, x) for x in found if (excluded.kind, x.type) != ("record", "Encounter")]

        # The manual leaves open what becomes of a part whose wholes are hidden by different restrictions.
        return max(own, min(by_wholes([excluded]), default=NO), min(EITHER, max(by_wholes(every), default=NO)))

    def _is_of_hidden_visits(self, caller: Caller, record: Record) -> Verdict:
        """A report can consist of results of several visits that separate restrictions hide from this reader."""
        excluded = (one.excludes for one in self.restrictions(caller, record.chart) if one.chart == record.chart)
        return self._is_of_visits([one for one in excluded if one and one.kind == "visit"], record)

    def _is_named_by(self, excluded: Selection, record: Record) -> Verdict:
        if excluded.kind == "visit":
            return self._is_of_visits([excluded], record)
        return self.selects(excluded, record, frozenset(), is_exclusion=True)

    def _is_of_visits(self, visits: list[Selection], record: Record, within: tuple[Record, ...] = ()) -> Verdict:
        """A record is of a visit that it or its order names. So is a report that consists of such results alone."""
        naming = (record, *belonging.orders(record, self.state.current))
        own = (self.selects(visit, one, frozenset(), is_exclusion=True) for visit in visits for one in naming)
        results = [] if record in within else belonging.results(record, self.state.current)
        return max([*own, min((self._is_of_visits(visits, one, (*within, record)) for one in results), default=NO)])

    def selects(self, some: Selection, record: Record, labels: frozenset[str], *, is_exclusion: bool) -> Verdict:
        """In case of doubt, an exclusion covers more and a permission covers less."""
        match some.kind:
            case "label":
                return Verdict.of(some.value in labels or (labels and some.value == "R"))
            case "year":
                last = (is_exclusion and record.last_day) or record.day
                return Verdict.of(record.day and record.day[:4] <= some.value <= last[:4])
            case "class":
                return Verdict.of(record.type in (some.value, *_RELATED_TYPES[some.value] * is_exclusion))
            case "record":
                return Verdict.of(record.name == some.value)
            case "visit":
                elements = ("encounter", "partOf", "identifier")
                return self._leads_to(record, elements, some.value, is_exclusion=is_exclusion)
        assert some.kind == "author", some
        if record.name == some.value or record.type == "PractitionerRole":
            return EITHER  # Only in a vault are these part of a chart.
        return self._leads_to(record, ("author", "practitioner"), some.value, is_exclusion=is_exclusion)

    def _leads_to(self, record: Record, elements: tuple[str, ...], name: str, *, is_exclusion: bool) -> Verdict:
        """Return whether a record belongs to this visit or author, directly or through a ward or role."""
        if record.name == name:
            return YES
        link = next((one for one in record.links if one.element in elements), None)
        if link is None:
            return NO
        target = self.state.current.get(link.target)
        if target is None:
            return YES if link.target == name and is_exclusion else EITHER
        found = self._leads_to(target, elements, name, is_exclusion=is_exclusion)
        is_apart = self.state.settings.in_vault(record.site) and target.arrival != record.arrival
        is_looked_up = target.type == "Encounter" and not self.state.settings.in_vault(record.site)
        if (
            link.by == "number" and not is_looked_up
        ) or is_apart:  # The product may be unable to tell which one is meant.
            return max(found, EITHER) if is_exclusion else min(found, EITHER)
        return found


def _denies_all(restriction: Consent, caller: Caller, purpose: str) -> bool:
    excluded = restriction.excludes
    if excluded is None:
        return True
    return excluded == Selection("person", caller.subject) or (
        excluded.kind == "purpose" and covers((excluded.value,), purpose)
    )


def _objected_to(restriction: Consent) -> tuple[str, ...]:
    """An objection to treatment that the desk records is also one to emergency treatment."""
    is_widened = restriction.kind == "objection" and restriction.on_paper and "TREAT" in restriction.purposes
    return (*restriction.purposes, *["ETREAT"] * is_widened)


def _bans_glass(consent: Consent) -> bool:
    """Denying treatment also forbids breaking the glass."""
    return consent.forbids_glass or (consent.kind == "objection" and covers(consent.purposes, "TREAT"))


def _month(day: str) -> int:
    return int(day[:4]) * 12 + int(day[5:7])
