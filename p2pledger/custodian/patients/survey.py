"""Bring the patient directory up to date with what an earlier release has stored, and find that release's twins.

This release counts the identities that it enters. If the table has more, an earlier release has written to it, before
an upgrade or beside this one. Every step can be repeated. The plain functions block, and raise StoreError.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from threading import Lock

import structlog
import trio

from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients import reviews as patient_reviews
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows, fhir_systems
from p2pledger.custodian.patients.index import COUNTED, NAMES, SURVEY, TABLE, IndexRows, identifier_in
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import Rejected
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import Custodian

SURVEY_EVERY_S = 60.0
_SYSTEMS_LISTED, _VAULT_READ = b"systems listed", b"vault read"
_PAGE_ROWS = 250
"""Other writers wait while a page is being worked on."""
_REPORT_EVERY_S = 10.0
_listing = Lock()
_log = structlog.get_logger()


def pages(tables: Tables, table: str) -> Iterator[list[bytes]]:
    """Yield the names of a table's rows, in portions for one transaction each."""
    names = (name for name, _ in tables.all(table))
    while page := [*islice(names, _PAGE_ROWS)]:
        yield page


def list_systems_once(tables: Tables) -> None:
    """Note the identifier systems and FHIR servers in use, unless that has been done. No lookup is right without."""
    if tables.get(SURVEY, _SYSTEMS_LISTED) is None and not tables.is_on_copy:
        with _listing:
            if tables.get(SURVEY, _SYSTEMS_LISTED) is None:
                _list_systems(tables)


def _list_systems(tables: Tables) -> None:
    systems, servers = {identifier_in(name)[0] for name, _ in tables.all(TABLE)}, fhir_systems(tables)
    with tables.transaction() as rows:
        IndexRows(rows).note_systems(systems)
        naming = Naming.load(rows)
        for system in sorted(servers):
            naming = naming.with_server(naming.server(system))
        naming.store(rows)
        rows.put(SURVEY, {_SYSTEMS_LISTED: b""})


def unsurveyed(tables: Tables) -> int:
    """Return how many identities an earlier release has entered since the last survey."""
    while True:
        with tables.reading() as rows:
            counted, stored = rows.counter(SURVEY, COUNTED), rows.count(NAMES)
            if stored <= (later := rows.counter(SURVEY, COUNTED)) or later == counted:
                return max(stored - later, 0)


def _log_progress(done: int) -> None:
    _log.info("patients_indexing", done=done)


async def survey(
    tables: Tables, custodian: Custodian, vault: Vault, progress: Callable[[int], None] = _log_progress
) -> None:
    """Do whatever is due, or wait for the process that does. Raises StoreError or Unavailable."""
    async with tables.locks.hold("survey steps"):
        steps, done, report_s = _steps(tables, custodian, vault), 0, trio.current_time() + _REPORT_EVERY_S
        started_s = trio.current_time()
        while (count := await trio.to_thread.run_sync(next, steps, None)) is not None:
            done += count
            if count == _PAGE_ROWS:  # Leave the write lock to admissions for half of the time.
                await trio.sleep(trio.current_time() - started_s)
            started_s = trio.current_time()
            if trio.current_time() >= report_s:
                report_s = trio.current_time() + _REPORT_EVERY_S
                progress(done)


def _steps(tables: Tables, custodian: Custodian, vault: Vault) -> Iterator[int]:
    list_systems_once(tables)
    if tables.get(SURVEY, _VAULT_READ) is None:
        vault.index.follow()
        for batch_id in vault.batches():
            with suppress(Rejected):  # `doctor` and `vault audit` report a damaged batch.
                vault.index_numbers(vault.manifest(batch_id))
            yield 1
        tables.put(SURVEY, {_VAULT_READ: b""})
    if not (missed := unsurveyed(tables)):
        return
    _list_systems(tables)
    yield 0
    for table, examine in ((NAMES, _examine_patients), (patient_reviews.TABLE, _examine_reviews)):
        for page in pages(tables, table):
            with tables.transaction() as rows:
                examine(EnrolmentRows(rows, custodian), page)
            yield len(page)
    with tables.transaction() as rows:
        rows.increment(SURVEY, COUNTED, missed)


def _examine_patients(patients: EnrolmentRows, pids: list[bytes]) -> None:
    twins = patients.twins
    patients.details.index_names(pids)
    entered = patients.index.entered(pids)
    patients.read_values_ahead(value for held in entered.values() for _, value in held)
    for pid, identifiers in entered.items():
        twins.check_numbers(pid, identifiers)
        if len(identifiers) == 1 and (typed := twins.typed_number(pid)) is not None:
            Naming.load(patients.rows).with_typed_system(typed[0]).store(patients.rows)
            twins.check_bare(pid)


def _examine_reviews(patients: EnrolmentRows, pairs: list[bytes]) -> None:
    twins = patients.twins
    for review in filter(None, (patients.reviews.find(pair[:16], pair[16:]) for pair in pairs)):
        twins.check_review(review)
