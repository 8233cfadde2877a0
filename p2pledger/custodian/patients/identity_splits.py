"""Find the identities that hold two people, and give one of them an identity of their own."""

from collections import Counter
from collections.abc import Iterator, Sequence

from p2pledger.custodian.patients.enrolment_hold import EnrolmentHeld
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import NAMES, Identifier
from p2pledger.custodian.patients.reviews import Review
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16
from p2pledger.wallet.keyring import Custodian


def joined_identities(tables: Tables, custodian: Custodian) -> Iterator[tuple[bytes, list[Identifier]]]:
    """Yield each identity with two identifiers in one system, unless one Patient resource lists both. Blocks."""
    for pid, _ in tables.all(NAMES):
        with tables.reading() as rows:
            patients = EnrolmentRows(rows, custodian)
            held = [one for one in patients.index.identifiers(pid) if patients.own(one) is not None]
            counts = Counter(system for system, _ in {(one.removesuffix("/"), value) for one, value in held})
            doubled = {one for one in held if counts[one[0].removesuffix("/")] > 1}
            is_joined = bool(doubled) and not doubled <= patients.copied_identifiers(pid)
        if is_joined:
            yield pid, held


def split(patients: EnrolmentRows, moved: Sequence[Identifier]) -> tuple[Bytes16, Bytes16]:
    """Move identifiers to a new identity, and return the old pid and the new one. Raises InvalidInput.

    The old identity keeps its log and consents. Nobody knows whose its restrictions are, so they hold for the new one
    too, until a clerk decides the review.
    """
    holders = {patients.own(one) for one in moved}
    old = next(iter(holders))
    if old is None or len(holders) > 1:
        raise InvalidInput("these identifiers must all belong to one identity; 'p2pledger patient joined' lists them")
    bare = {(system.removesuffix("/"), value) for system, value in moved}
    held = patients.index.identifiers(old)
    leaving = [one for one in held if (one[0].removesuffix("/"), one[1]) in bare]
    if len(leaving) == len(held):
        raise InvalidInput("that would leave the identity without an identifier; name only the second person's")
    if patients.hold.is_held():
        raise EnrolmentHeld
    new = patients.new_pid(leaving[0])
    patients.move(old, new, leaving)
    patients.details.forget(old)
    patients.reviews.reopen(Review(new, old, "split"), inherits=True)
    return old, new
