"""Evaluate a client's search in the gateway, and refuse with status 400 what `fhir.search.matching` cannot evaluate."""

from collections.abc import Sequence

from p2pledger.health.fhir.search import matching
from p2pledger.health.fhir.search.matching import (
    RecordSearch,
    UnsupportedSearch,
    can_evaluate,
    sort_values,
    sorted_by,
)
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.errors import Fault, RequestError

__all__ = ["LocalSearch", "can_evaluate", "search_range", "sort_values", "sorted_by"]


class LocalSearch(RecordSearch):
    """A search that comes from a request."""

    @staticmethod
    def of(resource_type: str, parameters: Sequence[tuple[str, str]]) -> "LocalSearch":
        """Compile a search. Raises RequestError for a parameter, modifier or value that cannot be evaluated."""
        try:
            search = RecordSearch.of(resource_type, parameters)
        except InvalidInput as error:
            raise _refusal(error) from error
        return LocalSearch(search.filters, search.sort_keys)


def search_range(text: str) -> tuple[float, float]:
    """Return the period that a date in a request covers. Raises RequestError if the date is malformed."""
    try:
        return matching.search_range(text)
    except InvalidInput as error:
        raise _refusal(error) from error


def _refusal(error: InvalidInput) -> RequestError:
    return RequestError(Fault(400, "not-supported" if isinstance(error, UnsupportedSearch) else "invalid", str(error)))
