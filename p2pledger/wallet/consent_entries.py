"""Split a consent that both permits and denies into the permission and the restrictions of protocol version 4.

"Everything except this visit" becomes a permission for everything, and a restriction on the visit that holds against
every other permission too. Send all the operations in one transaction, in the order given.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from msgspec.structs import replace

from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ActorOpening, ConsentGrant, PolicyException, actor_commit
from p2pledger.health.consent.denials import WHOLE_CHART, is_whole
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.restrictions import READERS_MAX, ChartPart, NamedReader, PermissionGrant, Restrict
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16, Bytes32
from p2pledger.wallet.consent_replacement import MARK_BYTES

ConsentEntry: TypeAlias = Restrict | PermissionGrant | ConsentGrant
_HANDLES_MAX = 64
_CONVERTED = 2**16
"""The first number of the restrictions of a conversion. The consent's blocks have used the lower ones."""


@dataclass(frozen=True, slots=True)
class ConsentDocument:
    """A consent as its author means it, before it is split."""

    terms: ConsentGrant
    openings: Sequence[ActorOpening]
    """The readers whom it names. A restriction names its readers in public."""
    is_dissent: bool = False
    """Whether a denying base with exceptions means "nobody except", rather than only listing what is permitted."""
    condition: Condition | None = None
    """A condition on the whole chart also holds against the default policy and other permissions."""
    sets_aside: Sequence[Bytes16] = ()
    """The earlier restrictions that are not to apply to its permission."""
    is_condition_local: bool = False
    """Whether the condition limits only this permission, even if that is for the whole chart."""


@dataclass(frozen=True, slots=True)
class OlderEntries:
    """How a consent is granted before protocol version 4."""

    operations: tuple[ReaderBlock | ConsentGrant | ConsentGrantIf, ...]
    unenforced: tuple[Restrict, ...]
    """What it restricts, but the chain does not enforce against other permissions and the default policy."""


def entries_of(document: ConsentDocument) -> tuple[ConsentEntry, ...]:
    """Return the operations that grant a consent. Raise Rejected(E_UNENFORCEABLE) if a restricted reader is unknown."""
    terms = document.terms
    if terms.base == "deny" and not terms.exceptions and document.sets_aside:
        raise InvalidInput("this consent permits nothing, so it cannot set a restriction aside")
    if terms.base == "deny" and not terms.exceptions and not terms.actor_commits:
        return (terms,)  # An objection for all readers is a restriction as it stands.
    names = {actor_commit(one): NamedReader(one.kind, one.handle) for one in document.openings}
    if terms.base == "deny" and not terms.exceptions:
        first, *others = _restrictions(terms, names, terms.actor_commits, terms.purposes, _parts(terms, [terms]))
        return (replace(first, consent_id=terms.consent_id, made_with=None), *_numbered(others, terms))
    own, others = list(_set_aside_by_itself(document, names)), list(_exclusions(terms, names))
    restrictions = _numbered([*own, *others, *_default_off(document)], terms)
    sets_aside = (*document.sets_aside, *(one.consent_id for one in restrictions[: len(own)]))
    permitted = replace(terms, exceptions=()) if terms.base == "permit" else terms
    return (*restrictions, PermissionGrant(permitted, sets_aside, document.condition))


def older_entries_of(document: ConsentDocument, *, has_blocks: bool) -> OlderEntries:
    """Return the operations that grant a consent before protocol version 4. `has_blocks` is true of version 3.

    A reader who is excluded from treatment and from the whole chart is also blocked, which the chain does enforce.
    """
    terms, entries = document.terms, entries_of(document)
    set_aside = {one for entry in entries if isinstance(entry, PermissionGrant) for one in entry.sets_aside}
    restrictions = [one for one in entries if isinstance(one, Restrict)]
    blockable = [
        one for one in restrictions if has_blocks and one.consent_id not in set_aside and _is_total(one, terms)
    ]
    named = dict.fromkeys(reader for one in blockable for reader in one.readers)
    blocks = (
        ReaderBlock(_derived_id(terms, at), terms.pid, terms.capacity, one.kind, one.handle, terms.valid_to_ms)
        for at, one in enumerate(named)
        if one.kind != "role"
    )
    grant = terms if document.condition is None else ConsentGrantIf(terms, document.condition)
    unenforced = (one for one in restrictions if one not in blockable and one.against != "default")
    return OlderEntries((*blocks, grant), tuple(unenforced))


def _is_total(restriction: Restrict, terms: ConsentGrant) -> bool:
    """Return whether a block, which is for every purpose and record, takes away nothing that the patient would miss."""
    purposes = set(restriction.purposes)
    has_every_purpose = not purposes or purposes >= {"TREAT", *terms.purposes}
    has_no_role = all(one.kind != "role" for one in restriction.readers)
    return bool(restriction.readers) and has_no_role and has_every_purpose and not restriction.parts


def conversion_of(document: ConsentDocument) -> tuple[Restrict, ...]:
    """Return restrictions that say in public what a consent from before protocol version 4 denies to salted names.

    The consent stays in force beside them, so its cards go on working. Raises like `entries_of`.
    """
    entries = entries_of(ConsentDocument(document.terms, document.openings, condition=document.condition))
    return tuple(_numbered([one for one in entries if isinstance(one, Restrict)], document.terms, _CONVERTED))


def _set_aside_by_itself(document: ConsentDocument, names: Mapping[Bytes32, NamedReader]) -> Iterator[Restrict]:
    """Yield the restrictions that are meant for every basis but the document's own permission."""
    terms = document.terms
    if document.is_dissent:
        yield from _restrictions(terms, names, terms.actor_commits, terms.purposes, _parts(terms, [terms]))
    elif document.condition is not None and is_whole(terms) and not document.is_condition_local:
        for one in _restrictions(terms, names, terms.actor_commits, terms.purposes, ()):
            yield replace(one, condition=document.condition)


def _exclusions(terms: ConsentGrant, names: Mapping[Bytes32, NamedReader]) -> Iterator[Restrict]:
    """Yield a restriction for each set of readers and purposes that a permitting consent has exceptions for."""
    grouped: dict[tuple[tuple[Bytes32, ...], tuple[Purpose, ...]], list[PolicyException]] = {}
    for one in terms.exceptions if terms.base == "permit" else ():
        grouped.setdefault((one.actor_commits or terms.actor_commits, one.purposes or terms.purposes), []).append(one)
    for (actors, purposes), exceptions in grouped.items():
        yield from _restrictions(terms, names, actors, purposes, _parts(terms, exceptions))


def _default_off(document: ConsentDocument) -> Iterator[Restrict]:
    """In IHE PCF, a Consent that opens only some records to all readers takes the default policy's place."""
    terms = document.terms
    for_all = [terms] if terms.base == "permit" else [one for one in terms.exceptions if not one.actor_commits]
    if not (terms.actor_commits or document.is_dissent or (is_whole(terms) and any(map(is_whole, for_all)))):
        yield from (replace(one, against="default") for one in _restrictions(terms, {}, (), terms.purposes, ()))


def _parts(base: ConsentGrant, denied: Iterable[ConsentGrant | PolicyException]) -> tuple[ChartPart, ...]:
    """Return the denied records. What an exception leaves open is limited by its base, if a part has room for that."""
    parts = []
    for one in denied:
        named = one if one.records or one.authors or one.encounters or len(base.records) > _HANDLES_MAX else base
        compartments = one.compartments or base.compartments
        parts.append(
            ChartPart(
                compartments=compartments if len(compartments or ()) <= _HANDLES_MAX else None,
                labels=one.labels or None,
                months=one.months or base.months,
                classes=one.classes or base.classes,
                records=named.records,
                authors=named.authors,
                encounters=named.encounters,
            )
        )
    return () if WHOLE_CHART in parts else tuple(parts)


def _restrictions(
    terms: ConsentGrant,
    names: Mapping[Bytes32, NamedReader],
    actors: Sequence[Bytes32],
    purposes: tuple[Purpose, ...],
    parts: tuple[ChartPart, ...],
) -> Iterator[Restrict]:
    """Yield one restriction, or several if there are many readers. `_numbered` gives them their ids."""
    if any(one not in names for one in actors):
        raise Rejected(Code.E_UNENFORCEABLE, "the consent excludes a reader whose consent card is missing")
    readers = tuple(names[one] for one in actors)
    period = (terms.valid_from_ms, terms.valid_to_ms)
    for at in range(0, max(len(readers), 1), READERS_MAX):
        some = readers[at : at + READERS_MAX]
        yield Restrict(terms.consent_id, terms.pid, terms.capacity, *period, some, purposes, parts)


def _numbered(restrictions: Sequence[Restrict], terms: ConsentGrant, first: int = 0) -> list[Restrict]:
    return [
        replace(one, consent_id=_derived_id(terms, at), made_with=terms.consent_id)
        for at, one in enumerate(restrictions, first)
    ]


def _derived_id(terms: ConsentGrant, number: int) -> Bytes16:
    """Return an id that begins like the consent's, so that a new version of the document finds it."""
    own = sha256(terms.consent_id + number.to_bytes(4, "big"))
    return Bytes16(terms.consent_id[:MARK_BYTES] + own[: 16 - MARK_BYTES])
