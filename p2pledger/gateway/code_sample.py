"""Sample an upstream server's records for `gateway check` and `doctor`, to find what no table classifies.

The sample is the first page of each type, both of the whole server and of the test patient. Many servers refuse a
search without a patient. Nothing of a record is kept but its codes.
"""

from collections.abc import Callable
from contextlib import suppress

import trio
from cachetools import TTLCache

from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.ingest.label_findings import inheritance_costs, label_findings, unclassified_findings
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.unclassified import CodeSurvey
from p2pledger.gateway.hospital_rules import HOME_LABELS
from p2pledger.gateway.search.definitions import patient_filter
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.wiring import GatewaySetup
from p2pledger.primitives.errors import InvalidInput, StoreError, Unavailable
from p2pledger.service.database.checks import StoreFinding
from p2pledger.service.http.errors import RequestError

_MAIN_TYPES = ("Condition", "MedicationRequest", "Observation")
_TYPES = (
    *(*_MAIN_TYPES, "Encounter", "ServiceRequest", "Procedure", "DiagnosticReport"),
    *("DocumentReference", "MedicationStatement", "MedicationDispense", "MedicationAdministration", "Medication"),
    *("AllergyIntolerance", "Immunization", "Appointment", "Specimen", "Patient"),
)
_SAMPLE_S, _SAMPLE_FOR_DOCTOR_S = 60.0, 10.0
_KEPT_S = 3_600.0
_NO_RECORDS = "the upstream server listed no records, so its codes and security labels were NOT checked"
_TEST_PATIENT = "set overlay.test_patient to a patient with a long chart"


async def code_report(setup: GatewaySetup, home: LabelFiles | None = None) -> list[str]:
    """Return the lines that report on the upstream server's codes, and list the unknown ones, in `home` if given."""
    if setup.config.mode != "overlay" or setup.config.overlay is None:
        return []
    policy = setup.labelling_policy()
    async with setup.http_client() as http, setup.upstream(http) as upstream:
        assert upstream is not None, "the settings name an upstream server"
        survey, unread = await _survey(upstream, setup.config.overlay.test_patient, policy, _SAMPLE_S)
    if not survey.records:
        return [f"warning: {_NO_RECORDS}. To do: {_TEST_PATIENT}."]
    missing = [f"The sample lacks these types, which the server did not list: {', '.join(unread)}"] if unread else []
    try:
        labels = home or setup.label_tables(setup.open_store()).labels
        in_force = await trio.to_thread.run_sync(labels.unclassified) if home or setup.config.store.url else None
    except (StoreError, Unavailable) as error:  # Rows that are added to an outdated file would make it the newest.
        return [f"warning: the upstream server's unknown codes were NOT listed: {error}"]
    findings = unclassified_findings(policy, survey, HOME_LABELS)
    warnings = [f"warning: 'p2pledger doctor' will fail: {one.reason}. To do: {one.remedy}." for one in findings]
    return [*survey.report(labels.folder, in_force), *warnings, *missing]


class LabelCheck:
    """Checks a gateway's labels for `doctor`, which asks often. A sample is therefore kept for an hour."""

    def __init__(self, upstream: Upstream, test_patient: str) -> None:
        self._upstream, self._patient = upstream, test_patient
        self._samples: TTLCache[tuple[str, ...], tuple[CodeSurvey, list[str]]] = TTLCache(1, _KEPT_S)

    async def findings(self, in_force: Callable[[], LabellingPolicy]) -> list[StoreFinding]:
        """Return what is wrong with the policy in force."""
        try:
            policy = in_force()
            if (sample := self._samples.get(policy.names)) is None:
                sample = await _survey(self._upstream, self._patient, policy, _SAMPLE_FOR_DOCTOR_S)
                if sample[0].clinical:
                    self._samples[policy.names] = sample
        except (InvalidInput, Unavailable) as error:
            return [StoreFinding(f"its gateway cannot label records: {error}", "correct that, and restart the gateway")]
        survey, unread = sample
        found = [*label_findings(policy, survey, HOME_LABELS)]
        if lacking := [kind for kind in _MAIN_TYPES if kind in unread]:
            reason = f"labels were NOT checked on {', '.join(lacking)}, which the upstream server did not list in time"
            found.append(StoreFinding(reason, _TEST_PATIENT, is_fault=False))
        return found


def inheritance_remarks(in_force: Callable[[], LabellingPolicy]) -> list[StoreFinding]:
    """Return what a gateway's rule of inheritance hides from a ward. `LabelCheck` reports an unusable policy."""
    try:
        return [*inheritance_costs(in_force(), HOME_LABELS)]
    except InvalidInput, Unavailable:
        return []


async def label_findings_in_folder(setup: GatewaySetup) -> list[StoreFinding]:
    """Check the labels of a gateway that need not be running. In vault mode, the custodian labels the records."""
    if setup.config.mode != "overlay" or setup.config.overlay is None:
        return []
    async with setup.http_client() as http, setup.upstream(http) as upstream:
        assert upstream is not None, "the settings name an upstream server"
        check = LabelCheck(upstream, setup.config.overlay.test_patient)
        return [*await check.findings(setup.labelling_policy), *inheritance_remarks(setup.labelling_policy)]


async def _survey(
    upstream: Upstream, patient: str, policy: LabellingPolicy, limit_s: float
) -> tuple[CodeSurvey, list[str]]:
    """Return the survey of a sample, and the types that the server did not list in time."""
    survey, unread = CodeSurvey(policy.tables, policy.ask), [*_TYPES]
    with trio.move_on_after(limit_s):
        for kind in _TYPES:
            if await _sample(upstream, kind, patient, survey):
                unread.remove(kind)
    return survey, unread


async def _sample(upstream: Upstream, kind: str, patient: str, survey: CodeSurvey) -> bool:
    """Add records of one type to the survey, and return whether the server answered any search."""
    pages = []
    for parameters in ([], *([[patient_filter(kind, patient)]] if patient and kind != "Medication" else [])):
        with suppress(RequestError):
            pages.append(await upstream.first_page([kind], parameters))
    found = {(one.resource_type, str(one.resource.get("id"))): one for page in pages for one in page.items}
    await trio.to_thread.run_sync(survey.add, [*found.values()])
    return bool(pages)
