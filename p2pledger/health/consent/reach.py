"""Work out how much of a chart a reader can see, and why, from the consents alone.

This asks `rule` about whole scopes instead of single requests. The result depends on no record. It errs only towards
"some": where it says "all" or "none", every request is allowed or denied.
"""

from collections.abc import Iterator, Sequence
from typing import Literal

from msgspec.structs import replace

from p2pledger.health.consent import evaluator
from p2pledger.health.consent.contracts import AccessRequest, Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.denials import Denial, is_whole
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.rule import ConsentRule, verdict_of
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import Bytes32, Millis

_OTHER = b"\xff" * 16
"""Stands for every handle that no consent names."""
_BLANK = bytes(32)


class Reach(Value, frozen=True):
    """What a reader can see for one purpose, of either the normal or the sensitive records."""

    extent: Literal["all", "some", "none"]
    through: tuple[bytes | None, ...] = ()
    """The permissions that open something. None stands for the default policy."""
    limited_by: tuple[bytes, ...] = ()
    """The restrictions that close some or all of what a permission or the default policy would open."""
    conditions: tuple[bytes, ...] = ()
    """The permissions and restrictions whose conditions must agree."""


class _Offer(Value, frozen=True):
    """Records that one permission or the default policy would open, described as a request for all of them."""

    permission: bytes | None
    request: AccessRequest
    is_whole: bool
    actor: Bytes32 | None
    """The name under which the reader would ask."""


class ReachQuery(Value, frozen=True):
    """The question of what one reader can see for one purpose, with every consent card that `rule` knows."""

    rule: ConsentRule
    reader: Reader
    purpose: Purpose
    setting: EvaluationContext

    def normal(self) -> Reach:
        """Return the reach over records without sensitive labels."""
        return self._reach(is_sensitive=False)

    def sensitive(self) -> Reach:
        """Return the reach over records with sensitive labels."""
        return self._reach(is_sensitive=True)

    def _reach(self, *, is_sensitive: bool) -> Reach:
        denials = self.rule.denials_for(self.reader, self.purpose, self.setting.time_ms)
        through, limits, conditions, is_all = list[bytes | None](), list[bytes](), list[bytes](), False
        for offer in self._offers(denials, is_sensitive=is_sensitive):
            binding = [one for one in self.rule.binding(denials, offer.permission) if one.touches(offer.request)]
            denying = [one for one in binding if not one.is_conditional and not self._is_waived(one, offer)]
            limits += (one.id for one in denying)
            if not any(self._closes(one, offer) for one in denying):
                through.append(offer.permission)
                own = [offer.permission] if offer.permission in self.rule.held.conditional else []
                conditions += filter(None, (*own, *(one.id for one in binding if one.is_conditional)))
                is_all = is_all or (offer.is_whole and not denying)
        extent: Literal["all", "some", "none"] = "all" if is_all else "some" if through else "none"
        return Reach(extent, tuple(dict.fromkeys(through)), _once(() if is_all else limits), _once(conditions))

    def _is_waived(self, denial: Denial, offer: _Offer) -> bool:
        return any(not verdict_of(one, offer.request, offer.actor, self.setting.time_ms) for one in denial.unless)

    def _closes(self, denial: Denial, offer: _Offer) -> bool:
        """Return whether a denial covers all of an offer."""
        # What a permission exempts from turning the default off is that permission's own offer, if it is a basis here.
        is_own = denial.unless and denial.is_default_only and not denial.is_merged
        own = self.rule.permissions(self.reader) if is_own else ()
        exempting = (one for one in denial.unless if self._is_usable(one) and one not in own)
        if any(any(self._scopes(one.terms, offer.actor)) for one in exempting):
            return False
        request = offer.request
        has_labels = not isinstance(denial.labels, frozenset) or denial.labels.issuperset(request.labels)
        return has_labels and denial.contains(request)

    def _offers(self, denials: Sequence[Denial], *, is_sensitive: bool) -> Iterator[_Offer]:
        scopes = [scope for one in denials for scope in (one.part, one.within)]
        compartments = (_OTHER, *(handle for one in scopes for handle in one.compartments or ()))
        labels = (_OTHER, *(label for one in denials if isinstance(one.labels, frozenset) for label in one.labels))
        everything = replace(self._request(), compartments=compartments, labels=labels if is_sensitive else ())
        opened = (evaluator.presented_actor(one, self.reader) for one in self.rule.openings)
        usable = [*filter(self._is_usable, self.rule.permissions(self.reader))]
        places: dict[Bytes32 | None, list[int]] = {}  # One reader can have hundreds of permissions, each with a card.
        for place, consent in enumerate(usable):
            for name in consent.terms.actor_commits or (None,):
                places.setdefault(name, []).append(place)
        is_default = not evaluator.by_default(everything, self.reader, self.setting).code
        for actor in dict.fromkeys((None, *opened)):
            for consent in (usable[place] for place in sorted({*places.get(None, ()), *places.get(actor, ())})):
                for offered in self._scopes(consent.terms, actor):
                    is_all = all(is_whole(one) and (one.labels is None or not is_sensitive) for one in offered)
                    requests = (one for one in _narrowed(everything, offered) if bool(one.labels) == is_sensitive)
                    yield from (_Offer(consent.terms.consent_id, one, is_all, actor) for one in requests)
            if is_default:
                yield _Offer(None, everything, is_whole=True, actor=actor)

    def _is_usable(self, consent: Consent) -> bool:
        terms = consent.terms
        has_uses = not terms.max_uses or consent.uses < terms.max_uses
        return has_uses and consent.is_in_force(self.setting.time_ms) and evaluator.serves(terms.purposes, self.purpose)

    def _scopes(self, terms: ConsentGrant, actor: Bytes32 | None) -> Iterator[Sequence[ConsentGrant | PolicyException]]:
        """Yield what a consent permits under this name, as lists of scopes that a record must all be in."""
        if not evaluator.is_named(terms.actor_commits, actor):
            return
        if terms.base == "permit":
            yield (terms,)
        for part in terms.exceptions if terms.base == "deny" else ():
            if evaluator.is_named(part.actor_commits, actor) and evaluator.serves(part.purposes, self.purpose):
                yield (terms, part)

    def _request(self) -> AccessRequest:
        """Return a request that declares nothing."""
        return AccessRequest(
            access_id=bytes(16),
            organisation=self.reader.organisation,
            pid=self.rule.held.pid,
            basis=None,
            purpose=self.purpose,
            actor_opening=None,
            scope_commit=_BLANK,
            n_records=1,
            compartments=(_OTHER,),
            labels=(),
            months=None,
            reader_eph_x25519=_BLANK,
            pop=bytes(64),
            not_after_ms=Millis(0),
        )


def _narrowed(request: AccessRequest, scopes: Sequence[ConsentGrant | PolicyException]) -> Iterator[AccessRequest]:
    """Narrow a request to scopes. Records, authors and encounters are alternatives, so each gets a request."""
    if not scopes:
        yield request
        return
    scope, rest = scopes[0], scopes[1:]
    if scope.compartments == () or scope.classes == ():
        return
    request = replace(
        request,
        compartments=scope.compartments or request.compartments,
        classes=scope.classes or request.classes,
        months=scope.months or request.months,
        labels=request.labels and (request.labels if scope.labels is None else scope.labels),
    )
    named = {"records": scope.records, "authors": scope.authors, "encounters": scope.encounters}
    for one in [replace(request, **{name: handles}) for name, handles in named.items() if handles] or [request]:
        yield from _narrowed(one, rest)


def _once(ids: Sequence[bytes]) -> tuple[bytes, ...]:
    return tuple(dict.fromkeys(ids))
