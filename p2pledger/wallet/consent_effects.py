"""Answer "who can see what now, and why", and what would change if the patient signed some operations.

The answers come from `health.consent.reach`, and so from the rule that the chain applies. They hold only ids and codes:
commands and the portal put them into words. They are about staff. Proxies, and the consortium's policies, which can
only deny more, are left out.

Each answer is a list of rows, from the most general audience to the most specific. A row for a person or group takes
precedence over one for an organisation, and that over one for anybody. A purpose stands for those that it covers,
unless another row has them.
"""

from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, lru_cache
from typing import Literal, TypeAlias, TypeVar, get_args

from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import ActorOpening, ConsentRevoke
from p2pledger.health.consent.denials import denials_of, replaces_default_for_good
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.proxy_consents import without_labels
from p2pledger.health.consent.purposes import PARENTS, STOPS, Purpose, covers
from p2pledger.health.consent.reach import Reach, ReachQuery
from p2pledger.health.consent.restrictions import DefaultRestore
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.health.policies.conditions import used_up
from p2pledger.health.vocabulary import BreakGlass, Role
from p2pledger.wallet.consent_audiences import Audience, Audiences, lasting, people_named
from p2pledger.wallet.consent_changes import ConsentChange, applied
from p2pledger.wallet.consent_index import ConsentIndex

__all__ = [
    "Audience",
    "Change",
    "Effect",
    "Overview",
    "Preview",
    "Situation",
    "Visibility",
    "effect_for",
    "overview",
    "people_named",
    "preview",
    "to_sign_again",
]

Extent: TypeAlias = Literal["all", "some", "none"]
T = TypeVar("T", bound=Hashable)


@dataclass(frozen=True, slots=True)
class Situation:
    """A patient's consents, and what is known about the readers whom they name."""

    held: PatientConsents
    setting: EvaluationContext
    openings: Sequence[ActorOpening] = ()
    """The names on the consent cards that are at hand. For a preview, include those of the new cards."""
    staff: Sequence[Reader] = ()
    """The employers, roles and groups of `people_named`. Anybody who is missing gets a row for each possibility."""
    organisations: Sequence[bytes] = ()
    """The members' ids. A block stores only a hash, so it is recognised by trying these, the staff and the cards."""
    withheld: int = 0
    """How many merged identities are missing from `held`. Their restrictions may close more than the answers say."""
    is_limited: bool = False
    """Whether a limited proxy asks. `held` then lacks the patient's own consents, which can open or close more."""


@dataclass(frozen=True, slots=True)
class Visibility:
    """How much a reader sees of either the normal or the sensitive records, and why."""

    extent: Extent = "none"
    through: tuple[bytes | None, ...] = ()
    """The permissions that open something. None stands for the default policy, and comes last."""
    limited_by: tuple[bytes, ...] = ()
    """The restrictions that close some or all of what a permission or the default policy would open."""
    conditions: tuple[bytes, ...] = ()
    """The consents whose conditions must agree for `extent` to hold."""
    otherwise: Extent = "none"
    """What the reader sees if those conditions do not agree. Without conditions, it equals `extent`."""


@dataclass(frozen=True, slots=True)
class Effect:
    """What some readers see for some purposes."""

    audience: Audience
    purposes: tuple[Purpose, ...]
    """Empty: every purpose."""
    normal: Visibility
    sensitive: Visibility

    @property
    def through(self) -> tuple[bytes | None, ...]:
        """The permissions that open anything. None stands for the default policy."""
        return tuple(dict.fromkeys((*self.normal.through, *self.sensitive.through)))

    @property
    def limited_by(self) -> tuple[bytes, ...]:
        """The restrictions that close anything."""
        return tuple(dict.fromkeys((*self.normal.limited_by, *self.sensitive.limited_by)))


@dataclass(frozen=True, slots=True)
class Overview:
    """Who can see what now. Whoever has no row sees nothing."""

    effects: tuple[Effect, ...]
    break_glass: BreakGlass
    missing_cards: tuple[bytes, ...]
    """The permissions whose readers are unknown. They have rows of their own, but may be for anybody in another row."""
    sign_again: tuple[bytes, ...]
    """See `to_sign_again`."""
    replacing_default: tuple[bytes, ...]
    """The consents that have replaced the default policy for good. From version 4 on, `DefaultRestore` undoes that."""


@dataclass(frozen=True, slots=True)
class Change:
    """What the same readers see for the same purposes, before and after. If nothing changes, they are an exception."""

    before: Effect
    after: Effect

    @property
    def is_unchanged(self) -> bool:
        """Whether these readers are listed only because a more general row does not hold for them."""
        return not _differs((self.before.normal, self.before.sensitive), (self.after.normal, self.after.sensitive))


@dataclass(frozen=True, slots=True)
class Preview:
    """What signing some operations will do."""

    time_ms: int
    """The moment that is compared: now, or else when the consents in question begin."""
    changes: tuple[Change, ...]
    """Empty if everybody sees the same as before."""
    still_open: tuple[Effect, ...]
    """What the patient may think that she is closing or leaving out, but other permissions or the default policy open.

    To close it, she revokes the permissions in `through`. If the default policy is among them, it takes a restriction
    for `audience.names` and these purposes.
    """
    break_glass: tuple[BreakGlass, BreakGlass]
    """Who may break the glass, before and after."""
    missing_cards: tuple[bytes, ...]
    """The remaining permissions whose readers are unknown, so that they may keep more open than `still_open` says."""
    blocked_by: tuple[bytes, ...] = ()
    """The earlier restrictions that hold against a new permission, because it does not set them aside."""


_Sight: TypeAlias = tuple[Visibility, Visibility]
"""Of the normal and of the sensitive records."""
_NOTHING: _Sight = (Visibility(), Visibility())


def overview(situation: Situation) -> Overview:
    """Return who can see what at the time of the situation."""
    held, time_ms = situation.held, situation.setting.time_ms
    audiences = _audiences(situation, held)
    view = _View.of(audiences.named(held), audiences.openings, situation.setting)
    rows = _rows(audiences, _purposes(held), view.sight, lambda sight: sight != _NOTHING)
    return Overview(
        tuple(Effect(audience, purposes, *sight) for audience, purposes, sight in rows),
        break_glass_rule(held, time_ms),
        audiences.missing_cards(held),
        to_sign_again(held, time_ms),
        tuple(one.terms.consent_id for one in held.consents if replaces_default_for_good(one, held)),
    )


def effect_for(situation: Situation, reader: Reader) -> tuple[Effect, ...]:
    """Return what one reader can see, with a row for every purpose, including those for which they see nothing."""
    view = _View.of(situation.held, situation.openings, situation.setting)
    purposes = _purposes(situation.held)
    grouped = _by_value({purpose: view.sight(reader, purpose) for purpose in purposes}, purposes)
    return tuple(Effect(Audience.of(reader), some, *sight) for some, sight in grouped)


def preview(situation: Situation, operations: Sequence[ConsentChange]) -> Preview:
    """Return what would change if these operations were signed together, and what would stay open."""
    old, new = situation.held, applied(situation.held, operations, situation.staff)
    if situation.is_limited:
        new = replace(new, consents=[*map(without_labels, new.consents)])
    known = {one.terms.consent_id for one in old.consents}
    added = [one for one in new.consents if one.terms.consent_id not in known]
    revoked = {one.consent_id for one in operations if isinstance(one, ConsentRevoke)}
    ended = [one for identity in old.identities for one in identity.consents if one.terms.consent_id in revoked]
    time_ms = max(situation.setting.time_ms, min((one.terms.valid_from_ms for one in added or ended), default=0))
    setting = EvaluationContext(situation.setting.default_policy, time_ms, situation.setting.is_deceased)
    audiences, purposes = _audiences(situation, old, new), _purposes(old, new)
    before, after = (_View.of(audiences.named(held), audiences.openings, setting) for held in (old, new))
    leftovers = _Leftovers.of(before, after, {one.terms.consent_id for one in added}, revoked)
    changed = leftovers.added | revoked
    # A merged identity's consent for all readers can lift that identity's denials, whomever they name.
    is_for_all = any(isinstance(one, DefaultRestore) for one in operations) or any(
        not one.terms.actor_commits for one in ended
    )

    @cache
    def is_concerned(reader: Reader) -> bool:
        return is_for_all or before.concerns(reader, changed) or after.concerns(reader, changed)

    def both(reader: Reader, purpose: Purpose) -> tuple[_Sight, _Sight]:
        return before.sight(reader, purpose), after.sight(reader, purpose)

    pairs = _rows(audiences, purposes, both, lambda pair: _differs(*pair), is_concerned)
    still_open = _rows(audiences, purposes, leftovers.sight, lambda sight: sight != _NOTHING, is_concerned)
    readers = [*filter(is_concerned, dict.fromkeys(reader for _, reader, _ in audiences.cases))]
    return Preview(
        time_ms,
        tuple(Change(Effect(who, why, *pair[0]), Effect(who, why, *pair[1])) for who, why, pair in pairs),
        tuple(Effect(who, why, *sight) for who, why, sight in still_open if sight != _NOTHING),
        (break_glass_rule(old, time_ms), break_glass_rule(new, time_ms)),
        audiences.missing_cards(new),
        tuple(dict.fromkeys(one for who in readers for why in purposes for one in leftovers.blocking(who, why))),
    )


def to_sign_again(held: PatientConsents, time_ms: int) -> tuple[bytes, ...]:
    """Return the consents that deny something to a salted name, which the chain cannot enforce by itself.

    `consent_entries.conversion_of` gives the restrictions to sign. Before protocol version 4, there are none to sign.
    """
    if not held.enforces_restrictions:
        return ()
    converted = {terms.made_with for terms in map(held.restriction, held.consents) if terms is not None}
    sources = {
        one.id: one.source
        for one in denials_of(replace(held, merged=()))
        if any(one.readers) and (not one.is_default_only or one.id in held.conditional)
    }
    stated = {one for one, source in sources.items() if is_block(source) or held.restriction(source) is not None}
    return tuple(one for one, source in sources.items() if one not in stated | converted and lasting(source, time_ms))


def _audiences(situation: Situation, *states: PatientConsents) -> Audiences:
    time_ms = situation.setting.time_ms
    return Audiences.of(states, time_ms, situation.openings, situation.staff, situation.organisations)


def break_glass_rule(held: PatientConsents, time_ms: int) -> BreakGlass:
    """Return who may break the glass, under the consents of this identity and of those merged with it."""
    signed = (one for identity in (held, *held.banning_break_glass(time_ms)) for one in identity.signed)
    said = {one.terms.btg for one in signed if one.is_in_force(time_ms)}
    return "never" if "never" in said else "named" if "named" in said else "policy"


# What one reader sees


@dataclass(frozen=True)
class _View:
    """One state of the consents, once with all conditions agreeing and once with none."""

    rule: ConsentRule
    failing: ConsentRule
    setting: EvaluationContext
    _narrowed: dict[Reader, tuple[ConsentRule, ConsentRule]] = field(default_factory=dict)

    @staticmethod
    def of(held: PatientConsents, openings: Sequence[ActorOpening], setting: EvaluationContext) -> "_View":
        def failed(one: PatientConsents) -> PatientConsents:
            merged = [(height, failed(other)) for height, other in one.merged]
            return replace(one, consents=used_up(one.consents, one.conditional), merged=merged)

        return _View(ConsentRule.of(held, openings), ConsentRule.of(failed(held), openings), setting)

    def only(self, keeps: Callable[[bytes | None], bool]) -> "_View":
        """Return the view with all restrictions, but only some permissions. None stands for the default policy."""

        def reduced(rule: ConsentRule) -> ConsentRule:
            kept = [one for one in rule.held.consents if keeps(one.terms.consent_id)]
            return replace(rule, held=replace(rule.held, consents=kept))

        setting = self.setting if keeps(None) else EvaluationContext("deny", self.setting.time_ms)
        return _View(reduced(self.rule), reduced(self.failing), setting)

    @cached_property
    def _indexes(self) -> tuple[ConsentIndex, ConsentIndex]:
        return ConsentIndex(self.rule), ConsentIndex(self.failing)

    def about(self, reader: Reader) -> tuple[ConsentRule, ConsentRule]:
        """Return `rule` and `failing` without what concerns only other readers."""
        if reader not in self._narrowed:
            self._narrowed[reader] = self._indexes[0].about(reader), self._indexes[1].about(reader)
        return self._narrowed[reader]

    def concerns(self, reader: Reader, ids: Collection[bytes]) -> bool:
        """Return whether any of these consents could permit or deny something to a reader."""
        rule = self.about(reader)[0]
        return any(one.id in ids for one in rule.denials) or any(
            one.terms.consent_id in ids for one in rule.held.consents
        )

    def sight(self, reader: Reader, purpose: Purpose) -> _Sight:
        query, failing = (ReachQuery(rule, reader, purpose, self.setting) for rule in self.about(reader))
        return _visibility(query.normal(), failing.normal), _visibility(query.sensitive(), failing.sensitive)


def _visibility(reach: Reach, if_failing: Callable[[], Reach]) -> Visibility:
    otherwise = if_failing().extent if reach.conditions else reach.extent
    conditions = () if otherwise == "all" else reach.conditions
    through = tuple(sorted(reach.through, key=lambda one: one is None))
    return Visibility(reach.extent, through, reach.limited_by, conditions, otherwise)


def _differs(before: _Sight, after: _Sight) -> bool:
    """Return whether a reader sees other records. It does not matter why they see all of them, or none."""

    def seen(one: Visibility) -> object:
        causes = ({*one.through}, {*one.limited_by}) if "some" in (one.extent, one.otherwise) else None
        return one.extent, one.otherwise, {*one.conditions}, causes

    return [*map(seen, before)] != [*map(seen, after)]


@dataclass(frozen=True, slots=True)
class _Leftovers:
    """Finds what the other permissions and the default policy still open to the readers whom a change is about."""

    granted: _View
    offered: _View
    """The new permissions, as if there were no restrictions."""
    ended: _View
    others: _View
    added: set[bytes]

    @staticmethod
    def of(before: _View, after: _View, added: set[bytes], revoked: set[bytes]) -> "_Leftovers":
        granted, others = after.only(added.__contains__), after.only(lambda one: one not in added)
        offered = _View(replace(granted.rule, denials=()), replace(granted.failing, denials=()), granted.setting)
        return _Leftovers(granted, offered, before.only(revoked.__contains__), others, added)

    def sight(self, reader: Reader, purpose: Purpose) -> _Sight:
        offered, ended = self.offered.sight(reader, purpose), self.ended.sight(reader, purpose)
        denials = self.others.about(reader)[0].denials_for(reader, purpose, self.others.setting.time_ms)
        is_default_off = any(one.id in self.added and one.is_default_only for one in denials)
        if not (is_default_off or any(one.through for one in (*offered, *ended))):
            return _NOTHING
        normal, sensitive = (
            other if other.through and not self._is_within(other, own) else Visibility()
            for own, other in zip(offered, self.others.sight(reader, purpose), strict=True)
        )
        return normal, sensitive

    def blocking(self, reader: Reader, purpose: Purpose) -> list[bytes]:
        """Return the earlier restrictions that close something which the new permissions would open."""
        sight = self.granted.sight(reader, purpose)
        return [one for seen in sight for one in (*seen.limited_by, *seen.conditions) if one not in self.added]

    def _is_within(self, other: Visibility, offered: Visibility) -> bool:
        """Return whether the new permissions are known to be as wide as the other bases, and no more conditional."""
        has_same_condition = not self.added.isdisjoint(other.conditions)
        return offered.otherwise == "all" or (offered.extent == "all" and has_same_condition)


# Rows


def _purposes(*states: PatientConsents) -> list[Purpose]:
    """Return purposes such that any other is treated like the nearest of them that covers it."""
    terms = [one.terms for held in states for identity in held.identities for one in identity.consents]
    named = {purpose for one in terms for purpose in one.purposes}
    named |= {purpose for one in terms for part in one.exceptions for purpose in part.purposes}
    chosen = (one for one in get_args(Purpose) if one in {*named, *STOPS, "HDECD"} or PARENTS[one] not in PARENTS)
    return sorted((one for one in chosen if one != "BTG"), key=lambda one: (one != "TREAT", one != "ETREAT", one))


@lru_cache(1024)
def _parent(purpose: Purpose, among: tuple[Purpose, ...]) -> Purpose | None:
    """Return the nearest other purpose that covers this one."""
    above = [one for one in among if one != purpose and covers(one, purpose)]
    return next((one for one in above if all(covers(other, one) for other in above)), None)


def _by_value(values: dict[Purpose, T], purposes: Sequence[Purpose]) -> list[tuple[tuple[Purpose, ...], T]]:
    """Group purposes that have the same value, leaving out those that go without saying."""
    grouped: dict[T, list[Purpose]] = {}
    for purpose, value in values.items():
        parent = _parent(purpose, tuple(purposes))
        if parent is None or values.get(parent) != value:
            grouped.setdefault(value, []).append(purpose)
    is_uniform = len(grouped) == 1 and len(values) == len(purposes)
    return [(() if is_uniform else tuple(some), value) for value, some in grouped.items()]


def _rows(
    audiences: Audiences,
    purposes: Sequence[Purpose],
    value_of: Callable[[Reader, Purpose], T],
    is_notable: Callable[[T], bool],
    may_be_notable: Callable[[Reader], bool] = lambda _: True,
) -> Iterator[tuple[Audience, tuple[Purpose, ...], T]]:
    """Yield the rows that a reader of the list needs: what is notable, and the exceptions to that.

    A reader for whom `may_be_notable` is false is evaluated only if a more general row could be mistaken for theirs.
    """
    listed: dict[tuple[Audience, Purpose], T] = {}
    notable: set[Audience] = set()
    computed: dict[Reader, dict[Purpose, T]] = {}
    rows: dict[tuple[Audience, Hashable, tuple[Purpose, ...], T], list[Role]] = {}
    for audience, reader, stands_for in audiences.cases:
        if not (notable or may_be_notable(reader)):
            continue
        chains = audiences.generalisations(audience)
        if not may_be_notable(reader) and all(map(notable.isdisjoint, chains)):
            continue
        if reader not in computed:
            computed[reader] = {purpose: value_of(reader, purpose) for purpose in purposes}
        values, needed = computed[reader], set[Purpose]()
        for purpose, value in values.items():
            general = [_first(listed, chain, purpose) for chain in chains]
            implied = [one for one in general if one is not None]
            if (not general or any(one != value for one in general)) and any(map(is_notable, [value, *implied])):
                needed.add(purpose)
        own = {one: value for one, value in values.items() if any(covers(other, one) for other in needed)}
        listed.update({(audience, purpose): value for purpose, value in own.items()})
        if any(map(is_notable, own.values())):
            notable.add(audience)
        for some, value in _by_value(own, purposes):
            rows.setdefault((replace(audience, roles=()), stands_for, some, value), []).extend(audience.roles)
    found = ((audiences.shown(who, roles), some, value) for (who, _, some, value), roles in rows.items())
    yield from dict.fromkeys(found)


def _first(listed: dict[tuple[Audience, Purpose], T], audiences: Sequence[Audience], purpose: Purpose) -> T | None:
    return next((listed[one, purpose] for one in audiences if (one, purpose) in listed), None)
