"""Which records an answer is about, and which of them it must have if the caller may see them."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from enum import IntEnum
from typing import Any

from tests.privacy.oracle import criteria, queries
from tests.privacy.oracle.access import EITHER, NO, YES, Access, Verdict
from tests.privacy.oracle.readers import SERVICE, Caller
from tests.privacy.oracle.records import DIRECTORY, FURTHER_DIRECTORY, OURS, THEIRS, Record
from tests.privacy.oracle.resource_types import AT_TYPES

_IN_SUMMARY = ("Patient", "Condition", "AllergyIntolerance", "MedicationRequest", "MedicationStatement", "Immunization")
_IN_SUMMARY += ("DeviceUseStatement", "Procedure", "Device", "Flag", "Consent")


class Need(IntEnum):
    OPTIONAL = 0
    """The manual says that this request does not reach the record, or leaves it open."""
    OR_WARNING = 1
    DUE = 2


OPTIONAL, OR_WARNING, DUE = Need
Needs = dict[Record, Need]


class Oracle(Access):
    """What each query must and must not return in one state."""

    def may_show(self, caller: Caller, query: queries.Query, record: Record) -> Verdict:
        """Decide whether the answer to this query may have this record."""
        verdict = self.may_see(caller, record, self.actions(query, record))
        if isinstance(query, queries.Search) and query.join:
            others = self.joined(record, query.join)
            verdict = min(verdict, max((self.may_see(caller, one, "s") for one in others), default=NO))
        if _is_labelled_directory(record) and _lists_directory(query, record, self.referrers(record)):
            return min(verdict, self.may_list_labelled(caller, record))
        if isinstance(query, queries.Export):
            return min(
                verdict, Verdict.of(_may_export(caller, query)), self._may_know_membership(caller, query, record)
            )
        is_list = isinstance(query, queries.Search) and query.patient is None and not caller.patient
        return NO if is_list and record.chart and caller.purpose == "BTG" else verdict

    def joined(self, record: Record, join: queries.Join) -> list[Record]:
        """Return the records that would make this one a result of a chain or `_has`, if the caller may see them."""
        others = (one for one in self.state.current.values() if one.type == join.other)
        return [
            one
            for one in others
            if _passes(one, queries.Search(one.type, None, join.filters))
            and (_refers(one, join.element, record) if join.is_reverse else _refers(record, join.element, one))
        ]

    def may_open_summary(self, caller: Caller, chart: str) -> bool:
        """Decide about an emergency summary."""
        if caller.is_patient or not self.is_let_in(caller) or not self.scopes(caller, "Patient", "r"):
            return False
        is_emergency = self.purpose(caller) == "BTG" and caller.patient in (None, chart)
        return is_emergency and self.allows_glass(chart) is YES

    def may_list_labelled(self, caller: Caller, record: Record) -> Verdict:
        """A labelled directory record appears only beside a record that refers to it."""
        return NO

    def actions(self, query: queries.Query, record: Record) -> str:
        """Return the actions of which a scope must have one, for a record to be in this answer."""
        match query:
            case queries.Read() | queries.History():
                return "r"
            case queries.Search(include=None) | queries.Docref() | queries.Export() | queries.Pix():
                return "s"
            case queries.Everything() if record.chart or record.members:
                return "s"
        return "rs"

    def may_read_ledger(self, caller: Caller, kind: str, chart: str, roles: Collection[str], action: str) -> bool:
        """Decide about a patient's log or consents, which are for herself and for staff in these roles."""
        if not self.is_let_in(caller) or caller.patient not in (None, chart) or not self.state.chart(chart):
            return False
        return bool(self.scopes(caller, kind, action)) and (
            caller.is_patient or self.state.staff[caller.subject].role in roles
        )

    def may_see_entry(self, caller: Caller, entry: Mapping[str, Any]) -> bool:
        """Apply scopes and role limits to an AuditEvent or a Consent, which has none of our categories."""
        day = entry.get("dateTime", "NOW")  # The client masks the times of this run as NOW.
        record = Record(entry["resourceType"], "", None, day=None if day.startswith("NOW") else day)
        return self.is_in_scope(caller, record, "rs") and self.is_within_limits(caller, record)

    def _may_know_membership(self, caller: Caller, export: queries.Export, record: Record) -> Verdict:
        group = self.state.current.get(export.group)
        charts = [record.chart] if record.chart else record.members  # A joint record comes with any of its charts.
        if group is None or not charts:
            return YES
        identities = [one for chart in charts for one in self.identities(chart)]
        groups = self._with_inner_groups(group)
        own = [one for one in groups if not {*one.members}.isdisjoint(identities)] or [group]
        verdict = max(self._may_know_members(caller, one, identities) for one in own)
        return min(verdict, EITHER if any(one.label for one in groups if one not in own) else YES)

    def _with_inner_groups(self, group: Record) -> list[Record]:
        inner = (self.state.current.get(name) for name in group.targets() if name.startswith("Group/"))
        return [group, *filter(None, inner)]

    def _may_know_members(self, caller: Caller, group: Record, identities: Collection[str]) -> Verdict:
        if group.label is None:
            return YES
        members = [one for one in identities if one in group.members and self.state.chart(one)]
        labels = frozenset([group.label])
        return max((self.allows(caller, Record("Group", group.id, one), labels) for one in members), default=NO)

    # What a query is about

    def matches(self, caller: Caller, query: queries.Query, located: Collection[str] = ()) -> Needs:
        """Return the records that a query asks for. `located` are those that the caller's searches have shown."""
        match query:
            case queries.Export(shape=shape) | queries.Everything(shape=shape) if criteria.narrows(shape):
                found = self.matches(caller, replace(query, shape=()))
                return {one: need for one, need in found.items() if criteria.selects(shape, one)}
            case queries.Search(latest=int(most)):
                return self._latest(caller, self.matches(caller, replace(query, latest=None)), most)
            case queries.Read(meta_by=str()):
                return _at_most(self.matches(caller, replace(query, meta_by=None), located), OPTIONAL)
            case queries.Search(type=kind, patient=None):
                is_directory = kind in (*DIRECTORY, *FURTHER_DIRECTORY)
                need = DUE if is_directory or not (caller.is_patient or caller.purpose == "BTG") else OPTIONAL
                found = {one: need for one in self.state.current.values() if one.site == OURS}
                found |= {one: OPTIONAL for one in found if not self.is_in_scope(caller, one, "s")}
                found |= {one: OPTIONAL for one in found if _is_labelled_directory(one)}  # As in `_need_by_id`.
                found |= {one: OPTIONAL for one in found if caller.patient and not one.chart and not is_directory}
                if any(name == "_id" for name, _ in query.filters):  # This also finds another source's directory.
                    found |= {x: OPTIONAL for x in self.state.current.values() if x.chart is None and x.site != OURS}
                found = self._of_listed(caller, query, found)
                return {one: need for one, need in found.items() if one.type == kind and _passes(one, query)}
            case queries.Search(type=kind, patient=patient):
                found = self._in_charts(caller, patient, by_target=any(name == "target" for name, _ in query.filters))
                found = {x: need if self.is_in_scope(caller, x, "s") else OPTIONAL for x, need in found.items()}
                if kind == "Provenance":  # In R4, its parameter `patient` matches only a Patient among the targets.
                    found = {one: OPTIONAL if one.links else need for one, need in found.items()}
                if kind == "Patient":
                    found = {one: need if one.id == patient else OPTIONAL for one, need in found.items()}
                found = self._of_listed(caller, query, found)
                return {one: need for one, need in found.items() if one.type == kind and _passes(one, query)}
            case queries.Open(patient):
                return {one: DUE for one in self.state.current.values() if one.chart == patient}
            case queries.Around():
                return self._around(caller, query)
            case queries.Docref(patient):
                return self.matches(caller, queries.Search("DocumentReference", patient))
            case queries.Pix(patient):
                return self.matches(caller, queries.Search("Patient", patient))
            case queries.Everything(patient, types):
                if types == ("Patient",):
                    found = self.matches(caller, queries.Search("Patient", patient))
                else:
                    found = self._in_charts(caller, patient)
                left_out = ("Group", "Consent")
                found = {x: n for x, n in found.items() if (x.type in types if types else x.type not in left_out)}
                return _at_most(found, DUE if self.scopes(caller, "Patient", "r") else OPTIONAL)
            case queries.Summary(patient):
                found = self.matches(caller, queries.Everything(patient, (*_IN_SUMMARY, "Observation"))).items()
                return {
                    one: DUE
                    if need is DUE and self.is_in_scope(caller, one, "s") and _is_hers(one, patient)
                    else OPTIONAL
                    for one, need in found
                    if one.type in _IN_SUMMARY or one.category is not None
                }
            case queries.Read(name, version):
                versions = [one for one in self.state.records if one.name == name and version in (None, one.version)]
                is_served = version is None or not (
                    self.state.settings.mode == "at" or any(map(self.has_reduced_copy, versions))
                )
                return {one: self._need_by_id(caller, one, located) if is_served else OPTIONAL for one in versions[-1:]}
            case queries.History(name):
                versions = [one for one in self.state.records if one.name == name]
                is_plain = all(one.site == OURS and self.may_see(caller, one, "r") is YES for one in versions)
                return {one: self._need_by_id(caller, one, located) if is_plain else OPTIONAL for one in versions}
            case queries.Export():
                return self._exported(caller, query)
        return {}

    def _latest(self, caller: Caller, found: Needs, most: int) -> Needs:
        """A result gives way only to later ones that may have its code, and never to a hidden one."""
        rivals = [one for one in found if self.may_see(caller, one, "s") is not NO]

        def is_among_latest(record: Record) -> bool:
            later = (x for x in rivals if x != record and not (x.day and record.day and x.day < record.day))
            return sum(x.code == record.code or bool(x.label and record.label) for x in later) < most

        return {one: need if is_among_latest(one) else OPTIONAL for one, need in found.items()}

    def _around(self, caller: Caller, query: queries.Around) -> Needs:
        """Return the record, what refers to a visit, and what these refer to. The rest of the chart is left open."""
        root = self.state.current.get(query.name)
        if root is None:
            return {}
        found = {one: OPTIONAL for one in self.state.current.values() if one.chart in (root.chart, None)}
        if self._need_by_id(caller, root, ()) is not DUE or self.may_see(caller, root, "s") is not YES:
            return found
        if not self.scopes(caller, root.type, "r") or any(one.category for one in caller.scopes):
            return found
        referrers = self.referrers(root) if query.what == "$everything" else []
        near = [root, *(one for one in referrers if self.may_see(caller, one, "s") is YES)]
        everything = queries.Search(root.type, root.chart, include="*", iterates=True)
        return found | self.included(caller, everything, near) | dict.fromkeys(near, DUE)

    def included(self, caller: Caller, query: queries.Query, matches: Collection[Record]) -> Needs:
        """Return the records that come with these matches. An iterated include stops at a hidden record."""
        found = self._included_once(caller, query, matches)
        reached = [one for one, need in found.items() if need is DUE and self.may_see(caller, one) is YES]
        if getattr(query, "iterates", False) and not {*reached} <= {*matches}:
            return self.included(caller, query, {*matches, *reached})
        return found

    def _included_once(self, caller: Caller, query: queries.Query, matches: Collection[Record]) -> Needs:
        current, found = self.state.current, Needs()
        for match in matches:
            links = [one for one in match.links if one.by in ("id", "url") and one.target in current]
            if isinstance(query, queries.Search):
                asked = (one for one in links if (match.type, one.element) in queries.INCLUDES)
                targets = [current[one.target] for one in asked if query.include in ("*", one.element)]
                kind, element = query.revinclude or (None, "")
                targets += [one for one in self.referrers(match) if one.type == kind and _refers(one, element, match)]
            elif isinstance(query, queries.Everything):
                targets = [current[one.target] for one in links if current[one.target].chart is None]
                targets = [one for one in targets if one.type in (query.types or DIRECTORY)]
                targets = [one for one in targets if self.scopes(caller, one.type, "s")]
            elif isinstance(query, queries.Summary) and match.type == "MedicationRequest":
                targets = [current[one.target] for one in links if one.element == "medicationReference"]
            else:
                targets = []
            found |= {one: self._need_beside(caller, query, one) for one in targets}
        # The filters of a type's search scopes apply to the whole answer, also to records that could be read by id.
        filtered = [
            one for one in found if self.scopes(caller, one.type, "s") and not self.is_in_scope(caller, one, "s")
        ]
        return found | dict.fromkeys(filtered, OPTIONAL)

    def charts_searched(self, caller: Caller, patient: str) -> dict[str, Need]:
        """Return the charts that a search for this patient reaches."""
        settings, named = self.state.settings, self.state.chart(patient)
        if named is None:
            return {}
        found = {}
        for chart in (one for one in self.state.charts if one.person == named.person):
            is_hers = chart.site == OURS and (settings.mode == "wallet" or not settings.in_vault(OURS))
            found[chart.id] = need = DUE if is_hers or not caller.is_patient else OPTIONAL
            for merge in (one for one in self.merges(chart.id) if not one.awaits_review):
                is_followed = not merge.has_vanished and not caller.patient and self._is_open(caller, chart.id)
                other = merge.other(chart.id)
                found[other] = min(need, self.duplicate_need(chart.site)) if is_followed else OPTIONAL
                # Partners get the numbers of both, unless the token names one of them.
                if settings.finds_by_identifier and chart.site == OURS and not caller.patient:
                    found = dict.fromkeys(self._at_partners(other), found[other]) | found
        return found

    def _at_partners(self, chart: str) -> list[str]:
        person = self.state.chart(chart).person
        return [one.id for one in self.state.charts if one.person == person and one.site != OURS]

    def _is_open(self, caller: Caller, chart: str) -> bool:
        """Return whether the caller may see an ordinary record of this chart, if it has one."""
        return self.is_let_in(caller) and self.allows(caller, Record("Basic", "", chart), frozenset()) is YES

    def duplicate_need(self, site: str) -> Need:
        """Return whether a search also finds the records under a merged id at this hospital."""
        settings = self.state.settings
        return DUE if site == OURS else OPTIONAL if settings.in_vault(site) or settings.other_is_old else OR_WARNING

    def _of_listed(self, caller: Caller, query: queries.Search, found: Needs) -> Needs:
        """Keep the records of the patients whom a list names. One person has one chart, so her duplicates count."""
        for value in (value for name, value in query.filters if name in queries.PATIENT_FILTERS):
            named = [one.removeprefix("Patient/") for one in value.split(",")]
            charts = {chart: need for one in named for chart, need in self.charts_searched(caller, one).items()}
            charts |= dict.fromkeys(named, DUE)
            needs = {one: [charts[x] for x in _named_patients(one) if x in charts] for one in found}
            found = {one: min(need, max(needs[one])) for one, need in found.items() if needs[one]}
        return found

    def _in_charts(self, caller: Caller, patient: str, *, by_target: bool = False) -> Needs:
        charts = self.charts_searched(caller, patient)
        found = (one for one in self.state.current.values() if one.chart in charts or charts.keys() & one.members)
        return {
            one: min(max(charts.get(chart, OPTIONAL) for chart in _named_patients(one)), self._need_of_type(one))
            for one in found
            if one.type != "Binary" and (one.type != "Provenance" or by_target or not one.links)
        }

    def _need_of_type(self, record: Record) -> Need:
        """Return whether the source of a record serves its type."""
        settings = self.state.settings
        if settings.in_vault(record.site):
            if record.type == "Provenance" or (record.site == THEIRS and record.type == "Patient"):
                return OPTIONAL
            if settings.mode == "mixed" and record.type in DIRECTORY:
                return OPTIONAL
            return DUE
        if record.site == OURS:
            return DUE
        if settings.mode == "at":
            return DUE if record.type in AT_TYPES else OPTIONAL
        if record.type in ("Provenance", "Binary", "Patient"):
            return OPTIONAL
        return OR_WARNING if settings.other_is_old and record.type not in AT_TYPES else DUE

    def _need_beside(self, caller: Caller, query: queries.Query, record: Record) -> Need:
        settings = self.state.settings
        is_for_one = caller.purpose == "BTG" and getattr(query, "patient", None) and settings.mode == "overlay"
        if is_for_one and record.chart and record.chart not in self.charts_searched(caller, query.patient):
            return OPTIONAL  # The glass is broken for one patient.
        if record.chart is None and record.site == THEIRS and (settings.mode == "at" or settings.other_is_old):
            return OPTIONAL
        if isinstance(query, queries.Search) and query.revinclude and not self.scopes(caller, query.revinclude[0], "s"):
            return OR_WARNING
        return self._need_of_type(record)

    def _need_by_id(self, caller: Caller, record: Record, located: Collection[str]) -> Need:
        """A record in a vault or at the other member can be read by its id only after a search has shown it."""
        settings, is_current = self.state.settings, record is self.state.current[record.name]
        if record.site == OURS and not settings.in_vault(OURS):
            if record.type == "Binary":
                has_letter = any(one.type == "DocumentReference" for one in self.referrers(record))
                return DUE if has_letter or record.links else OPTIONAL
            return OPTIONAL if record.chart is None and not record.members and self.is_labelled(record) else DUE
        is_served = is_current and record.chart and (settings.mode == "wallet" or not caller.is_patient)
        if record.type == "Binary":
            is_old = record.site == THEIRS and settings.other_is_old
            needs = (self._need_by_id(caller, one, located) for one in self.documents(record))
            return OPTIONAL if is_old else max(needs, default=OPTIONAL)
        is_found = record.name in located or record.type == "Patient"
        return DUE if is_served and is_found and self._need_of_type(record) is DUE else OPTIONAL

    def _exported(self, caller: Caller, export: queries.Export) -> Needs:
        group = self.state.current.get(export.group)
        members = [x for one in self._with_inner_groups(group) for x in one.members] if group else None
        patients = export.patients or ([one.id for one in self.state.charts] if members is None else members)
        patients = [one for one in patients if members is None or one in members]
        is_allowed = all(self.scopes(caller, one, "s") for one in export.types) and {
            "patient": True,
            "listed": not caller.patient,
            "group": not caller.patient and group is not None,
        }.get(export.level, caller.subject == SERVICE and not caller.patient)
        found = Needs()
        for patient in (one for one in patients if self.state.chart(one) and self.state.chart(one).site == OURS):
            for record, need in self._in_charts(caller, patient).items():
                is_exported = record.site == OURS and not (record.type == "Group" and record.members)
                found[record] = max(found.get(record, OPTIONAL), need if is_exported else OPTIONAL)
        has_somebody = any(
            one.type == "Patient" and self.may_see(caller, one) is YES for one in found if one.site == OURS
        )
        for record in self.state.current.values():
            if (
                record.chart is None
                and record not in found
                and record.site == OURS
                and (export.types or export.level == "system")
            ):
                is_due = record.type in DIRECTORY and export.level == "system" and has_somebody
                found[record] = DUE if is_due and not record.label else OPTIONAL
        found = {one: need for one, need in found.items() if not export.types or one.type in export.types}
        return _at_most(found, DUE if is_allowed and self.is_let_in(caller) else OPTIONAL)


def _may_export(caller: Caller, export: queries.Export) -> bool:
    is_for_all = export.level in ("patients", "system")
    return caller.purpose != "BTG" and (caller.subject == SERVICE or not is_for_all)


def _at_most(needs: Needs, most: Need) -> Needs:
    return {record: min(need, most) for record, need in needs.items()}


def _is_hers(record: Record, patient: str) -> bool:
    """A summary has one Patient."""
    return record.type != "Patient" or record.id == patient


def _refers(record: Record, element: str, target: Record) -> bool:
    links = (one for one in record.links if one.target == target.name and one.by == "id")
    return any(element in (one.element, "*") and (record.type, one.element) in queries.INCLUDES for one in links)


def _named_patients(record: Record) -> tuple[str | None, ...]:
    """Return the patients by whom a search finds a record. A result names only the first, and contains the others'."""
    return (record.members[:1] if record.type == "Observation" else record.members) or (record.chart,)


def _is_labelled_directory(record: Record) -> bool:
    return record.chart is None and not record.members and record.label is not None


def _lists_directory(query: queries.Query, record: Record, referrers: Iterable[Record]) -> bool:
    """Return whether a query asks for a directory record by itself, and not by its id or with a referring record."""
    if isinstance(query, queries.Search):
        return query.type == record.type and not any(name == "_id" for name, _ in query.filters)
    return (
        isinstance(query, queries.Export)
        and bool(query.types)
        and all(one.type not in query.types for one in referrers)
    )


def _passes(record: Record, search: queries.Search) -> bool:
    if search.on_list and record.id not in search.on_list.members:
        return False
    return all(value in _values(record, name, value) for name, value in search.filters)


def _values(record: Record, name: str, value: str) -> Iterable[str | None]:
    """Return the values of a search parameter that a record matches."""
    match name:
        case "_id":
            return [value] * (record.id in value.split(","))
        case _ if name in (*queries.PATIENT_FILTERS, "family", "patient.family"):
            return [value]
        case "date":
            return [value] * ((record.last_day or record.day or "") >= value.removeprefix("ge"))
        case "encounter" | "target":
            return [one.target for one in record.links if one.element == name and one.by != "number"]
        case "code":
            return [record.code] * (record.label is None or record.labelled_by in ("security", "contained"))
    return {"identifier": [record.number], "category": [record.category]}[name]
