"""Translate a FHIR Consent into an on-chain grant, replacing its references with commitments and handles.

The names file (see `consent_names.py`) resolves the references. If one cannot be resolved, the whole consent is
rejected and the element is named: a consent is never granted with a part left out.
"""

import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar, get_args

from msgspec import structs

from p2pledger.health.consent.contracts import ActorOpening, ConsentGrant, PolicyException, actor_commit
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.restrictions import ChartPart
from p2pledger.health.fhir.clinical_dates import MONTH_FIRST
from p2pledger.health.fhir.origins import IN_THE_NAME_OF, UNKNOWN
from p2pledger.health.fhir.pcf import BYTES_MAX, NamedReference, PcfConsent, Provision, read_consent
from p2pledger.health.records.commitments import FHIR_JSON, SALT_BYTES, commit
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.primitives.text import text_of
from p2pledger.records.consent_names import EXTERNAL, FILES, SEVERAL, Names, unenforceable
from p2pledger.records.manifest import LASTING, copies_name, encounter_name
from p2pledger.records.multi_month import lasting_mark
from p2pledger.records.uncovered_labels import unopened
from p2pledger.wallet.consent_entries import ConsentDocument, ConsentEntry, entries_of
from p2pledger.wallet.consent_replacement import mark_of
from p2pledger.wallet.consents import ConsentCard

_RECORDS_MAX, _NAMED_MAX, _EXCEPTIONS_MAX = 256, 64, 16
"""A consent's limits on records; on authors, encounters and each list in an exception; and on exceptions."""
_LASTING_MAX = _NAMED_MAX * (_EXCEPTIONS_MAX - 2)
"""How many multi-month records can be named. Two exceptions are reserved for the period itself and for its mark."""
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class PreparedConsent:
    """A consent that is ready to submit, with a consent card for each reader that it names."""

    operation: ConsentGrant
    cards: tuple[ConsentCard, ...]
    name: str | None = None
    """The identifier that all versions of this FHIR Consent share."""
    unopened: tuple[str, ...] = ()
    """Warnings about sensitive labels that the consent names but does not actually give access to."""
    is_dissent: bool = False

    def document(self, sets_aside: Sequence[Bytes16] = ()) -> ConsentDocument:
        """Return the consent in the form that `consent_client.grant_operations` takes."""
        openings = [card.actor for card in self.cards if card.actor is not None]
        return ConsentDocument(self.operation, openings, self.is_dissent, sets_aside=sets_aside)

    def entries(self, sets_aside: Sequence[Bytes16] = ()) -> tuple[tuple[ConsentEntry, ...], tuple[ConsentCard, ...]]:
        """Return the operations for protocol version 4, and the cards. A reader who is only excluded needs none."""
        entries, terms = entries_of(self.document(sets_aside)), self.operation
        kept = terms.exceptions if terms.base == "deny" else ()
        named = {*terms.actor_commits, *terms.btg_commits, *(commit for one in kept for commit in one.actor_commits)}
        cards = tuple(card for card in self.cards if card.actor is None or actor_commit(card.actor) in named)
        return entries, cards or (replace(self.cards[0], actor=None),)


@dataclass(frozen=True, slots=True)
class ConsentingPatient:
    """The patient of a consent document, as identified in FHIR and on the chain."""

    reference: str
    """The reference by which the FHIR Consent names the patient, such as `Patient/7`."""
    pid: bytes
    custodian: bytes


def grant_of_document(
    data: bytes,
    patient: ConsentingPatient,
    names: Names,
    default_policy: str,
    *,
    is_guardian: bool = False,
    secret: bytes | None = None,
) -> PreparedConsent:
    """Build the grant that is equivalent to a FHIR Consent. The consent's performer sends it.

    If the author passes a `secret`, `consent_replacement.versions_of` can find this grant when a new version arrives.

    Raises InvalidInput if the data is not a Consent or is about another patient, and Rejected(E_CONSENT_INCOMPLETE) or
    Rejected(E_UNENFORCEABLE) with the offending element.
    """
    read = read_consent(data)
    document = text_of(data, "the consent", BYTES_MAX)
    if read.patient != patient.reference:
        raise InvalidInput(f"the consent is about {read.patient}, not about {patient.reference}")
    if read.default_policy not in (None, default_policy):
        raise unenforceable(
            "Consent.policy[0].uri",
            f"the consent assumes the default policy {read.default_policy}, but the chain's policy is {default_policy}",
        )
    openings = _openings(read, names)
    salt = secrets.token_bytes(SALT_BYTES)
    whole = _scope(read.whole, names, "Consent.provision")
    operation = ConsentGrant(
        consent_id=Bytes16(_new_id(read.name, secret)),
        pid=Bytes16(patient.pid),
        capacity="patient" if read.is_own else "guardian" if is_guardian else "proxy",
        base=read.base,
        actor_commits=_commits(read.whole.actors, openings),
        purposes=_purposes(read.whole, "Consent.provision"),
        compartments=None,
        valid_from_ms=Millis(read.valid_from_ms),
        valid_to_ms=Millis(read.valid_to_ms),
        max_uses=0,
        exceptions=_exceptions(read, names, openings),
        btg=read.btg,
        doc_commit=commit(salt, FHIR_JSON, document.encode()),
        evidence_commit=commit(salt, "text/plain", f"performed by {read.performer}".encode()),
        btg_commits=_commits(read.btg_actors, openings),
        **whole,
    )
    cards = tuple(
        _card(operation, patient.custodian, opening, salt, document) for opening in openings.values() or [None]
    )
    return PreparedConsent(operation, cards, read.name, tuple(unopened(read, names.handles)), read.is_dissent)


def _card(
    operation: ConsentGrant, custodian: bytes, opening: ActorOpening | None, salt: bytes, document: str
) -> ConsentCard:
    """Build the consent card for one of the consent's readers."""
    return ConsentCard(
        consent_id=operation.consent_id,
        pid=operation.pid,
        custodian=custodian,
        actor=opening,
        purposes=operation.purposes,
        compartments=(),
        valid_from_ms=operation.valid_from_ms,
        valid_to_ms=operation.valid_to_ms,
        salt=salt,
        document=document,
    )


def _exceptions(read: PcfConsent, names: Names, openings: Mapping[str, ActorOpening]) -> tuple[PolicyException, ...]:
    element, is_denied, found = "Consent.provision.provision", read.base == "permit", list[PolicyException]()
    for one in read.exceptions:
        scope = _scope(one, names, element, is_denied=is_denied)
        actors, purposes = _commits(one.actors, openings), _purposes(one, element)
        if not is_denied:
            _at_most(_NAMED_MAX, scope["records"], element)
        for part in [*_parts(scope, _copies(one, names)), *_lasting(scope, names, element)] if is_denied else [scope]:
            found.append(PolicyException(actor_commits=actors, purposes=purposes, **part))
    return _at_most(_EXCEPTIONS_MAX, tuple(found), element)


def _copies(one: Provision, names: Names) -> tuple[bytes, ...]:
    """Return the handles that future copies of the named records and their files will get, if they are known."""
    records = [datum.reference for datum in one.data if datum.kind == "record"]
    return tuple(sorted(names.any_under(copies_name(prefix + name) for name in records for prefix in ("", FILES))))


def _parts(scope: dict[str, Any], copies: tuple[bytes, ...]) -> list[dict[str, Any]]:
    """Split a denial into several exceptions that together deny the same records.

    One exception holds a limited number of records, authors and encounters. It also matches only records that are both
    among these *and* in its compartments, so future copies need an exception of their own.
    """
    named = ("records", "authors", "encounters")
    nothing: dict[str, Any] = dict.fromkeys(named, ())
    later = [
        {**scope, **nothing, "compartments": copies[at : at + _NAMED_MAX]} for at in range(0, len(copies), _NAMED_MAX)
    ]
    if all(len(scope[name]) <= _NAMED_MAX for name in named):
        return [scope, *later]
    portions = [(name, at) for name in named for at in range(0, len(scope[name]), _NAMED_MAX)]
    return [{**scope, **nothing, name: scope[name][at : at + _NAMED_MAX]} for name, at in portions] + later


def with_lasting(part: ChartPart, names: Names) -> tuple[tuple[ChartPart, ...], int]:
    """Return a restriction's part and those for what lasted into its period, and how many records do not fit."""
    scope = structs.asdict(part)
    needed = [one for one in names.lasting if one.needs_naming(scope)]
    further = _lasting(scope, replace(names, lasting=tuple(needed[:_LASTING_MAX])), "")
    return (part, *(ChartPart(**one) for one in further)), len(needed[_LASTING_MAX:])


def _lasting(scope: dict[str, Any], names: Names, element: str) -> Iterator[dict[str, Any]]:
    """Yield the extra exceptions that deny records which began before an excluded period and lasted into it."""
    if scope["months"] is None:
        return
    first, last = scope["months"]
    found = sorted((one.months[0], one.record) for one in names.lasting if one.needs_naming(scope))
    if len(found) > _LASTING_MAX:
        raise unenforceable(
            element,
            f"{len(found)} records began before this excluded period and lasted into it; the limit is {_LASTING_MAX}. "
            "Exclude their authors, encounters or classes instead. With protocol version 2, the custodian can mark "
            "them with 'p2pledger record reseal --excluding MONTHS' and then write a new names file",
        )
    for at in range(0, len(found), _NAMED_MAX):
        some = found[at : at + _NAMED_MAX]
        records = tuple(sorted(record for _, record in some))
        months = (some[0][0], some[-1][0])
        yield {**scope, "months": months, "records": records, "authors": (), "encounters": ()}
    if LASTING in names.handles and not scope.get("compartments"):  # The mark would take their place.
        key = names.handles[LASTING]
        later = {"months": (MONTH_FIRST, last), "compartments": tuple(sorted((key, lasting_mark(key, first))))}
        yield from ({**part, **later} for part in _parts(scope, ()))


def _at_most(most: int, parts: tuple[T, ...], element: str) -> tuple[T, ...]:
    if len(parts) > most:
        raise unenforceable(
            element,
            f"this provision is too large for the chain: it expands to {len(parts)} entries (exceptions, or the "
            f"records, authors or encounters that it lists, counting every copy), and the limit is {most}; "
            "list fewer of them in the Consent",
        )
    return parts


def _new_id(name: str | None, secret: bytes | None) -> bytes:
    mark = b"" if name is None or secret is None else mark_of(name, secret)
    return mark + secrets.token_bytes(16 - len(mark))


def _openings(read: PcfConsent, names: Names) -> dict[str, ActorOpening]:
    """Create one salted opening per actor, so that one consent card covers every provision that names the actor."""
    parts = (read.whole.actors, read.btg_actors, *(one.actors for one in read.exceptions))
    found: dict[str, ActorOpening] = {}
    for named in (one for actors in parts for one in actors):
        if named.reference not in found:
            opened: Any = named.kind
            found[named.reference] = ActorOpening(secrets.token_bytes(SALT_BYTES), opened, names.actor(named))
    return found


def _commits(actors: Sequence[NamedReference], openings: Mapping[str, ActorOpening]) -> tuple[bytes, ...]:
    return tuple(sorted({actor_commit(openings[named.reference]) for named in actors}))


def _purposes(one: Provision, element: str) -> tuple[Purpose, ...]:
    known: dict[str, Purpose] = {purpose: purpose for purpose in get_args(Purpose)}
    for purpose in one.purposes:
        if purpose not in known:
            raise unenforceable(f"{element}.purpose", f"{purpose!r} is not a purpose of use")
    return tuple(known[purpose] for purpose in dict.fromkeys(one.purposes))


def _scope(one: Provision, names: Names, element: str, *, is_denied: bool = False) -> dict[str, Any]:
    def named(kind: str) -> tuple[bytes, ...]:
        data = [datum for datum in one.data if datum.kind == kind]
        for datum in data:
            if not is_denied and f"{SEVERAL}{kind}/{datum.reference}" in names.handles:
                raise unenforceable(datum.element, f"the chart has a {datum.reference} from each of several servers")
        found = {handle for datum in data for handle in names.every(kind, datum.reference, datum.element)}
        if data:
            found |= meant_too(kind, [datum.reference for datum in data], names, is_denied=is_denied)
        if kind == "record" and data:
            found |= _files([datum.reference for datum in data], names, is_denied=is_denied)
        if is_denied:
            return tuple(sorted(found))
        return _at_most(_RECORDS_MAX if kind == "record" else _NAMED_MAX, tuple(sorted(found)), element)

    def handles(kind: str, of: Sequence[str] | None, where: str) -> tuple[bytes, ...] | None:
        if of is None:
            return None
        if kind == "label":
            return names.labels(of, f"{element}.{where}", is_denied=is_denied)
        return tuple(sorted(names.handle(kind, name, f"{element}.{where}") for name in of))

    return {
        "labels": handles("label", one.labels, "securityLabel"),
        "classes": handles("class", one.classes, "class"),
        "months": one.months,
        "records": named("record"),
        "authors": named("author"),
        "encounters": named("encounter"),
    }


def _files(references: Sequence[str], names: Names, *, is_denied: bool) -> set[bytes]:
    """Return the handles of these records' files.

    A permission leaves out a file that another record has too, and one that only shares its id with a record's file.
    """
    keys = {FILES + one for one in references}
    if is_denied:
        return names.any_under(keys)
    own = {one for key in keys for one in names.any_under([key]) - names.any_under([EXTERNAL + key])}
    return own - names.any_under(name for name in names.handles if name.startswith(FILES) and name not in keys)


def meant_too(kind: str, references: Sequence[str], names: Names, *, is_denied: bool) -> set[bytes]:
    """Return the extra handles that naming these authors or encounters implies (see `fhir.origins`).

    A denial also covers records whose author or encounter is unknown, and those written on a named organisation's
    behalf. A permission for an author applies on whoever's behalf the author wrote.
    """
    of_roles = f"{kind}/{IN_THE_NAME_OF}"
    if is_denied:
        meant = {f"{kind}/{UNKNOWN}", f"{kind}/{encounter_name(UNKNOWN)}", *(of_roles + one for one in references)}
    else:
        meant = {name for name in names.handles if name.startswith(of_roles)}
    return names.any_under(meant)
