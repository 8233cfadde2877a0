"""Enter an imported identifier table, without joining two people or parting a patient from her restrictions."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import Identifier, Person
from p2pledger.custodian.patients.reviews import Review
from p2pledger.primitives.errors import P2PLedgerError

_IN_FLIGHT = 8


@dataclass(slots=True)
class ImportResult:
    """What an import did."""

    imported: int = 0
    moved: int = 0
    """How many of the imported identifiers belonged to another pid before."""
    refused: dict[Identifier, str] = field(default_factory=dict)


def import_identifiers(patients: EnrolmentRows, people: Mapping[Identifier, Person]) -> ImportResult:
    """Enter each row that is safe, and return the reasons for the others."""
    result = ImportResult()
    for identifier, person in people.items():
        before, known = patients.index.find(identifier), patients.own(identifier)
        if before != person:
            if (reason := _objection(patients, identifier, person, people)) is not None:
                result.refused[identifier] = reason
                continue
            if known is not None and person.custodian == patients.custodian.organisation:
                patients.move(known, person.pid, [identifier])
                patients.reviews.add(Review(person.pid, known, "import", identifier), inherits=True)
            else:
                patients.index.enter({identifier: person})
            result.moved += before is not None
        result.imported += 1
    return result


async def unregistered(ledger: LedgerClient, people: Iterable[Person]) -> list[Person]:
    """Return those who are not their custodian's patients on the chain. Raises Unavailable."""
    left, unknown, failures = [*people], list[Person](), list[P2PLedgerError]()

    async def work() -> None:
        while left and not failures:
            person = left.pop()
            try:
                found = await ledger.identity(person.pid)
            except P2PLedgerError as error:
                failures.append(error)
                return
            if found is None or (found.kind, found.organisation) != ("patient", person.custodian):
                unknown.append(person)

    async with trio.open_nursery() as nursery:
        for _ in range(_IN_FLIGHT):
            nursery.start_soon(work)
    if failures:
        raise failures[0]
    return sorted(unknown, key=lambda one: one.pid)


def _objection(
    patients: EnrolmentRows, identifier: Identifier, person: Person, people: Mapping[Identifier, Person]
) -> str | None:
    system, value = identifier
    known = patients.own(identifier)
    if known is not None and person.pid in patients.merges.group(known):
        return None
    held = (one for one in patients.index.identifiers(person.pid) if people.get(one, person) == person)
    if any(one[0].removesuffix("/") == system.removesuffix("/") and one[1] != value for one in held):
        return "this pid already has another value in this system, and two records never share an identity"
    if known is None or not patients.was_enrolled_here(known):
        return None
    if person.custodian != patients.custodian.organisation:
        return f"this patient is enrolled here, as {known.hex()}"
    patients.reviews.add(Review(person.pid, known, "import", identifier))
    return (
        f"this patient is already enrolled, with her own log and forms. If the pid is hers, run 'p2pledger patient "
        f"merge {person.pid.hex()} {known.hex()}', and import the table again"
    )
