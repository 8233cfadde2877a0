"""Filter single types of `$everything` with `_typeFilter`, so that several searches can share one access."""

import re
from collections.abc import Collection, Mapping
from urllib.parse import parse_qsl

from p2pledger.gateway.search.paging import Parameters
from p2pledger.service.http.errors import Fault, RequestError

TYPE_FILTER = "_typeFilter"
_FILTERS = ("category", "code", "status", "type")
"""These read only the record itself. A chain or a reference could tell about a record that the reader may not see."""
_FURTHER_SEARCH = re.compile(r",[A-Z][A-Za-z]+\?")
"""An export takes several searches in one parameter. Here the second would pass for another value of the first."""
_MALFORMED = Fault(
    400,
    "not-supported",
    "Write _typeFilter as Type?parameters, once for each type of a chart. The parameters can be category, code, status "
    "and type, as far as GET metadata lists them.",
)
NOT_FILTERABLE = Fault(
    400, "not-supported", "_typeFilter does not work on vaults or merged charts. Search each type by itself."
)


def type_filters_in(given: Parameters, searchable: Mapping[str, Collection[str]]) -> tuple[tuple[str, str], ...]:
    """Return the `_typeFilter` parameters of a request. Raise RequestError for one that cannot be carried out.

    `searchable` has the types that `$everything` can search, with the parameters that the server supports for each.
    """
    values = [value for name, value in given if name == TYPE_FILTER]
    searches = dict(map(_parse, values))
    if len(searches) < len(values) or not all(searches.values()) or any(map(_FURTHER_SEARCH.search, values)):
        raise RequestError(_MALFORMED)
    for kind, filters in searches.items():
        if not all(value and name in _FILTERS and name in searchable.get(kind, ()) for name, value in filters):
            raise RequestError(_MALFORMED)
    return tuple((TYPE_FILTER, one) for one in values)


def for_type(resource_type: str, parameters: Parameters) -> list[tuple[str, str]]:
    """Return the parameters of one type's search: those for all types, and those of its own `_typeFilter`."""
    searches = dict(_parse(value) for name, value in parameters if name == TYPE_FILTER)
    return [*(one for one in parameters if one[0] != TYPE_FILTER), *searches.get(resource_type, ())]


def _parse(value: str) -> tuple[str, list[tuple[str, str]]]:
    kind, _, query = value.partition("?")
    return kind, parse_qsl(query, keep_blank_values=True)
