"""Open a patient's emergency note in a member's home, when neither the ledger nor any service can be relied on."""

from collections.abc import Sequence

import trio

from p2pledger.custodian.emergency.last_known import LastKnownState
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.node_client import home_copy_keys
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.hospital.merge_links import follow_links
from p2pledger.primitives.errors import ConfigError
from p2pledger.records.emergency import OpenedSummary
from p2pledger.records.judge.state_copy import FOLDER
from p2pledger.sdk.connector import Connector


def open_note(connection: Connector, summaries: EmergencyStore, pid: bytes, reason: str) -> OpenedSummary:
    """Check the wallet's owner against the last known state, record the opening, and decrypt the note."""
    session, home, reader = connection.session, connection.home(), connection.persona()
    linked = _follow_links(connection, pid)
    known = LastKnownState(home.layout.root / FOLDER, home_copy_keys(home), open_tables(home, custodian_of(home)))
    if not known.check_opening(pid, reader, session.now_ms(), linked):
        session.say("warning: this machine has no copy of the patient's consents, so they have not been checked")
    return summaries.open(pid, reader, reason, session.now_ms())


def _follow_links(connection: Connector, pid: bytes) -> Sequence[bytes]:
    """Return the duplicates whose bans hold too. A gateway's failure is only reported: the note needs no service."""
    try:
        home, account = connection.home(), connection.organisation().account
        tables = open_tables(home, custodian_of(home))
        linked, failure = trio.run(follow_links, home, tables, account, pid, connection.session.now_ms())
    except ConfigError as error:
        linked, failure = (), str(error)
    if failure:
        connection.session.say(f"warning: the FHIR server was not checked for a new merge with a duplicate: {failure}")
    return linked
