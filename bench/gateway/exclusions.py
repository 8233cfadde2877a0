"""Let each of a benchmark's patients exclude one visit, to measure what that adds to the cost of a read."""

import secrets
from collections.abc import Mapping

from bench.gateway.hospital import Hospital
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.ingest.seal import Handles
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.health.fhir.spans import extract_bundle
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.records.manifest import encounter_name

_YEAR_MS = 365 * 86_400_000


def first_visit(bundle: bytes) -> str:
    """Return the id of a chart's first Encounter."""
    return next(str(one.resource["id"]) for one in extract_bundle(bundle) if one.resource_type == "Encounter")


async def exclude_visits(hospital: Hospital, ledger: LedgerClient, visits: Mapping[str, str]) -> None:
    """Have each patient restrict a visit for all readers. `visits` has the Encounter's id for each patient's."""
    custodian, until_ms = hospital.cluster.wallet(hospital.member).custodian, Millis(ledger.time.now_ms() + _YEAR_MS)

    def restriction(name: str) -> Restrict:
        pid = Bytes16(hospital.people[name].did)
        part = ChartPart(encounters=(Handles(custodian, pid).of("encounter", encounter_name(visits[name])),))
        return Restrict(Bytes16(secrets.token_bytes(16)), pid, "patient", Millis(0), until_ms, parts=(part,))

    await hospital.consent(ledger, [(name, restriction(name), None) for name in visits])
