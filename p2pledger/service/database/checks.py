"""Find out whether a folder's stores can be used and are set up safely, for `store status`, `doctor` and gateways."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.service.database.errors import StoreUnavailable
from p2pledger.service.database.folder import StoreFolder

if TYPE_CHECKING:
    from p2pledger.service.database.admin import ServerStatus

_UNREACHABLE = (
    "check that the server runs and accepts writes, and that store.url, the password and its pg_hba.conf are right"
)
_NO_ROOM = "make room on the database's disk if it is full"
_NO_WRITES = f"{_NO_ROOM}. If its standby is down, start it, or clear synchronous_standby_names until you have one"
_SYNCHRONOUS = "set synchronous_standby_names on the primary and on each standby"
_OWN_ROLE = "give each schema a role of its own, without rights to the others; 'p2pledger store roles' prints the SQL"


class StoreFinding(NamedTuple):
    """Something that is wrong with a store, or that its operator should know."""

    reason: str
    remedy: str
    is_fault: bool = True


@dataclass(frozen=True, slots=True)
class StoreReport:
    """The state of a folder's stores."""

    database: str
    findings: tuple[StoreFinding, ...] = ()
    is_usable: bool = True
    """If not, the only finding says why, and nothing else is known."""
    format: int | None = None
    """The main store's format number, or None if it does not exist yet."""
    stores: tuple[str, ...] = ()
    is_restored: bool = False
    server: "ServerStatus | None" = None


def examine(folder: StoreFolder) -> StoreReport:
    """Examine a folder's stores, without their keys and without changing their rows. Blocks, and raises nothing."""
    database = str(folder.server or folder.main.file)
    try:
        return _examine(folder.checked(), database)
    except StoreUnavailable as error:
        finding = StoreFinding(str(error), _UNREACHABLE if folder.server else "try again in a moment")
    except (ConfigError, StoreError, OSError) as error:
        finding = StoreFinding(*reason_and_remedy(error))
    return StoreReport(database, (finding,), is_usable=False)


def reason_and_remedy(error: Exception) -> tuple[str, str]:
    """Split a store's error message into its first sentence and the advice that follows it."""
    reason, _, remedy = str(error).partition(". ")
    return reason, remedy or "repair the database, or restore it from a backup"


def _examine(folder: StoreFolder, database: str) -> StoreReport:
    files = folder.embedded()
    if folder.server is None and not files:
        return StoreReport(database)
    from p2pledger.service.database import (
        admin,  # This loads SQLAlchemy, which a member without a database does not need.
    )
    from p2pledger.service.database.sql.schema import FORMAT

    status = None if folder.server is None else admin.server_status(folder.server)
    states = {one.name: admin.state_of(one) for one in (files or [folder.main])}
    number, is_restored = states.get(folder.main.name, (None, False))
    findings = [] if status is None else [*server_findings(status)]
    if status is not None or (number == FORMAT and os.access(folder.main.file, os.W_OK)):
        try:
            admin.probe(folder.main)
        except StoreError as error:
            if status is not None or not isinstance(error, StoreUnavailable):  # A file's one writer may take long.
                findings.insert(0, StoreFinding(str(error), _NO_ROOM if status is None else _NO_WRITES))
    if is_restored and folder.owner == "gateway":  # A home's is compared with the chain, and reported by `doctor`.
        reason = (
            "the gateway's database was restored from an older copy. Accesses, access details and subscriptions that "
            "it stored after that copy, and had not passed on, are lost"
        )
        remedy = f"tell your privacy officer, and then run {folder.command('accept-restore')}"
        findings.append(StoreFinding(reason, remedy, is_fault=False))
    names = tuple(states) if status is None else status.stores
    return StoreReport(database, tuple(findings), True, number, names, is_restored, status)


def server_findings(status: "ServerStatus") -> Iterator[StoreFinding]:
    """Yield what is unsafe about a server that can be used."""
    verify = "add sslmode=verify-full to store.url, and sslrootcert=FILE for your certificate authority"
    if not status.is_encrypted and not status.is_local:
        yield StoreFinding("the connection to the database has no TLS", f"turn on ssl on the server; {verify}")
    elif not status.is_verified and not status.is_local:
        yield StoreFinding("the database server's certificate is not verified", verify, is_fault=False)
    if not status.has_synchronous_standby and status.hosts > 1:
        yield StoreFinding("no standby of the database is synchronous, so a failover loses commits", _SYNCHRONOUS)
    elif not status.has_synchronous_standby:
        remedy = f"unless its storage is replicated, add a standby, and {_SYNCHRONOUS}"
        reason = "the database has no standby that is synchronous, so the loss of its machine loses commits"
        yield StoreFinding(reason, remedy, is_fault=False)
    if status.other_schemas:
        yield StoreFinding(f"this database role can also read the schema {', '.join(status.other_schemas)}", _OWN_ROLE)
    if status.reading_schemas:
        yield StoreFinding(f"the role of the schema {', '.join(status.reading_schemas)} can read this one", _OWN_ROLE)
    if {"office", "gateway"} <= {*status.stores}:
        yield StoreFinding("a home and a gateway share this schema", _OWN_ROLE)
