"""Decide what about a hospital's labels makes `doctor` fail, for a vault and for a gateway alike."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from p2pledger.custodian.ingest.label_settings import SETTINGS
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.unclassified import CodeSurvey, printable
from p2pledger.health.fhir.code_systems import TAG
from p2pledger.health.fhir.code_tables import UNCLASSIFIED, tag_labels
from p2pledger.health.fhir.sensitivity import is_understood
from p2pledger.service.database.checks import StoreFinding

_SHOWN_MAX = 10


def damaged_tables(policy: LabellingPolicy) -> Iterator[StoreFinding]:
    """Yield a finding for each table that is incomplete, or has codes that can match nothing."""
    for table in (one for one in policy.tables if one.problems):
        yield StoreFinding(
            f"a label table misses records that it should protect: {_some(table.problems)}",
            "get the whole table from its source again; in a spreadsheet, import its codes as text",
        )


def label_findings(policy: LabellingPolicy, survey: CodeSurvey, folder: Path) -> Iterator[StoreFinding]:
    """Yield all that is wrong with the policy from a `labels` folder, given a sample of the hospital's records."""
    yield from damaged_tables(policy)
    yield from unclassified_findings(policy, survey, folder)


def inheritance_costs(policy: LabellingPolicy, folder: Path) -> Iterator[StoreFinding]:
    """Yield a remark on what the standard or the wide rule of inheritance hides from a ward."""
    if not policy.is_narrow:
        rule, more = ("wide", "medicines, reports, ") if policy.is_wide else ("standard", "")
        yield StoreFinding(
            f'with inheritance = "{rule}", a sensitive diagnosis such as delirium takes a patient off the ward list, '
            f"and hides the stay's {more}flags, orders and tasks",
            f'set inheritance = "narrow" in {folder / SETTINGS}',
            is_fault=False,
        )


def unclassified_findings(policy: LabellingPolicy, survey: CodeSurvey, folder: Path) -> Iterator[StoreFinding]:
    """Yield what the hospital has yet to classify or to accept."""
    table = folder.with_name(UNCLASSIFIED)
    seen = {*survey.tags, *policy.waiting_tags}  # A rare label may be missing from this sample, but not an earlier one.
    if tags := sorted(f"{system},{code}" for system, code in seen if _is_unknown(system, code, policy)):
        yield StoreFinding(
            f"records are hidden because these security labels are not understood: {_some(tags)}",
            f"give each a row in {table}, with the label N, or with R to keep its records restricted",
        )
    if 100 * survey.unclassified > policy.unclassified_percent_max * survey.clinical:
        rows = [f"add the row '{row}' to a table if it is true, " for row in survey.proposed_rows()[:1]]
        codes = _some([",".join(code) for code, _ in survey.codes.most_common()])
        yield StoreFinding(
            f"{survey.share()} in a sample, and the limit is {policy.unclassified_percent_max:g}%. Sensitive ones "
            "among them may be shown as normal" + f". The most frequent codes: {codes}" * bool(codes),
            f"{''.join(rows)}run 'p2pledger labels build', or classify their codes in {table}. To accept the risk, "
            f"set unclassified_percent_max in {folder / SETTINGS}",
        )


def _is_unknown(system: str, code: str, policy: LabellingPolicy) -> bool:
    return not is_understood({"system": system.removeprefix(TAG), "code": code}, tag_labels(policy.tables))


def _some(found: Sequence[str]) -> str:
    more = f"; and {len(found) - _SHOWN_MAX} more" if len(found) > _SHOWN_MAX else ""
    return printable("; ".join(found[:_SHOWN_MAX])) + more
