"""Open a patient's emergency note in a member's home, when neither the ledger nor any service can be relied on."""

from collections.abc import Callable, Sequence
from functools import partial

import trio

from p2pledger.custodian.emergency.last_known import LastKnownState
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.hospital.merge_links import follow_links
from p2pledger.primitives.errors import ConfigError, Rejected
from p2pledger.records.emergency import OpenedSummary
from p2pledger.sdk.connector import Connector


def open_note(
    connection: Connector, summaries: EmergencyStore, pid: bytes, reason: str, *, is_exact: bool = False
) -> OpenedSummary:
    """Check the wallet's owner against the last known state, record the opening, and decrypt the note.

    Of the notes of a patient's merged identities, this opens the newest, or with `is_exact` the one of `pid` itself.
    """
    session, home, reader = connection.session, connection.home(), connection.persona()
    linked = _follow_links(connection, pid)
    known = LastKnownState.of(home)

    def check(one: bytes) -> bool:
        return known.check_opening(one, reader, session.now_ms(), [other for other in (pid, *linked) if other != one])

    noted = [one for one in summaries.newest_first((pid, *known.duplicates(pid))) if _passes(partial(check, one))]
    chosen = pid if is_exact or not noted else noted[0]
    if not check(chosen):
        session.say("warning: this machine has no current copy of the patient's consents, so it may have missed a ban")
    if chosen != pid:
        session.say(f"the patient has left this note under the merged identity {chosen.hex()}")
    for one in (one for one in noted if one != chosen):
        session.say(
            "warning: the patient has left a further note under a merged identity. To read it, run "
            f"'p2pledger access emergency open {one.hex()} --exact'"
        )
    return summaries.open(chosen, reader, reason, session.now_ms())


def _passes(check: Callable[[], object]) -> bool:
    try:
        check()
    except Rejected:
        return False
    return True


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
