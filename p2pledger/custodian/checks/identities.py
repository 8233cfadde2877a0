"""`doctor`'s check that every patient and every member of staff has one identity."""

from contextlib import suppress

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.survey import unsurveyed
from p2pledger.custodian.service.database import custodian_of, office_location, open_tables
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.list_file import accounts_of
from p2pledger.home.home import Home
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError, Unavailable

_CHANGING_CLAIMS = ("upn", "email", "preferred_username", "unique_name")
_REVIEW = "have a clerk decide each pair, in the desk console or with 'p2pledger patient review'"


async def check_people(home: Home, _ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Fail while there are twins, services that name people differently, or merges or accounts that are in doubt."""
    health = Checkup(home.card.name)
    if home.organisation_keys is not None:
        with suppress(ConfigError, StoreError):  # `check_store` reports these.
            await trio.to_thread.run_sync(_check, health, home, now_ms, abandon_on_cancel=True)
    return health


def _check(health: Checkup, home: Home, now_ms: int) -> None:
    if not office_location(home).exists():
        return
    tables = open_tables(home, custodian_of(home))
    with tables.reading() as rows:
        naming, patients = Naming.load(rows), EnrolmentRows(rows, custodian_of(home))
        twins, merges = patients.twins.count_undecided(), patients.merge_doubts.count_undecided()
    if twins:
        health.fail(f"{counted(twins, 'patient seems', 'patients seem')} to have been enrolled twice", _REVIEW)
    if merges:
        health.fail(f"{counted(merges, 'merge', 'merges')} may have put two people's records into one chart", _REVIEW)
    if count := unsurveyed(tables):
        health.note(
            f"{counted(count, 'patient')} of an earlier release still need to be checked for twins",
            "keep the vault service running, and run 'p2pledger doctor' again",
        )
    _check_services(health, naming)
    with suppress(InvalidInput, Unavailable):  # The check of the staff list reports these.
        _check_accounts(health, naming, accounts_of(home, tables, now_ms))


def _check_services(health: Checkup, naming: Naming) -> None:
    for one in naming.services:
        if one.sign_in not in naming.sign_ins:
            health.fail(
                f"its {one.name} names staff by {one.sign_in}, and another service by {naming.sign_ins[0]}, so a "
                "patient's block may hold at only one of them",
                f"if both give the same account names, run 'p2pledger naming sign-in --issuer {one.sign_in.issuer} "
                f"--subject-claim {one.sign_in.subject_claim} --same-accounts'; otherwise map them with --accounts",
            )
    systems = {one.overlay_system for one in naming.services if one.overlay_system}
    if len(undeclared := sorted(one for one in systems if not naming.server(one).is_declared)) > 1:
        health.fail(
            f"its gateways file patients under different systems: {', '.join(undeclared)}",
            "give gateways of one FHIR server the same overlay.people; declare another server with 'p2pledger naming "
            "add-server'",
        )


def _check_accounts(health: Checkup, naming: Naming, accounts: StaffAccounts) -> None:
    if doubts := sum(one.is_in_doubt for one in accounts.holders().values()):
        health.fail(
            f"{counted(doubts, 'staff account has', 'staff accounts have')} no access: the holder may have changed",
            "see 'p2pledger naming accounts', and decide with 'naming rename', 'naming confirm' or 'naming retire'",
        )
    claim = next((one.subject_claim for one in naming.sign_ins if one.subject_claim in _CHANGING_CLAIMS), None)
    if claim is not None and not any(one.keys for one in accounts.staff.ids.values()):
        health.fail(
            f"its staff are named by the claim {claim!r}, so a renamed account escapes patients' blocks",
            "add the column 'permanent id' to the staff list, or receive staff over SCIM",
        )
