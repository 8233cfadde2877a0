"""Describe a consent's exceptions in words, with names if its consent card includes the FHIR document."""

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.client.plurals import counted
from p2pledger.health.consent.contracts import ConsentGrant, PolicyException
from p2pledger.health.fhir.clinical_dates import MONTH_FIRST, MONTH_LAST
from p2pledger.health.fhir.pcf import PcfConsent, Provision, read_consent
from p2pledger.health.fhir.sensitivity import SENSITIVE
from p2pledger.primitives.errors import InvalidInput
from p2pledger.wallet.consents import ConsentCard

_NAMED = {"record": "{}", "author": "what {} wrote", "encounter": "what belongs to {}"}


def exceptions(terms: ConsentGrant, card: ConsentCard | None) -> str:
    """Describe a consent's exceptions, such as `records from 2022-01 to 2022-12`. Empty if it has none."""
    named = _of_document(card)
    if named:
        named = named if terms.base == "permit" else _permitted(named, [one.labels for one in terms.exceptions])
        return " or ".join(_named(one) + _purposes(one.purposes, terms) for one in named)
    told = [one for one in terms.exceptions if not _is_of_later_ones(one, terms.exceptions)]
    return " or ".join(_counted(one) + _purposes(one.purposes, terms) for one in told)


def opens_sensitive(terms: ConsentGrant, card: ConsentCard | None) -> bool:
    """Return whether a permitting consent's labels cover any sensitive record, as far as its consent card shows."""
    document = _document(card)
    return document is None or _opened(document.whole, [terms.labels]).labels != ()


def _opened(permission: Provision, on_chain: Sequence[Sequence[bytes] | None]) -> Provision:
    """Return what a permission really covers. Under protocol version 1, it covers no sensitive record without `R`.

    Later versions add implied labels to the grant, so a different label count shows that it covers what it names.
    """
    labels = permission.labels
    is_limited = labels is not None and "R" not in labels and len(labels) in {len(one or ()) for one in on_chain}
    return dataclasses.replace(permission, labels=()) if is_limited else permission


def _permitted(permissions: Sequence[Provision], on_chain: Sequence[Sequence[bytes] | None]) -> Sequence[Provision]:
    """Return what these permissions cover, omitting those for named readers that repeat one for everybody."""
    opened = [_opened(one, on_chain) for one in permissions]
    return [one for one in opened if not one.actors or dataclasses.replace(one, actors=()) not in opened]


def _is_of_later_ones(one: PolicyException, others: Sequence[PolicyException]) -> bool:
    """Return whether an exception only extends another to future records: copies, or records that span months."""
    rest = replace(one, compartments=None)
    return one.compartments is not None and any(
        (other.records and replace(other, records=(), authors=(), encounters=()) == rest)
        or (other.months is not None and replace(other, months=(MONTH_FIRST, other.months[1])) == rest)
        for other in others
    )


def _of_document(card: ConsentCard | None) -> Sequence[Provision]:
    document = _document(card)
    return () if document is None else document.exceptions


def _document(card: ConsentCard | None) -> PcfConsent | None:
    if card is None or card.document is None:
        return None
    try:
        return read_consent(card.document.encode())
    except InvalidInput:  # release 0.1.0 granted documents that are refused today
        return None


def _purposes(own: Sequence[str], terms: ConsentGrant) -> str:
    """Return a phrase with an exception's purposes, if they differ from the consent's."""
    return f" for {', '.join(own)}" if own and set(own) != set(terms.purposes) else ""


def _named(one: Provision) -> str:
    parts = [_NAMED[datum.kind].format(datum.reference) for datum in one.data]
    parts += [f"records of class {name}" for name in one.classes or ()]
    return _sentence(parts, one.labels, one.months, ", ".join(actor.reference for actor in one.actors))


def _counted(one: PolicyException) -> str:
    kinds = [
        (one.compartments, "part of the chart", "parts of the chart"),
        (one.classes, "kind of records", "kinds of records"),
        (one.records, "single record", "single records"),
    ]
    parts = [counted(len(handles), singular, plural) for handles, singular, plural in kinds if handles]
    # Give no counts: one author can have several handles, and so can unknown authors.
    parts += ["records by some authors"] if one.authors else []
    parts += ["records of some encounters"] if one.encounters else []
    labels = None if one.labels is None else ("",) * len(one.labels)
    return _sentence(parts, labels, one.months, counted(len(one.actor_commits), "reader") if one.actor_commits else "")


def _sentence(parts: Sequence[str], labels: Sequence[str] | None, months: tuple[int, int] | None, readers: str) -> str:
    words = [_labelled(labels)] if labels is not None or not parts else []
    words += [", ".join(parts)] if parts else []
    return (
        " among ".join(words)
        + ("" if months is None else f" {period(months)}")
        + (f" for {readers}" if readers else "")
    )


def period(months: tuple[int, int]) -> str:
    """Format a range of months: `from 2022-01 to 2022-12`, `from 2022-01 on` or `up to 2022-12`."""
    first, last = (f"{month // 100}-{month % 100:02}" for month in months)
    if months[1] == MONTH_LAST:
        return f"from {first} on"
    return f"up to {last}" if months[0] == MONTH_FIRST else f"from {first} to {last}"


def _labelled(labels: Sequence[str] | None) -> str:
    if labels is None:
        return "records"
    is_told = bool(labels) and "" not in labels and not set(labels) >= SENSITIVE
    return "sensitive records" + f" ({', '.join(labels)})" * is_told if labels else "normal records"
