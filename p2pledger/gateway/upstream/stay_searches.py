"""Keep a search from revealing the diagnosis that a stay is shown without (`fhir.reduced_stays`).

The server searches whole stays. Each result carries the filters that found it, and a reduced stay must pass them too.
"""

from collections.abc import Sequence

from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

_FILTERS = "p2pledger:filters"
_UNAFFECTED = frozenset(
    {"patient", "subject", "identifier", "status", "class", "type", "date", "length", "location", "location-period"}
    | {"participant", "participant-type", "practitioner", "service-provider", "part-of", "episode-of-care"}
)
"""The parameters on elements that name no diagnosis. So are those that begin with an underscore."""
_BY_ABSENCE = Fault(
    400,
    "not-supported",
    "Encounters cannot be sorted by their diagnoses, reasons or orders, or be searched for lacking one, because that "
    "could reveal a hidden diagnosis. Search without that parameter, and filter the results.",
)


def refuse_by_absence(resource_type: str, parameters: Parameters) -> None:
    """Raise RequestError for a search in which the server would leave out or move a stay because of its diagnosis."""
    for name, value in parameters if resource_type == "Encounter" else ():
        is_negative = name.endswith((":not", ":not-in")) or (name.endswith(":missing") and value != "false")
        if any(map(_is_affected, value.split(",") if name == "_sort" else [name] * is_negative)):
            raise RequestError(_BY_ABSENCE)


def with_filters(resource_type: str, items: list[ExtractedResource], parameters: Parameters) -> list[ExtractedResource]:
    """Return a search's results, each with the filters that may have looked at its diagnoses."""
    filters = [one for one in parameters if _is_affected(one[0])] if resource_type == "Encounter" else []
    return [one.within({**one.around, _FILTERS: filters}, one.index) for one in items] if filters else items


def is_still_found(stay: ExtractedResource) -> bool:
    """Return whether a reduced stay is known to match the search that has found its original."""
    filters: Sequence[tuple[str, str]] = stay.around.get(_FILTERS, ())
    try:
        return bool(LocalSearch.of("Encounter", filters).results([stay], lambda one: one.resource))
    except RequestError:
        return False


def _is_affected(parameter: str) -> bool:
    name = parameter.removeprefix("-").partition(":")[0]
    return name not in _UNAFFECTED and not name.startswith("_")
