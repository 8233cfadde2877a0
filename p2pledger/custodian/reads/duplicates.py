"""List the identities whose records and emergency notes belong to a patient's chart, because they are merged with her.

A pair that waits for review is not among them: it shares restrictions, but may be two people.
"""

from collections.abc import Sequence

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.patients.index import IndexRows
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.reads.deciding_state import own_row
from p2pledger.custodian.service.database import Tables
from p2pledger.health import state_keys
from p2pledger.health.enrolment.status import Merge, decode_status


async def own_duplicates(ledger: LedgerClient, tables: Tables, pid: bytes) -> list[bytes]:
    """Return the duplicates of one of this organisation's patients. Raises Unavailable or StoreError."""
    on_chain = decode_status(await own_row(ledger, state_keys.patient_status(pid))).merged
    return await trio.to_thread.run_sync(latest_duplicates, tables, pid, on_chain)


def latest_duplicates(tables: Tables, pid: bytes, on_chain: Sequence[Merge] | None) -> list[bytes]:
    """Return `MergeRows.latest_group`, or what the database says if the chain's state is unknown. This call blocks."""

    def read() -> list[bytes]:
        with tables.reading() as rows:
            merges = MergeRows(rows)
            return merges.group(pid) if on_chain is None else merges.latest_group(pid, [one.pid for one in on_chain])

    return tables.read_despite_outage(read)


def ever_merged(tables: Tables, pid: bytes) -> list[bytes]:
    """Return a patient's present and former duplicates. This call blocks.

    Only the chain can tell them apart, because the database does not learn of a merge that she has undone herself.
    """
    with tables.reading() as rows:
        return MergeRows(rows).ever_merged(pid)


def with_duplicates(tables: Tables, system: str, values: Sequence[str]) -> tuple[str, ...]:
    """Return those of these identifiers whose patients the database has merged with another. This call blocks."""
    with tables.reading() as rows:
        index, merges = IndexRows(rows), MergeRows(rows)
        index.read_ahead(((system, value) for value in values), ())
        pids = {value: one.pid for value in values if (one := index.find((system, value))) is not None}
        paired = set(merges.with_duplicates([*pids.values()]))
        return tuple(value for value, pid in pids.items() if pid in paired and merges.neighbours(pid))
