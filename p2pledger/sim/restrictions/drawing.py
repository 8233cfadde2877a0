"""Draw consents and requests. There are few compartments, labels and purposes, so that they often meet."""

import hashlib
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, TypeVar

from msgspec.structs import replace

from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import AccessRequest, ActorOpening, ConsentGrant, PolicyException, actor_commit
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.record_versions import explained
from p2pledger.health.consent.restrictions import ChartPart, NamedReader, Restrict
from p2pledger.health.policies.conditions import Condition
from p2pledger.health.vocabulary import Capacity
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.sim.checker.consents.policies import TEMPLATE
from p2pledger.sim.clinic import COMPARTMENTS, Person
from p2pledger.sim.restrictions.cast import Cast

T = TypeVar("T")

YEAR_MS = 365 * DAY_MS
LABELS = (b"sensitive label1", b"sensitive label2")
_HANDLES = (b"the first handle", b"a second handle.")
"""They serve as classes, authors and encounters."""
_MONTHS = ((202601, 202603), (202603, 202606), (202607, 202612))
_NAMED_PURPOSES: Sequence[tuple[Purpose, ...]] = (("TREAT",), ("TREAT",), ("HRESCH",), ("ETREAT",), ("COC",))
_ASKED_PURPOSES: Sequence[Purpose] = ("TREAT",) * 5 + ("COC", "COC", "ETREAT", "HRESCH", "BIORCH", "BIORCH")
_SALT = b"\7" * 32


class Drawer:
    """A source of random operations."""

    def __init__(self, cast: Cast, chance: Random, wall_ms: Callable[[], int]) -> None:
        self._cast, self._chance, self._wall_ms = cast, chance, wall_ms
        self._count = 0

    def fresh(self) -> Bytes16:
        """Return a new id."""
        self._count += 1
        return hashlib.sha256(b"restrictions %d" % self._count).digest()[:16]

    def rarely(self, share: float = 0.1) -> bool:
        """Return True in this share of the calls."""
        return self._chance.random() >= 1 - share

    def _some(self, values: Sequence[T]) -> tuple[T, ...]:
        return tuple(sorted(self._chance.sample(values, self._chance.randint(1, 2))))  # type: ignore[type-var]

    # Consents

    def everything(self, patient: Person) -> ConsentGrant:
        """Return terms that permit everything to all readers for a year."""
        return ConsentGrant(
            consent_id=self.fresh(),
            pid=patient.did,
            capacity="patient",
            base="permit",
            actor_commits=(),
            purposes=("ETREAT", "HRESCH", "PATRQT", "TREAT"),
            compartments=None,
            months=None,
            valid_from_ms=Millis(0),
            valid_to_ms=Millis(self._wall_ms() + YEAR_MS),
            max_uses=0,
            exceptions=(),
            btg="policy",
            doc_commit=b"\1" * 32,
            evidence_commit=b"\2" * 32,
        )

    def partial(self, patient: Person, capacity: Capacity) -> ConsentGrant:
        """Draw terms that open only some records to all readers, and so take the default policy's place."""
        return replace(self.everything(patient), capacity=capacity, compartments=self._some(COMPARTMENTS[:3]))

    def permission(self, patient: Person, capacity: Capacity) -> ConsentGrant:
        """Draw terms that only permit. Half of them are for all readers."""
        chance, (from_ms, to_ms), terms = self._chance, self._period(), self.everything(patient)
        return replace(
            terms,
            capacity=capacity,
            actor_commits=self.cards() if self.rarely(0.5) else (),
            purposes=chance.choice(_NAMED_PURPOSES) if self.rarely(0.3) else terms.purposes,
            valid_from_ms=from_ms,
            valid_to_ms=to_ms,
            max_uses=chance.choice([0, 0, 0, 0, 2]),
            **(self._limit() if self.rarely(0.35) else {}),
        )

    def mixed(self, patient: Person, capacity: Capacity) -> ConsentGrant:
        """Draw terms in any of the forms of earlier releases. Some deny something to a salted name."""
        terms = self.permission(patient, capacity)
        exception = PolicyException(self.cards() if self.rarely(0.2) else (), **self._limit())
        return self._chance.choice(
            [
                terms,
                replace(terms, exceptions=(exception,)),
                replace(terms, exceptions=(exception,)),
                replace(terms, base="deny"),
                replace(terms, base="deny", exceptions=(exception,)),
            ]
        )

    def restriction(self, patient: Person, capacity: Capacity) -> Restrict:
        """Draw a restriction without a condition."""
        chance = self._chance
        parts = [ChartPart(**self._limit()) for _ in range(chance.choice([0, 0, 1, 1, 2]))]
        return Restrict(
            self.fresh(),
            patient.did,
            capacity,
            *self._period(),
            readers=tuple(self._public_name() for _ in range(chance.choice([0, 0, 1, 1, 2]))),
            purposes=chance.choice(_NAMED_PURPOSES) if self.rarely(0.35) else (),
            parts=tuple(parts),
            against="default" if self.rarely(0.2) else "everything",
        )

    def block(self, patient: Person, capacity: Capacity) -> ReaderBlock:
        name = self._public_name()
        kind = "group" if name.kind == "role" else name.kind
        return ReaderBlock(self.fresh(), patient.did, capacity, kind, name.handle, self._period()[1])

    def condition(self) -> Condition:
        return Condition(TEMPLATE, (self._chance.randint(1, 3),))

    def _period(self) -> tuple[Millis, Millis]:
        """Draw a period. A few begin or end in some days, or outlast any proxy's powers."""
        begins, ends = self._chance.choice([*[(-1, 365)] * 8, (-1, 3), (-1, 3), (3, 365), (-1, 9_000)])
        return Millis(self._wall_ms() + begins * DAY_MS), Millis(self._wall_ms() + ends * DAY_MS)

    def _limit(self) -> dict[str, Any]:
        """Draw one of the fields that limit a scope."""
        chance = self._chance
        name = chance.choice(["compartments"] * 3 + ["labels"] * 3 + ["months", "classes", "authors", "encounters"])
        if name == "months":
            return {name: chance.choice(_MONTHS)}
        if name == "compartments":
            return {name: self._some(COMPARTMENTS[:3])}
        return {name: (chance.choice(LABELS if name == "labels" else _HANDLES),)}

    def _public_name(self) -> NamedReader:
        cast, chance = self._cast, self._chance
        names = cast.names(chance.choice(cast.staff))
        return chance.choice([names[0], *names])

    def cards(self) -> tuple[bytes, ...]:
        """Draw the salted names of most of the staff."""
        return tuple(sorted({actor_commit(self._card(one)) for one in self._chance.sample(self._cast.staff, 3)}))

    def _card(self, reader: Person) -> ActorOpening:
        name = self._cast.names(reader)[0 if reader in (self._cast.physician, self._cast.researcher) else 2]
        return ActorOpening(_SALT, name.kind, name.handle)

    # Requests

    def request(self, reader: Person, patient: Person) -> AccessRequest:
        """Draw a request, which still lacks its proof of possession. A few show somebody else's card."""
        chance, cast = self._chance, self._cast
        label = chance.choice([*LABELS, *LABELS, explained(LABELS[0])])
        shown = reader if reader in cast.roles and not self.rarely() else chance.choice(cast.staff)
        classes, authors, encounters = ((chance.choice(_HANDLES),) if self.rarely(0.7) else () for _ in range(3))
        return AccessRequest(
            access_id=self.fresh(),
            organisation=cast.organisation(reader),
            pid=patient.did,
            basis=None,
            purpose=chance.choice(_ASKED_PURPOSES),
            actor_opening=self._card(shown) if self.rarely(0.75) else None,
            scope_commit=self.fresh() * 2,
            n_records=chance.randint(1, 5),
            compartments=self._some(COMPARTMENTS[:3]),
            labels=(label,) if self.rarely(0.35) else (),
            months=chance.choice([None, *_MONTHS]),
            reader_eph_x25519=cast.gateway.key.public,
            pop=bytes(64),
            not_after_ms=Millis(self._wall_ms() + 300_000),
            classes=classes,
            authors=authors,
            encounters=encounters,
        )

    def plain_request(self, reader: Person, patient: Person) -> AccessRequest:
        """Draw a request that the default policy would allow a clinician."""
        return replace(self.request(reader, patient), purpose="TREAT", labels=())

    def by_proxy(self, proxy: Person, patient: Person) -> AccessRequest:
        """Draw a proxy's request, which is more often for sensitive records."""
        purpose = self._chance.choice(("FAMRQT", "FAMRQT", "PWATRNY"))
        return replace(self.request(proxy, patient), purpose=purpose, labels=LABELS[:1] if self.rarely(0.75) else ())
