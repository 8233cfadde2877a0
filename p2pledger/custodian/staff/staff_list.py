"""An organisation's staff list: who may sign in, in which role, and who may break the glass.

The list is a CSV table (`list_csv.py`) or a SCIM export (`list_scim.py`). Each row is one contract, and a person can
have several. A row grants only what its values are known to mean (`list_rules.py`).

A row that cannot be understood grants nothing and is reported, while the other rows still count. Only a fault that
makes the whole list doubtful, such as a missing header, one page of a longer export or no usable row at all, makes the
list unusable. `list_file.py` decides what happens then.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import get_args

from p2pledger.custodian.staff.list_csv import read_csv
from p2pledger.custodian.staff.list_rows import Meaning, PersonIds, Reading, StaffRow, folded_subject
from p2pledger.custodian.staff.list_rules import DEFAULT_RULES, RULES_FILE, StaffRules
from p2pledger.custodian.staff.list_scim import read_export
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import InvalidInput

GATEWAY = "gateway"
"""The subject under which an organisation's gateways register themselves. No person can sign in with it."""
_UNKNOWN_MIN = 10
"""If this many people have an unknown role or status, and nobody has access, the export has the wrong column."""


@dataclass(frozen=True, slots=True)
class ListedPerson:
    """The role and the period that one employment contract on the staff list gives a person."""

    role: Role
    until_ms: int | None
    """The first instant after the employment, or None if no end is known."""
    emergency: str | None
    """The group in which the person may break the glass."""
    since_ms: int | None = None
    """The first instant of the employment, if the list gives one."""
    name: str = field(default="", compare=False)
    """The name that access logs show, if the list gives one."""
    original_names: tuple[str, ...] = field(default=(), compare=False)
    """The names from which the person's groups and keys are derived. `custodian/staff/accounts.py` adds them."""
    mark: Callable[[bytes], bytes] | None = field(default=None, compare=False)
    """If the account was renamed or reused, returns what a did's credential must carry
    (`custodian/staff/account_marks.py`).
    """

    def works_at(self, now_ms: int) -> bool:
        """Return whether the employment contract is in force at this time."""
        has_begun = self.since_ms is None or self.since_ms <= now_ms
        return has_begun and (self.until_ms is None or now_ms < self.until_ms)


@dataclass(frozen=True, slots=True)
class StaffList:
    """A parsed staff list."""

    contracts: Mapping[str, tuple[ListedPerson, ...]]
    """Each person's employment contracts, keyed by their name at the identity provider.

    People who are inactive, or whose role the ledger does not have, have no contracts.
    """
    problems: tuple[str, ...] = ()
    """The rows and columns that were not understood, each with its place and the reason. No cell is quoted."""
    without_role: int = 0
    """The number of active rows whose role the ledger does not have, such as cooks."""
    readings: Mapping[Reading, frozenset[str]] = field(default_factory=dict)
    """Each value that was found, with the subjects of the people who have it."""
    subjects: frozenset[str] = frozenset()
    """Everybody who has a row, whatever it says."""
    unusable: str = ""
    """Why the list as a whole must not be applied, if its rows show that the export has failed."""
    ids: Mapping[str, PersonIds] = field(default_factory=dict)
    """What tells the accounts' holders apart, for those of whom the list says anything."""
    scim_users: frozenset[str] = frozenset()
    """The ids of all users that were pushed, including deleted ones."""

    def ids_of(self, subject: str) -> PersonIds:
        """Return what the list says about who has an account."""
        return self.ids.get(folded_subject(subject), PersonIds())

    def get(self, subject: str) -> tuple[ListedPerson, ...]:
        """Return all of a person's employment contracts, including past and future ones.

        The organisation's own gateways need no row, because no personnel system would export one.
        """
        return self.contracts.get(
            folded_subject(subject), (ListedPerson("clerk", None, None),) if subject == GATEWAY else ()
        )

    def employee(self, subject: str, now_ms: int) -> ListedPerson | None:
        """Return the contract under which a person works now, or None.

        A person has one role at a time: that of the first contract in force. Among the contracts in force with that
        role, one that allows breaking the glass is preferred.
        """
        current = [one for one in self.get(subject) if one.works_at(now_ms)]
        alike = [one for one in current if one.role == current[0].role]
        return max(alike, key=lambda one: (one.emergency is not None, one.until_ms or 2**62), default=None)


def read_staff(text: str, rules: StaffRules = DEFAULT_RULES) -> StaffList:
    """Parse a staff list in either format. Raise InvalidInput if the list as a whole is unusable."""
    staff = examine_staff(text, rules)
    if staff.unusable:
        raise InvalidInput(staff.unusable)
    return staff


def examine_staff(text: str, rules: StaffRules) -> StaffList:
    """Parse a staff list for a report, even if it is `unusable`. Raise InvalidInput if it is not a list at all."""
    rows, problems = (read_export(text, rules), []) if text.lstrip().startswith("{") else read_csv(text, rules)
    staff = list_of(rows)
    return replace(staff, problems=(*problems, *staff.problems), unusable=_why_unusable(rows, staff))


def list_of(rows: Sequence[StaffRow]) -> StaffList:
    """Collect the contracts that these rows grant."""
    contracts, readings = defaultdict[str, list[ListedPerson]](list), defaultdict[Reading, set[str]](set)
    subjects = [folded_subject(row.subject) for row in rows]
    for row, subject in zip(rows, subjects, strict=True):
        if row.is_active and row.role is not None and subject and not row.fault:
            contracts[subject].append(ListedPerson(row.role, row.until_ms, row.emergency, row.since_ms, row.name))
        for reading in row.readings:
            readings[reading].add(subject)
    return StaffList(
        {subject: tuple(own) for subject, own in contracts.items()},
        tuple(f"{row.where}: {problem}" for row in rows for problem in _problems(row)),
        sum(row.is_active and row.role is None and bool(row.subject) for row in rows),
        {reading: frozenset(people) for reading, people in readings.items()},
        frozenset(subjects),
        ids=_ids_in(rows),
    )


def _ids_in(rows: Sequence[StaffRow]) -> dict[str, PersonIds]:
    """Describe each account's holder by the contract that ends last. An earlier one may be an earlier holder's."""
    described = (row for row in rows if row.is_active and not row.fault and (row.name or row.ids.keys))
    ordered = sorted(described, key=lambda row: row.until_ms or 2**62)
    return {folded_subject(row.subject): row.ids.updated(PersonIds(row.subject, row.name)) for row in ordered}


def _fault(row: StaffRow) -> str:
    return row.fault or ("the subject is missing" if row.is_active and row.role and not row.subject else "")


def _problems(row: StaffRow) -> Iterator[str]:
    """Yield what was not understood, unless the row would grant nothing anyway."""
    if fault := _fault(row):
        yield fault
    elif row.role is not None and all(one.meaning is not Meaning.DENIES for one in row.readings):
        for column, _, meaning in row.readings:
            if meaning in (Meaning.UNKNOWN_STATUS, Meaning.UNKNOWN_GROUP):
                yield f"the value in the column {column!r} is not known; list it as yes or no in {RULES_FILE}"


def _why_unusable(rows: Sequence[StaffRow], staff: StaffList) -> str:
    if not rows:
        return "the staff list names nobody, which looks like a failed export"
    if staff.contracts.keys() - {GATEWAY}:
        return ""
    # Applying this list would lock everybody out.
    if sum(bool(_fault(row)) for row in rows) > 1 or len(staff.problems) >= _UNKNOWN_MIN:
        return f"the staff list has no usable row; the first problem is in {staff.problems[0]}"
    if staff.without_role >= _UNKNOWN_MIN:
        return f"the staff list gives nobody one of the ledger's roles: {', '.join(get_args(Role))}"
    return ""
