"""Gather what an organisation needs to encrypt and label records, from its vault, its code tables and the chain."""

from collections.abc import Iterable, Sequence

import trio

from p2pledger.client.fresh import has_operation, require_tip
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents, patient_status
from p2pledger.custodian.ingest.exclusions import excluded, excluded_months
from p2pledger.custodian.ingest.existing import earlier_identifiers, earlier_records, earlier_stays
from p2pledger.custodian.ingest.label_gaps import LabelGaps
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.seal import Capsules, IngestContext
from p2pledger.custodian.patients.reviews import ReviewRows
from p2pledger.custodian.reads.duplicates import ever_merged
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.service.database import Tables
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.older_form import with_exclusions
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.records.vault import Vault
from p2pledger.records.wholes import Whole
from p2pledger.wallet.keyring import Custodian, Patient


async def ingest_context(
    ledger: LedgerClient,
    vault: Vault,
    custodian: Custodian,
    judges: LabellingPolicy,
    patients: Iterable[Patient],
    capsules: Capsules | None,
    source: str = "",
    tables: Tables | None = None,
    lost: LostRecords | None = None,
) -> IngestContext:
    """Return the ingest context for records of these patients. Only members may ask the chain for their consents.

    Pass None as `capsules` if nobody but the custodian and the patient may ever read the records. Pass the custodian's
    `tables`, so that corrections also keep the restrictions of duplicates that the chain does not know of, and
    those that a lost batch may pass on, and so that a damaged chart is relabelled after its repair. The vault service
    also passes its own `lost`.
    """
    pids = [patient.pid for patient in patients]
    # This order matters: a merge stops being unconfirmed only after the chain has it.
    unconfirmed = {} if tables is None else await trio.to_thread.run_sync(_unconfirmed_duplicates, tables, pids)
    await require_tip(ledger)  # Records are marked for the exclusions in these consents, so none may be missing.
    found = {pid: await _own_and_merged_consents(ledger, pid) for pid in pids}
    for pid, others in unconfirmed.items():
        found[pid][1].update({other: await excluding_consents(ledger, other) for other in others})
    consents = {pid: own for pid, (own, _) in found.items()}
    if lost is None and tables is not None:
        lost = LostRecords.without_service(tables, vault)
    separated = {} if tables is None else await _hidden_by_separated(ledger, tables, pids)
    linked = {*pids}.union(*(merged for _, merged in found.values()), *separated.values())
    gaps = None if lost is None else LabelGaps(lost)
    return IngestContext(
        custodian,
        capsules=capsules,
        judges=judges,
        earlier=earlier_records(vault),
        identified=earlier_identifiers(vault),
        stays=earlier_stays(vault),
        tells_reasons=await has_operation(ledger, RecordSupersede),
        source=source,
        excluded={pid: excluded(held) for pid, held in consents.items()},
        excluded_months={pid: excluded_months(held) for pid, held in consents.items()},
        consents=consents,
        merged_consents={pid: [x for held in merged.values() for x in held] for pid, (_, merged) in found.items()},
        hidden_by_separated=separated,
        lacking_links=() if gaps is None else await gaps.note_lost(ledger, linked),
        note_damaged=None if gaps is None else gaps.note_damaged,
    )


async def excluding_consents(ledger: LedgerClient, pid: bytes) -> list[Consent]:
    """Return a patient's consents, with her restrictions in the form that `exclusions` reads."""
    if await has_operation(ledger, Restrict):
        return with_exclusions(await patient_consents(ledger, pid))
    return await ledger.consents(pid)


def _unconfirmed_duplicates(tables: Tables, pids: Sequence[bytes]) -> dict[bytes, list[bytes]]:
    """Return, by pid, the identities whose restrictions bind a chart by the database's word. This call blocks."""
    with tables.reading() as rows:
        return {pid: ReviewRows(rows).all_binding(pid) for pid in pids}


async def _hidden_by_separated(
    ledger: LedgerClient, tables: Tables, pids: Sequence[bytes]
) -> dict[bytes, dict[bytes, Whole]]:
    duplicates = await trio.to_thread.run_sync(lambda: {pid: ever_merged(tables, pid) for pid in pids})
    found = dict[bytes, dict[bytes, Whole]]()
    for pid, others in duplicates.items():
        merged = {one.pid for one in (await patient_status(ledger, pid)).merged} if others else set()
        for other in (one for one in others if one not in merged):
            if hidden := Whole.excluded_by(await excluding_consents(ledger, other)):
                found.setdefault(pid, {})[other] = hidden
    return found


async def _own_and_merged_consents(
    ledger: LedgerClient, pid: bytes
) -> tuple[list[Consent], dict[bytes, list[Consent]]]:
    """Return a patient's `excluding_consents`, and by pid those of the identities that she is merged with."""
    if await has_operation(ledger, Restrict):
        held = await patient_consents(ledger, pid)
        return with_exclusions(held), {other.pid: with_exclusions(other) for _, other in held.merged}
    merges = (await patient_status(ledger, pid)).merged
    return await ledger.consents(pid), {merge.pid: await ledger.consents(merge.pid) for merge in merges}
