"""Collect the records around one record, for `Encounter/ID/$everything` and `Composition/ID/$document`."""

from collections.abc import Collection
from dataclasses import replace

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.operations.includes import IncludedRecords
from p2pledger.gateway.search.paging import WHOLE, Slice
from p2pledger.gateway.search.references import name_of, referred_to

_ALL_TARGETS = ("_include:iterate", "*")


async def around_encounter(included: IncludedRecords, identifier: str, types: Collection[str], part: Slice) -> Page:
    """Return an encounter, the patient's records that refer to it, and all that these refer to.

    If there are `types`, only records of those come with the encounter.
    """
    root = await included.records.read(included.query, "Encounter", identifier)
    referrers = [("_revinclude", f"{kind}:*") for kind in types] or [("_revinclude", "*")]
    await included.add([*referrers, _ALL_TARGETS], root.records, root.records[0].patient)
    included.found = {name: x for name, x in included.found.items() if not types or x.item.resource_type in types}
    return _page(included, root, part)


async def around_composition(included: IncludedRecords, identifier: str) -> Page:
    """Return a Composition, every record that it refers to, and all that these refer to."""
    root = await included.records.read(included.query, "Composition", identifier)
    (composition,) = root.records
    # No search parameter covers the custodian, or the entries of a nested section.
    await included.add_by_id(root.records, [*referred_to(composition.item, included.base)], composition.patient)
    await included.add([_ALL_TARGETS], [composition, *included.found.values()], composition.patient)
    return _page(included, root, WHOLE)


def _page(included: IncludedRecords, root: Page, part: Slice) -> Page:
    first = {name_of(one.item): one for one in root.records}
    records = [replace(one, key=name) for name, one in (first | included.found | first).items()]
    return gate.select_granted(included.query, records, part).with_warnings(included.warnings)
