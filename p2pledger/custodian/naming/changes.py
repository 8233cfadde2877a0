"""Change what names people, so that every consent, block and log stays with its person.

All functions block, and raise InvalidInput or StoreError.
"""

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from p2pledger.client.plurals import counted
from p2pledger.custodian.naming.record import FhirServer, Naming
from p2pledger.custodian.patients.details import DetailRows
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import TABLE, IndexRows, identifier_in
from p2pledger.custodian.patients.survey import list_systems_once, pages
from p2pledger.custodian.service.database import Rows, Tables
from p2pledger.custodian.staff.account_marks import UNDONE
from p2pledger.custodian.staff.account_rows import AccountRows, is_former
from p2pledger.custodian.staff.identity_rows import registered_subjects
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.staff_list import GATEWAY
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wire.naming_wire import SignIn
from p2pledger.wallet.keyring import Custodian

_SEE_ACCOUNTS = "'p2pledger naming accounts' lists the accounts"


def add_sign_in(rows: Rows, sign_in: SignIn) -> None:
    """Accept a further identity provider or claim, in which everybody has the account name that they have now."""
    naming = _recorded(rows)
    replace(naming, sign_ins=tuple(dict.fromkeys((*naming.sign_ins, sign_in)))).store(rows)


def replace_sign_in(rows: Rows, sign_in: SignIn, names: Mapping[str, str | None]) -> int:
    """Switch to a provider or claim with other account names, and return how many accounts were moved.

    `names` must have everybody who has ever signed in, because a person who is left out would escape their blocks.
    """
    naming, known = _recorded(rows), {*map(folded_subject, registered_subjects(rows))}
    if {*naming.sign_ins, *(one.sign_in for one in naming.services)} == {sign_in}:
        raise InvalidInput(f"staff are already named by {sign_in}; for one account, use 'p2pledger naming rename'")
    names = {folded_subject(old): new for old, new in names.items()}
    # The staff list may have renamed people already, by their ids.
    arrived = {folded_subject(new): new for old, new in names.items() if new and old not in known}
    moves = {old: new for old, new in {**arrived, **names}.items() if old in known}
    if missing := [one for one in known - moves.keys() if not is_former(one)]:
        raise InvalidInput(f"the table lacks {counted(len(missing), 'account')}; {_SEE_ACCOUNTS}")
    _move(rows, moves)
    services = tuple(replace(one, sign_in=sign_in) for one in naming.services)
    replace(naming, is_upgraded=False, sign_ins=(sign_in,), services=services).store(rows)
    return len(moves)


def _recorded(rows: Rows) -> Naming:
    naming = Naming.load(rows)
    if not naming.sign_ins:
        raise InvalidInput(
            "no sign-in is recorded yet; start the gateway or the staff server with the present one first"
        )
    return naming


def rename_account(rows: Rows, old: str, new: str, *, may_join: bool) -> None:
    """Give a person another account name. With `may_join`, whoever has signed in under that name is the same person."""
    known = {*map(folded_subject, registered_subjects(rows))}
    if folded_subject(old) not in known and not rows.has_any(UNDONE):  # A restore may have lost the whole account.
        raise InvalidInput(f"nobody has signed in under the old name; {_SEE_ACCOUNTS}")
    is_taken = folded_subject(new) in known - {folded_subject(old)}
    if is_taken and not may_join:
        raise InvalidInput(
            "somebody has signed in under the new name. If that was the same person, add --same-person; otherwise "
            "free the name with 'p2pledger naming retire'"
        )
    _move(rows, {old: new, new: new} if is_taken else {old: new})


def retire_account(rows: Rows, subject: str) -> None:
    """Free an account name for somebody else."""
    account = AccountRows(rows).get(subject)
    is_known = account.is_vacant or account.ids.keys or rows.has_any(UNDONE)
    if not is_known and folded_subject(subject) not in map(folded_subject, registered_subjects(rows)):
        raise InvalidInput(f"nobody has signed in under this name; {_SEE_ACCOUNTS}")
    _move(rows, {subject: None})


def _move(rows: Rows, moves: Mapping[str, str | None]) -> None:
    if any(new is not None and (new.strip() in ("", GATEWAY) or is_former(new)) for new in moves.values()):
        raise InvalidInput(f"an account name cannot be empty, be {GATEWAY!r}, or end in '(former N)'")
    AccountRows(rows).move(moves)


def add_server(tables: Tables, system: str, record_numbers: str | None) -> None:
    """Declare a further FHIR server, or accept whatever address a known one has next."""
    list_systems_once(tables)
    with tables.transaction() as rows:
        naming = Naming.load(rows)
        known = naming.server(system)
        numbers = known.record_numbers if record_numbers is None else _used_system(rows, record_numbers)
        naming.with_server(FhirServer(known.system, (), True, numbers)).store(rows)


def rename_system(tables: Tables, custodian: Custodian, names: tuple[str, str], progress: Callable[[int], None]) -> int:
    """Enter every number of a system under a new name too, and return how many there are. It can be repeated."""
    list_systems_once(tables)
    with tables.reading() as rows:
        old, new, count = _used_system(rows, names[0]), names[1].removesuffix("/"), 0
        if not new or not Naming.load(rows).server_systems.isdisjoint((old, new)):
            raise InvalidInput(
                "the new name is empty, or one of the two names a FHIR server, which keeps overlay.people"
            )
    for page in pages(tables, TABLE):
        values = [value for system, value in map(identifier_in, page) if system.removesuffix("/") == old]
        with tables.transaction() as rows:
            for value in values:
                EnrolmentRows(rows, custodian).add_synonym((old, value), (names[1], value))
        progress(count := count + len(values))
    with tables.transaction() as rows:
        naming, details = Naming.load(rows), DetailRows(rows)
        details.note_record_systems(frozenset(new if one == old else one for one in details.record_systems()))
        renamed = tuple((authority, new if one == old else one) for authority, one in naming.adt_systems)
        replace(naming, adt_systems=renamed, renamed_systems=(*naming.renamed_systems, (old, new))).store(rows)
    return count


def _used_system(rows: Rows, system: str) -> str:
    if not IndexRows(rows).has_system(system):
        raise InvalidInput(f"no patient has a number in the system {system!r}; 'p2pledger naming show' lists them")
    return system.removesuffix("/")
