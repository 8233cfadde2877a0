"""Refuse settings that would give known patients or staff new identities, and record the settings that are new.

A setting is free until somebody has been named by it, so a mistake can be corrected while a hospital is being set up.
`changes.py` has the supported ways to change one later. The plain functions block, and raise StoreError.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import islice

import trio
from msgspec.structs import replace

from p2pledger.custodian.naming.record import Naming, Service
from p2pledger.custodian.patients.details import Demographics, DetailRows
from p2pledger.custodian.patients.enrolment_rows import fhir_ids
from p2pledger.custodian.patients.index import IndexRows
from p2pledger.custodian.patients.survey import list_systems_once
from p2pledger.custodian.service.database import Rows, Tables
from p2pledger.custodian.staff.identity_rows import has_anybody_signed_in
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.wire.enrolment_wire import DetailedEntry
from p2pledger.records.wire.naming_wire import SAMPLE_MAX, CheckNaming, NamingReply, SignIn

STAFF_SERVER = "staff server"
_RETRY_S = 0.5


class NamingChanged(ConfigError):
    """A setting differs from the one by which people are known."""


class _SampleNeeded(Exception):
    """The FHIR server has a new address. The arguments are the ids of the Patients to compare."""


def gateway_name(key: bytes) -> str:
    """Return the name under which the gateways with this key are recorded."""
    return f"gateway {key[:4].hex()}"


def require_sign_in(tables: Tables, service: str, sign_in: SignIn) -> Service:
    """Accept a service's identity provider and subject claim, and return its record. Raises NamingChanged."""
    found = _update(tables, lambda rows, naming: with_sign_in(rows, naming, service, sign_in)).service(service)
    assert found is not None, "it has just been recorded"
    return found


def require_adt_systems(tables: Tables, systems: Mapping[str, str], record_systems: frozenset[str]) -> None:
    """Accept the setting `adt.systems`, and note which of them have record numbers. Raises NamingChanged."""
    _update(tables, partial(with_adt_systems, systems=systems))
    with tables.transaction() as rows:
        DetailRows(rows).note_record_systems(record_systems)


def with_adt_systems(rows: Rows, naming: Naming, systems: Mapping[str, str]) -> Naming:
    """Return the record with these systems. Raises NamingChanged, with the remedy first, because logs cut it short."""
    given, index = {authority: system.removesuffix("/") for authority, system in systems.items()}, IndexRows(rows)
    used = {authority: system for authority, system in naming.adt_systems if index.has_system(system)}
    new = next((one for one in given.values() if not index.has_system(one)), None)
    for authority, system in used.items():
        successor = given.get(authority, None if system in given.values() else new)
        if successor not in (None, system):
            raise NamingChanged(
                f'adt.systems would enrol known patients again. Keep "{authority}" = "{system}", or run '
                f"'p2pledger naming rename-system {system} {successor}' if that system has a new name"
            )
    return replace(naming, adt_systems=tuple(sorted((used | given).items())))


async def check_at_start(
    check: Callable[[], object], *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Run a check before a service starts. If the database is down, let it start, and check as soon as possible."""
    while True:
        with suppress(StoreError):
            await trio.to_thread.run_sync(check, abandon_on_cancel=True)
            task_status.started()
            return
        task_status.started()
        task_status = trio.TASK_STATUS_IGNORED
        await trio.sleep(_RETRY_S)


def check_gateway(tables: Tables, service: str, request: CheckNaming) -> NamingReply:
    """Accept or refuse a gateway's settings."""

    def accept(rows: Rows, naming: Naming) -> Naming:
        changed = _with_patient_ids(rows, with_sign_in(rows, naming, service, request.sign_in), service, request)
        return naming if request.is_dry_run else changed

    try:
        _update(tables, accept)
    except NamingChanged as error:
        return NamingReply(refusal=str(error))
    except _SampleNeeded as needed:
        return NamingReply(wanted=needed.args)
    return NamingReply()


def require_server(rows: Rows, system: str) -> None:
    """Accept a FHIR server whose patients a gateway of any release wants enrolled. Raises NamingChanged."""
    naming = Naming.load(rows)
    server = naming.server(system)
    if not server.is_declared and not IndexRows(rows).has_system(system):
        _require_first_server(rows, naming, server.system)
    naming.with_server(server).store(rows)


def _update(tables: Tables, change: Callable[[Rows, Naming], Naming]) -> Naming:
    """Apply a change to the record. While the database is down it is only checked, against this machine's copy."""
    return tables.read_despite_outage(partial(_apply, tables, change))


def _apply(tables: Tables, change: Callable[[Rows, Naming], Naming]) -> Naming:
    list_systems_once(tables)
    with tables.reading() as rows:
        after = change(rows, before := Naming.load(rows))
    if after != before and not tables.is_on_copy:
        with tables.transaction() as rows:
            (after := change(rows, Naming.load(rows))).store(rows)
    return after


def with_sign_in(rows: Rows, naming: Naming, name: str, given: SignIn) -> Naming:
    """Return the record with a service's sign-in. Raises NamingChanged."""
    known = naming.service(name)
    if known is not None and known.sign_in == given:
        return naming
    service = Service(name, given, given.issuer) if known is None else replace(known, sign_in=given)
    if not naming.sign_ins or not has_anybody_signed_in(rows):
        return replace(naming, sign_ins=(given,)).with_service(replace(service, key_issuer=given.issuer))
    is_declared = given in naming.sign_ins and (known is None or known.sign_in in naming.sign_ins)
    if is_declared or (known is None and naming.is_upgraded):
        return naming.with_service(service)
    raise NamingChanged(
        "a new issuer or subject claim would void blocks. Run 'p2pledger naming sign-in' first, or go back to "
        f"{naming.sign_ins[0] if known is None else known.sign_in}. The settings have {given}"
    )


def _with_patient_ids(rows: Rows, naming: Naming, name: str, request: CheckNaming) -> Naming:
    service, server, index = naming.service(name), naming.server(request.system), IndexRows(rows)
    assert service is not None, "its sign-in is recorded first"
    if request.upstream is None:
        old = service.vault_system
        if old is not None and index.has_system(old) and not index.has_system(server.system):
            raise NamingChanged(
                f'no patient is filed under {server.system!r}. Set vault.people = "{old}", or if that system has a '
                f"new name, run 'p2pledger naming rename-system {old} {server.system}'"
            )
        return naming.with_service(replace(service, vault_system=server.system))
    is_known = server in naming.servers or service.overlay_system is None
    if not server.is_declared and not (is_known and index.has_system(server.system)):
        _require_first_server(rows, naming, server.system)
    if request.upstream not in server.addresses:
        if server.addresses:
            _require_same_patients(rows, request, 1)
        server = replace(server, addresses=(*server.addresses, request.upstream))
    elif request.is_dry_run and index.has_system(server.system):
        # A server can be renumbered in place. Only checks look for that: a gateway must start while it is down.
        _require_same_patients(rows, request, SAMPLE_MAX)  # Fewer may be test patients who were deleted.
    return naming.with_server(server).with_service(replace(service, overlay_system=server.system))


def _require_first_server(rows: Rows, naming: Naming, system: str) -> None:
    for one in reversed(naming.servers):
        if one.system != system and IndexRows(rows).has_system(one.system):
            raise NamingChanged(
                f"patients are filed under {one.system}, and under {system} they would be enrolled again, without "
                f'their objections. If the FHIR server has moved with its ids, set overlay.people = "{one.system}". '
                f"If this is another server, run 'p2pledger naming add-server {system} --record-numbers SYSTEM'"
            )


def _require_same_patients(rows: Rows, request: CheckNaming, sample_min: int) -> None:
    """Refuse a server on which most of a sample of ids are missing or are other people's."""
    system = request.system.removesuffix("/")
    if not request.sample:
        known = (value for source, value in fhir_ids(rows) if source.removesuffix("/") == system)
        if len(wanted := [*islice(known, SAMPLE_MAX)]) >= sample_min:
            raise _SampleNeeded(*wanted)
    wrong = sum(entry is None or _is_somebody_else(rows, system, entry) for _, entry in request.sample)
    if 2 * wrong > len(request.sample):
        raise NamingChanged(
            f"at {request.upstream}, {wrong} of {len(request.sample)} known patient ids are missing or belong to other "
            "people. Correct overlay.upstream. If the server has new ids, give overlay.people a new value, and run "
            "'p2pledger naming add-server VALUE --record-numbers SYSTEM'"
        )


def _is_somebody_else(rows: Rows, system: str, entry: DetailedEntry) -> bool:
    index = IndexRows(rows)
    if (person := index.find((system, entry.id))) is None:
        return False
    held = index.identifiers(person.pid)
    comparable = {one for one in entry.identifiers if one[0] in dict(held)}
    has_other_numbers = bool(comparable) and comparable.isdisjoint(held)
    return has_other_numbers or DetailRows(rows).of(person.pid).is_somebody_else(
        Demographics.of(entry.name, entry.born)
    )
