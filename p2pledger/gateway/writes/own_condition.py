"""Compare a new record with the condition under which it is created."""

from p2pledger.gateway.search.definitions import PARAMETERS, values_at
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters
from p2pledger.health.fhir.spans import Resource
from p2pledger.service.http.errors import Fault, RequestError

_LEFT_TO_THE_SERVER = ("_lastUpdated", "phonetic")


def not_met(parameter: str) -> RequestError:
    """Return the refusal of a record that its own condition would not find."""
    text = (
        f"The record does not meet its own condition ('{parameter}'), so each retry would create another. In a "
        "condition, write + as %2B and & as %26, and put a backslash before a comma. Nothing was stored."
    )
    return RequestError(Fault(400, "invalid", text))


def require_met(resource: Resource, filters: Parameters) -> None:
    """Refuse a new record that fails a filter. Those that only the server can evaluate are passed over."""
    for name, value in filters:
        if _meets(resource, name, value) is False:
            raise not_met(name)


def stated_by(resource: Resource, filters: Parameters) -> Parameters:
    """Return the filters that only repeat a value of the record. They find at least what all filters find.

    With the others, such as `code:not` or a list of codes, a writer could ask what hidden records say.
    """
    defined = PARAMETERS[resource["resourceType"]]

    def is_exact(name: str, value: str) -> bool:
        kind = defined[name].kind if name in defined else ""
        is_one_value = "," not in value or name == "identifier"
        return is_one_value and (kind in ("token", "reference", "uri") or (kind == "date" and value[:1].isdigit()))

    return [one for one in filters if is_exact(one[0].removesuffix(":identifier"), one[1]) and _meets(resource, *one)]


def _meets(resource: Resource, name: str, value: str) -> bool | None:
    kind = resource["resourceType"]
    if name in _LEFT_TO_THE_SERVER:
        return None
    try:
        (matches,) = LocalSearch.of(kind, [(name, value)]).filters
    except RequestError:
        return None
    if matches({**resource, "id": None}):  # The server assigns the id.
        return True
    parameter = PARAMETERS[kind].get(name)
    if parameter is None or parameter.kind != "date":
        return False
    # We read a day in UTC, and the server in its own time zone.
    dates = parameter.values(resource)
    day = value.removeprefix("eq").removeprefix("ge").removeprefix("le")
    return any(str(one).startswith(day) for one in (*dates, *values_at(dates, ["start"])))
