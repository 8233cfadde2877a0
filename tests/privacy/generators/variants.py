"""Send a query in one of its other forms: as a patch, with a condition, as a deletion, in XML or in a transaction.

The choice has a random generator of its own, so that a new form does not change the rest of a case.
"""

from dataclasses import replace
from random import Random

from tests.privacy.oracle import queries
from tests.privacy.oracle.records import OURS, Link, Record
from tests.privacy.oracle.resource_types import READ_ONLY_TYPES
from tests.privacy.oracle.state import State
from tests.privacy.oracle.steps import Ask

_WRITTEN_DIRECTORY = ("Location", "Medication", "Organization", "Practitioner", "PractitionerRole")


def varied(ask: Ask, state: State) -> Ask:
    """Return the same request, or one that touches the same records in another way."""
    random, query = Random(f"{ask.query} {len(state.records)}"), ask.query
    has_upstream = state.settings.mode in ("overlay", "merged", "mixed")
    if ask.via == "batch" and random.random() < 0.4:
        return replace(ask, via="transaction")
    if isinstance(query, queries.Update):
        return replace(ask, query=_other_update(random, query, has_upstream=has_upstream))
    if isinstance(query, queries.Create) and has_upstream:
        return replace(ask, query=_other_create(random, query))
    is_plain_read = isinstance(query, queries.Read) and ask.via == "http" and query == queries.Read(query.name)
    record = state.current.get(query.name) if is_plain_read else None
    if record is None:
        return ask
    is_written = record.type in _WRITTEN_DIRECTORY or (record.chart and record.type not in READ_ONLY_TYPES)
    if is_written and has_upstream and record.site == OURS and random.random() < 0.3:
        return replace(ask, query=_other_update(random, queries.Update(record), has_upstream=True))
    if record.type in ("Observation", "Patient") and _is_valid_r4(record) and random.random() < 0.4:
        return replace(ask, query=replace(query, shape=(("_format", "xml"),)))
    return ask


def _other_update(random: Random, query: queries.Update, *, has_upstream: bool) -> queries.Update:
    hows = ["put", "put without version", "json patch", "fhirpath patch", *["delete"] * 2 * has_upstream]
    return replace(query, how=random.choice(hows), is_conditional=has_upstream and random.random() < 0.5)


def _other_create(random: Random, query: queries.Create) -> queries.Create:
    record, links = query.record, query.record.links
    if query.unless:
        return replace(query, in_transaction=random.random() < 0.4)
    if [(one.element, one.by) for one in links] != [("focus", "id")]:
        return query
    provenance = Record("Provenance", record.id, record.chart, links=(Link("target", links[0].target),))
    others = [replace(query, refers_by_search=True), replace(query, is_by_put=True), replace(query, record=provenance)]
    return random.choice([query, others[0], *others])


def _is_valid_r4(record: Record) -> bool:
    """XML cannot hold an element that the type does not have."""
    return all(one.element != "imagingStudy" for one in record.links)
