"""Prepare the capture of EPCIS events in a member's home, for the command line and for the server."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from p2pledger.applications.medicines.capture import CaptureOptions
from p2pledger.applications.medicines.capture_job import CaptureJob
from p2pledger.applications.medicines.client import contact
from p2pledger.applications.medicines.epcis.events import Event
from p2pledger.applications.medicines.event_store import CapturedEvents
from p2pledger.applications.medicines.trading import executor_of, pack_name
from p2pledger.custodian.service.database import Tables, open_tables
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import AccountKey
from p2pledger.sdk.connector import Connector

if TYPE_CHECKING:
    from p2pledger.applications.medicines.server.capture import Steps


def capture_job(connection: Connector, events: Sequence[Event], unsaid: CaptureOptions | None) -> CaptureJob:
    """Prepare a job that stores EPCIS events and carries them out on the ledger. Raises InvalidInput.

    `unsaid` supplies the details that the events leave out. If it is None, the job only stores the events.
    """
    ledger = None if unsaid is None else (executor_of(connection), unsaid)
    return CaptureJob(events, captured_events(connection), ledger, lambda: document_time(connection.session.now_ms()))


def contacts(connection: Connector, tell: Sequence[str]) -> tuple[bytes, ...]:
    """Return this organisation's id, encrypted for each member in `tell`, so that they can reach it in a recall."""
    return tuple(contact(connection.organisation().organisation, connection.card(name).box) for name in tell)


def tables(connection: Connector) -> Tables:
    """Open the custodian service's database (`office.db`) in the home directory."""
    return open_tables(connection.home(), connection.organisation().custodian)


def captured_events(connection: Connector) -> CapturedEvents:
    """Open the events that the member has captured."""
    return CapturedEvents(tables(connection))


def plan(connection: Connector, unsaid: CaptureOptions, events: Sequence[Event], given: Mapping[str, str]) -> "Steps":
    """Validate a request's events and parameters, and return the steps that capture them. Raises InvalidInput."""
    forms = {"to": "[0-9a-fA-F]{64}", "pack": "[0-9]{18}", "units": "[1-9][0-9]{0,8}", "keepOnly": "true|false"}
    for name, value in given.items():
        if name not in forms or not re.fullmatch(forms[name], value):
            raise InvalidInput(f"parameter {name[:100]!r} is not one of to=ADDRESS, pack=SSCC, units=N, keepOnly=true")
    said = replace(
        unsaid,
        to=AccountKey(bytes.fromhex(given["to"])) if "to" in given else None,
        pack=pack_name(given["pack"]) if "pack" in given else None,
        units=int(given["units"]) if "units" in given else None,
    )
    job = capture_job(connection, events, None if given.get("keepOnly") == "true" else said)
    job.plan()  # Refuse the document now if we can. `run` plans again, after the jobs that are ahead of this one.
    return job.run()


def document_time(time_ms: int) -> str:
    """Format a time for an EPCIS document."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
