"""Decide whether an answer may say that it withholds a record about several patients, or about an unidentified one.

Such a warning tells that a record matches the search. So it is given only if the search could not have been aimed at
somebody whose share of the record is hidden: `Appointment?patient=A&actor=Patient/B` must not tell whether B attends.
"""

from collections.abc import Collection, Iterable

from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import targets_in
from p2pledger.gateway.upstream.ownership import ADMINISTRATIVE
from p2pledger.health.fhir.directory_types import DIRECTORY
from p2pledger.health.fhir.spans import ExtractedResource

SHARED_WITHHELD = "Some results are withheld, because they are also about a patient for whom you may not see them."
UNIDENTIFIED_WITHHELD = "Some results are withheld, because they may be about a patient whom they do not identify."
UNPLACED_WITHHELD = (
    "Some results are withheld, because the upstream server refuses the records that name their patients."
)


def mentionable_unidentified(
    items: Iterable[ExtractedResource], parameters: Parameters, base: str
) -> list[ExtractedResource]:
    """Return the unidentified records whose existence may be revealed. No clinical record is among them."""
    if any(name.partition(":")[0] in ("_id", "identifier", "group-identifier") for name, _ in parameters):
        return []
    return [one for one in items if one.resource_type in ADMINISTRATIVE and may_mention(one, (), parameters, base)]


def may_mention(item: ExtractedResource, patients: Collection[str], parameters: Parameters, base: str) -> bool:
    """Return whether a record matches each reference filter by the directory, or by a patient who allows it."""
    for name, value in parameters:
        plain, _, modifier = name.partition(":")
        parameter = PARAMETERS[item.resource_type].get(plain)
        if parameter is None or parameter.kind != "reference" or modifier == "missing":
            continue
        if "\\" in value or modifier not in ("", *PARAMETERS):  # The server would read the value differently.
            return False
        targets = (one for one in targets_in(item, parameter, base) if modifier in ("", one[0]))
        harmless = [one for one in targets if one[0] in DIRECTORY or (one[0] == "Patient" and one[1] in patients)]
        if {text for one in harmless for text in (one[1], "/".join(one))}.isdisjoint(value.split(",")):
            return False
    return True
