"""Find the sensitivity labels of upstream records, by looking up only the records that they can inherit labels from.

For example, a bill is as sensitive as the diagnosis that it refers to. The rules are in `fhir.inheritance`, and `record
ingest` applies them too; this module fetches the part of the chart that they need. That part is fetched for every
answer, except that one reader's searches share it for up to a second (`sharing`). Beyond that, only what follows from a
record's own bytes is kept between requests (`record_cache`).

A reference that names no record passes on no label. If a lookup fails or runs out of time, the records that depend on
it are labelled `UNRESOLVED`, and the other records are not affected. No lookup ever fails a request.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from math import inf

import structlog
import trio
from msgspec import structs

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.labels.belonging import BelongingLookup, Surroundings
from p2pledger.gateway.labels.fetcher import Fetcher, Wanted, compute
from p2pledger.gateway.labels.found import Key, key_of
from p2pledger.gateway.labels.referrers import REFERRERS, categories_of, types_of
from p2pledger.gateway.labels.sharing import SHARED_S_MAX, SharedLookups
from p2pledger.gateway.labels.stays import reduce_stay, unmarked
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.stay_searches import is_still_found
from p2pledger.health.fhir.code_tables import CodeTable, Labels, tag_labels
from p2pledger.health.fhir.inheritance import (
    VISITS,
    LabelGraph,
    Link,
    RecordLinks,
    Step,
    links,
    steps_from_referrer,
    steps_from_target,
    tells_of_visit,
)
from p2pledger.health.fhir.kept_marks import transfer_marks, transfers_of
from p2pledger.health.fhir.sensitivity import UNRESOLVED, Label, by_reason, has_security_label
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wholes import Whole
from p2pledger.service.http.errors import Fault

_log = structlog.get_logger()

LOOKUP_FAILED = "Records may be missing, because a lookup needed to check them against consent has failed."
NOT_INDEXED = "The newest records are held back until the upstream server has indexed them. Try again shortly."
EMERGENCY_S = 1.0
"""The time limit for lookups when breaking the glass. Labels then decide nothing, and only go into the log."""
SHORT_LIST = 499
"""The default for how many of a patient's records of one type are listed in full. This many fit on one page."""
_QUICK_RECORDS = 500
"""Labels are spread among this many records without switching to a thread."""
_CLOCK_SKEW_S = 60.0
"""A record that was changed further in the future than this has a wrong time, and is not held back as new."""
SETTLED_S = 60.0
"""How long after its last change a record may be labelled with shared lookups. They would miss a report that has come
with it. The time covers the server's transaction, and the difference between the two clocks.
"""


@dataclass(frozen=True, slots=True)
class Labeller:
    """Labels the records of one upstream server."""

    upstream: Upstream
    policies: LabellingPolicy | Callable[[], LabellingPolicy]
    """The policy, or what returns the one in force."""
    time_limit_s: float
    """How long the lookups for one answer may take."""
    listed_max: int = SHORT_LIST
    now_s: Callable[[], float] = time.time

    @property
    def policy(self) -> LabellingPolicy:
        """The policy in force. Raises Unavailable if it is not known."""
        return self.policies if isinstance(self.policies, LabellingPolicy) else self.policies()

    async def begin(
        self,
        patient: str,
        items: Sequence[ExtractedResource],
        purpose: str,
        shared: SharedLookups | None = None,
        merged: tuple[str, ...] = (),
        separated: tuple[str, ...] = (),
    ) -> "LabelLookup":
        """Label a patient's records by their own content, and return the lookup that can complete these labels.

        `merged` has her other ids, from whose records these inherit too. So they do from the `separated` ones.
        """
        limit_s = min(self.time_limit_s, EMERGENCY_S) if purpose == "BTG" else self.time_limit_s
        observations = (item for item in items if item.resource_type == "Observation")
        upstream = self.upstream.including(code for item in observations for code in item.derived(categories_of))
        charts = tuple(dict.fromkeys((patient, *merged, *separated)))
        fetcher = Fetcher(upstream, charts, limit_s, self.listed_max, reads_files=self.policy.is_wide)
        if shared is not None and self._have_settled(items):
            fetcher.shared = shared
            shared.add_results(items)
        lookup = LabelLookup(self, fetcher, items, (patient, *merged))
        await lookup.label_items()
        return lookup

    async def are_marked(self, items: Sequence[ExtractedResource]) -> list[bool | None]:
        """Return whether each directory record has a security label, or None if the labelling program has failed.

        Code tables do not count here. A drug in the formulary says nothing about a patient, whatever it treats.
        """
        marked = [item.derived(_is_marked, self.policy.tables) for item in items]
        if items and self.policy.program is not None:
            with trio.move_on_after(self.time_limit_s), suppress(InvalidInput):
                answers = await trio.to_thread.run_sync(self.policy.ask, items, abandon_on_cancel=True)
                return [own or bool({*(answer or ())} - {"N"}) for own, answer in zip(marked, answers, strict=True)]
            _log.warning("labels_not_resolved")
            return [own or None for own in marked]
        return [*marked]

    def is_new(self, item: ExtractedResource, search_age_s: float) -> bool:
        """Return whether a record is so new that a search of this age may have missed the records that came with it."""
        lag_s = self.upstream.traits.index_lag_s
        changed_s = item.derived(_changed_s) if lag_s else None
        return changed_s is not None and -_CLOCK_SKEW_S < self.now_s() - changed_s < lag_s + search_age_s

    def _have_settled(self, items: Sequence[ExtractedResource]) -> bool:
        """Return whether all these records are known to be older than any shared lookup."""
        before_s = self.now_s() - SETTLED_S - self.upstream.traits.index_lag_s
        return all(one.derived(_changed_by_s) < before_s for one in items)


def _changed_s(item: ExtractedResource) -> float | None:
    for changed in values_at(item.resource, ["meta", "lastUpdated"]):
        with suppress(ValueError, OverflowError):
            return datetime.fromisoformat(str(changed)).timestamp()
    return None


def _changed_by_s(item: ExtractedResource) -> float:
    """Return when a record was last changed at the latest. A time without a zone could be hours too early."""
    for changed in values_at(item.resource, ["meta", "lastUpdated"]):
        with suppress(ValueError, OverflowError):
            moment = datetime.fromisoformat(str(changed))
            return inf if moment.tzinfo is None else moment.timestamp()
    return inf


def _is_marked(item: ExtractedResource, tables: Sequence[CodeTable]) -> bool:
    return has_security_label(item.resource, tag_labels(tables))


@dataclass(slots=True, eq=False)
class _Record:
    """One version of a record: its own labels, and how far the labels that it inherits have been looked up."""

    item: ExtractedResource
    key: Key
    related: RecordLinks
    links: Sequence[Link]
    own: set[Label]
    direct: set[Label]
    """Those of its own labels that it passes on in the first step."""
    doubt: Step | None
    """The first step in which it may gain a label that could not be looked up."""
    needed: Step | None = None
    """The last step whose labels the answer depends on. For the visit of a result, that is only the first."""
    may_be_old: bool = False
    """Whether its current version has to be fetched as well."""

    def doubts(self, step: Step) -> None:
        self.doubt = min(step, self.doubt or step)

    def forget(self, target: ExtractedResource) -> None:
        """Drop the references to a record, so that nothing is inherited from it even if another record needs it."""
        names, kinds = target.derived(RecordLinks.of).names, (None, target.resource_type)
        kept = tuple((kind, name) for kind, name in self.related.references if kind not in kinds or name not in names)
        self.related = structs.replace(self.related, references=kept)


class _Need(Value, frozen=True):
    """Records that one record inherits from."""

    heir: _Record
    steps: Sequence[Step]
    """The steps in which it does so, as far as they matter to the answer."""
    kind: str
    name: str | None
    """Their id or identifier. None stands for all records of this type that refer to the heir."""
    is_guess: bool = False
    """Whether the reference gives no type."""


class LabelLookup:
    """The labels of the records that were found for one answer, in the form of `sensitivity.by_reason`."""

    def __init__(
        self, labeller: Labeller, fetcher: Fetcher, items: Sequence[ExtractedResource], person: tuple[str, ...]
    ) -> None:
        """`person` has the ids of the patient's merged charts."""
        self.items, self._person = items, person
        self.has_failed = False
        """Whether a lookup has failed, so that asking again later might resolve more."""
        self.may_lack_permitted = False
        """Whether that was a lookup of visits, which a permission for a stay needs in order to cover its wards."""
        self.refused_roles = set[str]()
        """The PractitionerRoles among the authors that the server refuses, so that their persons are unknown."""
        self._labeller, self._policy, self._fetcher = labeller, labeller.policy, fetcher
        self.is_narrow = self._policy.is_narrow
        self._answer: list[_Record] = []
        self._has_new_records = False
        self.reduced: dict[int, tuple[ExtractedResource, tuple[str, ...]]] = {}
        """After `complete`: by position, the stays that have a less sensitive form, each with that form's labels."""

    @property
    def own(self) -> list[tuple[str, ...]]:
        """The labels that each item has by its own content. It may inherit more."""
        return [by_reason(record.own) if record.own else ("N",) for record in self._answer]

    @property
    def least(self) -> list[tuple[str, ...]]:
        """The labels that each item has in any form in which it could be shown."""
        found = (x.direct if self._policy.is_narrow and x.related.is_stay else x.own for x in self._answer)
        return [by_reason(labels) if labels else ("N",) for labels in found]

    @property
    def warnings(self) -> tuple[str, ...]:
        """The reasons why records are unresolved, for the reader."""
        return (*[LOOKUP_FAILED] * self.has_failed, *[NOT_INDEXED] * self._has_new_records)

    async def label_items(self) -> None:
        """Find the items' own labels, without asking the upstream server."""
        self._answer = await self._label_by_content(self.items)

    async def surroundings(
        self, items: Sequence[ExtractedResource], hidden: Whole, *, is_separated: bool = False
    ) -> Surroundings:
        """Return the graph of what some of the items may belong to, for consents that name visits or records."""
        lookup = BelongingLookup(self._fetcher, items, hidden, is_separated=is_separated)
        found = await lookup.surroundings()
        self.has_failed |= bool(found.incomplete)
        self.may_lack_permitted |= lookup.only_visits and bool(found.incomplete)
        return found

    async def complete(self, places: Sequence[int]) -> list[tuple[str, ...]]:
        """Return the full labels of the items at these positions. Nothing is looked up for the other items."""
        answer = [self._answer[place] for place in places]
        # A record that was not found by a search may be an old version, and lacks the marks of the search's Bundle.
        current = {record.key: record for record in answer if record.item.around.get("type") == "searchset"}
        for record in answer:
            record.needed, record.may_be_old = Step.SHARED, record.key not in current
        records = await self._with_sources(answer, current)
        if len(self._person) > 1:
            self._share_among_patients([one for one in records if one.key[0] == "Patient"])
        if self.has_failed:
            _log.warning("labels_not_resolved")
        spread = partial(self._labels, records)
        labels = spread() if len(records) <= _QUICK_RECORDS else await trio.to_thread.run_sync(spread)
        return [labels[record.key] for record in answer]

    async def of_place(self) -> set[Label]:
        """Return the labels that the only item, a visit, passes on to all of its care. Check `has_failed` next."""
        records = await self._with_direct_sources()
        direct = [one.direct for one in records]
        return self._graph(one.related for one in records).spread(direct, direct).labels[0]

    async def of_former_place(self) -> set[Label]:
        """Return the labels that the only item keeps from a service which its visit has left. Check `has_failed`."""
        return self._by_transfers(await self._with_direct_sources())[0]

    async def _with_direct_sources(self) -> list[_Record]:
        (record,) = self._answer
        record.needed = Step.DIRECT
        return await self._with_sources([record], {})

    async def _with_sources(self, heirs: list[_Record], current: dict[Key, _Record]) -> list[_Record]:
        """Return these records, and then all that they inherit from."""
        records, waiting = dict.fromkeys(heirs), heirs
        while waiting:
            waiting = await self._follow(waiting, current)
            records.update(dict.fromkeys(waiting))
            waiting = waiting or _with_other_identifiers([*records])
        return [*records]

    def _graph(self, records: Iterable[RecordLinks]) -> LabelGraph:
        return LabelGraph([*records], is_wide=self._policy.is_wide, is_narrow=self._policy.is_narrow)

    def _by_transfers(self, records: Sequence[_Record]) -> list[set[Label]]:
        """Return the labels that records keep from a service which their visit has left since."""
        kept = [set[Label]() for _ in records]
        for visit, transfer in ((x, one) for x in records for one in transfers_of(x.item.resource)):
            given = [{*transfer.labels} if one is visit else set() for one in records]
            reached = self._graph(one.related for one in records).spread(given, given).labels
            is_earlier = [transfer.follows(one.item.resource) for one in records]
            given = [
                labels & transfer.labels if was else set() for labels, was in zip(reached, is_earlier, strict=True)
            ]
            # They pass the labels on, but not to a visit that goes on, as its earlier diagnoses would.
            related = (
                RecordLinks(one.key[0], frozenset(), ()) if one.key[0] in VISITS and not was else one.related
                for one, was in zip(records, is_earlier, strict=True)
            )
            for labels, found in zip(kept, self._graph(related).spread(given, given).labels, strict=True):
                labels.update(found & transfer.labels)
        return kept

    def _labels(self, records: Sequence[_Record]) -> Mapping[Key, tuple[str, ...]]:
        """Return the labels by type and id, and note the reduced stays.

        UNRESOLVED is inherited like a label, and all versions of a record share both.
        """
        if not any(x.own or x.doubt or x.key[0] == "Binary" or transfer_marks(x.item.resource) for x in records):
            return {record.key: ("N",) for record in records}  # There is nothing to inherit.
        graph, kept = self._graph(one.related for one in records), self._by_transfers(records)
        spread = graph.spread([record.own for record in records], [record.direct for record in records])
        doubts = graph.spread(
            [{"R"} if record.doubt else set() for record in records],
            [{"R"} if record.doubt is Step.DIRECT else set() for record in records],
        )
        found, least, unresolved = defaultdict[Key, set[Label]](set), defaultdict[Key, set[Label]](set), set[Key]()
        for at, (record, own, doubt) in enumerate(zip(records, spread.labels, doubts.labels, strict=True)):
            found[record.key] |= own | doubt | kept[at]
            least[record.key] |= spread.reduced.get(at, own) | kept[at]
            if doubt:
                unresolved.add(record.key)

        def is_telling(allowed: set[Label], part: ExtractedResource) -> bool:
            named = (found[records[at].key] for at in graph.reasons(RecordLinks.of(part).references))
            return not self._policy.own_labels(part, None)[0].union(*named) <= allowed

        for place, one in enumerate(self._answer):
            if one.needed and one.key not in unresolved and (labels := least[one.key]) != found[one.key]:
                stay = reduce_stay(one.item, partial(is_telling, labels))
                if not is_telling(labels, stay) and is_still_found(stay):
                    self.reduced[place] = stay, by_reason(labels)
        return {key: (*by_reason(own), *([UNRESOLVED] if key in unresolved else [])) for key, own in found.items()}

    def _share_among_patients(self, patients: Sequence[_Record]) -> None:
        """Give the Patients of merged charts each other's security labels."""
        shared = {label for one in patients for label in self._policy.person_labels(one.item)}
        for one in patients:
            one.own = one.own | shared

    async def _follow(self, heirs: Sequence[_Record], current: dict[Key, _Record]) -> list[_Record]:
        """Add what these records inherit from to `current`, and return the records that must be followed in turn."""
        needs, wanted = [need for heir in heirs for need in self._needs(heir)], defaultdict[str, Wanted](Wanted)
        for need in needs:
            if need.name is None:
                wanted[need.kind].referring_to.append(need.heir.item)
            elif (need.kind, need.name) not in current:
                wanted[need.kind].named_by.append(need.heir.item)
                (wanted[need.kind].guesses if need.is_guess else wanted[need.kind].names).add(need.name)
        await self._fetcher.fetch(wanted)
        found, needed = dict[Key, ExtractedResource](), dict[Key, Step]()
        for need in needs:
            for item in self._sources(need, current):
                if self._may_be_another_persons(need, item) and await self._is_another_persons(item):
                    need.heir.forget(item)
                    continue
                key = key_of(item)
                found[key], needed[key] = item, max(need.steps[-1], needed.get(key, Step.DIRECT))
        new = await self._label_by_content([item for key, item in found.items() if key not in current])
        current.update((record.key, record) for record in new)
        further = [current[key] for key, step in needed.items() if step > (current[key].needed or 0)]
        for record in further:
            record.needed = needed[record.key]
        return further

    def _may_be_another_persons(self, need: _Need, visit: ExtractedResource) -> bool:
        """Return whether a record names a visit in another chart, and could not reveal what that was about."""
        if need.kind not in VISITS or need.name is None or tells_of_visit(need.heir.related):
            return False
        owners = self._labeller.upstream.owners(visit)
        is_elsewhere = len(owners) == 1 and owners.isdisjoint(self._fetcher.patients)
        return is_elsewhere and owners.isdisjoint(self._labeller.upstream.owners(need.heir.item))

    async def _is_another_persons(self, visit: ExtractedResource) -> bool:
        """Return whether a visit's patient was born on another day, as a mother was. A duplicate's labels must pass."""
        names = {self._person[0], *self._labeller.upstream.owners(visit)}
        if any("|" in one or not types_of(Link("Patient", one)) for one in names):  # It is no id on this server.
            return False
        await self._fetcher.fetch({"Patient": Wanted(names)})
        born = {x.resource.get("birthDate") for one in names for x in self._fetcher.named(("Patient", one)) or ()}
        return len({one for one in born if isinstance(one, str) and len(one) == len("YYYY-MM-DD")}) == 2

    def _needs(self, heir: _Record) -> Iterator[_Need]:
        """Yield what has to be known for a record's labels, up to the step that is needed."""
        is_wide, last = self._policy.is_wide, heir.needed or 0
        if heir.may_be_old and types_of(Link(*heir.key)):
            yield _Need(heir, [*Step], *heir.key)
        if heir.key[0] == "Patient" and len(self._person) > 1:
            yield from (_Need(heir, [Step.DIRECT], "Patient", one) for one in self._person if one != heir.key[1])
        for link in heir.links:
            for kind in types_of(link):
                if steps := [one for one in steps_from_target(kind, heir.related, is_wide=is_wide) if one <= last]:
                    yield _Need(heir, steps, kind, link.name, is_guess=link.kind is None)
        for kind in REFERRERS.get(heir.key[0], ()):
            if steps := [one for one in steps_from_referrer(kind, heir.key[0], is_wide=is_wide) if one <= last]:
                yield _Need(heir, steps, kind, None)

    def _sources(self, need: _Need, current: Mapping[Key, _Record]) -> Sequence[ExtractedResource]:
        """Return the records that were found for a need, and mark its heir if there may be others."""
        if need.name is None:
            found = self._fetcher.referring(need.kind, need.heir.item)
            if self._labeller.is_new(need.heir.item, 0 if self._fetcher.shared is None else SHARED_S_MAX):
                need.heir.doubts(need.steps[0])
                self._has_new_records = True
        elif (known := current.get((need.kind, need.name))) is not None:
            found = [known.item]
        else:
            found = self._fetcher.named((need.kind, need.name))
        if found is None:
            need.heir.doubts(need.steps[0])
            self.has_failed = True
        return found or ()

    async def _label_by_content(self, items: Sequence[ExtractedResource]) -> list[_Record]:
        """Label records by their own content. If the labelling program fails, they are unresolved."""
        if not items:
            return []
        answers: Sequence[Labels | None] = [None] * len(items)
        policy, doubt = self._policy, None
        if policy.program is not None:
            asked = await self._fetcher.attempt(
                partial(trio.to_thread.run_sync, policy.ask, [*map(unmarked, items)], abandon_on_cancel=True)
            )
            if isinstance(asked, Fault):
                self.has_failed, doubt = True, Step.DIRECT
            else:
                answers = asked

        def label(item: ExtractedResource, answer: Labels | None) -> _Record:
            own = policy.own_labels(content := unmarked(item), answer)[0]
            direct = policy.direct_labels(content, answer, own)
            return _Record(item, key_of(item), item.derived(RecordLinks.of), item.derived(links), own, direct, doubt)

        unparsed = [item for item in items if not item.has_derived(links)]
        return await compute(lambda: [*map(label, items, answers, strict=True)], unparsed)


def _with_other_identifiers(records: Sequence[_Record]) -> list[_Record]:
    """Add a link for each reference whose identifier its target lacks, and return the changed records.

    Such an identifier may name a different record, whose labels must be inherited too.
    """
    names, changed = {record.key: record.related.names for record in records}, list[_Record]()
    for record in records:
        others = [
            one.also
            for one in record.links
            if one.also and one.also.name not in names.get((one.kind or "", one.name), ())
        ]
        if others:
            record.links = [*(structs.replace(one, also=None) for one in record.links), *others]
            changed.append(record)
    return changed
