"""Run the privacy test's cases with a vendor's mock as the upstream server."""

from dataclasses import replace

from tests.privacy.oracle.known_faults import FAULTS, Fault
from tests.privacy.oracle.queries import Search
from tests.privacy.oracle.steps import Case, Join, Step

_ON_DUPLICATE_ONLY = ("duplicate's link", "survivor's number")


def with_vendor(case: Case, vendor: str) -> Case:
    """Return the same case for a hospital that has this vendor's server, and the gateway's profile for it."""
    start = replace(case.start, settings=replace(case.start.settings, vendor=vendor))
    steps = tuple(map(_with_findable_merge, case.steps)) if vendor == "oracle-health" else case.steps
    return replace(case, start=start, steps=steps)


def excuses(vendor: str) -> list[Fault]:
    """Return the known faults, and the refusals that the manual announces for these vendors."""

    def is_announced(_judge, finding):
        exchange, query = finding.exchange, finding.exchange.query
        is_list = isinstance(query, Search) and query.patient is None and "refuses this search" in exchange.text
        is_refused = exchange.status == 400 and (is_list or "refuses to list all patients" in exchange.text)
        return is_refused and finding.property == "nothing missing"

    def lacks_category(_judge, finding):
        record, has_warning = finding.record, "records in other categories may be missing" in finding.exchange.text
        return finding.kind == "record missing" and record.type == "Observation" and not record.category and has_warning

    refusal = Fault("a server that searches only within charts lists no patients", "", explains=is_announced)
    by_category = Fault("a server that needs a category lists no record without one", "", explains=lacks_category)
    return [*FAULTS, *[refusal] * (vendor in ("epic", "oracle-health")), *[by_category] * (vendor == "epic")]


def _with_findable_merge(step: Step) -> Step:
    """Oracle Health has no search that finds a link on the duplicate, so the manual says to report merges directly."""
    is_hidden = isinstance(step, Join) and step.merge.how in _ON_DUPLICATE_ONLY
    return replace(step, merge=replace(step.merge, how="desk")) if is_hidden else step
