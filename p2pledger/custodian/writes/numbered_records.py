"""Find a vault's records by their identifiers, for a gateway's conditional writes.

The chain has allowed no access here, so no other element can be searched: a match would tell what a record says.
"""

import json

import trio

from p2pledger.client.patients import patient_status
from p2pledger.custodian.reads.chart_lists import ChartLists
from p2pledger.custodian.reads.record_filters import SearchableElements
from p2pledger.custodian.writes.intake import RecordIntake
from p2pledger.health.fhir.filing import STATUS_ELEMENTS, is_retracted
from p2pledger.health.fhir.kept_marks import without_marks
from p2pledger.health.fhir.search.matching import RecordSearch
from p2pledger.health.records.commitments import FHIR_JSON
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions
from p2pledger.records.wire.custodian_wire import MAY_MATCH_LOST, FindNumbered, FindUnretracted, TakenRecord, TakenReply

_ELEMENTS = ("identifier", "masterIdentifier", *STATUS_ELEMENTS)


async def find_numbered(
    intake: RecordIntake, elements: SearchableElements, charts: ChartLists, request: FindNumbered
) -> TakenReply:
    """Return the first two matches. Raises InvalidInput, Unavailable or StoreError.

    Raises Rejected(E_DUP) if the match may be a lost record, because the gateway would then create its twin.
    """
    found = list[TakenRecord]()
    pids = [request.pid, *(one.pid for one in (await patient_status(intake.ledger(), request.pid)).merged)]
    # This comes first, or a repair could end between the search and the question.
    is_incomplete = not isinstance(request, FindUnretracted) and await charts.awaits_repair(pids)
    for pid in pids:
        found += await trio.to_thread.run_sync(_matches, intake.vault, elements, pid, request)
    if is_incomplete and not found:
        raise Rejected(Code.E_DUP, MAY_MATCH_LOST)
    if len(found) == 1:
        await intake.finish(found[0].pid, [found[0].ref.batch_id])
    return TakenReply(tuple(found[:2]))


def _matches(vault: Vault, elements: SearchableElements, pid: bytes, request: FindNumbered) -> list[TakenRecord]:
    kind = request.resource_type
    search = RecordSearch.of(kind, [("identifier", one) for one in request.identifiers])
    records = [
        TakenRecord(manifest.pid, kind, entry.fhir_id, manifest.ref(entry.index))
        for manifest, entry in last_versions(vault.chart(pid))
        if (entry.resource_type, entry.media_type) == (kind, FHIR_JSON)
    ]
    opened = elements.of([one.ref for one in records], _ELEMENTS)
    if len(opened) < len(records):
        raise Unavailable("a record that the condition could match is lost or damaged: run 'p2pledger vault repair'")
    numbers = {ref: {name: json.loads(one[name]) for name in _ELEMENTS if name in one} for ref, one in opened.items()}
    numbers = {ref: {**without_marks({"resourceType": kind, **one})} for ref, one in numbers.items()}
    if isinstance(request, FindUnretracted):
        records = [one for one in records if not is_retracted(numbers[one.ref])]
    return [one for one in records if all(matches(numbers[one.ref]) for matches in search.filters)]
