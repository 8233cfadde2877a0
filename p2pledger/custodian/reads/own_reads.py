"""Check with the chain that a custodian may open a record of its own vault."""

from p2pledger.client.fresh import Stale, fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.erasure.steps import erased_part
from p2pledger.custodian.ingest.commit import committed_root
from p2pledger.health import state_keys
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import Code, Rejected


async def unerased_root(ledger: LedgerClient, name: RecordRef) -> bytes:
    """Return the committed root of a record's batch. Raise Rejected if the record is erased, or Stale."""
    root = await committed_root(ledger, name)
    try:
        _, erased = await fresh_state(ledger, state_keys.erased(name.batch_id))
    except Stale as error:
        error.add_note("--offline opens the record without asking whether it is erased")
        raise
    if erased is not None and name.index in (erased_part(name.batch_id, erased).indices or [name.index]):
        raise Rejected(Code.E_ERASED, f"record {name} is erased; 'erase recheck' deletes whatever is left of it")
    return root
