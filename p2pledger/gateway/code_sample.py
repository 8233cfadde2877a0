"""Sample an upstream server's records for `gateway check`, to find the codes and security labels that no table knows.

The sample is the first page of each type, both of the whole server and of the test patient. Many servers refuse a
search without a patient. Nothing of a record is kept but its codes.
"""

from contextlib import suppress

import trio

from p2pledger.custodian.ingest.unclassified import CodeSurvey
from p2pledger.gateway.folder import LABELS
from p2pledger.gateway.search.definitions import patient_filter
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.wiring import GatewaySetup
from p2pledger.http.errors import RequestError
from p2pledger.primitives.errors import StoreError, Unavailable

_TYPES = (
    *("Condition", "MedicationRequest", "Observation", "Encounter", "ServiceRequest", "Procedure", "DiagnosticReport"),
    *("DocumentReference", "MedicationStatement", "MedicationDispense", "MedicationAdministration", "Medication"),
    *("AllergyIntolerance", "Immunization", "Appointment", "Specimen", "Patient"),
)
_SAMPLE_S = 60.0


async def code_report(setup: GatewaySetup) -> list[str]:
    """Return the lines that report on the upstream server's codes, and list the unknown ones in a file."""
    if setup.config.mode != "overlay" or setup.config.overlay is None:
        return []
    survey, unread = CodeSurvey(setup.labelling_policy().tables), [*_TYPES]
    async with setup.http_client() as http, setup.upstream(http) as upstream:
        assert upstream is not None, "the settings name an upstream server"
        with trio.move_on_after(_SAMPLE_S):
            for kind in _TYPES:
                if await _sample(upstream, kind, setup.config.overlay.test_patient, survey):
                    unread.remove(kind)
    if not survey.records:
        return [
            "warning: the upstream server listed no records, so its codes and security labels were NOT checked. Set "
            "overlay.test_patient to a patient with a long chart."
        ]
    missing = [f"The sample lacks these types, which the server did not list: {', '.join(unread)}"] if unread else []
    try:
        labels = setup.label_tables(setup.open_store()).labels
        in_force = await trio.to_thread.run_sync(labels.unclassified) if setup.config.store.url else None
    except (StoreError, Unavailable) as error:  # Rows that are added to an outdated file would make it the newest.
        return [f"warning: the upstream server's unknown codes were NOT listed: {error}"]
    return [*survey.report(setup.folder / LABELS, in_force), *missing]


async def _sample(upstream: Upstream, kind: str, patient: str, survey: CodeSurvey) -> bool:
    """Add records of one type to the survey, and return whether the server answered any search."""
    pages = []
    for parameters in ([], *([[patient_filter(kind, patient)]] if patient and kind != "Medication" else [])):
        with suppress(RequestError):
            pages.append(await upstream.first_page([kind], parameters))
    survey.add({(one.resource_type, str(one.resource.get("id"))): one for page in pages for one in page.items}.values())
    return bool(pages)
