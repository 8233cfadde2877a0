"""Describe the excluded visits, records and classes that a record belongs to, for the hospital's judge.

A Merkle leaf has room for one visit and one class, and cannot know of a report that arrives later. The chain is told
only about the record itself, and the hospital tests the patient's restrictions against its wholes as well.
"""

from collections.abc import Collection, Iterable

from msgspec import structs

from p2pledger.health.consent.contracts import AccessRequest, Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.denials import Denial
from p2pledger.health.fhir.kept_protection import Restricted
from p2pledger.primitives.codec import Value


class Whole(Value, frozen=True):
    """Some visits and records, by the handles with which consents name them."""

    encounters: frozenset[bytes] = frozenset()
    records: frozenset[bytes] = frozenset()
    compartments: frozenset[bytes] = frozenset()
    """The handles that stand for all copies of those records."""
    is_in_doubt: bool = False
    """Whether the record merely might belong to them."""
    is_corrected: bool = False
    """Whether that doubt comes from a correction (`fhir.correction_tags`), so that no further update may resolve it."""
    classes: frozenset[bytes] = frozenset()
    """If given, the whole is a class (`compartments.further_classes`), and `compartments` are the record's in it."""
    is_by_loss: bool = False
    """Whether the doubt comes from links that are lost or cannot be read, so that a repair may confirm it."""
    authors: frozenset[bytes] = frozenset()
    month: int | None = None
    """This and `authors` are those of another copy of the record (`loss_copies`)."""

    @staticmethod
    def excluded_by(consents: Iterable[Consent]) -> "Whole":
        """Return all that consents deny to any reader, given in the form of `older_form.with_exclusions`."""
        scopes = denied_scopes(consents)
        records = frozenset(handle for one in scopes for handle in one.records)
        copies = frozenset(handle for one in scopes for handle in one.compartments or () if records)
        return Whole(frozenset(handle for one in scopes for handle in one.encounters), records, copies)

    @staticmethod
    def denied_by(denials: Iterable[Denial]) -> "Whole":
        """Return the visits and records that these denials name for their own identity."""
        parts = [one.part for one in denials if not one.is_merged]
        records = frozenset(handle for one in parts for handle in one.records)
        copies = frozenset(handle for one in parts for handle in one.compartments or () if records)
        return Whole(frozenset(handle for one in parts for handle in one.encounters), records, copies)

    def __bool__(self) -> bool:
        return bool(self.encounters or self.records or self.compartments)

    def visits_among(self, handles: Iterable[bytes]) -> set["Whole"]:
        """Return a whole for each of these visits that is in this one."""
        return {Whole(frozenset([one])) for one in self.encounters.intersection(handles)}

    def record_among(self, record: bytes, copies: bytes) -> set["Whole"]:
        """Return a whole for the record with these two handles, if it is in this one."""
        found = Whole(records=self.records & {record}, compartments=self.compartments & {copies})
        return {found} if found else set()

    def in_doubt(self, *, is_corrected: bool = False) -> "Whole":
        """Return the whole of a record that might belong to any of this."""
        return structs.replace(self, is_in_doubt=True, is_corrected=is_corrected)

    def by_lost_link(self) -> "Whole":
        """Return the whole of a record that a lost link might tie to one with this whole."""
        return structs.replace(self.in_doubt(), is_by_loss=self.may_be_stated)

    @property
    def may_be_stated(self) -> bool:
        """Whether the chart ties the record to this, did so before a correction, or may do so after a repair."""
        return self.is_by_loss or self.is_corrected or not self.is_in_doubt


OF_FORMER_DUPLICATE = Whole(records=frozenset([b""]))
"""Stands for what a former duplicate hides, when a record that belongs to it is updated.

The update keeps the record's links. It may name another visit, which settles whose record it is.
"""


def denied_scopes(consents: Iterable[Consent]) -> list[ConsentGrant | PolicyException]:
    """Return the parts of a chart that consents deny to any reader. They are given as for `Whole.excluded_by`."""
    scopes = list[ConsentGrant | PolicyException]()
    for terms in (one.terms for one in consents if one.revoked is None):
        scopes += terms.exceptions if terms.base == "permit" else [terms]
    return scopes


def denied_classes(consents: Iterable[Consent]) -> frozenset[bytes]:
    """Return the handles of the classes and compartments that consents deny to any reader."""
    return frozenset(x for one in denied_scopes(consents) for x in (*(one.classes or ()), *(one.compartments or ())))


def class_among(denied: Collection[bytes], handle: bytes, compartments: Collection[bytes]) -> set[Whole]:
    """Return a whole for the class with these handles, if any of them is denied."""
    is_denied = any(one in denied for one in (handle, *compartments))
    return {Whole(compartments=frozenset(compartments), classes=frozenset([handle]))} if is_denied else set()


def restricts_by_origin(consents: Iterable[Consent]) -> bool:
    """Return whether consents deny a visit, a record, an author, a period or a class, which an update could leave."""
    scopes = denied_scopes(consents)
    return any(x.encounters or x.records or x.authors or x.months or x.classes or x.compartments for x in scopes)


def restricted(consents: Iterable[Consent], wholes: Iterable[Whole], handles: Collection[bytes]) -> Restricted:
    """Return how consents cover a record, given its wholes and the handles of its authors, class and compartment."""
    scopes, certain = denied_scopes(consents), [one for one in wholes if one.may_be_stated]
    handles = {*handles, *(x for one in certain if one.classes for x in (*one.classes, *one.compartments))}
    return Restricted(
        by_visit=any(one.encounters for one in certain),
        by_record=any(one.records or (one.compartments and not one.classes) for one in certain),
        by_author=any(handle in handles for one in scopes for handle in one.authors),
        by_class=any(x in handles for one in scopes for x in (*(one.classes or ()), *(one.compartments or ()))),
        periods={one.months for one in scopes if one.months},
        by_former_duplicate=OF_FORMER_DUPLICATE in certain,
    )


def with_wholes(request: AccessRequest, wholes: Collection[Whole]) -> AccessRequest:
    """Return a request as restrictions must see it. What it leaves undeclared already matches every restriction."""
    months = [*(request.months or ()), *(one.month for one in wholes if one.month is not None)]
    return structs.replace(
        request,
        months=request.months and (min(months), max(months)),
        authors=request.authors and (*request.authors, *(x for one in wholes for x in one.authors)),
        encounters=request.encounters and (*request.encounters, *(x for one in wholes for x in one.encounters)),
        records=request.records and (*request.records, *(x for one in wholes for x in one.records)),
        classes=request.classes and (*request.classes, *(x for one in wholes for x in one.classes)),
        compartments=(*request.compartments, *(x for one in wholes for x in one.compartments)),
    )
